//! The first formats of the store and the archive, as Node.js has written them. The files are never edited.
//!
//! The store is Bob's after one message. `replies.json` has the server's answers after a second one.

use serde_json::Value;
use tigerchat_e2ee::{Command, Device, Input, Mls, Options, Write};

const STORE: &[u8] = include_bytes!("../golden/store-1.sqlite");
const ARCHIVE: &[u8] = include_bytes!("../golden/archive-1");
const REPLIES: &str = include_str!("../golden/replies.json");

#[test]
fn the_first_store_decrypts_its_next_message_and_imports_the_first_archive() {
    let (file, mut replies) =
        (tempfile::NamedTempFile::new().unwrap(), serde_json::from_str::<Value>(REPLIES).unwrap());
    replies["whoami"] = serde_json::json!({"user": "bob", "tenant": 1});
    std::fs::write(&file, STORE).unwrap();
    let database = rusqlite::Connection::open(&file).unwrap();
    let mut query = database.prepare("SELECT key, value FROM records").unwrap();
    let records =
        query.query_map((), |row| Ok((row.get(0)?, row.get(1)?))).unwrap().map(Result::unwrap).collect();
    let (mut device, mut bodies) =
        (Device::open(Mls::default(), "bob", Options::default(), records).unwrap(), Vec::new());
    device
        .handle(0, Input::Command("id".into(), Command::Import(data_encoding::BASE64.encode(ARCHIVE), None)));
    for _ in 0..14 {
        let output = device.poll(0);
        bodies.extend(
            output
                .writes
                .into_iter()
                .filter_map(|it| if let Write::Text { text } = it { text.body } else { None }),
        );
        for call in output.calls.iter().filter(|it| replies[it.method].is_object()) {
            device.handle(0, Input::Reply(call.id, Ok(replies[call.method].clone())));
        }
    }
    assert_eq!(bodies, [r#""second""#, r#""first""#]);
}

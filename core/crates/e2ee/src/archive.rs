//! Archives of texts. They hold no state of any group, so importing one cannot make a device use a key twice.
//!
//! An archive of format 1 is a single ciphertext. One of format 2 has parts, which the host frames. A part decrypts only at its
//! place in its archive, so none can be dropped or moved.

use data_encoding::BASE64;

use crate::api::Text;
use crate::context::Context;
use crate::crypto::{Crypto, Key};
use crate::history::{ArchivePart, Rooms};
use crate::identity::statement;
use crate::lists::join_fitting;

const MAGIC: &[u8] = b"tigerchat archive 1\n";
const LABEL: &str = "tigerchat 1 archive";
/// The encoder takes at most 8 MiB at once on a 32-bit target. It is a multiple of 3.
const BASE64_CHUNK: usize = 3 << 20;
/// The bytes of lists with which a part stays within its limit.
const LIST_BYTES_MAX: usize = 4 << 20;

fn info(user: &str, part: Option<ArchivePart>) -> Vec<u8> {
    let Some(ArchivePart { archive, index, is_last }) = part else { return statement("archive", user, &[]) };
    statement("archive part", user, &[&archive[..], &index.to_be_bytes(), &[is_last.into()]].concat())
}

fn prefix(part: Option<ArchivePart>) -> &'static [u8] {
    if part.is_some() { &[] } else { MAGIC }
}

/// The lists follow the ids of a room's first text, where a device of 0.1.2 ignores them.
fn attach_lists(rooms: &Rooms<impl Crypto>, texts: &mut [Text]) {
    let mut space = LIST_BYTES_MAX;
    for of_room in texts.chunk_by_mut(|one, next| one.room == next.room) {
        let Some(room) = rooms.get(&of_room[0].room) else { continue };
        let lines = join_fitting(&room.lists().lines_of(of_room), space);
        if !lines.is_empty() {
            space -= lines.len();
            of_room[0].audiences.push(lines);
        }
    }
}

/// Removes the lists from a room's first text.
pub(crate) fn take_lists(text: &mut Text) -> String {
    text.audiences.pop_if(|it| it.starts_with('[')).unwrap_or_default()
}

/// Returns a part, or else an archive of format 1.
pub(crate) fn encode(
    cx: &mut Context<impl Crypto>,
    rooms: &Rooms<impl Crypto>,
    part: Option<ArchivePart>,
    mut texts: Vec<Text>,
) -> String {
    texts.retain(|it| it.body.is_some());
    texts.iter_mut().for_each(|it| it.approved = cx.is_text_approved(&(&*it).into()));
    attach_lists(rooms, &mut texts);
    let plain = serde_json::to_vec(&texts).expect("it has no map");

    let key = cx.crypto.encryption_key(&cx.crypto.derive(&cx.keys.secret, LABEL));
    let encrypted = cx.crypto.encrypt(&key, &info(&cx.keys.user, part), &plain).expect("the key is valid");
    [prefix(part), &encrypted].concat().chunks(BASE64_CHUNK).map(|it| BASE64.encode(it)).collect()
}

pub(crate) fn decode(
    cx: &Context<impl Crypto>,
    secret: &Key,
    part: Option<ArchivePart>,
    data: &str,
) -> Option<Vec<Text>> {
    let bytes = BASE64.decode(data.as_bytes()).ok()?;
    let seed = cx.crypto.derive(secret, LABEL);
    let plain = cx.crypto.decrypt(&seed, &info(&cx.keys.user, part), bytes.strip_prefix(prefix(part))?)?;
    serde_json::from_str(str::from_utf8(&plain).ok()?).ok()
}

//! Archives: catching up before an export, and the parts of a large one.

use serde_json::json;
use tigerchat_e2ee::{ArchivePart, Cause, Command, HistoryCommand};
use tigerchat_e2ee_scenarios::ModelCrypto;

use crate::bed::{ADA, BOB, OpenMls, ROOM, team};
use crate::history::{recover, run, stop_shard_of};

#[test]
fn an_export_waits_for_what_was_sent_while_the_device_was_off() {
    let mut bed = team(ModelCrypto::new(1));
    bed.stop(BOB);
    bed.create_room("new", &["ada", "bob"]);
    let [in_new, in_old] = ["new", ROOM].map(|room| bed.send(ADA, room, "unread"));

    bed.open(BOB).unwrap();
    let result = run(&mut bed, BOB, HistoryCommand::CatchUp { rooms: None, partial: false }).unwrap();
    let rooms = json!([{"room": "new", "from": 1, "to": in_new}, {"room": ROOM, "from": 1, "to": in_old}]);
    assert_eq!(result, json!({"rooms": rooms, "behind": []}));
}

#[test]
fn an_export_names_the_rooms_that_are_behind() {
    let mut bed = team(ModelCrypto::new(1));
    stop_shard_of(&mut bed, ROOM);

    let error = run(&mut bed, BOB, HistoryCommand::CatchUp { rooms: None, partial: false }).unwrap_err();
    assert!(error.is(Cause::RoomsBehind) && error.message.ends_with(ROOM), "{error}");
    let result = run(&mut bed, BOB, HistoryCommand::CatchUp { rooms: None, partial: true }).unwrap();
    assert_eq!(result["behind"], json!([ROOM]));
}

#[test]
fn a_part_is_imported_only_at_its_place() {
    let mut bed = team(OpenMls);
    let seq = bed.send(ADA, ROOM, "one");
    let part = ArchivePart { archive: [1; 16], index: 1, is_last: false };
    let texts = Vec::from_iter(bed.text(BOB, ROOM, seq).cloned());
    let data = run(&mut bed, BOB, HistoryCommand::ExportPart(part, texts)).unwrap();

    let new = recover(&mut bed);
    let mut import =
        |part| run(&mut bed, new, HistoryCommand::ImportPart(part, data.as_str().unwrap().into(), None));
    for moved in [
        ArchivePart { archive: [2; 16], ..part },
        ArchivePart { index: 0, ..part },
        ArchivePart { is_last: true, ..part },
    ] {
        assert!(import(moved).unwrap_err().is(Cause::ArchiveInvalid));
    }
    assert_eq!(import(part).unwrap(), 1);
}

#[test]
fn an_archive_does_not_replace_a_verified_text() {
    let mut bed = team(ModelCrypto::new(1));
    let seq = bed.send(ADA, ROOM, "one");
    let mut forwarded = bed.text(BOB, ROOM, seq).unwrap().clone();
    forwarded.body = Some(json!("other").to_string());
    forwarded.forwarded_by = Some("eve".into());

    let archive = bed.run(BOB, Command::Export(vec![forwarded])).unwrap();
    bed.run(BOB, Command::Import(archive.as_str().unwrap().into(), None)).unwrap();
    assert_eq!(bed.read(BOB, ROOM), ["one"]);
}

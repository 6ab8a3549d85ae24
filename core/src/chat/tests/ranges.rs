//! A shard's bucket ranges.

use super::*;
use crate::shard::map::SYSTEM;
use crate::wire::chat::JSON;
use crate::wire::rooms::{Change, KIND_ROOM, MemberList, RoomKind, Settings};

fn create(shard: &mut Harness, tenant: TenantId, room: &str, title: Option<&str>) -> Option<ErrorCode> {
    let entry =
        Publish { tenant, room, kind: KIND_ROOM, content_type: JSON, ..message(Key::opaque(room), b"{}") };
    let settings = Settings { title, ..Settings::default() };
    let change = Change::Create { kind: RoomKind::Open, settings, members: MemberList::default() };
    let (mut bytes, mut reply) = (Vec::new(), Vec::new());
    RoomCommand { context: Context::default(), action: Action::Entry(entry, change) }
        .encode(&mut bytes)
        .unwrap();
    shard.op += 1;
    shard.chat.apply(shard.at(), 1, &bytes, &mut reply, &mut shard.feed);
    Outcome::decode(&mut Reader::new(&reply)).unwrap().error
}

/// The buckets of `general`, `abc` and `r` are 254, 2983 and 1108.
#[test]
fn h59_a_shard_creates_only_the_rooms_of_its_ranges_and_of_tenants_that_it_had() {
    let (mut shard, other, refused) =
        (Harness::new(Limits::tiny()), TenantId(8), Some(ErrorCode::WrongShard));
    shard.chat.set_release(ROOMS_RELEASE);
    assert_eq!(shard.open("r").error, None);
    assert_eq!(create(&mut shard, SYSTEM, "buckets", None), None);
    assert_eq!((shard.open("abc").error, create(&mut shard, other, "general", None)), (None, refused));
    assert_eq!(shard.chat.tenants_without_range().collect::<Vec<_>>(), [TENANT]);

    assert_eq!(create(&mut shard, SYSTEM, "buckets.8", Some("254-1107")), None);
    shard.restart();
    assert_eq!(
        ["general", "r", "abc"].map(|room| create(&mut shard, other, room, None)),
        [None, refused, refused]
    );
    assert_eq!(shard.one(Command::RoomOpen { tenant: other, room: "r", user: "ann" }).error, refused);
}

#[test]
fn h59_only_the_owning_shard_reports_a_room_as_unknown() {
    let (mut shard, tenant) = (Harness::new(Limits::tiny()), TenantId(8));
    shard.chat.set_release(ROOMS_RELEASE);
    assert_eq!(create(&mut shard, SYSTEM, "buckets", None), None);
    assert_eq!(create(&mut shard, SYSTEM, "buckets.8", Some("254-1107")), None);
    for (room, expected) in [("general", ErrorCode::RoomUnknown), ("abc", ErrorCode::WrongShard)] {
        let written = shard.one(publish(Publish { tenant, room, ..message(Key::opaque(room), b"hi") }));
        let (read, _) = ask(&shard.chat, Query::Presence { tenant, room }, 1000, &mut NoBlocks);
        assert_eq!([written.error, read.error], [Some(expected); 2]);
    }
}

//! A shard's bucket ranges.

use super::*;
use crate::shard::map::SYSTEM;
use crate::wire::chat::JSON;
use crate::wire::rooms::{Change, KIND_ROOM, MemberList, RoomKind, Settings};

fn create(world: &mut World, tenant: TenantId, room: &str, title: Option<&str>) -> Option<ErrorCode> {
    let entry =
        Publish { tenant, room, kind: KIND_ROOM, content_type: JSON, ..message(Key::opaque(room), b"{}") };
    let settings = Settings { title, ..Settings::default() };
    let change = Change::Create { kind: RoomKind::Open, settings, members: MemberList::default() };
    let (mut bytes, mut reply) = (Vec::new(), Vec::new());
    RoomCommand { context: Context::default(), action: Action::Entry(entry, change) }
        .encode(&mut bytes)
        .unwrap();
    world.op += 1;
    world.chat.apply(world.at(), 1, &bytes, &mut reply, &mut world.feed);
    Outcome::decode(&mut Reader::new(&reply)).unwrap().error
}

/// The buckets of `general`, `abc` and `r` are 254, 2983 and 1108.
#[test]
fn h59_a_shard_creates_only_the_rooms_of_its_ranges_and_of_tenants_that_it_had() {
    let (mut world, other, refused) = (World::new(Limits::tiny()), TenantId(8), Some(ErrorCode::WrongShard));
    world.chat.set_release(ROOMS_RELEASE);
    assert_eq!(world.open("r").error, None);
    assert_eq!(create(&mut world, SYSTEM, "buckets", None), None);
    assert_eq!((world.open("abc").error, create(&mut world, other, "general", None)), (None, refused));
    assert_eq!(world.chat.tenants_without_range().collect::<Vec<_>>(), [TENANT]);

    assert_eq!(create(&mut world, SYSTEM, "buckets.8", Some("254-1107")), None);
    world.restart();
    assert_eq!(
        ["general", "r", "abc"].map(|room| create(&mut world, other, room, None)),
        [None, refused, refused]
    );
    assert_eq!(world.one(Command::RoomOpen { tenant: other, room: "r", user: "ann" }).error, refused);
}

#[test]
fn h59_only_the_owner_of_a_room_says_that_it_does_not_exist() {
    let (mut world, tenant) = (World::new(Limits::tiny()), TenantId(8));
    world.chat.set_release(ROOMS_RELEASE);
    assert_eq!(create(&mut world, SYSTEM, "buckets", None), None);
    assert_eq!(create(&mut world, SYSTEM, "buckets.8", Some("254-1107")), None);
    for (room, expected) in [("general", ErrorCode::RoomUnknown), ("abc", ErrorCode::WrongShard)] {
        let written = world.one(publish(Publish { tenant, room, ..message(Key::opaque(room), b"hi") }));
        let (read, _) = ask(&world.chat, Query::Presence { tenant, room }, 1000, &mut NoBlocks);
        assert_eq!([written.error, read.error], [Some(expected); 2]);
    }
}

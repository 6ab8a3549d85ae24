//! New copies that have only a part of the members.

use serde_json::json;
use tigerchat_core::chat::Limits;

use super::{AP, EU, NAMES, Region, US, carry, create, export, heal, import};
use crate::rooms::harness_with;

/// More than one batch holds.
const BANS: usize = 260;

/// The room's first entries have expired in `eu`. `us` has one batch of its state, and `ap` has nothing.
fn with_partial_copy() -> [Region; 3] {
    let limits = Limits { room_messages: 3, ..Limits::tiny() };
    let mut all = NAMES.map(|name| Region::new(name, harness_with(limits)));
    create(&mut all);
    for number in 0..BANS {
        all[EU].ok("server", "member_set", json!({"user": format!("user{number}"), "role": "banned"}));
    }

    let first = export(&mut all, EU, US).unwrap();
    import(&mut all[US], &first).unwrap();
    all
}

#[track_caller]
fn assert_waits(region: &mut Region) {
    assert_eq!(region.error("bob", "publish", json!({"body": 0})), "peers_awaited");
    assert_eq!(region.error("cy", "member_set", json!({"user": "cy"})), "peers_awaited");
}

#[test]
fn a_new_copy_takes_no_write_until_it_has_all_members() {
    let all = &mut with_partial_copy();
    assert_waits(&mut all[US]);

    carry(all, EU, US).unwrap();
    all[US].send("bob", "hello");
}

#[test]
fn a_copy_of_a_partial_copy_waits_for_the_rest() {
    let all = &mut with_partial_copy();
    carry(all, US, AP).unwrap();
    assert_waits(&mut all[AP]);

    // The probe shows a complete source, but brings no member.
    carry(all, EU, US).unwrap();
    export(all, US, AP).unwrap();
    assert_waits(&mut all[AP]);

    carry(all, US, AP).unwrap();
    all[AP].send("bob", "hello");
    assert_eq!(all[AP].roles(), all[EU].roles());
}

#[test]
fn partial_copies_take_writes_after_the_only_complete_one_is_detached() {
    let all = &mut with_partial_copy();
    carry(all, US, AP).unwrap();
    all[US].ok("server", "room_update", json!({"detach": "eu"}));
    assert_waits(&mut all[US]);

    carry(all, US, AP).unwrap();
    heal(all);
    all[US].send("bob", "hello");
    all[AP].send("bob", "hello");
}

//! Fair shares of tenants and users, and tables that grow by themselves.

use serde_json::{Value, json};

use super::{harness_of_release, harness_with, restart_from_checkpoint, team, upgrade};
use crate::support::cluster::Cluster;
use crate::support::gateway::{Harness, limits};
use crate::support::users::User;
use tigerchat_core::chat::Limits;
use tigerchat_core::directory::health::Fact;
use tigerchat_core::edge::{EdgeLimits, TokenEntry};
use tigerchat_core::io::CloseCode;
use tigerchat_core::types::TenantId;
use tigerchat_core::wire::entry::Digest;
use tigerchat_core::wire::rooms::Quotas;
use tigerchat_core::wire::shares::{Resource, Share};

fn small() -> Limits {
    Limits { rooms: 24, keys: 256, present: 24, ..Limits::tiny() }
}

/// Lets tenants share both edges. The token `tN` is that of a user of tenant N.
fn share(harness: &mut Harness, tenants: &[u32], tenant_percent: u8, user_percent: u8) {
    let shares =
        Vec::from_iter(tenants.iter().map(|id| (TenantId(*id), Quotas { tenant_percent, user_percent })));
    let token = |id| TokenEntry {
        tenant: TenantId(id),
        user: "eve".into(),
        digest: Digest::of(format!("t{id}").as_bytes()).0,
    };
    for edge in 0..2 {
        harness.edge(edge).set_fair_shares(&shares);
        harness.edge(edge).set_tokens((1..=3).map(token).collect());
    }
}

/// Repeats a call until it is refused. Returns how often it succeeded, and the error's message.
fn exhaust(
    harness: &mut Harness,
    user: &mut User,
    method: &str,
    members: impl Fn(u32) -> Value,
) -> (u32, String) {
    let refusal = (0..200).find_map(|count| {
        harness.pass(1);
        Some((count, user.call(harness, method, members(count)).err()?))
    });
    refusal.map(|(count, error)| (count, error["message"].as_str().unwrap().into())).expect("a limit")
}

fn room(number: u32) -> Value {
    json!({"room": format!("r{number}")})
}

fn long_message(number: u32) -> Value {
    json!({"room": "team", "body": "x".repeat(900), "idempotency_key": format!("k{number}")})
}

fn first_share(harness: &Harness, resource: Resource) -> Share {
    harness
        .cluster
        .replica(harness.cluster.primary().unwrap())
        .machine()
        .shares()
        .into_iter()
        .find(|it| it.resource == resource)
        .unwrap()
}

#[test]
fn two_greedy_tenants_leave_rooms_for_a_third() {
    let harness = &mut harness_with(small());
    share(harness, &[1, 2, 3], 0, 0);
    for (token, rooms) in [("t1", 20), ("t2", 2)] {
        let mut user = harness.log_in(0, token).unwrap();
        assert_eq!(
            exhaust(harness, &mut user, "room_open", room),
            (rooms, "the tenant has used up its share of rooms".into())
        );
    }
    let mut third = harness.log_in(1, "t3").unwrap();
    assert_eq!(exhaust(harness, &mut third, "room_open", room).0, 2);
    let advice = Fact::of_shares(&[first_share(harness, Resource::Rooms)], None);
    assert!(
        matches!(&advice[..], [Fact::Advice { text, .. }] if text.starts_with("tenant 1 uses all of its share of rooms"))
    );
}

#[test]
fn a_removed_tenant_can_only_delete() {
    let harness = &mut harness_with(small());
    let (mut ada, _) = team(harness);
    share(harness, &[2], 0, 0);
    let removed = (0, "the tenant has been removed, and can add nothing".into());
    assert_eq!(exhaust(harness, &mut ada, "room_open", room), removed);
    assert_eq!(exhaust(harness, &mut ada, "publish", long_message), removed);
    ada.ok(harness, "room_delete", json!({"room": "team"}));
}

#[test]
fn stored_bytes_end_at_a_share_and_return_with_a_deletion() {
    let harness = &mut harness_with(small());
    share(harness, &[1, 2], 1, 60);
    let (mut ada, mut bob) = team(harness);
    let (count, cause) = exhaust(harness, &mut ada, "publish", long_message);
    assert_eq!(cause, "the user has used up their share of stored bytes");
    let Share { used, limit, .. } = first_share(harness, Resource::Bytes);
    assert!((60..65).contains(&(100 * used / limit)) && used > u64::from(count) * 900);
    restart_from_checkpoint(harness);
    assert_eq!(ada.ok(harness, "publish", long_message(count - 1))["duplicate"], true);
    assert_eq!(ada.error(harness, "publish", long_message(count)), "quota_exceeded");
    let (count, cause) = exhaust(harness, &mut bob, "publish", long_message);
    assert!(count > 5 && cause == "the tenant has used up its share of stored bytes");
    ada.ok(harness, "room_delete", json!({"room": "team"}));
    ada.ok(harness, "room_open", room(0));
    assert_eq!(first_share(harness, Resource::Bytes).used, 0);
    ada.send(harness, "r0", "again");
}

#[test]
fn no_share_refuses_taking_access_or_content_away() {
    let harness = &mut harness_with(small());
    share(harness, &[1], 1, 0);
    let (mut ada, _) = team(harness);
    let role = |role: &str| json!({"room": "team", "user": "bob", "role": role});
    ada.ok(harness, "member_set", role("moderator"));
    exhaust(harness, &mut ada, "publish", long_message);
    assert_eq!(ada.error(harness, "member_set", role("owner")), "quota_exceeded");
    for (method, members) in [
        ("member_set", role("member")),
        ("member_set", json!({"room": "team", "user": "bob", "muted": true})),
        ("member_remove", json!({"room": "team", "user": "bob"})),
        ("member_set", role("banned")),
        ("erase", json!({"room": "team", "seq": 3})),
        ("room_update", json!({"room": "team", "title": ""})),
    ] {
        assert_ne!(ada.ok(harness, method, members)["duplicate"], true, "{method}");
    }
}

#[test]
fn endless_bans_end_at_the_users_part_of_the_reserve() {
    let harness = &mut harness_with(small());
    share(harness, &[1], 2, 1);
    let (mut ada, mut bob) = team(harness);
    exhaust(harness, &mut ada, "publish", long_message);
    let ban = |number| json!({"room": "team", "user": format!("u{number}"), "role": "banned"});
    let (count, cause) = exhaust(harness, &mut ada, "member_set", ban);
    assert!(count == 100 && cause.contains("today's share of the reserve"), "{count}: {cause}");
    restart_from_checkpoint(harness);
    assert_eq!(ada.error(harness, "room_update", json!({"room": "team", "slow_mode": 1})), "quota_exceeded");
    bob.send(harness, "team", "still served");
    harness.user(0, "server").ok(harness, "member_set", ban(100));
}

#[test]
fn a_users_rooms_are_a_part_of_the_tenants_quota() {
    let harness = &mut harness_with(small());
    share(harness, &[1], 25, 50);
    harness.edge(0).set_quotas([(TenantId(1), Quotas { tenant_percent: 25, user_percent: 50 })]);
    let mut ada = harness.user(0, "ada");
    assert_eq!(exhaust(harness, &mut ada, "room_open", room).0, 3);
    harness.user(0, "bob").ok(harness, "room_open", room(3));
}

#[test]
fn bytes_are_counted_from_release_3_on_with_an_estimate_of_earlier_ones() {
    let harness = &mut harness_of_release(2);
    harness.pass(2_000);
    share(harness, &[1], 1, 1);
    let (mut ada, _) = team(harness);
    ada.send_many(harness, "team", "early", 9);
    upgrade(harness);
    ada.send(harness, "team", "late");
    assert_eq!(first_share(harness, Resource::Bytes).used, 11 * 256);
    harness.user(0, "server").ok(harness, "changes", json!({"after": "now"}));
    restart_from_checkpoint(harness);
}

#[test]
fn direct_rooms_count_against_a_user_only_while_the_tenant_is_short() {
    let harness = &mut harness_with(small());
    harness.edge(0).set_quotas([(TenantId(1), Quotas { tenant_percent: 0, user_percent: 20 })]);
    let (mut bot, direct) = (harness.user(0, "bot"), |number| json!({"users": [format!("u{number}")]}));
    let (count, cause) = exhaust(harness, &mut bot, "direct_open", direct);
    assert!(count == 21 && cause.ends_with("their share of direct rooms"), "{count}: {cause}");
    bot.ok(harness, "room_open", room(0));
    harness.user(0, "ada").ok(harness, "direct_open", direct(0));
}

#[test]
fn a_user_in_many_rooms_leaves_presence_for_a_colleague() {
    let harness = &mut harness_with(small());
    share(harness, &[1], 0, 25);
    let (mut ada, mut bob) = (harness.user(0, "ada"), harness.user(1, "bob"));
    for number in 0..24 {
        ada.ok(harness, "room_open", room(number));
        ada.ok(harness, "subscribe", room(number));
    }
    bob.ok(harness, "subscribe", room(23));
    assert_eq!(harness.cluster.replica(0).machine().present(TenantId(1), "r23"), ["bob"]);
    assert_eq!(first_share(harness, Resource::Present).used, 7);
}

#[test]
fn a_user_and_a_tenant_hold_only_their_share_of_connections() {
    let harness = &mut harness_with(small());
    share(harness, &[1, 2], 0, 50);
    harness.edge(0).set_limits(EdgeLimits { connections: 24, ..limits() });
    for (token, most, whose) in [("demo:ada", 12, "the user"), ("demo:bob", 9, "the tenant")] {
        (0..most).for_each(|_| drop(harness.log_in(0, token).unwrap()));
        assert!(harness.log_in(0, token).err().unwrap()["message"].as_str().unwrap().starts_with(whose));
        assert_eq!(harness.closed(0).last().unwrap().1, CloseCode::TOO_MANY_CONNECTIONS);
    }
    (0..3).for_each(|_| drop(harness.log_in(0, "t2").unwrap()));
    let now = harness.cluster.now;
    harness.edge(0).shutdown(now, &mut Vec::new());
    assert!(harness.edge(0).shares().iter().map(|it| it.used).eq([0, 0]));
}

#[test]
fn only_keys_that_are_ahead_wait_for_a_fast_clock() {
    let harness = &mut harness_with(Limits { keys: 32, ..small() });
    share(harness, &[], 0, 0);
    let ahead = harness.cluster.now.wall.0 / 1_000_000 + 55_000;
    let early = |number: u32| json!({"room": "r0", "body": 0, "key": format!("{ahead:012x}{number:020x}")});
    let mut users = Vec::from_iter((0..9).map(|number| harness.user(0, &format!("u{number}"))));
    users[0].ok(harness, "room_open", room(0));
    let taken = (0..36).filter(|at| users[*at as usize % 9].call(harness, "publish", early(*at)).is_ok());
    assert_eq!(taken.count(), 12);
    restart_from_checkpoint(harness);
    assert_eq!(users[8].error(harness, "publish", early(99)), "overloaded");
    let mut other = harness.log_in(1, "t2").unwrap();
    other.ok(harness, "room_open", room(0));
    other.send_many(harness, "r0", "in time", 40);
    other.ok(harness, "publish", early(0));
}

#[test]
fn tables_grow_by_themselves_until_the_budget_ends() {
    let mut cluster = Cluster::with_limits(Limits { rooms: 4, present: 4, ..small() });
    cluster.memory_budget = 18_000;
    let harness = &mut Harness::on(cluster.upgraded());
    let mut ada = harness.user(0, "ada");
    for number in 0..14 {
        ada.ok(harness, "room_create", json!({"room": format!("r{number}"), "title": "A title"}));
        ada.ok(harness, "subscribe", room(number));
        harness.pass(1_000);
    }
    assert_eq!(ada.error(harness, "room_open", room(14)), "too_many_rooms");
    restart_from_checkpoint(harness);
    assert_eq!(first_share(harness, Resource::Present).used, 14);
}

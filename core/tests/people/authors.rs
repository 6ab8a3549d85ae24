//! The author index, by which an export or a deletion finds a user's rooms.

use serde_json::{Value, json};
use tigerchat_core::chat::Limits;
use tigerchat_core::machine::Machine as _;
use tigerchat_core::offline::FileBlocks;
use tigerchat_core::store::grid::block::BlockRef;
use tigerchat_core::store::history::reader::Blocks;
use tigerchat_core::types::{RELEASE, TenantId};

use super::accounts::{exported, finished};
use crate::rooms::{harness, harness_of_release, harness_with, restart_from_checkpoint, run_release, team};
use crate::storage::offline::read_from;
use crate::support::gateway::Harness;
use crate::support::users::User;

const TENANT: TenantId = TenantId(1);
const NO_ROOMS: [&str; 0] = [];

/// The rooms that an export or a deletion of a user would read.
fn searched(harness: &Harness, user: &str) -> Vec<String> {
    let replica = harness.cluster.replica(0);
    let mut read = read_from(&harness.cluster.io[0].disk);
    let mut blocks = FileBlocks::new(replica.config(), &mut read);
    let rooms = replica.machine().searched_rooms(TENANT, user, &mut blocks).expect("the disk is intact");
    rooms.into_iter().map(String::from).collect()
}

fn erase_ada(harness: &mut Harness, server: &mut User) -> Value {
    server.ok(harness, "user_delete", json!({"user": "ada", "erase": true}));
    finished(harness, server)["erased"].take()
}

/// The rooms in which [`write_in_every_way`] leaves a text of ada. All but `titled` have one entry with it.
const WRITTEN: [&str; 7] = ["member", "left", "banned", "reacted", "titled", "open", "backend"];

fn write_in_every_way(harness: &mut Harness) -> User {
    let mut ada = harness.user(0, "ada");
    let mut server = harness.user(1, "server");
    for room in ["member", "left", "banned", "reacted", "silent"] {
        server.ok(harness, "room_create", json!({"room": room, "members": ["ada"]}));
        server.send_many(harness, room, "other", 8);
    }

    for room in ["member", "left", "banned"] {
        ada.send(harness, room, "own");
    }
    ada.ok(harness, "member_remove", json!({"room": "left", "user": "ada"}));
    server.ok(harness, "member_set", json!({"room": "banned", "user": "ada", "role": "banned"}));
    ada.ok(harness, "react", json!({"room": "reacted", "seq": 2, "emoji": "x"}));

    ada.ok(harness, "room_create", json!({"room": "titled", "title": "by ada", "retain_bytes": 1_000}));
    server.send_many(harness, "titled", &"x".repeat(200), 20);

    for room in ["open", "backend", "unvisited"] {
        server.ok(harness, "room_open", json!({"room": room}));
        server.send(harness, room, "other");
    }
    ada.send(harness, "open", "own");
    server.ok(harness, "publish", json!({"as": "ada", "room": "backend", "body": "own"}));
    harness.pass(100);
    server
}

fn assert_erases_all(harness: &mut Harness, server: &mut User) {
    assert_eq!(searched(harness, "ada"), WRITTEN);
    assert_eq!(exported(harness, server, "entries").len(), WRITTEN.len() - 1);

    assert_eq!(erase_ada(harness, server), WRITTEN.len() - 1);
    let info = server.ok(harness, "room_info", json!({"room": "titled"}));
    assert!(!info.to_string().contains("by ada"), "{info}");
    assert!(exported(harness, server, "entries").is_empty());
    assert_eq!(
        searched(harness, "ada"),
        Vec::from_iter(WRITTEN.into_iter().filter(|room| *room != "titled"))
    );
}

#[test]
fn the_index_has_exactly_the_rooms_in_which_a_user_has_written() {
    let harness = &mut harness();
    let mut server = write_in_every_way(harness);
    restart_from_checkpoint(harness);
    assert_erases_all(harness, &mut server);
}

#[test]
fn earlier_history_is_indexed_through_crashes_and_no_room_is_missed_meanwhile() {
    let harness = &mut harness_of_release(3);
    harness.pass(2_000);
    let mut server = write_in_every_way(harness);
    let unindexed = |harness: &Harness| harness.cluster.replica(0).machine().unindexed_rooms();

    let mut left = unindexed(harness);
    let mut restarts = 0;
    while left > 0 {
        let rooms = searched(harness, "ada");
        assert!(WRITTEN.iter().all(|room| rooms.iter().any(|it| it == room)), "{rooms:?}");

        let commit = harness.cluster.view(0).commit;
        (0..3).for_each(|at| run_release(&mut harness.cluster, at, RELEASE));
        let has_advanced = |_| {
            harness.pass(1);
            harness.cluster.view(0).commit > commit && unindexed(harness) < left
        };
        assert!((0..5_000).any(has_advanced));
        left = unindexed(harness);
        restarts += 1;
    }

    assert!(restarts > 2, "{restarts}");
    harness.pass(2_000);
    assert_erases_all(harness, &mut server);
}

#[test]
fn history_that_no_replica_can_read_stops_only_the_backfill() {
    let harness = &mut harness_of_release(3);
    harness.pass(2_000);
    let mut ada = harness.user(0, "ada");
    ada.ok(harness, "room_open", json!({"room": "open"}));
    ada.send(harness, "open", "own");
    restart_from_checkpoint(harness);

    let tree = harness.cluster.replica(0).machine().forest().tree();
    let address = tree.holders(0, 1, 1)[0].address;
    let damaged = harness.cluster.config.layout.grid().offset_of(address) as usize + 100;
    for at in 0..3 {
        harness.cluster.io[at].disk[damaged] ^= 1;
        run_release(&mut harness.cluster, at, RELEASE);
    }
    harness.pass(4_000);

    assert_eq!(ada.send(harness, "open", "later"), 2);
    let chat = harness.cluster.replica(0).machine();
    assert_eq!((chat.release(), chat.unindexed_rooms()), (RELEASE, 1));

    harness.cluster.io.iter_mut().for_each(|io| io.disk[damaged] ^= 1);
    harness.pass(11_000);
    assert_eq!(harness.cluster.replica(0).machine().unindexed_rooms(), 0);
}

#[test]
fn a_deletion_without_erasure_keeps_the_rooms_for_a_later_one() {
    let harness = &mut harness();
    let mut server = write_in_every_way(harness);
    server.ok(harness, "user_delete", json!({"user": "ada"}));
    finished(harness, &mut server);
    assert_erases_all(harness, &mut server);
}

#[test]
fn the_commits_of_a_deletion_do_not_grow_with_the_rooms_history() {
    let [short, long] = [1, 300].map(|others| {
        let harness = &mut harness();
        let mut server = harness.user(1, "server");
        server.ok(harness, "room_open", json!({"room": "open"}));
        server.send_many(harness, "open", "other", others);

        // The deletion has nothing to erase, so no purge adds commits.
        let own = server.ok(harness, "publish", json!({"as": "ada", "room": "open", "body": "own"}));
        server.ok(harness, "erase", json!({"room": "open", "seq": own["seq"]}));
        restart_from_checkpoint(harness);
        let before = harness.cluster.view(0).commit;
        assert_eq!(erase_ada(harness, &mut server), 0);
        harness.cluster.view(0).commit - before
    });
    assert!(long <= short + 4, "{short} and {long}");
}

#[test]
fn a_row_ends_with_its_room_and_with_the_authors_last_retained_entry() {
    let harness = &mut harness_with(Limits { room_messages: 4, ..Limits::tiny() });
    let (mut ada, mut bob) = team(harness);
    ada.ok(harness, "room_open", json!({"room": "open"}));
    for _ in 0..2 {
        ada.send(harness, "open", "own");
        bob.send_many(harness, "open", "other", 3);
    }
    harness.pass(100);
    assert_eq!(searched(harness, "ada"), ["team", "open"]);

    bob.send(harness, "open", "other");
    ada.ok(harness, "room_delete", json!({"room": "team"}));
    bob.ok(harness, "room_create", json!({"room": "successor"}));
    harness.pass(100);
    assert_eq!(searched(harness, "ada"), NO_ROOMS);
}

struct CountedBlocks<'a> {
    file: FileBlocks<'a>,
    reads: usize,
}

impl Blocks for CountedBlocks<'_> {
    fn get(&mut self, reference: &BlockRef) -> Option<&[u8]> {
        self.reads += 1;
        self.file.get(reference)
    }
}

/// The reads of blocks for the first page of a user's export.
fn reads_of_export(harness: &Harness, user: &str) -> usize {
    // Query 22 of the people format, with the first place.
    let query =
        [&[22, 1, 0, 0, 0, user.len() as u8], user.as_bytes(), &[0, 0, 0, 0, 15, 0, 0, 0], &[0; 15]].concat();
    let replica = harness.cluster.replica(0);
    let mut read = read_from(&harness.cluster.io[0].disk);
    let mut blocks = CountedBlocks { file: FileBlocks::new(replica.config(), &mut read), reads: 0 };
    replica.machine().query(&query, &mut blocks, &mut Vec::new()).unwrap();
    blocks.reads
}

#[test]
fn an_export_reads_no_history_of_other_rooms() {
    let harness = &mut harness();
    let mut ada = harness.user(0, "ada");
    let mut bob = harness.user(1, "bob");
    for number in 0..12 {
        let room = &format!("r{number}");
        bob.ok(harness, "room_open", json!({"room": room}));
        if number == 6 {
            ada.send(harness, room, "own");
        } else {
            bob.send_many(harness, room, &"x".repeat(900), 16);
        }
    }
    restart_from_checkpoint(harness);

    let own = reads_of_export(harness, "ada");
    let all = reads_of_export(harness, "bob");
    assert!(own <= 8 && all >= 24, "{own} and {all}");
    assert_eq!(harness.user(0, "server").ok(harness, "user_export", json!({"user": "ada"}))["more"], false);
}

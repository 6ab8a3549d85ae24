//! The notes that users' deletions leave on a tenant's other shards.

use super::misses::ANN;
use super::*;
use crate::store::rows::Source;
use crate::types::RELEASE;
use crate::wire::people::repair::{Deleted, Repair, UserTable};
use crate::wire::people::{DeletionMode, person_id};
use crate::wire::rooms::Subject;

/// Notes a deletion of this time, and returns the times of the notes that the shard then has.
fn note(shard: &mut Harness, time: u64) -> Vec<u64> {
    let person = person_id(TENANT, ANN.user);
    let deleted = Deleted { person, time: time.into(), mode: DeletionMode::erasing(true) };
    let command = Repair::NoteDeletion(deleted).command(Subject { room: "", ..ANN });
    assert_eq!(shard.run_from_disk(&command).error, None);

    let mut times = Vec::new();
    let source = &mut Source::new(&mut shard.disk);
    shard.chat.scan_users(source, TENANT, UserTable::Deletions, &[], &mut |row| {
        times.push(row.time);
        true
    });
    times
}

#[test]
fn only_a_later_deletion_replaces_a_note() {
    let shard = &mut Harness::of_release(RELEASE);
    assert_eq!([20, 10, 30].map(|time| note(shard, time)), [[20], [20], [30]]);
}

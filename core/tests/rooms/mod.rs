//! Private rooms, members, edits, the inbox and capacity, through edges in front of a test cluster.

mod access;
mod annotations;
pub(crate) mod attachments;
pub(crate) mod capacity;
mod causes;
pub(crate) mod changes;
mod content;
mod encrypted;
mod erased_entries;
mod erased_reactions;
mod exactly_once;
mod inbox;
mod late_writes;
mod lifecycle;
mod long_names;
mod markers;
mod parents;
pub(crate) mod purges;
mod receipts;
mod recovery;
mod restrictions;
mod rows;
mod shares;
mod waves;

use serde_json::json;

use crate::support::cluster::Cluster;
use crate::support::gateway::Harness;
use crate::support::users::User;
use tigerchat_core::chat::Limits;
use tigerchat_core::shard::release::Releases;

pub(crate) fn harness() -> Harness {
    harness_with(Limits::tiny())
}

pub(crate) fn harness_with(limits: Limits) -> Harness {
    Harness::on(Cluster::with_limits(limits).upgraded())
}

pub(crate) fn run_release(cluster: &mut Cluster, at: usize, newest: u32) {
    cluster.crash(at);
    cluster.binaries[at] = Releases { newest, ..Releases::OURS };
    cluster.start(at);
}

pub(crate) fn harness_of_release(newest: u32) -> Harness {
    harness_of_release_with(newest, Limits::tiny())
}

fn harness_of_release_with(newest: u32, limits: Limits) -> Harness {
    let mut cluster = Cluster::with_limits(limits);
    (0..3).for_each(|at| run_release(&mut cluster, at, newest));
    Harness::on(cluster)
}

pub(crate) fn upgrade(harness: &mut Harness) {
    for at in 0..3 {
        run_release(&mut harness.cluster, at, Releases::OURS.newest);
        harness.pass(1_500);
    }
}

/// The private room `team`: ada owns it on edge 0, and bob is a member on edge 1.
pub(crate) fn team(harness: &mut Harness) -> (User, User) {
    let (mut ada, bob) = (harness.user(0, "ada"), harness.user(1, "bob"));
    ada.ok(
        harness,
        "room_create",
        json!({"room": "team", "kind": "private", "members": ["bob"], "title": "Tëam 🐯"}),
    );
    (ada, bob)
}

/// Passes two checkpoints and restarts every replica, so that all state comes from a checkpoint.
pub(crate) fn restart_from_checkpoint(harness: &mut Harness) {
    let mut filler = harness.user(0, "filler");
    for _ in 0..40 {
        let _ = filler.call(harness, "publish", json!({"room": "nowhere", "body": 0}));
    }
    harness.pass(100);
    let state = harness.cluster.state(0);
    let voters = harness.cluster.formats.len();
    assert!((1..voters).all(|at| harness.cluster.state(at) == state));
    (0..voters).for_each(|at| harness.cluster.crash(at));
    (0..voters).for_each(|at| harness.cluster.start(at));
    harness.pass(2_000);
    assert!((0..voters).all(|at| harness.cluster.state(at) == state));
}

//! Private rooms, members, edits, the inbox and capacity, through edges in front of a test cluster.

mod access;
mod annotations;
mod capacity;
mod exactly_once;
mod inbox;
mod lifecycle;
mod receipts;
mod recovery;

use serde_json::json;

use crate::support::cluster::Cluster;
use crate::support::gateway::World;
use crate::support::users::User;
use tigerchat_core::chat::Limits;

fn world() -> World {
    world_with(Limits::tiny())
}

pub(crate) fn world_with(limits: Limits) -> World {
    World::on(Cluster::with_limits(limits).upgraded())
}

/// The private room `team`: ada owns it on edge 0, and bob is a member on edge 1.
pub(crate) fn team(world: &mut World) -> (User, User) {
    let (mut ada, bob) = (world.user(0, "ada"), world.user(1, "bob"));
    ada.ok(
        world,
        "room_create",
        json!({"room": "team", "kind": "private", "members": ["bob"], "title": "Tëam 🐯"}),
    );
    (ada, bob)
}

/// Passes two checkpoints and restarts every replica, so that all state comes from a checkpoint.
pub(crate) fn restart_from_checkpoint(world: &mut World) {
    let mut filler = world.user(0, "filler");
    for _ in 0..40 {
        let _ = filler.call(world, "publish", json!({"room": "nowhere", "body": 0}));
    }
    world.pass(100);
    let state = world.cluster.state(0);
    assert!((1..3).all(|at| world.cluster.state(at) == state));
    (0..3).for_each(|at| world.cluster.crash(at));
    (0..3).for_each(|at| world.cluster.start(at));
    world.pass(2_000);
    assert!((0..3).all(|at| world.cluster.state(at) == state));
}

//! A shard idles, its primary vanishes without a reset, and a user publishes (H17, H18).

use std::time::Duration;

use super::stage::{Stage, VIEW_CHANGE_TIMEOUT};
use crate::observe::history::clients::ClientEvent;
use crate::world::World;
use crate::world::network::Place;

/// How long to wait for idle mode, beyond four of its periods. Other workloads may keep the shard awake.
const SETTLING: Duration = Duration::from_millis(400);
/// How long to wait for the backups to leave the view.
const DETECTION_MAX: Duration = Duration::from_secs(3);

/// The times that it reports mean something only while links and clocks are sound, and no balancer moves leaders.
pub(super) fn is_possible(world: &World<'_>) -> bool {
    let drawn = &world.drawn;
    let is_sound = drawn.frames.is_none() && drawn.bandwidth.is_none() && drawn.clocks.is_none();
    let may_depose = drawn.depositions.is_some() && drawn.shape.replicas >= 3 && !drawn.timing.troubled_birth;
    world.pacing.idles() && is_sound && may_depose && !world.has_agents()
}

pub(super) fn play(stage: &mut Stage<'_, '_>) -> Option<()> {
    let (primary, view, period) = (stage.primary, stage.view, stage.world.pacing.timeouts.idle_heartbeat);
    let (_, backups) = stage.split()?;
    let is_idle =
        |world: &World<'_>| backups.iter().all(|at| world.replica(*at).is_some_and(|it| it.is_idle()));
    let has_left =
        |world: &World<'_>| backups.iter().any(|at| world.view_of(*at).is_some_and(|it| it.view > view));
    let lives =
        Vec::from_iter(backups.iter().chain([&primary]).map(|at| (*at, stage.world.processes[*at].life)));
    stage.wait(period * 4 + SETTLING, |world| is_idle(world) && !has_left(world))?;
    let rest = stage.random.duration(&(Duration::ZERO..=period * 4));
    // A targeted fault can strike during the rest, and is a good reason for a view change. Its replica may be back
    // before the next look.
    let has_crashed = |world: &World<'_>| {
        lives.iter().any(|(at, life)| world.replica(*at).is_none() || world.processes[*at].life != *life)
    };
    stage.wait_at_most(rest, |world| has_left(world) || has_crashed(world))?;
    if has_crashed(stage.world) {
        return None;
    }
    stage.world.observe_client(ClientEvent::Idled { changed_view: has_left(stage.world) });

    let everyone: Vec<Place> = (0..stage.world.processes.len()).collect();
    stage.separate(&[primary], &everyone);
    let (began, publish) = (stage.world.now, stage.publish());
    // With a second failure, the others may lack a quorum.
    stage.wait_at_most(DETECTION_MAX, |world| has_left(world) || has_crashed(world))?;
    if has_crashed(stage.world) {
        return None;
    }
    stage.world.observe_client(ClientEvent::IdleFailover { detection: stage.world.now.since(began) });
    stage.wait_for_acknowledgement(publish, VIEW_CHANGE_TIMEOUT)
}

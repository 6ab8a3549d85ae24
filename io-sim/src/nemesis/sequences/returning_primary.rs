//! A primary that loses leadership with calls in flight, follows its successor, and leads again. No process
//! restarts, so whatever a replica fails to reset at a view change is still in its memory (H06, H08).
//!
//! 1. The primary's last entries reach some backups, so that logs differ and some backups buffer an entry behind
//!    a gap. Only a minority acknowledges them. A read and further requests wait at the primary.
//! 2. The majority starts a view, which may truncate those entries. In half of the runs it commits others.
//! 3. The old primary and its followers join that view.
//! 4. Leadership returns to the old primary. It reaches a bare quorum, and one of their disks stalls at its first new
//!    entry. Only an acknowledgement left from the earlier view could commit that entry meanwhile.

use std::time::Duration;

use tigerchat_core::vsr::replica::Status;

use super::stage::{STEP_TIMEOUT, Stage, VIEW_CHANGE_TIMEOUT};
use crate::world::network::Place;
use crate::world::random::Ppm;
use crate::world::{SHARD, World};

/// The chance that edges reach the successor. Otherwise the log is shorter when the old primary leads again.
const SUCCESSOR_SERVES: Ppm = 500_000;
/// How long to wait for a request to become an entry. It does not if the pipeline is full.
const ENTRY_TIMEOUT: Duration = Duration::from_millis(15);
/// The interval between attempts at a leader transfer.
const TRANSFER_RETRY: Duration = Duration::from_millis(4);
const TRANSFER_ATTEMPTS: u32 = 40;
/// The length of the disk stall, less than a primary tolerates.
const STALL: Duration = Duration::from_millis(40);

/// Which backups of the majority receive the primary's last entries.
#[derive(Clone, Copy, Debug)]
enum Spread {
    /// None, so the entries are truncated.
    Nobody,
    /// The next primary gets only the first entry, and the others get only the later ones.
    Gap,
    Random,
}

pub(super) fn play(stage: &mut Stage<'_, '_>) -> Option<()> {
    let (minority, majority) = stage.split()?;
    scatter_entries(stage, &minority, &majority)?;
    depose(stage, &minority, &majority)?;
    lead_again(stage)?;
    commit_with_bare_quorum(stage, &minority)
}

fn scatter_entries(stage: &mut Stage<'_, '_>, minority: &[Place], majority: &[Place]) -> Option<()> {
    let primary = stage.primary;
    stage.separate(minority, majority);
    stage.separate(majority, majority);
    let next =
        stage.world.member(SHARD, stage.world.replica(primary)?.members().primary_of(stage.view + 1))?;
    let spread = *stage.random.pick(&[Spread::Nobody, Spread::Gap, Spread::Random]);
    for entry in 0..stage.random.within(2..=3) {
        let head = stage.world.view_of(primary)?.op;
        let reaches = |backup: &Place| match spread {
            Spread::Nobody => false,
            Spread::Gap => (*backup == next) == (entry == 0),
            Spread::Random => stage.random.below(3) == 0,
        };
        let reached: Vec<Place> = majority.iter().copied().filter(reaches).collect();
        stage.restore_links(|(from, to)| from == primary && reached.contains(&to));
        stage.publish();
        stage.wait_at_most(ENTRY_TIMEOUT, |world| world.view_of(primary).is_none_or(|now| now.op > head))?;
        stage.wait_hops(1)?;
        reached.into_iter().for_each(|backup| stage.cut(primary, backup));
    }
    stage.read();
    stage.wait_hops(2)
}

fn depose(stage: &mut Stage<'_, '_>, minority: &[Place], majority: &[Place]) -> Option<()> {
    let (edges, serves) = (stage.edges(), stage.random.chance(SUCCESSOR_SERVES));
    stage.restore_links(|(from, to)| majority.contains(&from) && majority.contains(&to));
    stage.separate(&edges, minority);
    if !serves {
        stage.separate(&edges, majority);
    }
    stage.reset_connections(&[majority, if serves { &edges } else { &[] }].concat());
    stage.wait_for_successor()?;
    if serves {
        let publish = stage.publish();
        stage.wait_for_acknowledgement(publish, VIEW_CHANGE_TIMEOUT)?;
    }
    let (replicas, view) = (Vec::from_iter(stage.world.replicas_of(SHARD)), stage.view);
    stage.restore_links(|(from, to)| replicas.contains(&from) && replicas.contains(&to));
    let follows = |world: &World<'_>, place: &Place| {
        world.view_of(*place).is_some_and(|now| now.view > view && now.status == Status::Normal)
    };
    stage.wait(VIEW_CHANGE_TIMEOUT, |world| minority.iter().all(|place| follows(world, place)))
}

fn lead_again(stage: &mut Stage<'_, '_>) -> Option<()> {
    let primary = stage.primary;
    let leads = |world: &World<'_>| world.view_of(primary).is_some_and(|now| now.is_primary);
    for _ in 0..TRANSFER_ATTEMPTS {
        if leads(stage.world) {
            break;
        }
        // The successor rejects this until it has executed its log and the target has caught up.
        let _ = stage.world.hand_over(Some(primary));
        stage.wait_at_most(TRANSFER_RETRY, leads)?;
    }
    stage.wait(STEP_TIMEOUT, leads)
}

fn commit_with_bare_quorum(stage: &mut Stage<'_, '_>, minority: &[Place]) -> Option<()> {
    let primary = stage.primary;
    let members = stage.world.replica(primary)?.members();
    let backups = stage.world.voters_of(SHARD, members).into_iter().filter(|voter| !minority.contains(voter));
    let quorum: Vec<Place> =
        [primary].into_iter().chain(backups).take(members.quorums().replication.into()).collect();
    let others = stage.world.peers_of(&quorum);
    stage.restore_links(|_| true);
    stage.separate(&quorum, &others);
    let (head, publish) = (stage.world.view_of(primary)?.op, stage.publish());
    stage.wait(STEP_TIMEOUT, |world| world.view_of(primary).is_some_and(|now| now.op > head))?;
    let any = *stage.random.pick(&quorum);
    let stalled = *stage.random.pick(&[primary, any]);
    if stage.world.processes[stalled].disk.as_ref()?.stalled_until < stage.world.now {
        stage.world.stall(stalled, STALL);
    }
    stage.wait_for_acknowledgement(publish, STEP_TIMEOUT)
}

//! Linearizable reads that reach a primary while it lacks an acknowledged message, so that any answer from its own
//! state would be stale (H48).

use tigerchat_core::wire::frame::Command;

use super::stage::{STEP_TIMEOUT, Stage, VIEW_CHANGE_TIMEOUT};
use crate::world::random::Ppm;

/// The chance that a round of confirmation is in flight when the primary is deposed.
const ROUND_IN_FLIGHT: Ppm = 500_000;

/// Reads at a primary whose successor has acknowledged a message. In turn, the primary has:
///
/// 1. confirmations from a round that ended before it was deposed, and from a minority that stayed with it;
/// 2. the delayed confirmations of a round that began before it was deposed;
/// 3. answers from backups of the new view.
pub(super) fn at_deposed_primary(stage: &mut Stage<'_, '_>) -> Option<()> {
    let writer_edge = stage.edge_of(stage.writer)?;
    if stage.edge_of(stage.reader)? == writer_edge {
        let is_other = |edge: &usize| *edge != writer_edge && stage.world.processes[*edge].is_up();
        let other = stage.edges().into_iter().find(is_other)?;
        stage.world.user_moves(stage.reader, other);
    }
    let reader_edge = stage.edge_of(stage.reader)?;
    let (minority, majority) = stage.split()?;
    if stage.random.chance(ROUND_IN_FLIGHT) {
        stage.world.held_frames.hold(Command::Pong, vec![stage.primary]);
    }
    stage.read_at_primary()?;
    stage.separate(&minority, &majority);
    stage.separate(&[reader_edge], &majority);
    stage.separate(&[writer_edge], &minority);
    stage.reset_connections(&[&majority[..], &[writer_edge]].concat());
    let successor = stage.wait_for_successor()?;
    let publish = stage.publish();
    stage.wait_for_acknowledgement(publish, VIEW_CHANGE_TIMEOUT)?;
    stage.read_at_primary()?;

    stage.world.release_frames();
    stage.wait_hops(2)?;

    let primary = stage.primary;
    let is_backup = |place| place != successor && majority.contains(&place);
    stage.restore_links(|(from, to)| from == primary && is_backup(to) || to == primary && is_backup(from));
    stage.read_at_primary()
}

/// Reads at a new primary that has an acknowledged message in its log, and does not know that it is committed.
pub(super) fn at_new_primary(stage: &mut Stage<'_, '_>) -> Option<()> {
    let primary = stage.primary;
    // With the log committed, the next op is usually the writer's.
    stage
        .wait_at_most(STEP_TIMEOUT, |world| world.view_of(primary).is_none_or(|now| now.commit == now.op))?;
    let head = stage.world.view_of(primary)?.op;
    let backups = stage.world.peers_of(&[primary]);
    let publish = stage.publish();
    stage.wait(STEP_TIMEOUT, |world| world.view_of(primary).is_some_and(|now| now.commit > head))?;
    // The reply is on its way to the edge, but the commit number reaches no backup.
    stage.separate(&[primary], &backups);
    stage.world.held_frames.hold(Command::PrepareOk, backups.clone());
    stage.wait_for_acknowledgement(publish, STEP_TIMEOUT)?;
    let edges = stage.edges();
    stage.separate(&[primary], &edges);
    stage.reset_connections(&[backups, edges].concat());
    stage.wait_for_successor()?;
    stage.read_at_primary()
}

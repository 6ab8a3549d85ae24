//! The adjustments that scripts make to a run's configuration.

use std::time::Duration;

use crate::faults::Drawn;
use crate::world::random::ALWAYS;

pub(super) fn unchanged(_: &mut Drawn) {}

/// Makes log replay after a restart slow.
pub(super) fn one_by_one(drawn: &mut Drawn) {
    (drawn.shape.wal_slots, drawn.shape.pipeline) = (64, 1);
    drawn.disk.read = Duration::from_micros(900)..=Duration::from_micros(1_500);
}

/// Makes a checkpoint interval longer than the suffix in a start_view.
pub(super) fn long_log(drawn: &mut Drawn) {
    drawn.shape.wal_slots = 128;
}

/// Adds enough load that entries are full and follow each other without gaps.
pub(super) fn crowd(drawn: &mut Drawn) {
    let work = &mut drawn.work;
    (work.long, work.burst, work.operations) = (ALWAYS, 12, 4_000);
    (drawn.shape.slot_sectors, drawn.shape.edges) = (2, 3);
}

/// Makes the load fill the grid, in which only the operator frees space.
pub(super) fn small_grid(drawn: &mut Drawn) {
    crowd(drawn);
    drawn.shape.wal_slots = 16;
    drawn.shape.block_sectors = 1;
    drawn.shape.spare_blocks = 120;
    drawn.shape.room_messages = 0;
    drawn.shape.room_age_s = 0;
    drawn.keeping = Some(Duration::from_millis(30));
    drawn.erasures = None;
}

pub(super) fn of_replicas(drawn: &mut Drawn, replicas: u8, copies: u8) {
    (drawn.shape.replicas, drawn.shape.replication_quorum) = (replicas, copies);
}

/// Limits the log to one uncommitted entry, so that a script knows its op.
pub(super) fn one_in_flight(drawn: &mut Drawn) {
    drawn.shape.pipeline = 1;
}

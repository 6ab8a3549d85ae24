//! Tests of a replica's use of its data file.

mod checkpoints;
mod cold_pages;
pub(crate) mod disk_faults;
mod divergence;
mod erase;
mod erase_backlog;
pub(crate) mod grid;
mod intervals;
mod key_rotation;
pub(crate) mod offline;
mod retention;
mod scrubbing;
mod state_transfer;

//! Tests of a replica's use of its data file.

mod checkpoints;
mod cold_pages;
pub(crate) mod disk_faults;
mod divergence;
mod erase;
mod erase_backlog;
mod eviction;
mod grid;
mod intervals;
mod key_rotation;
mod memory;
pub(crate) mod offline;
mod retention;
mod scrubbing;
mod state_transfer;

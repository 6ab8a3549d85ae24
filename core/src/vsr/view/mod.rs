//! Leadership: failure detection, view changes, abdication and leader transfer.

pub mod abdication;
pub mod clock;
pub(crate) mod do_view_change;
pub(crate) mod failure_detector;
pub(crate) mod idle;
pub mod leader_transfer;
mod shard_time;
pub(crate) mod view_change;

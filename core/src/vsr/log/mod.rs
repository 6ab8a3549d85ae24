//! The replicated log: appending, acknowledging, committing and repairing entries.
//!
//! A request passes through `admission` and `prepare` on the primary, and its entry through `accept` on a backup.
//! Each replica then writes the entry (`slot_writes`), acknowledges it (`acks`) and executes it (`commit`).

mod accept;
pub(crate) mod ack_state;
mod acks;
pub(crate) mod admission;
pub(crate) mod applied;
pub(crate) mod backpressure;
pub(crate) mod commit;
mod heartbeat;
pub(crate) mod journal;
pub(crate) mod pipeline;
mod prefetch;
pub(crate) mod prepare;
pub(crate) mod progress;
pub(crate) mod reorder_buffer;
pub(crate) mod repair;
mod slot_writes;
mod spare_acks;
pub(crate) mod write_state;

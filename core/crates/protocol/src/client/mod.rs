//! The client side of the JSON protocol, without IO. The Rust SDK and the simulator's users both run it.
//!
//! Invariant: a write is stored at most once and in its room's order, and a subscription yields each entry once
//! and in order, or reports why it cannot (I55, I56). `docs/internals/client.md` describes the design.

mod calls;
mod chain;
mod conditions;
mod config;
mod connection;
mod context;
mod cursor;
mod entry;
mod failure;
mod frames;
mod histories;
pub mod json;
mod key_search;
mod lineage;
mod outbox;
mod output;
mod roster;
mod session;
mod subscription;
mod summary;
#[cfg(test)]
mod tests;

pub use self::calls::is_repeatable;
pub use self::chain::verify_chain;
pub use self::conditions::{
    needs_accounts, needs_attention, needs_conditions, needs_encryption, needs_global, needs_people,
};
pub use self::config::{Backoff, Config};
pub use self::cursor::{Start, SubscribeOptions};
pub use self::entry::{Edited, Entry, EntryKind, Origin, Position, Reaction};
pub use self::failure::{Failure, ServerError};
pub use self::frames::{Limits, Membership, NotifyLevel, Receipt, Role};
pub use self::json::Json;
pub use self::outbox::is_keyed;
pub use self::output::{Cause, Connected, Discontinuity, Notice, Output, QueuedWrite, State, Ticket, Update};
pub use self::session::Session;
pub use self::summary::{MessageTotals, Summary};

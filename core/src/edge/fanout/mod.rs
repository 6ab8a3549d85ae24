//! What clients receive without asking: a room's entries, presence and signals, and changes to their inbox.
//!
//! Invariant: a cursor advances only by its next event, taken from the live stream if possible and otherwise
//! from history. Events that are lost, duplicated or reordered on the way to the edge cannot affect what a
//! client receives (H52, H53).

mod access;
mod attention;
mod catch_up;
mod delivery;
mod inbox;
mod markers;
mod passes;
mod presence;
mod recent;
mod rooms;
mod signals;
mod subscriptions;
mod summaries;

pub(crate) use self::inbox::Inboxes;
pub use self::presence::PRESENCE_COUNTS_ABOVE;
pub(crate) use self::presence::{Batches, ShardPresence};
pub(crate) use self::rooms::Rooms;
pub use self::signals::{Bus, SIGNALS_PER_SECOND};
pub(crate) use self::signals::{ShardSignals, Signals, may_signal};
pub(crate) use self::subscriptions::NewSubscription;
use super::connections::Connections;
use super::env::Env;
use super::upstream::Upstream;

/// The fan-out of one shard's rooms, with what it borrows for one event.
pub(crate) struct Fanout<'a> {
    pub(crate) env: &'a mut Env,
    pub(crate) connections: &'a mut Connections,
    pub(crate) rooms: &'a mut Rooms,
    pub(crate) upstream: &'a mut Upstream,
    pub(crate) presence: &'a mut ShardPresence,
}

//! Global rooms: the exchange of entries between a room's copies. See `docs/internals/global-rooms.md`.

mod arrival;
mod erasure_records;
mod export;
mod facts;
mod filling;
mod growth;
mod immutable;
mod import;
mod peers;
mod withholding;

pub(super) use self::export::{ExportQuery, export};
pub(super) use self::import::erasures_in;
pub(crate) use self::withholding::AwaitedPeer;
pub(super) use self::withholding::history_command;

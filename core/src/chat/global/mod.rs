//! Global rooms: the exchange of entries between a room's copies. See `docs/internals/global-rooms.md`.

mod arrival;
mod erasure_records;
mod export;
mod facts;
mod growth;
mod immutable;
mod import;
mod peers;

pub(super) use self::export::{ExportQuery, export};
pub(super) use self::import::erasures_in;

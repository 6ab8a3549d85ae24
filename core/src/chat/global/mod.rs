//! Global rooms: the exchange of entries between a room's copies. See `docs/internals/global-rooms.md`.

mod arrival;
mod export;
mod facts;
mod import;
mod peers;

pub(super) use self::export::{ExportQuery, export};

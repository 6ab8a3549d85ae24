//! The identities, commands and queries of global rooms. Layouts are in `docs/reference/global-format.md`.

mod batch;
mod entry;
mod identity;
mod progress;
mod regions;
mod requests;

pub(crate) use self::batch::{
    Batch, BatchHead, Fact, Field, HAS_NO_FILES, INITIAL, IS_ERASED, IS_UNANNOUNCED, Intent, Item, ItemHead,
    KIND_STATE, LACKS_MENTIONS, MENTIONS_ALL, PeerPosition, Place,
};
pub(crate) use self::entry::{Entry, EntryId, Provenance};
pub(crate) use self::identity::RoomIdentity;
pub use self::progress::{PeerProgress, PeerState};
pub(crate) use self::regions::{CopyInfo, REGIONS_MAX, Region, RegionChange, Roles, UnfitRegions};
pub(crate) use self::requests::{GlobalChange, GlobalQuery, Order};

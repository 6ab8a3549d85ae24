//! Background work on the data file: scrubbing, key rotation, wiping, purging, reclaiming space, the backfill and eviction.

pub(crate) mod backfill;
pub(crate) mod discard;
pub(crate) mod disk_full;
pub(crate) mod eviction;
pub(crate) mod key_rotation;
pub(crate) mod purge;
pub(crate) mod reclaim;
pub mod scrub;
pub(crate) mod wipe;

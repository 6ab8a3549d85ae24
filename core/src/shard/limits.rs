//! Size limits of a shard's state.
//!
//! Invariant: every table of the state gets its size from here. The limits are chosen at `format`,
//! stored in the superblock and equal on all replicas of a shard, because they determine which
//! commands are refused and which keys are evicted.

use core::ops::RangeInclusive;

use crate::wire::chat::BODY_MAX;
use crate::wire::codec::{Malformed, Reader};
use crate::wire::retention::Policy;

/// Sizes of the state, chosen at `format` and equal on all replicas of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    pub rooms: u32,
    /// Maximum number of idempotency keys remembered for deduplication.
    pub keys: u32,
    /// Maximum age of an idempotency key, in milliseconds. Older keys are refused.
    pub key_horizon_ms: u64,
    /// Maximum number of presence entries, each a (room, user, session) triple.
    pub present: u32,
    pub body_max: u32,
    /// Default retention by count: the newest messages kept per room. Zero keeps all.
    pub room_messages: u32,
    /// Maximum number of threads that have replies. Zero in a shard formatted before threads
    /// existed, which accepts no replies.
    pub threads: u32,
    /// Default retention by age, in seconds. Zero means no limit. Rooms and tenants may override
    /// it.
    pub room_age_s: u32,
    /// Maximum number of tenants with their own retention rules.
    pub tenants: u32,
    /// Time marks kept per room, from which retention by age is computed. Zero in a shard formatted
    /// before marks existed, where `room_messages` is the only retention rule.
    pub marks: u32,
    /// Fan-out of the LSM tree: the number of runs that one compaction merges.
    pub fan_out: u32,
    /// Maximum number of erasures waiting for a checkpoint.
    pub erasures: u32,
    /// Whether room names are packed into their own table. False in a shard formatted before that
    /// table existed, where each room's row has space for the longest name.
    pub names: bool,
}

/// Default fan-out and erasure limit.
const MERGING: (u32, u32) = (24, 256);
/// Fan-out and erasure limit for simulation runs, small enough to compact constantly.
const MERGING_TINY: (u32, u32) = (2, 16);
/// Older files store zero for fan-out and erasure limit. Those whose log has at most this many
/// slots use `MERGING_TINY`, the others `MERGING`.
const TINY_SLOTS: u32 = 64;

/// Bytes of encoded [`Limits`].
pub const LIMITS: usize = 64;
/// Bytes used by the encoded fields. The rest is zero.
const FIELDS: usize = 56;

/// Maximum number of entries in any table.
const TABLE_MAX: u32 = 1 << 24;
/// Upper bound of `body_max`, in bytes.
const BODY_MAX_MAX: u32 = 1 << 20;
/// Allowed number of time marks per room.
pub(crate) const MARKS: RangeInclusive<u32> = 4..=64;
/// Allowed fan-outs.
const FAN_OUTS: RangeInclusive<u32> = 2..=64;
const ERASURES_MAX: u32 = 1 << 12;
const TENANTS_MAX: u32 = 1 << 16;

/// One author holds at most one in this many remembered keys, so an author who floods the table
/// shortens only their own deduplication horizon.
const AUTHOR_SHARE: u32 = 8;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

impl Default for Limits {
    /// Limits for production. The tables take about 200 MiB of memory.
    fn default() -> Self {
        Self {
            rooms: 100_000,
            keys: 1 << 18,
            key_horizon_ms: DAY_MS,
            present: 1 << 16,
            body_max: BODY_MAX as u32,
            room_messages: 0,
            threads: 1 << 16,
            room_age_s: 0,
            tenants: 256,
            marks: 16,
            fan_out: MERGING.0,
            erasures: MERGING.1,
            names: true,
        }
    }
}

impl Limits {
    /// Limits for development. The tables stay below 10 MiB.
    #[must_use]
    pub fn dev() -> Self {
        Self { rooms: 4096, keys: 1 << 15, present: 1 << 13, threads: 1 << 13, ..Self::default() }
    }

    /// Limits for simulation runs: cheap to allocate and small enough to reach.
    #[must_use]
    pub fn tiny() -> Self {
        Self {
            rooms: 32,
            keys: 4096,
            present: 256,
            body_max: 1024,
            threads: 64,
            tenants: 4,
            marks: 6,
            fan_out: MERGING_TINY.0,
            erasures: MERGING_TINY.1,
            ..Self::default()
        }
    }

    /// Maximum number of idempotency keys remembered per author.
    #[must_use]
    pub fn keys_per_author(&self) -> u32 {
        (self.keys / AUTHOR_SHARE).max(2)
    }

    /// Whether a state machine can be built with these limits.
    #[must_use]
    pub fn is_sane(&self) -> bool {
        let tables = [self.rooms, self.keys, self.present];
        // Rooms and thread lanes share one number space in history.
        let lanes = u64::from(self.rooms) + u64::from(self.threads);
        tables.iter().all(|entries| (1..=TABLE_MAX).contains(entries))
            && lanes <= u64::from(TABLE_MAX)
            && self.body_max <= BODY_MAX_MAX
            && self.tenants <= TENANTS_MAX
            && FAN_OUTS.contains(&self.fan_out)
            && (1..=ERASURES_MAX).contains(&self.erasures)
            && match self.marks {
                0 => self.tenants == 0 && self.room_age_s == 0,
                marks => MARKS.contains(&marks),
            }
    }

    /// The shard's default retention policy.
    #[must_use]
    pub fn retention(&self) -> Policy {
        Policy { messages: self.room_messages, age_s: self.room_age_s }
    }

    /// Encodes the limits for the superblock.
    #[must_use]
    pub fn encode(&self) -> [u8; LIMITS] {
        let mut bytes = [0; LIMITS];
        let words = [self.rooms, self.keys, self.present, self.body_max, self.room_messages];
        for (field, word) in bytes.as_chunks_mut::<4>().0.iter_mut().zip(words) {
            field.copy_from_slice(&word.to_le_bytes());
        }
        bytes[20..28].copy_from_slice(&self.key_horizon_ms.to_le_bytes());
        let (fan_out, erasures, names) = (self.fan_out, self.erasures, self.names.into());
        let words = [self.threads, self.room_age_s, self.tenants, self.marks, fan_out, erasures, names];
        for (field, word) in bytes[28..FIELDS].as_chunks_mut::<4>().0.iter_mut().zip(words) {
            field.copy_from_slice(&word.to_le_bytes());
        }
        bytes
    }

    /// Decodes the limits, refusing any that are not [sane](Self::is_sane). `wal_slots` is the size
    /// of the log in the same file, which selects the defaults for older files.
    pub fn decode(bytes: &[u8; LIMITS], wal_slots: u32) -> Result<Self, Malformed> {
        let mut fields = Reader::new(bytes);
        let (fan_out, erasures) = if wal_slots <= TINY_SLOTS { MERGING_TINY } else { MERGING };
        let or_fallback = |size: u32, usual: u32| if size == 0 { usual } else { size };
        let limits = Self {
            rooms: fields.u32()?,
            keys: fields.u32()?,
            present: fields.u32()?,
            body_max: fields.u32()?,
            room_messages: fields.u32()?,
            key_horizon_ms: fields.u64()?,
            threads: fields.u32()?,
            room_age_s: fields.u32()?,
            tenants: fields.u32()?,
            marks: fields.u32()?,
            fan_out: or_fallback(fields.u32()?, fan_out),
            erasures: or_fallback(fields.u32()?, erasures),
            names: match fields.u32()? {
                0 => false,
                1 => true,
                _ => return Err(Malformed),
            },
        };
        let rest_is_zero = fields.rest().iter().all(|byte| *byte == 0);
        if rest_is_zero && limits.is_sane() { Ok(limits) } else { Err(Malformed) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_round_trip_and_invalid_ones_are_refused() {
        let merging = Limits { fan_out: 7, erasures: 1, ..Limits::dev() };
        for limits in [Limits::default(), Limits::dev(), Limits::tiny(), merging] {
            assert!(limits.is_sane());
            assert_eq!(Limits::decode(&limits.encode(), 256), Ok(limits));
        }
        let invalid = Limits { keys: u32::MAX, ..Limits::tiny() };
        assert_eq!(Limits::decode(&invalid.encode(), 256), Err(Malformed));
        let kept = Limits { room_messages: u32::MAX, ..Limits::tiny() };
        assert_eq!(Limits::decode(&kept.encode(), 256), Ok(kept));
        let before_threads = Limits { threads: 0, ..Limits::tiny() };
        assert_eq!(Limits::decode(&before_threads.encode(), 256), Ok(before_threads));
        let crowded = Limits { rooms: TABLE_MAX, threads: 1, ..Limits::tiny() };
        assert_eq!(Limits::decode(&crowded.encode(), 256), Err(Malformed));
        let bloated = Limits { body_max: u32::MAX, ..Limits::tiny() };
        assert_eq!(Limits::decode(&bloated.encode(), 256), Err(Malformed));
        let before_marks = Limits { tenants: 0, marks: 0, ..Limits::tiny() };
        assert_eq!(Limits::decode(&before_marks.encode(), 256), Ok(before_marks));
        for wrong in [
            Limits { room_age_s: 1, ..before_marks },
            Limits { tenants: 1, ..before_marks },
            Limits { marks: 3, ..Limits::tiny() },
            Limits { marks: 65, ..Limits::tiny() },
            Limits { tenants: u32::MAX, ..Limits::tiny() },
            Limits { fan_out: 1, ..Limits::tiny() },
            Limits { fan_out: 65, ..Limits::tiny() },
            Limits { erasures: u32::MAX, ..Limits::tiny() },
        ] {
            assert_eq!(Limits::decode(&wrong.encode(), 256), Err(Malformed), "{wrong:?}");
        }
        let mut older = Limits::dev().encode();
        older[44..FIELDS].fill(0);
        let before_names = Limits { names: false, ..Limits::dev() };
        assert_eq!(Limits::decode(&older, 65), Ok(before_names));
        assert_eq!(Limits::decode(&older, 64), Ok(Limits { fan_out: 2, erasures: 16, ..before_names }));
        older[52] = 2;
        assert_eq!(Limits::decode(&older, 65), Err(Malformed));
        let mut trailing = Limits::tiny().encode();
        trailing[LIMITS - 1] = 1;
        assert_eq!(Limits::decode(&trailing, 256), Err(Malformed));
        assert_eq!(Limits::decode(&[0; LIMITS], 256), Err(Malformed));
    }
}

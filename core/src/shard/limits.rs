//! How large a shard's state may become.
//!
//! The one law: **every table of the state has its size here**, chosen at `format`, kept in the superblock and
//! equal on all replicas of a shard, because what is refused or forgotten follows from it.

use core::ops::RangeInclusive;

use crate::wire::chat::BODY_MAX;
use crate::wire::codec::{Malformed, Reader};
use crate::wire::retention::Policy;

/// Sizes of the state, chosen at format, equal on all replicas of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    pub rooms: u32,
    /// Keys remembered for deduplication.
    pub keys: u32,
    /// Age of a key, milliseconds, beyond which it is refused.
    pub key_horizon_ms: u64,
    /// (room, user, session) triples present.
    pub present: u32,
    pub body_max: u32,
    /// Messages of a room that retention leaves, the oldest go first; 0: all are kept for ever.
    pub room_messages: u32,
    /// Threads that have replies; 0: a shard that was formatted before there were threads, and takes none.
    pub threads: u32,
    /// Age of a message, seconds, beyond which retention removes it; 0: none. Rooms and tenants may have their own rules.
    pub room_age_s: u32,
    /// Tenants that may have rules of retention.
    pub tenants: u32,
    /// Times that are remembered of each room, by which its messages age; 0: a shard that was formatted before there were
    /// any. Then there are no rules but the one of `room_messages`.
    pub marks: u32,
    /// Runs of history that are merged into one.
    pub fan_out: u32,
    /// Erasures that may wait for a checkpoint.
    pub erasures: u32,
    /// Names of rooms have a table of their own, where each takes what it is long; false: a shard that was formatted before
    /// there was one, and has room for the longest name in each room's row.
    pub names: bool,
}

/// Runs that are merged into one, and erasures that may wait, unless somebody says otherwise.
const MERGING: (u32, u32) = (24, 256);
/// The same for simulated worlds: there merges happen all the time.
const MERGING_TINY: (u32, u32) = (2, 16);
/// Where a file does not say, it is older than the choice: then those with logs up to this length had the latter.
const TINY_SLOTS: u32 = 64;

/// Bytes of encoded [`Limits`].
pub const LIMITS: usize = 64;
/// Bytes of its fields; the rest is zero.
const FIELDS: usize = 56;

/// Most entries that any table may be given.
const TABLE_MAX: u32 = 1 << 24;
/// Largest body that may be configured.
const BODY_MAX_MAX: u32 = 1 << 20;
/// Fewest and most marks of a room.
pub(crate) const MARKS: RangeInclusive<u32> = 4..=64;
/// Fewest and most runs that are merged into one.
const FAN_OUTS: RangeInclusive<u32> = 2..=64;
const ERASURES_MAX: u32 = 1 << 12;
const TENANTS_MAX: u32 = 1 << 16;

/// One author holds at most this part of all remembered keys, so that one who floods the table moves their own
/// horizon and nobody else's.
const AUTHOR_SHARE: u32 = 8;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

impl Default for Limits {
    /// For production: the tables take about 200 MiB of memory.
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
    /// For a developer's machine: the pages of the state stay below 10 MiB.
    #[must_use]
    pub fn dev() -> Self {
        Self { rooms: 4096, keys: 1 << 15, present: 1 << 13, threads: 1 << 13, ..Self::default() }
    }

    /// For simulated worlds: cheap to make, and small enough to run over.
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

    /// Keys of one author that are remembered.
    #[must_use]
    pub fn keys_per_author(&self) -> u32 {
        (self.keys / AUTHOR_SHARE).max(2)
    }

    /// Whether a machine can be made with these limits.
    #[must_use]
    pub fn is_sane(&self) -> bool {
        let tables = [self.rooms, self.keys, self.present];
        // Rooms and the lanes of threads are numbered together.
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

    /// What is kept where nobody made a rule.
    #[must_use]
    pub fn retention(&self) -> Policy {
        Policy { messages: self.room_messages, age_s: self.room_age_s }
    }

    /// As the superblock keeps them.
    #[must_use]
    pub fn encode(&self) -> [u8; LIMITS] {
        let mut bytes = [0; LIMITS];
        let words = [self.rooms, self.keys, self.present, self.body_max, self.room_messages];
        for (field, word) in bytes.chunks_exact_mut(4).zip(words) {
            field.copy_from_slice(&word.to_le_bytes());
        }
        bytes[20..28].copy_from_slice(&self.key_horizon_ms.to_le_bytes());
        let (fan_out, erasures, names) = (self.fan_out, self.erasures, self.names.into());
        let words = [self.threads, self.room_age_s, self.tenants, self.marks, fan_out, erasures, names];
        for (field, word) in bytes[28..FIELDS].chunks_exact_mut(4).zip(words) {
            field.copy_from_slice(&word.to_le_bytes());
        }
        bytes
    }

    /// Refuses what no machine could be made with. `wal_slots`: of the log in the same file.
    pub fn decode(bytes: &[u8; LIMITS], wal_slots: u32) -> Result<Self, Malformed> {
        let mut fields = Reader::new(bytes);
        let (fan_out, erasures) = if wal_slots <= TINY_SLOTS { MERGING_TINY } else { MERGING };
        let or_usual = |size: u32, usual: u32| if size == 0 { usual } else { size };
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
            fan_out: or_usual(fields.u32()?, fan_out),
            erasures: or_usual(fields.u32()?, erasures),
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
    fn limits_survive_the_superblock_and_insane_ones_are_refused() {
        let merging = Limits { fan_out: 7, erasures: 1, ..Limits::dev() };
        for limits in [Limits::default(), Limits::dev(), Limits::tiny(), merging] {
            assert!(limits.is_sane());
            assert_eq!(Limits::decode(&limits.encode(), 256), Ok(limits));
        }
        let insane = Limits { keys: u32::MAX, ..Limits::tiny() };
        assert_eq!(Limits::decode(&insane.encode(), 256), Err(Malformed));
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

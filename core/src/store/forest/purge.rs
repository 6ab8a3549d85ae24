//! Purges: series of checkpoints after which no block holds text that was erased or had expired before the first of them.
//!
//! Invariant: a purge is requested in the log, is stored in the manifest, and changes its stage only when a checkpoint is
//! frozen or begun. It is thus the same on all replicas, and survives a restart (I34). See `docs/internals/storage/purges.md`.

use alloc::vec::Vec;

use super::Forest;
use super::manifest::{keys, put_keys, require};
use crate::store::history::Key;
use crate::wire::codec::{Malformed, Reader};

/// The time of a removal from before release 3.
const UNDATED: u64 = 1;
/// Rooms that [`Expired`] lists for each erasure that may be pending.
const ROOMS_PER_ERASURE: usize = 4;

/// What a purge is waiting for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Idle,
    /// The caller has erasures still to pass on.
    Tasks,
    /// Blocks of history are being rewritten.
    Rewrites,
    /// The tree of texts is in a sweep that began too early, or in the one that counts.
    EarlierSweep,
    Sweep,
    /// The same for the wipe of free blocks.
    EarlierWipe,
    Wipe,
    /// The log has slots that were not overwritten yet.
    Log,
}

/// The rooms whose blocks may hold expired text.
#[derive(Debug, Default)]
struct Expired {
    /// Each with the first sequence that may, in key order.
    rooms: Vec<Key>,
    /// Any room may, from its first message on. The list is empty then.
    is_any: bool,
}

#[derive(Debug, Default)]
pub(super) struct Purge {
    stage: Stage,
    /// The number of slots in the log, if this interval has a request.
    requested: Option<u32>,
    /// The rows' clock at the oldest removal that waits for a purge, or zero. Then the same as of the last freeze, and for
    /// the running purge.
    pub(super) waiting_since: u64,
    frozen_since: u64,
    running_since: u64,
    waiting: Expired,
    running: Expired,
    /// The running purge has handled the expired records before this key.
    pub(super) cursor: Key,
    /// It waits for this many of the oldest pending erasures.
    pub(super) erasures: usize,
    /// The op up to which the latest purge covers removals, and the op with which the log has wrapped since.
    covers: u64,
    log_end: u64,
    /// The wipe of a purge has begun in this process. It is not part of the state.
    is_witnessed: bool,
}

impl Purge {
    pub(super) fn is_running(&self) -> bool {
        self.stage != Stage::Idle
    }

    pub(super) fn awaits_sweep(&self) -> bool {
        matches!(self.stage, Stage::EarlierSweep | Stage::Sweep)
    }

    pub(super) fn wipe_begins(&mut self) {
        if self.stage == Stage::EarlierWipe {
            (self.stage, self.is_witnessed) = (Stage::Wipe, true);
        }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.push(self.stage as u8);
        out.extend_from_slice(&(self.erasures as u32).to_le_bytes());
        out.extend_from_slice(&self.cursor.room.to_le_bytes());
        for number in [self.cursor.seq, self.frozen_since, self.running_since, self.covers, self.log_end] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        for expired in [&self.waiting, &self.running] {
            out.push(expired.is_any.into());
            put_keys(&expired.rooms, out);
        }
    }

    /// Maximum bytes in a manifest with this limit of pending erasures.
    pub(super) fn encoded_max(erasures: usize) -> u64 {
        (64 + 2 * 12 * ROOMS_PER_ERASURE * erasures) as u64
    }

    pub(super) fn decode(fields: &mut Reader<'_>, erasures: usize, rooms: u32) -> Result<Self, Malformed> {
        use Stage::{EarlierSweep, EarlierWipe, Idle, Log, Rewrites, Sweep, Tasks, Wipe};
        let stages = [Idle, Tasks, Rewrites, EarlierSweep, Sweep, EarlierWipe, Wipe, Log];
        let mut purge = Self {
            stage: *stages.get(usize::from(fields.u8()?)).ok_or(Malformed)?,
            erasures: fields.u32()? as usize,
            cursor: Key { room: fields.u32()?, seq: fields.u64()? },
            waiting_since: fields.u64()?,
            running_since: fields.u64()?,
            covers: fields.u64()?,
            log_end: fields.u64()?,
            ..Self::default()
        };
        for expired in [&mut purge.waiting, &mut purge.running] {
            let (is_any, rooms) = (fields.u8()?, keys(fields, ROOMS_PER_ERASURE * erasures, rooms)?);
            require(is_any <= 1 && rooms.is_sorted_by(|one, next| one.room < next.room))?;
            *expired = Expired { rooms, is_any: is_any == 1 };
        }
        Ok(purge)
    }
}

impl Forest {
    /// Has a purge begin with this interval's checkpoint, unless one is running then. The log has this many slots.
    pub(crate) fn request_purge(&mut self, slots: u32) {
        self.purge.requested = self.rows.is_enabled().then_some(slots);
    }

    /// Whether a purge is requested or running.
    #[must_use]
    pub fn is_purging(&self) -> bool {
        self.purge.requested.is_some() || self.purge.is_running()
    }

    /// The nanoseconds from the oldest removal that no complete purge covers to the last op.
    pub(crate) fn unpurged_for(&self) -> Option<u64> {
        let since = [self.purge.running_since, self.purge.waiting_since].into_iter().find(|it| *it > 0)?;
        Some(if since == UNDATED { 0 } else { self.rows.clock().saturating_sub(since) })
    }

    /// The op up to which the latest purge covers removals, and whether this process ran its wipe.
    #[doc(hidden)]
    #[must_use]
    pub fn latest_purge(&self) -> (u64, bool) {
        (self.purge.covers, self.purge.is_witnessed)
    }

    /// Records that the file has text that it must lose.
    pub(crate) fn note_removal(&mut self) {
        if self.purge.waiting_since <= UNDATED && self.rows.is_enabled() {
            self.purge.waiting_since = self.rows.clock().max(UNDATED);
        }
    }

    /// Earlier releases keep no account of removals, so any checkpoint of theirs may have left some text.
    pub(super) fn note_earlier_removals(&mut self) {
        if self.number > 0 || !self.cuts.moved.is_empty() || !self.erasures.fresh.is_empty() {
            self.note_removal();
        }
    }

    /// Lists the rooms that the interval has cut. Call it at a freeze, before the cuts are applied and the rows are frozen.
    pub(super) fn list_expired(&mut self) {
        if !self.rows.is_enabled() {
            return;
        }
        let most = ROOMS_PER_ERASURE * self.erasures_max();
        let Expired { rooms, is_any } = &mut self.purge.waiting;
        let listed = rooms.len();
        for room in self.cuts.moved.iter().copied() {
            if rooms[..listed].binary_search_by_key(&room, |key| key.room).is_err() {
                rooms.push(Key { room, seq: self.cuts.first_of(room) });
            }
        }
        *is_any |= rooms.len() > most || (!self.rows.is_recorded() && self.tree.cut > 0);
        if *is_any {
            rooms.clear();
        }
        rooms.sort_unstable();
    }

    /// The next expired record that the running purge has to look at.
    pub(super) fn next_expired(&self) -> Option<Key> {
        let Purge { running: Expired { rooms, is_any }, cursor, .. } = &self.purge;
        let is_expired = |key: &Key| key.seq < self.cuts.first_of(key.room);
        if *is_any {
            (cursor.room..self.cuts.first.len() as u32)
                .map(|room| Key { room, seq: 1 }.max(*cursor))
                .find(is_expired)
        } else {
            let left = &rooms[rooms.partition_point(|key| key.room < cursor.room)..];
            left.iter().map(|key| *key.max(cursor)).find(is_expired)
        }
    }

    /// Takes the purge as far as the previous checkpoint has brought it, or begins one. Call it at a freeze, before the
    /// pages are captured.
    pub(super) fn freeze_purge(&mut self) {
        while let Some(stage) = self.next_purge_stage() {
            self.purge.stage = stage;
        }
        let purge = &mut self.purge;
        if let Some(slots) = purge.requested.take().filter(|_| !purge.is_running()) {
            (purge.stage, purge.cursor) = (Stage::Tasks, Key::MIN);
            (purge.covers, purge.log_end) = (self.op, self.op + u64::from(slots));
            purge.running = core::mem::take(&mut purge.waiting);
            purge.running_since = core::mem::take(&mut purge.waiting_since);
            self.log.drop_old_copies();
        }
        // This comes last, so that the next stage includes the checkpoint with the tasks' tombstones.
        if purge.stage == Stage::Tasks && self.erasures.deferred.is_none_or(|op| op > purge.covers) {
            (purge.stage, purge.erasures) = (Stage::Rewrites, self.erasures.order.len());
        }
        purge.frozen_since = purge.waiting_since;
    }

    fn next_purge_stage(&mut self) -> Option<Stage> {
        let (is_stale, sweeps) = self.rows.text_sweep();
        match self.purge.stage {
            Stage::Rewrites if self.purge.erasures == 0 && self.purge.cursor == Key::END => {
                self.purge.running = Expired::default();
                Some(Stage::EarlierSweep)
            }
            Stage::EarlierSweep if !sweeps && is_stale => {
                // It begins with this checkpoint, so it must not be taken for ended.
                self.purge.stage = Stage::Sweep;
                None
            }
            Stage::EarlierSweep | Stage::Sweep if !sweeps => {
                self.wipe_again = true;
                Some(Stage::EarlierWipe)
            }
            Stage::Wipe if self.wipe == 0 => Some(Stage::Log),
            Stage::Log if self.op >= self.purge.log_end => {
                self.purge.running_since = 0;
                Some(Stage::Idle)
            }
            _ => None,
        }
    }
}

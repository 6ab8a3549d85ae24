//! Retention by bytes and by interest. Neither needs a clock.
//!
//! Invariant: with a limit in bytes, the bodies published since it was set and still kept exceed it only if the
//! newest chunk alone does. From release 4 on, handshakes do not count.

use alloc::vec::Vec;

use crate::chat::Chat;
use crate::chat::ids::{Position, RoomId, Seq};
use crate::chat::rows::members::ROSTER_STEP;
use crate::chat::rows::notes::TrimmingNote;
use crate::chat::rows::packed::Packed as _;
use crate::chat::rows::{Note, key_of};
use crate::chat::state::Step;
use crate::chat::tables::{
    self, CHUNKS, Chunk, GlobalRow, HAS_NOT_READ, Hash, MemberRow, Row as _, SettingsRow,
};
use crate::store::rows::{Source, concat};

/// The note of a task that has seen no member.
const BEGINNING: TrimmingNote = TrimmingNote { repeats: false, lowest: Position(u64::MAX) };

/// The lowest of some members' read markers. It is zero if one of them keeps the room's `first` entry.
struct Markers {
    first: u64,
    lowest: u64,
    count: u64,
}

impl Markers {
    fn new(first: u64, lowest: u64) -> Self {
        Self { first, lowest, count: 0 }
    }

    /// Returns whether anything may still be cut.
    fn add(&mut self, row: &MemberRow) -> bool {
        if row.role().is_member() {
            let keeps_all = row.read < self.first || row.has(HAS_NOT_READ);
            self.lowest = if keeps_all { 0 } else { self.lowest.min(row.read.get()) };
            self.count += 1;
        }
        self.lowest > 0
    }

    /// Where to cut. Without any member it is zero.
    fn first_kept(&self) -> u64 {
        self.lowest.wrapping_add(1)
    }
}

impl Chat {
    /// Counts an entry's bytes in the newest chunk, and cuts the chunks that exceed the limit.
    pub(in crate::chat) fn trim_bytes(&mut self, id: RoomId, position: u64, bytes: u64) {
        let slot = self.details(id).settings_slot().expect("a limit in bytes is in a row of settings");
        let SettingsRow { retain_bytes, chunks, .. } = SettingsRow::at_mut(&mut self.forest, slot);
        let limit = retain_bytes.get();
        let mut has_dropped = false;

        if chunks[0].from.get() == 0 || chunks[0].bytes.get() >= limit.div_ceil(CHUNKS as u64 - 1) {
            has_dropped = chunks[CHUNKS - 1].from.get() > 0;
            chunks.copy_within(..CHUNKS - 1, 1);
            chunks[0] = Chunk { from: position.into(), bytes: 0.into() };
        }

        chunks[0].bytes = chunks[0].bytes.get().saturating_add(bytes).into();
        let mut sum = chunks[0].bytes.get();
        let mut first = chunks[0].from.get();
        for chunk in chunks[1..].iter_mut().filter(|chunk| chunk.from.get() > 0) {
            sum = sum.saturating_add(chunk.bytes.get());
            if sum <= limit {
                first = chunk.from.get();
            } else {
                *chunk = Chunk { from: 0.into(), bytes: 0.into() };
                has_dropped = true;
            }
        }

        if has_dropped {
            if self.is_global(id) {
                GlobalRow::at_mut(&mut self.forest, id).wanted_cut = first.into();
            }
            self.cut(id, first.min(tables::held_from(&self.forest, id, self.rules())));
        }
    }

    /// Cuts what a global room has kept only for its peers.
    pub(in crate::chat) fn release_hold(&mut self, id: RoomId) {
        self.cut_off(id);
        if self.details(id).has(tables::BY_BYTES) {
            self.cut(
                id,
                GlobalRow::at(&self.forest, id).wanted_cut.get().min(tables::held_from(
                    &self.forest,
                    id,
                    self.rules(),
                )),
            );
        }
    }

    /// Whether a room removes the entries that all members have read.
    pub(in crate::chat) fn trims_read(&self, id: RoomId) -> bool {
        self.details(id).has(tables::UNTIL_READ)
    }

    /// Cuts what every member has read, if the room asks for that. A room without members keeps everything, and
    /// joining is not reading. A large room gets a task, which `restarts` if what it has seen may no longer hold.
    pub(in crate::chat) fn trim_read(&mut self, id: RoomId, restarts: bool) {
        if !self.trims_read(id) {
            return;
        }

        let source = &mut Source::fetched();
        let mut markers = Markers::new(self.first(id), u64::MAX);
        let key = key_of(Note::Trimming as u8, self.entry_at(id, Seq(0)), &[]);
        if restarts {
            self.forest.rows.remove_note(&key);
        }

        if !self.legacy.members.in_room(id, 0).all(|slot| markers.add(MemberRow::at(&self.forest, slot))) {
            return;
        }

        let all = markers.count + self.disk_census(source, id).members;
        if all <= markers.count + ROSTER_STEP as u64 {
            // The roster need not have been fetched. If the scan sees fewer members than the census has, a task takes over.
            self.scan_roster(&mut Source::partial(), id, &[], &mut |_, member| markers.add(&member.row));
        }

        if markers.count == all || markers.lowest == 0 {
            return self.cut(id, markers.first_kept());
        }

        let note = match self.forest.rows.note(&key) {
            Some(mut last_user) => {
                let note = TrimmingNote { repeats: true, ..TrimmingNote::take(&mut last_user) };
                concat(&[&note.pack(), last_user])
            }
            None if self.has_task_space(2) => BEGINNING.pack(),
            // The next marker tries again.
            None => return,
        };

        self.forest.rows.put_note(&key, &note);
    }

    /// Continues the task of one room, which the timestamp picks.
    pub(in crate::chat) fn plan_trimming(
        &self,
        timestamp: u64,
        source: &mut Source<'_>,
        steps: &mut Vec<Step>,
    ) {
        let notes = || self.forest.rows.notes(&[Note::Trimming as u8]);
        let Some(nth) = (Hash::new(0).number(timestamp).finish() as usize).checked_rem(notes().count())
        else {
            return;
        };

        let (key, mut after) = notes().nth(nth).expect("it was counted");
        let TrimmingNote { repeats, lowest } = TrimmingNote::take(&mut after);

        let mut note = None;
        if let Some(id) = self.current_room(&key[1..]).filter(|id| self.trims_read(*id)) {
            let mut markers = Markers::new(self.first(id), lowest.0);
            let mut left = ROSTER_STEP;
            self.scan_roster(source, id, after, &mut |user, member| {
                left -= 1;
                if markers.add(&member.row) && left == 0 {
                    let progress = TrimmingNote { repeats, lowest: Position(markers.lowest) };
                    note = Some(concat(&[&progress.pack(), user.as_bytes()]));
                }
                markers.lowest > 0 && left > 0
            });
            if note.is_none() {
                steps.push(Step::Cut(id, Position(markers.first_kept()).min(self.next_entry(id).position)));
                note = repeats.then(|| BEGINNING.pack());
            }
        }

        steps.push(Step::Note(concat(&[key]), note));
    }
}

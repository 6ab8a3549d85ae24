//! One answer of the change stream: the next part of a consumer's [pass](Position).
//!
//! Invariant: a pass gives each entry between its two times once and in order, unless it gives a gap or a later pass gives
//! the room's deletion (I67). It leaves out rooms that were created after its end, so a deletion precedes the next room of
//! that name. A global room that withholds its text is left out too, and is given from its start afterwards. A consumer
//! that may already have a part of that room waits instead.

use alloc::vec::Vec;

use zerocopy::IntoBytes as _;

use crate::chat::answer::{Page, begin, refuse};
use crate::chat::history::budget::{BLOCKS_MAX, BlockBudget, or_partial};
use crate::chat::ids::RoomId;
use crate::chat::tables::{self, ChangeRow, DeletionRow, GROUP, Row as _, number, records};
use crate::chat::{Chat, NEVER_FULL, history};
use crate::errors::ErrorCode;
use crate::machine::{PutAnswer, Unanswered};
use crate::store::history::reader::{Blocks, Seek};
use crate::wire::changes::{ChangeItem, ChangesQuery, Moment, Position, Removal, Scope};

/// The deletions, rooms and groups of rooms that one answer examines, so that it does not delay commits.
const STEPS_MAX: usize = 8192;

struct Pass<'a, 'b> {
    chat: &'a Chat,
    query: &'a ChangesQuery<'a>,
    /// It moves past each item as that is written, so the answer can end anywhere.
    at: Position,
    page: Page<'b>,
    scratch: Vec<u8>,
}

pub(crate) fn answer(
    chat: &Chat,
    query: &ChangesQuery<'_>,
    blocks: &mut dyn Blocks,
    answer: &mut dyn PutAnswer,
) -> Result<(), Unanswered> {
    let now = Moment { time: chat.changes.latest.into(), clock: chat.retention.clock.into() };
    let end = Position { since: now, ..Position::default() };
    let at = query.after.unwrap_or(end);
    if let Err(error) = check(chat, query, &at) {
        refuse(chat, error, None, answer);
        return Ok(());
    }

    let Some(page) = begin(chat, None, None, answer) else { return Ok(()) };
    let offset = page.answer.len();
    page.answer.put(at.as_bytes()).map_err(|_| Unanswered::Malformed)?;

    let until = if at.until.time == 0 { now } else { at.until };
    let mut pass = Pass { chat, query, at: Position { until, ..at }, page, scratch: Vec::new() };
    if pass.at.slot > 0 || pass.deletions() {
        let mut budget = BlockBudget::new(blocks, BLOCKS_MAX);
        or_partial(pass.rooms(&mut budget), budget.is_exhausted)?;
    }

    pass.page.answer.patch(offset, pass.at.as_bytes());
    pass.page.finish(pass.at != end);
    Ok(())
}

fn check(chat: &Chat, query: &ChangesQuery<'_>, at: &Position) -> Result<(), ErrorCode> {
    if !chat.changes.are_tracked() {
        // A full file has no space for the tables. Webhooks go on without them.
        let is_unfit = chat.rules().change_stream && chat.forest.is_full() && query.scope == Scope::All;
        return Err(if is_unfit { ErrorCode::StorageFull } else { ErrorCode::UpgradePending });
    }

    if query.scope != Scope::All {
        return Ok(());
    }
    if at.since.time.max(at.until.time) > chat.changes.latest {
        return Err(ErrorCode::PositionAhead);
    }

    check_withheld(chat, query, at)?;

    let horizon = tables::deletion_horizon(&chat.forest, query.tenant);
    if deletions_after(at).is_some_and(|time| time < horizon) {
        Err(ErrorCode::CursorExpired)
    } else {
        Ok(())
    }
}

/// Refuses a consumer for which leaving out a room would repeat or lose entries.
fn check_withheld(chat: &Chat, query: &ChangesQuery<'_>, at: &Position) -> Result<(), ErrorCode> {
    let Some(note) = chat.history_note() else { return Ok(()) };
    let is_followed = |id: RoomId| {
        chat.room_row(id).tenant == query.tenant
            && tables::room_name(&chat.forest, id).starts_with(query.prefix)
            && !chat.is_foreign(id)
    };
    let global_rooms = || tables::global_rooms(&chat.forest);
    if has_read_before(at, note.waited_until) && global_rooms().any(is_followed) {
        // It is no longer known which rooms were left out.
        return Err(ErrorCode::CursorExpired);
    }

    // A detached copy is never given again, so it holds up no consumer.
    let is_withheld = |id: RoomId| chat.withholds(id) && !chat.is_detached_copy(id) && is_followed(id);
    let needs_all = has_read_before(at, note.forked_at) || chat.is_other_history(chat.history_id);
    if needs_all && global_rooms().any(is_withheld) { Err(ErrorCode::PeersAwaited) } else { Ok(()) }
}

/// Whether a consumer's last pass, or else its unfinished first pass, ends before a time.
fn has_read_before(at: &Position, time: u64) -> bool {
    let end = if at.since.time > 0 { at.since.time } else { at.until.time };
    (1..time).contains(&end.get())
}

/// The time after which a pass has yet to give the deletions. The first pass gives none.
fn deletions_after(at: &Position) -> Option<u64> {
    (at.slot == 0 && at.since.time > 0).then(|| at.since.time.max(at.next).get())
}

impl Pass<'_, '_> {
    /// Returns false if the page is full.
    fn put(&mut self, item: &ChangeItem<'_>) -> bool {
        self.scratch.clear();
        item.encode(&mut self.scratch).expect(NEVER_FULL);
        self.page.count < self.query.limit && self.page.put([&self.scratch, &[]])
    }

    /// Returns whether all have been given.
    fn deletions(&mut self) -> bool {
        let Chat { changes, forest, .. } = self.chat;
        let until = self.at.until.time.get();
        let after =
            deletions_after(&self.at).filter(|_| self.query.scope != Scope::FirstEntries).unwrap_or(until);
        let after = if self.query.scope == Scope::Global {
            self.at.since.time.max(self.at.next).get()
        } else {
            after
        };

        let later = changes.deletions.range(changes.deletions.partition_point(|(time, _)| *time <= after)..);
        for (step, &(time, slot)) in later.take_while(|(time, _)| *time <= until).enumerate() {
            let DeletionRow { epoch, tenant, name, .. } = DeletionRow::at(forest, slot);
            let item = ChangeItem::Removal {
                kind: Removal::Deleted,
                room: name.get(),
                epoch: epoch.get(),
                first: time,
            };

            let counts = *tenant == self.query.tenant.0
                && name.get().starts_with(self.query.prefix)
                && !self.chat.has_moved(self.query.tenant, name.get());
            if step == STEPS_MAX || (counts && !self.put(&item)) {
                return false;
            }

            self.at.next = time.into();
        }

        self.go_to(0);
        true
    }

    fn go_to(&mut self, slot: u32) {
        self.at.slot = (slot + 1).into();
        self.at.next = 0.into();
    }

    fn rooms(&mut self, blocks: &mut dyn Blocks) -> Result<(), Unanswered> {
        let chat = self.chat;
        let Position { since, until, .. } = self.at;
        let visits_all =
            self.is_before_tracking() || (self.query.scope == Scope::All && since.clock != until.clock);

        for _ in 0..STEPS_MAX {
            let slot = self.at.slot.get() - 1;
            let id = RoomId(slot);
            if !chat.rooms.has_slot(id) || self.query.scope == Scope::Deletions {
                self.at = Position { since: until, ..Position::default() };
                break;
            }
            if !visits_all && since.time >= chat.changes.groups[(slot / GROUP) as usize] {
                self.go_to((slot + 1).next_multiple_of(GROUP));
            } else if self.is_unchanged(id) || !self.counts(id) || self.room(id, blocks)? {
                self.go_to(slot + 1);
            } else {
                break;
            }
        }
        Ok(())
    }

    /// Whether a room whose row has no times may have changed since the last pass.
    fn is_before_tracking(&self) -> bool {
        self.at.since.time < tables::tracked_since(&self.chat.forest)
    }

    /// Whether a room has nothing for this pass. It reads no name, so that passes leave idle rooms on disk.
    fn is_unchanged(&self, id: RoomId) -> bool {
        let times = ChangeRow::at(&self.chat.forest, id);
        self.at.next == 0
            && times.created.max(times.entry) <= self.at.since.time
            && !self.is_before_tracking()
            && (self.chat.room_row(id).tenant != self.query.tenant || !self.is_trimmed(id))
    }

    fn counts(&self, id: RoomId) -> bool {
        self.chat.room_row(id).tenant == self.query.tenant
            && !self.chat.details(id).has(tables::DELETED)
            && ChangeRow::at(&self.chat.forest, id).created <= self.at.until.time
            && tables::room_name(&self.chat.forest, id).starts_with(self.query.prefix)
            && !self.chat.is_foreign(id)
            && !(self.query.scope == Scope::All && self.chat.withholds(id))
            && self.caught_up_at(id) <= self.at.until.time.get()
    }

    /// The time until which this consumer's passes have left a room out, or zero.
    fn caught_up_at(&self, id: RoomId) -> u64 {
        let row = tables::global(&self.chat.forest, id).filter(|_| self.query.scope == Scope::All);
        let has_waited =
            || self.chat.history_note().is_some_and(|note| has_read_before(&self.at, note.forked_at));
        row.filter(|_| !has_waited()).map_or(0, tables::GlobalRow::caught_up_at)
    }

    /// Gives a room's changes. Returns whether they are complete.
    fn room(&mut self, id: RoomId, blocks: &mut dyn Blocks) -> Result<bool, Unanswered> {
        let chat = self.chat;
        let row = self.chat.room_row(id);
        let first = self.chat.first(id);
        if self.query.scope == Scope::Global {
            let is_news =
                self.is_before_tracking() || ChangeRow::at(&chat.forest, id).entry > self.at.since.time;
            let room = tables::room_name(&chat.forest, id);
            let head = row.head - chat.base(id);
            return Ok(!is_news
                || !chat.is_global(id)
                || self.put(&ChangeItem::Head { room, epoch: row.epoch, head }));
        }

        let is_begun = self.at.next > 0;
        let next = if is_begun { self.at.next.get() } else { self.first_unread(id, blocks)? };
        if self.query.scope == Scope::FirstEntries {
            return self.first_entry(id, next.max(first), blocks);
        }

        if next < first || (!is_begun && self.is_trimmed(id)) {
            let kind = if next < first { Removal::Gap } else { Removal::Trimmed };
            let room = tables::room_name(&chat.forest, id);
            let first = first - chat.base(id);
            if !self.put(&ChangeItem::Removal { kind, room, epoch: row.epoch, first }) {
                return Ok(false);
            }
        }

        self.at.next = next.max(first).into();
        // One more than fits shows whether the room is complete.
        let wanted = (self.query.limit - self.page.count).saturating_add(1);
        let mut is_past = false;

        if self.at.next <= row.head {
            let mut entries = history::ascending(chat, id, self.at.next.get(), row.head, wanted);
            history::read(chat, &mut entries, blocks, |record| {
                is_past = self.at.until.time < record.time;
                let is_put = !is_past && self.put(&ChangeItem::Entry(records::entry(&chat.forest, record)?));
                self.at.next += u64::from(is_put);
                Ok(is_put)
            })?;
        }

        Ok(is_past || self.at.next > row.head)
    }

    /// Gives the entry at a position, if there is one. Returns false if the page is full.
    fn first_entry(&mut self, id: RoomId, at: u64, blocks: &mut dyn Blocks) -> Result<bool, Unanswered> {
        let chat = self.chat;
        let mut fits = true;
        self.at.next = at.into();

        if at <= chat.room_row(id).head {
            history::read(chat, &mut history::ascending(chat, id, at, at, 1), blocks, |record| {
                fits = self.put(&ChangeItem::Entry(records::entry(&chat.forest, record)?));
                Ok(fits)
            })?;
        }
        Ok(fits)
    }

    /// The position of a room's first entry after the last pass. If retention has removed that, it is some removed one.
    fn first_unread(&self, id: RoomId, blocks: &mut dyn Blocks) -> Result<u64, Unanswered> {
        let chat = self.chat;
        let since = self.at.since.time.get();
        let start = chat.base(id) + 1;
        let first = chat.first(id);
        let head = chat.room_row(id).head;
        let times = ChangeRow::at(&chat.forest, id);

        if since == 0 || times.created > since || self.caught_up_at(id) > since {
            return Ok(start);
        }

        let is_untimed = times.entry == 0 && self.is_before_tracking() && start <= head;
        let latest = if is_untimed { chat.latest_time(id) } else { times.entry.get() };
        if latest <= since {
            return Ok(head + 1);
        }

        // History keeps the time of the last removed entry.
        let oldest = start.max(first - 1);
        history::seek(
            chat,
            Seek::new(number(&chat.forest, id), since.saturating_add(1), oldest, head),
            blocks,
        )
    }

    /// Whether a room's history may begin later than it did in the last pass.
    fn is_trimmed(&self, id: RoomId) -> bool {
        let chat = self.chat;
        let Moment { time, clock } = self.at.since;
        // A reset of the shard's time sets retention's clock back.
        let clock = Some(clock.get()).filter(|clock| *clock <= chat.retention.clock).unwrap_or(0);
        ChangeRow::at(&chat.forest, id).cut > time || chat.first_at(id, clock) < chat.first(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chat::rows::Note;
    use crate::chat::rows::packed::Packed as _;
    use crate::chat::tests::LAYOUT;
    use crate::machine::Machine as _;
    use crate::shard::limits::Limits;
    use crate::types::TenantId;

    #[test]
    fn a_second_fork_expires_no_cursor_of_a_tenant_without_global_rooms() {
        let mut chat = Chat::new(Limits::tiny(), &LAYOUT);
        chat.set_release(4);
        let mut note = chat.history_note().unwrap_or_default();
        note.forked_at = 20;
        note.waited_until = 20;
        chat.forest.rows.put_note(&[Note::History as u8], &note.pack());

        let mut at = Position::default();
        at.since.time.set(10);
        let query =
            ChangesQuery { tenant: TenantId(1), prefix: "", limit: 1, scope: Scope::All, after: Some(at) };
        assert_eq!(check_withheld(&chat, &query, &at), Ok(()));
    }
}

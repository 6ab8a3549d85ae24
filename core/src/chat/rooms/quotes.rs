//! The index of the reports that quote a message, and their erasure.
//!
//! Invariant: once a withdrawal is complete, no report quotes its entry or its user.
//!
//! A room is marked before a report quotes it. Its shard then refuses the erasures that must end quotes, unless their sender
//! promises the withdrawal, as no program of 0.1.2 does.

use alloc::format;
use alloc::vec::Vec;

use crate::chat::entries::Stored;
use crate::chat::ids::RoomId;
use crate::chat::rows::people::id_key;
use crate::chat::rows::{Claim, Tag, message_of};
use crate::chat::{Chat, Done, SECOND, StoredName, Turn, name_excess};
use crate::errors::ErrorCode;
use crate::store::rows::{Bytes, Life, Source, concat};
use crate::types::TenantId;
use crate::wire::chat::{Command, Erase, JSON, Key, Outcome, Publish};
use crate::wire::people::{PersonChange, PersonId, Quote, REPORTS, Withdrawal, person_id};
use crate::wire::rooms::{Action, Finding, Guard, Role, Subject, Variant};

/// How long a withdrawal bars quotes. An edge may have read the message for a report just before its erasure.
const BARRED_FOR: u64 = 600 * SECOND;
/// The bytes of a report's slot and position, with which the key of its row ends.
const PLACE_BYTES: usize = 12;

/// Stands for an entry in the keys of rows. It differs from every user's id, because no name has a space.
fn entry_id(tenant: TenantId, room: &str, epoch: u64, seq: u64) -> PersonId {
    person_id(tenant, &format!("{room} {epoch} {seq}"))
}

/// The key of a room's mark, which holds its epoch. The room of reports gets one with its first quote. No entry has the sequence 0.
fn mark_key(tenant: TenantId, room: &str) -> Bytes {
    id_key(Tag::Quoted, &entry_id(tenant, room, 0, 0), &[])
}

/// The ids whose withdrawal ends a quote.
fn sources_of(tenant: TenantId, quote: &Quote<'_>) -> [PersonId; 3] {
    let entry = |seq| entry_id(tenant, quote.room, quote.epoch, seq);
    [entry(quote.seq), entry(quote.message), person_id(tenant, quote.author)]
}

fn withdrawn_id(subject: Subject<'_>, withdrawal: &Withdrawal<'_>) -> PersonId {
    match withdrawal.room {
        "" => person_id(subject.tenant, subject.user),
        room => entry_id(subject.tenant, room, withdrawal.epoch, withdrawal.seq),
    }
}

impl Chat {
    /// The epoch of the last room of this name that was marked.
    pub(in crate::chat) fn marked_epoch(
        &self,
        source: &mut Source<'_>,
        tenant: TenantId,
        room: &str,
    ) -> Option<u64> {
        let row = self.row_or_empty(source, &mark_key(tenant, room));
        row.first_chunk().copied().map(u64::from_le_bytes)
    }

    fn put_mark(&mut self, tenant: TenantId, room: &str, id: RoomId) {
        let epoch = self.room_row(id).epoch;
        let life = self.life_in(id);
        self.forest.rows.put(&mark_key(tenant, room), life, &epoch.to_le_bytes());
    }

    #[cold]
    pub(in crate::chat) fn mark_quoted(&mut self, turn: Turn, subject: Subject<'_>) -> Done {
        let id = self.checked_room(turn, subject)?;
        self.check_row_space(Claim::Ordinary).map_err(|error| turn.refused(error))?;
        self.put_mark(subject.tenant, subject.room, id);
        Ok(turn.outcome())
    }

    /// Whether a command must end quotes that may exist, but its sender has not promised to withdraw them.
    #[inline]
    pub(in crate::chat) fn would_leave_quotes(
        &self,
        source: &mut Source<'_>,
        is_admin: bool,
        action: &Action<'_>,
        guard: Option<&Guard<'_>>,
    ) -> bool {
        let room = match action {
            Action::Plain(Command::Erase(erase)) | Action::Moderate(erase) if erase.room == REPORTS => {
                return false;
            }
            Action::Plain(Command::Erase(erase)) if is_admin || erase.user != erase.author => erase.room,
            Action::Moderate(erase) if is_admin => erase.room,
            // Only a tenant with a directory can have its reports elsewhere, and that bars earlier edges.
            Action::Person(_, PersonChange::Progress(_)) => REPORTS,
            _ => return false,
        };

        guard.is_none_or(|it| it.variant != Some(Variant::WithdrawsQuotes))
            && self.marked_epoch(source, action.subject().tenant, room).is_some()
    }

    pub(super) fn has_had_quotes(&self, turn: Turn, entry: &Publish<'_>, id: RoomId) -> bool {
        turn.rules.accounts
            && entry.room == REPORTS
            && self.marked_epoch(&mut Source::fetched(), entry.tenant, REPORTS)
                == Some(self.room_row(id).epoch)
    }

    pub(in crate::chat) fn is_withdrawn(
        &self,
        source: &mut Source<'_>,
        tenant: TenantId,
        quote: &Quote<'_>,
    ) -> bool {
        // It reads all rows, because one may expire between the fetch and the execution.
        sources_of(tenant, quote)
            .map(|id| self.row(source, &id_key(Tag::Withdrawn, &id, &[])).is_some())
            .contains(&true)
    }

    /// Appends a report. Its key is compared without the quote, because an edit may precede a retry.
    pub(super) fn append_report(
        &mut self,
        turn: Turn,
        entry: &Publish<'_>,
        id: RoomId,
        quote: Option<&Quote<'_>>,
        feed: &mut Vec<u8>,
    ) -> Outcome {
        let can_end = turn.rules.accounts && self.require_mutable(id).is_ok();
        let quote =
            quote.filter(|it| can_end && !self.is_withdrawn(&mut Source::fetched(), entry.tenant, it));
        let fits =
            |body: &Vec<u8>| body.len() + name_excess(entry.user, JSON) <= self.limits.body_max as usize;
        let body = quote.and_then(|it| it.added_to(entry.body)).filter(fits);

        if let Some(quote) = quote.filter(|_| body.is_some()) {
            let report = self.next_entry(id);
            let life = self.life_of(report);
            let place = concat(&[&id.to_be_bytes(), &report.position.0.to_be_bytes()]);
            let value = concat(&[&entry.key.0, StoredName::of(entry.user).as_bytes()]);
            for source in sources_of(entry.tenant, quote) {
                self.forest.rows.put(&id_key(Tag::Quoted, &source, &place), life, &value);
            }

            self.put_mark(entry.tenant, REPORTS, id);
        }
        self.append_as(turn, entry, Stored { body: body.as_deref(), ..Stored::default() }, id, feed)
    }

    /// Chooses the report that a withdrawal erases.
    #[cold]
    pub(in crate::chat) fn fetch_withdrawal(
        &mut self,
        source: &mut Source<'_>,
        id: RoomId,
        subject: Subject<'_>,
        withdrawal: &Withdrawal<'_>,
    ) {
        let prefix = id_key(Tag::Quoted, &withdrawn_id(subject, withdrawal), &[]);
        let mut first = None;
        source.scan(&self.forest, &prefix, &[], &mut |place, value| {
            first = Some(concat(&[place, value]));
            false
        });
        let Some(row) = first else { return };

        if let Some(erase) = self.erasure_of(id, subject, withdrawal, &row) {
            self.fetch_erase(source, id, &erase, Finding::Nothing);
        }
        if source.check().is_ok() {
            self.prefetched.quoting_reports.insert(prefix, row);
        }
    }

    /// The erasure of the report with this place and value. `None` if the report was in an earlier room.
    fn erasure_of<'a>(
        &self,
        id: RoomId,
        subject: Subject<'a>,
        withdrawal: &Withdrawal<'_>,
        row: &'a [u8],
    ) -> Option<Erase<'a>> {
        let report = Some(message_of(row)).filter(|it| it.room == id && it.position.0 > self.base(id))?;
        let (key, reporter) = row.get(PLACE_BYTES..)?.split_first_chunk()?;

        // A repeat of the command may erase another report, so the key depends on the report.
        let random = (u128::from_le_bytes(withdrawal.salt) ^ u128::from(report.position.0)).to_le_bytes();
        Some(Erase {
            tenant: subject.tenant,
            room: subject.room,
            user: subject.user,
            key: Key::new(self.timestamp / 1_000_000, *random.first_chunk()?),
            epoch: self.room_row(id).epoch,
            seq: self.seq_of(report).0,
            author: core::str::from_utf8(reporter).ok()?,
            of: Key(*key),
            salt: withdrawal.salt,
            now: withdrawal.now,
        })
    }

    /// Erases one report. The outcome's `seq` is zero once none is left.
    #[cold]
    pub(in crate::chat) fn withdraw(
        &mut self,
        turn: Turn,
        subject: Subject<'_>,
        withdrawal: &Withdrawal<'_>,
        feed: &mut Vec<u8>,
    ) -> Done {
        if self.has_moved(subject.tenant, subject.room) {
            return Err(turn.refused(ErrorCode::WrongShard));
        }

        let room = self.rooms.find(&self.forest, subject.tenant, subject.room);
        if room.is_some() || withdrawal.bars_late_reports {
            self.check_row_space(Claim::Reserve).map_err(|error| turn.refused(error))?;
        }

        let withdrawn = withdrawn_id(subject, withdrawal);
        let prefix = id_key(Tag::Quoted, &withdrawn, &[]);
        let mut may_have_more = false;

        if let Some(id) = room.filter(|id| self.require_mutable(*id).is_ok()) {
            if let Some(row) = self.prefetched.quoting_reports.get(&prefix).cloned() {
                if let Some(erase) = self.erasure_of(id, subject, withdrawal, &row) {
                    self.erase(turn, &erase, Role::Moderator, Finding::Nothing, feed)?;
                }
                self.forest.rows.remove(&concat(&[&prefix, &row[..PLACE_BYTES]]));
                may_have_more = true;
            } else {
                // An earlier command of the entry may have added a report.
                Source::partial().scan(&self.forest, &prefix, &[], &mut |_, _| {
                    may_have_more = true;
                    false
                });
            }
        }

        if withdrawal.bars_late_reports {
            let life = Life { until_s: self.second_after(BARRED_FOR), ..Life::default() };
            self.forest.rows.put(&id_key(Tag::Withdrawn, &withdrawn, &[]), life, &[]);
        }
        Ok(Outcome { seq: may_have_more.into(), ..turn.outcome() })
    }
}

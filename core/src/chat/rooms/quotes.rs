//! The index of the reports that quote a message, and their erasure.
//!
//! Invariant: once a withdrawal is complete, no report quotes its entry or its user.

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
use crate::wire::chat::{Erase, JSON, Key, Outcome, Publish};
use crate::wire::people::{PersonId, Quote, REPORTS, Withdrawal, person_id};
use crate::wire::rooms::{Finding, Role, Subject};

/// How long a withdrawal bars quotes. An edge may have read the message for a report just before its erasure.
const BARRED_FOR: u64 = 600 * SECOND;
/// The bytes of a report's slot and position, with which the key of its row ends.
const PLACE_BYTES: usize = 12;

/// Stands for an entry in the keys of rows. It differs from every user's id, because no name has a space.
fn entry_id(tenant: TenantId, room: &str, epoch: u64, seq: u64) -> PersonId {
    person_id(tenant, &format!("{room} {epoch} {seq}"))
}

/// The key of the row with the epoch of the last room of reports that has had a quote. No entry has the sequence 0.
fn quoting_room_key(tenant: TenantId) -> Bytes {
    id_key(Tag::Quoted, &entry_id(tenant, REPORTS, 0, 0), &[])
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
    /// The epoch of the tenant's last room of reports that has had a quote.
    pub(in crate::chat) fn quoting_epoch(&self, source: &mut Source<'_>, tenant: TenantId) -> Option<u64> {
        let row = self.row_or_empty(source, &quoting_room_key(tenant));
        row.first_chunk().copied().map(u64::from_le_bytes)
    }

    pub(super) fn has_had_quotes(&self, turn: Turn, entry: &Publish<'_>, id: RoomId) -> bool {
        turn.rules.accounts
            && entry.room == REPORTS
            && self.quoting_epoch(&mut Source::fetched(), entry.tenant) == Some(self.room_row(id).epoch)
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

            let epoch = self.room_row(id).epoch;
            let room_life = self.life_in(id);
            self.forest.rows.put(&quoting_room_key(entry.tenant), room_life, &epoch.to_le_bytes());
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

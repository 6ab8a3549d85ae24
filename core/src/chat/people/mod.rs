//! Profiles, devices, blocks, mentions, and the export and deletion of users. See `docs/internals/decisions/0036-people.md`.

mod account;
mod affected;
mod backfill;
mod blocks;
mod deletion;
mod devices;
mod mentions;
mod profiles;
mod recipients;
mod removed_devices;
mod repair;
mod titles;

use alloc::vec::Vec;

use super::answer::{begin, refuse};
use super::ids::Person;
use super::{Chat, Done, Turn};
use crate::errors::ErrorCode;
use crate::machine::{PutAnswer, Unanswered};
use crate::store::history::reader::Blocks;
use crate::store::rows::Source;
use crate::types::TenantId;
use crate::wire::chat::Outcome;
use crate::wire::people::devices::DeviceChange;
use crate::wire::people::{DeletionMode, Level, PeopleQuery, PersonChange, Withdrawal, person_id};
use crate::wire::rooms::{Subject, Variant};

impl Chat {
    #[cold]
    pub(super) fn change_person(
        &mut self,
        turn: Turn,
        subject: Subject<'_>,
        change: &PersonChange<'_>,
        variant: Option<Variant>,
        feed: &mut Vec<u8>,
    ) -> Done {
        let person = Person { tenant: subject.tenant, user: subject.user };
        let refused = |error| turn.refused(error);
        if !matches!(change, PersonChange::Repair(_) | PersonChange::Backfill(_)) {
            turn.check_user(subject.user).map_err(refused)?;
        }

        let done = match *change {
            PersonChange::Profile(texts) => self.set_profile(turn, person, texts),
            PersonChange::Block { user, is_on, stamp } => {
                self.set_block(turn, person, user, is_on, stamp, feed)
            }
            PersonChange::Inbox { hiding, is_silenced } => {
                self.set_inbox(turn, subject, hiding, is_silenced, None, feed)
            }
            PersonChange::Notify { .. } | PersonChange::ReadThread { .. } if !turn.rules.attention => {
                Err(ErrorCode::UpgradePending)
            }
            PersonChange::Notify { hiding, level } => {
                let is_silenced = Some(level == Level::Nothing);
                self.set_inbox(turn, subject, hiding, is_silenced, Some(level == Level::Mentions), feed)
            }
            PersonChange::ReadThread { thread, seq } => {
                return self.read_thread(turn, subject, thread, seq, feed);
            }
            PersonChange::Delete { erases, shards, keep_s } => {
                let mode = match variant {
                    Some(Variant::Deletion(mode)) => mode,
                    _ => DeletionMode::erasing(erases),
                };
                return self.begin_deletion(turn, subject, mode, shards, keep_s, feed);
            }
            PersonChange::Device(ref id, ref change) => {
                let place = self.change_device(turn, person, id, change).map_err(refused)?;
                return Ok(Outcome { seq: place.into(), ..turn.outcome() });
            }
            PersonChange::Repair(repair) => self.repair(turn, subject, repair, feed),
            PersonChange::Backfill(step) => self.backfill(turn, step),
            PersonChange::Affect { .. } | PersonChange::MarkQuoted | PersonChange::Withdraw(_)
                if !turn.rules.accounts =>
            {
                Err(ErrorCode::UpgradePending)
            }
            PersonChange::Affect { deletion, room, effects } => {
                self.note_affected(person, deletion, room, effects)
            }
            PersonChange::EndUploads => self.end_uploads(turn, subject),
            PersonChange::MarkQuoted => return self.mark_quoted(turn, subject),
            PersonChange::Withdraw(ref it) if self.is_revived(&mut Source::fetched(), subject, it) => {
                return Ok(turn.outcome());
            }
            PersonChange::Withdraw(ref it) => return self.withdraw(turn, subject, it, feed),
            PersonChange::Progress(deletion) => self.advance_deletion(subject, deletion),
            PersonChange::ClearTexts if subject.room.is_empty() && turn.rules.recorded_stores => {
                return self.erase_delayed_files(turn, subject);
            }
            PersonChange::ClearTexts if self.has_moved(subject.tenant, subject.room) => {
                Err(ErrorCode::WrongShard)
            }
            PersonChange::ClearTexts => self.clear_texts(subject),
        };

        // An edge that has missed a split does not copy a block to all shards.
        let epoch = self.check_tenant(subject.tenant).unwrap_or(0).into();
        done.map(|()| Outcome { epoch, ..turn.outcome() }).map_err(refused)
    }

    #[cold]
    pub(super) fn fetch_person(
        &self,
        source: &mut Source<'_>,
        subject: Subject<'_>,
        change: &PersonChange<'_>,
    ) {
        let person = Person { tenant: subject.tenant, user: subject.user };
        let id = &person_id(person.tenant, person.user);
        match *change {
            PersonChange::ClearTexts if subject.room.is_empty() => {
                self.has_files(source, subject.tenant, subject.user);
            }
            PersonChange::EndUploads => {
                self.has_files(source, subject.tenant, subject.user);
            }
            PersonChange::Repair(ref repair) => self.fetch_repair(source, subject, repair),
            PersonChange::Block { user, .. } => self.fetch_block(source, person.into(), user),
            PersonChange::Profile(_) => self.fetch_profile(source, id),
            PersonChange::Device(_, DeviceChange::Claim(_)) => self.fetch_devices(source, id),
            PersonChange::Device(..) => self.fetch_devices_and_removals(source, id),
            PersonChange::Delete { .. } => {
                self.fetch_profile(source, id);
                self.fetch_devices(source, id);
            }
            PersonChange::ClearTexts => self.fetch_setters(source, subject),
            PersonChange::ReadThread { thread, seq } => {
                return self.fetch_thread_marker(source, subject, thread, seq);
            }
            PersonChange::Inbox { .. } | PersonChange::Notify { .. } | PersonChange::Progress(_) => {}
            PersonChange::Affect { deletion, room, .. } => {
                self.effects_on(source, person, deletion, room);
            }
            PersonChange::Withdraw(ref withdrawal) => {
                self.is_revived(source, subject, withdrawal);
                return;
            }
            PersonChange::Backfill(_) | PersonChange::MarkQuoted => return,
        }

        self.deletion(source, person);
    }

    /// Whether a withdrawal belongs to a deletion that had ended before a fork.
    fn is_revived(&self, source: &mut Source<'_>, subject: Subject<'_>, withdrawal: &Withdrawal<'_>) -> bool {
        withdrawal.age_of_deletion().is_some_and(|age| self.is_noted(source, subject, &age))
    }

    /// Checks that a tenant's profiles and blocks take less than this many quarters of its share of bytes.
    fn check_people_bytes(&self, turn: Turn, tenant: TenantId, quarters: u64) -> Result<(), ErrorCode> {
        let used = self.counts(&mut Source::fetched(), Person { tenant, user: "" }).used;
        if used < self.tenant_bytes(turn) / 4 * quarters { Ok(()) } else { Err(ErrorCode::QuotaExceeded) }
    }

    fn add_people_bytes(&mut self, tenant: TenantId, bytes: i64) {
        self.change_counts(Person { tenant, user: "" }, &|counts| {
            counts.used = counts.used.saturating_add_signed(bytes);
        });
    }
}

#[cold]
pub(super) fn answer(
    chat: &Chat,
    query: PeopleQuery<'_>,
    blocks: &mut dyn Blocks,
    answer: &mut dyn PutAnswer,
) -> Result<(), Unanswered> {
    let room = match query {
        PeopleQuery::Repair { tenant, query } => return repair::answer(chat, tenant, query, blocks, answer),
        _ if !chat.rules().people || !chat.is_extended() => Err(ErrorCode::UpgradePending),
        PeopleQuery::Recipients { tenant, room, .. } => chat.check_owned(tenant, room).and(
            chat.rooms
                .find(&chat.forest, tenant, room)
                .map(Some)
                .ok_or_else(|| chat.missing_room(tenant, room)),
        ),
        _ => Ok(None),
    };

    let Ok(id) = room.inspect_err(|error| refuse(chat, *error, None, answer)) else { return Ok(()) };
    let Some(page) = begin(chat, None, id, answer) else { return Ok(()) };

    let source = &mut Source::new(blocks);
    match query {
        PeopleQuery::Account { tenant, user, search, from, scope } => {
            return account::answer(chat, Person { tenant, user }, search, scope, from, blocks, page);
        }
        PeopleQuery::Profiles { ids, marks_deleted } => {
            profiles::list(chat, source, ids, marks_deleted, page);
        }
        PeopleQuery::Blocks { tenant, user, after, limit } => {
            blocks::list(chat, source, Person { tenant, user }, after, limit, page);
        }
        PeopleQuery::Deletion { tenant, user, after, rooms_after } => {
            deletion::describe(chat, source, Person { tenant, user }, after, rooms_after, page);
        }
        PeopleQuery::Devices { ids, with_use } => {
            devices::list(chat, source, ids, with_use && chat.rules().device_records, page);
        }
        PeopleQuery::Package { tenant, user, place, device } => {
            devices::package(chat, source, Person { tenant, user }, device, place as u8, page);
        }
        PeopleQuery::Repair { .. } => unreachable!("it has been answered"),
        PeopleQuery::Deletions { knows_options } => deletion::list(chat, source, knows_options, page),
        PeopleQuery::Recipients { limit, notices, .. } => {
            recipients::list(chat, source, id.expect("it was found"), limit, notices, page);
        }
    }

    Ok(source.check()?)
}

//! The commands that repair a shard after a fork. See `docs/internals/lost-changes.md`.
//!
//! Invariant: a repair changes nothing that is newer than the time or the position that it names (I97).

mod notes;
mod queries;
mod remains;

use alloc::vec::Vec;

use zerocopy::{FromBytes as _, IntoBytes as _};

use self::notes::NotedDeletion;
pub(super) use self::queries::answer;
use super::blocks::Blocker;
use crate::chat::rows::people::id_key;
use crate::chat::rows::{Claim, Tag, tenant_of};
use crate::chat::{Chat, Turn};
use crate::errors::ErrorCode;
use crate::store::rows::{Bytes, Life, Source, concat};
use crate::types::TenantId;
use crate::wire::people::repair::{Comparison, Deleted, Repair};
use crate::wire::people::{Deletion, PersonId, person_id};
use crate::wire::rooms::Subject;

/// No user has the empty name. The tag is one whose rows follow the tenant's first shard through splits.
fn comparison_key(tenant: TenantId) -> Bytes {
    id_key(Tag::Kept, &person_id(tenant, ""), &[])
}

/// Checks that an id is of the command's tenant, and of its user if it names one.
fn check_person(subject: Subject<'_>, person: &PersonId) -> Result<(), ErrorCode> {
    let fits = match subject.user {
        "" => tenant_of(person) == subject.tenant,
        user => *person == person_id(subject.tenant, user),
    };
    if fits { Ok(()) } else { Err(ErrorCode::Malformed) }
}

/// The record of a deletion that is not queued.
fn finished(deleted: Deleted) -> Deletion {
    let deletion = Deletion { id: deleted.time, mode: deleted.mode, percent: 100, ..Deletion::default() };
    assert!(deletion.is_done());
    deletion
}

impl Chat {
    pub(super) fn fetch_repair(&self, source: &mut Source<'_>, subject: Subject<'_>, repair: &Repair<'_>) {
        match *repair {
            Repair::Block { blocker, user, .. } => {
                self.fetch_block(source, Blocker { id: blocker, name: subject.user }, user);
            }
            Repair::DeleteUser { deleted, .. } => {
                self.deletion_of(source, &deleted.person);
                self.fetch_profile(source, &deleted.person);
                self.profile_time(source, &deleted.person);
                self.fetch_devices(source, &deleted.person);
                self.comparison(source, subject.tenant);
            }
            Repair::RemoveDevice { owner, .. } => self.fetch_devices_and_removals(source, &owner),
            Repair::Compare(_) => _ = self.comparison(source, subject.tenant),
            Repair::NoteDeletion(_) => _ = self.noted_deletion(source, subject),
            Repair::Revoke { .. } | Repair::Cut { .. } => {}
        }
    }

    #[cold]
    pub(super) fn repair(
        &mut self,
        turn: Turn,
        subject: Subject<'_>,
        repair: Repair<'_>,
        feed: &mut Vec<u8>,
    ) -> Result<(), ErrorCode> {
        if !turn.rules.repairs {
            return Err(ErrorCode::UpgradePending);
        }
        if !turn.context.is_admin {
            return Err(ErrorCode::Forbidden);
        }
        self.check_row_space(Claim::Reserve)?;

        match repair {
            Repair::Block { blocker, user, is_on, stamp, is_home } => {
                check_person(subject, &blocker).and(turn.check_user(user))?;
                self.repair_block(
                    Blocker { id: blocker, name: subject.user },
                    user,
                    is_on,
                    stamp,
                    is_home,
                    feed,
                );
            }
            Repair::DeleteUser { deleted, adds_erasure } => {
                check_person(subject, &deleted.person)?;
                self.repeat_deletion(turn, subject, deleted, adds_erasure, feed)?;
            }
            Repair::NoteDeletion(deleted) if subject.user.is_empty() => {
                check_person(subject, &deleted.person)?;
                self.note_search(deleted);
            }
            Repair::NoteDeletion(deleted) => {
                check_person(subject, &deleted.person).and(turn.check_user(subject.user))?;
                self.note_deletion(subject, deleted);
            }
            Repair::Revoke { before_ms } => self.revoke_again(turn, subject, before_ms, feed)?,
            Repair::RemoveDevice { owner, added } => {
                check_person(subject, &owner).and(self.check_device_removals())?;
                self.remove_device_again(&owner, added);
            }
            Repair::Cut { epoch, through } => self.cut_history(turn, subject, epoch, through)?,
            Repair::Compare(new) => {
                if self.comparison(&mut Source::fetched(), subject.tenant).round != new.round {
                    return Err(ErrorCode::ExpectationFailed);
                }
                self.put_comparison(subject.tenant, new);
            }
        }
        Ok(())
    }

    fn comparison(&self, source: &mut Source<'_>, tenant: TenantId) -> Comparison {
        Comparison::read_from_bytes(&self.row_or_empty(source, &comparison_key(tenant))).unwrap_or_default()
    }

    fn put_comparison(&mut self, tenant: TenantId, mut record: Comparison) {
        record.round += 1;
        self.forest.rows.put(&comparison_key(tenant), Life::ENDLESS, record.as_bytes());
    }

    fn repeat_deletion(
        &mut self,
        turn: Turn,
        subject: Subject<'_>,
        deleted: Deleted,
        adds_erasure: bool,
        feed: &mut Vec<u8>,
    ) -> Result<(), ErrorCode> {
        let source = &mut Source::fetched();
        let deleted = deleted.seen_at(self.timestamp);
        let person = &deleted.person;
        let time = deleted.time.get();
        let key = id_key(Tag::Deletion, person, &[]);
        if let Some(record) = self.row(source, &key).and_then(|it| NotedDeletion::read(&it)) {
            let other = record.as_deleted(*person);
            if other.settles(&deleted) && (!adds_erasure || other.mode.covers(deleted.mode)) {
                return Ok(());
            }
            if !record.deletion.is_done() {
                return Err(ErrorCode::ExpectationFailed);
            }
        }

        self.check_device_removals()?;
        if !subject.user.is_empty() {
            self.revoke_again(turn, subject, time / 1_000_000, feed)?;
        }
        if self.profile_time(source, person) <= time {
            self.delete_profile(person);
        }
        self.remove_devices(person, time);
        self.put_result(&key, &concat(&[finished(deleted).as_bytes(), deleted.id.as_bytes()]));

        // The new round stops an edge whose comparison has passed this user.
        let record = self.comparison(source, subject.tenant);
        self.put_comparison(subject.tenant, Comparison { is_claimed: 0, has_repeats: 1, ..record });
        Ok(())
    }

    fn cut_history(
        &mut self,
        turn: Turn,
        subject: Subject<'_>,
        epoch: u64,
        through: u64,
    ) -> Result<(), ErrorCode> {
        let id = self.find_room(turn, subject.tenant, subject.room)?;
        let now = self.at_head(turn, id);
        self.require_mutable(id)?;
        if now.epoch != epoch {
            return Err(ErrorCode::EpochMismatch);
        }
        // A cut would not reach a global room's other copies.
        if through > now.seq || self.is_global(id) {
            return Err(ErrorCode::Malformed);
        }

        self.cut(id, self.base(id) + through + 1);
        self.forest.note_removal();
        Ok(())
    }
}

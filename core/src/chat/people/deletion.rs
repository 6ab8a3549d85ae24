//! The queue of users' deletions on a tenant's first shard. Edges do the work, and store their progress here.
//!
//! Invariant: a deletion is queued until it is done, and each of its steps is stored by one edge only.

use alloc::vec::Vec;

use zerocopy::{FromBytes as _, IntoBytes as _};

use super::affected;
use crate::chat::answer::Page;
use crate::chat::ids::Person;
use crate::chat::rows::people::{id_key, person_key};
use crate::chat::rows::{Claim, Note, Tag, tenant_of};
use crate::chat::{Chat, Done, SECOND, Turn};
use crate::errors::ErrorCode;
use crate::store::rows::{Bytes, Life, Source, concat};
use crate::types::TenantId;
use crate::wire::people::{Deletion, DeletionMode, PersonId, person_id};
use crate::wire::rooms::Subject;

pub(super) const RESULT_KEPT: u64 = 30 * 86_400 * SECOND;
/// The most kept rooms in an answer, and the most tenants.
const KEPT_PAGE: u32 = 1_000;
const TENANTS_MAX: u32 = 16;
/// The bytes of a tenant and an id in a key.
const QUEUE_PLACE: usize = 12;

fn queue_key(Person { tenant, user }: Person<'_>, deletion: &Deletion) -> Bytes {
    concat(&[
        &[Tag::Queued as u8],
        &tenant.0.to_be_bytes(),
        &deletion.id.get().to_be_bytes(),
        user.as_bytes(),
    ])
}

fn kept_key(person: Person<'_>, deletion: &Deletion, room: &str) -> Bytes {
    person_key(Tag::Kept, person, &concat(&[deletion.id.as_bytes(), room.as_bytes()]))
}

impl Chat {
    pub(in crate::chat) fn deletion(&self, source: &mut Source<'_>, person: Person<'_>) -> Option<Deletion> {
        self.deletion_of(source, &person_id(person.tenant, person.user))
    }

    pub(super) fn deletion_of(&self, source: &mut Source<'_>, person: &PersonId) -> Option<Deletion> {
        let row = self.row(source, &id_key(Tag::Deletion, person, &[]))?;
        Deletion::read_from_prefix(&row).ok().map(|(deletion, _)| deletion)
    }

    /// Stores a finished deletion.
    pub(super) fn put_result(&mut self, key: &[u8], value: &[u8]) {
        let life = Life { until_s: self.second_after(RESULT_KEPT), ..Life::default() };
        self.forest.rows.put(key, life, value);
    }

    /// The revocation's event makes the edges look for work.
    pub(super) fn begin_deletion(
        &mut self,
        turn: Turn,
        subject: Subject<'_>,
        mut mode: DeletionMode,
        shards: u16,
        keep_s: u32,
        feed: &mut Vec<u8>,
    ) -> Done {
        self.check_device_removals().map_err(|error| turn.refused(error))?;
        let person = Person { tenant: subject.tenant, user: subject.user };
        let outcome = self.revoke(turn, subject, keep_s, feed)?;
        let owner = &person_id(person.tenant, person.user);
        self.delete_profile(owner);
        self.remove_devices(owner, u64::MAX);

        match self.deletion(&mut Source::fetched(), person).filter(|earlier| !earlier.is_done()) {
            Some(earlier) if earlier.mode.covers(mode) => return Ok(outcome),
            Some(earlier) => {
                self.forest.rows.remove(&queue_key(person, &earlier));
                mode = mode.union(earlier.mode);
            }
            None => self.add_to_note(Note::Deletions, 1),
        }

        let id = turn.time.into();
        let shards = shards.max(1).into();
        let deletion = Deletion { id, shards, mode, ..Deletion::default() };

        self.forest.rows.put(&queue_key(person, &deletion), Life::ENDLESS, &[]);
        self.forest.rows.put(&person_key(Tag::Deletion, person, &[]), Life::ENDLESS, deletion.as_bytes());
        Ok(outcome)
    }

    pub(super) fn advance_deletion(
        &mut self,
        subject: Subject<'_>,
        mut new: Deletion,
    ) -> Result<(), ErrorCode> {
        let person = Person { tenant: subject.tenant, user: subject.user };
        let is_at_step = |old: Deletion| (old.id, old.step) == (new.id, new.step) && !old.is_done();
        if !self.deletion(&mut Source::fetched(), person).is_some_and(is_at_step) {
            return Err(ErrorCode::ExpectationFailed);
        }
        self.check_row_space(Claim::Reserve)?;

        let [result, kept] =
            [1, 2].map(|times| Life { until_s: self.second_after(times * RESULT_KEPT), ..Life::default() });
        if crate::chat::is_room_id(subject.room) {
            self.forest.rows.put(&kept_key(person, &new, subject.room), kept, &[]);
        }

        if new.is_done() {
            self.forest.rows.remove(&queue_key(person, &new));
            self.add_to_note(Note::Deletions, -1);
        }

        new.step += 1;
        let life = if new.is_done() { result } else { Life::ENDLESS };
        self.forest.rows.put(&person_key(Tag::Deletion, person, &[]), life, new.as_bytes());
        Ok(())
    }
}

pub(super) fn describe(
    chat: &Chat,
    source: &mut Source<'_>,
    person: Person<'_>,
    after: &str,
    rooms_after: Option<&str>,
    mut page: Page<'_>,
) {
    let mut more = false;
    if let Some(deletion) = chat.deletion(source, person) {
        // An earlier edge takes any option for an erasure.
        let shown = Deletion { mode: DeletionMode::erasing(deletion.mode.erases()), ..deletion };
        page.put([shown.as_bytes(), &[]]);
        if let Some(after) = rooms_after {
            affected::list(chat, source, person, deletion.id.get(), after, &mut page);
        }

        let end = page.count + KEPT_PAGE;
        let from = concat(&[after.as_bytes(), &[0]]);
        source.scan(&chat.forest, &kept_key(person, &deletion, ""), &from, &mut |room, _| {
            more = page.count >= end || !page.put([&[room.len() as u8], room]);
            !more
        });
    }

    page.finish(more);
}

/// The op's time picks the first tenant, so that none waits for ever behind the others.
pub(super) fn list(chat: &Chat, source: &mut Source<'_>, knows_options: bool, mut page: Page<'_>) {
    let mut from = chat.noted(Note::Deletions).filter(|count| *count > 0).map(|_| 0_u32);
    let mut heads = Vec::new();
    while let Some(tenant) = from.take() {
        source.scan(&chat.forest, &[Tag::Queued as u8], &tenant.to_be_bytes(), &mut |key, _| {
            heads.push(concat(&[key]));
            from = tenant_of(key).0.checked_add(1);
            false
        });
    }

    let first = (chat.timestamp / SECOND) as usize;
    for at in 0..heads.len().min(TENANTS_MAX as usize) {
        let key = &heads[(first + at) % heads.len()];
        let tenant = tenant_of(key).0;
        let user = key.get(QUEUE_PLACE..).unwrap_or_default();
        if let Some(deletion) = chat.deletion(
            source,
            Person { tenant: TenantId(tenant), user: core::str::from_utf8(user).unwrap_or_default() },
        ) && (knows_options || !deletion.mode.has_options())
        {
            page.put([&concat(&[&tenant.to_le_bytes(), &[user.len() as u8], user]), deletion.as_bytes()]);
        }
    }

    page.finish(false);
}

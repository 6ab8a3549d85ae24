//! The verdict on the objects of global rooms that this cluster owns and no shard knows.
//!
//! Invariant: such an object becomes unknown only if its room had caught up with its peers before its history was read,
//! and no message that has returned still has the file.

use alloc::format;
use alloc::vec::Vec;

use super::reconcile::{Shards, Unreadable};
use crate::chat::comparison::{Comparison, ObjectState};
use crate::errors::ErrorCode;
use crate::types::ShardId;
use crate::wire::attachments::{AttachmentChange, AttachmentId, AttachmentQuery, Reclaim};
use crate::wire::chat::{AnswerHead, KIND_MESSAGE, Query};
use crate::wire::codec::Reader;
use crate::wire::global::{Entry, EntryId};
use crate::wire::people::repair::{FITS, admin_command};
use crate::wire::rooms::{Action, Asker, Subject};
use crate::wire::stores::{ListedCopy, ObjectName};

/// The entries of one read.
const PAGE: u32 = 200;

pub trait WritableShards: Shards {
    /// Commits an idempotent command. Returns the shard's refusal, if there is one.
    fn submit(&mut self, shard: ShardId, command: &[u8]) -> Result<Option<ErrorCode>, Unreadable>;
}

/// Gives the messages that have returned from a peer their files back, and updates the states in the comparison.
pub fn settle(
    shards: &mut dyn WritableShards,
    ids: &[ShardId],
    comparison: &mut Comparison,
) -> Result<(), Unreadable> {
    let lost = Vec::from_iter(comparison.objects(ObjectState::UnknownGlobal).copied());
    if lost.is_empty() {
        return Ok(());
    }
    ids.iter().try_for_each(|&shard| Search { shards, shard, comparison }.settle_shard(&lost))
}

struct Search<'a> {
    shards: &'a mut dyn WritableShards,
    shard: ShardId,
    comparison: &'a mut Comparison,
}

impl Search<'_> {
    fn refusal(&self, error: ErrorCode) -> Unreadable {
        Unreadable(format!("shard {} answers with {}", self.shard.0, error.entry().name))
    }

    fn settle_shard(&mut self, lost: &[ObjectName]) -> Result<(), Unreadable> {
        let mut next = Some(0);
        while let Some(from) = next {
            let mut query = Vec::new();
            AttachmentQuery::Copies { from }.encode(&mut query).expect(FITS);

            let answer = self.shards.query(self.shard, &query)?;
            let mut items = Reader::new(&answer);
            let head = AnswerHead::decode(&mut items)?;
            if let Some(error) = head.error {
                return Err(self.refusal(error));
            }

            while !items.is_empty() {
                self.settle_room(&ListedCopy::decode(&mut items)?, lost)?;
            }
            next = head.more.then_some(head.thread[0] as u32);
        }
        Ok(())
    }

    fn settle_room(&mut self, copy: &ListedCopy<'_>, lost: &[ObjectName]) -> Result<(), Unreadable> {
        let is_of_room = |name: &ObjectName| copy.scopes.as_chunks().0.contains(&name.id.scope);
        let mut unnamed = Vec::from_iter(lost.iter().copied().filter(is_of_room));

        let mut from = 1;
        let mut last = u64::MAX;
        while from <= last && !unnamed.is_empty() {
            let mut query = Vec::new();
            Asker::TRUSTED.encode(&mut query).expect(FITS);
            let history = Query::History { tenant: copy.tenant, room: copy.room, from, limit: PAGE };
            history.encode(&mut query).expect(FITS);

            let answer = self.shards.query(self.shard, &query)?;
            let mut items = Reader::new(&answer);
            let head = AnswerHead::decode(&mut items)?;
            if let Some(error) = head.error.filter(|it| *it != ErrorCode::PositionGone) {
                return Err(self.refusal(error));
            }
            if head.epoch != copy.epoch {
                return Err(self.refusal(ErrorCode::EpochMismatch));
            }

            last = last.min(head.head);
            from = from.max(head.first);
            while !items.is_empty() {
                let entry = Entry::decode(&mut items)?;
                from = entry.seq + 1;
                self.visit(copy, &entry, &mut unnamed)?;
            }
        }

        for name in &unnamed {
            self.comparison.note_no_message(name, copy.has_all_entries);
        }
        Ok(())
    }

    /// Takes the files of a returned message out of the sorted list. As for a download, an id may be anywhere in the body.
    fn visit(
        &mut self,
        copy: &ListedCopy<'_>,
        entry: &Entry<'_>,
        unnamed: &mut Vec<ObjectName>,
    ) -> Result<(), Unreadable> {
        let Some(message) = returned_message(entry, copy.region) else { return Ok(()) };
        for digits in entry.body.windows(2 * size_of::<AttachmentId>()) {
            let id = core::str::from_utf8(digits).ok().and_then(AttachmentId::parse);
            if let Some(at) = id.and_then(|id| unnamed.binary_search_by(|it| it.id.cmp(&id)).ok())
                && self.reclaim(copy, message, &unnamed[at])?
            {
                unnamed.remove(at);
            }
        }
        Ok(())
    }

    /// Returns false if the message only quotes the id, so that the search must continue.
    fn reclaim(
        &mut self,
        copy: &ListedCopy<'_>,
        message: EntryId,
        name: &ObjectName,
    ) -> Result<bool, Unreadable> {
        let reclaim = Reclaim { id: name.id, message, size: self.comparison.size_of(name).into() };
        let subject = Subject { tenant: copy.tenant, room: copy.room, user: "" };
        let command = admin_command(Action::Attachment(subject, AttachmentChange::Reclaim(&reclaim)), None);

        match self.shards.submit(self.shard, &command)? {
            None => self.comparison.note_reclaimed(name),
            Some(ErrorCode::AttachmentUnknown) => self.comparison.note_no_message(name, copy.has_all_entries),
            // The body has more ids than a message can have files, so this one stays undecided.
            Some(ErrorCode::QuotaExceeded) => {}
            Some(Reclaim::ONLY_QUOTED) => return Ok(false),
            Some(error) => return Err(self.refusal(error)),
        }
        Ok(true)
    }
}

/// The id of an intact message that this region has both written and imported. Any other can only quote a lost upload.
fn returned_message(entry: &Entry<'_>, region: u8) -> Option<EntryId> {
    let id = entry.origin?.0.id;
    let is_intact = entry.kind == KIND_MESSAGE && entry.erased.is_none();
    let is_imported = entry.key.0 == id.to_bytes();
    (is_intact && is_imported && id.region() == usize::from(region)).then_some(id)
}

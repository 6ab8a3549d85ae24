//! The life of an attachment: its upload, the message that names it, and its end. See `docs/internals/attachments.md`.
//!
//! Invariant: an attachment is named at most once, by its uploader, in its room, and before it is due. Once it is not
//! served and cannot be named, that never changes, so any replica's state may decide the removal of its object (I95).
//! After a restore or a fork, a message that has named it in time can [return](returned) from a peer.

pub mod comparison;
mod delay;
mod reclaim;
mod record;
mod returned;
mod sweep;
mod unused;

use zerocopy::IntoBytes as _;

pub(super) use self::reclaim::copies;
pub(super) use self::record::list;
pub(super) use self::sweep::sweep;
pub(super) use self::unused::usage;
use super::answer::{begin, refuse};
use super::ids::{Position, RoomId, Seq};
use super::rows::attachments::{Attachment, TENANT, attachment_key, due_key};
use super::rows::messages::{ATTACHED, FILE_REMOVED, Summary};
use super::rows::{Claim, Tag, key_of};
use super::state::Phase;
use super::tables::{self};
use super::{Chat, Done, Refusal, SECOND, Turn, history};
use crate::errors::ErrorCode;
use crate::machine::{PutAnswer, Unanswered};
use crate::shard::map::bucket_of;
use crate::store::history::reader::Blocks;
use crate::store::rows::{Source, concat};
use crate::types::TenantId;
use crate::wire::attachments::{
    ATTACHMENTS_MAX, AttachmentChange, AttachmentId, GLOBAL, Garbage, REMOVE_OR_POSTPONE, UNUSED_MAX, Upload,
    UploadLimit,
};
use crate::wire::chat::{Outcome, Publish};
use crate::wire::entry::Digest;
use crate::wire::rooms::{Subject, fingerprint};

/// The most bytes of rows that naming one attachment writes. Its author is charged as much.
const ROW_BYTES: u64 = 170;

fn scope(tenant: u32, number: u64, name: &str) -> [u8; 8] {
    let identity = concat(&[&tenant.to_le_bytes(), &number.to_le_bytes(), name.as_bytes()]);
    *Digest::of(&identity).0.first_chunk().expect("32 bytes")
}

impl Chat {
    #[cold]
    pub(super) fn change_attachments(
        &mut self,
        turn: Turn,
        subject: Subject<'_>,
        change: AttachmentChange<'_>,
    ) -> Done {
        match change {
            AttachmentChange::Upload(upload) => {
                let room = self.checked_room(turn, subject)?;
                self.begin_upload(turn, room, subject, upload, None).map_err(|refusal| refusal.outcome(turn))
            }
            AttachmentChange::Forget(garbage) => self.forget_garbage(turn, Garbage::all(garbage), None),
            _ if !turn.rules.recorded_stores => Err(turn.refused(ErrorCode::UpgradePending)),
            AttachmentChange::Postpone { garbage, delay_s } => {
                self.forget_garbage(turn, Garbage::all(garbage), Some(delay_s))
            }
            AttachmentChange::Record(change) => self.record_store(turn, change),
            _ if !turn.rules.tracked_uploads => Err(turn.refused(ErrorCode::UpgradePending)),
            AttachmentChange::LimitedUpload { upload, unused_most } => {
                let room = self.checked_room(turn, subject)?;
                self.begin_upload(turn, room, subject, upload, Some(unused_most))
                    .map_err(|refusal| refusal.outcome(turn))
            }
            AttachmentChange::Cancel(id) => self.cancel_upload(turn, subject, id),
            AttachmentChange::Reclaim(reclaim) => self.reclaim(turn, subject, reclaim),
        }
    }

    #[cold]
    pub(super) fn fetch_attachments(
        &self,
        source: &mut Source<'_>,
        subject @ Subject { tenant, user, .. }: Subject<'_>,
        change: AttachmentChange<'_>,
    ) {
        match change {
            AttachmentChange::Cancel(id) => {
                self.fetch_counts(source, tenant, fingerprint(user));
                self.attachment(source, tenant, id);
            }
            AttachmentChange::Upload(_) | AttachmentChange::LimitedUpload { .. } => {
                self.fetch_counts(source, tenant, fingerprint(user));
                self.store_record(source);
            }
            AttachmentChange::Reclaim(reclaim) => self.fetch_reclaim(source, subject, reclaim),
            AttachmentChange::Record(_) => {
                self.store_record(source);
            }
            AttachmentChange::Forget(garbage) | AttachmentChange::Postpone { garbage, .. } => {
                for Garbage { tenant, id, .. } in Garbage::all(garbage) {
                    if let Some(attachment) = self.attachment(source, TenantId(tenant.get()), id) {
                        self.fetch_counts(source, TenantId(tenant.get()), attachment.owner);
                        self.is_postponed(source, TenantId(tenant.get()), attachment.owner, id);
                    }
                }
            }
        }
    }

    #[cold]
    pub(super) fn fetch_uploads(&self, source: &mut Source<'_>, subject: Subject<'_>, list: &[u8]) {
        self.fetch_counts(source, subject.tenant, fingerprint(subject.user));
        for id in AttachmentId::all(list).iter().take(ATTACHMENTS_MAX) {
            self.attachment(source, subject.tenant, id);
        }
    }

    fn fetch_counts(&self, source: &mut Source<'_>, tenant: TenantId, owner: u64) {
        self.uploaded(source, tenant, TENANT);
        self.uploaded(source, tenant, owner);
    }

    /// The part of an attachment's id that binds it to a room. It is the same in all copies of a global room.
    fn scope_of(&self, id: RoomId) -> [u8; 8] {
        let room = self.room_row(id);
        let name = tables::room_name(&self.forest, id);
        let (tenant, number) =
            tables::global(&self.forest, id).map_or((room.tenant.0, room.epoch), |it| (0, it.room.get()));
        scope(tenant, number, name)
    }

    /// Whether a scope is that of a room, or of an equal creation with which the room has merged.
    fn has_scope(&self, source: &mut Source<'_>, id: RoomId, wanted: [u8; 8]) -> bool {
        if !self.is_global(id) {
            return self.scope_of(id) == wanted;
        }
        let name = tables::room_name(&self.forest, id);
        self.identity(source, id).ids.iter().any(|room| scope(0, room.get(), name) == wanted)
    }

    /// Whether this shard removes an attachment's object. After a split it also has rows of the other shard.
    fn has_bucket_of(&self, tenant: TenantId, id: &AttachmentId) -> bool {
        let has_split = self.fence.phase != Phase::None;
        let buckets = has_split.then(|| self.buckets_of(tenant)).flatten();
        buckets.is_none_or(|it| it.contains(id.bucket.get()))
    }

    fn begin_upload(
        &mut self,
        turn: Turn,
        room: RoomId,
        Subject { tenant, room: name, user }: Subject<'_>,
        upload: &Upload,
        unused_most: Option<u64>,
    ) -> Result<Outcome, Refusal> {
        self.writer(turn, room, user)?;
        if turn.rules.refuses_plain_uploads && upload.is_plain() && self.details(room).is_encrypted() {
            return Err(ErrorCode::RoomEncrypted.into());
        }

        let source = &mut Source::fetched();
        let owner = fingerprint(user);
        let size = upload.size.get();
        let of_tenant = self.uploaded(source, tenant, TENANT);
        let of_user = self.uploaded(source, tenant, owner);
        let locations = self.store_record(source).locations;
        let exceeded = |limit: UploadLimit| Err(Refusal(ErrorCode::QuotaExceeded, limit as u64));

        if of_tenant.bytes.saturating_add(size) > upload.tenant_most.get() {
            return exceeded(UploadLimit::TenantBytes);
        } else if !turn.context.is_admin && of_user.bytes.saturating_add(size) > upload.user_most.get() {
            return exceeded(UploadLimit::UserBytes);
        } else if !turn.context.is_admin && of_user.count >= UNUSED_MAX {
            return exceeded(UploadLimit::Unused);
        } else if unused_most.is_some_and(|most| of_user.unused_bytes.saturating_add(size) > most) {
            return exceeded(UploadLimit::UnusedBytes);
        } else if self.forest.is_full() {
            return Err(ErrorCode::StorageFull.into());
        }
        self.check_row_space(Claim::Ordinary)?;

        let mut id = AttachmentId { bucket: bucket_of(name).into(), scope: self.scope_of(room), ..upload.id };
        id.format |= if self.is_global(room) { GLOBAL } else { 0 };
        // An edge that has lost its session sends the command again, which then makes another upload.
        id.random.iter_mut().zip(turn.time.to_le_bytes()).for_each(|(random, time)| *random ^= time);

        let due_s = self.second_after(u64::from(upload.keep_s.get()) * SECOND);
        self.count_uploaded(tenant, TENANT, size.cast_signed(), 1);
        self.count_uploaded(tenant, owner, size.cast_signed(), 1);
        let mut attachment =
            Attachment { size, owner, due_s, room, position: Position::NONE, epoch: 0, generation: 0 };
        if turn.rules.tracked_uploads {
            attachment = self.track_upload(tenant, &id, attachment);
        }
        self.put_attachment(tenant, &id, attachment);

        let mut outcome = Outcome { time: turn.now, epoch: self.room_row(room).epoch, ..turn.outcome() };
        if unused_most.is_some() {
            outcome.seq = due_s;
        }
        id.write_to_prefix(&mut outcome.chain.0).expect("an id is shorter than a chain value");
        locations.write_to_suffix(&mut outcome.chain.0).expect("they fit after the id");
        Ok(outcome)
    }

    /// Checks that a new message may name these uploads.
    #[cold]
    pub(super) fn check_uploads(
        &self,
        room: RoomId,
        message: &Publish<'_>,
        list: &[u8],
    ) -> Result<(), ErrorCode> {
        let ids = AttachmentId::all(list);
        let scope = self.scope_of(room);
        let owner = fingerprint(message.user);
        if !(1..=ATTACHMENTS_MAX).contains(&ids.len()) {
            return Err(ErrorCode::Malformed);
        }

        for (at, id) in ids.iter().enumerate() {
            let is_usable = |it: Attachment| {
                it.owner == owner
                    && it.room == room
                    && self.awaits_message(&mut Source::fetched(), message.tenant, &it)
            };
            let upload = self.attachment(&mut Source::fetched(), message.tenant, id);
            if id.scope != scope || ids[..at].contains(id) || !upload.is_some_and(is_usable) {
                return Err(ErrorCode::AttachmentUnknown);
            }
        }

        self.check_row_space(Claim::Bulk(ids.len() as u64 * ROW_BYTES))
    }

    /// Gives these uploads to the message that has just been appended.
    #[cold]
    pub(super) fn attach(&mut self, room: RoomId, entry: &Publish<'_>, list: &[u8]) {
        let ids = AttachmentId::all(list);
        let message = self.newest_entry(room);
        for id in ids {
            let upload = self.attachment(&mut Source::fetched(), entry.tenant, id).expect("it was checked");
            let upload = self.untrack_upload(entry.tenant, id, upload);
            self.put_attachment(entry.tenant, id, Attachment { position: message.position, ..upload });
        }

        self.count_uploaded(entry.tenant, fingerprint(entry.user), 0, -(ids.len() as i64));
        self.put_summary(message, Summary { flags: ATTACHED, ..Summary::default() });
        self.charge(room, entry, ids.len() as u64 * ROW_BYTES);
    }

    /// The outcome is a duplicate if another edge has been first with all of them.
    fn forget_garbage(&mut self, turn: Turn, garbage: &[Garbage], delay_s: Option<u32>) -> Done {
        let mut outcome = Outcome { duplicate: !garbage.is_empty(), ..turn.outcome() };
        for it in garbage {
            match self.check_row_space(Claim::Bulk(0)) {
                Err(error) if outcome.seq == 0 => return Err(turn.refused(error)),
                Err(_) => break,
                Ok(()) => outcome.seq += 1,
            }

            let tenant = TenantId(it.tenant.get());
            let id = &it.id;
            if let Some(delay_s) = delay_s.filter(|_| it.removes == REMOVE_OR_POSTPONE) {
                outcome.duplicate &= !self.postpone(tenant, id, delay_s);
                continue;
            }

            if let Some(attachment) =
                self.attachment(&mut Source::fetched(), tenant, id).filter(|_| it.forgets > 0)
            {
                self.untrack_upload(tenant, id, attachment);
                let bytes = attachment.size.cast_signed().saturating_neg();
                self.count_uploaded(tenant, TENANT, bytes, -1);
                self.count_uploaded(tenant, attachment.owner, bytes, -i64::from(attachment.is_unused()));
                self.forest.rows.remove(&attachment_key(tenant, id));
                self.forest.rows.remove(&key_of(Tag::Attached as u8, attachment.message(), id.as_bytes()));
                if turn.rules.recorded_stores {
                    self.forget_delay(tenant, &attachment, id);
                }
                outcome.duplicate = false;
            }

            if it.due_s > 0 {
                self.forest.rows.remove(&due_key(it.due_s.get(), id));
                outcome.duplicate = false;
            }
            if it.position > 0 {
                let message = RoomId(it.slot.get()).at(Position(it.position.get()));
                self.forest.rows.remove(&key_of(Tag::Detached as u8, message, &[]));
            }
        }
        Ok(outcome)
    }

    fn is_due(&self, due_s: u64) -> bool {
        due_s <= self.forest.rows.clock() / SECOND
    }

    /// Whether it belongs to a message that history has.
    #[inline(never)]
    fn serves_attachment(&self, source: &mut Source<'_>, it: &Attachment) -> bool {
        !it.is_unused()
            && !it.is_removed()
            && self.is_retained(it.message())
            && !self.is_erased_message(source, it.message())
    }
}

/// Answers whether a room that the asker may read serves an attachment. A backend that names no message also finds an
/// unused upload, so that it can check the file first.
#[cold]
pub(super) fn find(
    chat: &Chat,
    room: RoomId,
    id: &AttachmentId,
    seq: u64,
    is_backend: bool,
    blocks: &mut dyn Blocks,
    answer: &mut dyn PutAnswer,
) -> Result<(), Unanswered> {
    let source = &mut Source::new(blocks);
    let is_own = chat.has_scope(source, room, id.scope);
    let found = is_own.then(|| chat.attachment(source, chat.room_row(room).tenant, id)).flatten();
    let is_served = found.is_some_and(|it| it.room == room && chat.serves_attachment(source, &it));
    let is_unused = is_backend
        && seq == 0
        && found.is_some_and(|it| {
            it.room == room && chat.awaits_message(source, chat.room_row(room).tenant, &it)
        });
    // The flag is set only in the region that has had the rows of the message's files.
    let may_be_remote = is_own
        && found.is_none()
        && seq > 0
        && id.is_global()
        && chat.is_global(room)
        && !chat.has_removal_of(source, chat.entry_at(room, Seq(seq)), id)
        && !chat.summary(source, chat.entry_at(room, Seq(seq))).shows(FILE_REMOVED);
    source.check()?;
    if may_be_remote {
        return history::from_sequence(chat, room, seq, 1, None, blocks, answer);
    }

    if !is_served && !is_unused {
        refuse(chat, ErrorCode::AttachmentUnknown, Some(room), answer);
    } else if let Some(mut page) = begin(chat, None, Some(room), answer) {
        page.set_numbers([found.map_or(0, |it| it.size), if is_unused { 2 } else { 1 }]);
        page.finish_both(false, true);
    }
    Ok(())
}

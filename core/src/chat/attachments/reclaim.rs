//! A shard's part in settling the uploads to global rooms whose rows a restore or a fork has lost.
//!
//! Invariant: only an intact message that had files gets one back, and never a file that was removed from it.

use alloc::vec::Vec;

use zerocopy::IntoBytes as _;

use super::{ROW_BYTES, scope};
use crate::chat::answer::begin;
use crate::chat::ids::{MessageId, RoomId};
use crate::chat::rows::Claim;
use crate::chat::rows::attachments::{Attachment, TENANT};
use crate::chat::rows::messages::{ATTACHED, ERASED, FILE_REMOVED};
use crate::chat::tables::{self, CopyState, GlobalRow, Row as _};
use crate::chat::{Chat, Done, Turn};
use crate::errors::ErrorCode;
use crate::machine::{PutAnswer, Unanswered};
use crate::store::history::reader::Blocks;
use crate::store::rows::Source;
use crate::wire::attachments::{ATTACHMENTS_MAX, Reclaim};
use crate::wire::chat::KIND_MESSAGE;
use crate::wire::global::{Place, REGIONS_MAX};
use crate::wire::rooms::Subject;
use crate::wire::stores::ListedCopy;

/// What one page examines at most: slots, and the global rooms among them.
const SLOTS_MAX: u32 = 8_192;
const COPIES_MAX: u32 = 16;

/// A message that may get a file back.
struct Claimant {
    message: MessageId,
    /// The fingerprint of its author.
    owner: u64,
    is_full: bool,
    /// It was published without files.
    only_quotes: bool,
}

impl Chat {
    pub(super) fn fetch_reclaim(&self, source: &mut Source<'_>, subject: Subject<'_>, reclaim: &Reclaim) {
        self.attachment(source, subject.tenant, &reclaim.id);
        let room = self.rooms.find(&self.forest, subject.tenant, subject.room);
        if let Some(claimant) = room.and_then(|room| self.claimant(source, room, reclaim)) {
            self.fetch_counts(source, subject.tenant, claimant.owner);
        }
    }

    /// `None` if the file has ended.
    fn claimant(&self, source: &mut Source<'_>, room: RoomId, reclaim: &Reclaim) -> Option<Claimant> {
        if !self.is_global(room) || !self.has_scope(source, room, reclaim.id.scope) {
            return None;
        }

        let message = self.find_entry(source, room, reclaim.message).filter(|it| self.is_retained(*it))?;
        let trace = self.trace(source, message).filter(|it| it.kind == KIND_MESSAGE)?;
        let summary = self.summary(source, message);
        let is_full = self.files_of(source, message).len() == ATTACHMENTS_MAX;

        // While a peer ran release 3, a removal has left only the flag.
        let has_records = self.has_any_removal(source, message);
        let is_removed = self.has_removal_of(source, message, &reclaim.id)
            || (summary.shows(FILE_REMOVED) && !has_records);

        let owner = trace.author_fingerprint();
        let claimant = Claimant { message, owner, is_full, only_quotes: trace.has_no_files };
        (claimant.only_quotes || (summary.flags & ERASED == 0 && !is_removed)).then_some(claimant)
    }

    /// The limits on bytes do not apply, because the store has the object already.
    pub(super) fn reclaim(&mut self, turn: Turn, subject: Subject<'_>, reclaim: &Reclaim) -> Done {
        if !turn.context.is_admin {
            return Err(turn.refused(ErrorCode::Forbidden));
        }

        let room = self.require_room(turn, subject.tenant, subject.room)?;
        let tenant = subject.tenant;
        let source = &mut Source::fetched();
        if self.attachment(source, tenant, &reclaim.id).is_some() {
            return Ok(turn.outcome());
        }

        let Some(Claimant { message, owner, is_full, only_quotes }) = self.claimant(source, room, reclaim)
        else {
            return Err(turn.refused(ErrorCode::AttachmentUnknown));
        };
        if only_quotes {
            return Err(turn.refused(Reclaim::ONLY_QUOTED));
        }
        if is_full {
            return Err(turn.refused(ErrorCode::QuotaExceeded));
        }
        self.check_row_space(Claim::Bulk(2 * ROW_BYTES)).map_err(|error| turn.refused(error))?;

        // A user without bytes counts as having no files.
        let size = reclaim.size.get().max(1);
        self.count_uploaded(tenant, TENANT, size.cast_signed(), 1);
        self.count_uploaded(tenant, owner, size.cast_signed(), 0);

        let position = message.position;
        let attachment = Attachment { size, owner, due_s: 0, room, position, epoch: 0, generation: 0 };
        self.put_attachment(tenant, &reclaim.id, attachment);
        self.change_summary(message, &mut |summary| summary.flags |= ATTACHED);
        Ok(turn.outcome())
    }

    /// Whether a copy has caught up with every attached peer. Unlike the wait after a fork, this also covers a copy that
    /// the fork has lost, and that a peer fills again.
    fn has_all_entries(&self, id: RoomId) -> bool {
        let row = GlobalRow::at(&self.forest, id);
        let lacks_entries_of =
            |peer: usize| row.imported[peer] == Place::default() || row.state().ahead >> peer & 1 != 0;

        !self.may_regain_entries(id)
            && !self.is_detached_copy(id)
            && !row.state().has(CopyState::IS_PARTIAL)
            && row.are_peers_upgraded()
            && !(0..REGIONS_MAX).any(|peer| row.roles.is_linked(peer) && lacks_entries_of(peer))
    }
}

/// Lists the global rooms from a slot on.
#[cold]
pub(in crate::chat) fn copies(
    chat: &Chat,
    from: u32,
    blocks: &mut dyn Blocks,
    answer: &mut dyn PutAnswer,
) -> Result<(), Unanswered> {
    let Some(mut page) = begin(chat, None, None, answer) else { return Ok(()) };
    let source = &mut Source::new(blocks);
    let end = chat.rooms.len().min(from.saturating_add(SLOTS_MAX));
    let mut next = from;
    let mut examined = 0;

    while next < end && examined < COPIES_MAX {
        let id = RoomId(next);
        // An evicted room counts too, so that a trial loads only the rooms of one page.
        examined += u32::from(tables::has_global_row(&chat.forest, id));
        if chat.is_global(id) && !chat.is_foreign(id) {
            let room = tables::room_name(&chat.forest, id);
            let ids = chat.identity(source, id).ids;
            let scopes = Vec::from_iter(ids.iter().map(|it| scope(0, it.get(), room)));
            let copy = ListedCopy {
                tenant: chat.room_row(id).tenant,
                room,
                epoch: chat.room_row(id).epoch,
                region: GlobalRow::at(&chat.forest, id).roles.own,
                has_all_entries: chat.has_all_entries(id),
                scopes: scopes.as_bytes(),
            };
            if !page.put_with(|out| copy.encode(out)) {
                break;
            }
        }
        next += 1;
    }

    page.set_numbers([next.into(), 0]);
    page.finish(next < chat.rooms.len());
    Ok(source.check()?)
}

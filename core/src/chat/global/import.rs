//! The command `import`, which takes a batch item by item for as long as there is space.
//!
//! Invariant: a peer's copy is imported in its order and without gaps, so an entry follows all that its region had. The
//! position moves with each item, and a refused command has not moved it.

use alloc::vec::Vec;

use zerocopy::IntoBytes as _;

use super::arrival::{Arrival, mention_list};
use super::facts;
use crate::chat::ids::RoomId;
use crate::chat::names::{is_room_name, is_user_name};
use crate::chat::rows::Claim;
use crate::chat::rows::global::ended_key;
use crate::chat::state::{Chat, Done, Turn};
use crate::chat::tables::{self, CopyState, Details, GlobalRow, Row as _};
use crate::errors::ErrorCode;
use crate::store::rows::Source;
use crate::wire::attachments::AttachmentId;
use crate::wire::chat::{Command, KIND_ERASURE, KIND_MESSAGE, Outcome};
use crate::wire::global::{
    Batch, BatchHead, GlobalChange, IS_ERASED, IS_UNANNOUNCED, Intent, Item, KIND_STATE, PeerPosition, Place,
    Roles, RoomIdentity,
};
use crate::wire::people::MENTIONS_MAX;
use crate::wire::rooms::{Action, KIND_EDIT, KIND_MEMBER, KIND_REACTION, KIND_ROOM, RoomKind, Subject};

/// The members and settings of a new room.
const FACTS_MAX: usize = 256;
/// The latest edits of a message that are fetched, apart from those that the entry may erase.
const EDITS_FETCHED: usize = 16;

fn is_valid(item: &Item<'_>, regions: usize) -> bool {
    let kind = item.head.kind;
    let id = item.id();
    let facts = match kind {
        KIND_STATE => 0..=1,
        KIND_MESSAGE | KIND_EDIT => 0..=MENTIONS_MAX,
        KIND_ERASURE => 0..=0,
        KIND_REACTION => 1..=1,
        KIND_MEMBER => 1..=2,
        KIND_ROOM => 0..=FACTS_MAX,
        _ => return false,
    };

    (kind == KIND_STATE || (is_user_name(item.author) && item.head.target < id && id.stamp() > 0))
        && id.region() < regions
        && id.stamp().cast_signed() >= 0
        && (!item.has(IS_ERASED) || (item.content.len() == 32 && kind != KIND_ERASURE))
        && facts.contains(&item.facts().count())
        && item.facts().all(|fact| facts::is_valid(&fact, kind, regions))
}

/// The number of a batch's items that a copy at this place has passed. Two relays can send batches that overlap.
fn passed(batch: &Batch<'_>, at: Place) -> Result<usize, ErrorCode> {
    let last = batch.items().last().ok_or(ErrorCode::BatchInvalid)?.head.place;
    if at == batch.head.after.place {
        return Ok(0);
    }
    if last <= at {
        return Err(ErrorCode::ImportReplayed);
    }
    batch.items().position(|item| item.head.place == at).map(|nth| nth + 1).ok_or(ErrorCode::ImportMisplaced)
}

/// The items after the skipped ones, each with the files that it removes.
fn with_removals<'a>(
    batch: &Batch<'a>,
    skipped: usize,
    knows_removals: bool,
) -> impl Iterator<Item = (Item<'a>, &'a [AttachmentId])> + use<'a> {
    let mut items = batch.items().skip(skipped);
    core::iter::from_fn(move || {
        let item = items.next()?;
        match item.removed_files().filter(|_| knows_removals) {
            Some(ids) => Some((items.next()?, ids)),
            None => Some((item, &[][..])),
        }
    })
}

/// Each entry of an import has its own index and time.
fn after_entries(turn: Turn, count: u32) -> Turn {
    Turn { index: turn.index.saturating_add(count), time: turn.time.saturating_add(count.into()), ..turn }
}

/// The most entries that a command erases.
#[inline]
pub(in crate::chat) fn erasures_in(action: &Action<'_>) -> usize {
    match action {
        Action::Plain(Command::Erase(_)) | Action::Moderate(_) => 1,
        Action::Global(_, GlobalChange::Import(batch)) => erasures_in_batch(batch),
        _ => 0,
    }
}

#[cold]
fn erasures_in_batch(batch: &[u8]) -> usize {
    let erases = |item: &Item<'_>| item.head.kind == KIND_ERASURE || item.has(IS_UNANNOUNCED);
    Batch::decode(batch).map_or(0, |batch| batch.items().filter(erases).count())
}

impl Chat {
    #[cold]
    pub(in crate::chat) fn change_copy(
        &mut self,
        turn: Turn,
        subject: Subject<'_>,
        change: GlobalChange<'_>,
        feed: &mut Vec<u8>,
    ) -> Done {
        let done = match change {
            GlobalChange::History { id, is_restored } => self.record_history(turn, id, is_restored),
            _ if !turn.context.is_admin => Err(ErrorCode::Forbidden),
            _ if !is_room_name(subject.room) => Err(ErrorCode::RoomNameInvalid),
            GlobalChange::Import(batch) => self.import(turn, subject, batch, feed),
            GlobalChange::Confirm(position) => self.confirm(turn, subject, position),
        };
        done.map_err(|error| turn.refused(error))
    }

    fn import(
        &mut self,
        turn: Turn,
        subject: Subject<'_>,
        batch: &[u8],
        feed: &mut Vec<u8>,
    ) -> Result<Outcome, ErrorCode> {
        let batch = &Batch::decode(batch).map_err(|_| ErrorCode::BatchInvalid)?;
        let BatchHead { roles, room_kind, after: PeerPosition { room, .. }, .. } = *batch.head;
        let has_room = batch.intent == Intent::End || (room != 0 && room_kind <= RoomKind::Private as u8);
        if !has_room || !batch.items().all(|item| is_valid(&item, roles.count())) {
            return Err(ErrorCode::BatchInvalid);
        }

        let mut id = self.rooms.find(&self.forest, subject.tenant, subject.room);
        if id.is_none() && self.missing_room(subject.tenant, subject.room) == ErrorCode::WrongShard {
            return Err(ErrorCode::WrongShard);
        }

        let theirs =
            &if turn.rules.global_guarantees { RoomIdentity::of(batch) } else { RoomIdentity::bare(room) };
        let mut place = Place::default();
        let mut count = 0;
        let has_ended = id.map_or(Ok(false), |id| self.take_end(turn, id, subject, batch, theirs, feed))?;
        if batch.intent != Intent::End && !has_ended {
            place = self.place_in(id, subject, batch.head, theirs)?;
            id.map_or(Ok(()), |id| self.note_source(turn, id, &roles, theirs))?;
        }

        let skipped = if batch.intent == Intent::Entries { passed(batch, place)? } else { 0 };
        for (nth, (item, removed_files)) in with_removals(batch, skipped, turn.rules.content).enumerate() {
            let turn = after_entries(turn, count);
            let arrival =
                Arrival { clock: batch.head.clock.get(), removed_files, ..Arrival::new(subject, &item) };
            let copy =
                *id.insert(id.map_or_else(|| self.add_copy(turn, &arrival, batch.head, theirs, feed), Ok)?);
            match self.take_arrival(turn, copy, &arrival, feed) {
                Ok(is_appended) => (place, count) = (item.head.place, count + u32::from(is_appended)),
                Err(error) if nth == 0 => return Err(error),
                Err(_) => break,
            }

            let imported = &mut GlobalRow::at_mut(&mut self.forest, copy).imported[usize::from(roles.own)];
            if core::mem::replace(imported, place).seq > place.seq {
                self.return_dropped_erasures(turn, copy);
            }
            self.note_immutable_peer(copy, roles.own, &item);
        }

        if let Some(id) = id.filter(|_| batch.intent != Intent::End && !has_ended) {
            if batch.intent == Intent::Entries {
                self.note_filling(after_entries(turn, count), id, place, theirs);
            }
            place = self.compare_with(after_entries(turn, count), id, roles.own, theirs);
        }

        let mut outcome = Outcome { seq: count.into(), ..turn.outcome() };
        outcome.chain.0[..size_of::<PeerPosition>()].copy_from_slice(PeerPosition { room, place }.as_bytes());
        Ok(outcome)
    }

    /// Takes a peer's word that the room was deleted, or that one of the two is detached. Returns whether it was deleted.
    fn take_end(
        &mut self,
        turn: Turn,
        id: RoomId,
        subject: Subject<'_>,
        batch: &Batch<'_>,
        theirs: &RoomIdentity,
        feed: &mut Vec<u8>,
    ) -> Result<bool, ErrorCode> {
        let Some(&GlobalRow { roles, .. }) = tables::global(&self.forest, id) else { return Ok(false) };
        let source = &batch.head.roles;
        let Some(peer) =
            roles.find_peer(&source.regions[usize::from(source.own)]).filter(|at| !roles.is_detached(*at))
        else {
            return Ok(false);
        };

        let own = self.identity(&mut Source::fetched(), id);
        // Only a home that has lost entries can delete an immutable room.
        let is_kept = turn.rules.global_guarantees && self.details(id).has(tables::IMMUTABLE);

        let deleter = own.ids.iter().find_map(|room| batch.deleter(*room));
        if deleter.is_some_and(|home| roles.is_detached(home)) {
            // The peer has obeyed a home that was replaced, and needs the whole room again.
            self.cut_off(id);
            GlobalRow::at_mut(&mut self.forest, id).confirmed[peer].set(0);
            self.notify_relays(turn, id);
        } else if let Some(home) = deleter.filter(|_| !is_kept) {
            self.check_row_space(Claim::Reserve).and(self.check_removal(id))?;
            self.put_ended(id, subject.room, home);
            self.delete_unchecked(turn, id, subject.room, feed);
            return Ok(true);
        }

        if batch.intent == Intent::End && own.shares_id(theirs) {
            self.detach(turn, id, 1 << if source.is_detached(source.own) { peer } else { roles.own.into() });
        }
        Ok(false)
    }

    /// How far the copy of a batch's source has been imported.
    fn place_in(
        &self,
        id: Option<RoomId>,
        subject: Subject<'_>,
        head: &BatchHead,
        theirs: &RoomIdentity,
    ) -> Result<Place, ErrorCode> {
        let source = &mut Source::fetched();
        for room in &theirs.ids {
            let ended = self.row(source, &ended_key(subject.tenant, subject.room, room.as_bytes()));
            if ended.is_some_and(|home| home.first().is_none_or(|home| !head.roles.is_detached(*home))) {
                return Err(ErrorCode::RoomDeleted);
            }
        }

        let Some(id) = id else { return Ok(Place::default()) };
        let row = tables::global(&self.forest, id).ok_or(ErrorCode::RoomExists)?;
        let own = self.identity(source, id);
        let is_detached = row.roles.is_detached(head.roles.own) || row.roles.is_detached(row.roles.own);
        let is_equal = own.shares_id(theirs) || (own.can_merge(theirs) && !is_detached);
        // In a peer of release 3, the later creation would undo the bans before it.
        let merges = is_equal && row.are_peers_upgraded();
        if !own.ids.contains(&head.after.room) && !merges {
            return Err(ErrorCode::RoomExists);
        }

        let has_same_regions = row.roles.regions == head.roles.regions
            || (self.rules().global_guarantees && row.roles.agrees_with(&head.roles));
        if !has_same_regions || row.roles.own != head.to {
            return Err(ErrorCode::BatchInvalid);
        }

        if is_detached {
            Err(ErrorCode::RegionDetached)
        } else {
            Ok(row.imported[usize::from(head.roles.own)])
        }
    }

    /// Creates an empty copy, if its first item will fit.
    fn add_copy(
        &mut self,
        turn: Turn,
        first: &Arrival<'_>,
        head: &BatchHead,
        theirs: &RoomIdentity,
        feed: &mut Vec<u8>,
    ) -> Result<RoomId, ErrorCode> {
        if !matches!(first.item.head.kind, KIND_ROOM | KIND_STATE) {
            return Err(ErrorCode::BatchInvalid);
        }

        let subject = first.action(0).subject();
        self.check_new_room(turn, subject.tenant, subject.room, "")?;
        self.check_arrival(turn, None, first)?;
        self.add_global_table(turn)?;

        let id = self.insert_room(turn, subject, feed);
        let roles = Roles { own: head.to, ..head.roles };
        for room in &theirs.ids {
            self.forest.rows.remove(&ended_key(subject.tenant, subject.room, room.as_bytes()));
        }
        Details::at_mut(&mut self.forest, id).kind = head.room_kind;

        let mut row = GlobalRow { room: head.after.room, roles, ..GlobalRow::default() };
        if turn.rules.global_guarantees {
            *row.state_mut() = CopyState::new(theirs.creation.unwrap_or_default());
            if first.item.head.kind == KIND_STATE {
                row.state_mut().flags |= CopyState::IS_PARTIAL;
                row.gaps |= 1;
            } else if row.state().creation == 0 {
                // Its creator ran release 3, and may still do so.
                row.state_mut().upgraded = 0;
            }
        }
        row.put(&mut self.forest, id);
        self.notify_relays(turn, id);
        self.note_source(turn, id, &head.roles, theirs)?;
        Ok(id)
    }

    /// Fetches what [`Self::import`] reads.
    #[cold]
    pub(in crate::chat) fn fetch_import(
        &self,
        source: &mut Source<'_>,
        id: Option<RoomId>,
        subject: Subject<'_>,
        batch: &[u8],
        erasures: usize,
    ) {
        let Ok(batch) = Batch::decode(batch) else { return };
        for room in RoomIdentity::of(&batch).ids {
            self.row(source, &ended_key(subject.tenant, subject.room, room.as_bytes()));
        }

        let id = id.filter(|id| self.is_global(*id));

        if let Some(id) = id {
            self.identity(source, id);
            self.disk_census(source, id);
            self.text_setters(source, id);
        }

        // Each erasure of this batch, or of an earlier command of the entry, may remove one of the fetched edits.
        let edits = EDITS_FETCHED + if self.rules().refuses_missed_rows { erasures } else { 0 };
        for item in batch.items() {
            let target = id.and_then(|id| self.fetch_item(source, id, &item, edits));
            self.fetch_returned_uploads(source, subject.tenant, &item, batch.head.to);
            for file in item.removed_files().unwrap_or_default() {
                self.attachment(source, subject.tenant, file);
            }

            let list = mention_list(&item);
            if !list.is_empty() || item.head.kind == KIND_EDIT {
                let parent = target.map_or(0, |target| self.seq_of(target).0);
                self.fetch_mentions(source, &Arrival::new(subject, &item).action(parent), &list);
            }
        }
    }
}

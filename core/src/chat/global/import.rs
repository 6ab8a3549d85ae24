//! The command `import`, which takes a batch item by item for as long as there is space.
//!
//! Invariant: a peer's copy is imported in its order and without gaps, so an entry follows all that its region had. The
//! position moves with each item, and a refused command has moved nothing.

use alloc::vec::Vec;

use zerocopy::IntoBytes as _;

use super::arrival::{Arrival, mention_list};
use super::facts;
use crate::chat::ids::RoomId;
use crate::chat::names::{is_room_name, is_user_name};
use crate::chat::rows::Claim;
use crate::chat::rows::global::ended_key;
use crate::chat::state::{Chat, Done, Turn};
use crate::chat::tables::{self, Details, GlobalRow, Row as _};
use crate::errors::ErrorCode;
use crate::store::rows::Source;
use crate::wire::chat::{KIND_ERASURE, KIND_MESSAGE, Outcome};
use crate::wire::global::{
    Batch, BatchHead, GlobalChange, IS_ERASED, Intent, Item, KIND_STATE, PeerPosition, Place, Roles,
};
use crate::wire::people::MENTIONS_MAX;
use crate::wire::rooms::{KIND_EDIT, KIND_MEMBER, KIND_REACTION, KIND_ROOM, RoomKind, Subject};

/// The members and settings of a new room.
const FACTS_MAX: usize = 256;
/// The latest edits of a message that are fetched, because earlier commands of the entry may erase some.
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

        let mut place = Place::default();
        let mut count = 0;
        let has_ended = id.map_or(Ok(false), |id| self.take_end(turn, id, subject, batch, feed))?;
        if batch.intent != Intent::End && !has_ended {
            place = self.place_in(id, subject, batch.head)?;
        }

        let skipped = if batch.intent == Intent::Entries { passed(batch, place)? } else { 0 };
        for (nth, item) in batch.items().skip(skipped).enumerate() {
            let turn = Turn {
                index: turn.index.saturating_add(count),
                time: turn.time.saturating_add(count.into()),
                ..turn
            };
            let arrival = Arrival { clock: batch.head.clock.get(), ..Arrival::new(subject, &item) };
            let copy = *id.insert(id.map_or_else(|| self.add_copy(turn, &arrival, batch.head, feed), Ok)?);
            match self.take_item(turn, copy, &arrival, feed) {
                Ok(is_appended) => (place, count) = (item.head.place, count + u32::from(is_appended)),
                Err(error) if nth == 0 => return Err(error),
                Err(_) => break,
            }
            GlobalRow::at_mut(&mut self.forest, copy).imported[usize::from(roles.own)] = place;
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
        feed: &mut Vec<u8>,
    ) -> Result<bool, ErrorCode> {
        let Some(&GlobalRow { room, roles, .. }) = tables::global(&self.forest, id) else { return Ok(false) };
        let source = &batch.head.roles;
        let Some(peer) =
            roles.find_peer(&source.regions[usize::from(source.own)]).filter(|at| !roles.is_detached(*at))
        else {
            return Ok(false);
        };

        let deleter = batch.deleter(room);
        if deleter.is_some_and(|home| roles.is_detached(home)) {
            // The peer has obeyed a home that was replaced, and needs the whole room again.
            self.cut_off(id);
            GlobalRow::at_mut(&mut self.forest, id).confirmed[peer].set(0);
            self.notify_relays(turn, id);
        } else if let Some(home) = deleter {
            self.check_row_space(Claim::Reserve).and(self.check_removal(id))?;
            self.put_ended(subject.tenant, subject.room, room, home);
            self.delete_unchecked(turn, id, subject.room, feed);
            return Ok(true);
        }

        if batch.intent == Intent::End && batch.head.after.room == room {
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
    ) -> Result<Place, ErrorCode> {
        if self
            .row(&mut Source::fetched(), &ended_key(subject.tenant, subject.room, head.after.room.as_bytes()))
            .is_some_and(|home| home.first().is_none_or(|home| !head.roles.is_detached(*home)))
        {
            return Err(ErrorCode::RoomDeleted);
        }

        let Some(id) = id else { return Ok(Place::default()) };
        let row = tables::global(&self.forest, id)
            .filter(|row| row.room == head.after.room)
            .ok_or(ErrorCode::RoomExists)?;

        if (row.roles.regions, row.roles.own) != (head.roles.regions, head.to) {
            return Err(ErrorCode::BatchInvalid);
        }

        let peer = head.roles.own.into();
        if row.roles.is_linked(peer) { Ok(row.imported[peer]) } else { Err(ErrorCode::RegionDetached) }
    }

    /// Creates an empty copy, if its first item will fit.
    fn add_copy(
        &mut self,
        turn: Turn,
        first: &Arrival<'_>,
        head: &BatchHead,
        feed: &mut Vec<u8>,
    ) -> Result<RoomId, ErrorCode> {
        if !matches!(first.item.head.kind, KIND_ROOM | KIND_STATE) {
            return Err(ErrorCode::BatchInvalid);
        }

        let subject = first.action(0).subject();
        self.check_new_room(turn, subject.tenant, subject.room, "")?;
        self.check_arrival(turn, None, first)?;
        self.add_global_table()?;

        let id = self.insert_room(turn, subject, feed);
        let roles = Roles { own: head.to, ..head.roles };
        self.forest.rows.remove(&ended_key(subject.tenant, subject.room, head.after.room.as_bytes()));
        Details::at_mut(&mut self.forest, id).kind = head.room_kind;
        GlobalRow { room: head.after.room, roles, ..GlobalRow::default() }.put(&mut self.forest, id);
        self.notify_relays(turn, id);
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
    ) {
        let Ok(batch) = Batch::decode(batch) else { return };
        self.row(source, &ended_key(subject.tenant, subject.room, batch.head.after.room.as_bytes()));

        let id = id.filter(|id| self.is_global(*id));

        if let Some(id) = id {
            self.disk_census(source, id);
            self.text_setters(source, id);
        }

        // Each item may erase an edit. If a batch could erase all fetched edits, every retry of it would be refused.
        let edits = EDITS_FETCHED + if self.rules().refuses_missed_rows { batch.items().count() } else { 0 };
        for item in batch.items() {
            let target = id.and_then(|id| self.fetch_item(source, id, &item, edits));
            let list = mention_list(&item);
            if !list.is_empty() || item.head.kind == KIND_EDIT {
                let parent = target.map_or(0, |target| self.seq_of(target).0);
                self.fetch_mentions(source, &Arrival::new(subject, &item).action(parent), &list);
            }
        }
    }
}

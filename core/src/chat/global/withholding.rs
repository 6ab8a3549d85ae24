//! The wait of a copy that may have lost erasures in a restore or a fork.
//!
//! Invariant: clients get none of its text until it has imported each attached peer's copy up to the head (I104). Writes and
//! exports to peers continue, so two restored regions never block each other.

use alloc::string::String;
use alloc::vec::Vec;

use super::export::is_at_head;
use crate::chat::ids::RoomId;
use crate::chat::rows::Note;
use crate::chat::rows::packed::Packed as _;
use crate::chat::state::{Chat, NEVER_FULL, Turn};
use crate::chat::tables::{self, GlobalRow, Row as _};
use crate::errors::ErrorCode;
use crate::types::TenantId;
use crate::wire::chat::Outcome;
use crate::wire::global::{GlobalChange, Place, REGIONS_MAX, RoomIdentity};
use crate::wire::rooms::{Action, Context, RoomCommand, Subject};

/// A peer for which some of a tenant's rooms wait.
#[derive(Debug)]
pub(crate) struct AwaitedPeer {
    pub(crate) tenant: TenantId,
    pub(crate) region: String,
    pub(crate) rooms: u32,
    /// This region has been detached from those rooms, so no relay ends their wait.
    pub(crate) is_detached: bool,
}

#[cold]
pub(in crate::chat) fn history_command(id: u32, is_restored: bool) -> Vec<u8> {
    let subject = Subject { tenant: TenantId(0), room: "", user: "" };
    let action = Action::Global(subject, GlobalChange::History { id, is_restored });
    let mut bytes = Vec::new();
    RoomCommand { context: Context::default(), action }.encode(&mut bytes).expect(NEVER_FULL);
    bytes
}

impl Chat {
    pub(in crate::chat) fn must_record_history(&self) -> bool {
        self.forest.slots(GlobalRow::TABLE) > 0
            && self.history_id != 0
            && self.history_note().is_none_or(|note| note.id != u64::from(self.history_id))
            && self.can_record_history()
    }

    fn can_record_history(&self) -> bool {
        self.rules().global_guarantees && (self.history_note().is_some() || self.has_task_space(1))
    }

    /// Stores the id of the log. If the state comes from another log, all global rooms begin to wait.
    pub(super) fn record_history(
        &mut self,
        turn: Turn,
        history: u32,
        is_restored: bool,
    ) -> Result<Outcome, ErrorCode> {
        if turn.session != 0 || !self.can_record_history() {
            return Err(ErrorCode::Forbidden);
        }

        let mut note = self.history_note().unwrap_or_default();
        if is_restored || self.is_other_history(history) {
            note.forked_at = turn.time;
            let copies: Vec<RoomId> = self.rooms.ids().filter(|id| self.is_global(*id)).collect();
            for id in copies {
                let peers = self.erasing_peers(id);
                let row = GlobalRow::at_mut(&mut self.forest, id);
                let waited_until = if row.state().awaited == 0 { row.caught_up_at() } else { turn.time };
                note.waited_until = note.waited_until.max(waited_until);

                row.state_mut().awaited |= peers;
                row.state_mut().restarted = 0;
                row.state_mut().behind = row.roles.linked();
                // Peers may have later entries of its run, and the next writer may have no new session.
                row.run_since = 0.into();
                self.notify_relays(turn, id);
            }
        }

        note.id = history.into();
        self.forest.rows.put_note(&[Note::History as u8], &note.pack());
        Ok(turn.outcome())
    }

    /// Ends the wait for a peer if an import has reached its head. Returns the place at which the peer must continue.
    pub(super) fn compare_with(&mut self, turn: Turn, id: RoomId, peer: u8, theirs: &RoomIdentity) -> Place {
        let bit: u8 = 1 << peer;
        let row = GlobalRow::at(&self.forest, id);
        let place = row.imported[usize::from(peer)];

        // A peer of release 3 never names its head.
        let has_caught_up = theirs.creation.is_none() || is_at_head(place, theirs.head);
        if has_caught_up && row.state().behind & bit != 0 {
            GlobalRow::at_mut(&mut self.forest, id).state_mut().behind &= !bit;
        }

        // A batch of a second relay can name a head that the copy has passed.
        let is_ahead = !has_caught_up && place.seq <= theirs.head.seq;
        if is_ahead != (GlobalRow::at(&self.forest, id).state().ahead & bit != 0) {
            GlobalRow::at_mut(&mut self.forest, id).state_mut().ahead ^= bit;
        }

        let row = GlobalRow::at(&self.forest, id);
        if row.state().awaited & bit == 0 {
            return place;
        }

        if theirs.has_extra_state && row.state().restarted & bit == 0 {
            // The peer sends its state only to a copy that starts over.
            let row = GlobalRow::at_mut(&mut self.forest, id);
            row.state_mut().restarted |= bit;
            row.imported[usize::from(peer)] = Place::default();
            return Place::default();
        }

        if has_caught_up {
            self.keep_awaiting(turn, id, !bit);
        }
        place
    }

    /// A copy that is itself detached never gets the erasures, and so withholds its text until it is deleted. An immutable
    /// one cannot be deleted, and stops waiting.
    pub(super) fn stop_awaiting_detached(&mut self, turn: Turn, id: RoomId) {
        let roles = GlobalRow::at(&self.forest, id).roles;
        if !self.is_detached_copy(id) || self.details(id).has(tables::IMMUTABLE) {
            self.keep_awaiting(turn, id, roles.linked());
        }
    }

    /// Ends the wait for all regions but `peers`.
    fn keep_awaiting(&mut self, turn: Turn, id: RoomId, peers: u8) {
        let awaited = GlobalRow::at(&self.forest, id).state().awaited;
        if awaited == 0 {
            return;
        }

        let row = GlobalRow::at_mut(&mut self.forest, id);
        row.state_mut().awaited = awaited & peers;
        if awaited & peers == 0 {
            // The change stream has left the room out, and now gives it from its start.
            row.set_caught_up_at(turn.time);
            self.notify_relays(turn, id);
        }
    }

    /// Sums up the waiting rooms for at most `limit` peers. It visits every global room.
    #[cold]
    pub(crate) fn awaited_peers(&self, limit: usize) -> Vec<AwaitedPeer> {
        let mut peers: Vec<AwaitedPeer> = Vec::new();
        for (id, row) in tables::resident_global_rooms(&self.forest) {
            let is_awaited = |at: &usize| row.state().awaited & (1_u8 << *at) != 0 && !self.is_foreign(id);
            for at in (0..REGIONS_MAX).filter(is_awaited) {
                let tenant = self.room_row(id).tenant;
                let region = row.roles.name(at);
                let is_detached = self.is_detached_copy(id);
                let is_same = |it: &AwaitedPeer| {
                    it.tenant == tenant && it.region == region && it.is_detached == is_detached
                };
                match peers.iter().position(is_same) {
                    Some(known) => peers[known].rooms += 1,
                    None if peers.len() < limit => {
                        peers.push(AwaitedPeer { tenant, region: region.into(), rooms: 1, is_detached });
                    }
                    None => {}
                }
            }
        }
        peers
    }
}

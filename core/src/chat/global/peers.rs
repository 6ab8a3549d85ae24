//! A room's regions: their choice, their detachment, and what they are known to have.

use alloc::vec::Vec;

use zerocopy::{FromBytes as _, IntoBytes as _};

use crate::chat::history;
use crate::chat::ids::RoomId;
use crate::chat::rows::Claim;
use crate::chat::state::{Chat, Refusal, Turn};
use crate::chat::tables::{self, GlobalRow, Row as _};
use crate::errors::ErrorCode;
use crate::machine::Unanswered;
use crate::store::history::reader::Blocks;
use crate::store::rows::Source;
use crate::wire::chat::{Outcome, Publish};
use crate::wire::global::{
    CopyInfo, Fact, Field, PeerPosition, REGIONS_MAX, Region, RegionChange, Roles, RoomIdentity, UnfitRegions,
};
use crate::wire::rooms::{Change, RoomKind, Settings, Subject};

impl From<UnfitRegions> for Refusal {
    fn from(cause: UnfitRegions) -> Self {
        Self(ErrorCode::RegionInvalid, cause as u64)
    }
}

impl Chat {
    /// Checks what a change means for a global room. Returns the regions of a new one.
    pub(in crate::chat) fn check_regions(
        &self,
        id: Option<RoomId>,
        entry: &Publish<'_>,
        change: &Change<'_>,
        regions: Option<&RegionChange>,
    ) -> Result<Option<Roles>, Refusal> {
        let id = id.filter(|id| self.is_global(*id));
        match (*change, regions, id) {
            (Change::Create { settings, .. }, Some(_), _) if settings.retain_until_read == Some(true) => {
                Err(UnfitRegions::UntilRead.into())
            }
            (Change::Create { kind, .. }, Some(&RegionChange { regions, home, .. }), _) => {
                let own = Roles { regions, ..Roles::default() }.find(&home).unwrap_or(REGIONS_MAX) as u8;
                let roles = Roles { regions, own, home: own, detached: 0 };
                self.check_global_size(entry)?;
                if roles.is_valid() && kind != RoomKind::Direct {
                    Ok(Some(roles))
                } else {
                    Err(UnfitRegions::Unknown.into())
                }
            }
            (Change::Update(settings), Some(_), _) if settings != Settings::default() => {
                Err(ErrorCode::RegionInvalid.into())
            }
            (Change::Create { .. } | Change::Depart, ..) | (.., None) => Ok(None),
            // A partial copy must be able to detach the peer that it waits for.
            (Change::Update(_), Some(_), Some(id)) => Ok(self.check_exportable(id, entry).map(|()| None)?),
            (.., Some(id)) => Ok(self.check_copy(id, entry).map(|()| None)?),
        }
    }

    /// Adds regions, detaches one, or names a new home. Like a ban, the last two work in a full file.
    #[cold]
    pub(in crate::chat) fn update_regions(
        &mut self,
        turn: Turn,
        entry: &Publish<'_>,
        id: RoomId,
        change: &RegionChange,
        feed: &mut Vec<u8>,
    ) -> Result<Outcome, Refusal> {
        if !turn.context.is_admin {
            return Err(ErrorCode::Forbidden.into());
        }

        let old = tables::global(&self.forest, id).ok_or(UnfitRegions::NotGlobal)?.roles;
        if turn.rules.global_guarantees && change.regions[0].is_set() {
            return self.add_regions(turn, entry, id, &change.regions, feed);
        }

        let find = |region: &Region| {
            region.is_set().then(|| old.find(region).ok_or(UnfitRegions::Unknown)).transpose()
        };
        let detached = find(&change.detach)?.map_or(0, |at| 1 << at);
        let home = find(&change.home)?;
        let new =
            Roles { detached: old.detached | detached, home: home.map_or(old.home, |at| at as u8), ..old };

        if new.is_detached(new.own) {
            return Err(UnfitRegions::Own.into());
        }
        if home.is_some_and(|at| new.is_detached(at)) || (new.home != old.home && !new.is_detached(old.home))
        {
            return Err(UnfitRegions::Home.into());
        }
        if new == old {
            return Ok(self.keep_unchanged(turn, id, entry)?);
        }
        self.check_restriction(turn, entry)?;

        let outcome = self.append(turn, entry, id, feed);
        GlobalRow::at_mut(&mut self.forest, id).roles = new;
        self.record_fact(id, &Fact::of(Field::Detached, new.detached.into()));

        if new.home != old.home {
            self.record_fact(id, &Fact::of(Field::Home, new.home.into()));
        }

        self.stop_awaiting_detached(turn, id);
        self.end_exhausted_filling(turn, id);
        self.release_hold(id);
        Ok(outcome)
    }

    /// Adds to the detached regions.
    pub(super) fn detach(&mut self, turn: Turn, id: RoomId, bits: u8) {
        let detached = &mut GlobalRow::at_mut(&mut self.forest, id).roles.detached;
        if bits & !*detached != 0 {
            *detached |= bits;
            self.stop_awaiting_detached(turn, id);
            self.end_exhausted_filling(turn, id);
            self.release_hold(id);
            self.notify_relays(turn, id);
        }
    }

    /// Lists the room in the change stream, although it has no new entry.
    pub(super) fn notify_relays(&mut self, turn: Turn, id: RoomId) {
        self.changes.stamp(&mut self.forest, id, turn.time, |row| &mut row.entry);
    }

    /// Stores a peer's position. It goes back if the peer has lost entries, or if a second relay is late.
    pub(super) fn confirm(
        &mut self,
        turn: Turn,
        subject: Subject<'_>,
        bytes: &[u8],
    ) -> Result<Outcome, ErrorCode> {
        let (region, position) = Region::ref_from_prefix(bytes).map_err(|_| ErrorCode::Malformed)?;
        let PeerPosition { room, place } =
            PeerPosition::read_from_bytes(position).map_err(|_| ErrorCode::Malformed)?;
        let id = self.find_room(turn, subject.tenant, subject.room)?;
        let row = tables::global(&self.forest, id).filter(|row| row.room == room);
        let peer = row.and_then(|row| row.roles.find_peer(region)).ok_or(ErrorCode::RoomUnknown)?;

        if place.seq > self.at_head(turn, id).seq {
            return Err(ErrorCode::PositionAhead);
        }

        // What has expired must not reappear.
        self.cut_off(id);
        if core::mem::replace(&mut GlobalRow::at_mut(&mut self.forest, id).confirmed[peer], place.seq)
            > place.seq
        {
            self.notify_relays(turn, id);
        }

        if turn.rules.global_guarantees {
            GlobalRow::at_mut(&mut self.forest, id).state_mut().present |= 1 << peer;
        }
        self.release_hold(id);
        Ok(turn.outcome())
    }

    /// Stores what an accepted batch shows of its source: that it has the room, and its release, regions and ids.
    pub(super) fn note_source(
        &mut self,
        turn: Turn,
        id: RoomId,
        roles: &Roles,
        theirs: &RoomIdentity,
    ) -> Result<(), ErrorCode> {
        if !turn.rules.global_guarantees {
            return Ok(());
        }

        let mut own = self.identity(&mut Source::fetched(), id);
        let known = own.ids.len();
        theirs.ids.iter().for_each(|room| own.add(*room));
        if own.ids.len() > known {
            self.check_row_space(Claim::Reserve)?;
            self.put_merged_ids(id, &own.ids[1..]);
        }

        // Retention begins to wait for the source, and what has expired must not reappear.
        self.cut_off(id);
        self.adopt_regions(turn, id, roles);

        let bit: u8 = 1 << roles.own;
        let row = GlobalRow::at_mut(&mut self.forest, id);
        let has_upgraded = theirs.creation.is_some() && row.state().upgraded & bit == 0;
        // A room of release 4 takes a peer for upgraded until its first batch, and so lets every region moderate.
        let needs_ranks = row.gaps > 0 || own.ids.len() > 1 || row.state().creation != 0;
        if has_upgraded && needs_ranks {
            // It has ignored the ranks, which the state corrects.
            row.note_retraction();
            self.notify_relays(turn, id);
        }

        let state = GlobalRow::at_mut(&mut self.forest, id).state_mut();
        state.present |= bit;
        state.upgraded = if theirs.creation.is_some() { state.upgraded | bit } else { state.upgraded & !bit };
        if state.creation == 0 {
            state.creation = theirs.creation.unwrap_or_default();
        }
        Ok(())
    }

    /// Puts the name of the home at the start of a refusal's chain value.
    #[cold]
    pub(in crate::chat) fn name_home(&self, subject: Subject<'_>, mut refusal: Outcome) -> Outcome {
        let id = self.rooms.find(&self.forest, subject.tenant, subject.room).expect("it has a home");
        let Roles { regions, home, .. } = &GlobalRow::at(&self.forest, id).roles;
        refusal.chain.0[..size_of::<Region>()].copy_from_slice(regions[usize::from(*home)].as_bytes());
        refusal
    }

    #[cold]
    pub(in crate::chat) fn describe_copy(
        &self,
        id: RoomId,
        blocks: &mut dyn Blocks,
    ) -> Result<CopyInfo, Unanswered> {
        let row = GlobalRow::at(&self.forest, id);
        let head = self.room_row(id).head;
        let mut info = CopyInfo { roles: row.roles, ..CopyInfo::default() };
        for at in (0..REGIONS_MAX).filter(|at| row.roles.is_linked(*at)) {
            let next = self.first(id).max(self.base(id) + row.confirmed[at].get() + 1);
            if next <= head {
                let time = history::read_one(self, id, next, blocks, |record| Ok(record.time))?;
                info.lags[at] = [(head + 1 - next).into(), time.into()];
            }
        }
        Ok(info)
    }
}

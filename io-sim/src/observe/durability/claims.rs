//! Whether a frame between replicas claims more than its sender's disk would keep in a power cut, or disowns an entry
//! that its sender has acknowledged.

use std::cell::OnceCell;

use tigerchat_core::shard::membership::Members;
use tigerchat_core::store::layout::SECTOR;
use tigerchat_core::store::superblock::Superblock;
use tigerchat_core::types::{Address, ReplicaId};
use tigerchat_core::vsr::replica::Status;
use tigerchat_core::wire::entry::{ENTRY_HEADER, EntryHeader};
use tigerchat_core::wire::frame::{Command, FrameHeader};
use zerocopy::FromBytes;

use super::{Covered, Trace, durable_superblock};
use crate::disk::Left;
use crate::observe::history::What;
use crate::world::World;
use crate::world::network::Place;

/// The result of [`durable_superblock`], cached while one claim is checked.
type Read = OnceCell<Option<Superblock>>;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Claims {
    incarnation: u64,
    view: u64,
    log_view: u64,
    /// The view and op of its latest acknowledgement.
    acknowledged: (u64, u64),
}

impl World<'_> {
    /// Reports the new claims of a frame between replicas. Frames to edges are exempt, because an edge uses
    /// the view only as a hint to find the primary.
    pub(crate) fn check_claim(&mut self, place: Place, to: Address, command: Command, bytes: &[u8]) {
        if self.has_agents() {
            self.record_mirror_frame(place, to, command, bytes);
        }
        if self.processes[place].disk.is_none() || matches!(to, Address::Edge(_)) || self.is_copying(place) {
            return;
        }
        let claims = self.evidence.claims[place];
        let Ok((header, payload)) = FrameHeader::ref_from_prefix(bytes) else { return };
        let (incarnation, view) = (header.incarnation.get(), header.view.get());
        let claims = if claims.incarnation == incarnation {
            claims
        } else {
            Claims { incarnation, ..Claims::default() }
        };
        let log_view = match command {
            // The sender of these is normal in the view.
            Command::PrepareOk | Command::Commit | Command::StartView => view,
            Command::DoViewChange => header.log_view(),
            _ => 0,
        };
        let read = Read::new();
        let mut now =
            Claims { view: claims.view.max(view), log_view: claims.log_view.max(log_view), ..claims };
        let missing = match command {
            Command::PrepareOk => {
                now.acknowledged = (view, header.op.get());
                let highest = self.evidence.bound[place].entry(view).or_default();
                *highest = header.op.get().max(*highest);
                self.note_bound_to(place, claims.acknowledged, now.acknowledged);
                self.note_dependency(place, self.watches[place].checkpoint(), header.op.get());
                self.missing_of_log(place, claims.acknowledged, now.acknowledged)
            }
            Command::DoViewChange | Command::StartView => self.missing_of_suffix(place, payload, &read),
            _ => None,
        };
        // Always report a log that a view change may choose.
        let is_new =
            command == Command::DoViewChange || (now.view, now.log_view) != (claims.view, claims.log_view);
        let denied =
            if command == Command::DoViewChange { self.denied(place, header, payload, &read) } else { None };
        self.evidence.claims[place] = now;
        if is_new || missing.is_some() {
            let disk = self.superblock(place, &read).map(|superblock| (superblock.view, superblock.log_view));
            let replica = self.id_at(place);
            self.observe_at(place, What::Claimed { replica, command, view, log_view, disk, missing, denied });
        }
    }

    /// Records the newly acknowledged entries.
    fn note_bound_to(&mut self, place: Place, before: (u64, u64), now: (u64, u64)) {
        let from = if before.0 == now.0 { before.1 } else { 0 };
        let Some(replica) = self.replica(place) else { return };
        let made = |op| Some((op, replica.header(op)?.view.get()));
        let made: Vec<_> = (from + 1..=now.1).filter_map(made).collect();
        self.evidence.bound_to[place].extend(made);
    }

    /// An acknowledgement depends on its sender's checkpoint (H36). When that changes, reports the highest op
    /// acknowledged on top of the previous one.
    fn note_dependency(&mut self, place: Place, checkpoint: u64, op: u64) {
        let dependencies = &mut self.evidence.dependencies[place];
        if dependencies.0 == checkpoint {
            dependencies.1 = dependencies.1.max(op);
            return;
        }
        let (checkpoint, op) = std::mem::replace(dependencies, (checkpoint, op));
        if op > 0 {
            self.observe_at(place, What::Leaned { replica: self.id_at(place), checkpoint, op });
        }
    }

    /// At the end of a run, reports the same for each replica's last checkpoint.
    pub(crate) fn report_dependencies(&mut self) {
        (0..self.processes.len()).for_each(|place| self.note_dependency(place, u64::MAX, 0));
    }

    fn superblock<'a>(&self, place: Place, read: &'a Read) -> Option<&'a Superblock> {
        let disk = self.processes[place].disk.as_ref();
        read.get_or_init(|| disk.and_then(durable_superblock)).as_ref()
    }

    /// The first op that a do_view_change wrongly disowns, by a nack or by a head below it. A view change may
    /// drop such an op, so the sender must not have acknowledged it in its log view, whatever its disk did
    /// since.
    ///
    /// An acknowledged entry may have been replaced legitimately: by a later log view, by a checkpoint from a
    /// newer view, or by a newer log that was partly written or was chosen for a view that never started.
    fn denied(&self, place: Place, header: &FrameHeader, payload: &[u8], read: &Read) -> Option<u64> {
        let (&log_view, &acknowledged) = self.evidence.bound[place].last_key_value()?;
        let head = header.op.get();
        if log_view != header.log_view() || self.lost.contains(place) {
            return None;
        }
        if self.superblock(place, read)?.checkpoint.header.view.get() > log_view {
            return None;
        }
        let newest = EntryHeader::ref_from_bytes(payload.get(32..32 + ENTRY_HEADER)?).ok()?;
        if newest.view.get() > log_view {
            return None;
        }
        let nacks = u128::from_le_bytes(*payload.get(16..)?.first_chunk()?);
        let nacked = (0..128).filter(|at| nacks >> at & 1 == 1).filter_map(|at| head.checked_sub(at));
        let is_given_up = || self.may_have_given_up(place, (log_view, head + 1), header.view.get());
        let beyond = (head < acknowledged && !is_given_up()).then_some(head + 1);
        let denied = nacked.filter(|op| *op <= acknowledged).min().or(beyond)?;
        let is_its_own = (1..=denied).all(|op| self.view_on_disk(place, op) <= log_view);
        // The newer log may begin with entries from older views than ours.
        (is_its_own && !self.is_of_newer_log(place, denied, log_view)).then_some(denied)
    }

    /// Whether the replica may have dropped an entry as the primary-elect of a later view, because too many
    /// replicas left the log view without acknowledging it for it to commit. If that view never started, the
    /// replica reports the shorter log to the next one.
    fn may_have_given_up(&self, place: Place, (log_view, op): (u64, u64), view: u64) -> bool {
        let Some(members) = self.replica(place).map(|replica| replica.members()) else { return false };
        let was_to_lead = (log_view + 1..view).any(|view| members.primary_of(view) == self.id_at(place));
        let view_of = |id: ReplicaId| {
            let other = self.member(self.shard_at(place), id)?;
            let disk = self.superblock(other, &Read::new()).map(|superblock| superblock.view);
            // A later view may have kept the entry, so its acknowledgements count too.
            let highest = self.evidence.bound[other].range(log_view..).map(|(_, op)| *op).max();
            disk.map(|view| (view, (log_view, highest.unwrap_or(0))))
        };
        let primary = self.member(self.shard_at(place), members.primary_of(log_view));
        let primary_lacks = primary.is_some_and(|primary| self.never_stored(primary, (log_view, op)));
        was_to_lead && cannot_be_committed(members, (log_view, op), primary_lacks, view_of)
    }

    /// Whether a disk proves that its log of this log view was never durable up to an op: an entry is missing, and
    /// nothing can have removed it. A primary counts its own copy of an entry only once all earlier ones are durable.
    fn never_stored(&self, place: Place, (log_view, op): (u64, u64)) -> bool {
        if self.is_victim(place) || self.lost.contains(place) {
            return false;
        }
        let read = Read::new();
        let Some(disk) = &self.processes[place].disk else { return false };
        let Some(superblock) = self.superblock(place, &read) else { return false };

        let keeps_log = superblock.log_view == log_view && !superblock.transferring;
        let is_missing = |op| disk.entry_at(self.slot_sectors(op).start).is_none_or(|(of, _)| of < op);
        keeps_log && (superblock.checkpoint.op() + 1..=op).any(is_missing)
    }

    fn slot_sectors(&self, op: u64) -> std::ops::Range<usize> {
        let layout = self.layout();
        let slot = u32::try_from(op % u64::from(layout.wal_slots)).expect("few slots");
        let first = usize::try_from(layout.slot_offset(slot)).expect("small") / SECTOR;
        first..first + layout.slot_sectors as usize
    }

    /// The newest view in which any sector of an op's log slot was written for that op, or 0. Any sector
    /// counts, because a torn write may have stored only the second.
    fn view_on_disk(&self, place: Place, op: u64) -> u64 {
        let Some(disk) = &self.processes[place].disk else { return 0 };
        let found = self.slot_sectors(op).filter_map(|at| disk.entry_at(at));
        found.filter(|(of, _)| *of == op).map(|(_, view)| view).max().unwrap_or(0)
    }

    /// The first newly acknowledged entry that is not durable.
    fn missing_of_log(&self, place: Place, before: (u64, u64), now: (u64, u64)) -> Option<u64> {
        let replica = self.replica(place)?;
        let standing = replica.observe();
        if standing.status != Status::Normal || standing.view != now.0 {
            // The log was replaced in the same turn.
            return None;
        }
        if standing.state_lost {
            // Its log builds on a checkpoint that it does not have (H36).
            return Some(standing.checkpoint);
        }
        let covered = Covered::new();
        let from = if before.0 == now.0 { before.1.max(standing.checkpoint) } else { standing.checkpoint };
        (from + 1..=now.1).find(|op| {
            let header = replica.header(*op);
            header.is_some_and(|header| self.left_of(place, &Trace::of(&header), &covered) == Left::Nothing)
        })
    }

    /// The first entry that a log suffix marks as present and that is not durable. An entry under a
    /// once-named checkpoint is committed, and may count as present during a state transfer.
    fn missing_of_suffix(&self, place: Place, payload: &[u8], read: &Read) -> Option<u64> {
        let (present, headers) = payload.split_first_chunk::<16>()?;
        let present = u128::from_le_bytes(*present);
        let headers = headers.get(16..)?.as_chunks::<ENTRY_HEADER>().0.iter().enumerate();
        let headers = headers.filter(|(at, _)| present >> at & 1 == 1);
        let traces =
            headers.filter_map(|(_, header)| Some(Trace::of(EntryHeader::ref_from_bytes(header).ok()?)));
        self.processes[place].disk.as_ref()?;
        let nothing = Covered::from(0);
        let named = || self.superblock(place, read).map_or(0, |superblock| superblock.checkpoint.op());
        let mut missing = traces
            .filter(|trace| self.left_of(place, trace, &nothing) == Left::Nothing && trace.op > named());
        missing.next().map(|trace| trace.op)
    }

    /// Whether the stored entry of an op differs from the acknowledged one and belongs to a newer view's log:
    /// the hash chain on disk leads from it to an entry created in such a view.
    fn is_of_newer_log(&self, place: Place, op: u64, log_view: u64) -> bool {
        let mut last: Option<EntryHeader> = None;
        for op in op..op + u64::from(self.layout().wal_slots) {
            let next = self.entry_on(place, op, |_, _, _| {}).filter(|next| next.op.get() == op);
            let Some(next) = next.filter(|next| last.is_none_or(|last| next.parent == last.digest())) else {
                return false;
            };
            let is_acknowledged = self.evidence.bound_to[place].get(&op) == Some(&next.view.get());
            if last.is_none() && is_acknowledged {
                return false;
            }
            if next.view.get() > log_view {
                return true;
            }
            last = Some(next);
        }
        false
    }

    /// Forgets what a file has claimed as a member.
    pub(crate) fn forget_claims(&mut self, place: Place) {
        self.note_dependency(place, u64::MAX, 0);
        self.evidence.claims[place] = Claims::default();
        self.evidence.bound[place].clear();
        self.evidence.bound_to[place].clear();
    }
}

/// Whether too few replicas can have acknowledged an entry in a log view for it to commit. `claims` gives the
/// view on a replica's disk, and that log view with the highest op that the replica has acknowledged in it or later.
fn cannot_be_committed(
    members: &Members,
    (log_view, op): (u64, u64),
    primary_lacks: bool,
    claims: impl Fn(ReplicaId) -> Option<(u64, (u64, u64))>,
) -> bool {
    let never_will = |id: &ReplicaId| {
        // That view's primary counts its own copy without sending an acknowledgement.
        (primary_lacks || *id != members.primary_of(log_view))
            && claims(*id).is_some_and(|(view, bound)| view > log_view && bound < (log_view, op))
    };
    let quorums = members.quorums();
    members.voters().filter(never_will).count() > usize::from(quorums.replicas - quorums.replication)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_excused_only_where_no_quorum_can_have_it() {
        let members = Members::first(5, 3).unwrap();
        let excused = |claims: [(u64, (u64, u64)); 5]| {
            cannot_be_committed(&members, (2, 7), false, |id| Some(claims[usize::from(id.0)]))
        };
        let (held, never) = ((3, (2, 7)), (3, (2, 6)));
        assert!(
            excused([never, never, never, held, never]),
            "two copies at most: its primary's, and one more"
        );
        assert!(!excused([never, never, never, held, held]), "its primary may be the third");
        assert!(
            !excused([never, never, never, held, (2, (2, 6))]),
            "who is still in that view may yet have it"
        );
    }

    #[test]
    fn an_entry_that_only_a_backup_stored_is_excused_once_its_primary_has_left_the_view() {
        let members = Members::first(3, 2).unwrap();
        let excused = |primary_lacks, view| {
            let claims = [(view, (0, 0)), (2, (0, 17)), (3, (0, 22))];
            cannot_be_committed(&members, (0, 21), primary_lacks, |id| Some(claims[usize::from(id.0)]))
        };
        assert_eq!([excused(true, 2), excused(false, 2), excused(true, 0)], [true, false, false]);
    }
}

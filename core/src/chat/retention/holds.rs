//! The report on the peers for which global rooms keep expired entries. No outcome depends on it.

use alloc::vec::Vec;

use crate::chat::Chat;
use crate::chat::ids::RoomId;
use crate::chat::tables;
use crate::types::TenantId;
use crate::wire::global::{PeerProgress, PeerState};

/// The most lines in a summary.
const SUMMARY_MAX: usize = 16;

/// A peer that lacks some of a tenant's rooms, or holds their retention back.
#[derive(Debug)]
pub(crate) struct LatePeer {
    pub(crate) tenant: TenantId,
    /// The epoch of the first such room.
    pub(crate) epoch: u64,
    /// `held` is the sum over all such rooms.
    pub(crate) progress: PeerProgress,
}

impl Chat {
    /// The peers of a room. A local room has none.
    pub(in crate::chat) fn peers_of(&self, id: RoomId) -> Vec<PeerProgress> {
        let Some(row) = tables::global(&self.forest, id) else { return Vec::new() };
        let details = self.details(id);
        let by_bytes = if details.has(tables::BY_BYTES) { row.wanted_cut.get() } else { 0 };
        let by_rules =
            if details.has(tables::IMMUTABLE) { 0 } else { self.first_by_rules(id, self.retention.clock) };
        let wanted = by_bytes.max(by_rules);

        let mut peers = Vec::new();
        for at in (0..row.roles.count()).filter(|at| *at != usize::from(row.roles.own)) {
            let state = match (row.roles.is_linked(at), row.is_present(at)) {
                (false, _) => PeerState::Detached,
                (true, false) => PeerState::Absent,
                (true, true) => PeerState::Linked,
            };
            let confirmed = row.confirmed[at].get();
            let first_lacked = self.first(id).max(self.base(id) + confirmed + 1);
            let held = if row.waits_for(at, self.rules()) { wanted.saturating_sub(first_lacked) } else { 0 };
            peers.push(PeerProgress { region: row.roles.name(at).into(), state, confirmed, held });
        }
        peers
    }

    /// Whether an attached peer has yet to confirm the head of a global room.
    pub(in crate::chat) fn has_lagging_peer(&self, id: RoomId, row: &tables::GlobalRow) -> bool {
        let head = self.room_row(id).head - self.base(id);
        (0..row.roles.count()).any(|at| row.roles.is_linked(at) && row.confirmed[at].get() < head)
    }

    /// Sums up the late peers of one tenant, or of all. It visits every global room.
    #[cold]
    pub(crate) fn late_peers(&self, only: Option<TenantId>) -> Vec<LatePeer> {
        let mut late: Vec<LatePeer> = Vec::new();
        for (id, row) in tables::resident_global_rooms(&self.forest) {
            let tables::Room { tenant, epoch, .. } = self.room_row(id);
            if only.is_some_and(|only| only != tenant)
                || !self.has_lagging_peer(id, row)
                || self.is_foreign(id)
            {
                continue;
            }

            for progress in
                self.peers_of(id).into_iter().filter(|it| it.held > 0 || it.state == PeerState::Absent)
            {
                let is_same = |it: &LatePeer| {
                    it.tenant == tenant
                        && it.progress.region == progress.region
                        && it.progress.state == progress.state
                };
                match late.iter().position(is_same) {
                    Some(at) => late[at].progress.held += progress.held,
                    None if late.len() < SUMMARY_MAX => late.push(LatePeer { tenant, epoch, progress }),
                    None => {}
                }
            }
        }
        late
    }
}

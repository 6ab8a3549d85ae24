//! The membership operator: during the fault phase it adds and promotes standbys, removes replicas, and loses
//! and replaces disks.
//!
//! It sends requests to the primary over the links of a random edge, at any rate, and sees the state of all
//! replicas. The primary decides whether a change is allowed. The operator only ensures that it loses no more
//! disks than the shard tolerates.

use std::collections::BTreeSet;

use tigerchat_core::pool::{Class, Pool};
use tigerchat_core::shard::membership::{Change, Members, Role};
use tigerchat_core::types::{Address, EdgeId, ReplicaId};
use tigerchat_core::wire::frame::{Command, Frame, FrameHeader};
use zerocopy::IntoBytes;

use crate::nemesis::Trouble;
use crate::world::links::Operator;
use crate::world::network::Place;
use crate::world::{CLUSTER, SHARD, World};

const OPERATOR: Address = Address::Edge(EdgeId(2));

impl World<'_> {
    pub(crate) fn operate(&mut self) {
        let Some(knobs) = self.drawn.members.clone() else { return };
        self.schedule_fault(knobs.every, Trouble::Operate);
        let Some(primary) = self.primary() else { return };
        let Some(members) = self.newest_members().cloned() else { return };
        if self.random.chance(knobs.lost_disk) && self.may_lose_disk(&members) {
            self.lose_disk(&members);
        }
        self.ask_for_some_change(&members, primary, knobs.least_voters);
    }

    /// Requests a change in a view that has just started and that not all replicas have joined.
    pub(crate) fn operate_at_new_view(&mut self) {
        let Some(least) = self.drawn.members.as_ref().map(|knobs| knobs.least_voters) else { return };
        if let (Some(primary), Some(members)) = (self.primary(), self.newest_members().cloned()) {
            self.ask_for_some_change(&members, primary, least);
        }
    }

    /// Requests that a spare replica become a standby. Returns whether there is a spare.
    pub(crate) fn request_standby(&mut self, primary: Place) -> bool {
        let Some(members) = self.newest_members().cloned() else { return false };
        let spare = self.spare(&members);
        if let Some(id) = spare {
            self.ask_for(&Change::Standby { id, address: Vec::new() }, &members, primary);
        }
        spare.is_some()
    }

    /// Requests the promotion of a standby.
    pub(crate) fn request_promotion(&mut self, primary: Place) {
        let Some(members) = self.newest_members().cloned() else { return };
        let waiting = members.list().iter().find(|one| one.role == Role::Standby).map(|one| one.id);
        if let Some(id) = waiting {
            self.ask_for(&Change::Promote { id }, &members, primary);
        }
    }

    fn ask_for_some_change(&mut self, members: &Members, primary: Place, least_voters: u8) {
        if let Some(change) = self.some_change(members, usize::from(least_voters)) {
            self.ask_for(&change, members, primary);
        }
    }

    /// Notes when none of the first replicas is a member. An edge that starts later needs the others in its configuration.
    pub(crate) fn watch_founders(&mut self, place: Place) {
        if self.drawn.members.is_none() || self.has_agents() {
            return;
        }

        let Some(replica) = self.replica(place) else { return };
        let members = replica.members();
        let founders = u16::from(self.drawn.shape.replicas);
        if !members.is_unknown() && members.ids().all(|id| id.0 >= founders) {
            self.lost.are_founders_removed = true;
        }
    }

    /// [`Self::members_of`] the first shard.
    pub(crate) fn newest_members(&self) -> Option<&Members> {
        self.members_of(SHARD)
    }

    /// [`Self::core_of`] the first shard.
    pub(crate) fn core_members(&self) -> BTreeSet<Place> {
        self.core_of(SHARD)
    }

    /// Whether all voters are up and use this membership, no member's disk is lost, and no change is in
    /// progress.
    pub(crate) fn may_lose_disk(&self, members: &Members) -> bool {
        let settled = |id: ReplicaId| {
            self.replica(usize::from(id.0))
                .is_some_and(|replica| replica.members().number == members.number && !replica.is_changing())
        };
        members.quorums().tolerated() > 0
            && members.voters().all(settled)
            && self.lost.iter().all(|place| members.get(id_of(place)).is_none())
    }

    /// Loses the disk of any voter, including the primary.
    fn lose_disk(&mut self, members: &Members) {
        let voters: Vec<Place> = members.voters().map(|id| usize::from(id.0)).collect();
        let place = *self.random.pick(&voters);
        self.crash(place, true);
        self.lost.lose(place);
    }

    /// A replica that has never been a member.
    fn spare(&self, members: &Members) -> Option<ReplicaId> {
        let joining = usize::from(self.drawn.shape.replicas)..self.replicas();
        joining.map(id_of).find(|id| *id > members.highest)
    }

    fn some_change(&mut self, members: &Members, least_voters: usize) -> Option<Change> {
        let spare = self.spare(members);
        let address = Vec::new();
        let lost = self.lost.iter().map(id_of).find(|id| members.is_voter(*id));
        if let Some(lost) = lost {
            return Some(match spare {
                Some(id) => Change::Replace { lost, id, address },
                None => Change::Remove { id: lost },
            });
        }
        let waiting: Vec<ReplicaId> =
            members.list().iter().filter(|one| one.role != Role::Voter).map(|one| one.id).collect();
        match self.random.below(3) {
            0 => spare.map(|id| Change::Standby { id, address }),
            1 => (!waiting.is_empty()).then(|| Change::Promote { id: *self.random.pick(&waiting) }),
            // A non-voter can always be removed.
            _ => {
                let enough = members.voters().count() > least_voters;
                let may_go = if enough { members.ids().collect() } else { waiting };
                (!may_go.is_empty()).then(|| Change::Remove { id: *self.random.pick(&may_go) })
            }
        }
    }

    pub(crate) fn ask_for(&mut self, change: &Change, members: &Members, primary: Place) {
        let pool = Pool::new(&[Class { size: 256, count: 1 }]);
        let mut payload = pool.draft(256).expect("its only buffer");
        payload.extend(&change.encode()).expect("a change is short");
        let header = FrameHeader::new(Command::Reconfigure, CLUSTER, SHARD);
        let mut frame = Frame { header, payload: Some(payload.seal()) };
        frame.header.op = u64::from(members.number).into();
        let to = Address::Replica { shard: SHARD, replica: id_of(primary) };
        let id = self.links.as_ref().map(|links| links.operator_id(Operator::Membership));
        frame.seal(id.map_or(OPERATOR, Address::Edge), to, 1, self.events);
        let bytes = [frame.header.as_bytes(), frame.body()].concat();
        let via = self.some_edge();
        self.send(via, to, Command::Reconfigure, bytes.into());
    }
}

/// The id of the replica in a process of a run without a directory.
pub(crate) fn id_of(place: Place) -> ReplicaId {
    ReplicaId(u16::try_from(place).expect("few replicas"))
}

//! The configuration of a shard: its members, their roles, the quorums and the config number.
//!
//! Invariant: a replica acts on the configuration in its durable superblock (H57). Every frame and
//! entry carries the config number.
//!
//! Voters take part in quorums; standbys only receive the log. The order of the list matters: the
//! primary of view v is voter v mod n.

use alloc::vec::Vec;
use core::num::NonZeroU64;

use super::lineage::HistoryId;
use super::quorum::Quorums;
use crate::errors::ErrorCode;
use crate::types::ReplicaId;
use crate::wire::codec::{Malformed, Reader};

/// Maximum number of members: seven voters and a standby.
pub const MEMBERS_MAX: usize = 8;
/// Maximum length of a member's address, in bytes.
pub const ADDRESS_MAX: usize = 64;

/// A member's role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Role {
    /// Acknowledges entries, votes in view changes and can be primary.
    Voter = 1,
    /// Receives the log but counts toward no quorum.
    Standby = 2,
    /// A standby that replaces a lost voter. The primary promotes it as soon as it has caught up.
    Successor = 3,
}

/// The highest config number. No shard sees this many changes, so a higher one is corrupt or
/// forged.
const NUMBER_MAX: u32 = u32::MAX / 2;

/// A random id that distinguishes data files formatted to join under the same replica id. It is
/// generated when the replica first starts.
pub type DiskId = NonZeroU64;

/// The encoded role of a promoted voter. Its disk id follows its address.
const VOTER_ON_DISK: u8 = 4;

/// One replica of the shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub id: ReplicaId,
    pub role: Role,
    /// The member's network address, opaque to the protocol. Empty if it is configured elsewhere.
    pub address: Vec<u8>,
    /// For a promoted voter, the disk that owns the vote. Another disk under the same replica id
    /// may lack acknowledged entries (H23).
    pub disk: Option<DiskId>,
}

/// A membership change. It adds or removes at most one voter, so that old and new quorums
/// intersect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Adds a standby.
    Standby { id: ReplicaId, address: Vec<u8> },
    /// Makes a standby that has caught up a voter.
    Promote { id: ReplicaId },
    /// Removes a replica permanently.
    Remove { id: ReplicaId },
    /// Removes `lost`, whose disk is gone, and adds a [successor](Role::Successor), which becomes a
    /// voter once it has caught up.
    Replace { lost: ReplicaId, id: ReplicaId, address: Vec<u8> },
}

/// One configuration of a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Members {
    /// The config number: 0 after `format`, incremented by each change.
    pub number: u32,
    /// The highest id ever assigned. Ids are never reused.
    pub highest: ReplicaId,
    quorums: Quorums,
    list: Vec<Member>,
    /// The log that these members share. Only a superblock stores it, apart from the encoded members.
    pub(crate) history: Option<HistoryId>,
    /// In a superblock without members: the file is that of a mirror.
    pub(crate) is_mirror: bool,
}

impl Members {
    /// The configuration of a new shard, with voters 0 to n-1. `None` if the quorums are not safe.
    #[must_use]
    pub fn first(replicas: u8, replication_quorum: u8) -> Option<Self> {
        let quorums = Quorums::of(replicas, replication_quorum)?;
        let voter = |id| Member { id: ReplicaId(id), role: Role::Voter, address: Vec::new(), disk: None };
        let list = (0..u16::from(replicas)).map(voter).collect();
        Some(Self {
            number: 0,
            highest: ReplicaId(u16::from(replicas) - 1),
            quorums,
            list,
            history: None,
            is_mirror: false,
        })
    }

    /// The configuration after a fork: one voter, and successors with the following ids.
    pub(crate) fn forked(first: ReplicaId, replicas: u8, number: u32) -> Self {
        let role = |id| if id == first.0 { Role::Voter } else { Role::Successor };
        let member = |id| Member { id: ReplicaId(id), role: role(id), address: Vec::new(), disk: None };
        let highest = first.0 + u16::from(replicas) - 1;
        let (quorums, list) = (Quorums::of(1, 1).expect("safe"), (first.0..=highest).map(member).collect());
        Self { number, highest: ReplicaId(highest), quorums, list, history: None, is_mirror: false }
    }

    /// The next configuration, with these voters in place of all members.
    pub(crate) fn handed_to(&self, ids: &[ReplicaId]) -> Option<Self> {
        let mut next = Self::first(ids.len() as u8, ids.len() as u8 / 2 + 1)?;
        next.list.iter_mut().zip(ids).for_each(|(member, id)| member.id = *id);
        Some(Self { number: self.number + 1, highest: next.ids().fold(self.highest, Ord::max), ..next })
    }

    /// Whether `next` is newer, and has none of these members.
    pub(crate) fn hands_over_to(&self, next: &Self) -> bool {
        next.number > self.number && !self.is_unknown() && self.ids().all(|id| next.get(id).is_none())
    }

    /// The next configuration, with the same members.
    pub(crate) fn renewed(&self) -> Self {
        Self { number: self.number + 1, ..self.clone() }
    }

    /// The empty configuration of a replica that was formatted to join a shard. It learns the real
    /// one from its peers.
    #[must_use]
    pub fn unknown() -> Self {
        let quorums = Quorums { replicas: 0, replication: 0, view_change: 0, nack: 0 };
        Self { number: 0, highest: ReplicaId(0), quorums, list: Vec::new(), history: None, is_mirror: false }
    }

    /// Whether this is from the superblock of a mirror.
    #[must_use]
    pub fn is_mirror(&self) -> bool {
        self.is_mirror
    }

    /// Whether this is [`Self::unknown`].
    #[must_use]
    pub fn is_unknown(&self) -> bool {
        self.list.is_empty()
    }

    #[must_use]
    pub fn quorums(&self) -> Quorums {
        self.quorums
    }

    #[must_use]
    pub fn list(&self) -> &[Member] {
        &self.list
    }

    pub fn ids(&self) -> impl Iterator<Item = ReplicaId> + '_ {
        self.list.iter().map(|member| member.id)
    }

    pub fn voters(&self) -> impl Iterator<Item = ReplicaId> + '_ {
        self.list.iter().filter(|member| member.role == Role::Voter).map(|member| member.id)
    }

    #[must_use]
    pub fn get(&self, id: ReplicaId) -> Option<&Member> {
        self.list.iter().find(|member| member.id == id)
    }

    #[must_use]
    pub fn is_voter(&self, id: ReplicaId) -> bool {
        self.get(id).is_some_and(|member| member.role == Role::Voter)
    }

    /// Returns the configuration after `change`, ordered so that `leader` stays primary of `view`
    /// if it is still a voter.
    ///
    /// Fails if the change names an unsuitable or already used id, exceeds [`MEMBERS_MAX`], or
    /// leaves no safe quorums.
    pub fn after(&self, change: &Change, leader: ReplicaId, view: u64) -> Result<Self, ErrorCode> {
        let mut next = self.clone();
        next.number += 1;
        match change {
            Change::Standby { id, address } => next.admit(*id, Role::Standby, address)?,
            Change::Promote { id } => {
                let found =
                    next.list.iter_mut().find(|member| member.id == *id && member.role != Role::Voter);
                found.ok_or(ErrorCode::ReplicaNotStandby)?.role = Role::Voter;
            }
            Change::Remove { id } => next.dismiss(*id)?,
            Change::Replace { lost, id, address } => {
                if !self.is_voter(*lost) {
                    return Err(ErrorCode::ReplicaUnknown);
                }
                next.dismiss(*lost)?;
                next.admit(*id, Role::Successor, address)?;
            }
        }
        if next.list.len() > MEMBERS_MAX {
            return Err(ErrorCode::TooManyReplicas);
        }
        next.quorums = self.quorums_for(&next).ok_or(ErrorCode::QuorumsUnsafe)?;
        next.keep_leader(leader, view);
        Ok(next)
    }

    /// For a change that removes a voter, whether every replication quorum contains, without that voter, a
    /// replication quorum of `next` that is also a majority.
    pub(crate) fn covers(&self, next: &Self) -> bool {
        let Quorums { replicas, replication, .. } = next.quorums;
        self.quorums.replication > replication && replication > replicas / 2
    }

    /// Records the disk that owns this voter's vote.
    pub(crate) fn bind(&mut self, id: ReplicaId, disk: Option<DiskId>) {
        self.list.iter_mut().filter(|member| member.id == id).for_each(|member| member.disk = disk);
    }

    fn admit(&mut self, id: ReplicaId, role: Role, address: &[u8]) -> Result<(), ErrorCode> {
        if id <= self.highest {
            return Err(ErrorCode::ReplicaIdUsed);
        }
        self.highest = id;
        self.list.push(Member { id, role, address: address.to_vec(), disk: None });
        Ok(())
    }

    fn dismiss(&mut self, id: ReplicaId) -> Result<(), ErrorCode> {
        let at = self.list.iter().position(|member| member.id == id).ok_or(ErrorCode::ReplicaUnknown)?;
        self.list.remove(at);
        Ok(())
    }

    /// The smallest quorums that are safe among the voters of `next` and also intersect the current
    /// ones (H57). Ties go to the larger replication quorum.
    fn quorums_for(&self, next: &Self) -> Option<Quorums> {
        let voters = u8::try_from(next.voters().count()).ok()?;
        let ours = self.voters().count();
        let common = self.voters().filter(|id| next.is_voter(*id)).count();
        if (ours, ours) == (common, usize::from(voters)) {
            // An earlier change of voters may have forced both quorums above a majority. A change
            // that keeps the voters shrinks them again.
            let (Quorums { replication, view_change, .. }, majority) = (self.quorums, voters / 2 + 1);
            let is_costly = replication == view_change && replication > majority;
            return if is_costly {
                Quorums::flexible(voters, majority, majority)
            } else {
                Some(self.quorums)
            };
        }
        let intersect = |mine: u8, theirs: u8| {
            // The minimum number of voters in each quorum that belong to both configurations.
            let (mine, theirs) = (usize::from(mine), usize::from(theirs));
            let mine = mine.saturating_sub(ours - common);
            let theirs = theirs.saturating_sub(usize::from(voters) - common);
            mine + theirs > common
        };
        let safe = |next: &Quorums| {
            intersect(self.quorums.replication, next.view_change)
                && intersect(self.quorums.view_change, next.replication)
                && intersect(self.quorums.view_change, next.view_change)
        };
        let all = (1..=voters).flat_map(|votes| (1..=voters).map(move |copies| (copies, votes)));
        let all = all.filter_map(|(copies, votes)| Quorums::flexible(voters, copies, votes)).filter(safe);
        all.min_by_key(|one| (one.replication.max(one.view_change), voters - one.replication))
    }

    /// Rotates the list until `leader` is the primary of `view`, so that a change needs no view
    /// change.
    fn keep_leader(&mut self, leader: ReplicaId, view: u64) {
        for _ in 0..self.list.len() {
            if !self.is_voter(leader) || self.primary_of(view) == leader {
                return;
            }
            self.list.rotate_left(1);
        }
    }

    /// The primary of a view.
    #[must_use]
    ///
    /// # Panics
    /// If the configuration is [unknown](Self::unknown).
    pub fn primary_of(&self, view: u64) -> ReplicaId {
        let at =
            usize::try_from(view % u64::from(self.quorums.replicas)).expect("below the number of voters");
        self.voters().nth(at).expect("the quorums match the number of voters")
    }

    /// Appends the encoded configuration to `out`.
    ///
    /// # Panics
    /// If the number of members or the length of an address does not fit in a byte.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.number.to_le_bytes());
        out.extend_from_slice(&self.highest.0.to_le_bytes());
        let count = u8::try_from(self.list.len()).expect("at most MEMBERS_MAX");
        out.extend_from_slice(&[self.quorums.replication, self.quorums.view_change, count]);
        for member in &self.list {
            out.extend_from_slice(&member.id.0.to_le_bytes());
            out.push(if member.disk.is_some() { VOTER_ON_DISK } else { member.role as u8 });
            out.push(u8::try_from(member.address.len()).expect("at most ADDRESS_MAX"));
            out.extend_from_slice(&member.address);
            out.extend(member.disk.iter().flat_map(|disk| disk.get().to_le_bytes()));
        }
    }

    /// Decodes a configuration. Duplicate ids, unsafe quorums and values out of range are
    /// malformed.
    pub fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let (number, highest) = (reader.u32()?, ReplicaId(reader.u16()?));
        let (replication, view_change, count) = (reader.u8()?, reader.u8()?, reader.u8()?);
        if usize::from(count) > MEMBERS_MAX || number > NUMBER_MAX {
            return Err(Malformed);
        }
        let list = (0..count).map(|_| Member::decode(reader)).collect::<Result<Vec<_>, _>>()?;
        let voters = list.iter().filter(|member| member.role == Role::Voter).count();
        let voters = u8::try_from(voters).map_err(|_| Malformed)?;
        if list.is_empty() && (number, highest, replication, view_change) == (0, ReplicaId(0), 0, 0) {
            return Ok(Self::unknown());
        }
        let quorums = Quorums::flexible(voters, replication, view_change).ok_or(Malformed)?;
        let twice =
            list.iter().enumerate().any(|(at, one)| list[..at].iter().any(|other| other.id == one.id));
        if twice || list.iter().any(|member| member.id > highest) {
            return Err(Malformed);
        }
        Ok(Self { number, highest, quorums, list, history: None, is_mirror: false })
    }
}

impl Member {
    fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let (id, code, len) = (ReplicaId(reader.u16()?), reader.u8()?, usize::from(reader.u8()?));
        let role = match code {
            1 | VOTER_ON_DISK => Role::Voter,
            2 => Role::Standby,
            3 => Role::Successor,
            _ => return Err(Malformed),
        };
        if len > ADDRESS_MAX {
            return Err(Malformed);
        }
        let address = reader.take(len)?.to_vec();
        let disk =
            if code == VOTER_ON_DISK { Some(DiskId::new(reader.u64()?).ok_or(Malformed)?) } else { None };
        Ok(Self { id, role, address, disk })
    }
}

impl Change {
    /// The replica that this change removes, if any.
    #[must_use]
    pub fn leaving(&self) -> Option<ReplicaId> {
        match self {
            Self::Remove { id } => Some(*id),
            Self::Replace { lost, .. } => Some(*lost),
            Self::Standby { .. } | Self::Promote { .. } => None,
        }
    }

    /// Encodes the change as the payload of a `reconfigure` frame.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let (kind, id, lost, address): (u8, _, _, &[u8]) = match self {
            Self::Standby { id, address } => (1, *id, ReplicaId(0), address),
            Self::Promote { id } => (2, *id, ReplicaId(0), &[]),
            Self::Remove { id } => (3, *id, ReplicaId(0), &[]),
            Self::Replace { lost, id, address } => (4, *id, *lost, address),
        };
        let mut out = Vec::with_capacity(6 + address.len());
        out.push(kind);
        out.extend_from_slice(&id.0.to_le_bytes());
        out.extend_from_slice(&lost.0.to_le_bytes());
        out.push(u8::try_from(address.len()).expect("at most ADDRESS_MAX"));
        out.extend_from_slice(address);
        out
    }

    /// Decodes what [`Self::encode`] wrote.
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new(bytes);
        let (kind, id, lost) = (reader.u8()?, ReplicaId(reader.u16()?), ReplicaId(reader.u16()?));
        let address = reader.short()?.to_vec();
        reader.finish()?;
        if address.len() > ADDRESS_MAX {
            return Err(Malformed);
        }
        let change = match kind {
            1 => Self::Standby { id, address },
            2 => Self::Promote { id },
            3 => Self::Remove { id },
            4 => Self::Replace { lost, id, address },
            _ => return Err(Malformed),
        };
        // Unused fields must be empty, so that each change has exactly one encoding.
        if change.encode() == bytes { Ok(change) } else { Err(Malformed) }
    }
}

/// A value per member. Reads for a non-member return nothing and writes are ignored (I29).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ByMember<T>(Vec<(ReplicaId, T)>);

impl<T: Clone> ByMember<T> {
    pub(crate) fn new(members: impl Iterator<Item = ReplicaId>, value: &T) -> Self {
        Self(members.map(|id| (id, value.clone())).collect())
    }

    pub(crate) fn get(&self, id: ReplicaId) -> Option<&T> {
        self.0.iter().find(|(of, _)| *of == id).map(|(_, value)| value)
    }

    pub(crate) fn get_mut(&mut self, id: ReplicaId) -> Option<&mut T> {
        self.0.iter_mut().find(|(of, _)| *of == id).map(|(_, value)| value)
    }

    pub(crate) fn set(&mut self, id: ReplicaId, value: T) {
        if let Some(old) = self.get_mut(id) {
            *old = value;
        }
    }

    /// Switches to a new set of members. Remaining members keep their values and new ones get the
    /// default.
    pub(crate) fn reshape(&mut self, members: impl Iterator<Item = ReplicaId>)
    where
        T: Default,
    {
        self.0 = members.map(|id| (id, self.get(id).cloned().unwrap_or_default())).collect();
    }

    pub(crate) fn fill(&mut self, value: &T) {
        self.0.iter_mut().for_each(|(_, old)| old.clone_from(value));
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &T> {
        self.0.iter().map(|(_, value)| value)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (ReplicaId, &T)> {
        self.0.iter().map(|(id, value)| (*id, value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_round_trip_and_other_bytes_are_rejected() {
        let mut members = Members::first(3, 2).unwrap();
        members.list[1].address = b"127.0.0.1:4001".to_vec();
        members.bind(ReplicaId(2), DiskId::new(77));
        let mut bytes = Vec::new();
        members.encode(&mut bytes);
        assert_eq!(Members::decode(&mut Reader::new(&bytes)), Ok(members.clone()));
        assert!(bytes.ends_with(&[2, 0, 4, 0, 77, 0, 0, 0, 0, 0, 0, 0]), "see docs/reference/wire-format.md");
        for len in 0..bytes.len() {
            assert_eq!(Members::decode(&mut Reader::new(&bytes[..len])), Err(Malformed));
        }
        members.list[1].id = ReplicaId(0);
        bytes.clear();
        members.encode(&mut bytes);
        assert_eq!(Members::decode(&mut Reader::new(&bytes)), Err(Malformed), "an id twice");
        bytes.clear();
        Members { number: u32::MAX, ..Members::first(3, 2).unwrap() }.encode(&mut bytes);
        assert_eq!(
            Members::decode(&mut Reader::new(&bytes)),
            Err(Malformed),
            "a config number that cannot be incremented"
        );
    }

    /// All subsets of the given size.
    fn subsets(of: &[ReplicaId], size: u8) -> Vec<Vec<ReplicaId>> {
        let sets = (0..1_u32 << of.len()).filter(|set| set.count_ones() == u32::from(size));
        sets.map(|set| (0..of.len()).filter(|at| set >> at & 1 == 1).map(|at| of[at]).collect()).collect()
    }

    fn quorums_intersect(a: &Members, b: &Members) -> bool {
        let (ours, theirs): (Vec<_>, Vec<_>) = (a.voters().collect(), b.voters().collect());
        let pairs = [
            (a.quorums.replication, b.quorums.view_change),
            (a.quorums.view_change, b.quorums.replication),
            (a.quorums.view_change, b.quorums.view_change),
        ];
        pairs.iter().all(|(mine, other)| {
            subsets(&ours, *mine)
                .iter()
                .all(|one| subsets(&theirs, *other).iter().all(|two| one.iter().any(|id| two.contains(id))))
        })
    }

    #[test]
    fn h57_all_quorums_before_and_after_a_change_share_a_voter() {
        for replicas in 1..=7 {
            for quorum in 1..=replicas {
                let Some(members) = Members::first(replicas, quorum) else { continue };
                let (one, new) = (ReplicaId(0), ReplicaId(u16::from(replicas)));
                let standby = Change::Standby { id: new, address: Vec::new() };
                let with_standby = members.after(&standby, one, 0).unwrap();
                assert_eq!(with_standby.quorums, members.quorums, "a standby counts for nothing");
                let changes = [
                    (&with_standby, Change::Promote { id: new }),
                    (&members, Change::Remove { id: one }),
                    (&members, Change::Replace { lost: one, id: new, address: Vec::new() }),
                ];
                for (before, change) in changes {
                    if let Ok(after) = before.after(&change, ReplicaId(1), 1) {
                        assert!(quorums_intersect(before, &after), "{before:?} {change:?} {after:?}");
                        assert_eq!(after.number, before.number + 1);
                    }
                }
            }
        }
    }

    #[test]
    fn h57_majorities_stay_majorities() {
        let mut members = Members::first(1, 1).unwrap();
        for voters in 2..=7 {
            let id = ReplicaId(u16::from(voters) - 1);
            members = members.after(&Change::Standby { id, address: Vec::new() }, ReplicaId(0), 0).unwrap();
            members = members.after(&Change::Promote { id }, ReplicaId(0), 0).unwrap();
            assert_eq!(Some(members.quorums), Quorums::majority(voters));
        }
        for voters in (1..=6).rev() {
            let id = members.voters().last().unwrap();
            members = members.after(&Change::Remove { id }, ReplicaId(0), 0).unwrap();
            assert_eq!(Some(members.quorums), Quorums::majority(voters));
        }
    }

    #[test]
    fn h57_a_change_keeps_its_primary_and_never_reuses_an_id() {
        let three = Members::first(3, 2).unwrap();
        for view in 0..12 {
            let leader = three.primary_of(view);
            let lost = three.primary_of(view + 1);
            let replace = Change::Replace { lost, id: ReplicaId(3), address: Vec::new() };
            let two = three.after(&replace, leader, view).unwrap();
            assert_eq!((two.primary_of(view), two.voters().count()), (leader, 2));
            let again = two.after(&Change::Promote { id: ReplicaId(3) }, leader, view).unwrap();
            assert_eq!((again.primary_of(view), again.voters().count()), (leader, 3));
            let old = Change::Standby { id: lost, address: Vec::new() };
            assert_eq!(again.after(&old, leader, view), Err(ErrorCode::ReplicaIdUsed));
            assert_eq!(
                again.after(&Change::Remove { id: lost }, leader, view),
                Err(ErrorCode::ReplicaUnknown)
            );
        }
    }

    /// Covers every shard size, including even ones and those with standbys.
    #[test]
    fn h57_no_change_deposes_a_remaining_primary() {
        for replicas in 2..=7 {
            let first = Members::first(replicas, replicas / 2 + 1).unwrap();
            for view in 0..3 * u64::from(replicas) {
                let leader = first.primary_of(view);
                let id = ReplicaId(u16::from(replicas));
                let standby = Change::Standby { id, address: Vec::new() };
                let more = first.after(&standby, leader, view).unwrap();
                assert_eq!(more.primary_of(view), leader);
                for leaving in first.ids().filter(|id| *id != leader) {
                    let fewer = more.after(&Change::Remove { id: leaving }, leader, view).unwrap();
                    assert_eq!(fewer.primary_of(view), leader, "{leaving:?} of {replicas} left view {view}");
                }
            }
        }
    }

    #[test]
    fn changes_round_trip() {
        let (id, lost, address) = (ReplicaId(3), ReplicaId(1), b"127.0.0.1:4004".to_vec());
        let all = [
            Change::Standby { id, address: address.clone() },
            Change::Promote { id },
            Change::Remove { id },
            Change::Replace { lost, id, address },
        ];
        for change in all {
            assert_eq!(Change::decode(&change.encode()), Ok(change));
        }
        assert_eq!(Change::decode(&[5, 0, 0, 0, 0, 0]), Err(Malformed));
        let promoted_with_an_address = [2, 1, 0, 0, 0, 1, b'x'];
        assert_eq!(Change::decode(&promoted_with_an_address), Err(Malformed));
    }

    #[test]
    fn voters_lead_in_turn() {
        let members = Members::first(3, 2).unwrap();
        let leaders: Vec<u16> = (0..5).map(|view| members.primary_of(view).0).collect();
        assert_eq!(leaders, [0, 1, 2, 0, 1]);
    }
}

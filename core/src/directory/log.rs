//! A node's copy of the directory's log: each change with a 32-bit length before it.
//!
//! Invariant: all copies with the same number of compactions are prefixes of the same bytes, so any node can continue
//! another's copy from its length.

use alloc::sync::Arc;
use alloc::vec::Vec;

use super::codec::Field as _;
use super::regions::RegionChange;
use super::splits::SplitChange;
use super::state::{Change, Directory, NodeId};
use super::upgraded::{Trailing, UPGRADED_RELEASE};
use crate::types::{ReplicaId, ShardId};
use crate::wire::codec::{Malformed, Put as _, Reader};

type Dropped = (NodeId, (ShardId, ReplicaId));

#[derive(Clone, Debug, Default)]
pub struct DirectoryLog {
    /// The last change may be incomplete.
    bytes: Vec<u8>,
    /// The length of the changes that have been applied.
    applied: usize,
    directory: Arc<Directory>,
    /// Every replica that the directory has forgotten, with its node.
    dropped: Vec<Dropped>,
    is_stuck: bool,
    compactions: u64,
    /// The version that the first entry makes, less one.
    skipped: u64,
}

impl DirectoryLog {
    /// Reads what [`Self::bytes`] returned.
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut log = Self::default();
        log.extend(0, bytes);
        if log.applied == log.bytes.len() { Ok(log) } else { Err(Malformed) }
    }

    /// The complete changes.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes[..self.applied]
    }

    /// The log for an operator's program of this shard release. Version 0.1.2 cannot read an upgraded log, and gets a
    /// snapshot without the part that it does not know. A node must not get that snapshot: no other copy continues it.
    #[doc(hidden)]
    #[must_use]
    pub fn bytes_for_operator(&self, release: u32) -> Vec<u8> {
        if release >= UPGRADED_RELEASE || !self.directory.is_upgraded() {
            return self.bytes().to_vec();
        }

        let mut abridged = self.clone();
        abridged.bytes.truncate(self.applied);
        Arc::make_mut(&mut abridged.directory).upgraded = Trailing::default();
        abridged.compact(&[]);
        abridged.bytes
    }

    #[must_use]
    pub fn directory(&self) -> &Arc<Directory> {
        &self.directory
    }

    /// Whether the next change is one that this binary cannot apply, probably that of a newer release.
    #[must_use]
    pub fn is_stuck(&self) -> bool {
        self.is_stuck
    }

    /// How often it has been replaced by a snapshot.
    #[must_use]
    pub fn compactions(&self) -> u64 {
        self.compactions
    }

    /// Whether the changes take more than `least` bytes, and more than the first entry.
    pub(super) fn is_worth_compacting(&self, least: usize) -> bool {
        Reader::new(self.bytes())
            .long()
            .is_ok_and(|first| self.applied - first.len() > least.max(first.len()))
    }

    /// The offset at which the next bytes are wanted.
    pub(super) fn end(&self) -> u64 {
        self.bytes.len() as u64
    }

    /// The dropped replicas whose files may be left, with their nodes.
    #[doc(hidden)]
    #[must_use]
    pub fn dropped(&self) -> &[Dropped] {
        &self.dropped
    }

    /// The encoded change that made this version, unless it has been compacted.
    pub(super) fn entry(&self, version: u64) -> Option<&[u8]> {
        let mut reader = Reader::new(self.bytes());
        core::iter::from_fn(|| reader.long().ok()).nth(
            usize::try_from(
                version.checked_sub(self.skipped + 1).filter(|at| *at > 0 || self.compactions == 0)?,
            )
            .ok()?,
        )
    }

    /// Adds the committed change that makes `version`, if that is the next one.
    pub fn append(&mut self, version: u64, entry: &[u8]) {
        if version == self.directory.version + 1 && !self.is_stuck {
            self.bytes.truncate(self.applied);
            self.bytes.put_long(entry).expect("a Vec is never full");
            self.apply();
        }
    }

    /// Adds bytes of another copy, if they continue this one.
    pub(super) fn extend(&mut self, offset: u64, bytes: &[u8]) {
        if offset == self.end() {
            self.bytes.extend_from_slice(bytes);
            self.apply();
        }
    }

    fn apply(&mut self) {
        while let Some(entry) =
            Reader::new(&self.bytes[self.applied..]).long().ok().filter(|_| !self.is_stuck)
        {
            let directory = Arc::make_mut(&mut self.directory);
            let Ok((dropped, change)) =
                Change::decode(entry).and_then(|change| Ok((apply(directory, &change)?, change)))
            else {
                // The failed change may have been applied in part.
                *self = Self {
                    is_stuck: true,
                    bytes: self.bytes.clone(),
                    ..Self::decode(self.bytes()).expect("applied")
                };
                return;
            };
            self.dropped.extend(dropped);
            self.applied += 4 + entry.len();
            match change {
                Change::Compact { nodes } => self.compact(&nodes),
                Change::Snapshot { compactions, dropped, .. } => {
                    (self.compactions, self.skipped, self.dropped) =
                        (compactions, self.directory.version - 1, dropped);
                }
                _ => {}
            }
        }
    }

    /// Replaces the applied changes with a snapshot, which is then applied as on any other node.
    fn compact(&mut self, nodes: &[NodeId]) {
        let Self { bytes, applied, directory, mut dropped, compactions, .. } = core::mem::take(self);
        dropped.retain(|(node, _)| !nodes.contains(node));
        let snapshot = Change::Snapshot {
            state: directory.to_bytes(),
            compactions: compactions.saturating_add(1),
            dropped,
        };
        self.bytes.put_long(&snapshot.encode()).expect("a Vec is never full");
        self.bytes.extend_from_slice(&bytes[applied..]);
    }
}

/// Applies a change, and returns the replicas that it drops.
fn apply(directory: &mut Directory, change: &Change) -> Result<Vec<Dropped>, Malformed> {
    let drops = |shard: ShardId, id: ReplicaId| match *change {
        Change::Drop { shard: of, replica }
        | Change::Region { change: RegionChange::Mirror { shard: of, replaces: Some(replica), .. } } => {
            (of, replica) == (shard, id)
        }
        Change::RemoveShard { shard: of } => of == shard,
        Change::Split { change: SplitChange::End } => !directory.shards.contains_key(&shard),
        _ => false,
    };
    let all = directory
        .hosted_shards()
        .flat_map(|shard| directory.placed(shard).map(|placed| (placed.node, (shard.id, placed.id))));
    let dropped = all.filter(|(_, (shard, id))| drops(*shard, *id)).collect();
    directory.apply(change).map(|()| dropped)
}

#[cfg(test)]
mod tests {
    use super::super::testing::founding;
    use super::*;

    fn log_with_a_move() -> DirectoryLog {
        let (shard, replica, mut log) = (ShardId(1), ReplicaId(0), DirectoryLog::default());
        let found = founding(&["", "", "", ""], 1).change().unwrap();
        for change in [found, Change::Move { shard, replica, to: NodeId(3) }, Change::Drop { shard, replica }]
        {
            log.append(log.directory().version + 1, &change.encode());
        }
        log
    }

    #[test]
    fn a_copy_made_in_pieces_of_any_size_is_the_same() {
        let log = log_with_a_move();
        assert_eq!(
            (log.directory().version, log.dropped()),
            (3, &[(NodeId(0), (ShardId(1), ReplicaId(0)))][..])
        );
        for size in [1, 7, 4096] {
            let mut copy = DirectoryLog::default();
            for (at, piece) in log.bytes().chunks(size).enumerate() {
                copy.extend((at * size) as u64, piece);
                copy.extend((at * size) as u64, piece);
            }
            assert_eq!(
                (copy.bytes(), copy.directory(), copy.dropped()),
                (log.bytes(), log.directory(), log.dropped())
            );
        }
        assert!(DirectoryLog::decode(&log.bytes()[..log.bytes().len() - 1]).is_err());
    }

    #[test]
    fn an_older_operator_gets_the_current_directory_without_its_upgraded_part() {
        let mut log = log_with_a_move();
        log.append(4, &Change::Extend.encode());
        assert_eq!(log.bytes_for_operator(0), log.bytes());

        let mut expected = Directory::clone(log.directory());
        expected.version = 5;
        log.append(5, &Change::Upgrade { release: UPGRADED_RELEASE }.encode());
        assert_eq!(log.bytes_for_operator(UPGRADED_RELEASE), log.bytes());

        let abridged = DirectoryLog::decode(&log.bytes_for_operator(0)).unwrap();
        assert_eq!(**abridged.directory(), expected);
        assert_eq!(abridged.dropped(), log.dropped());
        assert!(!abridged.directory().supersedes(log.directory()));
    }

    #[test]
    fn h60_nothing_is_applied_after_a_change_that_this_binary_cannot_apply() {
        let again = Change::Move { shard: ShardId(1), replica: ReplicaId(1), to: NodeId(3) };
        for entry in [alloc::vec![200], again.encode()] {
            let mut log = log_with_a_move();
            let before = log.directory().clone();
            log.append(4, &entry);
            log.append(4, &Change::Complete.encode());
            assert_eq!((log.is_stuck(), log.directory()), (true, &before));
        }
    }
}

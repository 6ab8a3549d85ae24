//! Conversion of a backup into a data file of a new cluster, as done by `restore`.
//!
//! Invariant: the data is preserved, and nothing from the old cluster is valid in the new one.
//! Rooms, chains, ops and sequences continue. The cluster id changes in the superblock, every
//! sector and every log entry, so neither cluster accepts the other's frames, blocks or files. All
//! replicas restored from one backup have the same checkpoint and log, and treat the whole log as
//! committed.

use alloc::vec;
use alloc::vec::Vec;
use core::fmt;

use zerocopy::{FromBytes, IntoBytes};

use crate::chat::forest_shape;
use crate::shard::SUFFIX_MAX;
use crate::shard::lineage::HistoryId;
use crate::shard::membership::Members;
use crate::store::forest::tail::{GetBlock, Made, with_tail};
use crate::store::layout::SECTOR;
use crate::store::sealing::{Envelope, Sealer};
use crate::store::sector::{self, Stamp, Zone, sectors_for};
use crate::store::superblock::{CheckpointRef, ShardConfig, Superblock};
use crate::types::{ClusterId, ReplicaId};
use crate::wire::codec::Malformed;
use crate::wire::entry::{Digest, ENTRY_HEADER, EntryHeader};
use crate::wire::rules::Rules;

/// Why a backup cannot be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refused {
    /// The new cluster id equals the old one.
    SameCluster,
    /// The shard has no such member.
    NoMember,
    /// The member is not a voter.
    NoVoter,
    /// The backup was taken during a state transfer, when the checkpoint was unusable.
    Transferring,
    /// The checkpoint is unreadable or invalid.
    Checkpoint,
    /// An entry is invalid or is not the next one in the log.
    Entry { expected: u64 },
}

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SameCluster => write!(f, "expected a new cluster id, found the backup's own"),
            Self::NoMember => write!(f, "expected the id of a member of the shard"),
            Self::NoVoter => write!(
                f,
                "expected the id of a voter, found a standby: create its file with `format --standby` for the new cluster"
            ),
            Self::Transferring => write!(f, "the backup was taken during a state transfer"),
            Self::Checkpoint => write!(f, "the backup's checkpoint is unreadable"),
            Self::Entry { expected } => write!(f, "expected the entry of op {expected} in the log"),
        }
    }
}

impl core::error::Error for Refused {}

/// Gives a backup's shard the voters `members` in place of its own. Their config number exceeds any in the backup's log,
/// so that executing that log does not bring the old members back.
#[doc(hidden)]
pub fn replace_members(backup: &mut Superblock, mut members: Members) {
    members.number = backup.members.number + backup.config.layout.wal_slots + 1;
    backup.members = members;
}

/// A restore in progress. Call [`Self::begin`], then [`Self::entry`] for each log entry, then
/// [`Self::finish`].
#[derive(Debug)]
pub struct Reborn {
    superblock: Superblock,
    sealing: Sealer,
    /// The header of the last entry processed, as it was in the old cluster.
    old: EntryHeader,
    /// The newest headers of the new log, in ascending order.
    headers: Vec<EntryHeader>,
}

impl Reborn {
    /// Starts restoring `replica` of the new `cluster` from the checkpoint in `old`, whose blocks
    /// `get` supplies. Also returns the blocks that replace the old ones at the same addresses.
    pub fn begin(
        old: &Superblock,
        cluster: ClusterId,
        replica: ReplicaId,
        get: &mut GetBlock<'_>,
    ) -> Result<(Self, Vec<Made>), Refused> {
        if cluster == old.config.cluster {
            return Err(Refused::SameCluster);
        }
        if old.members.get(replica).is_none() {
            return Err(Refused::NoMember);
        }
        // A standby skips bootstrap, so peers would trust that it always had its log. That is
        // unsafe if the file replaces a standby that has since become a voter (H23).
        if !old.members.is_voter(replica) {
            return Err(Refused::NoVoter);
        }
        if old.transferring {
            return Err(Refused::Transferring);
        }
        let config = ShardConfig { cluster, replica, ..old.config.clone() };
        let mut superblock = Superblock::format(config, old.members.clone());
        superblock.lineage = old.lineage.saturating_add(1);
        (superblock.view, superblock.log_view) = (old.log_view, old.log_view);
        let mut blocks = Vec::new();
        if let Some(checkpoint) = old.checkpoint.checkpoint() {
            let header = EntryHeader { cluster: cluster.0.into(), ..old.checkpoint.header };
            let mut rename = |tail: &mut [u8]| {
                let (first, _) = EntryHeader::mut_from_prefix(tail).map_err(|_| Malformed)?;
                if *first != old.checkpoint.header {
                    return Err(Malformed);
                }
                *first = header;
                Ok(())
            };
            let shape = forest_shape(&old.config.limits, &old.config.layout);
            let (renamed, made) =
                with_tail(&shape, checkpoint, get, &mut rename).map_err(|_| Refused::Checkpoint)?;
            superblock.checkpoint = CheckpointRef { header, number: renamed.number, root: renamed.root };
            blocks = made;
        }
        let headers = vec![superblock.checkpoint.header];
        Ok((Self { superblock, sealing: None, old: old.checkpoint.header, headers }, blocks))
    }

    /// Starts a file with the backup's own cluster, replica and members. No replica may run on it before it is forked,
    /// because it lacks what that replica has acknowledged since.
    pub fn unchanged(old: &Superblock) -> Result<Self, Refused> {
        if old.transferring {
            return Err(Refused::Transferring);
        }
        let mut superblock =
            Superblock { envelope: None, home: None, disk: None, view: old.log_view, ..old.clone() };
        superblock.members.is_mirror = false;

        // The backup may stand in for a shard that was split off later, whose other replicas begin at their own root.
        if old.checkpoint.number == 0 {
            superblock.checkpoint.header.shard = old.config.shard.0.into();
        }
        let headers = vec![superblock.checkpoint.header];
        Ok(Self { superblock, sealing: None, old: old.checkpoint.header, headers })
    }

    /// Makes the restored file encrypted.
    #[must_use]
    pub fn sealed(mut self, envelope: Envelope, sealing: Sealer) -> Self {
        (self.superblock.envelope, self.sealing) = (Some(envelope), sealing);
        self
    }

    /// Converts the next entry above the checkpoint. Returns its offset in the new file and the
    /// sectors to write there.
    pub fn entry(&mut self, entry: &[u8]) -> Result<(u64, Vec<u8>), Refused> {
        let newest = self.headers.last().expect("never empty").op.get();
        let refused = Refused::Entry { expected: newest + 1 };
        let (header, body) = EntryHeader::split(entry).ok_or(refused)?;
        let layout = self.superblock.config.layout;
        let fits = newest - self.superblock.checkpoint.op() < u64::from(layout.wal_slots)
            && entry.len() <= layout.entry_max();
        // A mirror takes part in no view.
        let knows_view =
            header.view.get() <= self.superblock.log_view || self.superblock.members.is_unknown();
        let follows = header.op.get() == newest + 1
            && header.parent == self.old.digest()
            && header.cluster == self.old.cluster
            && knows_view;
        if !fits || !follows {
            return Err(refused);
        }
        let parent: Digest = self.headers.last().expect("never empty").digest();
        let renamed = EntryHeader { cluster: self.superblock.config.cluster.0.into(), parent, ..header };
        let mut bytes = Vec::with_capacity(ENTRY_HEADER + body.len());
        bytes.extend_from_slice(renamed.as_bytes());
        bytes.extend_from_slice(body);
        let slot =
            u32::try_from(header.op.get() % u64::from(layout.wal_slots)).expect("a log has fewer slots");
        let offset = layout.slot_offset(slot);
        let mut image = vec![0; sectors_for(bytes.len()) * SECTOR];
        let stamp = Stamp { op: header.op.get(), view: header.view.get(), witness: 0, index: 0 };
        let place = self.superblock.config.place(Zone::Wal).under(self.sealing.as_deref());
        sector::seal(place, offset, stamp, &bytes, &mut image);
        self.old = header;
        if self.headers.len() == SUFFIX_MAX {
            self.headers.remove(0);
        }
        self.headers.push(renamed);
        Ok((offset, image))
    }

    #[must_use]
    pub fn config(&self) -> &ShardConfig {
        &self.superblock.config
    }

    /// Returns the new superblock, after all entries have been converted.
    #[must_use]
    pub fn finish(self) -> Superblock {
        let Self { mut superblock, mut headers, .. } = self;
        let head = headers.last().expect("never empty").op.get();
        (superblock.commit, superblock.witness) = (head, head);
        headers.reverse();
        // All files from one backup get the same id. A log of an older release gets one with its upgrade.
        let has_id = Rules::of(headers[0].release.get()).history_ids;
        superblock.members.history = has_id.then(|| HistoryId::of(&headers[0].digest().0));
        superblock.suffix = headers;
        superblock
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;
    use crate::shard::limits::Limits;
    use crate::store::layout::Layout;
    use crate::store::slot::{self, SlotFound};
    use crate::types::ShardId;

    const NEW: ClusterId = ClusterId(2);

    fn old() -> Superblock {
        let layout =
            Layout { wal_slots: 32, slot_sectors: 2, block_sectors: 2, blocks_max: 64, grid_step: 8 };
        let config = ShardConfig {
            cluster: ClusterId(1),
            shard: ShardId(2),
            replica: ReplicaId(1),
            pipeline: 8,
            sessions: 4,
            window: 4,
            layout,
            limits: Limits::tiny(),
        };
        let mut old = Superblock::born(config, Members::first(3, 2).unwrap());
        (old.view, old.log_view, old.lineage) = (9, 7, 4);
        old
    }

    /// A log of `count` entries after op 0.
    fn log(old: &Superblock, count: u64) -> Vec<Vec<u8>> {
        let mut before = old.config.root();
        let one = |op: u64| {
            let body = vec![op as u8; 10 * op as usize];
            let header = EntryHeader {
                parent: before.digest(),
                body: Digest::of(&body),
                view: (op / 8).into(),
                op: op.into(),
                size: ((ENTRY_HEADER + body.len()) as u32).into(),
                ..before
            };
            before = header;
            [header.as_bytes(), &body].concat()
        };
        (1..=count).map(one).collect()
    }

    fn begin(old: &Superblock) -> Result<Reborn, Refused> {
        Reborn::begin(old, NEW, ReplicaId(0), &mut |_| None).map(|(restored, _)| restored)
    }

    #[test]
    fn a_restored_log_differs_only_in_its_cluster() {
        let old = old();
        let mut restored = begin(&old).unwrap();
        let mut parent = restored.config().root().digest();
        let place = restored.config().place(Zone::Wal);
        let mut headers = Vec::new();
        for entry in log(&old, 31) {
            let (offset, image) = restored.entry(&entry).unwrap();
            let (header, body) = EntryHeader::split(&entry).unwrap();
            let mut found = Vec::new();
            let examined = slot::examine(place, &old.config.layout, offset, &image, &mut found);
            let SlotFound::Entry { header: renamed, witness: 0 } = examined else { panic!("{examined:?}") };
            assert_eq!(renamed, EntryHeader { cluster: NEW.0.into(), parent, ..header });
            assert_eq!(&found[ENTRY_HEADER..], body);
            let of_old =
                slot::examine(old.config.place(Zone::Wal), &old.config.layout, offset, &image, &mut found);
            assert_eq!(of_old, SlotFound::Faulty(None), "the old cluster does not take it");
            parent = renamed.digest();
            headers.insert(0, renamed);
        }
        let new = restored.finish();
        assert_eq!((new.config.cluster, new.config.replica), (NEW, ReplicaId(0)));
        assert_eq!((new.lineage, new.view, new.log_view, new.commit, new.incarnation), (5, 7, 7, 31, 0));
        assert_eq!(new.suffix, headers[..SUFFIX_MAX]);
        assert_eq!(Superblock::open(&new.zone()), Ok(new));
    }

    #[test]
    fn a_log_with_anything_missing_or_foreign_is_refused() {
        let old = old();
        let log = log(&old, 33);
        let refused = |order: &[usize]| {
            let mut restored = begin(&old).unwrap();
            order.iter().find_map(|at| restored.entry(&log[*at]).err())
        };
        assert_eq!(refused(&[0, 1, 2]), None);
        assert_eq!(refused(&[1]), Some(Refused::Entry { expected: 1 }));
        assert_eq!(refused(&[0, 2]), Some(Refused::Entry { expected: 2 }));
        assert_eq!(refused(&[0, 0]), Some(Refused::Entry { expected: 2 }));
        let all: Vec<usize> = (0..33).collect();
        assert_eq!(refused(&all), Some(Refused::Entry { expected: 33 }), "more than a log holds");
        for at in 0..log[3].len() {
            let mut restored = begin(&old).unwrap();
            log[..3].iter().for_each(|entry| drop(restored.entry(entry).unwrap()));
            let mut changed = log[3].clone();
            changed[at] ^= 1;
            let taken = restored.entry(&changed);
            // A changed header is detected through the next entry's parent digest.
            let next = taken.and_then(|_| restored.entry(&log[4]));
            assert!(next.is_err(), "byte {at}");
        }
        assert!(begin(&Superblock { log_view: 2, ..old.clone() }).is_ok());
        let mut restored = begin(&Superblock { log_view: 0, ..old.clone() }).unwrap();
        let taken = log[..8].iter().filter(|entry| restored.entry(entry).is_ok()).count();
        assert_eq!(taken, 7, "an entry of a view that this replica did not know");
    }

    #[test]
    fn invalid_restores_are_refused() {
        let old = old();
        let begin = |old: &Superblock, cluster, replica| {
            Reborn::begin(old, cluster, ReplicaId(replica), &mut |_| None).err()
        };
        assert_eq!(begin(&old, NEW, 2), None);
        assert_eq!(begin(&old, old.config.cluster, 0), Some(Refused::SameCluster));
        assert_eq!(begin(&old, NEW, 3), Some(Refused::NoMember));
        let transferring = Superblock { transferring: true, ..old.clone() };
        assert_eq!(begin(&transferring, NEW, 0), Some(Refused::Transferring));
        let mut other = old.clone();
        other.checkpoint.number = 1;
        other.checkpoint.header.op = old.config.layout.interval().into();
        other.checkpoint.root.address = 1;
        assert_eq!(begin(&other, NEW, 0), Some(Refused::Checkpoint), "its blocks are not there");
    }
}

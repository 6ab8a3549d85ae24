//! Tests of restore: a file made from a backup has the old file's contents but belongs to a new cluster.

use std::sync::Arc;
use std::time::Duration;

use tigerchat_core::offline::Stopped;
use tigerchat_core::restore::Reborn;
use tigerchat_core::store::grid::block::{self, BlockRef};
use tigerchat_core::store::layout::SUPERBLOCK_ZONE;
use tigerchat_core::store::sector::Zone;
use tigerchat_core::store::slot::{self, SlotFound};
use tigerchat_core::store::superblock::Superblock;
use tigerchat_core::types::{ClusterId, ReplicaId};

use crate::storage::offline::{bodies, read_from};
use crate::support::cipher::Key;
use crate::support::cluster::Cluster;

/// The payload of a block, from a file of any cluster.
fn payload(superblock: &Superblock, disk: &[u8], reference: &BlockRef) -> Option<Vec<u8>> {
    let (place, grid) = (superblock.config.place(Zone::Grid), superblock.config.layout.grid());
    let from = usize::try_from(grid.offset_of(reference.address)).unwrap();
    let mut payload = Vec::new();
    block::open(place, &grid, reference, &disk[from..from + grid.block_bytes()], &mut payload).ok()?;
    Some(payload)
}

/// With a checkpoint, and a log above it.
#[test]
fn a_restored_file_has_all_messages_under_a_new_cluster_id() {
    let mut cluster = Cluster::with_slots(3, 16).with_room();
    for number in 1..=120 {
        cluster.publish(number).expect("acknowledged");
    }
    cluster.pass(Duration::from_millis(600));
    let disk = &cluster.io[0].disk;
    let before = Stopped::read(&mut read_from(disk)).unwrap();
    let old = &before.superblock;
    assert!(old.checkpoint.number > 1 && before.executed() > old.checkpoint.op(), "{:?}", old.checkpoint);

    let mut get = |reference: &BlockRef| payload(old, disk, reference);
    let (mut restored, made) = Reborn::begin(old, ClusterId(9), ReplicaId(2), &mut get).unwrap();
    let mut new = vec![0; disk.len()];
    let (grid, place) = (old.config.layout.grid(), restored.config().place(Zone::Grid));
    let mut write = |payload: &[u8], of: &BlockRef| {
        let from = usize::try_from(grid.offset_of(of.address)).unwrap();
        block::seal(place, &grid, of, payload, &mut new[from..from + grid.block_bytes()]);
    };
    before.references().for_each(|of| write(&payload(old, disk, of).unwrap(), of));
    made.iter().for_each(|(of, payload)| write(payload, of));
    for (header, ..) in before.log() {
        let entry = before.entry(&header, None, &mut read_from(disk)).unwrap();
        let (offset, image) = restored.entry(&entry).unwrap();
        let from = usize::try_from(offset).unwrap();
        new[from..from + image.len()].copy_from_slice(&image);
    }
    let superblock = restored.finish();
    new[..SUPERBLOCK_ZONE].copy_from_slice(&superblock.zone());

    let after = Stopped::read(&mut read_from(&new)).unwrap();
    let head = before.executed();
    assert_eq!((after.executed(), after.known_commit, after.head_uncertain), (head, head, false));
    assert_eq!(bodies(&after, &new), bodies(&before, disk));
    assert_eq!(after.superblock.checkpoint.number, old.checkpoint.number);
    let output = (superblock.lineage, superblock.view, superblock.log_view, superblock.commit);
    assert_eq!(output, (old.lineage + 1, old.log_view, old.log_view, head));
    // None of it validates as the old cluster's.
    let root = &after.superblock.checkpoint.root;
    assert!(payload(&after.superblock, &new, root).is_some() && payload(old, &new, root).is_none());
}

/// If the new cluster has a key, no part of the log is written unencrypted.
#[test]
fn h42_a_file_restored_with_a_key_is_encrypted_from_the_start() {
    let mut cluster = Cluster::with_slots(3, 16);
    cluster.pass(Duration::from_millis(50));
    cluster.register();
    let disk = &cluster.io[0].disk;
    let before = Stopped::read(&mut read_from(disk)).unwrap();
    let key = Arc::new(Key::new(3));
    let (restored, made) =
        Reborn::begin(&before.superblock, ClusterId(9), ReplicaId(2), &mut |_| None).unwrap();
    let mut restored = restored.sealed(key.envelope(), Some(key.clone()));
    let (layout, place, mut entries) = (restored.config().layout, restored.config().place(Zone::Wal), 0);
    for (header, ..) in before.log() {
        let entry = before.entry(&header, None, &mut read_from(disk)).unwrap();
        let (offset, image) = restored.entry(&entry).unwrap();
        let look = |place| slot::examine(place, &layout, offset, &image, &mut Vec::new());
        assert!(matches!(look(place.under(Some(&*key))), SlotFound::Entry { .. }));
        assert_eq!(look(place), SlotFound::Faulty(None));
        entries += 1;
    }
    assert!(entries > 0 && made.is_empty());
    assert_eq!(restored.finish().envelope, Some(key.envelope()));
}

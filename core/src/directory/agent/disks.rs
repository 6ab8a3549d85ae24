//! The free space of the nodes' disks, and which replicas fit there.
//!
//! Invariant: a node gets a replica only if it keeps its whole reserve, and gives one up only below half of it. So no
//! replica moves back and forth.

use alloc::vec::Vec;

use crate::directory::codec::fields;
use crate::directory::observed::unfit;
use crate::directory::state::{Directory, NodeId};
use crate::shard::map::DIRECTORY;
use crate::types::ShardId;

/// The reserve is a tenth of the disk, up to this many bytes.
const RESERVE_MAX: u64 = 4 << 30;

/// In bytes. A disk that has not been measured has a total of zero.
#[derive(Clone, Debug, Default)]
pub(super) struct Disk {
    pub(super) free: u64,
    pub(super) total: u64,
    pub(super) files: Vec<(ShardId, u64)>,
}
fields!(Disk: free, total, files);

impl Disk {
    fn size_of(&self, shard: ShardId) -> u64 {
        self.files
            .get(self.files.partition_point(|it| it.0 < shard))
            .filter(|it| it.0 == shard)
            .map_or(0, |it| it.1)
    }
}

/// Adds the entries of [`Observed::barred`](crate::directory::Observed::barred) that these disks call for.
pub(super) fn bar_unfit(
    directory: &Directory,
    disks: &[(NodeId, &Disk)],
    barred: &mut Vec<(ShardId, NodeId)>,
) {
    let largest = |shard| disks.iter().map(|(_, disk)| disk.size_of(shard)).max().unwrap_or(0);
    let sizes = Disk {
        files: directory.data_shards().map(|it| (it.id, largest(it.id))).collect(),
        ..Disk::default()
    };
    for &(node, disk) in disks {
        let reserve = RESERVE_MAX.min(disk.total / 10);
        if disk.free < reserve / 2 {
            barred.push(unfit(DIRECTORY, node));
        }
        // Copies in progress will take more.
        let mut free = disk.free;
        for (shard, _) in directory.replicas_on(node) {
            let model = directory
                .open_split()
                .filter(|_| directory.is_copying(shard.id))
                .map_or(shard.id, |it| it.split.from);
            free = free.saturating_sub(sizes.size_of(model).saturating_sub(disk.size_of(shard.id)));
        }
        for &(shard, size) in &sizes.files {
            if free < size.saturating_add(size / 4 + reserve) {
                barred.push(unfit(shard, node));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::directory::balancer::plan;
    use crate::directory::testing::cluster;

    /// The balancer's next step, if the first three nodes have files of 400 bytes, on disks with a reserve of 1,000.
    fn next(shards: u32, free: [u64; 4]) -> alloc::string::String {
        let (directory, mut observed) = cluster(&["", "", "", ""], shards);
        let disk = |node: u16| {
            let files = directory.replicas_on(NodeId(node)).map(|(shard, _)| (shard.id, 400)).collect();
            Disk { free: free[usize::from(node)], total: 10_000, files }
        };
        let disks = [0, 1, 2, 3].map(disk);
        bar_unfit(&directory, &Vec::from_iter((0..).map(NodeId).zip(&disks)), &mut observed.barred);
        plan(&directory, &observed).next.map(|step| step.reason).unwrap_or_default()
    }

    #[test]
    fn a_replica_goes_only_where_it_leaves_the_reserve() {
        assert!(next(3, [5_000, 5_000, 5_000, 1_500]).contains("to node n3"));
        assert_eq!(next(3, [5_000, 5_000, 5_000, 1_499]), "");
    }

    #[test]
    fn a_replica_leaves_a_disk_below_half_of_its_reserve() {
        assert!(
            next(1, [5_000, 499, 5_000, 1_500]).ends_with("from node n1 to node n3: its disk is nearly full")
        );
        assert_eq!(next(1, [5_000, 500, 5_000, 1_500]), "");
    }
}

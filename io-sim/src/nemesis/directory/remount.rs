//! Nodes that start without their volumes, and get them back.
//!
//! Invariant: each shard either loses one replica, or has no quorum that could replace the missing ones.

use std::ops::RangeInclusive;
use std::time::Duration;

use tigerchat_core::directory::{Directory, DirectoryLog, NodeId};

use crate::disk::Image;
use crate::faults::cluster::REPLICAS;
use crate::faults::mix::Operation;
use crate::observe::record::{Fault, Record};
use crate::workload::notices::Notice;
use crate::world::network::Place;
use crate::world::queue::Scheduled;
use crate::world::random::{Ppm, Random};
use crate::world::{Event, World};

const MISSING_FOR: RangeInclusive<Duration> = Duration::from_millis(500)..=Duration::from_secs(4);
/// The chance that only the data files are missing, and the cached directory is left.
const KEEPS_CACHE: Ppm = 400_000;
/// The number of a connection that no link has.
const CLOSED: u32 = u32::MAX;

struct Volume {
    host: Place,
    files: Vec<VolumeFile>,
    cached: Vec<u8>,
}

struct VolumeFile {
    place: Place,
    image: Image,
    /// The number of its replica's starts so far.
    life: u64,
    must_exist: bool,
}

impl World<'_> {
    pub(crate) fn run_remount(&mut self, random: &mut Random) {
        if !self.await_redundancy() {
            return;
        }
        let hosts = self.choose_unmounted(random);
        self.announce(Notice::Begun(Operation::Remount));
        self.record(Record::Fault { fault: Fault::MissingVolume, what: format!("machines {hosts:?}") });

        self.hold_down(&hosts);
        let keeps_cache = random.chance(KEEPS_CACHE);
        let volumes = Vec::from_iter(hosts.iter().map(|host| self.unmount(*host, keeps_cache)));
        self.release(&hosts);
        self.run_for(random.duration(&MISSING_FOR));

        self.record(Record::Note("the volumes are back".into()));
        self.hold_down(&hosts);
        volumes.into_iter().for_each(|volume| self.mount(volume));
        self.release(&hosts);
        self.disturb_stage(&self.active_nodes());

        self.await_redundancy();
        self.end_operation(Operation::Remount, None);
    }

    /// All nodes, one, or two of three.
    fn choose_unmounted(&self, random: &mut Random) -> Vec<Place> {
        let nodes = self.active_nodes();
        // The first is in every configuration, so a node without data finds the directory there.
        let one = *random.pick(&nodes[1..]);
        match random.below(4) {
            0 if nodes.len() == REPLICAS => nodes[1..].into(),
            0 | 1 if self.may_be_lost(one) => vec![one],
            _ => nodes,
        }
    }

    /// Whether every directory that a node may act on forbids it to format this file again.
    fn must_exist(&self, place: Place, cached: &Directory) -> bool {
        let (shard, replica) = self.key_at(place);
        let is_recorded = |directory: &Directory| {
            let is_member = directory.shards.get(&shard).is_some_and(|it| it.replica(replica).is_some());
            is_member && directory.is_established(shard, replica)
        };

        // A node that gets another generation from a peer must still be able to take new replicas.
        let mut installed = self.cluster.machines.iter().filter(|it| it.is_installed);
        let is_one_generation = installed.all(|it| it.reached.0 == cached.position().0);
        is_one_generation && is_recorded(cached) && is_recorded(&self.cluster.seen.directory)
    }

    fn unmount(&mut self, host: Place, keeps_cache: bool) -> Volume {
        let log = DirectoryLog::decode(&self.cluster.machines[host].cached).expect("an agent has stored it");
        let save = |place: Place| {
            let process = &self.processes[place];
            let must_exist = self.must_exist(place, log.directory());
            Some(VolumeFile { place, image: process.disk.as_ref()?.image(), life: process.life, must_exist })
        };
        let files = Vec::from_iter(self.files_on(host).into_iter().filter_map(save));
        self.wipe(host);
        self.end_replays(&files);

        let machine = &mut self.cluster.machines[host];
        let cached = if keeps_cache { machine.cached.clone() } else { std::mem::take(&mut machine.cached) };
        Volume { host, files, cached }
    }

    /// Stops the replays to replicas whose shard may be founded again, because only a link tells the frames of two foundings
    /// apart. A production link admits no frame from before its receiver's restart.
    fn end_replays(&mut self, files: &[VolumeFile]) {
        for event in self.queue.events_mut() {
            if let Scheduled::Event(Event::Arrival { to, connection, .. }) = event
                && files.iter().any(|it| it.place == *to && !it.must_exist)
            {
                connection.get_or_insert(CLOSED);
            }
        }
    }

    /// The volume hides whatever its node has written meanwhile.
    fn mount(&mut self, volume: Volume) {
        self.wipe(volume.host);
        self.end_replays(&volume.files);
        self.cluster.machines[volume.host].cached = volume.cached;

        for VolumeFile { place, image, life, must_exist } in volume.files {
            let has_run = self.processes[place].life != life;
            if has_run && must_exist {
                let (shard, replica) = self.key_at(place);
                self.record(Record::FormattedAgain { node: NodeId(volume.host as u16), shard, replica });
            }

            if has_run {
                self.processes[place].disk.as_mut().expect("replicas have disks").put_back(image);
            }

            if has_run && self.is_current(place) {
                // Its peers have met its replica on another file, so they may reject this one.
                self.lost.reformat(place);
            } else {
                self.lost.put_back(place);
            }
        }
    }
}

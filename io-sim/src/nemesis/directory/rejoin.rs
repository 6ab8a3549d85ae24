//! The steps of `tigerctl region rejoin`.

use tigerchat_core::directory::commands::region::{rejoin, require_standby};
use tigerchat_core::directory::{NodeId, NodeState, RegionRequest};
use tigerchat_core::fork::reconcile::OldFile;
use tigerchat_core::shard::map::DIRECTORY;

use crate::faults::mix::Workload;
use crate::observe::record::Record;
use crate::operator::witnesses::{RegionFiles, StoredFile};
use crate::workload::restrictions::Moderation;
use crate::world::World;
use crate::world::network::Place;
use crate::world::random::{Ppm, Random};

/// The chance that the command does not reach one of the old nodes, in a run that allows it.
const MISSES_A_NODE: Ppm = 300_000;

impl World<'_> {
    pub(super) fn rejoin_region(
        &mut self,
        moderation: Option<Moderation>,
        random: &mut Random,
    ) -> Option<()> {
        let region = self.active_region().other();
        let directory = &self.cluster.seen.directory;
        let is_due = require_standby(directory, Some(region.name()))
            .and_then(|()| rejoin::is_due(directory, region.name()));
        assert_eq!(is_due, Ok(true), "`region rejoin` must accept the lost region");

        let nodes = self.nodes_in(region);
        let missed =
            (random.chance(MISSES_A_NODE) && self.may_miss_one_of(&nodes)).then(|| *random.pick(&nodes));
        if let Some(host) = missed {
            self.record(Record::Note(format!("the rejoin does not reach node {host}")));
            self.cluster.machines[host].is_out_of_reach = true;
        }

        self.repeat_lost_changes(&nodes, moderation);
        self.retry_step(|world| world.check_promoted_leaders())?;
        self.request_until_done(&region.request(RegionRequest::Rejoin))?;
        let Some(host) = missed else { return self.await_regions() };

        // That node sets its files aside, and `status` then advises `reconcile`.
        self.cluster.machines[host].is_out_of_reach = false;
        self.await_regions()?;
        self.repeat_lost_changes(&[], None);
        Some(())
    }

    /// The other nodes must be a majority. The model expects the longest old log to be read last.
    fn may_miss_one_of(&self, nodes: &[Place]) -> bool {
        let directory = &self.cluster.seen.directory;
        let listed =
            directory.nodes.values().filter(|it| directory.is_lost(it.id) && it.state != NodeState::Removed);
        2 * (nodes.len() - 1) > listed.count() && !self.cluster.setup.mix.has(Workload::Model)
    }

    fn check_promoted_leaders(&self) -> Result<(), String> {
        rejoin::require_leaders(&self.cluster.seen.directory, &self.survey(&self.nodes_within_reach()))
    }

    /// Waits as the command does, and lists the files of the `old` nodes.
    pub(crate) fn list_region_files(&mut self, old: &[Place]) -> Option<RegionFiles> {
        let region = self.active_region().other();
        let version = self.cluster.seen.directory.version;
        let stopped = self.retry_step(|world| {
            world.check_witnesses(old)?;
            let directory = &world.cluster.seen.directory;
            let survey = world.ask_listed_nodes(directory, &world.nodes_within_reach());
            let stopped = rejoin::stopped_nodes(directory, &survey, region.name(), version)?;
            world.check_promoted_leaders().map(|()| stopped)
        })?;

        let directory = self.cluster.seen.directory.clone();
        let hosts = old.iter().filter(|it| !self.cluster.machines[**it].is_out_of_reach);
        let places = hosts.flat_map(|it| self.files_on(*it)).filter(|it| self.shard_at(*it) != DIRECTORY);
        let stored = Vec::from_iter(places.map(|it| self.copy_file(it)));

        let list = |file: &StoredFile| {
            let node = directory.nodes[&NodeId(file.host as u16)].name.clone();
            let survivor = *file.assessed.as_ref().ok().filter(|_| stopped.contains(&node))?;
            Some(OldFile { node, name: file.name.clone(), shard: file.shard, survivor, is_set_aside: false })
        };

        let mut listed = Vec::new();
        for shard in rejoin::shards_to_read(&directory, &Vec::from_iter(stored.iter().map(|it| it.shard))) {
            let files = Vec::from_iter(stored.iter().filter(|it| it.shard == shard).filter_map(list));
            if let Err(refusal) = rejoin::require_old_files(&directory, shard, files.len(), false) {
                // No further node will answer, so the operator gives --partial.
                self.record(Record::Note(format!("the rejoin is partial after {refusal}")));
                rejoin::require_old_files(&directory, shard, files.len(), true)
                    .expect("--partial accepts that");
            }
            listed.extend(files);
        }
        Some(RegionFiles { stored, listed })
    }
}

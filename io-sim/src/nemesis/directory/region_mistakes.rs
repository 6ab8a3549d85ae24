//! The commands of `tigerctl region` that an operator gives at the wrong time, or while too few nodes answer.
//!
//! Invariant: the simulator knows from its own machines why each command must be refused. The run fails if one is not.

use tigerchat_core::directory::commands::region::{Promotion, rejoin};
use tigerchat_core::directory::{NodeId, NodeState};

use super::promotion::check_promotion;
use super::regions::Region;
use crate::observe::conclusions::Conclusion;
use crate::observe::record::Record;
use crate::world::World;
use crate::world::network::Place;
use crate::world::random::Random;

impl World<'_> {
    pub(crate) fn record_mistake<T>(&mut self, command: &'static str, result: Result<T, impl ToString>) {
        let refusal = result.err().map(|it| it.to_string());
        self.record(Record::Concluded(Conclusion::Mistaken { command, refusal }));
    }

    fn answering_nodes_in(&self, region: Region) -> Vec<Place> {
        self.nodes_in(region).into_iter().filter(|it| self.answering_agent(*it).is_some()).collect()
    }

    fn try_promotion(&self, promotion: Promotion<'_>, reached: &[Place]) -> Result<(), String> {
        let directory = &self.cluster.seen.directory;
        check_promotion(promotion, directory, &self.ask_listed_nodes(directory, reached))
    }

    /// Call it while the standby `new` has the mirrors of all shards.
    pub(super) fn try_early_promotions(&mut self, new: Region, random: &mut Random) {
        let promotion = Promotion { region: new.name(), is_partial: false, accepts_loss: true };
        let mut reached = self.nodes_in(new);

        let result = self.try_promotion(Promotion { accepts_loss: false, ..promotion }, &reached);
        self.record_mistake("a promotion without --accept-loss", result);

        let lone = *random.pick(&reached);
        if self.files_on(lone).into_iter().all(|it| self.is_copying(it)) {
            let result = self.try_promotion(promotion, &[lone]);
            self.record_mistake("a promotion with one mirror of each shard", result);
        }

        let old = self.answering_nodes_in(new.other());
        if !old.is_empty() {
            reached.push(*random.pick(&old));
            let is_partial = random.below(2) == 0;
            let result = self.try_promotion(Promotion { is_partial, ..promotion }, &reached);
            self.record_mistake("a promotion while a node of the active region answers", result);
        }
    }

    /// Call it after a promotion, while the regions are still apart. The operator reaches both.
    pub(super) fn try_commands_while_apart(&mut self, old: Region) {
        let directory = self.cluster.seen.directory.clone();
        let mut files = self.answering_nodes_in(old).into_iter().flat_map(|it| self.files_on(it));
        if files.any(|it| self.replica(it).is_some()) {
            let survey = self.ask_listed_nodes(&directory, &Vec::from_iter(0..self.nodes()));
            let result = rejoin::stopped_nodes(&directory, &survey, old.name(), directory.version);
            self.record_mistake("a rejoin of replicas that still run", result);
        }

        let promotion = Promotion { region: old.other().name(), is_partial: false, accepts_loss: true };
        let result = self.try_promotion(promotion, &[]);
        self.record_mistake("the rest of a promotion whose voters are gone", result);
    }

    /// Call it when the `lost` region has returned.
    pub(super) fn try_commands_on_return(&mut self, lost: Region, random: &mut Random) {
        let directory = self.cluster.seen.directory.clone();
        let running = self.answering_nodes_in(lost);
        self.record_mistake("a rejoin of the active region", rejoin::is_due(&directory, lost.other().name()));

        let promotion = Promotion { region: lost.name(), is_partial: true, accepts_loss: true };
        let result = self.try_promotion(promotion, &running);
        self.record_mistake("a promotion of the region that was given up", result);

        let is_listed = |host: &Place| {
            let is_in_region = self.cluster.setup.standby().contains(host) == (lost == Region::West);
            is_in_region
                && directory.nodes.get(&NodeId(*host as u16)).is_some_and(|it| it.state != NodeState::Removed)
        };
        let half = (0..self.nodes()).filter(is_listed).count() / 2;
        if running.len() > half {
            let survey = self.ask_listed_nodes(&directory, &running[..half]);
            let result = rejoin::stopped_nodes(&directory, &survey, lost.name(), 0);
            self.record_mistake("a rejoin without a majority of the old nodes", result);

            let survey = self.ask_listed_nodes(&directory, &running[..=half]);
            let result = rejoin::check_removal(&directory, &survey, lost.name());
            self.record_mistake("the removal of a region that can rejoin", result);
        }

        let shard = *random.pick(&Vec::from_iter(directory.data_shards()));
        if directory.mirrors_of(shard.id).len() > 1 {
            let result = rejoin::require_old_files(&directory, shard.id, 1, false);
            self.record_mistake("a rejoin with one old file of a shard", result);
        }

        // The nodes cut their files back by these terms.
        if directory.mirror_terms(shard.id).cuts_on_rejoin() {
            let mut observed = self.survey(&self.nodes_within_reach());
            observed
                .nodes
                .values_mut()
                .for_each(|node| node.report.replicas.retain(|it| it.shard != shard.id));
            let result = rejoin::require_leaders(&directory, &observed);
            self.record_mistake("a rejoin while a promoted shard is down", result);
        }
    }
}

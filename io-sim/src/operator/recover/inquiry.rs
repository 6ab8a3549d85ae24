//! The simulated answers to the questions of `tigerctl recover`.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use tigerchat_core::directory::Directory;
use tigerchat_core::directory::agent::Agent;
use tigerchat_core::directory::commands::recover::{Finding, Inquiry, LossWatch, StoredFile};
use tigerchat_core::directory::commands::{NodeAnswer, Survey};
use tigerchat_core::shard::lineage::{ForkPlan, Survivor};
use tigerchat_core::shard::map::DIRECTORY;
use tigerchat_core::types::{ClusterId, ShardId};
use tigerchat_core::vsr::replica::Status;

use super::Rescue;
use crate::observe::conclusions::{Holder, UsableCopy};
use crate::run::forks::new_fork_id;
use crate::world::World;
use crate::world::network::Place;
use crate::world::random::Random;

pub(super) struct Look {
    pub(super) asked_after: Duration,
    pub(super) directory: Arc<Directory>,
    pub(super) survey: Survey,
}

/// What a command sees of the cluster. Commands with different flags share it, as if they ran at the same time.
pub(super) struct Observation {
    pub(super) looks: Vec<Look>,
    /// For the checker, the shards that had a quorum at every look.
    pub(super) serving: BTreeSet<ShardId>,
    /// The files that have been read.
    pub(super) assessed: BTreeMap<Place, Option<Survivor>>,
}

impl World<'_> {
    pub(crate) fn answering_agent(&self, host: Place) -> Option<&Agent> {
        self.agent(host).filter(|_| self.processes[host].paused_until <= self.now)
    }

    /// Adopts the newest directory that a node within reach has stored.
    pub(super) fn update_rescue(&self, rescue: &mut Rescue) {
        for &host in &rescue.nodes {
            let Some(agent) = self.answering_agent(host) else { continue };
            let is_stored = agent.directory().position() <= self.cluster.machines[host].reached;
            if is_stored && agent.directory().supersedes(rescue.log.directory()) {
                rescue.log = agent.log().clone();
            }
        }
    }

    pub(crate) fn ask_nodes(&self, nodes: &[Place]) -> Survey {
        let answer = |host: &Place| {
            let report = self.answering_agent(*host).map(Agent::report);
            let name = self.cluster.setup.entry(*host).name;
            NodeAnswer {
                name,
                replica_id: Some(*host as u16),
                is_up: report.is_some(),
                report,
                ..NodeAnswer::default()
            }
        };
        Survey { nodes: nodes.iter().map(answer).collect() }
    }

    /// Takes the looks of a [`LossWatch`]. The manual says to start every node that is left, so the last look waits for
    /// them.
    pub(super) fn watch_for_loss(&mut self, rescue: &mut Rescue) -> Option<Observation> {
        let began = self.now;
        let timer = self.begin_step();
        let mut looks = Vec::new();
        let mut serving = BTreeSet::from_iter(rescue.log.directory().shards.keys().copied());

        while !self.stopped {
            let asked_after = self.now.since(began);
            self.update_rescue(rescue);
            let survey = self.ask_nodes(&rescue.nodes);
            serving.retain(|shard| self.serves_on(*shard, &rescue.nodes));

            let is_last = asked_after >= LossWatch::OBSERVED_FOR;
            let required = if is_last { survey.nodes.len() } else { 1 };
            if survey.nodes.iter().filter(|it| it.is_up).count() >= required {
                looks.push(Look { asked_after, directory: rescue.log.directory().clone(), survey });
                if is_last {
                    return Some(Observation { looks, serving, assessed: BTreeMap::new() });
                }
            } else if is_last {
                self.check_step(&timer, "a node that is left is down");
            }
            self.run_for(LossWatch::LOOK_EVERY);
        }
        None
    }

    /// Whether a shard's primary and a majority of its voters run in one view on these nodes.
    fn serves_on(&self, shard: ShardId, nodes: &[Place]) -> bool {
        let view_at = |place: Place| {
            let host = self.host_of(place);
            let is_awake = self.processes[place].paused_until <= self.now;
            let answers = is_awake && nodes.contains(&host) && self.answering_agent(host).is_some();
            self.view_of(place).filter(|it| answers && it.status == Status::Normal).map(|it| it.view)
        };

        let Some(leader) = self.current_leader(shard).filter(|it| view_at(*it).is_some()) else {
            return false;
        };
        let members = self.replica(leader).expect("it leads").members();
        let following =
            self.voters_of(shard, members).into_iter().filter(|it| view_at(*it) == view_at(leader));
        2 * following.count() > members.voters().count()
    }

    /// A shard's data files on these nodes.
    pub(crate) fn shard_files_on(&self, nodes: &[Place], shard: ShardId) -> Vec<Place> {
        nodes.iter().flat_map(|host| self.files_on(*host)).filter(|it| self.shard_at(*it) == shard).collect()
    }
}

pub(super) struct WorldInquiry<'a, 'w> {
    pub(super) world: &'a World<'w>,
    pub(super) rescue: &'a Rescue,
    pub(super) has_backup: bool,
    pub(super) assessed: &'a mut BTreeMap<Place, Option<Survivor>>,
    pub(super) random: &'a mut Random,
}

impl WorldInquiry<'_, '_> {
    fn assess(&mut self, file: Place) -> Option<Survivor> {
        if self.rescue.unreadable.contains(&self.world.shard_at(file)) {
            return None;
        }
        *self.assessed.entry(file).or_insert_with(|| self.world.assess_file(file))
    }

    /// For the checker, all that the command could have found of a shard.
    pub(super) fn usable_copies(&mut self, shard: ShardId) -> Vec<UsableCopy> {
        let world = self.world;
        let mut copies = Vec::new();
        for file in world.shard_files_on(&self.rescue.nodes, shard) {
            let Some(Survivor { view, head, .. }) = self.assess(file) else { continue };
            let holder = Holder::Replica(world.id_at(file));
            copies.push(UsableCopy { holder, history: world.history_at(file).number, view, head });
        }

        if let Ok(Some(Survivor { view, head: head @ 1.., .. })) = self.backup(shard) {
            let history = self.rescue.backup[&shard].history;
            copies.push(UsableCopy { holder: Holder::Backup, history, view, head });
        }
        copies
    }
}

impl Inquiry for WorldInquiry<'_, '_> {
    type Error = Infallible;

    fn files(&mut self, shard: ShardId) -> Result<Vec<StoredFile>, Infallible> {
        if shard == DIRECTORY {
            return Ok(Vec::new());
        }

        let world = self.world;
        let files = world.shard_files_on(&self.rescue.nodes, shard);
        let describe = |file: Place| StoredFile {
            node: world.cluster.setup.entry(world.host_of(file)).name,
            file: format!("replica {}", world.id_at(file).0),
            is_abandoned: false,
            survivor: self.assess(file).ok_or_else(|| "it has no intact state".into()),
        };
        Ok(files.into_iter().map(describe).collect())
    }

    fn backup(&mut self, shard: ShardId) -> Result<Option<Survivor>, Infallible> {
        Ok(self.rescue.backup.get(&shard).filter(|_| self.has_backup).map(|it| it.survivor()))
    }

    fn single_shard_forks(&mut self) -> Vec<ForkPlan> {
        unreachable!("a simulated recovery waits for the directory")
    }

    fn random_id(&mut self) -> ClusterId {
        new_fork_id(self.random)
    }

    fn unix_seconds(&self) -> u64 {
        self.world.operator_time().as_secs()
    }

    /// The operator reads the plan itself.
    fn show(&mut self, _: Finding<'_>) {}
}

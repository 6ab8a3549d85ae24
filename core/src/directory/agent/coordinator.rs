//! The coordinator: it founds the directory, sets it up, and makes every later change.
//!
//! Invariant: a change names the version that it makes, and the log refuses it if another change has made that version. So
//! two nodes that both believe that they coordinate cannot combine their decisions (H58).

use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use core::time::Duration;

use litemap::LiteMap;

use super::gossip::Message;
use super::{Agent, Output};
use crate::directory::balancer::{self, Action, Step, Transfer};
use crate::directory::observed::{Observed, SILENT};
use crate::directory::requests::{Founding, Refusal, Request};
use crate::directory::state::{Change, NodeId};
use crate::directory::steward::Order;
use crate::errors::ErrorCode;
use crate::shard::map::{DIRECTORY, FIRST_SHARD, TENANT_SHARDS_DEFAULT};
use crate::types::{Instant, ShardId};
use crate::wire::chat::BODY_MAX;

/// A proposal that has not been decided in this time no longer holds up the next.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(2);
/// A transfer of one shard to one node is not repeated for this many pauses. That doubles with each repeat, six times.
const BAR_PAUSES: u32 = 5;
const BAR_DOUBLINGS: u32 = 6;

/// A change that was sent to the directory's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposal {
    version: u64,
    entry: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It is not known yet, and stays so while the directory has no quorum.
    Pending,
    Committed,
    /// Another change came first. The request may be made again.
    Superseded,
}

#[derive(Debug, Default)]
pub(super) struct Coordinator {
    /// Something may have changed since the last look.
    pub(super) may_have_changed: bool,
    /// The version of the last proposal, and its time.
    proposed: (u64, Instant),
    next_step: Instant,
    /// For each recent transfer, when it may be repeated, and how often it has been.
    transfers: LiteMap<(ShardId, NodeId), (Instant, u32)>,
    /// The last problem that was noted.
    problem: String,
}

impl Coordinator {
    pub(super) fn barred(&self, now: Instant) -> Vec<(ShardId, NodeId)> {
        self.transfers.iter().filter(|(_, (until, _))| *until > now).map(|(transfer, _)| *transfer).collect()
    }
}

fn unavailable(cause: &str) -> Refusal {
    Refusal::new(ErrorCode::DirectoryUnavailable, cause)
}

impl Agent {
    /// Whether this node takes [requests](Self::request). Without a directory, that is the node of the first shard's primary.
    #[must_use]
    pub fn coordinates(&self) -> bool {
        self.leading(if self.directory().exists() { DIRECTORY } else { FIRST_SHARD }).is_some()
    }

    /// Proposes to give a single-shard cluster a directory. Returns `None` if it has one.
    pub fn found(&mut self) -> Result<Option<Proposal>, Refusal> {
        if self.directory().exists() {
            return Ok(None);
        }
        let leading = self.leading(FIRST_SHARD).zip(self.config.first.as_ref());
        let (report, (_, sizes)) = leading.ok_or_else(|| unavailable("this node does not lead shard 1"))?;
        if !report.standbys.is_empty() {
            return Err(Refusal::new(
                ErrorCode::PlacementInvalid,
                "shard 1 has a standby: promote or remove it first",
            ));
        }
        let founding = Founding {
            nodes: self.config.nodes.clone(),
            voters: report.voters.clone(),
            highest: report.highest,
            first_sizes: sizes.clone(),
            directory_sizes: self.config.directory_sizes.clone(),
            shards: self.config.shards.map(|count| (count, self.config.sizes.clone())),
            memory_mib: self.config.memory_mib,
        };
        let change =
            founding.change_for(Some(NodeId(report.id.0)), &|node| self.roll_call.budget(node, self.now))?;
        self.propose(&change).map(Some)
    }

    /// Proposes the change for a request. Returns `None` if the directory is already as it asks. A temporary refusal means
    /// that another node coordinates, or that another change is in progress.
    pub fn request(&mut self, request: &Request) -> Result<Option<Proposal>, Refusal> {
        if !self.directory().exists() {
            return Err(Refusal::new(
                ErrorCode::NoDirectory,
                "the cluster has no directory: run `tigerctl shard add`",
            ));
        }
        if !self.coordinates() {
            return Err(unavailable("this node does not lead the directory"));
        }
        let change = request.resolve(self.directory(), &self.observed())?;
        change.map(|change| self.propose(&change)).transpose()
    }

    #[must_use]
    pub fn outcome(&self, proposal: &Proposal) -> Outcome {
        match self.log.entry(proposal.version) {
            None => Outcome::Pending,
            Some(entry) if *entry == proposal.entry => Outcome::Committed,
            Some(_) => Outcome::Superseded,
        }
    }

    fn is_proposing(&self) -> bool {
        let (version, at) = self.coordinator.proposed;
        version > self.directory().version && self.now.since(at) < PROPOSAL_TIMEOUT
    }

    fn propose(&mut self, change: &Change) -> Result<Proposal, Refusal> {
        if self.is_proposing() || self.log.is_stuck() {
            return Err(unavailable("another change of the directory is in progress"));
        }
        if change.needs_upgrade() {
            self.require_upgraded()?;
        }
        if change.needs_extension() {
            self.require_extended()?;
        }
        let (version, entry) = (self.directory().version + 1, change.encode());
        if entry.len() > BODY_MAX || (**self.directory()).clone().apply(change).is_err() {
            return Err(Refusal::new(
                ErrorCode::PlacementInvalid,
                "the change is too large, or contradicts the directory",
            ));
        }
        self.coordinator.proposed = (version, self.now);
        self.outputs.push_back(Output::Order(Order::Append { version, entry: entry.clone() }));
        Ok(Proposal { version, entry })
    }

    pub(super) fn coordinate(&mut self) {
        if !self.coordinates() || self.is_proposing() {
            return;
        }
        if !self.directory().exists() {
            if self.config.shards.is_some()
                && self.call_roll()
                && let Err(refusal) = self.found()
            {
                self.note_problem(format!("cannot create the directory: {refusal}"));
            }
            return;
        }
        if let Some(step) = self.extend().or_else(|| self.copy_configuration()) {
            return self.take(step);
        }
        let (directory, observed) = (self.directory().clone(), self.observed());
        let recorded = self.record_beginning(&observed).or_else(|| balancer::finish(&directory, &observed));
        if let Some(step) = recorded.or_else(|| self.set_up(&observed)).or_else(|| self.compact(&observed)) {
            return self.take(step);
        }
        // A new coordinator may not have heard from every node yet, or know of its predecessor's last step.
        let tenure = self.leading(DIRECTORY).and_then(|report| report.leads_for);
        if self.now >= self.coordinator.next_step && tenure >= Some(SILENT.max(directory.settings.step_pause))
        {
            let Some(step) = balancer::plan(&directory, &observed).next else { return };
            self.coordinator.next_step = self.now.after(directory.settings.step_pause);
            self.take(step);
        }
    }

    /// Whether the coordinator has yet to compact the directory's log.
    #[must_use]
    pub fn is_compaction_due(&self) -> bool {
        self.directory().is_extended() && self.log.is_worth_compacting(self.config.chunk)
    }

    /// It waits until nobody needs the last change to learn its [`Outcome`].
    fn compact(&self, observed: &Observed) -> Option<Step> {
        let (directory, is_quiet) =
            (self.directory(), self.now.since(self.coordinator.proposed.1) >= PROPOSAL_TIMEOUT);
        if !is_quiet || !self.is_compaction_due() {
            return None;
        }
        // Only a removed node is missing from the reports.
        let is_level = |node: &NodeId| {
            observed
                .nodes
                .get(node)
                .is_none_or(|it| it.up_for.is_some() && it.report.version == directory.version)
        };
        let nodes = directory.nodes.keys().copied().filter(is_level).collect();
        Some(Step {
            action: Action::Change(Change::Compact { nodes }),
            reason: "compact the directory's log".into(),
        })
    }

    /// The next step in listing the tenants that the cluster had, or was configured with, before it had a directory.
    fn set_up(&self, observed: &Observed) -> Option<Step> {
        let directory = Some(self.directory()).filter(|directory| !directory.is_complete)?;
        let refuses_others = |shard: &ShardId| {
            observed
                .leader(&directory.shards[shard])
                .map(|(_, report)| report)
                .filter(|report| report.ranges_through > 0)
        };
        // From then on, no further tenant can get a room on the first shard (I59).
        let strays = &refuses_others(&FIRST_SHARD)?.strays;
        let is_shared = |shard: &ShardId| directory.tenants_on(*shard).all(|tenant| !tenant.is_dedicated);
        let mut shards: Vec<ShardId> =
            directory.data_shards().map(|shard| shard.id).filter(is_shared).collect();
        let configured = self.config.tenants.iter().map(|(id, _)| id).filter(|_| !shards.is_empty());
        let Some(&id) = strays.iter().chain(configured).find(|id| directory.tenant(**id).is_none()) else {
            let is_done = strays.is_empty() && directory.tenants.iter().all(|tenant| tenant.is_ready);
            let may_extend = !directory.is_upgraded() && !self.has_all_heartbeats();
            return (is_done && !may_extend).then(|| Step {
                action: Action::Change(Change::Complete),
                reason: "the directory is set up".into(),
            });
        };
        // A report lists only some strays, so a tenant counts as new only when there are none left.
        if !strays.is_empty() && !strays.contains(&id) {
            return None;
        }
        shards.truncate(if directory.spreads && strays.is_empty() { TENANT_SHARDS_DEFAULT } else { 1 });
        shards.iter().try_for_each(|shard| refuses_others(shard).map(drop))?;
        let name = self
            .config
            .tenants
            .iter()
            .find(|(other, _)| *other == id)
            .map_or(id.0.to_string(), |(_, name)| name.clone());
        let reason = format!("give tenant {name} the first {} of the shards", shards.len());
        Some(Step {
            action: Action::Change(Change::AddTenant { id, name, shards, is_dedicated: false }),
            reason,
        })
    }

    fn take(&mut self, Step { action, reason }: Step) {
        let taken = match action {
            Action::Change(change) => self.propose(&self.with_fork_id(change)).map(drop),
            Action::Transfer(transfers) => {
                transfers.iter().for_each(|transfer| self.order(transfer));
                Ok(())
            }
        };
        match taken {
            Ok(()) => self.outputs.push_back(Output::Note { text: reason, is_problem: false }),
            Err(refusal) => self.note_problem(format!("cannot {reason}: {refusal}")),
        }
    }

    fn order(&mut self, &Transfer { shard, from, view, to, replica }: &Transfer) {
        let (now, first) = (self.now, self.directory().settings.step_pause * BAR_PAUSES);
        let transfers = &mut self.coordinator.transfers;
        transfers.retain(|_, (until, repeats)| now.since(*until) < first * (2 << *repeats));
        let repeats = transfers.get(&(shard, to)).map_or(0, |(_, repeats)| BAR_DOUBLINGS.min(repeats + 1));
        transfers.insert((shard, to), (now.after(first * (1 << repeats)), repeats));
        if Some(from) == self.node() {
            self.outputs.push_back(Output::Order(Order::Transfer { shard, view, to: replica }));
        } else {
            self.send(from.address(), &Message::Transfer { shard, view, to: replica });
        }
    }

    fn note_problem(&mut self, text: String) {
        if self.coordinator.problem != text {
            self.coordinator.problem.clone_from(&text);
            self.outputs.push_back(Output::Note { text, is_problem: true });
        }
    }
}

//! What the reference model is told of splits, forks and repeated changes, and the edges that its probes use.
//!
//! Invariant: the model learns where histories part, and which commands the operator gives. It learns no replica's state.

use std::time::Duration;

use data_encoding::HEXLOWER;
use serde_json::{Value, json};
use tigerchat_core::fork::reconcile::Planner;
use tigerchat_core::shard::map::bucket_of;
use tigerchat_core::shard::splits::Split;
use tigerchat_core::types::{Instant, ShardId, TenantId};
use tigerchat_core::wire::chat::{Command, Outcome};
use tigerchat_core::wire::codec::Reader;
use tigerchat_core::wire::rooms::{Action, Change, RoomCommand};
use tigerchat_core::wire::{PersonChange, Repair};
use tigerchat_model::{CLIENTS, Repeat, Workload};

use super::TENANTS;
use super::executions::commit_result;
use crate::faults::mix::Operation;
use crate::operator::console::Console;
use crate::workload::notices::{Fork, Notice};
use crate::world::World;
use crate::world::clock::wall;
use crate::world::network::Place;
use crate::world::random::Ppm;

const FORKING: [Operation; 3] = [Operation::Recovery, Operation::Promotion, Operation::Restore];
/// The share of cuts behind which the model makes restrictions. The others meet its ordinary calls.
const STRANDS: Ppm = 750_000;
/// How long the prober insists on its edges, which may be cut off.
const INSISTS: Duration = Duration::from_secs(2);
/// The share of the restarts for an audit that follow a drain.
const DRAINS: Ppm = 500_000;
const RESTART_DELAY: Duration = Duration::from_millis(5);
const COMPARISON_POLL: Duration = Duration::from_millis(250);
const ATTACHMENT_ID_BYTES: usize = 24;

/// What one workload has been told, and where its prober connects.
#[derive(Debug, Default)]
pub(super) struct Follower {
    splits: Vec<Split>,
    route: Option<Route>,
    /// The edge that sends its clients away before it is restarted.
    draining: Option<Place>,
    comparison_polled: Instant,
    /// The operations that have ended, and wait for their audit.
    pub(super) unaudited: Vec<Operation>,
}

#[derive(Debug)]
struct Route {
    edges: Vec<Place>,
    is_restarted: bool,
    until: Instant,
}

/// An operator's command in the model's terms. The model learns of blocks and devices by reading them.
fn translate(action: &Action<'_>) -> Option<Repeat> {
    let subject = action.subject();
    let (method, mut members) = match action {
        Action::Entry(entry, Change::RemoveFile(_)) => {
            // The body has a mark, and one or two ids.
            let (first, second) = entry.body[1..].split_at(ATTACHMENT_ID_BYTES);
            let [first, second] = [first, second].map(|id| HEXLOWER.encode(id));
            ("attachment_remove", json!({"seq": entry.parent, "attachment": first, "second": second}))
        }
        Action::Entry(entry, change) => {
            let method = match change {
                Change::Depart => "member_remove",
                Change::Member { .. } => "member_set",
                _ => "room_update",
            };
            (method, serde_json::from_slice::<Value>(entry.body).expect("a change's entry has JSON"))
        }
        Action::Plain(Command::Erase(erase)) | Action::Moderate(erase) => {
            ("erase", json!({"seq": erase.seq}))
        }
        Action::Delete(_, epoch) => ("room_delete", json!({"epoch": epoch})),
        Action::Person(_, PersonChange::Repair(Repair::Cut { epoch, through })) => {
            ("room_delete", json!({"epoch": epoch, "through": through}))
        }
        Action::Revoke(..) => ("revoke", json!({"user": subject.user})),
        Action::Person(_, PersonChange::Repair(Repair::Revoke { before_ms })) => {
            ("revoke", json!({"user": subject.user, "before": before_ms}))
        }
        _ => return None,
    };

    members["room"] = subject.room.into();
    Some(Repeat { author: subject.user.into(), method, members })
}

/// The reply that an edge would make of an outcome.
fn reply(shard: ShardId, repeat: &Repeat, outcome: &Outcome) -> Result<Value, Value> {
    if let Some(error) = outcome.error {
        return Err(json!({"name": error.entry().name}));
    }

    let mut result = commit_result(shard, outcome);
    result["room"] = repeat.members["room"].clone();
    result["epoch"] = repeat.members["epoch"].as_u64().unwrap_or(outcome.epoch).into();
    Ok(result)
}

impl World<'_> {
    pub(super) fn model_count(&self) -> usize {
        self.users.api.as_ref().map_or(0, |api| api.workloads.len())
    }

    /// Passes something to the workload with this index.
    pub(super) fn tell_model(&mut self, index: usize, report: impl FnOnce(&mut Workload, u64)) {
        let user = self.api().first + index * CLIENTS;
        self.drive_model(user, |workload, _, now| report(workload, now));
    }

    pub(crate) fn notify_model(&mut self, notice: Notice) {
        for (index, tenant) in TENANTS.into_iter().enumerate().take(self.model_count()) {
            match notice {
                Notice::Begun(operation) if FORKING.contains(&operation) => {
                    self.api().workloads[index].expect_forks();
                }
                Notice::Forked(fork) => self.report_fork(index, fork),
                Notice::Ended(operation, subject) if subject.is_none_or(|it| it == tenant) => {
                    let workload = &mut self.api().workloads[index];
                    if FORKING.contains(&operation) {
                        workload.settle_forks();
                    }
                    workload.audit();
                    self.api().followers[index].unaudited.push(operation);
                }
                _ => {}
            }
        }
    }

    fn report_fork(&mut self, index: usize, fork: Fork) {
        let has_rooms =
            self.cluster.seen.directory.shard_map().shards_of(TENANTS[index]).contains(&fork.shard);
        let follower = &mut self.api().followers[index];
        let is_own = has_rooms || follower.splits.iter().any(|split| split.from == fork.shard);
        follower.route = None;
        self.api().requests.fork(fork.shard, fork.op);

        // A shard that is restarted empty goes through all releases again.
        if is_own && fork.op == 0 {
            self.api().has_rules = false;
            self.report_rules();
        }

        let fork = tigerchat_model::Fork {
            is_restore: fork.cause == Operation::Restore,
            shard: fork.shard.0.into(),
            op: fork.op,
            certain_op: fork.certain_op,
            cluster: fork.cluster.to_string(),
            is_own,
            keeps_strays: is_own
                && fork.cause == Operation::Recovery
                && self.keeps_strays(fork, TENANTS[index]),
        };
        self.tell_model(index, |workload, now| workload.note_fork(&fork, now));
    }

    /// Tells a workload of the splits that the newest directory has gained or lost.
    fn report_splits(&mut self, index: usize) {
        let tenant = TENANTS[index];
        let directory = self.cluster.seen.directory.clone();
        let Some(entry) = directory.tenant(tenant) else { return };
        let splits = Vec::from_iter(directory.splits().iter().filter(|it| it.tenant == tenant).copied());

        let known = std::mem::replace(&mut self.api().followers[index].splits, splits.clone());
        if known.len() > splits.len() {
            return self.tell_model(index, Workload::note_lost_split);
        }

        for split in &splits[known.len()..] {
            let is_split_again = splits.iter().any(|later| later.from == split.from && later.to > split.to);
            self.api().workloads[index].note_split(tigerchat_model::Split {
                from: split.from.0.into(),
                to: split.to.0.into(),
                fence: split.op,
                buckets: split.span,
                bucket_of,
                moves_all: !entry.shards.contains(&split.from) && !is_split_again,
            });
        }
    }

    /// Call it when a version of the directory has become the newest, before any node acts on it.
    pub(crate) fn report_directory(&mut self) {
        (0..self.model_count()).for_each(|index| self.report_splits(index));
    }

    /// Does what the audit of this user's workload waits for.
    pub(super) fn serve_audit(&mut self, user: usize) {
        let index = (user - self.api().first) / CLIENTS;
        if let Some(edge) = self.api().followers[index].draining.take() {
            self.api().followers[index].route = self.restart_drained_edge(edge);
        }
        if self.api().workloads[index].take_restart() {
            self.api().followers[index].route =
                if self.healed { None } else { self.choose_audit_edge(index) };
        }
        if self.api().workloads[index].awaits_comparison() {
            self.poll_comparison(index);
        }
    }

    fn poll_comparison(&mut self, index: usize) {
        let now = self.now;
        let follower = &mut self.api().followers[index];
        if now < follower.comparison_polled.after(COMPARISON_POLL) {
            return;
        }
        follower.comparison_polled = now;

        if self.is_compared(TENANTS[index]) {
            self.api().workloads[index].note_comparison();
        }
    }

    /// What `reconcile --dry-run` would report.
    fn is_compared(&mut self, tenant: TenantId) -> bool {
        let directory = self.cluster.seen.directory.clone();
        // A recovery that was refused leaves nothing to compare.
        if directory.lineage().forks().is_empty() && !directory.has_restored_shards() {
            return true;
        }

        let cluster = directory.lineage().cluster(self.config.cluster);
        let now = wall(self.now).0;

        let hosts = Vec::from_iter(0..self.hosts());
        let mut console = Console::new(self, &hosts);
        Planner::new(&mut console, &directory, now)
            .uncompared(&[tenant], cluster)
            .is_ok_and(|it| it.is_empty())
    }

    /// Connects one of the model's clients to any edge, or a prober to an edge of its route.
    pub(super) fn connect_model_client(&mut self, user: usize) {
        let at = user - self.api().first;
        if at % CLIENTS != Workload::PROBER {
            return self.connect_to_any_edge(user);
        }

        let index = at / CLIENTS;
        let now = self.now;
        let api = self.api();
        let route = api.followers[index].route.as_ref().filter(|route| now < route.until);
        api.workloads[index].note_prober_edge(route.is_some_and(|route| route.is_restarted));
        let Some(edges) = route.map(|route| route.edges.clone()) else {
            return self.connect_to_any_edge(user);
        };

        let edge = *self.random.pick(&edges);
        if self.processes[edge].is_up() {
            self.settle(user, edge);
        }
    }

    /// An edge that has just started can answer only from what the shards have stored.
    fn choose_audit_edge(&mut self, index: usize) -> Option<Route> {
        let up = Vec::from_iter(self.edge_places.iter().copied().filter(|it| self.processes[*it].is_up()));
        let any = up.get(self.random.index(up.len().max(1)));
        let edge = *up.iter().find(|edge| self.files_on(**edge).is_empty()).or(any)?;

        if !self.random.chance(DRAINS) {
            return Some(self.restart_edge(edge));
        }

        let now = self.processes[edge].time(self.now);
        self.edge_at(edge)?.begin_drain(now, Duration::ZERO);
        self.plan_turn(edge, self.now);
        self.api().followers[index].draining = Some(edge);
        Some(Route { edges: vec![edge], is_restarted: false, until: self.now.after(INSISTS) })
    }

    /// The edge may have crashed since its drain began, or the faults may have ended.
    fn restart_drained_edge(&mut self, edge: Place) -> Option<Route> {
        self.edge_at(edge)?.end_drain();
        (!self.healed && self.processes[edge].is_up()).then(|| self.restart_edge(edge))
    }

    fn restart_edge(&mut self, edge: Place) -> Route {
        self.crash(edge, false);
        self.start_after(edge, RESTART_DELAY);
        Route { edges: vec![edge], is_restarted: true, until: self.now.after(INSISTS) }
    }

    /// Often makes the model ban, erase, block and revoke through the machines that have just been cut off.
    pub(crate) fn strand_model(&mut self, machines: &[Place]) {
        let edges = Vec::from_iter(self.edge_places.iter().copied().filter(|it| machines.contains(it)));
        if self.users.api.is_none() || edges.is_empty() || !self.random.chance(STRANDS) {
            return;
        }

        let until = self.now.after(INSISTS);
        self.api().followers[0].route = Some(Route { edges, is_restarted: false, until });
        self.api().workloads[0].restrict();
    }

    fn has_wrapped(&self, fork_op: u64, head: u64) -> bool {
        head >= fork_op + u64::from(self.drawn.shape.wal_slots)
    }

    /// The plan has told the operator that it may lack deletions of rooms. A shard with mirrors must list those.
    pub(crate) fn report_unlisted_deletions(&mut self, shard: ShardId, fork_op: u64, head: u64) {
        if self.cluster.setup.standby_nodes == 0 && self.has_wrapped(fork_op, head) {
            for workload in self.users.api.iter_mut().flat_map(|api| &mut api.workloads) {
                workload.note_unlisted_deletions(shard.0.into());
            }
        }
    }

    pub(crate) fn report_witness(&mut self, shard: ShardId, fork_op: u64, head: u64) {
        let has_wrapped = self.has_wrapped(fork_op, head);
        for workload in self.users.api.iter_mut().flat_map(|api| &mut api.workloads) {
            workload.note_witness(shard.0.into(), fork_op, head);
            if has_wrapped {
                workload.note_wrapped_witness(shard.0.into());
            }
        }
    }

    /// The index of the workload that an operator's command concerns, and the command in the model's terms.
    fn model_repeat(&self, command: &[u8]) -> Option<(usize, Repeat)> {
        let action = RoomCommand::decode(&mut Reader::new(command)).expect("the planner's command").action;
        let index = TENANTS[..self.model_count()].iter().position(|it| *it == action.subject().tenant)?;
        Some((index, translate(&action)?))
    }

    pub(crate) fn begin_model_repeat(&mut self, command: &[u8]) {
        if let Some((index, repeat)) = self.model_repeat(command) {
            self.api().workloads[index].begin_repeat(repeat);
        }
    }

    pub(crate) fn doubt_model_repeat(&mut self, command: &[u8]) {
        if let Some((index, _)) = self.model_repeat(command) {
            self.tell_model(index, Workload::doubt_repeat);
        }
    }

    pub(crate) fn end_model_repeat(&mut self, shard: ShardId, command: &[u8], outcome: &Outcome) {
        if let Some((index, repeat)) = self.model_repeat(command) {
            self.api().workloads[index].end_repeat(reply(shard, &repeat, outcome));

            // The next command would keep the round open.
            let user = self.api().first + index * CLIENTS;
            self.tick_model(user);
        }
    }
}

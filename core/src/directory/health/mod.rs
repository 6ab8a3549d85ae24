//! The verdict on a cluster's health: a pure function from what the nodes report to a state, its causes and their remedies.
//!
//! Invariant: *healthy* means that writes succeed and that every shard has its full fault tolerance. While all nodes are
//! *ready*, any one of them may be lost.
//!
//! | module | job |
//! |---|---|
//! | `view`, `watch` | what a node reports, and how that is read from a replica |
//! | `facts`, `clocks` | further observations, and what each means |
//! | `nodes` | whether a node is ready |
//! | `regions` | whether the standby region could take over |
//! | `settings` | whether the nodes' configurations agree |
//! | `shards` | whether a shard takes writes, and which of its replicas count |

mod clocks;
mod facts;
mod nodes;
mod peers;
mod regions;
mod settings;
mod shards;
mod view;
mod watch;

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

pub use self::clocks::roughly;
pub use self::facts::Fact;
pub use self::nodes::unready;
#[doc(hidden)]
pub use self::settings::{Configured, SettingDigest, SettingScope};
use self::shards::Shard;
pub use self::view::{EdgeState, NodeView, Presence, ReplicaState, ReplicaView, Surveyed};
pub use self::watch::{Watch, silence_max};
use super::state::{Directory, NodeState};
use crate::types::ShardId;

/// The remedy for a node that has missed the rotation of every key that it knew.
#[doc(hidden)]
pub const UPDATE_KEYS: &str =
    "give that node the current [nodes] tables (`tigerctl config show`) and send it SIGHUP";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum State {
    Healthy,
    /// Clients are served, but something needs attention.
    Degraded,
    /// Some or all writes fail.
    Unavailable,
}

impl State {
    pub const ALL: [Self; 3] = [Self::Healthy, Self::Degraded, Self::Unavailable];

    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Degraded => "degraded",
            Self::Unavailable => "unavailable",
        }
    }
}

/// A problem or a piece of advice.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finding {
    /// What it makes of the cluster. Advice leaves it healthy.
    pub state: State,
    /// A stable name, for programs.
    pub cause: &'static str,
    pub text: String,
    /// A clause, or a sentence that begins with a capital letter.
    pub remedy: String,
}

impl Finding {
    /// The cause for a node that would be ready if it were not drained.
    pub const DRAINED: &str = "node_drained";
    #[doc(hidden)]
    pub const SETTINGS_DIFFER: &str = "settings_differ";
    #[doc(hidden)]
    pub const WEBHOOK_UNSENT: &str = "webhook_unsent";
    #[doc(hidden)]
    pub const FILES_ABANDONED: &str = "files_abandoned";

    fn new(state: State, cause: &'static str, text: &str, remedy: &str) -> Self {
        Self { state, cause, text: text.into(), remedy: remedy.into() }
    }

    fn degraded(cause: &'static str, text: &str, remedy: &str) -> Self {
        Self::new(State::Degraded, cause, text, remedy)
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mark = if self.remedy.starts_with(|first: char| first.is_ascii_uppercase()) { '.' } else { ':' };
        write!(f, "{}{mark} {}", self.text, self.remedy)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Verdict {
    pub state: State,
    /// The state and, unless it is healthy, the first problem.
    pub summary: String,
    /// The most urgent first.
    pub problems: Vec<Finding>,
    pub advice: Vec<Finding>,
    /// The nodes that are not ready, by name.
    pub unready: BTreeMap<String, Finding>,
    /// The other nodes that have answered.
    pub ready: Vec<String>,
    /// The node that leads each shard, as far as it is known whether one does.
    pub leaders: Vec<(ShardId, Option<String>)>,
}

impl Verdict {
    /// The first problem that must end before a further node is stopped. A rolling change of the configuration can leave a
    /// webhook without a sender, and only its next steps correct that.
    #[doc(hidden)]
    #[must_use]
    pub fn obstacle_to_restart(&self) -> Option<&Finding> {
        self.problems.iter().find(|problem| problem.cause != Finding::WEBHOOK_UNSENT)
    }
}

/// Judges a cluster. Without a directory it has one shard, whose replicas have the ids of their nodes.
#[must_use]
pub fn assess(directory: &Directory, nodes: &[Surveyed]) -> Verdict {
    let shards = Shard::all(directory, nodes);
    let mut found = Vec::from_iter(all_silent(nodes));
    found.extend(shards.iter().filter_map(Shard::outage));
    if shards.iter().any(|shard| shard.is_leaderless() && shard.refusing().is_none()) {
        let promotion = regions::promotion(directory, nodes);
        let remedy = promotion
            .as_deref()
            .unwrap_or("if those are lost permanently, the last resort is `tigerctl recover`");
        found.push(Finding::degraded(
            "no_leader",
            "a leader needs a majority of its shard's replicas",
            remedy,
        ));
    }
    let (mut unready, mut ready) = (BTreeMap::new(), Vec::new());
    let (absent, present): (Vec<_>, Vec<_>) = nodes.iter().partition(|node| node.view().is_none());
    for node in absent.into_iter().chain(present) {
        let problem = nodes::problem(directory, &shards, node);
        found.extend(node.facts().filter_map(|fact| fact.finding(&node.name)));
        found.extend(problem.clone());
        found.extend(nodes::retirement(directory, &shards, node));
        ready.extend((problem.is_none() && node.view().is_some()).then(|| node.name.clone()));
        unready.extend(problem.map(|problem| (node.name.clone(), problem)));
    }
    found.extend(shards.iter().filter_map(Shard::weakness));
    found.extend(unfinished(directory));
    found.extend(regions::unfinished(directory));
    found.extend(directory.open_split().map(|it| {
        let text = format!("shard {} is being split into shard {}", it.split.from.0, it.split.to.0);
        Finding::new(State::Healthy, "splitting", &text, "`tigerctl rebalance --wait` shows its progress")
    }));
    if !nodes.iter().any(Surveyed::may_serve_clients) && found.iter().all(|it| it.state != State::Unavailable)
    {
        // Without a directory and any other problem, the edges may be processes that are not configured as nodes.
        let is_known = directory.exists() || found.iter().any(|it| it.state == State::Degraded);
        let remedy = "start or undrain a node that has one";
        found.extend(
            is_known.then(|| Finding::new(State::Unavailable, "no_edge", "no edge serves clients", remedy)),
        );
    }
    found.extend(settings::findings(directory, nodes));
    let (mut problems, mut advice) = (Vec::<Finding>::new(), Vec::new());
    for finding in found {
        let list = if finding.state == State::Healthy { &mut advice } else { &mut problems };
        if !list.contains(&finding) {
            list.insert(list.partition_point(|it| it.state >= finding.state), finding);
        }
    }
    let (state, summary) = match problems.first() {
        Some(first) => (first.state, format!("{}: {first}", first.state.name())),
        None => (State::Healthy, format!("healthy: {}", strength(directory, &shards, nodes))),
    };
    let leader = |shard: &Shard<'_>| match shard.leader {
        Some((node, replica)) => replica.leads.then(|| (shard.id, Some(node.name.clone()))),
        None => shard.is_leaderless().then_some((shard.id, None)),
    };
    Verdict {
        state,
        summary,
        problems,
        advice,
        unready,
        ready,
        leaders: shards.iter().filter_map(leader).collect(),
    }
}

/// The cause, if no node answers.
#[must_use]
pub fn all_silent(nodes: &[Surveyed]) -> Option<Finding> {
    let (mut text, mut remedy) =
        ("no node answers", "start the nodes, or check the route to their peer ports");
    for node in nodes.iter().rev() {
        match &node.presence {
            Presence::Down => {}
            Presence::Refuses(cause) => (text, remedy) = ("no node answers this operator", cause),
            Presence::Up(_) | Presence::Unasked => return None,
        }
    }
    Some(Finding::new(State::Unavailable, "node_down", text, remedy))
}

/// Names as in "a, b and c". Those beyond a limit are only counted.
fn listed(names: &[&str]) -> String {
    const NAMES_MAX: usize = 8;
    match names {
        [] | [_] => names.concat(),
        [others @ .., last] if names.len() <= NAMES_MAX => format!("{} and {last}", others.join(", ")),
        _ => format!("{} and {} more", names[..NAMES_MAX].join(", "), names.len() - NAMES_MAX),
    }
}

/// What the directory has to complete before all tenants can write.
fn unfinished(directory: &Directory) -> Option<Finding> {
    let text = if directory.exists() && !directory.is_complete {
        "the directory is being set up".into()
    } else {
        format!("tenant {} waits for its shards", directory.tenants.iter().find(|it| !it.is_ready)?.name)
    };
    Some(Finding::degraded("setting_up", &text, "run `tigerctl wait`"))
}

/// The description of a healthy cluster.
fn strength(directory: &Directory, shards: &[Shard<'_>], nodes: &[Surveyed]) -> String {
    match shards.first().and_then(|shard| shard.leader) {
        _ if nodes.iter().any(|node| node.presence == Presence::Unasked) => {
            "this node sees no problem, but cannot ask all others".into()
        }
        Some((node, leader)) if !directory.exists() => {
            let voters = leader.voters.len();
            let spare = voters.saturating_sub(leader.quorum.into());
            format!("node {} leads, and {spare} of {voters} voters may fail", node.name)
        }
        _ => {
            let hosts = directory.nodes.values().filter(|node| node.state != NodeState::Removed).count();
            let shards = directory.data_shards().count();
            format!("{shards} shards on {hosts} nodes have a leader and all their replicas")
        }
    }
}

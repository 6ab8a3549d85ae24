//! This node's view of itself, as the main loop publishes it.

use std::sync::Arc;
use std::time::Duration;

use tigerchat_core::directory::agent::Agent;
use tigerchat_core::directory::health::{
    self, EdgeState, Fact, NodeView, Presence, ReplicaState, Surveyed, Watch,
};
use tigerchat_core::directory::{Directory, NodeId};
use tigerchat_core::edge::{Edge, WebhookStatus};
use tigerchat_core::node::Node;
use tigerchat_core::types::Instant;
use tigerchat_gateway::monitoring::Phase;
use tigerchat_runtime::clock;
use tigerchat_runtime::stdout::printable;

use crate::admin::Report;

/// How long a starting edge waits for the newest release. A new shard needs a few rounds of pings, and a held one
/// never gets there.
const UPGRADE_MAX: Duration = Duration::from_secs(2);
/// The interval of the views of a busy loop. An idle one takes a view whenever it wakes up.
const LOOK_EVERY: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub struct Own {
    pub directory: Arc<Directory>,
    pub node: Surveyed,
}

#[derive(Debug, Default)]
pub struct Observer {
    /// When the edge first had a session.
    session_since: Option<Instant>,
    /// For the only replica of a node without a directory.
    watch: Watch,
    /// Whether the last view has [`Fact::KeyWithdrawn`].
    pub is_withdrawn: bool,
    /// The last view's time, and its part that is checked after every turn.
    last: Option<(Instant, NodeView)>,
}

impl Observer {
    /// Call it after each turn.
    pub fn edge(&mut self, edge: Option<&Edge>, now: Instant) -> EdgeState {
        edge.map_or(EdgeState::Absent, |edge| self.judge(edge.is_ready(), edge.has_newest_features(), now))
    }

    fn judge(&mut self, has_session: bool, is_upgraded: bool, now: Instant) -> EdgeState {
        if !has_session {
            return EdgeState::NoSession;
        }
        let waited = now.since(*self.session_since.get_or_insert(now));
        if !is_upgraded && waited < UPGRADE_MAX { EdgeState::AwaitsUpgrade } else { EdgeState::Ready }
    }

    /// `outline` is the view without replicas and facts.
    pub fn is_due(&self, outline: &NodeView, now: Instant) -> bool {
        self.last.as_ref().is_none_or(|(at, last)| last != outline || now.since(*at) >= LOOK_EVERY)
    }

    /// Completes an outline, and puts it into the report together with the answers of the probes.
    pub fn publish(
        &mut self,
        mut view: NodeView,
        (node, edge): (&Node, Option<&Edge>),
        agent: Option<&Agent>,
        now: Instant,
        report: &mut Report,
    ) {
        self.last = Some((now, view.clone()));
        let (mut directory, mut id) = (Arc::default(), None);
        if let Some(agent) = agent {
            agent.describe(&mut view);
            (directory, id) = (Arc::clone(agent.directory()), NodeId::of(agent.config().address));
        }
        // The agent's view is that of its last report, and could contradict the replica's row in `status`.
        let runs =
            view.replicas.iter().all(|it| !matches!(it.state, ReplicaState::Failed | ReplicaState::Lost));
        if let Some((_, replica)) = node.replicas().next().filter(|_| runs && !directory.exists()) {
            let (replica, facts) = self.watch.look(now, replica);
            (id, view.replicas) = (id.or(Some(NodeId(replica.id.0))), vec![replica]);
            view.facts.extend(facts);
        }
        view.facts.extend(edge.map(|edge| Fact::of_shares(&edge.shares(), None)).unwrap_or_default());
        view.facts.extend(
            edge.into_iter()
                .flat_map(|edge| edge.webhook_status())
                .filter_map(webhook_advice)
                .take(WEBHOOKS_MAX),
        );
        view.facts.extend(report.host.certificate.problem().map(|problem| Fact::Advice {
            text: format!("on node {}, {problem}", report.host.name),
            remedy: "correct its certificate files".into(),
        }));
        view.facts.extend(Fact::of_clock(clock::locked().state()));
        view.facts.extend(report.facts.values().flatten().cloned());
        self.is_withdrawn = view.facts.contains(&Fact::KeyWithdrawn);
        report.edge_phase = match self.session_since {
            _ if view.is_stopping || view.is_draining || view.is_retired => Phase::Leaving,
            None => Phase::Starting,
            Some(_) => Phase::Running,
        };
        report.edge_not_ready = view.refuses_clients();
        let node = Surveyed::new(&report.host.name, id, Presence::Up(view));
        report.not_ready = health::unready(&directory, &node).map(|finding| printable(&finding.text));
        report.own = Some(Arc::new(Own { directory, node }));
    }
}

/// The most webhooks that a node reports on.
const WEBHOOKS_MAX: usize = 4;

fn webhook_advice(WebhookStatus { webhook, failing, pause, .. }: WebhookStatus<'_>) -> Option<Fact> {
    let (name, tenant) = (&webhook.name, &webhook.tenant_name);
    let state = if pause.is_zero() {
        "has events that its receiver does not accept"
    } else {
        "is paused by its receiver"
    };
    (failing > 0 || !pause.is_zero()).then(|| Fact::Advice {
        text: format!("webhook {name} of tenant {tenant} {state}"),
        remedy: format!("repair the receiver, and see `tigerctl webhooks list --tenant {tenant}`"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edge_waits_for_the_upgrade_once_and_not_for_long() {
        let is_ready = |steps: [(u64, bool, bool); 5]| {
            let mut edge = Observer::default();
            steps.map(|(second, session, upgraded)| {
                edge.judge(session, upgraded, Instant(second * 1_000_000_000)) == EdgeState::Ready
            })
        };
        let new = [(0, false, false), (9, true, false), (9, true, true), (9, false, true), (9, true, true)];
        let held =
            [(0, true, false), (1, true, false), (2, true, false), (3, false, false), (3, true, false)];
        assert_eq!([new, held].map(is_ready), [[false, false, true, false, true]; 2]);
    }
}

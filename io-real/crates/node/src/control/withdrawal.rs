//! Whether the cluster has removed this node, from the answers of the others.
//!
//! Invariant: a region that was cut off cannot take the promoted one out of service, although it may have removed it.

use litemap::LiteMap;
use tigerchat_core::directory::Directory;
use tigerchat_runtime::net::error::LinkError;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Answer {
    Accepted,
    Withdrawn,
}

/// What each node has last said about this node's key.
#[derive(Debug, Default)]
pub(super) struct KeyAnswers(LiteMap<String, Answer>);

impl KeyAnswers {
    /// A withdrawal stands while its node is silent, but an acceptance does not.
    pub(super) fn note(&mut self, node: &str, error: Option<&LinkError>) {
        match error {
            None => _ = self.0.insert(node.into(), Answer::Accepted),
            Some(LinkError::Withdrawn) => _ = self.0.insert(node.into(), Answer::Withdrawn),
            Some(_) => self.0.retain(|name, answer| name != node || *answer == Answer::Withdrawn),
        }
    }

    pub(super) fn retain(&mut self, is_listed: impl Fn(&str) -> bool) {
        self.0.retain(|name, _| is_listed(name));
    }

    pub(super) fn has_withdrawal(&self) -> bool {
        self.nodes_with(Answer::Withdrawn).next().is_some()
    }

    /// A node whose withdrawal counts. That of a standby node does not if its region is lost, or if another node there
    /// accepts the key: the first may have been down during the rejoin.
    pub(super) fn withdrawn_by(&self, directory: &Directory) -> Option<&str> {
        let id = |name: &str| directory.node_named(name).map(|it| it.id);
        let is_standby = |name: &str| id(name).is_some_and(|it| directory.is_standby(it));
        let is_lost = |name: &str| id(name).is_some_and(|it| directory.is_lost(it));

        let standby_accepts = self.nodes_with(Answer::Accepted).any(is_standby);
        let is_doubtful = |name: &str| is_lost(name) || (is_standby(name) && standby_accepts);
        self.nodes_with(Answer::Withdrawn).find(|name| !is_doubtful(name))
    }

    fn nodes_with(&self, wanted: Answer) -> impl Iterator<Item = &str> {
        self.0.iter().filter(move |(_, answer)| **answer == wanted).map(|(name, _)| name.as_str())
    }
}

//! What the reference model has judged in a swarm. A method, member, push or error that never occurs is not checked,
//! and no checker would notice.

use std::collections::BTreeSet;

use tigerchat_core::edge::Edge;

/// The swarm size from which a gap is a failure.
const JUDGED_FROM: usize = 1_000;
/// Presence counts and `going_away` have checkers of their own.
const PUSHES: [&str; 6] = ["event", "live", "resync", "presence", "signal", "room_changed"];
/// The errors that the model predicts.
const ERRORS: [&str; 25] = [
    "malformed",
    "forbidden",
    "token_expired",
    "token_revoked",
    "slow_mode",
    "room_unknown",
    "key_conflict",
    "expectation_failed",
    "room_name_invalid",
    "not_erasable",
    "not_member",
    "room_exists",
    "banned",
    "muted",
    "room_immutable",
    "last_owner",
    "message_erased",
    "position_gone",
    "epoch_mismatch",
    "position_ahead",
    "not_subscribed",
    "already_subscribed",
    "position_conflict",
    "room_deleted",
    "parent_unknown",
];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ModelCoverage(BTreeSet<String>);

impl ModelCoverage {
    /// All that a large swarm must cover. Every client needs `connect` for anything else.
    pub(crate) fn complete() -> Self {
        let of_method = |(method, members): (&'static str, &'static [&'static str])| {
            members.iter().map(move |member| format!("{method}.{member}")).chain([method.to_owned()])
        };
        let methods = Edge::methods().filter(|(method, _)| *method != "connect").flat_map(of_method);
        let pushes = PUSHES.iter().map(|push| format!("push.{push}"));
        Self(methods.chain(pushes).chain(ERRORS.iter().map(|error| format!("error.{error}"))).collect())
    }

    pub(crate) fn add(&mut self, covered: &[String]) {
        self.0.extend(covered.iter().cloned());
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        self.0.extend(other.0.iter().cloned());
    }

    /// One sentence for each gap, if a swarm of `seeds` seeds must have none.
    pub(crate) fn missing(&self, seeds: usize) -> Vec<String> {
        let wanted = if seeds >= JUDGED_FROM { Self::complete() } else { Self::default() };
        wanted
            .0
            .difference(&self.0)
            .map(|name| format!("never judged by the reference model: {name}"))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_never_occurs_fails_a_large_swarm() {
        let mut coverage = ModelCoverage::complete();
        assert!(coverage.0.remove("publish.expect_seq"));
        assert_eq!(
            coverage.missing(JUDGED_FROM),
            ["never judged by the reference model: publish.expect_seq"]
        );
        assert_eq!(coverage.missing(JUDGED_FROM - 1), [""; 0]);
    }
}

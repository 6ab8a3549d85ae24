//! What the reference model has judged in a swarm. A method, member, push or error that never occurs is not checked,
//! and no checker would notice.

use std::collections::BTreeSet;
use std::ops::Range;

use io_sim::observe::global::GlobalEvent;
use io_sim::observe::history::clients::{ClientEvent, ModelEvent};
use io_sim::observe::tally::audited_kinds;
use tigerchat_core::edge::Edge;
use tigerchat_core::errors::{ErrorCode, REGISTRY};

use crate::swarm::saved::{Counts, counted};

/// The swarm size from which a gap is a failure.
const JUDGED_FROM: usize = 1_000;
/// The same for the errors in `SELDOM`.
const SELDOM_FROM: usize = 30_000;
/// The swarm size from which each kind of state must have been audited after an operation.
const AUDITED_FROM: usize = 10_000;
/// `line` is an event in the line protocol.
const PUSHES: [&str; 13] = [
    "event",
    "line",
    "live",
    "resync",
    "presence",
    "presence_count",
    "signal",
    "room_changed",
    "going_away",
    "marker",
    "thread_read",
    "summary",
    "blocks_changed",
];
/// Higher codes are those of nodes and operators.
const CLIENT_CODES: Range<u32> = 10_000..16_000;
/// The errors that fewer than about 1 % of seeds reach.
const SELDOM: &[ErrorCode] = &[
    ErrorCode::TooManyRooms,
    ErrorCode::TooManySubscriptions,
    ErrorCode::TooManyDevices,
    ErrorCode::TooManyErasures,
    ErrorCode::MessageLimit,
    ErrorCode::CursorExpired,
    ErrorCode::RoomChanged,
    ErrorCode::PositionRetracted,
    ErrorCode::WrongShard,
    ErrorCode::GoingAway,
    ErrorCode::TenantUnplaced,
    ErrorCode::ClockUncertain,
    ErrorCode::OutcomeUnknown,
    ErrorCode::PeersAwaited,
    ErrorCode::RegionDetached,
    ErrorCode::StampAhead,
    ErrorCode::ImportMisplaced,
];
/// The errors that a swarm need not reach. Every other one in the registry must occur.
const EXCEPTIONS: &[ErrorCode] = &[
    // Only the IO layer causes these: HTTP routes and signatures.
    ErrorCode::RouteUnknown,
    ErrorCode::MethodNotAllowed,
    ErrorCode::UpgradeRequired,
    ErrorCode::RequestInvalid,
    ErrorCode::RequestTimeout,
    ErrorCode::SigningKeyPending,
    // No client's command causes these. They need a bug or an operator, or end at the edge.
    ErrorCode::Internal,
    ErrorCode::KindUnknown,
    ErrorCode::ContentTypeInvalid,
    ErrorCode::NoLeader,
    ErrorCode::TooManyPolicies,
    ErrorCode::TooManyPresent,
    // Only the tables of earlier shard releases have these limits.
    ErrorCode::TooManyThreads,
    ErrorCode::TooManyMembers,
    ErrorCode::TooManyAnnotations,
    ErrorCode::TooManyRevocations,
    // These take thousands of calls or connections.
    ErrorCode::TooManyBlocks,
    ErrorCode::TooManyConnections,
];
/// The errors that need a second cluster. The clients and relays of global runs get them.
const OF_REGIONS: &[ErrorCode] = &[
    ErrorCode::NotHome,
    ErrorCode::RegionDetached,
    ErrorCode::StampAhead,
    ErrorCode::PeersAwaited,
    ErrorCode::ImportReplayed,
    ErrorCode::ImportMisplaced,
];
/// The methods and members that succeed only with a second cluster. Global runs use them.
const BETWEEN_REGIONS: [&str; 4] = ["import", "confirm", "export.after", "room_update.home"];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ModelCoverage(BTreeSet<String>);

fn name_of(error: ErrorCode) -> String {
    format!("error.{}", error.entry().name)
}

impl ModelCoverage {
    /// All that a large swarm must cover. Every client needs `connect` for anything else.
    pub(crate) fn complete() -> Self {
        let of_method = |(method, members): (&'static str, &'static [&'static str])| {
            members.iter().map(move |member| format!("{method}.{member}")).chain([method.to_owned()])
        };
        let methods = Edge::methods().filter(|(method, _)| *method != "connect").flat_map(of_method);
        let methods = methods.filter(|name| !BETWEEN_REGIONS.iter().any(|it| name.starts_with(it)));
        let pushes = PUSHES.iter().map(|push| format!("push.{push}"));
        let errors = REGISTRY.iter().filter_map(|entry| ErrorCode::from_code(entry.code));
        let errors =
            errors.filter(|error| CLIENT_CODES.contains(&error.code()) && !EXCEPTIONS.contains(error));
        Self(methods.chain(pushes).chain(errors.map(name_of)).chain(audited_kinds()).collect())
    }

    /// The temporary errors of other users count too, because only they cause overload. So do the errors between regions.
    pub(crate) fn observe(&mut self, event: &ClientEvent) {
        match event {
            ClientEvent::Model(ModelEvent::Covered(covered)) => self.0.extend(covered.iter().cloned()),
            ClientEvent::Deferred { error, .. } => drop(self.0.insert(name_of(*error))),
            ClientEvent::Global(_, GlobalEvent::Refused { error, .. }) => {
                self.0.extend(OF_REGIONS.iter().filter(|it| it.entry().name == error).map(|it| name_of(*it)));
            }
            _ => {}
        }
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        self.0.extend(other.0.iter().cloned());
    }

    /// One sentence for each gap, if a swarm of `seeds` seeds must have none.
    pub(crate) fn missing(&self, seeds: usize) -> Vec<String> {
        let mut wanted = if seeds >= JUDGED_FROM { Self::complete() } else { Self::default() };
        wanted.0.retain(|name| seeds >= SELDOM_FROM || SELDOM.iter().all(|error| name_of(*error) != *name));
        wanted.0.retain(|name| seeds >= AUDITED_FROM || !name.starts_with("audit."));
        wanted
            .0
            .difference(&self.0)
            .map(|name| format!("never judged by the reference model: {name}"))
            .collect()
    }
}

/// Only what a swarm must cover.
impl Counts for ModelCoverage {
    fn to_counts(&self) -> Vec<u64> {
        Self::complete().0.iter().map(|name| self.0.contains(name).into()).collect()
    }

    fn from_counts(counts: &[u64]) -> Self {
        Self(counted(Self::complete().0, counts).map(|(name, _)| name).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_of_state_that_no_audit_has_met_fails_a_large_swarm() {
        let mut coverage = ModelCoverage::complete();
        assert!(coverage.0.remove("audit.ban"));
        assert_eq!([AUDITED_FROM - 1, AUDITED_FROM].map(|seeds| coverage.missing(seeds).len()), [0, 1]);
    }

    #[test]
    fn a_rare_error_fails_only_the_largest_swarms() {
        let mut coverage = ModelCoverage::complete();
        assert!(coverage.0.remove("error.too_many_rooms"));
        assert_eq!([SELDOM_FROM - 1, SELDOM_FROM].map(|seeds| coverage.missing(seeds).len()), [0, 1]);
    }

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

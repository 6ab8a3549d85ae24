//! The operator actions that are in the audit log, and whose frames may therefore pass.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use tigerchat_core::link::{Grant, Peer};
use tigerchat_core::shard::map::FIRST_SHARD;
use tigerchat_core::types::Address;
use tigerchat_core::wire::frame::Frame;

use super::frames::{Needs, needs};
use crate::audit::statement::{Action, SignedStatement};

const LIFETIME: Duration = Duration::from_secs(120);
/// A command that runs for long asks again after this. The node grants at least twice as much.
pub const RENEW_AFTER: Duration = Duration::from_secs(30);
/// Beyond this the oldest is dropped, and its command asks again.
const PERMITS_MAX: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct Permits(VecDeque<(Instant, SignedStatement)>);

impl Permits {
    pub(crate) fn add(&mut self, signed: SignedStatement, now: Instant) {
        if self.0.len() == PERMITS_MAX {
            self.0.pop_front();
        }
        self.0.push_back((now + LIFETIME, signed));
    }

    pub(crate) fn retain(&mut self, is_allowed: impl Fn(&SignedStatement) -> bool) {
        self.0.retain(|(_, signed)| is_allowed(signed));
    }

    /// Whether this is a retry of a recorded action, which needs no further line.
    pub(crate) fn has(&self, signed: &SignedStatement, now: Instant) -> bool {
        self.0.iter().any(|(end, known)| known == signed && now + 2 * RENEW_AFTER < *end)
    }

    pub(crate) fn admits(&self, peer: &Peer, frame: &Frame, now: Instant) -> bool {
        // A node's key may have the role `operator` in addition. Its ordinary traffic needs no permit.
        let is_ordinary = matches!(frame.header.from(), Some(Address::Replica { .. }))
            || Grant { edge: peer.grant.edge, ..Grant::default() }.allows_client_frame(frame);
        is_ordinary
            || match needs(&frame.header, frame.body()) {
                Needs::Nothing => true,
                Needs::Permit(action) => self.allows(&peer.name, frame.header.shard.get(), &action, now),
                Needs::Forbidden => false,
            }
    }

    fn allows(&self, operator: &str, shard: u32, action: &Action, now: Instant) -> bool {
        let mut current = self.0.iter().filter(|(end, _)| now < *end).map(|(_, signed)| &signed.statement);
        current.any(|it| {
            it.operator == operator && it.shard.unwrap_or(FIRST_SHARD.0) == shard && it.action == *action
        })
    }
}

#[cfg(test)]
mod tests {
    use tigerchat_core::types::{ClusterId, EdgeId, ReplicaId};
    use tigerchat_core::wire::frame::{Command, FrameHeader};
    use tigerchat_runtime::shard::{SHARD, replica_address};

    use super::*;
    use crate::audit::statement::Statement;

    #[test]
    fn a_frame_passes_only_with_a_current_permit_for_its_operator_shard_and_arguments() {
        let transfer = |to| {
            let mut frame =
                Frame { header: FrameHeader::new(Command::HandOver, ClusterId(1), SHARD), payload: None };
            frame.header.set_transfer_target(Some(ReplicaId(to)));
            frame.seal(Address::Edge(EdgeId(1)), replica_address(0), 1, 1);
            frame
        };
        let grant = Grant { operator: true, edge: true, ..Grant::default() };
        let peer = |name: &str| Peer { name: name.into(), key: [0; 32], grant: grant.clone() };
        let (mut permits, now) = (Permits::default(), Instant::now());
        assert!(!permits.admits(&peer("ada"), &transfer(1), now));

        let [cluster, node, run, time, key, signature] = Default::default();
        let action = Action::TransferLeader { to: Some(1) };
        let statement = Statement { action, cluster, node, operator: "ada".into(), run, shard: None, time };
        permits.add(SignedStatement { statement, key, signature }, now);
        assert!(permits.admits(&peer("ada"), &transfer(1), now));
        assert!(!permits.admits(&peer("ada"), &transfer(2), now));
        let mut on_another_shard = transfer(1);
        on_another_shard.header.shard = 2.into();
        assert!(!permits.admits(&peer("ada"), &on_another_shard, now));
        assert!(!permits.admits(&peer("bob"), &transfer(1), now));
        assert!(!permits.admits(&peer("ada"), &transfer(1), now + LIFETIME));
    }
}

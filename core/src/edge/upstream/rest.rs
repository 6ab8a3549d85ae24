//! The renewal of a session and its feed, which the edge skips while the shard is idle.
//!
//! Invariant: a renewal is skipped only if both the primary and the followed replica have offered a rest in answer to the
//! last one, and the feed has all that the primary had committed. A rest ends at the next multiple of [`Upkeep::CYCLE`].

use super::{FollowReason, Upstream};
use crate::edge::env::Env;
use crate::link::Upkeep;
use crate::types::{Address, Instant, ReplicaId};
use crate::wire::flags::pong_client::{MAY_REST, NORMAL};
use crate::wire::frame::FrameHeader;

/// The answers to the last renewal.
#[derive(Debug, Default)]
pub(super) struct Rest {
    renewed_at: Instant,
    /// The primary's commit, while its offer stands.
    primary_commit: Option<u64>,
    /// The followed replica, while its offer stands.
    followed: Option<ReplicaId>,
}

impl Upstream {
    pub(super) fn on_renewal_timer(&mut self, env: &mut Env) {
        let now = env.now.mono;
        self.follow_at = env.next_tick(env.timeouts.follow_renew);
        if self.may_rest(env) {
            self.session.skip_renewal(now);
            self.feed.skip_renewal(now);
            return;
        }

        // With a single shard, there is nothing to share a batch with.
        let is_routine = env.routing.map().is_some();
        self.rest = Rest { renewed_at: now, ..Rest::default() };

        self.feed.leave_if_silent(self.session.next_replica(self.feed.replica), now);
        if !self.feed.follow_due {
            self.send_follow(env, if is_routine { FollowReason::Routine } else { FollowReason::Update });
        }
        self.session.renew(now, is_routine, &mut env.effects);
    }

    /// Whether the renewal can wait until `follow_at`.
    fn may_rest(&self, env: &Env) -> bool {
        self.rest.primary_commit == Some(self.feed.cursor)
            && self.rest.followed == Some(self.feed.replica)
            && self.follow_at <= self.rest.renewed_at.next_multiple(Upkeep::CYCLE)
            && env.timeouts.not_ready > Upkeep::CYCLE * 2
            && self.session.is_quiet()
            && self.feed.is_streaming()
            && self.interest.is_confirmed()
    }

    /// Records an offer of a rest. Any other pong withdraws its sender's offer.
    pub(super) fn note_rest_offer(&mut self, from: Address, pong: &FrameHeader) {
        let has_flags = pong.flags.get() & (MAY_REST | NORMAL) == MAY_REST | NORMAL;
        let is_offer = has_flags && pong.ping_time() == Some(self.rest.renewed_at);

        if from == self.session.address(self.session.primary) {
            self.rest.primary_commit = is_offer.then_some(pong.commit.get());
        }
        if from == self.session.address(self.feed.replica) {
            self.rest.followed = is_offer.then_some(self.feed.replica);
        }
    }
}

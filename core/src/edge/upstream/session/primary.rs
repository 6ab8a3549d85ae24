//! The session's route to the primary: the list of replicas, pings, and the search when the primary is missing.

use core::time::Duration;

use super::{Search, Session};
use crate::io::{EdgeEffect, EdgeEffects};
use crate::pool::Pool;
use crate::shard::map::ShardMap;
use crate::shard::membership::Members;
use crate::types::{Address, Instant, ReplicaId};
use crate::wire::flags::ping_client::{ROUTINE, SEARCHING};
use crate::wire::flags::pong_client::{NO_QUORUM, NORMAL, SHARD_FULL};
use crate::wire::flags::relay::PASSED_ON;
use crate::wire::frame::{Command, Frame};

impl Session {
    pub(crate) fn on_pong(&mut self, frame: &Frame, now: Instant, pool: &Pool, effects: &mut EdgeEffects) {
        let view = frame.header.view.get();
        let normal = frame.header.flags.get() & NORMAL != 0;
        let Some(primary) = frame.header.primary() else { return };
        if !normal || view < self.view || !self.replicas.contains(&primary) {
            return;
        }
        let other = self.primary != primary;
        (self.view, self.primary) = (view, primary);
        if other {
            // The new primary may be directly reachable: drop the relay and restart the search.
            (self.relay, self.search, self.full) = (None, None, None);
            self.begin_search(now);
        }
        let Some(by) = self.answered_by(frame, now) else { return };
        let relay = (by != self.primary).then_some(by);
        (self.heard, self.has_quorum) = (now, frame.header.flags.get() & NO_QUORUM == 0);
        self.full = (frame.header.flags.get() & SHARD_FULL != 0).then_some(now);
        let is_awaited = self.search.take().is_some();
        if relay.is_none() || is_awaited {
            self.relay = relay;
        }
        if is_awaited {
            self.resends = if other { 0 } else { self.resends + 1 };
            if self.session == 0 { self.register(now, pool, effects) } else { self.send_again(now, effects) }
        }
    }

    /// The replica through which this pong proves a route to the primary: the primary itself or a relaying
    /// backup.
    fn answered_by(&self, pong: &Frame, now: Instant) -> Option<ReplicaId> {
        let Some(Address::Replica { replica, .. }) = pong.header.from() else { return None };
        let asked = pong.header.ping_time();
        let is_new = asked.is_some_and(|asked| now.since(asked) < self.timeouts.answer_lifetime);
        let counts = if replica == self.primary {
            // A new primary sends an unsolicited pong, which does not prove that it can receive from this edge.
            is_new || self.relay.is_none()
        } else {
            is_new && pong.header.flags.get() & PASSED_ON != 0
        };
        counts.then_some(replica)
    }

    /// Starts pinging all replicas until a primary confirms that it leads.
    pub(crate) fn begin_search(&mut self, now: Instant) {
        if self.search.is_none() {
            let wait = self.timeouts.search_min;
            self.search = Some(Search { since: now, at: now.after(wait), wait });
        }
    }

    /// Adopts a newer membership.
    pub(crate) fn on_members(&mut self, members: &Members, now: Instant) {
        if members.number > self.members && !members.is_unknown() {
            self.members = members.number;
            self.replicas = members.ids().collect();
            self.relay = self.relay.filter(|relay| self.replicas.contains(relay));
            if !self.replicas.contains(&self.primary) {
                self.primary = self.replicas[0];
                self.begin_search(now);
            }
        }
    }

    /// Adopts the directory's list of replicas. Members with higher ids are newer than that list.
    pub(crate) fn on_placement(&mut self, placed: &[ReplicaId], now: Instant) {
        self.replicas.retain(|id| self.members > 0 && Some(id) > placed.last() && !self.mirrors.contains(id));
        self.replicas.splice(..0, placed.iter().copied());
        self.relay = self.relay.filter(|relay| self.replicas.contains(relay));
        if !self.replicas.contains(&self.primary) {
            self.primary = self.replicas[0];
            self.begin_search(now);
        }
    }

    /// Adopts the map's mirrors and members, as further copies to ping.
    pub(crate) fn set_regions(&mut self, map: &ShardMap, now: Instant) {
        let mirrors = map.mirrors.get(&self.shard).cloned().unwrap_or_default();
        let mut placed = map.replicas.get(&self.shard).cloned().unwrap_or_default();
        if mirrors.is_empty() {
            // The reported members may be those of the region that has gone.
            if !self.mirrors.is_empty() && !placed.is_empty() {
                self.on_placement(&placed, now);
            }
            placed.clear();
        }

        self.mirrors = mirrors;
        self.placed = placed;
    }

    /// Adopts configured replicas if one of them is new, until a replica reports the members again.
    pub(crate) fn on_configured(&mut self, configured: &[ReplicaId], now: Instant) {
        if configured.iter().any(|id| !self.replicas.contains(id)) {
            self.members = 0;
            self.on_placement(configured, now);
        }
    }

    /// Whether a primary with a quorum has answered within this time, which does not run during a rest.
    pub(crate) fn has_answered(&self, now: Instant, within: Duration) -> bool {
        self.session != 0 && self.has_quorum && self.silence(now) < within
    }

    fn silence(&self, now: Instant) -> Duration {
        now.since(self.heard.max(self.rested))
    }

    /// Whether the session has no request, and nothing to learn from pings. With mirrors, they choose the feed's region.
    pub(crate) fn is_quiet(&self) -> bool {
        self.has_direct_route() && self.holds() == (0, 0) && self.mirrors.is_empty()
    }

    fn has_direct_route(&self) -> bool {
        self.session != 0 && self.search.is_none() && self.relay.is_none()
    }

    pub(crate) fn skip_renewal(&mut self, now: Instant) {
        self.rested = now;
    }

    /// The next replica in round-robin order.
    pub(crate) fn next_replica(&self, after: ReplicaId) -> ReplicaId {
        let at = self.replicas.iter().position(|replica| *replica == after).map_or(0, |at| at + 1);
        self.replicas[at % self.replicas.len()]
    }

    /// Whether the primary has answered recently and has a quorum.
    pub(crate) fn reaches_primary(&self, now: Instant) -> bool {
        self.session != 0 && self.has_quorum && now.since(self.heard) < self.timeouts.not_ready
    }

    /// Renews the lease. Searches for a primary that has long been silent, even if no request is pending.
    pub(crate) fn renew(&mut self, now: Instant, is_routine: bool, effects: &mut EdgeEffects) {
        if self.session != 0 && self.silence(now) >= self.timeouts.primary_silent {
            self.begin_search(now);
        }

        if is_routine && self.has_direct_route() {
            self.send_pings(ROUTINE, now, effects);
        } else {
            self.ping(now, effects);
        }
    }

    /// Pings every replica. If the primary may be unreachable, also asks the backups to forward the ping.
    pub(super) fn ping(&self, now: Instant, effects: &mut EdgeEffects) {
        let is_late = |search: &Search| now.since(search.since) >= self.timeouts.cut_off;
        let is_cut_off = self.relay.is_some() || self.search.as_ref().is_some_and(is_late);
        let searching = if self.search.is_some() { SEARCHING } else { 0 };
        self.send_pings(searching | if is_cut_off { PASSED_ON } else { 0 }, now, effects);
    }

    fn send_pings(&self, flags: u16, now: Instant, effects: &mut EdgeEffects) {
        for replica in self.copies() {
            let mut frame = self.frame(Command::PingClient);
            frame.header.set_session(self.session);
            frame.header.set_ping_time(now);
            frame.header.flags = flags.into();
            effects.push(EdgeEffect::Send { to: self.address(replica), frame });
        }
    }

    /// Handles a lost connection to a replica. If it was the primary or the relay, starts a search for the
    /// primary.
    pub(crate) fn on_peer_reset(&mut self, replica: ReplicaId, now: Instant, effects: &mut EdgeEffects) {
        if replica == self.primary || Some(replica) == self.relay {
            self.begin_search(now);
            self.ping(now, effects);
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;
    use crate::edge::config::EdgeLimits;
    use crate::edge::env::Env;

    #[test]
    fn a_late_list_of_the_old_members_leaves_the_new_ones_in_reach_after_a_switch() {
        let env = Env::for_tests(EdgeLimits::for_shard(4096, 2));
        let shard = env.config.shard;
        let now = env.now.mono;
        let old_members = |number| {
            let mut members = Members::first(3, 2).unwrap();
            members.number = number;
            members
        };

        let mut map = ShardMap::default();
        map.mirrors.insert(shard, (0..3).map(ReplicaId).collect());
        map.replicas.insert(shard, (3..6).map(ReplicaId).collect());

        let mut session = Session::new(&env, shard, &env.config.replicas);
        session.on_members(&old_members(1), now);
        session.set_regions(&map, now);
        session.on_placement(&map.replicas[&shard], now);
        session.on_members(&old_members(2), now);
        assert_eq!(Vec::from_iter(session.copies()), Vec::from_iter((0..6).map(ReplicaId)));

        map.mirrors.clear();
        session.set_regions(&map, now);
        assert_eq!(Vec::from_iter(session.copies()), map.replicas[&shard]);
    }
}

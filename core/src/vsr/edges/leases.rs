//! Session leases: how long a silent edge keeps its session, and which session is evicted for a new one.
//!
//! Invariant: a session ends only through an op, and not while its edge is in contact. Only the primary
//! knows when an edge was last seen, so it proposes the expiry, and all replicas execute it alike.

use super::sessions::Session;
use crate::io::Effects;
use crate::machine::Machine;
use crate::types::{EdgeId, Instant};
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::log::pipeline::Pending;
use crate::vsr::replica::{Replica, Timer};
use crate::wire::flags::eviction::SESSIONS_FULL;
use crate::wire::frame::Frame;

impl<M: Machine> Replica<M> {
    /// The session to evict for a new one. An active edge is never evicted: it would register again and
    /// evict another, without end.
    pub(in crate::vsr) fn silent_session(&self) -> Option<(u64, u64)> {
        let (now, timeout) = (self.now.mono, self.timeouts.session_lease / 2);
        let is_silent = |one: &&Session| {
            self.edges
                .last_seen
                .iter()
                .any(|(client, last_seen)| *client == one.client && now.since(*last_seen) >= timeout)
        };
        let silent = self.sessions.iter().filter(is_silent).min_by_key(|one| (one.used, one.session));
        silent.map(|one| (one.client, one.session))
    }

    /// Refuses a registration because all sessions are in use.
    pub(in crate::vsr) fn refuse_session(
        &mut self,
        edge: EdgeId,
        asked: Option<&Frame>,
        effects: &mut Effects,
    ) {
        self.mark(Mark::SessionRefused);
        self.send_eviction(edge, (0, SESSIONS_FULL), asked, effects);
    }

    /// Counts the edge's silence from `start`, if it has a session.
    pub(super) fn renew_lease(&mut self, edge: EdgeId, start: Instant) {
        if let Some(last_seen) = self.edges.last_seen.iter_mut().find(|(client, _)| *client == edge.0) {
            last_seen.1 = start;
        }
    }

    /// Handles the loss of an edge's connection. The edge has at most half a lease to reconnect.
    pub(in crate::vsr) fn on_edge_reset(&mut self, edge: EdgeId) {
        let (now, half) = (self.now.mono, self.timeouts.session_lease / 2);
        if let Some(last_seen) = self.edges.last_seen.iter_mut().find(|(client, _)| *client == edge.0) {
            last_seen.1 = last_seen.1.min(now.before(half));
        }
    }

    /// Restarts all leases on a new primary. Pings renew them afterwards.
    pub(in crate::vsr) fn restart_leases(&mut self) {
        self.edges.last_seen.clear();
        let now = self.now.mono;
        self.edges.last_seen.extend(self.sessions.iter().map(|session| (session.client, now)));
        self.timers.set(Timer::Lease, self.deadline_in(self.timeouts.session_lease / 4));
    }

    pub(in crate::vsr) fn on_lease_timer(&mut self) {
        if !self.is_primary() {
            return;
        }
        let (now, lease) = (self.now.mono, self.timeouts.session_lease);
        // After a state transfer, the primary's sessions may differ from those for which it has leases.
        let sessions = &self.sessions;
        self.edges.last_seen.retain(|(client, _)| sessions.of_client(*client).is_some());
        for session in self.sessions.iter() {
            if !self.edges.last_seen.iter().any(|(client, _)| *client == session.client) {
                self.edges.last_seen.push((session.client, now));
            }
        }
        for at in 0..self.edges.last_seen.len() {
            let (client, last_seen) = self.edges.last_seen[at];
            let Some(session) = self.sessions.of_client(client).map(|one| one.session) else { continue };
            let waits = self
                .pipeline
                .queued()
                .any(|pending| matches!(pending, Pending::Expire { client: of, .. } if *of == client));
            if now.since(last_seen) >= lease && !waits {
                self.edges.last_seen[at].1 = now;
                self.enqueue(Pending::Expire { client, session });
            }
        }
        self.timers.set(Timer::Lease, self.deadline_in(lease / 4));
    }
}

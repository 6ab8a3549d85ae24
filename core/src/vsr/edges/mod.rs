//! The replica's side of the edge protocol: replies, evictions and announcing the primary.
//!
//! Invariant: an answer returns by the path of its request. That is the edge's own link, or a backup that
//! forwards the edge's requests to the primary (`relay`).

pub(crate) mod feed;
pub(crate) mod leases;
#[doc(hidden)]
pub mod limit;
pub(crate) mod reads;
pub(crate) mod relay;
mod rest;
pub mod sessions;
mod signals;

use alloc::vec::Vec;

use super::edges::relay::Relay;
use super::replica::Replica;
use crate::io::{Effect, Effects};
use crate::machine::Machine;
use crate::types::{Address, EdgeId, Instant};
use crate::wire::entry::{ENTRY_HEADER, RequestHeader};
use crate::wire::flags::eviction::SESSION_UNKNOWN;
use crate::wire::frame::{Command, Frame};

/// Local state about edges, in addition to their replicated sessions.
#[derive(Debug, Default)]
pub(super) struct Edges {
    /// Primary: when each session's edge was last seen, or when the rest that it was offered ends.
    pub(super) last_seen: Vec<(u64, Instant)>,
    /// Primary: this view has been announced to the edges.
    pub(super) announced: bool,
    /// Primary: its commit when it first offered a rest after that announcement.
    rest_offered_at: Option<u64>,
    /// Backup: the edges whose requests it forwards.
    pub(super) relay: Relay,
    /// When the budget for forwarding signals is full again.
    signals_paid_at: Instant,
    /// By how much the highest limit that this process has seen exceeds the limit of `format`.
    added: u16,
}

impl<M: Machine> Replica<M> {
    pub(super) fn send_reply(
        &self,
        client: u64,
        session: u64,
        number: u64,
        op: u64,
        digest: u128,
        outcomes: &[u8],
        effects: &mut Effects,
    ) {
        let mut frame = self.frame(Command::Reply);
        frame.header.op = op.into();
        frame.header.set_request_number(number);
        frame.header.set_session(session);
        frame.header.set_request_digest(digest);
        if !outcomes.is_empty() {
            // Without a buffer the reply is not sent now; the edge asks again.
            let Some(mut draft) = self.pool.draft(outcomes.len()) else { return };
            draft.extend(outcomes).expect("measured");
            frame.payload = Some(draft.seal());
        }
        effects.push(Effect::Send { to: Address::Edge(EdgeId(client)), frame });
    }

    /// Replies to a registration with the session, the maximum request size and the window.
    pub(super) fn send_registered(&self, client: u64, session: u64, effects: &mut Effects) {
        let request = self.config.layout.entry_max() - ENTRY_HEADER;
        let request = u32::try_from(request).expect("an entry is smaller").to_le_bytes();
        let sizes = [request, u32::from(self.config.window).to_le_bytes()].concat();
        let digest = RequestHeader::digest_of(&[]);
        self.send_reply(client, session, 0, session, digest, &sizes, effects);
    }

    /// `asked` is the frame being answered, or `None` if an op ended the session.
    pub(super) fn send_eviction(
        &self,
        edge: EdgeId,
        (session, why): (u64, u16),
        asked: Option<&Frame>,
        effects: &mut Effects,
    ) {
        let mut frame = self.frame(Command::Eviction);
        frame.header.set_session(session);
        frame.header.flags = why.into();
        self.send_back(edge, asked, frame, effects);
    }

    pub(super) fn on_ping_client(&mut self, edge: EdgeId, frame: &Frame, effects: &mut Effects) {
        if self.is_primary() {
            self.renew_lease(edge, self.now.mono);
            let session = frame.header.session();
            let known = self.sessions.of_client(edge.0).is_some_and(|one| one.session == session);
            // A relaying backup may have executed the registration, and answered it, before we did.
            let is_decided =
                self.commit_min() >= self.progress.view_start() && self.pipeline.admitted(edge.0).is_none();
            if session != 0 && !known && is_decided {
                self.send_eviction(edge, (session, SESSION_UNKNOWN), Some(frame), effects);
            }
        } else {
            self.forward(edge, frame, effects);
        }
        if frame.header.config.get() < self.members.number {
            let members = self.members_frame(true);
            effects.extend(members.map(|frame| Effect::Send { to: Address::Edge(edge), frame }));
        }
        self.send_pong_client(edge, frame, effects);
    }

    /// Announces the primary to the edges, once it has executed the entries of earlier views. This also ends their rests.
    pub(super) fn announce(&mut self, effects: &mut Effects) {
        if self.edges.announced || self.commit_min() < self.progress.view_start() {
            return;
        }
        self.edges.announced = true;
        self.edges.rest_offered_at = None;
        for at in 0..self.edges.last_seen.len() {
            let ping = self.frame(Command::PingClient);
            self.send_pong_client(EdgeId(self.edges.last_seen[at].0), &ping, effects);
        }
    }

    pub(super) fn send_pong_client(&mut self, edge: EdgeId, to: &Frame, effects: &mut Effects) {
        self.send_feed_position(edge, effects);
        let mut frame = self.frame(Command::PongClient);
        frame.header.set_answer_to(&to.header);
        frame.header.op = self.journal.head.into();
        frame.header.commit = self.commit_min().into();
        frame.header.set_primary(self.primary_of(self.view));
        frame.header.flags = (self.pong_client_flags() | self.offer_rest(edge, &to.header)).into();
        if self.is_primary() {
            frame.header.set_session(self.sessions.of_client(edge.0).map_or(0, |session| session.session));
        }
        self.send_back(edge, Some(to), frame, effects);
    }
}

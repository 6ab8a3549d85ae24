//! The primary's admission of requests to its queue.
//!
//! Invariant: a session's requests are admitted in the order of their numbers, and none that is queued, in flight or
//! executed is admitted again.

use zerocopy::FromBytes;

use super::pipeline::Pending;
use crate::io::Effects;
use crate::machine::Machine;
use crate::types::EdgeId;
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::edges::sessions::Session;
use crate::vsr::replica::{Ignored, Replica};
use crate::wire::chat::OUTCOME;
use crate::wire::entry::{ENTRY_HEADER, RequestHeader, RequestKind};
use crate::wire::flags::eviction::SESSION_UNKNOWN;
use crate::wire::frame::Frame;

impl<M: Machine> Replica<M> {
    /// Handles an edge's request. The primary queues it, and any other replica forwards it or reports its view.
    pub(in crate::vsr) fn on_request(&mut self, edge: EdgeId, frame: &Frame, effects: &mut Effects) {
        if !self.is_primary() {
            // The frame's checks cover only the request header.
            if frame.payload.as_ref().is_none_or(|payload| well_formed(payload, edge).is_none()) {
                return self.ignore(Ignored::Malformed);
            }
            if !self.forward(edge, frame, effects) {
                self.send_pong_client(edge, frame, effects);
            }
            return;
        }

        let Some(payload) = frame.payload.clone() else { return self.ignore(Ignored::Malformed) };
        let Some((request, commands)) = well_formed(&payload, edge) else {
            return self.ignore(Ignored::Malformed);
        };
        let max = self.config.layout.entry_max();
        let fits = ENTRY_HEADER + payload.len() <= max && count_items(commands) * OUTCOME <= max;
        if !fits || !self.machine.check(commands) {
            return self.ignore(Ignored::Malformed);
        }

        if self.commit_min() < self.progress.view_start() {
            self.mark(Mark::RequestTooEarly);
            // Duplicates cannot be detected until the entries of earlier views are executed. That takes
            // about a round trip, and the edge retries.
            return self.ignore(Ignored::NotNow);
        }

        if !self.record_history_id() {
            return self.ignore(Ignored::NoRoom);
        }

        if self.sole_client.is_some_and(|sole| sole != edge) {
            return self.ignore(Ignored::NotNow);
        }

        let client = edge.0;
        let number = request.number.get();
        let admitted = if request.kind.get() == RequestKind::Register as u32 {
            self.admit_register(edge, &request, frame, effects)
        } else {
            self.admit_commands(edge, &request, frame, effects)
        };
        if admitted {
            self.enqueue(Pending::Request { client, number, payload, arrived: self.now.mono });
        }
    }

    /// Drops queued reconfigurations and upgrades, which were meant for the previous membership.
    pub(in crate::vsr) fn drop_changes(&mut self) {
        self.pipeline.discard(|pending| matches!(pending, Pending::Reconfigure { .. }));
        self.drop_upgrades();
    }

    pub(in crate::vsr) fn drop_upgrades(&mut self) {
        self.pipeline.discard(|pending| matches!(pending, Pending::Upgrade));
    }

    /// Queues a request, or drops it if the queue is full; the edge retries. That can happen when an
    /// evicted session still has requests in flight while its successor fills its window.
    pub(in crate::vsr) fn enqueue(&mut self, pending: Pending) {
        if !self.pipeline.enqueue(pending) {
            self.mark(Mark::QueueFull);
            self.ignore(Ignored::NoRoom);
        }
    }

    /// Returns whether to queue a registration. If a session must end first, queues that session's expiry.
    fn admit_register(
        &mut self,
        edge: EdgeId,
        request: &RequestHeader,
        frame: &Frame,
        effects: &mut Effects,
    ) -> bool {
        if self.pipeline.admitted(edge.0).is_some() {
            self.ignore(Ignored::Duplicate);
            return false;
        }
        if self.registered_again(edge, request, effects) {
            return false;
        }

        if let Some(lost) = self.sessions.of_client(edge.0) {
            // The edge wrongly believes this session ended, and has renumbered its unanswered requests.
            self.enqueue(Pending::Expire { client: edge.0, session: lost.session });
            return true;
        }

        if !self.sessions.is_full() {
            return true;
        }
        let Some((client, session)) = self.silent_session() else {
            self.refuse_session(edge, Some(frame), effects);
            return false;
        };
        self.mark(Mark::SessionEvicted);
        self.enqueue(Pending::Expire { client, session });
        true
    }

    /// Resends a lost registration reply, and returns whether it did. An edge registers only when it has no
    /// session and names its previous one, so a later session means that the reply was lost.
    pub(in crate::vsr) fn registered_again(
        &mut self,
        edge: EdgeId,
        request: &RequestHeader,
        effects: &mut Effects,
    ) -> bool {
        let later = |session: &u64| *session > request.session.get();
        let session = self.sessions.of_client(edge.0).map(|session| session.session);
        let Some(session) = session.filter(later) else { return false };

        self.mark(Mark::RegisterAgain);
        self.send_registered(edge.0, session, effects);
        true
    }

    /// Admits a session's requests in order of their numbers, at most one window beyond the last executed.
    fn admit_commands(
        &mut self,
        edge: EdgeId,
        request: &RequestHeader,
        frame: &Frame,
        effects: &mut Effects,
    ) -> bool {
        let number = request.number.get();
        let Some(session) =
            self.sessions.of_client(edge.0).filter(|one| one.session == request.session.get())
        else {
            if self.pipeline.admitted(edge.0).is_none() {
                self.mark(Mark::SessionUnknown);
                self.send_eviction(edge, (request.session.get(), SESSION_UNKNOWN), Some(frame), effects);
            }
            return false;
        };

        let executed = session.number;
        if self.reply_again(edge, request, effects) {
            return false;
        }

        let last = self.pipeline.admitted(edge.0).unwrap_or(0).max(executed);
        let is_next = number == last + 1 && number <= executed + self.sessions.window();
        if !is_next {
            self.ignore(if number <= last { Ignored::Duplicate } else { Ignored::Unlinked });
        }
        is_next
    }

    /// Returns whether the request was already executed, and resends its reply if that is still stored.
    pub(in crate::vsr) fn reply_again(
        &mut self,
        edge: EdgeId,
        request: &RequestHeader,
        effects: &mut Effects,
    ) -> bool {
        let number = request.number.get();
        let is_executed = |one: &&Session| one.session == request.session.get() && number <= one.number;
        let Some(session) = self.sessions.of_client(edge.0).filter(is_executed) else { return false };

        match session.reply(number).filter(|reply| reply.digest == request.digest.get()) {
            Some(reply) => {
                self.send_reply(
                    edge.0,
                    session.session,
                    number,
                    reply.op,
                    reply.digest,
                    reply.outcomes.as_slice(),
                    effects,
                );
                self.mark(Mark::ReplyAgain);
            }
            None => {
                self.mark(Mark::ReplyForgotten);
                self.ignore(Ignored::Duplicate);
            }
        }
        true
    }
}

/// Counts length-prefixed items. The reply needs space for one outcome per item.
fn count_items(mut items: &[u8]) -> usize {
    let mut count = 0;
    while let Some((len, rest)) = items.split_first_chunk::<4>() {
        items = rest.get(u32::from_le_bytes(*len) as usize..).unwrap_or(&[]);
        count += 1;
    }
    count
}

/// Decodes a request, if it is intact and this edge may send it.
pub(in crate::vsr) fn well_formed(payload: &[u8], edge: EdgeId) -> Option<(RequestHeader, &[u8])> {
    let (request, commands) = RequestHeader::read_from_prefix(payload).ok()?;
    let kind = RequestKind::from_code(request.kind.get())?;
    let numbered = match kind {
        RequestKind::Commands => request.number.get() > 0 && request.session.get() > 0,
        RequestKind::Register => request.number.get() == 0 && commands.is_empty(),
        RequestKind::Expire | RequestKind::Reconfigure | RequestKind::Upgrade => false,
    };

    let is_valid = request.client.get() == edge.0
        && request.size.get() as usize == commands.len()
        && request.digest.get() == RequestHeader::digest_of(commands);
    (numbered && is_valid).then_some((request, commands))
}

//! A shard's frames: the outcomes of writes go to their clients, and the feed's events to the components.

use alloc::vec::Vec;
use core::time::Duration;

use zerocopy::FromBytes as _;

use super::Edge;
use crate::edge::api::{Conditions, Detail, Method, Output, Refusal, ReplyTo, Served};
use crate::edge::auth::User;
use crate::edge::connections::Client;
use crate::edge::methods::{Call, refusal_of_write, reply_to_write};
use crate::edge::shards::Shard;
use crate::edge::upstream::{Answered, Received, Waiter, Waiting};
use crate::errors::ErrorCode;
use crate::io::{CloseCode, Transport};
use crate::types::{Address, ConnectionId, ReplicaId, ShardId};
use crate::wire::attention::AttentionEvent;
use crate::wire::chat::{Command as ChatCommand, Outcome, Publish, RoomEvent};
use crate::wire::codec::Reader;
use crate::wire::entry::REQUEST_HEADER;
use crate::wire::frame::Frame;
use crate::wire::global::{Entry, Region};
use crate::wire::people::PersonEvent;
use crate::wire::people::Withdrawal;
use crate::wire::people::direct::Detour;
use crate::wire::rooms::{Action, Guarded, RoomCommand, ShardEvent};

/// Whether a shard can give this error for a key that it has executed. A client that knows of only one attempt would take
/// it for proof that nothing was stored (H47).
fn hides_first_result(error: ErrorCode) -> bool {
    use ErrorCode::{Banned, EpochMismatch, NotMember, RoomDeleted, RoomUnknown};
    matches!(error, RoomUnknown | RoomDeleted | EpochMismatch | NotMember | Banned)
}

impl Edge {
    pub(super) fn on_frame(&mut self, from: Address, frame: &Frame) {
        let Some((shard, _)) = self.open_replica(from) else { return self.env.stats.ignored += 1 };
        match self.shards.get_mut(shard).upstream.on_frame(&mut self.env, from, frame) {
            Received::Nothing => {}
            Received::Reply(Answered::Nothing) => self.env.stats.ignored += 1,
            Received::Reply(Answered::Registered { refused }) => {
                self.give_up(refused, ErrorCode::Overloaded);
                self.fanout(shard).report_presence();
            }
            Received::Reply(Answered::Reply { waiters, since, request, is_repeat }) => {
                let elapsed = self.env.now.mono.since(since);
                self.env.request_latency.record(elapsed);
                self.env.stats.requests += 1;
                self.env.stats.commands += waiters.len() as u64;
                self.env.stats.request_nanos += u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX);
                self.on_outcomes(shard, waiters, is_repeat, &request[REQUEST_HEADER..], frame.body());
            }
            Received::Refused => self.on_refused(shard),
            Received::Events => {
                self.on_events(shard, frame.body(), frame.header.op.get());
                self.signals.copy_events(shard, frame.body());
            }
            Received::Jump(from) => {
                self.sender(shard).rescan();
                self.fanout(shard).reload_rosters(from);
                self.shards.get_mut(shard).inboxes.note_jump(from);
                self.shards.get_mut(shard).upstream.reload_revocations(&self.env);
                self.fanout(shard).catch_up_all();
            }
            Received::Answer => self.on_answer(shard, frame),
            Received::Signals => self.shards.get_mut(shard).signals.accept_batch(&mut self.env, frame.body()),
        }
    }

    pub(super) fn on_peer_reset(&mut self, address: Address) {
        if let Some((shard, replica)) = self.open_replica(address) {
            self.shards.get_mut(shard).upstream.on_peer_reset(&mut self.env, replica);
        }
    }

    fn open_replica(&self, address: Address) -> Option<(ShardId, ReplicaId)> {
        let Address::Replica { shard, replica } = address else { return None };
        self.shards.upstream(shard).map(|_| (shard, replica))
    }

    fn on_outcomes(
        &mut self,
        shard: ShardId,
        waiters: Vec<Waiter>,
        is_repeat: bool,
        commands: &[u8],
        outcomes: &[u8],
    ) {
        let (mut commands, mut outcomes) = (Reader::new(commands), Reader::new(outcomes));
        for waiter in &waiters {
            let Ok(outcome) = Outcome::decode(&mut outcomes) else {
                self.env.stats.ignored += 1;
                break;
            };
            let Shard { upstream, presence, .. } = self.shards.get_mut(shard);
            upstream.acknowledge(outcome.op);
            if outcome.error == Some(ErrorCode::TooManyPresent) {
                let report = RoomCommand::decode(&mut commands.clone()).expect("this edge encoded it");
                presence.note_refusal(self.env.now.mono, report.action.subject());
            }
            if is_repeat
                && matches!(waiter.what, Waiting::Reply(_))
                && outcome.error.is_some_and(hides_first_result)
            {
                self.give_up(alloc::vec![*waiter], ErrorCode::OutcomeUnknown);
            } else if waiter.what == Waiting::Reply(Method::RoomUpdate) {
                self.on_update_outcome(shard, *waiter, &outcome, commands.clone());
            } else if waiter.what == Waiting::Reply(Method::Read)
                && outcome.error == Some(ErrorCode::EpochMismatch)
            {
                self.on_refused_marker(shard, *waiter, &outcome, commands.clone());
            } else {
                self.on_outcome(shard, *waiter, &outcome, commands.clone());
            }
            commands.long().expect("this edge encoded one for each waiter");
        }
        self.shards.get_mut(shard).upstream.session.recycle(waiters);
    }

    /// Passes an outcome to the edge's own work, if it belongs to any. Returns whether that work takes over the reply.
    #[inline]
    fn continue_work(
        &mut self,
        shard: ShardId,
        waiter: Waiter,
        outcome: &Outcome,
        command: &Reader<'_>,
    ) -> bool {
        let Waiter { id, what, .. } = waiter;
        let action = || RoomCommand::decode(&mut command.clone()).expect("this edge encoded it").action;
        match what {
            Waiting::Copy | Waiting::Reply(Method::Block | Method::Unblock)
                if outcome.epoch
                    > self.env.routing.splits().last(action().subject().tenant, shard).into() =>
            {
                // The tenant has a shard that this edge does not know.
                self.give_up(alloc::vec![waiter], ErrorCode::OutcomeUnknown);
            }
            Waiting::Copy => self.continue_copy(id, outcome, &action()),
            Waiting::Comparison => self.comparer().on_outcome(id, outcome.error),
            Waiting::Deletion => self.deleter().on_outcome(id, outcome, &action()),
            Waiting::Sweep => self.sweeper().on_outcome(id, outcome),
            Waiting::Reply(method @ (Method::Upload | Method::Forward)) if outcome.error.is_none() => {
                let to = ReplyTo { connection: waiter.connection, id, method };
                return self.begin_upload_check(shard, to, &action(), outcome);
            }
            Waiting::Reply(Method::Block | Method::Unblock | Method::Erase) | Waiting::Nobody
                if outcome.error.is_none() =>
            {
                return self.copy_block((waiter, shard, *outcome), action())
                    || self.begin_withdrawal(waiter, shard, outcome, command.clone());
            }
            Waiting::Reply(Method::Erase)
                if outcome.error == Some(ErrorCode::UpgradePending)
                    && outcome.seq == Withdrawal::REQUIRED =>
            {
                return self.promise_withdrawal(waiter, shard, command.clone());
            }
            _ => return false,
        }
        true
    }

    /// Forwards the outcome of the command that `command` is at. Few outcomes need that to be decoded.
    pub(super) fn on_outcome(
        &mut self,
        shard: ShardId,
        waiter: Waiter,
        outcome: &Outcome,
        command: Reader<'_>,
    ) {
        let Waiter { connection, id, what } = waiter;
        let action = || RoomCommand::decode(&mut command.clone()).expect("this edge encoded it").action;
        if self.continue_work(shard, waiter, outcome, &command) {
            return;
        }

        let Some(mut client) = self.end_write(waiter) else { return };
        client.floors.raise(shard, outcome.op);
        // Lines are answered in order, so only the last one in flight can wait for a search.
        let may_search = client.transport() != Transport::Line || client.in_flight() == 0;
        let served = match (what, outcome.error) {
            (
                Waiting::Enter
                | Waiting::Nobody
                | Waiting::Copy
                | Waiting::Comparison
                | Waiting::Deletion
                | Waiting::Sweep,
                _,
            ) => {
                return client.touch();
            }
            (Waiting::Join, None) => return self.finish_join(shard, connection, action().subject().room),
            (Waiting::Reply(method @ Method::KeyPackageClaim), None) => {
                self.read_package(shard, ReplyTo { connection, id, method }, &action(), outcome.seq)
            }
            (
                Waiting::Reply(method @ (Method::Upload | Method::Forward)),
                None | Some(ErrorCode::QuotaExceeded),
            ) => self.answer_upload(shard, ReplyTo { connection, id, method }, &action(), outcome),
            (Waiting::Reply(method @ Method::DirectOpen), None) if Detour::of(outcome).is_some() => {
                self.take_detour(ReplyTo { connection, id, method }, outcome, command.clone())
            }
            (Waiting::Reply(method), None) => {
                let reply = reply_to_write(method, shard, outcome, || Some(action()));
                self.reply(ReplyTo { connection, id, method }, &reply)
            }
            (_, Some(error)) => match (error, action()) {
                (_, action) if self.true_time().doubts_refusal(outcome, &action) => {
                    Err(Refusal::clock_uncertain())
                }
                (ErrorCode::KeyTooOld, Action::Plain(ChatCommand::Publish(publish))) if may_search => {
                    self.search_key(shard, ReplyTo { connection, id, method: Method::Publish }, &publish)
                }
                (ErrorCode::ParentUnknown, Action::Plain(ChatCommand::Publish(reply))) => {
                    Err(self.refusal_of_reply(shard, &reply, outcome))
                }
                (ErrorCode::NotHome, _) => self.refuse_with_home(waiter, outcome),
                (ErrorCode::SlowMode, _) => Err(Refusal::after(error, Duration::from_millis(outcome.seq))),
                (_, action) => Err(refusal_of_write(error, outcome, &action)),
            },
        };
        self.conclude(connection, id, served);
    }

    /// Continues with a query if the shard has left a marker unresolved, or its page was of an earlier room.
    #[cold]
    fn on_refused_marker(&mut self, shard: ShardId, waiter: Waiter, outcome: &Outcome, encoded: Reader<'_>) {
        let Guarded { guard, command, .. } =
            Guarded::decode(&mut encoded.clone()).expect("this edge encoded it");
        let Action::Read(subject, marker) = command.action else {
            // A thread's marker needs no counts.
            return self.on_outcome(shard, waiter, outcome, encoded);
        };
        let seq = match (marker.as_unresolved(), guard) {
            (Some(unresolved), _) => unresolved.seq,
            (None, Some(_)) => Some(marker.seq),
            // The marker is already the result of a query.
            (None, None) => return self.on_outcome(shard, waiter, outcome, encoded),
        };

        let Some(mut client) = self.end_write(waiter) else { return };
        client.cursors.pages.forget(marker.epoch);

        let to = ReplyTo { connection: waiter.connection, id: waiter.id, method: Method::Read };
        let conditions = Conditions { epoch: guard.and_then(|it| it.epoch), ..Conditions::default() };
        let served = self.user_of_write(to.connection, subject.user).and_then(|user| {
            Call { conditions, ..self.call(shard, to, &user, subject.room) }.query_marker(seq)
        });
        self.conclude(to.connection, to.id, served);
    }

    #[cold]
    fn refusal_of_reply(&self, shard: ShardId, reply: &Publish<'_>, outcome: &Outcome) -> Refusal {
        let upstream = self.shards.upstream(shard);
        if upstream.is_some_and(|it| it.support.doubts_refused_reply(&self.env, reply, outcome)) {
            let cause = "the parent is not a message, but an attempt from before the shard's upgrade may still be stored";
            return Refusal::because(ErrorCode::OutcomeUnknown, cause);
        }
        refusal_of_write(ErrorCode::ParentUnknown, outcome, &Action::Plain(ChatCommand::Publish(*reply)))
    }

    fn refuse_with_home(&mut self, Waiter { connection, id, .. }: Waiter, outcome: &Outcome) -> Served {
        let home = Region::read_from_prefix(&outcome.chain.0).ok().map(|(it, _)| Detail::Home(it));
        self.connections.send(
            &mut self.env,
            connection,
            &Output::Error(id, &ErrorCode::NotHome.into(), home.as_ref()),
        );
        Ok(())
    }

    #[cold]
    fn read_package(&mut self, shard: ShardId, to: ReplyTo, claim: &Action<'_>, place: u64) -> Served {
        let user = self.connections.user(to.connection)?;
        self.call(shard, to, &user, "").read_package(claim, place as u32)
    }

    fn search_key(&mut self, shard: ShardId, to: ReplyTo, publish: &Publish<'_>) -> Served {
        let user = self.user_of_write(to.connection, publish.user)?;
        self.call(shard, to, &user, publish.room).begin_key_search(publish)
    }

    /// The user with this name, as whom a connection has sent a write. A server token may act as any user.
    fn user_of_write(&self, connection: ConnectionId, name: &str) -> Result<User, Refusal> {
        let user = self.connections.user(connection)?;
        if *user.name == *name { Ok(user) } else { user.acting_as(Some(name)) }
    }

    /// Returns the client that has waited, if there still is one.
    pub(super) fn end_write(&mut self, Waiter { connection, what, .. }: Waiter) -> Option<Client<'_>> {
        let mut client = self.connections.get_mut(&connection).filter(|_| what.has_client())?;
        client.end_write(what.opens_room());
        Some(client)
    }

    /// Answers waiters with an error, because no outcome will be delivered.
    pub(super) fn give_up(&mut self, waiters: Vec<Waiter>, error: ErrorCode) {
        for waiter in waiters {
            match self.end_write(waiter) {
                Some(mut client) if waiter.what == Waiting::Enter => client.touch(),
                Some(_) => self.conclude(waiter.connection, waiter.id, Err(error.into())),
                None if waiter.what == Waiting::Copy => self.end_copy(waiter.id, Some(error)),
                None => {}
            }
        }
    }

    /// The shard has no session for this edge. If it is the only shard, all clients are sent to other edges, where they
    /// retry their unanswered commands with the same keys.
    fn on_refused(&mut self, shard: ShardId) {
        if self.env.routing.map().is_none() {
            while let Some(connection) = self.connections.first() {
                self.close_with(connection, ErrorCode::TooManyEdges, CloseCode::GOING_AWAY);
            }
            self.shards.get_mut(shard).presence.forget_reports();
        }
        let waiters = self.shards.get_mut(shard).upstream.session.forget_requests();
        self.give_up(waiters, ErrorCode::TooManyEdges);
    }

    /// Delivers the events of an op, in order.
    fn on_events(&mut self, shard: ShardId, events: &[u8], op: u64) {
        let mut reader = Reader::new(events);
        while !reader.is_empty() {
            if PersonEvent::is_next(&reader) {
                let Ok(event) = PersonEvent::decode(&mut reader) else { return self.env.stats.ignored += 1 };
                let Shard { upstream, inboxes, .. } = self.shards.get_mut(shard);
                upstream.support.note_personal_data();
                match AttentionEvent::of(&event) {
                    Some(it) => self.on_attention(shard, event.tenant, it, op),
                    None => inboxes.apply_personal(event, op),
                }
                continue;
            }
            if ShardEvent::is_next(&reader)
                && let Ok(event) = ShardEvent::decode(&mut reader.clone())
            {
                reader.long().expect("it was decoded");
                self.on_shard_event(shard, event, op);
                continue;
            }
            match RoomEvent::decode_with_trailer(&mut reader) {
                Ok((RoomEvent::Message(message), origin)) => {
                    let message = Entry::new(message, origin);
                    let rest = reader.rest();
                    let burst = self.fanout(shard).deliver_from(message, &mut reader, op);
                    self.on_burst_activity(shard, &rest[..rest.len() - reader.rest().len()], op);

                    let webhooks = &mut self.shards.get_mut(shard).webhooks;
                    let now = self.env.now.mono;
                    self.polls.note((message.tenant, message.room, message.origin.is_some()), shard, op, now);
                    webhooks.note(&message, shard, now);
                    burst.iter().skip(1).for_each(|message| webhooks.note(message, shard, now));
                }
                Ok((RoomEvent::Presence { tenant, room, user, present }, _)) => {
                    if let Some(at) = self.rooms.find_on(shard, tenant, room) {
                        self.fanout(shard).presence_changed(at, user, present, op);
                    }
                }
                Ok((RoomEvent::Opened { .. }, _)) => {}
                Err(_) => {
                    self.env.stats.ignored += 1;
                    return;
                }
            }
        }
    }

    /// Applies the activity events between the entries of a burst.
    fn on_burst_activity(&mut self, shard: ShardId, events: &[u8], op: u64) {
        let mut reader = Reader::new(events);
        while !reader.is_empty() {
            if ShardEvent::is_next(&reader) {
                self.on_shard_event(shard, ShardEvent::decode(&mut reader).expect("it was decoded"), op);
            } else {
                reader.long().expect("it was decoded");
            }
        }
    }

    pub(super) fn on_shard_event(&mut self, shard: ShardId, event: ShardEvent<'_>, op: u64) {
        if let ShardEvent::Revoked { tenant, user, before_ms } = event {
            // It may be the start of a user's deletion.
            self.deleter().list_soon(shard);
            self.comparisons.notify(&self.env, tenant);
            return self.on_revocation(tenant, Some(user).filter(|user| !user.is_empty()), before_ms);
        }
        let Shard { upstream, inboxes, webhooks, .. } = self.shards.get_mut(shard);
        if let ShardEvent::Deleted { tenant, room, .. } = event {
            webhooks.note_deletion(tenant, room, op);
            self.polls.note((tenant, room, true), shard, op, self.env.now.mono);
        }
        inboxes.apply(&mut upstream.interest, &event, op);
        if let ShardEvent::Member { .. } = event {
            upstream.support.note_member();
        }
        self.rooms.note_marker(shard, &event, op);
        self.rooms.extend_trail(inboxes, upstream, &event, op);
        self.fanout(shard).enforce(&event, op);
    }
}

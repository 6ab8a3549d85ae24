//! What the shards execute for the reference model's calls, so that it learns the outcome of a write without an answer.
//!
//! The commands are taken from the edges' requests, and their outcomes from the replies that replicas keep or send.
//!
//! Invariant: each execution in a shard's newest history is reported once, in the turn of the first replica that makes it.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use tigerchat_core::edge::Edge;
use tigerchat_core::types::{Address, ConnectionId, Instant, ShardId};
use tigerchat_core::vsr::replica::Status;
use tigerchat_core::wire::PersonChange;
use tigerchat_core::wire::chat::{Command as ChatCommand, Key, OUTCOME, Outcome};
use tigerchat_core::wire::codec::Reader;
use tigerchat_core::wire::entry::RequestHeader;
use tigerchat_core::wire::frame::{Command, FrameHeader};
use tigerchat_core::wire::rooms::{Action, Change, RoomCommand, RoomKind};
use tigerchat_model::{CLIENTS, GivenKey, Signature, Ticket, Workload};
use zerocopy::FromBytes;

use super::{ApiClients, TENANTS};
use crate::world::World;
use crate::world::clock::wall;
use crate::world::network::Place;
use crate::world::process::{Act, Role};

/// The requests that have commands for the model's calls.
#[derive(Debug, Default)]
pub(super) struct Requests {
    all: BTreeMap<RequestId, Request>,
    /// Those that may still be executed.
    pending: BTreeSet<RequestId>,
    /// When each edge was last seen without any attempt that its client has given up.
    drained_at: BTreeMap<Place, Instant>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct RequestId {
    shard: ShardId,
    edge: u64,
    session: u64,
    number: u64,
}

#[derive(Debug)]
struct Request {
    digest: u128,
    writes: Vec<Write>,
    /// The op at which it was executed, or by which its session had ended. Zero while it is pending.
    ended_at: u64,
    is_reported: bool,
}

#[derive(Clone, Debug)]
struct Write {
    /// The command's place in its request.
    at: usize,
    workload: usize,
    ticket: Ticket,
    room: String,
    /// For a report, the epoch of the room that the edge has read.
    reported_epoch: Option<Value>,
    /// The parent, if it is the marker of a thread.
    thread: Option<u64>,
}

impl Requests {
    /// The new history may have a request in its log that the old one has ended after this op.
    pub(super) fn fork(&mut self, shard: ShardId, op: u64) {
        for (id, request) in self.all.iter_mut().filter(|(id, it)| id.shard == shard && it.ended_at > op) {
            request.ended_at = 0;
            request.is_reported = false;
            self.pending.insert(*id);
        }
    }

    fn end(&mut self, id: RequestId, op: u64) -> &mut Request {
        self.pending.remove(&id);
        let request = self.all.get_mut(&id).expect("it was noted");
        request.ended_at = op;
        request
    }
}

/// `None` for an upload, and for a command that no client's call makes.
fn signature<'a>(action: &Action<'a>) -> Option<Signature<'a>> {
    let subject = action.subject();
    let in_room = |method| Signature { method, user: subject.user, target: subject.room };
    let with_target = |method, target| Signature { method, user: subject.user, target };
    Some(match *action {
        Action::Plain(ChatCommand::RoomOpen { .. }) => in_room("room_open"),
        Action::Plain(ChatCommand::Publish(_)) => in_room("publish"),
        Action::Plain(ChatCommand::Erase(_)) | Action::Moderate(_) => in_room("erase"),
        Action::Entry(_, Change::Create { kind: RoomKind::Direct, .. }) => with_target("direct_open", ""),
        Action::Entry(_, Change::Create { .. }) => in_room("room_create"),
        Action::Entry(_, Change::Update(_)) => in_room("room_update"),
        Action::Entry(_, Change::Member { .. }) => in_room("member_set"),
        Action::Entry(_, Change::Edit { .. }) => in_room("edit"),
        Action::Entry(_, Change::RemoveFile(_)) => in_room("attachment_remove"),
        Action::Entry(_, Change::React { .. }) => in_room("react"),
        Action::Entry(_, Change::Handshake { .. }) => in_room("handshake"),
        Action::Entry(_, Change::Report | Change::QuotingReport(_)) => with_target("report", ""),
        Action::Attachment(_, change) if change.is_cancellation() => in_room("upload_cancel"),
        Action::Delete(..) => in_room("room_delete"),
        Action::Read(..) | Action::Person(_, PersonChange::ReadThread { .. }) => in_room("read"),
        Action::Revoke(..) => with_target("revoke", ""),
        Action::Person(_, PersonChange::Inbox { .. } | PersonChange::Notify { .. }) => in_room("inbox_set"),
        Action::Person(_, PersonChange::Profile(_)) => with_target("user_set", ""),
        Action::Person(_, PersonChange::Block { user, stamp: 0, .. }) => with_target("block", user),
        Action::Person(_, PersonChange::Device(..)) => with_target("device_set", ""),
        Action::Person(_, PersonChange::Delete { .. }) => with_target("user_delete", ""),
        _ => return None,
    })
}

fn has_key(action: &Action<'_>, given: Option<GivenKey<'_>>) -> bool {
    let key = match action {
        // Its key is opaque, but always the edge's own.
        Action::Entry(_, Change::Create { kind: RoomKind::Direct, .. }) => return given.is_none(),
        Action::Plain(ChatCommand::Publish(entry)) | Action::Entry(entry, _) => entry.key,
        Action::Plain(ChatCommand::Erase(erase)) | Action::Moderate(erase) => erase.key,
        _ => return given.is_none(),
    };
    match given {
        Some(GivenKey::Dated(text)) => u128::from_str_radix(text, 16) == Ok(u128::from_be_bytes(key.0)),
        Some(GivenKey::Opaque(text)) => key == Key::opaque(text),
        None => !key.is_opaque(),
    }
}

fn identify(workloads: &[Workload], action: &Action<'_>, at: usize) -> Option<Write> {
    let subject = action.subject();
    let workload = TENANTS.iter().position(|it| *it == subject.tenant)?;
    let ticket = workloads.get(workload)?.identify(signature(action)?, &|given| has_key(action, given))?;

    let reported_epoch = match action {
        Action::Entry(entry, Change::Report | Change::QuotingReport(_)) => {
            Some(serde_json::from_slice::<Value>(entry.body).expect("a report is JSON")["epoch"].take())
        }
        _ => None,
    };
    let thread = match *action {
        Action::Person(_, PersonChange::ReadThread { thread, .. }) => Some(thread),
        _ => None,
    };
    Some(Write { at, workload, ticket, thread, room: subject.room.into(), reported_epoch })
}

/// The result of a write that has an entry.
pub(super) fn commit_result(shard: ShardId, outcome: &Outcome) -> Value {
    json!({
        "epoch": outcome.epoch,
        "shard": shard.0,
        "op": outcome.op,
        "index": outcome.index,
        "seq": outcome.seq,
        "time": outcome.time,
        "chain": data_encoding::HEXLOWER.encode(&outcome.chain.0),
        "duplicate": outcome.duplicate,
    })
}

/// The reply that an edge would make of a successful outcome.
fn result_of(write: &Write, shard: ShardId, outcome: &Outcome) -> Value {
    let Outcome { epoch, seq, time, index, .. } = *outcome;
    let room = &write.room;
    let mut result = match write.ticket.method() {
        "room_open" => json!({"epoch": epoch, "head": seq, "chain": commit_result(shard, outcome)["chain"]}),
        "room_create" | "direct_open" => json!({"room": room, "epoch": epoch, "head": seq}),
        "room_delete" => json!({"room": room, "epoch": epoch}),
        "read" => json!({"room": room, "thread": write.thread, "seq": seq, "unread": time, "index": index}),
        "revoke" | "user_delete" => json!({"before": time / 1_000_000}),
        "inbox_set" | "user_set" | "block" | "unblock" | "device_set" | "device_remove" | "upload_cancel"
        | "key_package_claim" => json!({"index": index}),
        _ => commit_result(shard, outcome),
    };

    result["shard"] = shard.0.into();
    result["op"] = outcome.op.into();
    if let Some(epoch) = &write.reported_epoch {
        result["reported_epoch"] = epoch.clone();
    }
    result
}

impl ApiClients {
    fn note_request(&mut self, shard: ShardId, payload: &[u8]) {
        let Ok((header, commands)) = RequestHeader::read_from_prefix(payload) else { return };
        let id = RequestId {
            shard,
            edge: header.client.get(),
            session: header.session.get(),
            number: header.number.get(),
        };
        let digest = header.digest.get();
        match self.requests.all.get(&id) {
            Some(known) if known.digest == digest => return,
            // A new history uses the numbers of sessions again.
            Some(_) => {
                self.requests.all.remove(&id);
                self.requests.pending.remove(&id);
            }
            None => {}
        }
        if !self.workloads.iter().any(Workload::has_pending_writes) {
            return;
        }

        let mut reader = Reader::new(commands);
        let decoded = std::iter::from_fn(|| RoomCommand::decode(&mut reader).ok()).enumerate();
        let writes = Vec::from_iter(decoded.filter_map(|(at, it)| identify(&self.workloads, &it.action, at)));
        if !writes.is_empty() {
            self.requests.all.insert(id, Request { digest, writes, ended_at: 0, is_reported: false });
            self.requests.pending.insert(id);
        }
    }
}

impl World<'_> {
    /// Call it after each turn, before its effects are carried out.
    pub(crate) fn follow_model_writes(&mut self, place: Place, acts: &[Act]) {
        if self.users.api.is_none() {
            return;
        }
        let is_replica = matches!(self.processes[place].role, Role::Replica(_));
        if is_replica && !self.is_current(place) {
            return;
        }

        if acts.iter().any(|act| matches!(act, Act::Send { command: Command::Eviction, .. })) {
            let now = wall(self.now).0;
            self.api().workloads.iter_mut().for_each(|workload| workload.note_eviction(now));
        }

        for act in acts {
            let Act::Send { to, command: command @ (Command::Request | Command::Reply), bytes } = act else {
                continue;
            };
            let (header, payload) = FrameHeader::read_from_prefix(bytes).expect("a frame has a header");
            match (*command, *to) {
                (Command::Request, Address::Replica { shard, .. }) if !is_replica => {
                    self.api().note_request(shard, payload);
                }
                // The session may have ended in the same turn.
                (Command::Reply, Address::Edge(edge)) if is_replica => {
                    let id = RequestId {
                        shard: self.shard_at(place),
                        edge: edge.0,
                        session: header.session(),
                        number: header.request_number(),
                    };
                    self.report_outcomes(id, header.op.get(), payload);
                }
                _ => {}
            }
        }

        if is_replica {
            let shard = self.shard_at(place);
            let pending =
                Vec::from_iter(self.api().requests.pending.iter().copied().filter(|it| it.shard == shard));
            pending.into_iter().for_each(|id| self.look_for_request(place, id));
        }
    }

    /// Ends a request that this replica has executed, or will never execute.
    fn look_for_request(&mut self, place: Place, id: RequestId) {
        let Some((replica, api)) = self.replica(place).zip(self.users.api.as_ref()) else { return };
        let session = replica.sessions().of_client(id.edge).filter(|it| it.session == id.session);
        if session.is_some_and(|it| it.number < id.number) {
            return;
        }

        let reply = session.and_then(|it| it.reply(id.number));
        if let Some(reply) = reply.filter(|it| it.digest == api.requests.all[&id].digest).cloned() {
            return self.report_outcomes(id, reply.op, &reply.outcomes);
        }

        let info = replica.observe();
        let has_state = info.status == Status::Normal && !info.state_lost && !info.transferring;
        if has_state && info.commit >= id.session {
            self.api().requests.end(id, info.commit);
        }
    }

    fn report_outcomes(&mut self, id: RequestId, op: u64, outcomes: &[u8]) {
        let requests = &mut self.api().requests;
        if requests.all.get(&id).is_none_or(|it| it.is_reported) {
            return;
        }
        let request = requests.end(id, op);
        request.is_reported = true;

        for write in request.writes.clone() {
            let mut reader = Reader::new(&outcomes[write.at * OUTCOME..]);
            let outcome = Outcome::decode(&mut reader).expect("each command has an outcome");
            // A key that is used gets the op of its first execution.
            if outcome.error.is_none() && outcome.op == op {
                let result = result_of(&write, id.shard, &outcome);
                self.tell_model(write.workload, |workload, now| {
                    workload.note_execution(write.ticket, outcome.index, result, now);
                });
            }
        }
    }

    /// Tells this user's workload which of its lost attempts are neither at an edge nor on their way into a log.
    pub(super) fn end_model_doubts(&mut self, user: usize) {
        if !self.api().client(user).0.has_doubts() {
            return;
        }

        let now = self.now;
        let mut horizon = now;
        for place in self.edge_places.clone() {
            let edge = self.processes[place].node.as_ref().and_then(|node| node.edge());
            let is_drained = edge.is_none_or(|edge| self.is_drained(edge));
            let drained_at = self.api().requests.drained_at.entry(place).or_default();
            if is_drained {
                *drained_at = now;
            }
            horizon = horizon.min(*drained_at);
        }

        if self.api().requests.pending.is_empty() {
            self.api().client(user).0.end_doubts_before(wall(horizon).0);
        }
    }

    /// Whether an edge holds no command, and no connection that one of the model's clients has left.
    fn is_drained(&self, edge: &Edge) -> bool {
        let api = self.users.api.as_ref().expect("the run has the model");
        let clients = &self.users.users[api.first..][..api.workloads.len() * CLIENTS];
        let is_in_use =
            |id| clients.iter().any(|it| it.attachment.as_ref().is_some_and(|it| it.connection == id));

        edge.is_idle()
            && edge
                .connections_from(ConnectionId(0))
                .filter(|it| it.user.is_some_and(|(tenant, _)| TENANTS.contains(&tenant)))
                .all(|it| is_in_use(it.id))
    }
}

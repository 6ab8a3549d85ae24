//! Observations of what clients send and are sent, beyond those in [`What`](super::What).
//!
//! They go to an observer of their own, in order with the other observations.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::ControlFlow;
use std::time::Duration;

use serde_json::Value;
use tigerchat_core::edge::{AdmissionEvent, TracedSlice};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::io::CloseCode;
use tigerchat_core::types::{ConnectionId, Instant, ReplicaId, ShardId, TenantId};

use super::sessions::SessionEvent;
use super::teams::TeamEvent;
use super::webhooks::WebhookEvent;
use super::{CallId, UserId};
use crate::observe::global::{GlobalEvent, REGIONS};
use crate::observe::record::Record;
use crate::observe::remains::Remains;
use crate::observe::tally::Tally;
use crate::observe::wipes::WrongWipe;
use crate::operator::edge_limit::LimitReport;
use crate::workload::notices::Notice;
use crate::world::World;
use crate::world::network::Place;

/// Receives each [`ClientEvent`] with its virtual time. Returning `Break` stops the run.
pub type ClientObserver<'a> = dyn FnMut(Instant, &ClientEvent) -> ControlFlow<()> + 'a;

/// Something that happened in a run with an [application](crate::application).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ApplicationEvent {
    /// A frame on the connection with this number.
    Sent(u64, String),
    Received(u64, String),
    /// Something outside the cluster.
    Note(String),
    /// What the application has counted, and what its checkers have found.
    End(BTreeMap<&'static str, u64>, Option<crate::application::Violation>),
    /// The same counts with their workload, just before its end.
    #[doc(hidden)]
    Counted(crate::faults::mix::Workload, BTreeMap<&'static str, u64>),
}

impl fmt::Display for ApplicationEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Sent(connection, frame) => write!(f, "{connection} -> {frame}"),
            Self::Received(connection, frame) => write!(f, "{connection} <- {frame}"),
            Self::Note(note) => f.write_str(note),
            Self::Counted(workload, _) => write!(f, "the workload `{}` ends", workload.name()),
            Self::End(counts, _) => write!(f, "the application has ended: {counts:?}"),
        }
    }
}

/// Something that happened on the way to or from a client.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClientEvent {
    /// A user's identity, reported before its first call.
    Identified {
        user: UserId,
        tenant: TenantId,
        name: String,
    },
    /// One attempt of a publish was written to a connection.
    PublishSent {
        user: UserId,
        connection: ConnectionId,
        call: CallId,
    },
    /// One attempt of a call got a temporary error.
    Deferred {
        user: UserId,
        call: CallId,
        error: ErrorCode,
    },
    /// A `key_conflict` error named `seq` as the key's first use. It follows the call's `Refused`.
    Conflict {
        user: UserId,
        call: CallId,
        seq: u64,
    },
    /// A replica of an idle shard reports that its disk is purged, or is `late` after this time. `holds` has the messages
    /// whose bodies are on that disk, and `firsts` each room's first retained sequence.
    Purged {
        replica: ReplicaId,
        late: Option<Duration>,
        holds: Vec<(String, u64)>,
        firsts: Vec<(String, u64)>,
    },
    /// The highest op that a user has seen rose. Reported only in runs with erasures.
    FloorRaised {
        user: UserId,
        op: u64,
    },
    /// The room's head in the reply to a `subscribe`. It follows `Subscribed`. If `tracks_presence`, the user
    /// maintains a list of the room's users for as long as the subscription lasts.
    SubscriptionOpened {
        user: UserId,
        room: String,
        head: u64,
        tracks_presence: bool,
    },
    /// A subscriber requested a page of a room's users.
    PresenceRequested {
        user: UserId,
        call: CallId,
        room: String,
    },
    /// The reply to that request: the users whose names follow `after`. With `more`, it ends at its last name.
    PresenceListed {
        user: UserId,
        call: CallId,
        room: String,
        after: String,
        names: Vec<String>,
        more: bool,
    },
    /// A subscriber was sent the number of a room's users. While `counts_only`, it gets no other presence.
    PresenceCounted {
        user: UserId,
        room: String,
        users: usize,
        counts_only: bool,
    },
    /// A presence push reached a user that tracks presence.
    PresencePushed {
        user: UserId,
        room: String,
        name: String,
        present: bool,
    },
    /// An edge with a limit on each user's commands read one attempt of a call. `edge` is its place and life,
    /// and `at` is on its monotonic clock.
    CommandRead {
        user: UserId,
        connection: ConnectionId,
        call: CallId,
        edge: (usize, u64),
        at: Instant,
        per_second: u32,
        burst: u32,
    },
    /// An answer to such an attempt reached the user.
    CommandAnswered {
        user: UserId,
        connection: ConnectionId,
        call: CallId,
        rate_limited: bool,
    },
    /// An edge closed a connection. A `healthy` one was intact, and its user always read at full speed.
    Closed {
        user: UserId,
        code: CloseCode,
        healthy: bool,
    },
    /// A replica sent an edge the body of a message that some call tries to erase, in its feed or else in a
    /// page. It precedes the other observations of the replica's turn.
    BodyServed {
        replica: ReplicaId,
        room: String,
        seq: u64,
        in_feed: bool,
    },
    /// Something happened in a room with members.
    Team(TeamEvent),
    /// Something happened to an application on top of the client session, or in one of its rooms.
    Session(SessionEvent),
    /// Something happened in the workload of the reference model.
    Model(ModelEvent),
    /// A greedy user has repeated a call until it was refused, or a modest one has made it once.
    ShareUsed {
        tenant: TenantId,
        is_greedy: bool,
        method: &'static str,
        refusal: Option<String>,
    },
    /// Something happened at the receiver of the webhooks.
    Webhook(WebhookEvent),
    /// A shard without faults has been left in idle mode for a while.
    Idled {
        changed_view: bool,
    },
    /// Then its primary was cut off and a user published. A backup left the view this much later, or never did.
    IdleFailover {
        detection: Duration,
    },
    /// A record of a run with a directory, and its time.
    Cluster(Instant, Record),
    /// A region of a run with global rooms, and what happened there.
    Global(usize, GlobalEvent),
    Application(ApplicationEvent),
    #[doc(hidden)]
    Notice(Notice),
    #[doc(hidden)]
    Tally(Tally),
    #[doc(hidden)]
    Remains(Box<Remains>),
    #[doc(hidden)]
    WrongWipe(Box<WrongWipe>),
    /// The description of a text that the author index lacks.
    #[doc(hidden)]
    MissedAuthor(String),
    #[doc(hidden)]
    EdgeLimit(LimitReport),
    /// A table of what a large run has counted.
    #[doc(hidden)]
    Traffic(String),
    /// What one turn of an edge did with its clients' commands for a shard.
    #[doc(hidden)]
    Admission {
        edge: usize,
        place: Place,
        shard: ShardId,
        events: Vec<AdmissionEvent>,
    },
    /// The slices of fan-out in one turn of an edge, which may have `size` connections each.
    #[doc(hidden)]
    Slices {
        place: Place,
        size: usize,
        slices: Vec<TracedSlice>,
    },
    /// A primary has committed, and has sent this many heartbeats a ping interval apart, without ending a rest.
    #[doc(hidden)]
    RestOutdated {
        heartbeats: u32,
    },
}

/// A frame of one of the reference model's clients, or a result of the model.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ModelEvent {
    Sent {
        client: usize,
        frame: Value,
    },
    Received {
        client: usize,
        frame: Value,
    },
    /// The model does not allow an answer or a push.
    Violated(String),
    /// At quiescence, the methods, members, pushes and errors that the model has judged.
    Covered(Vec<String>),
}

impl fmt::Display for ModelEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Sent { client, frame } => write!(f, "client {client} sends {frame}"),
            Self::Received { client, frame } => write!(f, "client {client} gets {frame}"),
            other => write!(f, "{other:?}"),
        }
    }
}

impl ClientEvent {
    fn fmt_presence(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::PresenceRequested { user, call, room } => {
                write!(f, "user {} requests the users of {room}: call {}", user.0, call.0)
            }
            Self::PresenceListed { user, call, room, names, more, .. } => {
                let more = if *more { " and more" } else { "" };
                write!(f, "user {}: call {} lists {names:?}{more} in {room}", user.0, call.0)
            }
            Self::PresencePushed { user, room, name, present } => {
                let verb = if *present { "entered" } else { "left" };
                write!(f, "user {} is notified that {name} {verb} {room}", user.0)
            }
            Self::PresenceCounted { user, room, users, counts_only } => {
                let next = if *counts_only { "counts" } else { "changes" };
                write!(f, "user {} is notified that {room} has {users} users; {next} follow", user.0)
            }
            other => write!(f, "{other:?}"),
        }
    }
}

impl fmt::Display for ClientEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Team(event) => write!(f, "teams: {event:?}"),
            Self::Model(event) => write!(f, "model: {event}"),
            Self::ShareUsed { .. } => write!(f, "shares: {self:?}"),
            Self::Webhook(event) => write!(f, "webhooks: {event:?}"),
            Self::Session(SessionEvent::Note(what)) => write!(f, "sessions: {what}"),
            Self::Session(event) => write!(f, "sessions: {event:?}"),
            Self::Cluster(_, record) => record.fmt(f),
            Self::Global(region, event) => write!(f, "{}: {event}", REGIONS[*region]),
            Self::Application(event) => event.fmt(f),
            Self::Notice(notice) => write!(f, "operation: {notice:?}"),
            Self::Remains(remains) => remains.fmt(f),
            Self::WrongWipe(wrong) => wrong.fmt(f),
            Self::MissedAuthor(missed) => f.write_str(missed),
            Self::EdgeLimit(report) => report.fmt(f),
            Self::Traffic(table) => f.write_str(table),
            Self::Admission { edge, shard, events, .. } => write!(f, "edge {edge}: {shard:?}: {events:?}"),
            Self::Slices { place, slices, .. } => write!(f, "fan-out at place {place}: {slices:?}"),
            Self::Tally(tally) => write!(f, "tally: {tally:?}"),
            Self::Idled { changed_view: false } => f.write_str("the idle shard keeps its view"),
            Self::Idled { changed_view: true } => f.write_str("the idle shard has changed its view"),
            Self::RestOutdated { heartbeats } => {
                write!(f, "an edge still rests {heartbeats} spaced heartbeats after a commit")
            }
            Self::IdleFailover { detection } => {
                write!(f, "the idle shard has missed its primary for {detection:?}")
            }
            Self::Identified { user, tenant, name } => {
                write!(f, "user {} is {name} of tenant {}", user.0, tenant.0)
            }
            Self::PublishSent { user, connection, call } => {
                write!(f, "user {} sends call {} on connection {}", user.0, call.0, connection.0)
            }
            Self::Deferred { user, call, error } => {
                write!(f, "user {}: call {} must be retried: {}", user.0, call.0, error.entry().name)
            }
            Self::Conflict { user, call, seq } => {
                write!(f, "user {}: the key of call {} belongs to message {seq}", user.0, call.0)
            }
            Self::Purged { replica, holds, .. } => {
                write!(f, "replica {} has {} bodies after the time for a purge", replica.0, holds.len())
            }
            Self::FloorRaised { user, op } => write!(f, "user {} has seen op {op}", user.0),
            Self::SubscriptionOpened { user, room, head, .. } => {
                write!(f, "user {} is told that {room} has head {head}", user.0)
            }
            Self::PresenceRequested { .. }
            | Self::PresenceListed { .. }
            | Self::PresencePushed { .. }
            | Self::PresenceCounted { .. } => self.fmt_presence(f),
            Self::CommandRead { user, call, .. } => write!(f, "user {}: call {} is read", user.0, call.0),
            Self::CommandAnswered { user, call, rate_limited, .. } => {
                let fate = if *rate_limited { "over" } else { "within" };
                write!(f, "user {}: call {} was {fate} the rate limit", user.0, call.0)
            }
            Self::Closed { user, code, .. } => {
                write!(f, "an edge closes the connection of user {} with code {}", user.0, code.0)
            }
            Self::BodyServed { replica, room, seq, in_feed } => {
                let path = if *in_feed { "its feed" } else { "a page" };
                write!(f, "replica {} sends the body of message {seq} of {room} in {path}", replica.0)
            }
        }
    }
}

impl World<'_> {
    /// Passes an event to the client observer, if there is one.
    pub(crate) fn observe_client(&mut self, event: ClientEvent) {
        if let Some(observer) = self.client_observer.as_mut().filter(|_| !self.stopped) {
            self.stopped = observer(self.now, &event).is_break();
        }
    }
}

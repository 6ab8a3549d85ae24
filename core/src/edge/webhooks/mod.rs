//! Webhooks: a tenant's events, handed to the IO layer for delivery, at least once and in order per room.
//!
//! Invariant: every retained event from before its room's stored cursor has been accepted by the receiver or skipped by an
//! operator, and an event is offered only after all earlier ones of its room were (I57). Both hold with any number of
//! senders, so the election of one only keeps duplicates rare.
//!
//! | module | job |
//! |---|---|
//! | `control` | a webhook's room in the shard: the election, and the stored ledger |
//! | `stream` | finding changed and deleted rooms in the change stream |
//! | `backlog`, `room` | the events that are not delivered yet, and what to do next for each room |
//! | `failures` | failed events in the ledger, and an operator's orders |
//! | `sending` | the rooms' reads and deliveries |
//! | `throttle` | the pauses that a receiver causes |

mod authors;
mod backlog;
mod control;
mod failures;
mod room;
mod sending;
mod stream;
mod throttle;

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use self::authors::{AuthorRead, AuthorReads};
use self::backlog::Backlog;
use self::control::Control;
pub(crate) use self::throttle::Refused;
use self::throttle::Throttle;
use super::env::Env;
use super::upstream::{Answer, Upstream, WebhookRead};
use crate::types::{Instant, Now, ShardId, TenantId};
use crate::wire::global;
use crate::wire::webhooks::{EVENT_TYPES, Event};

/// The type of the event for each kind of entry, from kind 1 on.
pub const WEBHOOK_EVENTS: [&str; 6] = *EVENT_TYPES.first_chunk().expect("there are more");

/// A receiver of one tenant's entries. Its address and secret stay in the IO layer.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Webhook {
    pub tenant: TenantId,
    pub tenant_name: String,
    /// Identifies its cursor within the tenant. At most 64 characters of a room name.
    pub name: Arc<str>,
    /// Which of [`WEBHOOK_EVENTS`] it receives.
    pub events: [bool; 6],
    /// It also receives `room.deleted`, which has no entry.
    pub has_deletions: bool,
}

impl Webhook {
    /// A webhook that receives all entries.
    #[must_use]
    pub fn new(tenant: TenantId, tenant_name: &str, name: &str) -> Self {
        Self {
            tenant,
            tenant_name: tenant_name.into(),
            name: name.into(),
            events: [true; 6],
            has_deletions: false,
        }
    }
}

/// One attempt to deliver an event. The IO layer must report its end with
/// [`Edge::delivery_ended`](super::Edge::delivery_ended) or [`delivery_refused`](super::Edge::delivery_refused).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Delivery {
    pub ticket: u64,
    pub tenant: TenantId,
    pub webhook: Arc<str>,
    /// The same in every attempt, on every edge.
    pub id: String,
    pub room: Arc<str>,
    /// Zero for a deletion.
    pub seq: u64,
    /// One of [`EVENT_TYPES`].
    pub event: &'static str,
    /// The event's time, in Unix nanoseconds.
    pub time: u64,
    /// A JSON object.
    pub data: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeliveryOutcome {
    /// The receiver has taken the event.
    Accepted,
    /// It is tried again after a backoff, and not before the time that the receiver has asked for.
    Failed { retry_after: Option<Duration> },
}

/// A webhook's state on one edge, for metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct WebhookStatus<'a> {
    pub webhook: &'a Webhook,
    pub is_sender: bool,
    /// The age of the oldest entry that may be undelivered. Zero unless this edge is the sender.
    pub lag: Duration,
    pub accepted: u64,
    pub failed: u64,
    /// The rooms that wait for a failed event, and the skipped events that can be replayed. Zero unless it is the sender.
    pub failing: u64,
    pub skipped: u64,
    /// What is left of the pause that the receiver has caused.
    pub pause: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct Webhooks {
    configured: Vec<Webhook>,
    offered: VecDeque<Delivery>,
    tickets: u64,
    /// One for each configured webhook.
    throttles: Vec<Throttle>,
    /// The last ticket of an earlier configuration, whose receiver may have been another.
    outdated: u64,
}

/// The webhooks of the tenants on one shard. Each shard elects its own sender, and has its own cursor.
#[derive(Debug, Default)]
pub(crate) struct ShardWebhooks {
    /// By a number that is never reused.
    hooks: BTreeMap<u32, Hook>,
    added: u32,
    /// The webhook, room and event of each delivery that has not ended, by ticket. The event goes with its backlog.
    in_flight: BTreeMap<u64, (u32, Arc<str>, Option<Event>)>,
    ended: Vec<(u64, Result<(), Refused>)>,
    author_reads: AuthorReads,
}

#[derive(Debug)]
struct Hook {
    config: Webhook,
    /// Its place among the configured webhooks, unless it is retired.
    place: usize,
    control: Control,
    /// Present while this edge is the sender.
    backlog: Option<Backlog>,
    accepted: u64,
    failed: u64,
}

impl ShardWebhooks {
    fn backlog(&mut self, hook: u32) -> Option<&mut Backlog> {
        self.hooks.get_mut(&hook)?.backlog.as_mut()
    }

    pub(crate) fn next_author_read(&mut self) -> Option<AuthorRead> {
        self.author_reads.unsent.pop()
    }

    pub(crate) fn has_hooks(&self) -> bool {
        !self.hooks.is_empty()
    }

    /// Notes the end of an attempt, if it is this shard's. Returns whether it is.
    pub(crate) fn end_delivery(&mut self, ticket: u64, outcome: Result<(), Refused>) -> bool {
        let is_known = self.in_flight.contains_key(&ticket);
        self.ended.extend(is_known.then_some((ticket, outcome)));
        is_known
    }

    /// The tenants whose entries this edge sends.
    pub(crate) fn sending_tenants(&self) -> impl Iterator<Item = TenantId> {
        self.hooks.values().filter(|hook| hook.backlog.is_some()).map(|hook| hook.config.tenant)
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        let of = |hook: &Hook| {
            hook.backlog.iter().filter_map(Backlog::deadline).fold(hook.control.tick_at, Ord::min)
        };
        self.hooks.values().map(of).min()
    }

    /// Takes an entry from the feed.
    pub(crate) fn note(&mut self, entry: &global::Entry<'_>, shard: ShardId, now: Instant) {
        for Hook { config, control, backlog, .. } in self.hooks.values_mut() {
            let Some(backlog) = backlog else { continue };
            control.note(entry, backlog, now);
            backlog.note(entry, config, shard, now);
        }
    }

    pub(crate) fn note_deletion(&mut self, tenant: TenantId, room: &str, op: u64) {
        let hooks = self.hooks.values_mut().filter(|hook| hook.config.tenant == tenant);
        hooks.filter_map(|hook| hook.backlog.as_mut()).for_each(|backlog| backlog.note_deletion(room, op));
    }

    /// Ends the backoff of all rooms.
    pub(crate) fn wake_all(&mut self) {
        for backlog in self.hooks.values_mut().filter_map(|hook| hook.backlog.as_mut()) {
            backlog.names().iter().for_each(|name| backlog.wake(name));
        }
    }
}

impl Webhooks {
    pub(crate) fn configure(&mut self, webhooks: &[Webhook]) {
        self.configured = webhooks.into();
        (self.throttles, self.outdated) = (alloc::vec![Throttle::default(); webhooks.len()], self.tickets);
    }

    /// What is left of each configured webhook's pause.
    pub(crate) fn pauses(&self, now: Instant) -> impl Iterator<Item = Duration> {
        self.throttles.iter().map(move |throttle| throttle.all.until.max(now).since(now))
    }

    pub(crate) fn configured(&self) -> &[Webhook] {
        &self.configured
    }

    pub(crate) fn next_delivery(&mut self) -> Option<Delivery> {
        self.offered.pop_front()
    }
}

impl<'a> WebhookStatus<'a> {
    pub(super) fn of(
        (webhook, pause): (&'a Webhook, Duration),
        all: impl Iterator<Item = &'a ShardWebhooks>,
        now: Now,
    ) -> Self {
        let (is_sender, lag, accepted, failed, failing, skipped) = Default::default();
        let mut status = Self { webhook, is_sender, lag, accepted, failed, failing, skipped, pause };
        for hook in all.flat_map(|shard| shard.hooks.values()).filter(|hook| hook.config == *webhook) {
            let oldest = hook.backlog.as_ref().and_then(|backlog| backlog.oldest).unwrap_or(u64::MAX);
            status.lag = status.lag.max(Duration::from_nanos(now.wall.0.saturating_sub(oldest)));
            if let Some(backlog) = &hook.backlog {
                status.is_sender = true;
                status.failing += u64::from(backlog.failing);
                status.skipped += backlog.skipped.len() as u64;
            }
            (status.accepted, status.failed) = (status.accepted + hook.accepted, status.failed + hook.failed);
        }
        status
    }
}

/// The work on one shard's webhooks, with what it borrows for one event.
pub(crate) struct Sender<'a> {
    pub(crate) env: &'a mut Env,
    pub(crate) upstream: &'a mut Upstream,
    pub(crate) webhooks: &'a mut ShardWebhooks,
    pub(crate) all: &'a mut Webhooks,
}

impl Sender<'_> {
    /// Gives the shard the webhooks of its tenants.
    pub(crate) fn place(&mut self) {
        let (state, mut stopped) = (&mut self.webhooks, Vec::new());
        state.hooks.values_mut().for_each(|hook| hook.control.is_retired = true);
        for (place, config) in self.all.configured.iter().enumerate() {
            if self.env.routing.map().is_some_and(|map| map.is_standby)
                || !self.env.routing.shards_of(config.tenant).contains(&self.upstream.id)
            {
                continue;
            }
            let is_same =
                |hook: &Hook| (hook.config.tenant, &hook.config.name) == (config.tenant, &config.name);
            if let Some((number, hook)) = state.hooks.iter_mut().find(|(_, hook)| is_same(hook)) {
                stopped.extend((hook.config.has_deletions != config.has_deletions).then_some(*number));
                (hook.config, hook.place, hook.control.is_retired) = (config.clone(), place, false);
                continue;
            }
            let control = Control::new(config, self.env.config.edge, self.env.now);
            state.added += 1;
            let hook = Hook { config: config.clone(), place, control, backlog: None, accepted: 0, failed: 0 };
            state.hooks.insert(state.added, hook);
        }
        stopped.extend(
            state.hooks.iter().filter(|(_, hook)| hook.control.is_retired).map(|(number, _)| *number),
        );
        stopped.into_iter().for_each(|hook| self.stop_sending(hook));
    }

    /// Does all that is due.
    pub(crate) fn run(&mut self) {
        self.end_deliveries();
        let mut next = 0;
        while let Some((&hook, _)) = self.webhooks.hooks.range(next..).next() {
            self.tick_control(hook);
            self.work_backlog(hook);
            self.read_stream(hook);
            next = hook + 1;
        }
    }

    pub(crate) fn on_answer(
        &mut self,
        hook: u32,
        read: WebhookRead,
        query: &[u8],
        answer: Option<Answer<'_>>,
    ) {
        match read {
            WebhookRead::Candidates => self.on_candidates(hook, answer),
            WebhookRead::Cursor => self.on_cursor(hook, answer),
            WebhookRead::Ledger => self.on_ledger(hook, answer),
            WebhookRead::ChangedRooms | WebhookRead::Deletions => self.on_stream_answer(hook, read, answer),
            WebhookRead::Page | WebhookRead::Offline => self.on_room_answer(hook, query, answer),
        }
    }
}

//! Webhooks: a tenant's entries, handed to the IO layer for delivery, at least once and in order per room.
//!
//! Invariant: every retained entry from before a webhook's stored cursor has been accepted by its receiver, and
//! an entry is offered only after all earlier ones of its room were accepted (I57). Both hold with any number of
//! senders, so the election of one only keeps duplicates rare.
//!
//! | module | job |
//! |---|---|
//! | `control` | a webhook's room in the shard: the election, and the stored cursor |
//! | `backlog` | the sender's entries that are not delivered yet, and what to do next for each room |
//! | `sending` | the backlog's reads and deliveries |

mod backlog;
mod control;
mod sending;

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use self::backlog::Backlog;
use self::control::Control;
use super::env::Env;
use super::upstream::{Answer, Upstream, WebhookRead};
use crate::types::{Instant, Now, ShardId, TenantId};
use crate::wire::chat::MessageEvent;

/// The type of the event for each kind of entry, from kind 1 on.
pub const WEBHOOK_EVENTS: [&str; 6] = [
    "message.created",
    "message.erased",
    "message.edited",
    "reaction.changed",
    "member.changed",
    "room.changed",
];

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
}

impl Webhook {
    /// A webhook that receives all events.
    #[must_use]
    pub fn new(tenant: TenantId, tenant_name: &str, name: &str) -> Self {
        Self { tenant, tenant_name: tenant_name.into(), name: name.into(), events: [true; 6] }
    }
}

/// One attempt to deliver an event. The IO layer must report its end with
/// [`Edge::delivery_ended`](super::Edge::delivery_ended).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Delivery {
    pub ticket: u64,
    pub tenant: TenantId,
    pub webhook: Arc<str>,
    /// The same in every attempt, on every edge.
    pub id: String,
    /// One of [`WEBHOOK_EVENTS`].
    pub event: &'static str,
    /// The entry's time, in Unix nanoseconds.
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
}

#[derive(Debug, Default)]
pub(crate) struct Webhooks {
    configured: Vec<Webhook>,
    offered: VecDeque<Delivery>,
    tickets: u64,
}

/// The webhooks of the tenants on one shard. Each shard elects its own sender, and has its own cursor.
#[derive(Debug, Default)]
pub(crate) struct ShardWebhooks {
    /// By a number that is never reused.
    hooks: BTreeMap<u32, Hook>,
    added: u32,
    /// The webhook and room of each delivery that has not ended, by ticket.
    in_flight: BTreeMap<u64, (u32, Arc<str>)>,
    ended: Vec<(u64, DeliveryOutcome)>,
}

#[derive(Debug)]
struct Hook {
    config: Webhook,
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

    pub(crate) fn has_hooks(&self) -> bool {
        !self.hooks.is_empty()
    }

    /// Notes the end of an attempt, if it is this shard's. Returns whether it is.
    pub(crate) fn end_delivery(&mut self, ticket: u64, outcome: DeliveryOutcome) -> bool {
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
    pub(crate) fn note(&mut self, entry: &MessageEvent<'_>, shard: ShardId, now: Instant) {
        for Hook { config, control, backlog, .. } in self.hooks.values_mut() {
            let Some(backlog) = backlog else { continue };
            control.note(entry);
            backlog.note(entry, config, shard, now);
        }
    }

    pub(crate) fn note_deletion(&mut self, tenant: TenantId, room: &str, op: u64) {
        let hooks = self.hooks.values_mut().filter(|hook| hook.config.tenant == tenant);
        hooks.filter_map(|hook| hook.backlog.as_mut()).for_each(|backlog| backlog.note_removal(room, op));
    }
}

impl Webhooks {
    pub(crate) fn configure(&mut self, webhooks: &[Webhook]) {
        self.configured = webhooks.into();
    }

    pub(crate) fn configured(&self) -> &[Webhook] {
        &self.configured
    }

    pub(crate) fn next_delivery(&mut self) -> Option<Delivery> {
        self.offered.pop_front()
    }
}

impl<'a> WebhookStatus<'a> {
    pub(super) fn of(webhook: &'a Webhook, all: impl Iterator<Item = &'a ShardWebhooks>, now: Now) -> Self {
        let mut status = Self { webhook, is_sender: false, lag: Duration::ZERO, accepted: 0, failed: 0 };
        for hook in all.flat_map(|shard| shard.hooks.values()).filter(|hook| hook.config == *webhook) {
            let oldest = hook.backlog.as_ref().and_then(|backlog| backlog.oldest).unwrap_or(u64::MAX);
            status.lag = status.lag.max(Duration::from_nanos(now.wall.0.saturating_sub(oldest)));
            status.is_sender |= hook.backlog.is_some();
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
        let is_here = |it: &&Webhook| self.env.routing.shards_of(it.tenant).contains(&self.upstream.id);
        let state = &mut self.webhooks;
        state.hooks.values_mut().for_each(|hook| hook.control.is_retired = true);
        for config in self.all.configured.iter().filter(is_here) {
            let is_same =
                |hook: &&mut Hook| (hook.config.tenant, &hook.config.name) == (config.tenant, &config.name);
            if let Some(hook) = state.hooks.values_mut().find(is_same) {
                (hook.config, hook.control.is_retired) = (config.clone(), false);
                continue;
            }
            let control = Control::new(config, self.env.config.edge, self.env.now);
            state.added += 1;
            let hook = Hook { config: config.clone(), control, backlog: None, accepted: 0, failed: 0 };
            state.hooks.insert(state.added, hook);
        }
        let retired =
            state.hooks.iter().filter(|(_, hook)| hook.control.is_retired).map(|(number, _)| *number);
        retired.collect::<Vec<u32>>().into_iter().for_each(|hook| self.stop_sending(hook));
    }

    /// Does all that is due.
    pub(crate) fn run(&mut self) {
        self.end_deliveries();
        let mut next = 0;
        while let Some((&hook, _)) = self.webhooks.hooks.range(next..).next() {
            self.tick_control(hook);
            self.work_backlog(hook);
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
            WebhookRead::ChangedRooms => self.on_changed_rooms(hook, answer),
            WebhookRead::Page | WebhookRead::Offline => self.on_room_answer(hook, query, answer),
        }
    }
}

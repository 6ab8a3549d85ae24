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
use super::Edge;
use crate::io::EdgeEffects;
use crate::types::{Instant, TenantId};
use crate::wire::chat::{AnswerHead, MessageEvent};
use crate::wire::codec::Reader;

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

/// One attempt to deliver an event. The IO layer must report its end with [`Edge::delivery_ended`].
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
    Accepted,
    /// It is tried again after a backoff, and not before the time that the receiver has asked for.
    Failed {
        retry_after: Option<Duration>,
    },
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
pub(super) struct Webhooks {
    configured: Vec<Webhook>,
    offered: VecDeque<Delivery>,
    tickets: u64,
}

/// The webhooks of the tenants on one shard. Each shard elects its own sender, and has its own cursor.
#[derive(Debug, Default)]
pub(super) struct ShardWebhooks {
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

/// The answer to a read with its replica's commit number, or `None` if no replica has answered.
pub(super) type Answer<'a> = Option<(&'a AnswerHead, u64, Reader<'a>)>;

/// What a webhook reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reading {
    Candidates,
    Cursor,
    ChangedRooms,
    Page,
    Offline,
}

impl ShardWebhooks {
    pub(super) fn has_hooks(&self) -> bool {
        !self.hooks.is_empty()
    }

    /// The tenants whose entries this edge sends.
    pub(super) fn sending_tenants(&self) -> impl Iterator<Item = TenantId> {
        self.hooks.values().filter(|hook| hook.backlog.is_some()).map(|hook| hook.config.tenant)
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let of = |hook: &Hook| {
            hook.backlog.iter().filter_map(Backlog::deadline).fold(hook.control.tick_at, Ord::min)
        };
        self.hooks.values().map(of).min()
    }

    /// Takes an entry from the feed.
    pub(super) fn note(&mut self, entry: &MessageEvent<'_>, shard: crate::types::ShardId) {
        for Hook { config, control, backlog, .. } in self.hooks.values_mut() {
            let Some(backlog) = backlog else { continue };
            control.note(entry);
            backlog.note(entry, config, shard);
        }
    }
}

impl Edge {
    /// Replaces the webhooks. One that keeps its tenant and name keeps its state. A new one starts at its stored
    /// cursor, or now if it has none.
    pub fn set_webhooks(&mut self, webhooks: &[Webhook]) {
        self.webhooks.configured = webhooks.into();
        self.place_webhooks();
    }

    /// Gives each shard the webhooks of its tenants.
    pub(super) fn place_webhooks(&mut self) {
        for at in 0..self.webhooks.configured.len() {
            self.each_shard_of(self.webhooks.configured[at].tenant, |_| {});
        }
        self.each_shard(|edge| {
            let here = edge
                .webhooks
                .configured
                .iter()
                .filter(|it| edge.shards_of(it.tenant).contains(&edge.shard.id));
            edge.set_shard_webhooks(&here.cloned().collect::<Vec<_>>());
        });
    }

    fn set_shard_webhooks(&mut self, webhooks: &[Webhook]) {
        let state = &mut self.shard.webhooks;
        state.hooks.values_mut().for_each(|hook| hook.control.is_retired = true);
        for config in webhooks {
            let is_same =
                |hook: &&mut Hook| (hook.config.tenant, &hook.config.name) == (config.tenant, &config.name);
            if let Some(hook) = state.hooks.values_mut().find(is_same) {
                (hook.config, hook.control.is_retired) = (config.clone(), false);
                continue;
            }
            let control = Control::new(config, self.config.edge, self.now);
            state.added += 1;
            state.hooks.insert(
                state.added,
                Hook { config: config.clone(), control, backlog: None, accepted: 0, failed: 0 },
            );
        }
        let retired =
            state.hooks.iter().filter(|(_, hook)| hook.control.is_retired).map(|(number, _)| *number);
        retired.collect::<Vec<u32>>().into_iter().for_each(|hook| self.stop_sending(hook));
    }

    /// The next delivery to attempt. Call it after each turn, until it returns `None`.
    pub fn next_delivery(&mut self) -> Option<Delivery> {
        self.webhooks.offered.pop_front()
    }

    /// Reports the end of an attempt. It takes effect in the next turn.
    pub fn delivery_ended(&mut self, ticket: u64, outcome: DeliveryOutcome) {
        let shard = self
            .upstreams()
            .find(|shard| shard.webhooks.in_flight.contains_key(&ticket))
            .map(|shard| shard.id);
        shard
            .into_iter()
            .for_each(|id| self.on_shard(id, |edge| edge.shard.webhooks.ended.push((ticket, outcome))));
    }

    /// The state of each webhook, over all shards of its tenant.
    pub fn webhook_status(&self) -> impl Iterator<Item = WebhookStatus<'_>> {
        self.webhooks.configured.iter().map(|webhook| {
            let hooks = self.upstreams().flat_map(|shard| shard.webhooks.hooks.values());
            let mut status =
                WebhookStatus { webhook, is_sender: false, lag: Duration::ZERO, accepted: 0, failed: 0 };
            for hook in hooks.filter(|hook| hook.config == *webhook) {
                let oldest = hook.backlog.as_ref().and_then(|backlog| backlog.oldest);
                status.lag = status
                    .lag
                    .max(Duration::from_nanos(oldest.map_or(0, |time| self.now.wall.0.saturating_sub(time))));
                status.is_sender |= hook.backlog.is_some();
                (status.accepted, status.failed) =
                    (status.accepted + hook.accepted, status.failed + hook.failed);
            }
            status
        })
    }

    /// Does all that is due.
    pub(super) fn run_webhooks(&mut self, effects: &mut EdgeEffects) {
        self.end_deliveries();
        let mut next = 0;
        while let Some((&hook, _)) = self.shard.webhooks.hooks.range(next..).next() {
            self.tick_control(hook, effects);
            self.work_backlog(hook, effects);
            next = hook + 1;
        }
    }

    pub(super) fn on_webhook_answer(
        &mut self,
        (hook, reading): (u32, Reading),
        query: &[u8],
        answer: Answer<'_>,
        effects: &mut EdgeEffects,
    ) {
        match reading {
            Reading::Candidates => self.on_candidates(hook, answer, effects),
            Reading::Cursor => self.on_cursor(hook, answer),
            Reading::ChangedRooms => self.on_changed_rooms(hook, answer),
            Reading::Page | Reading::Offline => self.on_room_answer(hook, query, answer),
        }
    }
}

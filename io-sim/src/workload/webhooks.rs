//! A webhook for each tenant on all edges, and its receiver, which is slow, refuses, loses answers and has outages.
//!
//! Invariant: the receiver has its own random stream, and is reported only as [`WebhookEvent`]s. It has no faults after
//! healing.

mod offline;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::Deserialize;
use tigerchat_core::edge::{Delivery, DeliveryOutcome, Edge, Webhook};
use tigerchat_core::types::{Instant, ShardId, TenantId};
use tigerchat_core::wire::chat::KIND_ERASURE;
use tigerchat_core::wire::frame::{Command, FrameHeader};
use tigerchat_core::wire::rooms::KIND_EDIT;
use zerocopy::FromBytes;

use self::offline::OfflineReads;
use crate::faults::Drawn;
use crate::observe::history::clients::ClientEvent;
use crate::observe::history::teams::TeamEvent;
use crate::observe::history::webhooks::{EntryId, WebhookEvent};
use crate::observe::observer::read_room;
use crate::workload::inspection::Inspected;
use crate::workload::{api, tenants};
use crate::world::network::Place;
use crate::world::process::Act;
use crate::world::random::{Ppm, Random};
use crate::world::{Event, World};

/// The share of runs with webhooks, among those that can have them.
const WITH_WEBHOOKS: Ppm = 250_000;
const CONTROL_ROOM: &str = "webhook.";
/// How long a healed cluster has to deliver everything: an election, the longest backoff, and the backlog.
const CATCH_UP: Duration = Duration::from_secs(90);
const POLL: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(crate) struct Webhooks {
    random: Random,
    /// The tenants that have a webhook. Others may exist.
    tenants: [TenantId; 2],
    /// An op that each sender's feed has passed and when that was seen, by place, life and shard.
    feeds: BTreeMap<((Place, u64), u32), (u64, Instant)>,
    offline: OfflineReads,
    /// The longest time of a request or an answer on its way.
    latency: Duration,
    refusals: Ppm,
    down_until: Instant,
    accepted: BTreeSet<EntryId>,
    /// The first cursor of each tenant's webhook on each shard.
    starts: BTreeMap<(ShardId, TenantId), u64>,
    control_rooms: BTreeMap<ShardId, Inspected>,
    /// The edges no longer have them, so that the run can come to rest.
    is_over: bool,
}

/// An attempt on its way to the receiver, or with an outcome on its way back.
#[derive(Debug)]
pub struct Attempt {
    edge: (Place, u64),
    delivery: Delivery,
    entry: EntryId,
    outcome: Option<DeliveryOutcome>,
}

#[derive(Deserialize)]
struct Data {
    room: String,
    event: Entry,
    offline: Option<BTreeSet<String>>,
}

#[derive(Deserialize)]
struct Entry {
    epoch: String,
    seq: String,
    op: String,
    shard: u32,
    author: String,
    kind: u8,
    parent: Option<String>,
    body: Option<serde_json::Value>,
}

/// Whether a room's local name is that of a webhook's control room.
pub(crate) fn is_control_room(room: &str) -> bool {
    room.starts_with(CONTROL_ROOM)
}

impl Webhooks {
    /// A small grid has no space for the cursors.
    pub(crate) fn sample(drawn: &Drawn, seed: u64, has_model: bool) -> Option<Self> {
        let mut random = Random::new(seed, "webhooks", 0);
        let fits = drawn.drill.is_none() && drawn.work.users > 0 && drawn.shape.spare_blocks == 0;
        (fits && random.chance(WITH_WEBHOOKS)).then(|| Self {
            latency: Duration::from_millis(*random.pick(&[1, 5, 30])),
            refusals: *random.pick(&[0, 20_000, 200_000]),
            down_until: Instant(0),
            accepted: BTreeSet::new(),
            starts: BTreeMap::new(),
            control_rooms: BTreeMap::new(),
            is_over: false,
            tenants: [tenants::nth(0), if has_model { api::TENANTS[0] } else { tenants::nth(1) }],
            feeds: BTreeMap::new(),
            offline: OfflineReads::default(),
            random,
        })
    }

    pub(crate) fn apply(&self, edge: &mut Edge) {
        let tenants = self.tenants.into_iter().filter(|_| !self.is_over);
        edge.set_webhooks(&tenants.map(|tenant| Webhook::new(tenant, "tenant", "hook")).collect::<Vec<_>>());
    }

    fn delay(&mut self) -> Duration {
        self.random.duration(&(Duration::ZERO..=self.latency))
    }
}

impl World<'_> {
    fn webhooks(&mut self) -> &mut Webhooks {
        self.users.webhooks.as_mut().expect("the run has webhooks")
    }

    /// Follows the senders' reads. One of a control room has the feed's current op as its floor.
    pub(crate) fn observe_webhook_reads(&mut self, place: Place, acts: &[Act]) {
        if self.users.webhooks.is_none() {
            return;
        }
        let (edge, now) = ((place, self.processes[place].life), self.now);
        for act in acts {
            let Act::Send { command: command @ (Command::Query | Command::Answer), bytes, .. } = act else {
                continue;
            };
            let (header, query) =
                FrameHeader::ref_from_prefix(bytes).expect("a frame begins with its header");
            if *command == Command::Answer {
                self.observe_offline_answer(place, header);
                continue;
            }
            self.webhooks().offline.on_query(edge, header, query);
            if let Some(feed) = self.webhooks().feeds.get_mut(&(edge, header.shard.get()))
                && query.windows(CONTROL_ROOM.len()).any(|it| it == CONTROL_ROOM.as_bytes())
            {
                *feed = (header.op.get().saturating_sub(1), now);
            }
        }
    }

    /// Sends the attempts that an edge has offered in its turn.
    pub(crate) fn send_webhooks(&mut self, place: Place) {
        let edge = (place, self.processes[place].life);
        while let Some(delivery) = self.edge_at(place).and_then(Edge::next_delivery) {
            let attempt =
                Attempt { edge, entry: self.observe_offer(&delivery, edge), delivery, outcome: None };
            let delay = self.webhooks().delay();
            self.schedule(self.now.after(delay), Event::Webhook(Box::new(attempt)));
        }
    }

    /// Reports the text or the erasure in a new attempt, and returns its entry.
    fn observe_offer(&mut self, delivery: &Delivery, edge: (Place, u64)) -> EntryId {
        let Data { room, event, offline } =
            serde_json::from_slice(&delivery.data).expect("the data of an event");
        let number = |digits: &str| digits.parse::<u64>().expect("a number");
        let id = |seq: &str| (tenants::qualified(delivery.tenant, &room), number(&event.epoch), number(seq));
        let now = self.now;
        let (op, at) = *self.webhooks().feeds.entry((edge, event.shard)).or_insert((0, now));
        // Within a turn, an attempt may precede the feed's events.
        let fed = if at < now { op } else { 0 };
        let (subject, position) =
            ((edge, delivery.tenant, room.clone()), (number(&event.epoch), number(&event.seq)));
        let lists = self.webhooks().offline.lists(&subject, position, &event.author);
        let mut report = |event| self.observe_client(ClientEvent::Webhook(event));
        if let Some((named, right)) = offline.zip(lists) {
            report(WebhookEvent::OfflineNamed { entry: id(&event.seq), named, right });
        }
        match &event.body {
            Some(body) if event.kind == KIND_ERASURE => {
                let entry = id(body["erased"].as_str().expect("its target"));
                report(WebhookEvent::ErasureOffered { entry, op: number(&event.op) });
            }
            Some(_) => {
                let texts = event.parent.iter().filter(|_| event.kind == KIND_EDIT).chain([&event.seq]);
                texts.for_each(|seq| report(WebhookEvent::TextOffered { entry: id(seq), fed }));
            }
            None => {}
        }
        id(&event.seq)
    }

    pub(crate) fn on_attempt(&mut self, mut attempt: Box<Attempt>) {
        let (place, life) = attempt.edge;
        let Some(outcome) = attempt.outcome else {
            attempt.outcome = Some(self.receive_webhook(&attempt.delivery, attempt.entry.clone()));
            let delay = self.webhooks().delay();
            return self.schedule(self.now.after(delay), Event::Webhook(attempt));
        };
        if self.processes[place].life == life
            && let Some(edge) = self.edge_at(place)
        {
            edge.delivery_ended(attempt.delivery.ticket, outcome);
            self.plan_turn(place, self.now);
        }
    }

    fn receive_webhook(&mut self, delivery: &Delivery, entry: EntryId) -> DeliveryOutcome {
        let (now, has_faults, receiver) = (self.now, !self.healed, self.webhooks());
        if has_faults && receiver.random.chance(receiver.refusals / 20) {
            receiver.down_until = now.after(receiver.random.waiting(Duration::from_secs(1)));
        }
        let is_accepted =
            !has_faults || (receiver.down_until <= now && !receiver.random.chance(receiver.refusals));
        let is_lost = has_faults && receiver.random.chance(receiver.refusals / 4);
        if is_accepted {
            receiver.accepted.insert(entry.clone());
        }
        let (id, time) = (delivery.id.clone(), delivery.time);
        self.observe_client(ClientEvent::Webhook(WebhookEvent::Received { id, entry, time, is_accepted }));
        if is_accepted && !is_lost {
            DeliveryOutcome::Accepted
        } else {
            DeliveryOutcome::Failed { retry_after: None }
        }
    }

    /// Reports what each newly stored cursor has passed. The entry that creates a control room has the first.
    pub(crate) fn inspect_control_rooms(&mut self, place: Place) {
        let Some(webhooks) = self.users.webhooks.as_ref() else {
            return;
        };
        let (shard, none) = (self.shard_at(place), Inspected::default());
        let before = webhooks.control_rooms.get(&shard).unwrap_or(&none);
        let Some((seen, events)) = self.inspect_rooms(place, before, is_control_room) else {
            return;
        };
        let stored = |event: TeamEvent| {
            let TeamEvent::Appended { entry, body } = event else { return None };
            let tenant = entry.room.split('.').nth(1)?.parse().ok()?;
            let body: serde_json::Value = serde_json::from_str(&body).ok()?;
            Some((TenantId(tenant), entry.seq, body["meta"]["cursor"].as_str()?.parse::<u64>().ok()?))
        };
        self.webhooks().control_rooms.insert(shard, seen);
        for (tenant, seq, cursor) in events.into_iter().filter_map(stored) {
            self.webhooks().starts.extend((seq == 1).then_some(((shard, tenant), cursor)));
            let owed = self.owed_entries(place, |it| it == tenant).into_iter().flatten();
            let passed = owed.filter(|(_, time)| *time < cursor).map(|(entry, _)| entry).collect();
            self.observe_client(ClientEvent::Webhook(WebhookEvent::Passed(passed)));
        }
    }

    /// Waits until the receiver has all that it is owed, reports that, and removes the webhooks from the edges.
    pub(crate) fn await_webhooks(&mut self) {
        if self.users.webhooks.is_none() {
            return;
        }
        let deadline = self.now.after(CATCH_UP);
        let owed = loop {
            let owed_by = |shard| self.owed_entries(self.primary_of(shard)?, |_| true);
            let owed =
                self.shards().into_iter().map(owed_by).collect::<Option<Vec<_>>>().map(|all| all.concat());
            let accepted = &self.webhooks().accepted;
            let is_complete =
                owed.as_ref().is_some_and(|all| all.iter().all(|(entry, _)| accepted.contains(entry)));
            if is_complete || self.stopped || self.now >= deadline {
                break owed.unwrap_or_default();
            }
            self.run_until(self.now.after(POLL));
        };
        self.observe_client(ClientEvent::Webhook(WebhookEvent::Owed(owed)));
        self.webhooks().is_over = true;
        for place in 0..self.processes.len() {
            self.edge_at(place).into_iter().for_each(|edge| edge.set_webhooks(&[]));
        }
        // An edge leaves a control room at its next election.
        self.run_until(self.now.after(Duration::from_millis(1_500)));
    }

    /// A replica's retained entries of some tenants, from their webhook's first cursor on.
    fn owed_entries(&self, place: Place, wants: impl Fn(TenantId) -> bool) -> Option<Vec<(EntryId, u64)>> {
        let (chat, starts) = (self.replica(place)?.machine(), &self.users.webhooks.as_ref()?.starts);
        let (mut owed, mut blocks) = (Vec::new(), self.blocks_of(self.shard_at(place)));
        for room in chat.rooms().filter(|room| wants(room.tenant)) {
            let Some(start) = starts.get(&(self.shard_at(place), room.tenant)) else { continue };
            read_room(chat, (room.tenant, room.name), &mut blocks, |entry| {
                let id = (tenants::qualified(room.tenant, room.name), entry.epoch, entry.seq);
                owed.extend((entry.time >= *start).then_some((id, entry.time)));
            });
        }
        Some(owed)
    }
}

//! A webhook for each tenant on all edges, and its receiver, which is slow, refuses, loses answers and has outages.
//!
//! Invariant: the receiver has its own random stream, and is reported only as [`WebhookEvent`]s. It has no faults after
//! healing, except for a few poisoned events.

mod histories;
mod offline;
mod poison;
mod queues;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use serde::Deserialize;
use tigerchat_core::edge::{Delivery, DeliveryOutcome, Edge, Webhook};
use tigerchat_core::types::{ClusterId, Instant, ShardId, TenantId};
use tigerchat_core::wire::chat::{KIND_ERASURE, KIND_MESSAGE};
use tigerchat_core::wire::frame::{Command, FrameHeader};
use tigerchat_core::wire::rooms::KIND_EDIT;
use tigerchat_core::wire::rooms::KIND_HANDSHAKE;
use tigerchat_core::wire::webhooks::{Ledger, State};
use zerocopy::FromBytes;

use self::offline::OfflineReads;
use self::queues::Queues;
use crate::faults::Drawn;
use crate::faults::cluster::{EXISTING, Setup};
use crate::faults::mix::Operation;
use crate::observe::history::clients::ClientEvent;
use crate::observe::history::teams::TeamEvent;
use crate::observe::history::webhooks::{EntryId, WebhookEvent};
use crate::observe::observer::read_room;
use crate::observe::tally::{Feature, Tally};
use crate::workload::inspection::Inspected;
use crate::workload::{api, relays, tenants};
use crate::world::network::Place;
use crate::world::process::Act;
use crate::world::random::{Ppm, Random};
use crate::world::{Event, World};

/// The share of runs with webhooks, among those that can have them.
const WITH_WEBHOOKS: Ppm = 250_000;
const WITH_WEBHOOKS_IN_CLUSTER: Ppm = 400_000;
const NAME: &str = "hook";
/// So few events are poisoned that a ledger has space for them.
const POISONED_MAX: usize = 2;
/// The pause that the receiver asks for with status 429. An edge's clock may run fast, so half of it is required.
const RETRY_AFTER: Duration = Duration::from_millis(200);
/// The chance that an acceptance is so late that its room's entries queue up and change, and the longest such delay.
const STALLS: Ppm = 50_000;
const STALL_MAX: Duration = Duration::from_millis(500);
/// The chance that an acceptance is held until the entries behind it are too old to be sent.
const HOLDS: Ppm = 150_000;
const HOLDS_MAX: u32 = 3;
const HOLD: RangeInclusive<Duration> = Duration::from_millis(1_050)..=Duration::from_millis(1_200);
const CONTROL_ROOM: &str = "webhook.";
/// How long a healed cluster has to deliver everything: an election, the longest backoff, and the backlog.
const CATCH_UP: Duration = Duration::from_secs(90);
const POLL: Duration = Duration::from_millis(250);

/// An edge's place and life, the cluster id that it sees, and a shard.
type FeedId = ((Place, u64), ClusterId, u32);

#[derive(Debug)]
pub(crate) struct Webhooks {
    random: Random,
    /// The tenants that have a webhook. Others may exist.
    pub(super) tenants: Vec<TenantId>,
    may_fork: bool,
    /// An op that each sender's feed has passed and when that was seen.
    feeds: BTreeMap<FeedId, (u64, Instant)>,
    offline: OfflineReads,
    queues: Queues,
    holds_left: u32,
    /// The longest time of a request or an answer on its way.
    latency: Duration,
    refusals: Ppm,
    down_until: Instant,
    accepted: BTreeSet<EntryId>,
    /// The chance that an event is always refused, and those that are.
    poison: Ppm,
    poisoned: BTreeSet<EntryId>,
    /// The latest pause that each sender was asked for: whether it has had a turn since, and its end.
    pauses: BTreeMap<((Place, u64), TenantId), (bool, Instant)>,
    ledgers: BTreeMap<(ShardId, TenantId), Ledger>,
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
    /// The status of the answer, which is zero if that is lost.
    outcome: Option<u16>,
}

#[derive(Deserialize)]
struct Data {
    room: String,
    event: Entry,
    offline: Option<BTreeSet<String>>,
    #[serde(default)]
    mentions: BTreeSet<String>,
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
        let tenants = [tenants::nth(0), if has_model { api::TENANTS[0] } else { tenants::nth(1) }];
        (fits && random.chance(WITH_WEBHOOKS)).then(|| Self::new(tenants, random))
    }

    /// One webhook is for the residents, and one for the model or else the users.
    pub(crate) fn sample_for_cluster(setup: &Setup) -> Option<Self> {
        let mut random = Random::new(setup.seed, "webhooks", 1);
        let tenants = [EXISTING[0], if setup.has_model { api::TENANTS[0] } else { tenants::nth(0) }];
        let may_fork = [Operation::Recovery, Operation::Promotion, Operation::Restore]
            .iter()
            .any(|it| setup.mix.does(*it));
        random.chance(WITH_WEBHOOKS_IN_CLUSTER).then(|| Self { may_fork, ..Self::new(tenants, random) })
    }

    fn new(tenants: [TenantId; 2], mut random: Random) -> Self {
        Self {
            latency: Duration::from_millis(*random.pick(&[1, 5, 30])),
            refusals: *random.pick(&[0, 20_000, 200_000]),
            down_until: Instant(0),
            accepted: BTreeSet::new(),
            poison: *random.pick(&[0, 10_000, 100_000]),
            poisoned: BTreeSet::new(),
            pauses: BTreeMap::new(),
            ledgers: BTreeMap::new(),
            starts: BTreeMap::new(),
            control_rooms: BTreeMap::new(),
            is_over: false,
            tenants: tenants.into(),
            may_fork: false,
            feeds: BTreeMap::new(),
            offline: OfflineReads::default(),
            queues: Queues::default(),
            holds_left: HOLDS_MAX,
            random,
        }
    }

    pub(crate) fn apply(&self, edge: &mut Edge) {
        let tenants = self.tenants.iter().copied().filter(|_| !self.is_over);
        let mut webhooks: Vec<_> = tenants.map(|tenant| Webhook::new(tenant, "tenant", NAME)).collect();
        webhooks.iter_mut().for_each(|webhook| webhook.has_deletions = true);
        edge.set_webhooks(&webhooks);
    }

    fn delay(&mut self) -> Duration {
        self.random.duration(&(Duration::ZERO..=self.latency))
    }

    /// The delay of an acceptance during the faults.
    fn faulty_delay(&mut self, delivery: &Delivery) -> Duration {
        let may_hold =
            self.holds_left > 0 && self.queues.has_later(delivery.tenant, &delivery.room, delivery.time);
        if may_hold && self.random.chance(HOLDS) {
            self.holds_left -= 1;
            self.random.duration(&HOLD)
        } else if self.random.chance(STALLS) {
            self.random.duration(&(Duration::ZERO..=STALL_MAX))
        } else {
            self.delay()
        }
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
            let cluster = self.cluster_seen_at(place);
            self.webhooks().offline.on_query(edge, cluster, header, query);
            self.webhooks().queues.on_query((edge, cluster, header.shard.get()), query, now);
            if let Some(feed) = self.webhooks().feeds.get_mut(&(edge, cluster, header.shard.get()))
                && query.windows(CONTROL_ROOM.len()).any(|it| it == CONTROL_ROOM.as_bytes())
            {
                *feed = (header.op.get().saturating_sub(1), now);
            }
        }
    }

    /// Sends the attempts that an edge has offered in its turn.
    pub(crate) fn send_webhooks(&mut self, place: Place) {
        let edge = (place, self.processes[place].life);
        while self.users.webhooks.is_some()
            && let Some(delivery) = self.edge_at(place).and_then(Edge::next_delivery)
        {
            let attempt =
                Attempt { edge, entry: self.observe_offer(&delivery, edge), delivery, outcome: None };
            if let Some(&(true, end)) = self.webhooks().pauses.get(&(edge, attempt.delivery.tenant))
                && self.now < end
            {
                let (entry, by) = (attempt.entry.clone(), end.since(self.now));
                self.observe_client(ClientEvent::Webhook(WebhookEvent::Early { entry, by }));
            }
            let delay = self.webhooks().delay();
            self.schedule(self.now.after(delay), Event::Webhook(Box::new(attempt)));
        }
        let pauses = self.users.webhooks.iter_mut().flat_map(|webhooks| &mut webhooks.pauses);
        pauses.filter(|((of, _), _)| *of == edge).for_each(|(_, (is_known, _))| *is_known = true);
    }

    /// Reports the text or the erasure in a new attempt, and returns its entry.
    fn observe_offer(&mut self, delivery: &Delivery, edge: (Place, u64)) -> EntryId {
        if delivery.event == "room.deleted" {
            let entry = self.webhooks().id_of_deletion(delivery);
            self.locate_event(&entry, None, entry.1);
            return entry;
        }

        let Data { room, event, offline, mentions } =
            serde_json::from_slice(&delivery.data).expect("the data of an event");
        let number = |digits: &str| digits.parse::<u64>().expect("a number");
        let position = (number(&event.epoch), number(&event.seq));
        let entry = self.webhooks().event_id(delivery.tenant, &room, position, delivery.time);
        self.locate_event(&entry, Some(ShardId(event.shard)), number(&event.op));

        // The ops of a text and of its erasure can be compared only within one log.
        let cluster = self.cluster_seen_at(edge.0);
        let mut name = entry.0.clone();
        name.extend(self.has_agents().then(|| format!(" in shard {} of {cluster}", event.shard)));
        let id = |seq: &str| (name.clone(), position.0, number(seq));

        let now = self.now;
        let feed = (edge, cluster, event.shard);
        if let Some(queued) = self.webhooks().queues.take(feed, delivery.tenant, &room, delivery.time) {
            let dequeued = WebhookEvent::Dequeued { entry: entry.clone(), age: now.since(queued) };
            self.observe_client(ClientEvent::Webhook(dequeued));
        }

        let (op, at) = *self.webhooks().feeds.entry(feed).or_insert((0, now));
        // Within a turn, an attempt may precede the feed's events.
        let fed = if at < now { op } else { 0 };
        let subject =
            offline::Subject { edge, shard: event.shard, tenant: delivery.tenant, room: room.clone() };
        // Only a message always follows a read of its sender's current backlog.
        let known = self.webhooks().offline.known_op(&subject, cluster);
        let fed = if event.kind == KIND_MESSAGE { fed.max(known) } else { fed };

        let lists = self.webhooks().offline.lists(&subject, position, &event.author);
        let bounds =
            self.webhooks().offline.mentions(&subject, position, (&event.author, event.body.as_ref()));
        // The bounds follow from this cluster's commands, and other regions write to the relays' rooms too.
        let bounds = bounds.filter(|_| delivery.tenant != relays::TENANT);
        // The read before any other entry may be of a history that a fork has lost.
        let bounds = bounds.filter(|_| event.kind == KIND_MESSAGE || known > 0);

        let mut report = |event| self.observe_client(ClientEvent::Webhook(event));
        if let Some((named, right)) = offline.zip(lists) {
            report(WebhookEvent::OfflineNamed { entry: id(&event.seq), named, right });
        }
        if let Some(right) =
            bounds.filter(|all| !mentions.is_empty() || all.iter().flatten().any(|it| !it.is_empty()))
        {
            report(WebhookEvent::MentionsNamed { entry: id(&event.seq), named: mentions, right });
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
        entry
    }

    pub(crate) fn on_attempt(&mut self, mut attempt: Box<Attempt>) {
        let (place, life) = attempt.edge;
        let Some(outcome) = attempt.outcome else {
            attempt.outcome = Some(self.receive_webhook(&attempt.delivery, attempt.entry.clone()));
            let may_stall = attempt.outcome == Some(200) && !self.healed;
            let receiver = self.webhooks();
            let delay = if may_stall { receiver.faulty_delay(&attempt.delivery) } else { receiver.delay() };
            return self.schedule(self.now.after(delay), Event::Webhook(attempt));
        };
        if self.processes[place].life == life
            && let Some(edge) = self.edge_at(place)
        {
            let Delivery { ticket, tenant, .. } = attempt.delivery;
            match outcome {
                200 => edge.delivery_ended(ticket, DeliveryOutcome::Accepted),
                _ => edge.delivery_refused(ticket, outcome, (outcome == 429).then_some(RETRY_AFTER)),
            }
            if outcome == 429 {
                let end = self.now.after(RETRY_AFTER / 2);
                self.webhooks().pauses.insert((attempt.edge, tenant), (false, end));
            }
            self.plan_turn(place, self.now);
        }
    }

    fn receive_webhook(&mut self, delivery: &Delivery, entry: EntryId) -> u16 {
        let (now, has_faults, receiver) = (self.now, !self.healed, self.webhooks());
        if has_faults && receiver.random.chance(receiver.refusals / 20) {
            receiver.down_until = now.after(receiver.random.waiting(Duration::from_secs(1)));
        }
        if receiver.poisoned.len() < POISONED_MAX
            && !receiver.accepted.contains(&entry)
            && receiver.random.chance(receiver.poison)
        {
            receiver.poisoned.insert(entry.clone());
        }
        let is_refused =
            has_faults && (now < receiver.down_until || receiver.random.chance(receiver.refusals));
        let is_accepted = !is_refused && !receiver.poisoned.contains(&entry);
        let refusal = match receiver.random.below(32) {
            0 if is_refused => 502,
            1..4 if is_refused => 429,
            _ => 400,
        };
        let is_lost = has_faults && receiver.random.chance(receiver.refusals / 4);
        if is_accepted {
            receiver.accepted.insert(entry.clone());
            self.tally(Tally::Used(delivery.tenant, Feature::Webhooks));
        }
        let (id, time) = (delivery.id.clone(), delivery.time);
        self.observe_client(ClientEvent::Webhook(WebhookEvent::Received { id, entry, time, is_accepted }));
        match (is_lost, is_accepted) {
            (true, _) => 0,
            (_, true) => 200,
            _ => refusal,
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
            let json: serde_json::Value = serde_json::from_str(&body).ok()?;
            let cursor = json["meta"]["cursor"].as_str()?.parse::<u64>().ok()?;
            Some((TenantId(tenant), entry.seq, cursor, Ledger::decode(body.as_bytes())?))
        };
        self.webhooks().control_rooms.insert(shard, seen);
        for (tenant, seq, cursor, ledger) in events.into_iter().filter_map(stored) {
            self.webhooks().starts.extend((seq == 1).then_some(((shard, tenant), cursor)));
            let owed = self.owed_entries(place, |it| it == tenant).into_iter().flatten();
            let passed =
                owed.filter(|(id, time)| *time < cursor.max(ledger.cursor_of(tenants::split(&id.0).1)));
            let passed = passed.map(|(entry, _)| entry).collect();
            self.webhooks().ledgers.insert((shard, tenant), ledger);
            self.observe_client(ClientEvent::Webhook(WebhookEvent::Passed(passed)));
        }
    }

    /// Waits until the receiver has all that it is owed, reports that, and removes the webhooks from the edges.
    pub(crate) fn await_webhooks(&mut self) {
        if self.users.webhooks.is_none() {
            return;
        }
        self.webhooks().poison = 0;
        self.forget_moved_ledgers();
        self.outlast_poison();
        let mut owed = None;
        self.poll_webhooks(&mut |world| {
            let is_ordering = world.order_webhook(State::Skipped);
            let owed_by = |shard| world.deliverable_entries(shard);
            owed =
                world.shards().into_iter().map(owed_by).collect::<Option<Vec<_>>>().map(|all| all.concat());
            let accepted = &world.webhooks().accepted;
            !is_ordering
                && owed.as_ref().is_some_and(|all| all.iter().all(|(entry, _)| accepted.contains(entry)))
        });
        self.observe_client(ClientEvent::Webhook(WebhookEvent::Owed(owed.unwrap_or_default())));
        self.tally_withheld_events();
        self.configure_webhooks(false);
    }

    fn poll_webhooks(&mut self, is_done: &mut dyn FnMut(&mut Self) -> bool) {
        let deadline = self.now.after(CATCH_UP);
        while !is_done(self) && !self.stopped && self.now < deadline {
            self.run_until(self.now.after(POLL));
        }
    }

    /// Adds the webhooks to all edges, or removes them.
    fn configure_webhooks(&mut self, are_on: bool) {
        let mut webhooks = self.users.webhooks.take().expect("the run has webhooks");
        webhooks.is_over = !are_on;
        for place in 0..self.processes.len() {
            self.edge_at(place).into_iter().for_each(|edge| webhooks.apply(edge));
        }
        self.users.webhooks = Some(webhooks);
        self.run_until(self.now.after(poison::ELECTION));
    }

    /// A replica's retained entries and listed deletions of some tenants, from their webhook's first cursor on.
    fn owed_entries(&self, place: Place, wants: impl Fn(TenantId) -> bool) -> Option<Vec<(EntryId, u64)>> {
        let chat = self.replica(place)?.machine();
        let webhooks = self.users.webhooks.as_ref()?;
        let shard = self.shard_at(place);

        // After a split, each side has the other's rooms for a while.
        let directory = &self.cluster.seen.directory;
        let map = (!self.cluster.seen.split_shards.is_empty()).then(|| directory.shard_map());
        let start_of = |tenant: TenantId, room: &str| {
            let start = self.first_cursor(shard, tenant)?;
            map.as_ref().is_none_or(|it| it.shard_of(tenant, room) == Some(shard)).then_some(start)
        };

        let mut owed = Vec::new();
        let mut blocks = self.blocks_of(shard);
        for room in chat.rooms().filter(|room| wants(room.tenant)) {
            let Some(start) = start_of(room.tenant, room.name) else { continue };
            read_room(chat, (room.tenant, room.name), &mut blocks, |entry| {
                let id = webhooks.event_id(room.tenant, room.name, (entry.epoch, entry.seq), entry.time);
                owed.extend(
                    (entry.time >= start && entry.kind != KIND_HANDSHAKE).then_some((id, entry.time)),
                );
            });
        }
        for (tenant, room, epoch, time) in chat.deletions().filter(|it| wants(it.0)) {
            let is_owed = start_of(tenant, room).is_some_and(|start| time >= start);
            owed.extend(is_owed.then(|| (webhooks.event_id(tenant, room, (epoch, 0), time), time)));
        }
        owed.sort_by(|(one, early), (other, late)| (&one.0, early).cmp(&(&other.0, late)));
        Some(owed)
    }
}

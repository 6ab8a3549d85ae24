//! The store of the model's attachments, which is slow, refuses, loses answers and has outages. Clients put each file
//! there at once, and sometimes again after it was removed.
//!
//! Invariant: at rest, its objects are exactly those of the messages that are served, and edges count their bytes (I95, I96).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use tigerchat_core::edge::{
    AttachmentLimits, AttachmentStore, Attachments, Edge, Removal, SignedUrl, UrlValidity,
};
use tigerchat_core::types::{Instant, TenantId};
use tigerchat_core::wire::chat::KIND_MESSAGE;
use tigerchat_model::AttachmentRules;

use super::{TENANTS, number, text};
use crate::faults::Drawn;
use crate::observe::history::clients::{ClientEvent, ModelEvent};
use crate::observe::observer::read_room;
use crate::world::clock::wall;
use crate::world::network::Place;
use crate::world::random::{Ppm, Random};
use crate::world::{Event, World};

/// The share of the model's runs that have a store, among those whose clocks are right.
const WITH_STORE: Ppm = 400_000;
const PUTS_AGAIN: Ppm = 300_000;
const URL_LIFETIME: Duration = Duration::from_secs(1);
/// The time for the last uploads to become due, and for a few sweeps.
const CATCH_UP: Duration = Duration::from_secs(40);
const POLL: Duration = Duration::from_millis(250);

/// A URL is the name of its object.
#[derive(Debug)]
struct Signer;

impl AttachmentStore for Signer {
    fn sign_upload(&self, object: &str, _: UrlValidity, size: u64, _: &[u8; 32]) -> SignedUrl {
        SignedUrl { url: object.into(), headers: vec![("size", size.to_string())] }
    }

    fn sign_download(&self, object: &str, _: UrlValidity, _: &str, _: &str) -> String {
        object.into()
    }
}

/// For an application that moves no bytes. Edges sweep only at their start.
pub(crate) fn without_objects(tenant: TenantId) -> Attachments {
    let mut settings = Attachments::new(Arc::new(Signer));
    (settings.sweep, settings.tenants) = (settings.unused, vec![(tenant, AttachmentLimits::default())]);
    settings
}

#[derive(Debug)]
pub(crate) struct Store {
    pub(super) rules: AttachmentRules,
    random: Random,
    latency: Duration,
    refusals: Ppm,
    down_until: Instant,
    /// The ids of its objects.
    objects: BTreeSet<String>,
    /// The end of the URL of each that has ever been put, in Unix milliseconds.
    uploads: BTreeMap<String, u64>,
    /// The edges no longer have it, so that the run can come to rest.
    is_over: bool,
}

/// A removal on its way to the store, or with its failures on the way back.
#[derive(Debug)]
pub struct Attempt {
    edge: (Place, u64),
    removal: Removal,
    failures: Option<usize>,
}

fn id_of(object: &str) -> &str {
    object.rsplit('/').next().unwrap_or_default()
}

impl Store {
    pub(super) fn sample(drawn: &Drawn, random: &mut Random) -> Option<Self> {
        (drawn.clocks.is_none() && random.chance(WITH_STORE)).then(|| Self {
            rules: AttachmentRules {
                size: 1_000,
                types: "image/",
                tenant_bytes: *random.pick(&[6_000, 1 << 30]),
                user_bytes: *random.pick(&[2_000, 1 << 30]),
                unused: URL_LIFETIME,
            },
            latency: Duration::from_millis(*random.pick(&[1, 30, 300])),
            refusals: *random.pick(&[0, 100_000, 400_000]),
            down_until: Instant(0),
            objects: BTreeSet::new(),
            uploads: BTreeMap::new(),
            is_over: false,
            random: Random::new(random.u64(), "store", 0),
        })
    }

    pub(super) fn settings(&self) -> Option<Attachments> {
        let (mut settings, mut limits) = (Attachments::new(Arc::new(Signer)), AttachmentLimits::default());
        let AttachmentRules { size, types, tenant_bytes, user_bytes, unused } = self.rules;
        (limits.size, limits.tenant_bytes, limits.user_bytes) = (size, tenant_bytes, user_bytes);
        limits.types.push(format!("{types}*"));
        (settings.url_lifetime, settings.unused, settings.sweep) =
            (URL_LIFETIME, unused, Duration::from_millis(500));
        settings.tenants = TENANTS.map(|tenant| (tenant, limits.clone())).into();
        (!self.is_over).then_some(settings)
    }

    /// Uses the reply to `upload`, if its URL is still valid.
    pub(super) fn put(&mut self, reply: &Value, now: Instant) {
        let (id, expires) = (id_of(text(&reply["url"])), number(&reply["expires_at"]));
        if wall(now).0 / 1_000_000 + 2 < expires {
            self.objects.insert(id.into());
            self.uploads.insert(id.into(), expires);
        }
    }

    /// Returns whether the edge learns of a success. An object fails at most a few times more after the faults.
    fn remove(&mut self, id: &str, now: Instant, is_healed: bool) -> bool {
        if self.random.chance(self.refusals / 8) {
            self.down_until = now.after(self.random.duration(&(Duration::ZERO..=Duration::from_secs(2))));
        }
        let fails = now < self.down_until || self.random.chance(self.refusals);
        if fails && is_healed {
            self.refusals /= 4;
        }
        let can_return = self.uploads.get(id).is_some_and(|expires| wall(now).0 / 1_000_000 + 2 < *expires);
        if (!fails || self.random.chance(300_000)) && !(can_return && self.random.chance(PUTS_AGAIN)) {
            self.objects.remove(id);
        }
        !fails
    }
}

impl World<'_> {
    fn store(&mut self) -> &mut Store {
        self.api().store.as_mut().expect("the run has a store")
    }

    fn has_store(&self) -> bool {
        self.users.api.as_ref().is_some_and(|api| api.store.is_some())
    }

    /// Sends the removals that an edge has offered in its turn.
    pub(crate) fn send_removals(&mut self, place: Place) {
        while let Some(removal) =
            self.has_store().then(|| self.edge_at(place).and_then(Edge::next_removal)).flatten()
        {
            self.send_attempt(Box::new(Attempt {
                edge: (place, self.processes[place].life),
                removal,
                failures: None,
            }));
        }
    }

    fn send_attempt(&mut self, attempt: Box<Attempt>) {
        let store = self.store();
        let delay = store.random.duration(&(Duration::ZERO..=store.latency));
        self.schedule(self.now.after(delay), Event::Removal(attempt));
    }

    pub(crate) fn on_removal(&mut self, mut attempt: Box<Attempt>) {
        let ((place, life), now, is_healed) = (attempt.edge, self.now, self.healed);
        let Some(failures) = attempt.failures else {
            let (store, objects) = (self.store(), attempt.removal.objects.iter());
            attempt.failures = Some(objects.filter(|it| !store.remove(id_of(it), now, is_healed)).count());
            return self.send_attempt(attempt);
        };
        if self.processes[place].life == life
            && let Some(edge) = self.edge_at(place)
        {
            edge.removal_ended(attempt.removal.ticket, failures);
            self.plan_turn(place, now);
        }
    }

    /// Waits until the store has no garbage, judges its objects, and takes it from the edges.
    pub(crate) fn await_attachments(&mut self) {
        if !self.has_store() {
            return;
        }
        let deadline = self.now.after(CATCH_UP);
        while self.check_store().is_err() && !self.stopped && self.now < deadline {
            self.run_until(self.now.after(POLL));
        }
        if let Err(what) = self.check_store() {
            self.observe_client(ClientEvent::Model(ModelEvent::Violated(what)));
        }
        self.store().is_over = true;
        for place in 0..self.processes.len() {
            self.edge_at(place).into_iter().for_each(|edge| edge.set_attachments(None));
        }
        self.run_until(self.now.after(POLL));
    }

    fn check_store(&self) -> Result<(), String> {
        let store = self.users.api.as_ref().and_then(|api| api.store.as_ref()).expect("the run has a store");
        let served = self.served_attachments().ok_or("a shard has no primary to compare the store with")?;
        if let Some(id) = store.objects.iter().find(|id| !served.contains_key(*id)) {
            return Err(format!("the store keeps the object {id}, which no message has"));
        }
        if let Some(id) =
            served.keys().find(|id| store.uploads.contains_key(*id) && !store.objects.contains(*id))
        {
            return Err(format!("the store has lost the object {id} of a message that is served"));
        }
        let expected =
            TENANTS.map(|tenant| served.values().filter(|it| it.0 == tenant).map(|it| it.1).sum::<u64>());
        let counted = Vec::from_iter(
            self.running_edges().map(|it| Vec::from_iter(it.attachment_bytes().map(|it| it.1))),
        );
        if counted.iter().all(|it| *it != expected) {
            return Err(format!("the edges count {counted:?} bytes of attachments, expected {expected:?}"));
        }
        Ok(())
    }

    /// The tenant and the size of each attachment that a served message describes.
    fn served_attachments(&self) -> Option<BTreeMap<String, (TenantId, u64)>> {
        let mut served = BTreeMap::new();
        for shard in self.shards() {
            let (chat, mut blocks) =
                (self.replica(self.primary_of(shard)?)?.machine(), self.blocks_of(shard));
            for room in chat.rooms().filter(|room| TENANTS.contains(&room.tenant)) {
                read_room(chat, (room.tenant, room.name), &mut blocks, |entry| {
                    let is_intact = entry.kind == KIND_MESSAGE && entry.erased.is_none();
                    let body: Value =
                        serde_json::from_slice(entry.body).ok().filter(|_| is_intact).unwrap_or_default();
                    for file in body["attachments"].as_array().into_iter().flatten() {
                        served.insert(text(&file["id"]).into(), (room.tenant, number(&file["size"])));
                    }
                });
            }
        }
        Some(served)
    }
}

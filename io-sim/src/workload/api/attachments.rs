//! The store of a run's attachments, which is slow, refuses, loses answers and has outages. Clients put each file
//! there at once, and sometimes again after it was removed. Until the faults end, it may lock objects or have another owner.
//!
//! Invariant: at rest, its objects are exactly those of the messages that are served, and edges count their bytes (I95, I96).
//! No edge removes an object while another cluster owns it (I101).

mod custody;
mod returned;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use tigerchat_core::edge::{
    AttachmentLimits, AttachmentStore, Attachments, EdgeConfig, LookedUp, SignedUrl, UrlValidity,
};
use tigerchat_core::types::{ClusterId, Instant, ShardId, TenantId};
use tigerchat_core::wire::chat::{KIND_MESSAGE, Key};
use tigerchat_core::wire::stores::{ABANDONED_MARKERS, OWNER_MARKERS, StoreIdentity, abandoned_marker};
use tigerchat_model::AttachmentRules;

use self::custody::Custody;
use super::{TENANTS, number, text};
use crate::faults::Drawn;
use crate::observe::history::clients::{ClientEvent, ModelEvent};
use crate::observe::observer::read_room;
use crate::observe::tally::{Feature, Tally};
use crate::workload::applications::BRIDGE;
use crate::workload::relays;
use crate::world::clock::wall;
use crate::world::network::Place;
use crate::world::random::{Ppm, Random};
use crate::world::{Event, World};

/// The share of the model's runs that have a store, among those whose clocks are right.
const WITH_STORE: Ppm = 400_000;
const WITH_STORE_IN_CLUSTER: Ppm = 800_000;
const PUTS_AGAIN: Ppm = 300_000;
const BORROWED: Ppm = 300_000;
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

    fn sign_copy(&self, object: &str, _: UrlValidity, original: &str) -> Option<SignedUrl> {
        Some(SignedUrl { url: object.into(), headers: vec![("original", original.into())] })
    }

    fn sign_download(&self, object: &str, _: UrlValidity, _: &str, _: &str) -> String {
        object.into()
    }
}

#[derive(Debug)]
pub(crate) struct Store {
    /// For the model's tenants. Others have the default limits.
    pub(super) rules: AttachmentRules,
    tenants: Vec<TenantId>,
    random: Random,
    latency: Duration,
    refusals: Ppm,
    /// The share of removals that find their object locked.
    locks: Ppm,
    /// Another cluster owns the objects, and hands them over when the faults end.
    is_borrowed: bool,
    /// Until then, the store names no other owner, but shows every history as abandoned.
    seems_abandoned: bool,
    /// The markers of the histories that forks have replaced.
    abandoned: BTreeSet<String>,
    /// The limit of a user's unused uploads. With it, a user's bytes are also limited over all shards.
    unused_bytes: Option<u64>,
    keep_deleted: Duration,
    down_until: Instant,
    /// The ids of its objects.
    objects: BTreeSet<String>,
    /// Each object that has ever been put, by its id.
    uploads: BTreeMap<String, Upload>,
    custody: Custody,
    /// The edges no longer have it, so that the run can come to rest.
    is_over: bool,
}

#[derive(Debug)]
struct Upload {
    object: String,
    /// When it was put, in Unix milliseconds.
    put_ms: u64,
    /// The end of its URL, in Unix milliseconds.
    expires_ms: u64,
    owner: ClusterId,
    /// For each shard, the last op that can have caused its removal.
    removed_by: BTreeMap<ShardId, u64>,
    /// It was removed in a history that a fork or a restore has given up.
    is_removal_lost: bool,
}

/// An attachment, and the served message that describes it.
pub(crate) struct ServedFile {
    pub(crate) shard: ShardId,
    pub(crate) tenant: TenantId,
    pub(crate) room: String,
    pub(crate) epoch: u64,
    pub(crate) seq: u64,
    pub(crate) author: String,
    pub(crate) key: Key,
    size: u64,
}

/// A request on its way to the store, or its result on the way back.
#[derive(Debug)]
pub struct Attempt {
    edge: (Place, u64),
    ticket: u64,
    step: Step,
}

#[derive(Debug)]
enum Step {
    LookUp(Vec<String>),
    LookedUp(Option<Vec<LookedUp>>),
    Remove(Vec<String>),
    Removed { failures: usize, locked: Vec<String> },
}

fn id_of(object: &str) -> &str {
    object.rsplit('/').next().unwrap_or_default()
}

fn unix_ms(now: Instant) -> u64 {
    wall(now).0 / 1_000_000
}

impl Store {
    pub(super) fn sample(drawn: &Drawn, in_cluster: bool, random: &mut Random) -> Option<Self> {
        let share = if in_cluster { WITH_STORE_IN_CLUSTER } else { WITH_STORE };
        (drawn.clocks.is_none() && random.chance(share)).then(|| Self::new(TENANTS.into(), random))
    }

    fn new(tenants: Vec<TenantId>, random: &mut Random) -> Self {
        Self {
            tenants,
            rules: AttachmentRules {
                size: 1_000,
                types: "image/",
                tenant_bytes: *random.pick(&[6_000, 1 << 30]),
                user_bytes: *random.pick(&[2_000, 1 << 30]),
                unused: URL_LIFETIME,
            },
            latency: Duration::from_millis(*random.pick(&[1, 30, 300])),
            refusals: *random.pick(&[0, 100_000, 400_000]),
            locks: *random.pick(&[0, 300_000]),
            is_borrowed: random.chance(BORROWED),
            keep_deleted: Duration::from_secs(*random.pick(&[0, 2])),
            seems_abandoned: random.chance(400_000),
            abandoned: BTreeSet::new(),
            unused_bytes: *random.pick(&[None, Some(2_000), Some(1 << 30)]),
            down_until: Instant(0),
            objects: BTreeSet::new(),
            uploads: BTreeMap::new(),
            custody: Custody::default(),
            is_over: false,
            random: Random::new(random.u64(), "store", 0),
        }
    }

    pub(super) fn settings(&self, edge: &EdgeConfig) -> Option<Attachments> {
        let (mut settings, mut limits) = (Attachments::new(Arc::new(Signer)), AttachmentLimits::default());
        let AttachmentRules { size, types, tenant_bytes, user_bytes, unused } = self.rules;
        (limits.size, limits.tenant_bytes, limits.user_bytes) = (size, tenant_bytes, user_bytes);
        limits.user_unused_bytes = self.unused_bytes;
        limits.user_total_bytes = self.unused_bytes.map(|_| user_bytes);
        limits.types = vec![format!("{types}*"), "application/octet-stream".into()];
        (settings.url_lifetime, settings.unused, settings.sweep) =
            (URL_LIFETIME, unused, Duration::from_millis(500));
        let limits_of =
            |tenant| if TENANTS.contains(tenant) { limits.clone() } else { AttachmentLimits::default() };
        settings.tenants = self.tenants.iter().map(|tenant| (*tenant, limits_of(tenant))).collect();
        settings.keep_deleted = self.keep_deleted;
        settings.identity =
            Some(StoreIdentity::new(edge.cluster, &edge.edge.0.to_string(), "store", "files"));
        (!self.is_over).then_some(settings)
    }

    /// Uses the reply to `upload`, if its URL is still valid.
    pub(super) fn put(&mut self, reply: &Value, now: Instant) {
        let object = text(&reply["url"]);
        let upload = Upload {
            object: object.into(),
            put_ms: unix_ms(now),
            expires_ms: number(&reply["expires_at"]),
            owner: self.custody.cluster,
            removed_by: BTreeMap::new(),
            is_removal_lost: false,
        };

        if upload.put_ms + 2 < upload.expires_ms {
            self.objects.insert(id_of(object).into());
            self.uploads.insert(id_of(object).into(), upload);
        }
    }

    fn look_up(&mut self, objects: Vec<String>, now: Instant, is_healed: bool) -> Option<Vec<LookedUp>> {
        let fails = now < self.down_until || (!is_healed && self.random.chance(self.refusals));
        (!fails).then(|| self.read(objects, !is_healed))
    }

    /// All edges have the same store, so they find each other's markers. They also find every sample, because no operator
    /// would adopt the store otherwise.
    fn read(&self, objects: Vec<String>, has_faults: bool) -> Vec<LookedUp> {
        let result = |object: String| {
            let is_withheld = self.is_borrowed && has_faults;
            let content = if object.starts_with(ABANDONED_MARKERS) {
                ((is_withheld && self.seems_abandoned) || self.abandoned.contains(&object)).then(String::new)
            } else if !object.starts_with(OWNER_MARKERS) {
                Some(String::new())
            } else if is_withheld && !self.seems_abandoned {
                Some("another".into())
            } else {
                self.custody.markers.iter().find(|it| it.name == object).map(|it| it.content.clone())
            };
            LookedUp { object, content }
        };
        objects.into_iter().map(result).collect()
    }

    fn remove_all(&mut self, objects: Vec<String>, now: Instant, is_healed: bool) -> Step {
        let (locked, free): (Vec<_>, Vec<_>) =
            objects.into_iter().partition(|_| !is_healed && self.random.chance(self.locks));
        let failures = free.iter().filter(|it| !self.remove(id_of(it), now, is_healed)).count();
        Step::Removed { failures, locked }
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
        let can_return = self.uploads.get(id).is_some_and(|it| unix_ms(now) + 2 < it.expires_ms);
        if (!fails || self.random.chance(300_000)) && !(can_return && self.random.chance(PUTS_AGAIN)) {
            self.objects.remove(id);
        }
        !fails
    }
}

impl World<'_> {
    /// Gives the run the model's store, if that has one. The bridge always needs a store.
    pub(crate) fn add_store(&mut self, seed: u64) {
        let users = &mut self.users;
        users.store = users.api.as_mut().and_then(|api| api.store.take());
        if users.applications.has_bridge() {
            let new = || Store::new(Vec::new(), &mut Random::new(seed, "bridge's store", 0));
            users.store.get_or_insert_with(new).tenants.push(BRIDGE);
        }
    }

    /// Lets the edges sign URLs for the relays' tenant. Its clients put no objects, and its bytes are not compared.
    pub(crate) fn add_global_store(&mut self, seed: u64) {
        let new = || Store::new(Vec::new(), &mut Random::new(seed, "global store", 0));
        self.users.store.get_or_insert_with(new).tenants.push(relays::TENANT);
    }

    /// Uses the reply to `upload`. Returns whether the store has the object then.
    pub(crate) fn put_object(&mut self, reply: &Value) -> bool {
        let now = self.now;
        self.store().put(reply, now);
        self.has_object(text(&reply["url"]))
    }

    pub(crate) fn has_object(&mut self, url: &str) -> bool {
        self.store().objects.contains(id_of(url))
    }

    fn store(&mut self) -> &mut Store {
        self.users.store.as_mut().expect("the run has a store")
    }

    pub(crate) fn has_store(&self) -> bool {
        self.users.store.is_some()
    }

    pub(crate) fn store_settings(&self, edge: &EdgeConfig) -> Option<Attachments> {
        self.users.store.as_ref()?.settings(edge)
    }

    pub(crate) fn tally_upload(&mut self, tenant: TenantId) {
        self.tally(Tally::Used(tenant, Feature::Attachments));
    }

    fn fail_store(&mut self, what: String) {
        self.observe_client(ClientEvent::Model(ModelEvent::Violated(what)));
    }

    /// Sends the lookups and removals that an edge has offered in its turn.
    pub(crate) fn send_removals(&mut self, place: Place) {
        while self.has_store()
            && let Some(edge) = self.edge_at(place)
        {
            let lookup = edge.next_lookup().map(|it| (it.ticket, Step::LookUp(it.objects)));
            let next = lookup.or_else(|| edge.next_removal().map(|it| (it.ticket, Step::Remove(it.objects))));
            let Some((ticket, step)) = next else { return };
            let cluster = edge.config().cluster;
            let markers = Vec::from_iter(edge.abandoned_histories().map(|it| abandoned_marker(cluster, it)));
            self.store().abandoned.extend(markers);

            if let Step::Remove(objects) = &step {
                self.observe_removal(place, objects);
            }
            self.send_attempt(Box::new(Attempt { edge: (place, self.processes[place].life), ticket, step }));
        }
    }

    fn send_attempt(&mut self, attempt: Box<Attempt>) {
        let store = self.store();
        let delay = store.random.duration(&(Duration::ZERO..=store.latency));
        self.schedule(self.now.after(delay), Event::Removal(attempt));
    }

    pub(crate) fn on_removal(&mut self, mut attempt: Box<Attempt>) {
        let ((place, life), now, is_healed) = (attempt.edge, self.now, self.healed);
        attempt.step = match attempt.step {
            Step::LookUp(objects) => Step::LookedUp(self.store().look_up(objects, now, is_healed)),
            Step::Remove(objects) => self.store().remove_all(objects, now, is_healed),
            _ if self.processes[place].life != life => return,
            Step::LookedUp(results) => {
                let Some(edge) = self.edge_at(place) else { return };
                edge.lookup_ended(attempt.ticket, results);
                return self.plan_turn(place, now);
            }
            Step::Removed { failures, locked } => {
                let Some(edge) = self.edge_at(place) else { return };
                edge.removal_ended_with(attempt.ticket, failures, locked);
                return self.plan_turn(place, now);
            }
        };
        self.send_attempt(attempt);
    }

    /// Waits until the store has no garbage, judges its objects, and takes it from the edges.
    pub(crate) fn await_attachments(&mut self) {
        if !self.has_store() {
            return;
        }
        let deadline = self.now.after(CATCH_UP);
        while !self.reclaim_returned_files() && !self.stopped {
            if self.now >= deadline {
                return self.fail_store("the lost uploads of global rooms cannot be settled".into());
            }
            self.run_until(self.now.after(POLL));
        }

        while (!self.tidy_store() || self.check_store().is_err()) && !self.stopped && self.now < deadline {
            self.run_until(self.now.after(POLL));
        }
        match self.check_store() {
            Ok(exceptions) => exceptions.into_iter().for_each(|name| self.tally(Tally::Excused(name))),
            Err(what) => self.fail_store(what),
        }
        self.store().is_over = true;
        for place in 0..self.processes.len() {
            self.edge_at(place).into_iter().for_each(|edge| edge.set_attachments(None));
        }
        self.run_until(self.now.after(POLL));
    }

    /// Returns the name of an exception for each file that needs one.
    fn check_store(&self) -> Result<Vec<&'static str>, String> {
        let store = self.users.store.as_ref().expect("the run has a store");
        let served = self.served_attachments().ok_or("a shard has no primary to compare the store with")?;

        let mut held = BTreeMap::new();
        let mut expected = Vec::new();
        for tenant in store.tenants.iter().filter(|it| **it != relays::TENANT) {
            let uploads = self.held_uploads(*tenant).ok_or("a shard's uploads cannot be read")?;
            let sizes = served.values().filter(|it| it.tenant == *tenant).map(|it| it.size);
            expected.push(sizes.chain(uploads.values().copied()).sum::<u64>());
            held.extend(uploads);
        }

        if let Some(id) = store.objects.iter().find(|id| !served.contains_key(*id) && !held.contains_key(*id))
        {
            return Err(format!(
                "the store keeps the object {id}, which no message has: {:?}",
                store.uploads[id]
            ));
        }

        let is_missing = |id: &&String| store.uploads.contains_key(*id) && !store.objects.contains(*id);
        let missing = Vec::from_iter(served.keys().filter(is_missing));
        if let Some(id) = missing.iter().find(|id| !store.uploads[**id].is_removal_lost) {
            return Err(format!("the store has lost the object {id} of a message that is served"));
        }

        let counted = Vec::from_iter(self.running_edges().map(|it| {
            Vec::from_iter(it.attachment_bytes().filter(|it| it.0 != relays::TENANT).map(|it| it.1))
        }));
        if counted.iter().all(|it| *it != expected) {
            return Err(format!("the edges count {counted:?} bytes of attachments, expected {expected:?}"));
        }

        let removed = missing.iter().map(|_| "file-removed-before-fork");
        Ok(removed.chain(held.keys().map(|_| "upload-awaits-peers")).collect())
    }

    /// Each attachment that a served message describes, by its id.
    pub(crate) fn served_attachments(&self) -> Option<BTreeMap<String, ServedFile>> {
        let tenants = [TENANTS[0], TENANTS[1], BRIDGE];
        let mut served = BTreeMap::new();
        for shard in self.shards() {
            let (chat, mut blocks) =
                (self.replica(self.primary_of(shard)?)?.machine(), self.blocks_of(shard));
            for room in chat.rooms().filter(|room| tenants.contains(&room.tenant)) {
                read_room(chat, (room.tenant, room.name), &mut blocks, |entry| {
                    let is_intact = entry.kind == KIND_MESSAGE && entry.erased.is_none();
                    let body: Value =
                        serde_json::from_slice(entry.body).ok().filter(|_| is_intact).unwrap_or_default();
                    for file in body["attachments"].as_array().into_iter().flatten() {
                        let found = ServedFile {
                            shard,
                            tenant: room.tenant,
                            room: room.name.into(),
                            epoch: entry.epoch,
                            seq: entry.seq,
                            author: entry.author.into(),
                            key: entry.key,
                            size: number(&file["size"]),
                        };
                        served.insert(text(&file["id"]).into(), found);
                    }
                });
            }

            // A removal's edit looks like any other. The model's downloads check which files the shard has removed.
            served.retain(|id: &String, it: &mut ServedFile| {
                it.shard != shard
                    || chat.has_removed_file(it.tenant, &it.room, it.seq, id, &mut blocks) != Some(true)
            });
        }
        Some(served)
    }
}

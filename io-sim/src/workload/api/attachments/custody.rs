//! The store through an operator's work: the owners of its objects, what a fork does to them, and the steps of
//! `tigerctl attachments`.
//!
//! Invariant: the store knows each object's owner from its upload and the takeovers, and not from its name or a marker.

use std::collections::BTreeMap;

use tigerchat_core::chat::comparison::{Comparison, ObjectState, Round, StoredObject};
use tigerchat_core::edge::Edge;
use tigerchat_core::machine::Machine as _;
use tigerchat_core::types::{ClusterId, ShardId, TenantId};
use tigerchat_core::wire::chat::AnswerHead;
use tigerchat_core::wire::codec::Reader;
use tigerchat_core::wire::stores::{AttachmentPage, Origin};

use super::{Store, URL_LIFETIME, id_of, unix_ms};
use crate::faults::mix::Operation;
use crate::observe::observer::AllBlocks;
use crate::observe::record::Record;
use crate::workload::notices::Notice;
use crate::world::network::Place;
use crate::world::{CLUSTER, World};

#[derive(Debug)]
pub(super) struct Custody {
    /// The markers of takeovers.
    pub(super) markers: Vec<StoredObject>,
    /// The cluster that signs the clients' uploads.
    pub(super) cluster: ClusterId,
    /// The cluster that a restore has replaced, until the takeover.
    replaced: Option<ClusterId>,
    /// The operation that has forked a shard, until it ends.
    forked_by: Option<Operation>,
    /// While a check is due: no shard can have lost an upload whose URL ends after this time, in Unix milliseconds.
    lost_until: Option<u64>,
    pub(super) has_lost_history: bool,
}

impl Default for Custody {
    fn default() -> Self {
        Self {
            markers: Vec::new(),
            cluster: CLUSTER,
            replaced: None,
            forked_by: None,
            lost_until: None,
            has_lost_history: false,
        }
    }
}

impl Store {
    fn add_objects_to(&self, comparison: &mut Comparison) {
        self.custody.markers.iter().for_each(|marker| comparison.add_object(marker.clone()));
        for upload in self.objects.iter().map(|id| &self.uploads[id]) {
            let name = upload.object.clone();
            comparison.add_object(StoredObject {
                name,
                modified_ms: upload.put_ms,
                ..StoredObject::default()
            });
        }
    }

    /// The steps of `take-over`, with `--from` only if the shards know no file of the replaced cluster.
    fn take_over(&mut self, comparison: &mut Comparison, replaced: ClusterId, now_ms: u64) {
        let mut origins = comparison.borrowed_origins();
        if origins.is_empty() {
            origins.push(Origin::of(replaced));
        }

        let cluster = self.custody.cluster;
        for origin in origins {
            let marker = StoredObject {
                name: origin.marker(),
                content: cluster.to_string(),
                modified_ms: now_ms,
                ..StoredObject::default()
            };
            comparison.add_object(marker.clone());
            self.custody.markers.push(marker);
        }

        self.is_borrowed = false;
        self.uploads.values_mut().for_each(|upload| upload.owner = cluster);
    }
}

impl World<'_> {
    pub(crate) fn notify_store(&mut self, notice: Notice) {
        if !self.has_store() {
            return;
        }
        let last_url_end = unix_ms(self.now.after(URL_LIFETIME));
        let Store { custody, uploads, .. } = self.store();

        match notice {
            Notice::Forked(fork) => {
                for upload in uploads.values_mut() {
                    upload.is_removal_lost |= upload.removed_by.get(&fork.shard) > Some(&fork.op);
                }

                custody.lost_until = Some(last_url_end);
                custody.has_lost_history = true;
                if fork.cause != Operation::Restore {
                    custody.forked_by.get_or_insert(fork.cause);
                } else if custody.cluster != fork.cluster {
                    custody.replaced = Some(std::mem::replace(&mut custody.cluster, fork.cluster));
                }
            }
            // Nodes that were cut off may have taken uploads until now.
            Notice::Ended(operation, _) if custody.forked_by.is_some() => {
                custody.lost_until = Some(last_url_end);
                custody.forked_by.take_if(|cause| *cause == operation);
            }
            _ => {}
        }
    }

    /// Fails the run unless this cluster owns all the objects (I101).
    fn require_owner(&mut self, cluster: ClusterId, objects: &[String]) {
        let has_faults = !self.healed;
        let store = self.store();
        let is_foreign = |object: &&String| {
            (store.is_borrowed && has_faults)
                || store.uploads.get(id_of(object)).is_some_and(|it| it.owner != cluster)
        };

        if let Some(object) = objects.iter().find(is_foreign) {
            self.fail_store(format!(
                "an edge of cluster {cluster} removes {object}, which another cluster owns"
            ));
        }
    }

    /// Judges a removal that an edge begins, and notes which ops can have caused it.
    pub(super) fn observe_removal(&mut self, edge: Place, objects: &[String]) {
        self.require_owner(self.config.cluster, objects);
        let Some(machine) = self.cluster.machines.get(edge) else { return };
        let has_missed_fork = machine.routes.lineage() != self.cluster.seen.directory.lineage();

        let head =
            |shard| self.current_leader(shard).and_then(|it| self.view_of(it)).map_or(u64::MAX, |it| it.op);
        let shards = self.cluster.seen.directory.data_shards();
        let heads: BTreeMap<ShardId, u64> = shards.map(|it| (it.id, head(it.id))).collect();
        for object in objects {
            if let Some(upload) = self.store().uploads.get_mut(id_of(object)) {
                upload.removed_by.clone_from(&heads);
                upload.is_removal_lost |= has_missed_fork;
            }
        }
    }

    /// Answers the requests of a test copy's edge at once. That cluster has uploaded nothing.
    pub(crate) fn serve_store_to_copy(&mut self, edge: &mut Edge) {
        while let Some(lookup) = edge.next_lookup() {
            let has_faults = !self.healed && !self.store().seems_abandoned;
            edge.lookup_ended(lookup.ticket, Some(self.store().read(lookup.objects, has_faults)));
        }

        if let Some(removal) = edge.next_removal() {
            self.fail_store(format!(
                "a restored copy removes {:?}, which the original owns",
                removal.objects
            ));
        }
    }

    /// Runs `take-over` and `check --remove-unknown --global`, if a restore or a fork calls for them. Returns false if
    /// they must be repeated because a shard cannot be listed.
    pub(crate) fn tidy_store(&mut self) -> bool {
        if !self.has_store() {
            return true;
        }
        let Some(lost_until) = self.store().custody.lost_until else { return true };

        let Some(mut comparison) = self.list_shards() else { return false };

        let now_ms = unix_ms(self.now);
        let store = self.store();
        store.add_objects_to(&mut comparison);
        store.custody.lost_until = None;
        if let Some(replaced) = store.custody.replaced.take() {
            store.take_over(&mut comparison, replaced, now_ms);
        }

        for state in [ObjectState::Unknown, ObjectState::UnknownGlobal] {
            for object in comparison.objects(state).map(ToString::to_string) {
                self.record(Record::Note(format!("the operator removes the unknown object {object}")));
                self.store().objects.remove(id_of(&object));
                if self.store().uploads[id_of(&object)].expires_ms > lost_until {
                    self.fail_store(format!("no shard knows {object}, which was sent after the last fork"));
                }
            }
        }
        true
    }

    /// A comparison with the rows of all shards, and no objects yet.
    pub(super) fn list_shards(&self) -> Option<Comparison> {
        let mut comparison = Comparison::new(self.config.cluster);
        for shard in self.cluster.seen.directory.data_shards() {
            let leader = self.current_leader(shard.id)?;
            let state = self.view_of(leader).expect("it leads");
            // A new primary may have yet to execute an upload that its predecessor has acknowledged.
            if state.commit < state.op || self.list_attachments(leader, &mut comparison).is_none() {
                return None;
            }
        }
        Some(comparison)
    }

    /// The sizes of a tenant's unused uploads that wait for the peers of a global room. Only a fork or a restore allows any.
    pub(super) fn held_uploads(&self, tenant: TenantId) -> Option<BTreeMap<String, u64>> {
        let mut held = BTreeMap::new();
        if !self.users.store.as_ref()?.custody.has_lost_history {
            return Some(held);
        }

        for shard in self.shards() {
            let chat = self.replica(self.primary_of(shard)?)?.machine();
            let mut disks = self.blocks_of(shard);
            held.extend(
                chat.held_uploads(tenant, &mut AllBlocks { forest: chat.forest(), disks: &mut disks })?,
            );
        }
        Some(held)
    }

    /// No time passes during the comparison, so one listing serves as both of its rounds.
    fn list_attachments(&self, place: Place, comparison: &mut Comparison) -> Option<()> {
        let chat = self.replica(place)?.machine();
        let mut disks = self.blocks_of(self.shard_at(place));
        let mut blocks = AllBlocks { forest: chat.forest(), disks: &mut disks };
        let mut cursor = Vec::new();
        loop {
            let mut answer = Vec::<u8>::new();
            chat.query(&AttachmentPage::query(&cursor), &mut blocks, &mut answer).ok()?;
            let mut items = Reader::new(&answer);
            AnswerHead::decode(&mut items).ok().filter(|head| head.error.is_none())?;

            let page = AttachmentPage::decode(items.rest()).expect("a replica's answer is valid");
            for row in page.attachments {
                comparison.add_row(Round::Before, row);
                comparison.add_row(Round::After, row);
            }
            if page.next.is_empty() {
                return Some(());
            }
            cursor = page.next.into();
        }
    }
}

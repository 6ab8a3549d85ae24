//! The comparison of a store with the shards. The caller lists the shards, then the store, and then the shards again.
//!
//! Invariant: an object is unknown only if this cluster owns it, and no shard had its row after the object was seen. A row
//! is older than its object, so an upload in flight is never unknown.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use crate::types::ClusterId;
use crate::wire::stores::{
    CLUSTER_MARKERS, ListedAttachment, ObjectName, Origin, StoreIdentity, StoreRecord, witness_marker,
};

/// An object as the store lists it.
#[derive(Clone, Debug, Default)]
pub struct StoredObject {
    pub name: String,
    pub size: u64,
    /// Unix milliseconds by the store's clock.
    pub modified_ms: u64,
    /// It is an old version, which no signed URL reaches.
    pub is_hidden: bool,
    /// The content of an owner's marker.
    pub content: String,
}

/// Whether the shards are listed before or after the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Round {
    Before,
    After,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectState {
    Served,
    /// An upload that no message names yet.
    Unused,
    /// Its attachment has ended, and a sweep will remove it.
    Ended,
    /// Its attachment has ended, but another cluster owns it.
    Waiting,
    /// A message that is served names it, and the store lacks it.
    Missing,
    Unknown,
    /// No shard knows it, but another region's copy of its global room may serve it.
    UnknownGlobal,
    /// No shard knows it, and it is or may be another cluster's.
    Foreign,
}

#[derive(Clone, Copy, Debug, Default)]
struct Sightings {
    has_row: bool,
    was_served: bool,
    is_served: bool,
    is_unused: bool,
    is_stored: bool,
    is_visible: bool,
    /// Its global room was searched, and no message has it.
    lacks_message: bool,
    /// A peer of that room may still return the message.
    awaits_peers: bool,
    size: u64,
    modified_ms: u64,
}

#[derive(Debug)]
pub struct Comparison {
    cluster: ClusterId,
    objects: BTreeMap<ObjectName, Sightings>,
    markers: Vec<StoredObject>,
}

impl Comparison {
    #[must_use]
    pub fn new(cluster: ClusterId) -> Self {
        Self { cluster, objects: BTreeMap::new(), markers: Vec::new() }
    }

    /// After a split two shards may list an attachment, and only one serves it.
    pub fn add_row(&mut self, round: Round, row: &ListedAttachment) {
        let seen = self.objects.entry(row.name).or_default();
        seen.has_row = true;
        if round == Round::Before {
            seen.was_served |= row.is_served > 0;
        } else {
            seen.is_served |= row.is_served > 0;
            seen.is_unused |= row.is_unused > 0;
        }
    }

    /// Adds an attachment's object or a marker.
    pub fn add_object(&mut self, object: StoredObject) {
        if let Some(name) = ObjectName::parse(&object.name) {
            let seen = self.objects.entry(name).or_default();
            seen.is_stored = true;
            seen.is_visible |= !object.is_hidden;
            seen.size = seen.size.max(object.size);
            seen.modified_ms = seen.modified_ms.max(object.modified_ms);
        } else if !object.is_hidden {
            self.markers.push(object);
        }
    }

    pub(crate) fn size_of(&self, name: &ObjectName) -> u64 {
        self.objects[name].size
    }

    /// Notes that a shard has the object's row again.
    pub(crate) fn note_reclaimed(&mut self, name: &ObjectName) {
        self.add_row(Round::After, &ListedAttachment { name: *name, is_served: 1, is_unused: 0 });
    }

    /// Notes that no message of its global room has the object.
    pub(crate) fn note_no_message(&mut self, name: &ObjectName, has_all_entries: bool) {
        let seen = self.objects.entry(*name).or_default();
        seen.lacks_message = true;
        seen.awaits_peers |= !has_all_entries;
    }

    fn marker(&self, name: &str) -> Option<&StoredObject> {
        self.markers.iter().find(|it| it.name == name)
    }

    /// Whether a shard with this record has its objects in the listed store, as far as the record shows.
    #[must_use]
    pub fn matches(&self, record: &StoreRecord, store: StoreIdentity) -> bool {
        !record.is_set() || (record.locations.allow(store) && self.has_witness(record.witness.get()))
    }

    #[must_use]
    pub fn has_witness(&self, witness: u64) -> bool {
        self.marker(&witness_marker(witness)).is_some()
    }

    /// The id in an origin's marker.
    #[must_use]
    pub fn owner(&self, origin: Origin) -> Option<&str> {
        self.marker(&origin.marker()).map(|it| it.content.as_str())
    }

    fn owns(&self, origin: Origin) -> bool {
        origin.is_owned_by(self.cluster, self.owner(origin))
    }

    /// The clusters that have used the store.
    pub fn clusters(&self) -> impl Iterator<Item = ClusterId> {
        let ids = self.markers.iter().filter_map(|it| it.name.strip_prefix(CLUSTER_MARKERS));
        ids.filter_map(|id| u128::from_str_radix(id, 16).ok()).map(ClusterId)
    }

    /// The origins of the shards' attachments that another cluster owns.
    #[must_use]
    pub fn borrowed_origins(&self) -> Vec<Origin> {
        let mut origins = Vec::new();
        for (name, seen) in &self.objects {
            if seen.has_row && !origins.contains(&name.origin()) {
                origins.push(name.origin());
            }
        }

        origins.retain(|origin| !self.owns(*origin));
        origins
    }

    /// The objects in a state, in the order of their names.
    pub fn objects(&self, state: ObjectState) -> impl Iterator<Item = &ObjectName> {
        self.objects.iter().filter(move |(name, seen)| self.judge(name, seen) == Some(state)).map(|it| it.0)
    }

    fn judge(&self, name: &ObjectName, seen: &Sightings) -> Option<ObjectState> {
        Some(match seen {
            Sightings { was_served: true, is_served: true, is_visible: false, .. } => ObjectState::Missing,
            Sightings { is_stored: false, .. } => return None,
            Sightings { is_served: true, .. } => ObjectState::Served,
            Sightings { is_unused: true, .. } => ObjectState::Unused,
            Sightings { has_row: true, .. } if self.owns(name.origin()) => ObjectState::Ended,
            Sightings { has_row: true, .. } => ObjectState::Waiting,
            _ if self.may_be_foreign(name.origin(), seen.modified_ms) => ObjectState::Foreign,
            Sightings { lacks_message: true, awaits_peers: false, .. } => ObjectState::Unknown,
            _ if name.is_global() => ObjectState::UnknownGlobal,
            _ => ObjectState::Unknown,
        })
    }

    fn may_be_foreign(&self, origin: Origin, modified_ms: u64) -> bool {
        // An origin has only 16 bits, so two clusters can have the same.
        let is_shared = self.clusters().filter(|it| Origin::of(*it) == origin).count() > 1;
        // An upload after the takeover shows that the previous owner still runs.
        let is_late = origin != Origin::of(self.cluster)
            && self.marker(&origin.marker()).is_some_and(|it| modified_ms > it.modified_ms);
        !self.owns(origin) || is_shared || is_late
    }
}

#[cfg(test)]
mod tests {
    use alloc::format;
    use alloc::string::ToString as _;

    use super::*;
    use crate::types::TenantId;
    use crate::wire::attachments::AttachmentId;

    const CLUSTER: ClusterId = ClusterId(7);

    fn name(origin: u16) -> ObjectName {
        ObjectName::new(TenantId(1), AttachmentId { origin: origin.into(), ..AttachmentId::default() })
    }

    fn object(name: String, modified_ms: u64) -> StoredObject {
        StoredObject { name, modified_ms, content: CLUSTER.to_string(), ..StoredObject::default() }
    }

    fn state(comparison: &Comparison, origin: u16) -> Option<ObjectState> {
        comparison.judge(&name(origin), &comparison.objects[&name(origin)])
    }

    #[test]
    fn a_file_that_is_sent_during_the_listing_is_neither_missing_nor_unknown() {
        let mut comparison = Comparison::new(CLUSTER);
        comparison.add_row(Round::After, &ListedAttachment { name: name(7), is_served: 1, is_unused: 0 });
        assert_eq!(state(&comparison, 7), None);

        comparison.add_object(object(name(7).to_string(), 1));
        assert_eq!(state(&comparison, 7), Some(ObjectState::Served));
    }

    #[test]
    fn a_takeover_covers_only_the_objects_from_before_it() {
        let mut comparison = Comparison::new(CLUSTER);
        comparison.add_object(object(name(8).to_string(), 1));
        assert_eq!(state(&comparison, 8), Some(ObjectState::Foreign));

        comparison.add_object(object(Origin(8).marker(), 2));
        assert_eq!(state(&comparison, 8), Some(ObjectState::Unknown));

        comparison.add_object(object(name(8).to_string(), 3));
        assert_eq!(state(&comparison, 8), Some(ObjectState::Foreign));
    }

    #[test]
    fn no_object_is_unknown_if_two_clusters_have_its_origin() {
        let mut comparison = Comparison::new(CLUSTER);
        comparison.add_object(object(name(7).to_string(), 1));
        comparison.add_object(object(format!("{CLUSTER_MARKERS}{CLUSTER}"), 1));
        assert_eq!(state(&comparison, 7), Some(ObjectState::Unknown));

        comparison.add_object(object(format!("{CLUSTER_MARKERS}{}", ClusterId(0x1_0007)), 1));
        assert_eq!(state(&comparison, 7), Some(ObjectState::Foreign));
    }
}

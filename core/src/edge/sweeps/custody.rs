//! What an edge may do with a shard's objects: whether its store is the shard's, and whose the objects are.
//!
//! Invariant: an edge removes an object only from the store that the shard has recorded, and only if that store has just
//! shown this cluster to be the object's owner, and no fork to have replaced the edge's history (I101).

use alloc::string::{String, ToString};
use alloc::vec::Vec;

use zerocopy::FromBytes as _;

use crate::types::ClusterId;
use crate::wire::stores::{
    ObjectName, Origin, RecordChange, StoreIdentity, StoreRecord, abandoned_marker, witness_marker,
};

/// Objects whose start the IO layer must read, and report with [`Edge::lookup_ended`](crate::edge::Edge::lookup_ended).
#[derive(Clone, Debug)]
pub struct Lookup {
    pub ticket: u64,
    pub objects: Vec<String>,
    /// The number of removals that wait for the result.
    pub removals: usize,
}

/// The result for one object of a [`Lookup`].
#[derive(Clone, Debug)]
pub struct LookedUp {
    pub object: String,
    /// Its first line, or `None` if the store has no such object.
    pub content: Option<String>,
}

/// How an edge's store relates to a shard's. Later variants are worse.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum StoreMatch {
    /// The shard has not answered yet, or its release records no store.
    #[default]
    Unknown,
    /// The shard has no record, and no message with a file.
    Empty,
    Same,
    /// The shard has no record, and the store lacks its files.
    Unproven,
    /// The store has the recorded marker under another location.
    Copy,
    Other,
}

/// What the judgment of one shard needs to know of its edge.
#[derive(Clone, Copy, Debug)]
pub(super) struct Viewpoint {
    pub(super) cluster: ClusterId,
    /// The cluster's id since the last fork that the edge knows.
    pub(super) history: ClusterId,
    pub(super) store: StoreIdentity,
    pub(super) is_standby: bool,
    /// Another shard's files are not in this store.
    pub(super) is_doubted: bool,
}

#[derive(Debug)]
pub(super) enum Judgment {
    Sweep,
    Record(RecordChange),
    Stop,
}

#[derive(Debug, Default)]
pub(super) struct Custody {
    pub(super) state: StoreMatch,
    /// The origins that this pass has found to be another cluster's.
    pub(super) foreign: Vec<Origin>,
    /// At the last page with removals, the store showed a fork that this edge does not know.
    pub(super) is_abandoned: bool,
    /// The record in the last page, unless the shard's release has none, and the samples that came with it.
    record: Option<StoreRecord>,
    samples: Vec<ObjectName>,
    /// The record that `state` is about.
    judged: StoreRecord,
    /// The edge has signed an upload while the shard was empty.
    has_signed_first: bool,
}

impl Custody {
    /// Takes a page's description of the store, which is empty before release 4.
    pub(super) fn note_page(&mut self, description: &[u8]) {
        let (record, samples) = StoreRecord::read_from_prefix(description).ok().unzip();
        self.record = record;
        self.samples = <[ObjectName]>::ref_from_bytes(samples.unwrap_or_default()).unwrap_or_default().into();
    }

    /// Returns whether the upload is the first reason to record the store.
    pub(super) fn note_upload(&mut self) -> bool {
        self.state == StoreMatch::Empty && !core::mem::replace(&mut self.has_signed_first, true)
    }

    /// The objects to look up before a page with removals of these origins can be judged.
    pub(super) fn questions(&self, edge: Viewpoint, origins: &[Origin]) -> Vec<String> {
        let mut objects: Vec<String> = origins.iter().map(|origin| origin.marker()).collect();
        if !origins.is_empty() {
            objects.push(abandoned_marker(edge.cluster, edge.history));
        }
        let Some(record) = self.record else { return objects };

        if record.is_set() {
            let is_settled = self.state == StoreMatch::Same && self.judged == record && origins.is_empty();
            if !is_settled && record.witness.get() != edge.store.witness {
                objects.push(witness_marker(record.witness.get()));
            }
        } else if !edge.is_standby && (self.has_signed_first || !self.samples.is_empty()) {
            objects.push(witness_marker(edge.store.witness));
            objects.extend(self.samples.iter().map(ToString::to_string));
        }
        objects
    }

    /// `results` answer [`Self::questions`].
    pub(super) fn judge(&mut self, edge: Viewpoint, origins: &[Origin], results: &[LookedUp]) -> Judgment {
        if let Some(marker) = result_for(results, &abandoned_marker(edge.cluster, edge.history)) {
            self.is_abandoned = marker.content.is_some();
        }
        // The new history may serve what has ended in this one.
        if self.is_abandoned && !origins.is_empty() {
            return Judgment::Stop;
        }

        for origin in origins {
            let marker = result_for(results, &origin.marker());
            if !marker.is_some_and(|it| origin.is_owned_by(edge.cluster, it.content.as_deref())) {
                self.foreign.push(*origin);
            }
        }

        match self.record {
            Some(record) if record.is_set() => self.compare(edge, record, results),
            // A standby's marker may never reach the active region's bucket.
            Some(record) if !edge.is_standby => self.claim(edge, record, results),
            _ => Judgment::Sweep,
        }
    }

    fn compare(&mut self, edge: Viewpoint, record: StoreRecord, results: &[LookedUp]) -> Judgment {
        let marker = result_for(results, &witness_marker(record.witness.get()));
        self.judged = record;
        self.state = if marker.is_some_and(|it| it.content.is_none()) {
            StoreMatch::Other
        } else if record.locations.allow(edge.store) {
            StoreMatch::Same
        } else {
            StoreMatch::Copy
        };

        match self.state {
            StoreMatch::Same => Judgment::Sweep,
            StoreMatch::Copy if edge.is_standby && record.locations.replica.get() == 0 => {
                let mut new = record;
                new.locations.replica = edge.store.location.into();
                Judgment::Record(RecordChange { old: record, new })
            }
            _ => Judgment::Stop,
        }
    }

    /// Half of the samples are enough, because a client can publish a file that it never sent.
    fn claim(&mut self, edge: Viewpoint, old: StoreRecord, results: &[LookedUp]) -> Judgment {
        let exists = |object: &str| result_for(results, object).is_some_and(|it| it.content.is_some());
        let found = self.samples.iter().filter(|name| exists(&name.to_string())).count();
        let has_files = found > 0 && 2 * found >= self.samples.len();
        let is_first = self.has_signed_first && !edge.is_doubted;

        if (has_files || is_first) && exists(&witness_marker(edge.store.witness)) {
            return Judgment::Record(RecordChange { old, new: StoreRecord::of(edge.store) });
        }

        self.state = if self.samples.is_empty() { StoreMatch::Empty } else { StoreMatch::Unproven };
        if self.samples.is_empty() && !edge.is_doubted { Judgment::Sweep } else { Judgment::Stop }
    }
}

fn result_for<'a>(results: &'a [LookedUp], object: &str) -> Option<&'a LookedUp> {
    results.iter().find(|it| it.object == object)
}

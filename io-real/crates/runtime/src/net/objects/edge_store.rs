//! A bucket as an edge's store of attachments: its markers, and the probe of all that clients and sweeps do there.
//!
//! Invariant: only [`EdgeStore::take_over`] replaces the marker of an owner.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tigerchat_core::types::ClusterId;
use tigerchat_core::wire::stores::{
    CLUSTER_MARKERS, Origin, StoreIdentity, WITNESS_MARKERS, abandoned_marker, witness_marker,
};

use super::{Bucket, Objects, Probed, StoreError};

/// Removing this object, which never exists, shows whether the credentials may remove objects.
const PROBE: &str = "probe";
/// The most markers of other edges that one edge renews. Each shard records one, and many share it.
const RENEWED_MAX: usize = 256;

#[derive(Debug)]
pub struct EdgeStore {
    pub bucket: Arc<Bucket>,
    pub cluster: ClusterId,
    pub node: String,
    /// The operator leaves old versions to the bucket's own rules.
    pub keeps_versions: bool,
    /// The markers of edges that this one has looked up and found. It starts empty.
    pub found_witnesses: Mutex<Vec<String>>,
}

impl EdgeStore {
    pub fn identity(&self) -> StoreIdentity {
        StoreIdentity::new(
            self.cluster,
            &self.node,
            self.bucket.own.as_str(),
            &self.bucket.location.to_string(),
        )
    }

    fn witness(&self) -> String {
        witness_marker(self.identity().witness)
    }

    /// Makes this cluster the owner of an origin's objects.
    pub fn take_over(&self, origin: Origin) -> Result<(), StoreError> {
        self.write_marker(&origin.marker())
    }

    fn write_marker(&self, name: &str) -> Result<(), StoreError> {
        self.bucket
            .put_as_client(name, format!("{}\nwritten by node {}\n", self.cluster, self.node).as_bytes())
    }

    fn write_markers(&self) -> Result<(), StoreError> {
        self.write_marker(&self.witness())?;
        for name in [format!("{CLUSTER_MARKERS}{}", self.cluster), Origin::of(self.cluster).marker()] {
            if self.first_line(&name)?.is_none() {
                self.write_marker(&name)?;
            }
        }
        Ok(())
    }

    fn found_witnesses(&self) -> MutexGuard<'_, Vec<String>> {
        self.found_witnesses.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn note_found(&self, object: &str) {
        let mut found = self.found_witnesses();
        let is_new = object.starts_with(WITNESS_MARKERS) && found.iter().all(|it| it != object);
        if is_new && found.len() < RENEWED_MAX {
            found.push(object.into());
        }
    }

    /// A shard's recorded marker can outlive its edge, and a rule of the bucket would then expire it. One that is gone stays
    /// gone, because this may no longer be the same store.
    fn renew_found_witnesses(&self) -> Result<(), StoreError> {
        let found = self.found_witnesses().clone();
        for name in found {
            if self.first_line(&name)?.is_some() {
                self.write_marker(&name)?;
            }
        }
        Ok(())
    }

    /// Whether the store serves the edge's marker without a signature.
    fn is_public(&self) -> bool {
        let url = self.bucket.url(&self.bucket.own, &self.witness());
        self.bucket.agent.get(url.as_str()).call().is_ok_and(|it| it.status().is_success())
    }
}

impl Objects for EdgeStore {
    fn remove(&self, object: &str) -> Result<(), StoreError> {
        if self.keeps_versions { self.bucket.delete(object) } else { self.bucket.remove(object) }
    }

    /// Without the right to list, S3 refuses to read an absent object. The edge's marker shows whether it may read at all.
    fn first_line(&self, object: &str) -> Result<Option<String>, StoreError> {
        match self.bucket.first_line(object) {
            Err(StoreError::Refused(_)) if matches!(self.bucket.first_line(&self.witness()), Ok(Some(_))) => {
                Ok(None)
            }
            Ok(Some(line)) => {
                self.note_found(object);
                Ok(Some(line))
            }
            result => result,
        }
    }

    fn probe(&self, is_thorough: bool) -> Result<Probed, StoreError> {
        if !is_thorough && self.bucket.first_line(&self.witness())?.is_some() {
            return Ok(Probed::Readable);
        }

        self.write_markers()?;
        self.renew_found_witnesses()?;

        // Sweeps report the versions that the store keeps of real objects.
        match self.remove(PROBE) {
            Ok(()) | Err(StoreError::VersionKept(_)) => Ok(Probed::Usable { is_public: self.is_public() }),
            Err(error) => Err(error),
        }
    }

    fn renew_credentials(&self) -> Option<String> {
        self.bucket.credentials.renew()
    }

    fn mark_abandoned(&self, history: ClusterId) -> Result<(), StoreError> {
        let name = abandoned_marker(self.cluster, history);
        if self.first_line(&name)?.is_none() { self.write_marker(&name) } else { Ok(()) }
    }

    fn name(&self) -> String {
        format!("node {} ({} at {})", self.node, self.bucket.location, self.bucket.own.authority())
    }
}

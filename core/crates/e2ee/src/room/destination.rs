//! The check that a draft goes to the room for which it was written. Another deployment can have the same address and names.
//!
//! Invariant: once a store has met a cluster that lacked its device, a draft of one cluster is encrypted in another only for
//! the same identities.

use serde::{Deserialize, Serialize};

use super::Room;
use super::resending::Recipients;
use crate::context::Context;
use crate::crypto::Crypto;
use crate::envelope::{digest, hex};

/// What the store knew of a room when a draft was queued. It is empty in a draft of the first release.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Destination {
    cluster: String,
    /// The digest of the other identities in the group, if it had any.
    readers: Option<String>,
}

impl<C: Crypto> Room<C> {
    /// `registered_in` is the last cluster that had the device.
    pub(super) fn destination(&self, cx: &Context<C>, registered_in: &str) -> Destination {
        let read_in = if self.state.is_out { "" } else { &self.state.cluster };
        let cluster = [read_in, &cx.cluster].into_iter().find(|it| !it.is_empty()).unwrap_or(registered_in);
        Destination { cluster: cluster.into(), readers: self.digest_of_readers() }
    }

    pub(super) fn is_destination(
        &self,
        cx: &Context<C>,
        wanted: &Destination,
        recipients: &Recipients,
    ) -> bool {
        assert!(cx.is_listed, "a cluster that lacked the device has been recorded");
        if wanted.cluster == cx.cluster || cx.unproven_clusters.is_empty() {
            return true;
        }

        // A member who is left out gets the text later, with whichever identity.
        recipients.left_out.is_empty()
            && wanted.readers.is_some()
            && wanted.readers == self.digest_of_readers()
    }

    fn digest_of_readers(&self) -> Option<String> {
        let digests = Vec::from_iter(self.readers.keys().flat_map(|it| digest(it.as_bytes())));
        (!digests.is_empty()).then(|| hex(&digest(&digests)))
    }
}

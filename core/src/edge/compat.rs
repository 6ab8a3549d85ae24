//! Public items that keep their released paths and shapes. The methods date from when an edge had one shard, and
//! apply to that of its configuration.

use super::router::Edge;
use crate::shard::membership::Members;
use crate::types::{Now, ReplicaId};

/// The size of [`Edge::loads`].
pub mod loads {
    pub use crate::edge::router::LOADS;
}

impl Edge {
    /// The op that registered the edge's session with the shard of its configuration, or zero if it has none.
    #[must_use]
    pub fn session(&self) -> u64 {
        self.configured_shard().session.number()
    }

    /// That shard's last known view and primary.
    #[must_use]
    pub fn leader(&self) -> (u64, ReplicaId) {
        self.configured_shard().session.leader()
    }

    /// The shard's membership, once it has changed from the one that the edge started with.
    #[must_use]
    pub fn members(&self) -> Option<&Members> {
        self.configured_shard().members()
    }

    /// Takes the feed of the configured shard from this replica whenever it keeps up. A feed from the same process needs
    /// no network.
    pub fn prefer_replica(&mut self, replica: ReplicaId) {
        let (env, upstream) = self.configured_shard_mut();
        upstream.feed.prefer(replica, env.now.mono);
    }

    /// Replaces the configured replicas of an edge without a directory. It learns the members only from a replica that it
    /// knows, and all of those may have been replaced while it was cut off.
    pub fn set_replicas(&mut self, now: Now, replicas: &[ReplicaId]) {
        let (env, upstream) = self.configured_shard_mut();
        env.now = now;
        if env.routing.map().is_none() {
            upstream.session.on_configured(replicas, now.mono);
        }
    }

    /// Whether the shard is known to run release 2, with its private rooms, edits and inbox.
    #[must_use]
    pub fn has_rooms(&self) -> bool {
        self.configured_shard().support.has_rooms()
    }

    /// Makes a new edge use only release 1, whichever release the shard runs. The simulator runs edges of an older
    /// binary this way. Such an edge loads no revocations, so it must not accept signed tokens.
    pub fn use_first_release(&mut self) {
        self.configured_shard_mut().1.support.disable();
    }
}

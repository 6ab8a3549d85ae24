//! What a node watches of the edge's outside services: the keys of tenants and identity providers, Redis, the store
//! of attachments, and search.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tigerchat_core::directory::health::Fact;
use tigerchat_core::edge::{Bus as _, Edge};
use tigerchat_core::io::EdgeEffects;
use tigerchat_core::types::TenantId;
use tigerchat_gateway::monitoring::SEARCH_FAILS;
use tigerchat_node::edge_options::EdgeOptions;
use tigerchat_node::metrics::Snapshot;
use tigerchat_runtime::crypto::jwt::{self, KeySetStatus, Keyring, jwks};
use tigerchat_runtime::net::objects::removals::Status;
use tigerchat_runtime::net::redis::RedisBus;

use crate::outside::read_clocks;
use crate::store_advice;

/// The most key sets that a node's status names.
const FACTS_MAX: usize = 4;

#[derive(Debug, Default)]
pub(crate) struct Services {
    keyring: Option<Arc<Keyring>>,
    tenants: Vec<TenantId>,
    /// Those that have left since the connections were checked.
    removed_tenants: Vec<TenantId>,
    /// The version of the fetched keys at that check, unless a reload has followed.
    checked: Option<u64>,
    wait_for_keys: Duration,
    has_waited: bool,
    has_search: bool,
    pub(crate) redis: Option<Arc<RedisBus>>,
    pub(crate) store: Option<Arc<Status>>,
}

impl Services {
    pub(crate) fn configure(&mut self, options: &EdgeOptions) {
        self.removed_tenants.extend(self.tenants.iter().filter(|id| !options.tenants.contains(id)));
        self.tenants.clone_from(&options.tenants);
        self.has_search = options.gateway.search.is_some();
        self.keyring = Some(Arc::clone(&options.keyring));
        (self.checked, self.wait_for_keys) = (None, options.wait_for_keys);
    }

    /// Closes the connections that have lost their key or tenant. Call it before each turn.
    pub(crate) fn disconnect_withdrawn(
        &mut self,
        edge: &mut Edge,
        started: Instant,
        effects: &mut EdgeEffects,
    ) {
        let version = jwks::version();
        if self.checked.replace(version) == Some(version) {
            return;
        }
        let (removed, now) = (std::mem::take(&mut self.removed_tenants), read_clocks(started));
        if let connections @ 1.. = edge.disconnect_withdrawn(now, &|id| !removed.contains(&id), effects) {
            tracing::info!(connections, "closed the connections of removed keys and tenants");
        }
    }

    /// Only a start waits. Later, one provider's outage must not take all edges out of service.
    pub(crate) fn awaits_keys(&mut self, uptime: Duration) -> bool {
        self.has_waited =
            self.has_waited || uptime >= self.wait_for_keys || self.key_sets().all(|it| it.keys > 0);
        !self.has_waited
    }

    fn key_sets(&self) -> impl Iterator<Item = KeySetStatus<'_>> {
        self.keyring.iter().flat_map(|keyring| keyring.key_sets())
    }

    /// They are advice, so that an outage elsewhere blocks no command that waits for a healthy cluster.
    pub(crate) fn facts(&self, edge: &Edge) -> Vec<Fact> {
        let of_keys = self.key_sets().filter_map(|KeySetStatus { tenant, name, keys, failure }| {
            let effect = if keys == 0 { "refuses their tokens" } else { "uses cached ones" };
            let text =
                format!("an edge cannot fetch tenants.{tenant}.keys.{name}, and {effect}: {}", failure?);
            Some(Fact::Advice { text, remedy: "check the identity provider and `jwks_url`".into() })
        });
        let of_redis = self.redis.as_ref().and_then(|redis| redis.failure()).map(|cause| Fact::Advice {
            text: format!("an edge cannot use Redis: {cause}"),
            remedy: "check the server and [redis]".into(),
        });
        let of_store =
            self.store.iter().flat_map(|it| store_advice::facts(&it.findings(), edge.store_report()));
        let of_search = (self.has_search && SEARCH_FAILS.load(Ordering::Relaxed)).then(|| Fact::Advice {
            text: "an edge's last search did not reach the search service, or found it unavailable".into(),
            remedy: "check tigerchat-search and `search.url`".into(),
        });
        let of_tenants = store_advice::full_tenants(edge).take(FACTS_MAX);
        of_keys.take(FACTS_MAX).chain(of_redis).chain(of_store).chain(of_search).chain(of_tenants).collect()
    }

    pub(crate) fn collect(&self, out: &mut Snapshot) {
        for (thread, count) in self.keyring.iter().flat_map(|_| jwt::verifications()) {
            let help = "Signed tokens that were verified, because the cache lacked them.";
            out.add("token_verifications_total", help, &[("thread", &thread)], count);
        }
        for it in self.key_sets() {
            let labels: [(_, &dyn std::fmt::Display); 2] = [("tenant", &it.tenant), ("key", &it.name)];
            out.add("jwks_keys", "Usable keys from an identity provider.", &labels, it.keys as u64);
            out.add("jwks_failing", "1 if the last fetch of them failed.", &labels, it.failure.is_some());
        }
        if let Some(store) = &self.store {
            let [removed, failed] = [&store.removed, &store.failed].map(|it| it.load(Ordering::Relaxed));
            out.add(
                "attachment_store_failing",
                "1 if the last request to the store failed.",
                &[],
                store.findings().failure().is_some(),
            );
            out.add(
                "attachment_removals_total",
                "Objects that this edge removed from the store.",
                &[],
                removed,
            );
            out.add("attachment_removals_failed_total", "Removals that must be repeated.", &[], failed);
        }
        if let Some(redis) = &self.redis {
            out.add("redis_up", "1 if the edge publishes and subscribes through Redis.", &[], redis.is_up());
            out.add("redis_is_publisher", "1 if this edge publishes events.", &[], redis.wants_events());
            let help = "Events that were dropped, because Redis was too slow.";
            out.add("redis_events_dropped_total", help, &[], redis.dropped_events());
        }
    }
}

//! The settings of an edge and its gateway that come from flags or the configuration.

use std::sync::Arc;
use std::time::Duration;

use tigerchat_core::edge::{
    Attachments, Edge, EdgeLimits, GlobalPolicy, PRESENCE_COUNTS_ABOVE, Rate, RateLimits, Regions,
    SIGNALS_PER_SECOND,
};
use tigerchat_core::store::superblock::ShardConfig;
use tigerchat_core::types::TenantId;
use tigerchat_core::wire::rooms::Quotas;
use tigerchat_gateway::settings::Settings;
use tigerchat_runtime::crypto::jwt::Keyring;
use tigerchat_runtime::net::objects::Objects;
use tigerchat_runtime::net::sockets::{self, TooFewFiles};
use tigerchat_runtime::net::webhooks;

use crate::capacity;

/// The connection limit when none is given and memory and open files allow more.
pub(crate) const CONNECTIONS_DEFAULT: u32 = 100_000;

#[derive(Clone, Debug)]
pub struct EdgeOptions {
    pub limits: EdgeLimits,
    pub(crate) rates: RateLimits,
    pub(crate) signal_rate: Option<Rate>,
    pub(crate) presence_counts_above: u32,
    pub(crate) restricts_immutable: bool,
    pub(crate) restricts_device_removal: bool,
    pub(crate) reserved_profiles: Vec<TenantId>,
    pub(crate) quoting_tenants: Vec<TenantId>,
    pub(crate) global_policies: Vec<GlobalPolicy>,
    /// The time over which a stopping edge disconnects its clients.
    pub drain: Duration,
    /// Event loops, the edge's own included. A reload does not change it.
    pub loops: usize,
    pub gateway: Settings,
    /// The keys of signed tokens.
    pub keyring: Arc<Keyring>,
    /// How long after its start the edge is not ready without fetched keys.
    pub wait_for_keys: Duration,
    /// The tenants whose users may stay connected.
    pub tenants: Vec<TenantId>,
    pub(crate) quotas: Vec<(TenantId, Quotas)>,
    pub(crate) fair_shares: Vec<(TenantId, Quotas)>,
    pub webhooks: Vec<webhooks::Target>,
    pub regions: Option<Regions>,
    /// The settings, and their store.
    pub attachments: Option<(Attachments, Arc<dyn Objects>)>,
}

impl EdgeOptions {
    /// Options without rate limits, except that of signals. `reserved` is the number of file descriptors that clients must leave free,
    /// and `replicas_mib` the memory.
    pub fn new(
        mut limits: EdgeLimits,
        connections: Option<u32>,
        reserved: u64,
        replicas_mib: u64,
    ) -> Result<Self, TooFewFiles> {
        let capacity = sockets::client_capacity(reserved)?;
        if connections.is_some_and(|connections| connections > capacity) {
            tracing::warn!(
                capacity,
                "the limit on open files allows fewer clients than configured: raise `ulimit -Hn`"
            );
        }
        let fitting = capacity::connections(replicas_mib);
        limits.connections = connections.unwrap_or(CONNECTIONS_DEFAULT.min(fitting)).min(capacity);
        if limits.connections > fitting {
            tracing::warn!(capacity = fitting, "the memory limit may allow fewer clients than configured");
        }
        Ok(Self {
            limits,
            rates: RateLimits::default(),
            signal_rate: Rate::new(SIGNALS_PER_SECOND, 2 * SIGNALS_PER_SECOND),
            presence_counts_above: PRESENCE_COUNTS_ABOVE,
            restricts_immutable: false,
            restricts_device_removal: false,
            reserved_profiles: Vec::new(),
            quoting_tenants: Vec::new(),
            global_policies: Vec::new(),
            drain: Duration::ZERO,
            loops: 1,
            keyring: Arc::default(),
            wait_for_keys: Duration::ZERO,
            tenants: vec![TenantId(1)],
            quotas: Vec::new(),
            fair_shares: Vec::new(),
            webhooks: Vec::new(),
            regions: None,
            attachments: None,
            gateway: Settings::new(&limits, capacity),
        })
    }

    /// The options of `tigerchat edge` and `tigerchat dev`. `files` is the number of further data files in the process.
    pub fn from_flags(
        shard: &ShardConfig,
        connections: Option<u32>,
        files: u64,
    ) -> Result<Self, TooFewFiles> {
        Self::new(
            EdgeLimits::for_shard(shard.layout.entry_max(), shard.window),
            connections,
            sockets::RESERVED_FOR_EDGE + files,
            0,
        )
    }

    pub fn apply(&self, edge: &mut Edge) {
        edge.set_limits(self.limits);
        edge.set_rate_limits(self.rates);
        edge.set_signal_rate(self.signal_rate);
        edge.set_token_verifier((self.keyring.count() > 0).then(|| Arc::clone(&self.keyring) as _));
        edge.set_quotas(self.quotas.iter().copied());
        edge.set_presence_counts_above(self.presence_counts_above);
        edge.set_fair_shares(&self.fair_shares);
        edge.restrict_immutable(self.restricts_immutable);
        edge.restrict_device_removal(self.restricts_device_removal);
        edge.reserve_profiles(&self.reserved_profiles);
        edge.quote_in_reports(&self.quoting_tenants);
        edge.restrict_global_rooms(&self.global_policies);
        edge.set_regions(self.regions.clone());
        edge.set_attachments(self.attachments.as_ref().map(|(settings, _)| settings.clone()));
    }
}

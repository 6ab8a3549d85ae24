//! The sections `[edge]`, `[tls]`, `[http]`, `[limits]` and `[global_rooms]`, as the options of an edge.

use std::path::PathBuf;
use std::time::Duration;

use tigerchat_core::edge::{EdgeLimits, GlobalPolicy, Rate, RateLimits, Regions};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::types::ReplicaId;
use tigerchat_gateway::http::origin::Origins;
use tigerchat_gateway::settings::Settings;
use tigerchat_runtime::net::objects::removals;
use tigerchat_runtime::net::sockets::{RESERVED_FOR_NODE, RESERVED_PER_LOOP, TooFewFiles};
use tigerchat_runtime::net::{search, webhooks};

use super::settings::{items, parse_network};
use super::{Config, ConfigError, tenants};
use crate::edge_options::EdgeOptions;

pub(super) fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// The descriptors for another node. Each direction has a link, and a control connection with its poll.
const RESERVED_PER_PEER: u64 = 6;
/// [`RESERVED_FOR_NODE`] covers this many nodes.
const PEERS_INCLUDED: usize = 16;

/// On fewer than four cores, further threads would only take turns with the replica's.
pub(super) fn edge_loops(cores: usize) -> usize {
    (cores / 2).clamp(1, 8)
}

impl Config {
    /// Everything but what comes from files: [`Self::certificate_files`], [`Self::keyring`], [`Self::webhooks`] and
    /// [`Self::add_store_and_search`].
    pub fn edge_options(&self) -> Result<EdgeOptions, TooFewFiles> {
        let values = &self.values;
        let loops = values.optional("edge.loops").unwrap_or_else(|| edge_loops(cores()));
        let reserved = RESERVED_FOR_NODE
            + RESERVED_PER_LOOP * if loops > 1 { loops as u64 } else { 0 }
            + self.outbound_connections() as u64
            + RESERVED_PER_PEER * self.nodes.len().saturating_sub(PEERS_INCLUDED) as u64
            + self.hosting_descriptors();
        let base = EdgeOptions::new(
            self.edge_limits(),
            values.optional("edge.max_connections"),
            reserved,
            self.hosting_mib(),
        )?;
        let checked = "checked against its kind";
        let networks = |key| {
            items(values.get(key).unwrap_or_default())
                .map(|item| parse_network(item).expect(checked))
                .collect()
        };
        let gateway = Settings {
            idle_max: values.parsed("limits.idle_http_connections"),
            handshake: self.duration("limits.handshake_timeout"),
            keep_alive: self.duration("http.keep_alive"),
            origins: Origins(
                items(values.text("http.origins")).map(|item| item.parse().expect(checked)).collect(),
            ),
            trusted_proxies: networks("http.trusted_proxies"),
            proxy_protocol_from: networks("http.proxy_protocol_from"),
            path_prefix: values.text("http.path_prefix").trim_end_matches('/').into(),
            plaintext: values.choice("tls.plaintext"),
            serves_metrics: false,
            http3_port: values.optional("http.http3_public_port"),
            ..base.gateway
        };
        let signals: u32 = values.parsed("limits.user_signals_per_second");
        Ok(EdgeOptions {
            limits: base.limits,
            rates: self.rate_limits(),
            signal_rate: Rate::new(
                signals,
                values.optional("limits.user_signals_burst").unwrap_or(2 * signals),
            ),
            presence_counts_above: values.parsed("edge.presence_counts_above"),
            restricts_immutable: values.text("edge.immutable_rooms") == "server",
            restricts_device_removal: values.text("edge.device_removal") == "all_rooms",
            drain: self.duration("edge.shutdown_over"),
            loops,
            keyring: base.keyring,
            wait_for_keys: self.duration("edge.wait_for_keys"),
            tenants: self.tenants.iter().filter(|it| it.is_served()).map(|it| it.id).collect(),
            reserved_profiles: tenants::ids_with(&self.tenants, |it| it.reserves_profiles),
            quoting_tenants: tenants::ids_with(&self.tenants, |it| it.quotes_reports),
            quotas: tenants::quotas(&self.tenants),
            fair_shares: tenants::fair_shares(if values.parsed("edge.fair_shares") {
                &self.tenants
            } else {
                &[]
            }),
            webhooks: base.webhooks,
            regions: self.regions.clone(),
            global_policies: self.tenants.iter().map(|tenant| self.global_policy(tenant)).collect(),
            attachments: base.attachments,
            gateway,
        })
    }

    fn global_policy(&self, tenant: &tenants::Tenant) -> GlobalPolicy {
        GlobalPolicy {
            tenant: tenant.id,
            needs_server: tenant
                .reserves_global_rooms
                .unwrap_or(self.values.text("edge.global_rooms") == "server"),
            prefix: tenant
                .global_prefix
                .as_deref()
                .or(self.values.get("edge.global_prefix"))
                .map(String::from),
        }
    }

    fn outbound_connections(&self) -> usize {
        let is_given = |key| usize::from(self.values.is_given(key));
        webhooks::CONNECTIONS_MAX * self.tenants.iter().map(|it| it.webhooks.len()).sum::<usize>()
            + removals::THREADS * is_given("attachments.location")
            + search::REQUESTS_MAX * is_given("search.url")
    }

    /// The certificate chain and the key of the client ports, if they have TLS.
    pub fn certificate_files(&self) -> Option<(PathBuf, PathBuf)> {
        let chain = self.values.path("tls.certificate_file")?;
        Some((chain.clone(), self.values.path("tls.key_file").unwrap_or(chain)))
    }

    /// Without the connection limit, which depends on the process.
    pub(super) fn edge_limits(&self) -> EdgeLimits {
        let (values, shard) = (&self.values, self.shard(ReplicaId(0)));
        EdgeLimits {
            frame: values.parsed("edge.max_frame_bytes"),
            body: values.parsed("edge.max_body_bytes"),
            inflight: values.parsed("edge.max_in_flight"),
            questions: values.parsed("edge.max_queries"),
            subscriptions: values.parsed("edge.max_subscriptions"),
            send_queue: values.parsed("edge.send_queue_bytes"),
            ping: self.duration("edge.ping_interval"),
            ..EdgeLimits::for_shard(shard.layout.entry_max(), shard.window)
        }
    }

    fn rate_limits(&self) -> RateLimits {
        let rate = |name: &str| {
            let per_second: u32 = self.values.parsed(&format!("limits.{name}_per_second"));
            Rate::new(
                per_second,
                self.values.optional(&format!("limits.{name}_burst")).unwrap_or(10 * per_second),
            )
        };
        let cap = |key| Some(self.values.parsed(key)).filter(|cap| *cap > 0);
        let mut limits = RateLimits::default();
        limits.user_commands = rate("user_commands");
        limits.user_joins = Rate::per_minute(self.values.parsed("edge.joins_per_minute"));
        limits.user_handshakes = Rate::per_minute(self.values.parsed("edge.handshakes_per_minute"));
        limits.user_claims = Rate::per_minute(self.values.parsed("edge.claims_per_minute"));
        limits.tenant_commands = rate("tenant_commands");
        limits.address_commands = rate("address_commands");
        limits.address_connections = rate("address_connections");
        limits.unauthenticated = cap("limits.unauthenticated");
        limits.address_unauthenticated = cap("limits.address_unauthenticated");
        limits
    }

    pub(super) fn read_regions(&self) -> Result<Option<Regions>, ConfigError> {
        let (values, [own_key, peers_key]) = (&self.values, ["global_rooms.region", "global_rooms.peers"]);
        let mut peers = Vec::new();
        for peer in items(values.get(peers_key).unwrap_or_default()) {
            peers.push(peer.to_owned());
        }
        match values.get(own_key) {
            None if peers.is_empty() => Ok(None),
            None => Err(values.conflict(&[peers_key], format!("{peers_key} needs {own_key}"))),
            Some(own) => Regions::new(own, &peers).map(Some).map_err(|error| {
                values
                    .origin(own_key)
                    .error(ErrorCode::ConfigValueInvalid, format!("[global_rooms]: {error}"))
            }),
        }
    }

    pub(super) fn duration(&self, key: &str) -> Duration {
        self.values.parsed::<humantime::Duration>(key).into()
    }

    pub(super) fn check_edge(&self) -> Result<(), ConfigError> {
        let EdgeLimits { body, frame, .. } = self.edge_limits();
        if body >= frame {
            let cause =
                format!("edge.max_frame_bytes must exceed edge.max_body_bytes ({body}), found {frame}");
            return Err(self.values.conflict(&["edge.max_frame_bytes"], cause));
        }
        let never_plain = (self.values.text("tls.plaintext") == "never").then_some("tls.plaintext");
        let needs_certificate =
            ["tls.key_file", "listen.line_tls"].into_iter().find(|key| self.values.is_given(key));
        let http3 = self.values.parsed::<bool>("http.http3").then_some("http.http3");
        match needs_certificate.or(never_plain).or(http3).filter(|_| self.certificate_files().is_none()) {
            Some(key) => Err(self.values.conflict(&[key], format!("{key} needs tls.certificate_file"))),
            None => Ok(()),
        }
    }
}

//! Settings that are valid, but let strangers read or write as users. `node.refuse_unsafe` refuses them.
//!
//! Invariant: only a node's own file is refused, so nothing in the directory can keep a node from starting.

use tigerchat_core::directory::health::Fact;
use tigerchat_core::errors::ErrorCode;
use tigerchat_node::config::settings::{items, parse_network};
use tigerchat_node::config::tenants::{KeySource, Tenant, TenantKey};
use tigerchat_node::config::{Config, ConfigError};
use tigerchat_runtime::net::endpoint::Endpoint;

const SETTING: &str = "node.refuse_unsafe";
/// The most hazards that a node reports to `status`.
const REPORTED_MAX: usize = 8;

#[derive(Debug)]
pub(super) struct Hazard {
    pub(super) text: String,
    pub(super) remedy: String,
    /// It involves only the operator's own issuers, which may be meant that way. Only `check-config` mentions it.
    is_local: bool,
}

impl Hazard {
    fn new(text: &str, remedy: &str) -> Self {
        Self { text: text.into(), remedy: remedy.into(), is_local: false }
    }
}

pub(super) fn check(config: &Config) -> Result<(), ConfigError> {
    config.listed_tenants().iter().try_for_each(|tenant| check_tenant(config, tenant))?;
    refusal(config, &of_edge(config)).map_or(Ok(()), |cause| Err(config.values.conflict(&[SETTING], cause)))
}

pub(crate) fn check_tenant(config: &Config, tenant: &Tenant) -> Result<(), ConfigError> {
    let cause = refusal(config, &of_tenant(tenant));
    cause.map_or(Ok(()), |cause| Err(tenant.origin.error(ErrorCode::ConfigConflict, cause)))
}

fn refusal(config: &Config, hazards: &[Hazard]) -> Option<String> {
    let Hazard { text, remedy, .. } = hazards.iter().find(|hazard| !hazard.is_local)?;
    let is_refused: bool = config.values.parsed(SETTING);
    is_refused.then(|| format!("{text}: {remedy}. To accept that risk, set {SETTING} = false"))
}

/// The hazards that are in force, unless the operator has accepted them, and held webhooks.
pub(super) fn advice(config: &Config) -> Vec<Fact> {
    let is_accepted = config.values.is_given(SETTING) && !config.values.parsed::<bool>(SETTING);
    let reported = all(config).into_iter().filter(|hazard| !hazard.is_local && !is_accepted);
    let fact = |Hazard { text, remedy, .. }| Fact::Advice {
        text: format!("on node {}, {text}", config.node.name),
        remedy,
    };
    let mut facts: Vec<Fact> = reported.take(REPORTED_MAX).map(fact).collect();

    if let Some(Hazard { text, remedy, .. }) = held_webhooks(config) {
        facts.push(Fact::Advice { text, remedy });
    }
    if config.awaits_restore_answer() {
        let name = &config.node.name;
        facts.push(Fact::Advice {
            text: format!("node {name} sends no webhooks until it learns whether the cluster was restored"),
            remedy: "start a node that has data, or set edge.webhooks on this node and send SIGHUP".into(),
        });
    }
    facts
}

/// A hold is never refused, and is always reported.
pub(super) fn held_webhooks(config: &Config) -> Option<Hazard> {
    let text = format!("node {} holds its webhooks", config.node.name);
    let remedy = "unless this cluster is a test copy, set edge.webhooks = \"send\" and send SIGHUP";
    config.holds_webhooks().then(|| Hazard::new(&text, remedy))
}

pub(super) fn all(config: &Config) -> Vec<Hazard> {
    let mut hazards = of_edge(config);
    for tenant in &config.tenants {
        hazards.append(&mut of_tenant(tenant));
    }
    hazards
}

fn of_edge(config: &Config) -> Vec<Hazard> {
    let values = &config.values;
    let mut hazards = Vec::new();
    let Some(clients) = config.listen().clients else { return hazards };

    let networks = |key| items(values.get(key).unwrap_or_default()).filter_map(parse_network);
    let proxies = Vec::from_iter(networks("http.trusted_proxies"));
    let mut balancers = networks("http.proxy_protocol_from");
    if balancers.any(|balancer| proxies.iter().any(|proxy| proxy.contains(&balancer))) {
        let text = "a TCP balancer in trusted_proxies lets clients forge their addresses";
        hazards.push(Hazard::new(text, "list it only in http.proxy_protocol_from"));
    }

    let is_plain_intended = !proxies.is_empty() || values.text("tls.plaintext") == "always";
    if config.certificate_files().is_none() && !clients.is_loopback() && !is_plain_intended {
        hazards.push(Hazard::new(
            "the client port has no TLS, so the network can read tokens and messages",
            "set tls.certificate_file, or behind a proxy http.trusted_proxies",
        ));
    }

    if config.listen().line.is_some_and(|line| !line.is_loopback()) {
        hazards.push(Hazard::new(
            "listen.line has no TLS, so the network can read tokens and messages",
            "use listen.line_tls, or an address on loopback",
        ));
    }

    let has_login = values.is_given("redis.password_file") || values.is_given("redis.certificate_file");
    if !has_login && values.optional::<Endpoint>("redis.address").is_some_and(|it| !it.is_loopback()) {
        hazards.push(Hazard::new(
            "Redis is used without a login, so any of its clients can read the signals and events of all tenants",
            "set redis.password_file or redis.certificate_file",
        ));
    }
    hazards
}

fn is_remote(key: &TenantKey) -> bool {
    matches!(&key.source, KeySource::Jwks { url, .. } if !url.is_loopback())
}

fn of_tenant(tenant: &Tenant) -> Vec<Hazard> {
    let mut hazards = Vec::new();
    for (at, key) in tenant.keys.iter().enumerate() {
        let rules = &key.rules;
        let table = format!("[tenants.{}.keys.{}]", tenant.name, key.name);
        let is_fetched = matches!(key.source, KeySource::Jwks { .. });

        if is_fetched && rules.issuer.is_none() {
            hazards.push(Hazard {
                text: "a provider may sign for all its customers with the same keys".into(),
                remedy: format!("set issuer under {table}"),
                is_local: !is_remote(key),
            });
        }
        if is_fetched && rules.required_claims.is_empty() && rules.audiences().any(|it| it == "account") {
            hazards.push(Hazard {
                text: "Keycloak gives the audience `account` to every client of a realm".into(),
                remedy: format!("name your client as azp in required_claims under {table}"),
                is_local: !is_remote(key),
            });
        }

        for other in &tenant.keys[..at] {
            let issuers = rules.issuer.as_ref().zip(other.rules.issuer.as_ref());
            if issuers.is_some_and(|(ours, theirs)| ours != theirs)
                && rules.user_prefix == other.rules.user_prefix
            {
                hazards.push(Hazard {
                    text: format!(
                        "the issuers {} and {} of tenant {} can name the same user",
                        other.name, key.name, tenant.name
                    ),
                    remedy: "give each a user_prefix".into(),
                    is_local: !is_remote(key) || !is_remote(other),
                });
            }
        }
    }
    hazards
}

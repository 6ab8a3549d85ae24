//! The tables `[tenants.NAME.webhooks.NAME]`, with the files that they name.

use std::path::{Path, PathBuf};
use std::time::Duration;

use data_encoding::BASE64;
use ring::hmac;
use tigerchat_core::edge::Webhook;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::types::TenantId;
use tigerchat_core::wire::webhooks::EVENT_TYPES;
use tigerchat_runtime::crypto::jwt::jwks;
use tigerchat_runtime::crypto::jwt::key_file::{self, KeyFileError};
use tigerchat_runtime::crypto::{entropy, keys};
use tigerchat_runtime::error::Failure;
use tigerchat_runtime::net::outbound::{Route, Url};
use tigerchat_runtime::net::webhooks::{Header, Target};
use toml::de::DeValue;
use zeroize::Zeroizing;

use super::agreement::Agreement::{Content, Edges, Own};
use super::file::scalar;
use super::table::{Field, Table};
use super::{Config, ConfigError, Origin};

/// Keeps a restored copy from posting its events, such as erasures, to the receivers of the original cluster.
const MODE: &str = "edge.webhooks";
const TIMEOUT: Duration = Duration::from_secs(15);
/// The lengths of a secret that Standard Webhooks allows, in bytes.
const SECRET: std::ops::RangeInclusive<usize> = 24..=64;
const SECRETS_MAX: usize = 4;
const HEADERS_MAX: usize = 16;

#[rustfmt::skip]
pub(crate) const WEBHOOK_FIELDS: &[Field] = &[
    ("url", Content, "an https URL, or an http URL, without a password", "Required. Where events are posted."),
    ("secret_file", Content, "a path", "Required. One secret per line, each `whsec_` and 24 to 64 bytes in base64. Every secret signs every request."),
    ("events", Edges, "a list of `message.created`, `message.erased`, `message.edited`, `reaction.changed`, `member.changed`, `room.changed` and `room.deleted`", "The events to send. By default all but `room.deleted`."),
    ("headers_file", Content, "a path", "Further headers of each request, one `Name: value` per line. It is kept secret like `secret_file`."),
    ("timeout", Own, "1s to 1m", "The time for one request. The default is `15s`."),
    ("ca_file", Own, "a path", "PEM certificates that replace the [system's authorities](../operating/outbound.md)."),
    ("allow_http", Own, "true or false", "Allows an http URL that is not on loopback, so that the network can read messages. The default is `false`."),
];

#[derive(Clone, Debug)]
pub struct WebhookSettings {
    pub(super) name: String,
    pub(super) url: Url,
    pub(super) secret_file: PathBuf,
    pub(super) headers_file: Option<PathBuf>,
    events: [bool; EVENT_TYPES.len()],
    timeout: Duration,
    ca_file: Option<PathBuf>,
}

impl WebhookSettings {
    pub(super) fn read(name: &str, table: &Table<'_>) -> Result<Self, ConfigError> {
        let url: Url = table.parsed("url")?.ok_or_else(|| table.missing("url"))?;
        if !url.is_private() && table.parsed("allow_http")? != Some(true) {
            return Err(
                table.conflict("would send messages unencrypted: use https, or set allow_http = true")
            );
        }
        let mut events = [!table.fields.contains_key("events"); EVENT_TYPES.len()];
        // A receiver that has not asked for deletions may expect an entry in each event.
        let [.., has_deletions] = &mut events;
        *has_deletions = false;
        if let Some(entry) = table.fields.get("events") {
            let DeValue::Array(names) = entry.value else { return Err(table.invalid(entry, "")) };
            for name in names.iter().map(|name| scalar(name.get_ref()).unwrap_or_default()) {
                events[EVENT_TYPES
                    .iter()
                    .position(|known| *known == name)
                    .ok_or_else(|| table.invalid(entry, ""))?] = true;
            }
        }
        Ok(Self {
            name: name.into(),
            url,
            secret_file: table.file_path("secret_file")?.ok_or_else(|| table.missing("secret_file"))?,
            headers_file: table.file_path("headers_file")?,
            events,
            timeout: table.duration("timeout", 1, Duration::from_secs(60))?.unwrap_or(TIMEOUT),
            ca_file: table.file_path("ca_file")?,
        })
    }
}

#[derive(Debug)]
pub struct HeldWebhook {
    pub(crate) tenant: String,
    pub(crate) name: String,
}

impl Config {
    fn has_webhooks(&self) -> bool {
        self.node.edge && self.tenants.iter().any(|tenant| !tenant.webhooks.is_empty())
    }

    /// Whether a restore decides. A configuration from before `node.refuse_unsafe` sends after a restore, as it always has.
    fn holds_if_restored(&self) -> bool {
        !self.values.is_given(MODE) && self.values.parsed::<bool>("node.refuse_unsafe")
    }

    /// Whether this node is an edge that has webhooks, and holds them until its operator chooses to send them.
    pub fn holds_webhooks(&self) -> bool {
        let is_held_by_default = self.holds_if_restored() && self.is_restored == Some(true);
        self.has_webhooks() && (is_held_by_default || self.values.text(MODE) == "hold")
    }

    /// Whether its webhooks depend on a restore of which only other nodes can know.
    pub fn must_ask_if_restored(&self) -> bool {
        self.is_restored.is_none() && self.has_webhooks() && self.holds_if_restored()
    }

    /// Whether it sends no webhooks until another node has answered.
    pub fn awaits_restore_answer(&self) -> bool {
        self.must_ask_if_restored() && !self.would_have_marker
    }

    pub fn may_send_webhooks(&self) -> bool {
        !self.awaits_restore_answer() && !self.holds_webhooks()
    }

    pub fn held_webhooks(&self) -> Vec<HeldWebhook> {
        let mut held = Vec::new();
        for tenant in self.tenants.iter().filter(|_| !self.may_send_webhooks()) {
            for webhook in &tenant.webhooks {
                held.push(HeldWebhook { tenant: tenant.name.clone(), name: webhook.name.clone() });
            }
        }
        held
    }

    /// The webhooks to send for all tenants, with their secrets and certificates.
    pub fn webhooks(&self) -> Result<Vec<Target>, Failure> {
        if self.holds_webhooks() {
            return Ok(Vec::new());
        }

        // A node that waits reads the files too, so that its start reports a bad one.
        let targets = self.webhook_targets()?;
        Ok(if self.awaits_restore_answer() { Vec::new() } else { targets })
    }

    fn webhook_targets(&self) -> Result<Vec<Target>, Failure> {
        let all = self
            .tenants
            .iter()
            .flat_map(|tenant| tenant.webhooks.iter().map(move |settings| (tenant, settings)));
        all.map(|(tenant, settings)| {
            let mut webhook = Webhook::new(tenant.id, &tenant.name, &settings.name);
            let [entries @ .., has_deletions] = settings.events;
            (webhook.events, webhook.has_deletions) = (entries, has_deletions);
            let headers = settings.headers_file.as_deref().map(headers).transpose()?.unwrap_or_default();
            let authorities = settings.ca_file.as_deref().map(jwks::read_authorities).transpose()?;
            let (route, secrets) =
                (Route::new(settings.url.clone(), authorities), secrets(&settings.secret_file)?);
            Ok(Target { webhook, route, secrets, headers, timeout: settings.timeout })
        })
        .collect()
    }
}

/// A webhook for all entries of the default tenant. It writes a new secret if the file does not exist.
pub fn for_development(url: Url, secret_file: &Path) -> Result<Target, Failure> {
    if !secret_file.exists() {
        keys::write_secret(secret_file, &format!("whsec_{}", BASE64.encode(&entropy::<32>())))?;
    }
    let (webhook, route) = (Webhook::new(TenantId(1), super::tenants::DEFAULT, "dev"), Route::new(url, None));
    Ok(Target { webhook, route, secrets: secrets(secret_file)?, headers: Vec::new(), timeout: TIMEOUT })
}

fn invalid(path: &Path, cause: &str) -> Failure {
    Origin::file(path).error(ErrorCode::WebhookSecretInvalid, cause).into()
}

pub(super) fn read_secret(path: &Path) -> Result<Zeroizing<String>, Failure> {
    let (text, exposed_mode) = key_file::read_text(path).map_err(|error| match error {
        KeyFileError::Invalid(_, cause) => invalid(path, &cause.to_string()),
        KeyFileError::Exposed(error) => invalid(path, &error.to_string()),
    })?;
    if exposed_mode.is_some() {
        return Err(invalid(
            path,
            &format!("expected a file that only its owner can read: {}", keys::MODE_ADVICE),
        ));
    }
    Ok(text)
}

fn headers(path: &Path) -> Result<Vec<Header>, Failure> {
    let mut all = Vec::new();
    for line in read_secret(path)?.lines().filter(|line| !line.starts_with('#')) {
        let header = if all.len() < HEADERS_MAX { line.parse() } else { Err("expected at most 16") };
        all.push(header.map_err(|cause| invalid(path, &format!("header {}: {cause}", all.len() + 1)))?);
    }
    Ok(all)
}

fn secrets(path: &Path) -> Result<Vec<hmac::Key>, Failure> {
    let text = read_secret(path)?;
    let secret = |line: &str| {
        let bytes = BASE64.decode(line.strip_prefix("whsec_")?.as_bytes()).ok()?;
        SECRET.contains(&bytes.len()).then(|| hmac::Key::new(hmac::HMAC_SHA256, &bytes))
    };
    let all = text.lines().filter(|line| !line.starts_with('#')).map(secret).collect::<Option<Vec<_>>>();
    let cause = "expected 1 to 4 lines of `whsec_` and 24 to 64 bytes in base64: make one with `echo whsec_$(openssl rand -base64 32)`";
    all.filter(|all| (1..=SECRETS_MAX).contains(&all.len())).ok_or_else(|| invalid(path, cause))
}

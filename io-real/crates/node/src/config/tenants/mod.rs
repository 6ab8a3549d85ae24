//! The `[tenants]` section: each tenant's id, and the keys and files that authenticate its users.

mod rules;

use std::path::PathBuf;
use std::time::Duration;

use jsonwebtoken::Algorithm;
use tigerchat_core::chat::is_room_name;
use tigerchat_core::edge::TokenRules;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::types::TenantId;
use tigerchat_core::wire::rooms::Quotas;
use tigerchat_runtime::crypto::jwt::{ALGORITHMS, Key, key_file};
use tigerchat_runtime::net::outbound::Url;
use toml::de::DeTable;

pub(crate) use self::rules::RULE_FIELDS;
use super::agreement::Agreement::{Content, Edges, Own};
use super::attachments;
use super::error::{ConfigError, Origin};
use super::file::{ConfigFile, scalar};
use super::table::{Field, Table};
use super::webhooks::{WEBHOOK_FIELDS, WebhookSettings};

/// The tenant that exists without being configured. Its id is 1.
pub const DEFAULT: &str = "default";
/// The default quotas of one of several tenants and of a user, in percent.
const SHARED_QUOTA: u8 = 50;
const USER_QUOTA: u8 = 10;
const REFRESH: Duration = Duration::from_secs(300);

#[rustfmt::skip]
pub(crate) const TENANT_FIELDS: &[Field] = &[
    ("id", Content, "1 to 4294967295", "The number that the tenant's data is stored under. Required, except that `default` is always 1. Never change or reuse it."),
    ("renamed_from", Own, "a tenant's name", "The name that the cluster records for this id, when you [rename the tenant](../operating/tenants.md#names-and-ids)."),
    ("tokens_file", Content, "a path", "The tenant's static tokens, in the format of `edge.tokens_file`."),
    ("quota_percent", Edges, "1 to 100", "Its share of each of the shard's tables. The default is 100 for a sole tenant, and otherwise 50. With `edge.fair_shares`, a given value also limits its stored bytes and connections."),
    ("user_quota_percent", Edges, "1 to 100", "The [share](../operating/tenants.md#quotas) of one of its users. The default is 10."),
    ("profiles", Edges, "user or server", "Who may change a user's [profile](../clients/people.md#profiles). With `server` it takes a server token. The default is `user`."),
    ("report_quotes", Edges, "true or false", "Whether a report has a [copy of the reported message](../clients/people.md#quotes), which its author cannot erase. The default is `false`."),
    ("global_rooms", Edges, "user or server", "Who may create a [global room](../clients/global-rooms.md#create-a-room). The default is `edge.global_rooms`."),
    ("global_prefix", Edges, "the start of a room's name", "The names that are reserved for global rooms. The default is `edge.global_prefix`."),
    ("attachment_size", Edges, "a size such as `25MiB`, up to `5GiB`", "The largest [attachment](../operating/attachments.md). The default is `25MiB`."),
    ("attachment_types", Edges, "a list of 1 to 64 media types such as `application/pdf` or `image/*`", "The types that an upload may declare. By default all."),
    ("attachment_bytes", Edges, "a size such as `100GiB`", "The bytes of all its attachments. The default is `100GiB`, and `0` turns uploads off."),
    ("attachment_user_bytes", Edges, "a size such as `5GiB`", "The bytes of one user's attachments on one shard. The default is `attachment_user_total`, or else `5GiB`, which `edge.upload_shares` [lowers](../operating/attachments.md#limits) for a small tenant."),
    ("attachment_user_total", Edges, "a size such as `5GiB`", "The bytes of one user's attachments on all shards together. With `edge.upload_shares`, the default is `attachment_user_bytes`."),
    ("attachment_user_unused", Edges, "a size such as `250MiB`", "The bytes of one user's uploads that no message names yet. With `edge.upload_shares`, the default is ten times `attachment_size`."),
    ("keys", Content, "tables such as `[tenants.NAME.keys.main]`", "The keys that sign its tokens."),
    ("webhooks", Content, "tables such as `[tenants.NAME.webhooks.push]`", "The receivers of its events."),
];

#[rustfmt::skip]
pub(crate) const KEY_FIELDS: &[Field] = &[
    ("algorithm", Edges, "EdDSA, ES256, ES384, RS256, RS384, RS512, PS256, PS384, PS512 or HS256", "The only algorithm of the key. Required with `key_file`. With `jwks_url` it excludes keys of other types."),
    ("key_file", Content, "a path", "A public or private key, a certificate, a key set or an HS256 secret. A key has one of this, `public_key` and `jwks_url`."),
    ("public_key", Content, "a public key of the algorithm, as PEM, Base64, JSON or 64 hexadecimal digits", "The key itself, in place of `key_file`."),
    ("kid", Edges, "a string", "With `key_file`: tokens that name another key id are not tried against this key. Of a key set, only this key is used."),
    ("jwks_url", Content, "an https URL, or an http URL, without a password", "Where the issuer publishes its keys."),
    ("jwks_refresh", Own, "3s to 1d", "How often they are fetched. The default is `5m`."),
    ("ca_file", Own, "a path", "PEM certificates that replace the [system's authorities](../operating/outbound.md) for `jwks_url`."),
    ("allow_http", Own, "true or false", "Allows an http `jwks_url` that is not on loopback, so that the network can forge keys. The default is `false`."),
];

#[derive(Clone, Debug)]
pub struct Tenant {
    pub name: String,
    pub id: TenantId,
    pub tokens_file: Option<PathBuf>,
    pub keys: Vec<TenantKey>,
    pub webhooks: Vec<WebhookSettings>,
    pub(super) quota_percent: Option<u8>,
    pub(super) user_quota_percent: Option<u8>,
    pub(super) reserves_profiles: Option<bool>,
    pub(super) quotes_reports: Option<bool>,
    pub(super) reserves_global_rooms: Option<bool>,
    pub(super) global_prefix: Option<String>,
    pub(super) attachments: attachments::Given,
    pub(super) renamed_from: Option<String>,
    /// Its table as it was written, and the settings that the directory has added to that.
    pub(super) table: toml::Table,
    pub(super) held: String,
    /// Its keys are the directory's copy of another node's file.
    pub is_copy: bool,
    /// The digests of keys that do not apply from the file, because the directory has them or has withdrawn them.
    pub(super) superseded: Vec<[u8; 32]>,
    pub origin: Origin,
}

#[derive(Clone, Debug)]
pub struct TenantKey {
    pub name: String,
    pub source: KeySource,
    pub rules: TokenRules,
    pub origin: Origin,
}

#[derive(Clone, Debug)]
pub enum KeySource {
    File { path: PathBuf, algorithm: Algorithm, kid: Option<String> },
    Public { keys: Vec<Key>, algorithm: Algorithm, kid: Option<String> },
    Jwks { url: Url, text: String, algorithm: Option<Algorithm>, refresh: Duration, ca_file: Option<PathBuf> },
}

/// All tenants, `default` included.
pub(crate) fn read(file: &ConfigFile, root: &DeTable<'_>) -> Result<Vec<Tenant>, ConfigError> {
    let section = file.entries(root).into_iter().find(|section| section.name == "tenants");
    let mut tenants: Vec<Tenant> = Vec::new();
    let written: toml::Table = file.text().parse().unwrap_or_default();
    for (name, table) in Table::all(file, "tenants", section.as_ref(), &[TENANT_FIELDS, RULE_FIELDS])? {
        let own = written.get("tenants").and_then(|tenants| tenants.get(name)?.as_table().cloned());
        let tenant = Tenant { table: own.unwrap_or_default(), ..Tenant::read(name, &table)? };
        if let Some(other) = tenants.iter().find(|other| other.id == tenant.id) {
            let cause = format!("tenants {} and {name} have the same id: each needs its own", other.name);
            return Err(tenant.origin.error(ErrorCode::ConfigConflict, cause));
        }
        tenants.push(tenant);
    }
    if tenants.iter().all(|tenant| tenant.name != DEFAULT) {
        tenants.insert(0, Tenant::bare(DEFAULT, TenantId(1), Origin::file(&file.path)));
    }
    Ok(tenants)
}

/// The quotas of all tenants.
pub(crate) fn quotas(tenants: &[Tenant]) -> Vec<(TenantId, Quotas)> {
    let served = tenants.iter().filter(|tenant| tenant.is_served());
    let usual = if served.count() > 1 { SHARED_QUOTA } else { 100 };
    tenants.iter().map(|tenant| tenant.quotas(usual)).collect()
}

/// The tenants that have turned a setting on.
pub(super) fn ids_with(tenants: &[Tenant], setting: fn(&Tenant) -> Option<bool>) -> Vec<TenantId> {
    tenants.iter().filter(|it| setting(it) == Some(true)).map(|it| it.id).collect()
}

/// The shares of bytes and connections. Those do not grow, so by default only the others' sure shares limit a tenant.
pub(crate) fn fair_shares(tenants: &[Tenant]) -> Vec<(TenantId, Quotas)> {
    tenants.iter().filter(|tenant| tenant.is_served()).map(|tenant| tenant.quotas(100)).collect()
}

impl Tenant {
    fn bare(name: &str, id: TenantId, origin: Origin) -> Self {
        Self {
            name: name.into(),
            id,
            tokens_file: None,
            keys: Vec::new(),
            webhooks: Vec::new(),
            quota_percent: None,
            user_quota_percent: None,
            reserves_profiles: None,
            quotes_reports: None,
            reserves_global_rooms: None,
            global_prefix: None,
            attachments: attachments::Given::default(),
            renamed_from: None,
            table: toml::Table::new(),
            held: String::new(),
            is_copy: false,
            superseded: Vec::new(),
            origin,
        }
    }

    fn quotas(&self, usual: u8) -> (TenantId, Quotas) {
        let percents = [self.quota_percent.unwrap_or(usual), self.user_quota_percent.unwrap_or(USER_QUOTA)];
        let [tenant_percent, user_percent] = percents.map(|percent| if percent == 100 { 0 } else { percent });
        (self.id, Quotas { tenant_percent, user_percent })
    }

    /// False for a tenant of which only the directory knows, and only its name.
    pub fn is_served(&self) -> bool {
        self.origin != Origin::Directory || !self.keys.is_empty()
    }

    /// All that [`Config::adopt`](super::Config::adopt) can change about it.
    pub fn gist(&self) -> impl PartialEq {
        (self.id, &self.name, &self.table, &self.held, &self.superseded)
    }

    fn read(name: &str, table: &Table<'_>) -> Result<Self, ConfigError> {
        if name.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(table.conflict("needs a letter in its name, so that --tenant can tell it from an id"));
        }
        let id = table.get("id", |text| text.parse().ok().filter(|id| *id > 0))?;
        let id = TenantId(id.or((name == DEFAULT).then_some(1)).ok_or_else(|| table.missing("id"))?);
        if (name == DEFAULT) != (id == TenantId(1)) {
            return Err(table.conflict("has the wrong id: the tenant `default`, and no other, has id 1"));
        }
        let rules = table.rules(TokenRules::new(id, name))?;
        let keys = Table::all(
            table.file,
            &format!("{}.keys", table.path),
            table.fields.get("keys"),
            &[KEY_FIELDS, RULE_FIELDS],
        )?;
        let keys = keys.into_iter().map(|(name, key)| {
            let (source, rules) = (key.source()?, key.rules(rules.clone())?);
            Ok(TenantKey { name: name.into(), source, rules, origin: key.origin })
        });
        let (keys, tokens_file) =
            (keys.collect::<Result<_, ConfigError>>()?, table.file_path("tokens_file")?);
        let path = format!("{}.webhooks", table.path);
        let webhooks = Table::all(table.file, &path, table.fields.get("webhooks"), &[WEBHOOK_FIELDS])?;
        let percent =
            |field| table.get(field, |text| text.parse().ok().filter(|percent| (1..=100).contains(percent)));
        let (quota_percent, user_quota_percent) = (percent("quota_percent")?, percent("user_quota_percent")?);
        let needs_server =
            |field| table.get(field, |text| matches!(text, "user" | "server").then(|| text == "server"));
        Ok(Self {
            reserves_profiles: needs_server("profiles")?,
            quotes_reports: table.parsed("report_quotes")?,
            reserves_global_rooms: needs_server("global_rooms")?,
            global_prefix: table.get("global_prefix", |text| is_room_name(text).then(|| text.into()))?,
            attachments: attachments::Given::read(table)?,
            renamed_from: table.parsed("renamed_from")?,
            tokens_file,
            keys,
            webhooks: webhooks
                .iter()
                .map(|(name, table)| WebhookSettings::read(name, table))
                .collect::<Result<_, _>>()?,
            quota_percent,
            user_quota_percent,
            ..Self::bare(name, id, table.origin.clone())
        })
    }
}

impl Table<'_> {
    fn source(&self) -> Result<KeySource, ConfigError> {
        let by_name =
            |text: &str| ALGORITHMS.iter().find(|(name, _)| name.eq_ignore_ascii_case(text)).map(|it| it.1);
        let (algorithm, kid) = (self.get("algorithm", by_name)?, self.parsed("kid")?);
        let refresh = self.duration("jwks_refresh", 3, Duration::from_secs(86_400))?;
        let (ca_file, allows_http) = (self.file_path("ca_file")?, self.parsed("allow_http")? == Some(true));
        if let Some(entry) = self.fields.get("public_key") {
            if ["key_file", "jwks_url", "jwks_refresh", "ca_file"]
                .iter()
                .any(|it| self.fields.contains_key(it))
            {
                return Err(self.conflict("has public_key and another source: give each its own table"));
            }
            let algorithm = algorithm.ok_or_else(|| self.missing("algorithm"))?;
            let keys = scalar(entry.value).and_then(|text| key_file::parse_public(&text, algorithm));
            return Ok(KeySource::Public {
                keys: keys.ok_or_else(|| self.invalid(entry, ""))?,
                algorithm,
                kid,
            });
        }
        match (self.file_path("key_file")?, self.parsed::<Url>("jwks_url")?) {
            (Some(_), Some(_)) => {
                Err(self.conflict("has both key_file and jwks_url: give each its own table"))
            }
            (None, None) => Err(self.missing("key_file or jwks_url")),
            (Some(_), None) if refresh.is_some() || ca_file.is_some() => {
                Err(self.conflict("has jwks_refresh or ca_file, which need jwks_url"))
            }
            (Some(path), None) => Ok(KeySource::File {
                path,
                algorithm: algorithm.ok_or_else(|| self.missing("algorithm"))?,
                kid,
            }),
            (None, Some(_)) if kid.is_some() || algorithm == Some(Algorithm::HS256) => {
                Err(self.conflict("has kid or HS256, which need key_file"))
            }
            (None, Some(url)) if !url.is_private() && !allows_http => {
                Err(self.invalid(&self.fields[&"jwks_url"], ": http beyond loopback needs allow_http = true"))
            }
            (None, Some(url)) => {
                let text = self.parsed("jwks_url")?.unwrap_or_default();
                Ok(KeySource::Jwks { url, text, algorithm, refresh: refresh.unwrap_or(REFRESH), ca_file })
            }
        }
    }
}

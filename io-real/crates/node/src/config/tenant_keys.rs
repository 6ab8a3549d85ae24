//! The part of a tenant's table that the directory holds: its public keys, their rules, and its quotas.
//!
//! Invariant: that part has no secret and names no file.

use jsonwebtoken::Algorithm;
use tigerchat_core::directory::{Directory, TenantEntry, TenantKeys};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::types::TenantId;
use tigerchat_core::wire::entry::Digest;
use tigerchat_runtime::crypto::jwt::key_file;
use tigerchat_runtime::error::Failure;
use toml::{Table, Value};

use super::tenants::{self, KeySource, Tenant, TenantKey};
use super::{Config, ConfigError, ConfigFile, Origin};

/// The fields of a tenant that the directory has elsewhere, or not at all.
const LEFT_OUT: [&str; 5] = ["id", "renamed_from", "tokens_file", "webhooks", "keys"];

impl TenantKey {
    /// The public key as text, or the URL. `None` for a key that needs a secret or a file of certificates.
    fn public(&self) -> Result<Option<String>, Failure> {
        Ok(match &self.source {
            KeySource::File { path, algorithm, .. } => {
                key_file::public_text(&key_file::read(path, *algorithm)?.keys)
            }
            KeySource::Public { keys, .. } => key_file::public_text(keys),
            KeySource::Jwks { text, ca_file, .. } => ca_file.is_none().then(|| text.clone()),
        })
    }

    /// What identifies the key in the directory, if that can hold it.
    pub(crate) fn digest(&self) -> Result<Option<[u8; 32]>, Failure> {
        let [issuer, audience] =
            [&self.rules.issuer, &self.rules.audience].map(|it| it.as_deref().unwrap_or(""));
        Ok(self.public()?.map(|key| Digest::of([key.trim(), issuer, audience].join("\0").as_bytes()).0))
    }
}

impl Tenant {
    /// Whether it has more than the directory can hold.
    pub fn needs_files(&self) -> bool {
        let is_local = |key: &TenantKey| {
            matches!(
                key.source,
                KeySource::File { algorithm: Algorithm::HS256, .. }
                    | KeySource::Jwks { ca_file: Some(_), .. }
            )
        };
        self.tokens_file.is_some() || !self.webhooks.is_empty() || self.keys.iter().any(is_local)
    }

    /// What the directory can hold of a tenant that was read from a table.
    pub fn public_part(&self) -> Result<TenantKeys, Failure> {
        let (mut part, mut table, mut keys) = (TenantKeys::default(), self.table.clone(), Table::new());
        for key in &self.keys {
            let fields = self.table.get("keys").and_then(|keys| keys.get(&key.name)?.as_table().cloned());
            let Some((public, mut fields)) = key.public()?.zip(fields) else { continue };
            if fields.remove("key_file").is_some() {
                fields.insert("public_key".into(), public.trim().into());
            }
            keys.insert(key.name.clone(), fields.into());
            part.digests.extend(key.digest()?);
        }
        table.retain(|field, _| !LEFT_OUT.contains(&field));
        if !keys.is_empty() {
            table.insert("keys".into(), keys.into());
        }
        part.settings = table.to_string();
        Ok(part)
    }

    /// Reads the settings of [`Self::public_part`].
    pub(crate) fn from_public(id: TenantId, name: &str, settings: &str) -> Result<Self, ConfigError> {
        let invalid = || {
            let cause = format!("tenant {name}: expected only public keys, their rules and quotas");
            Origin::Directory.error(ErrorCode::ConfigValueInvalid, cause)
        };
        let file = ConfigFile::of_directory(tables(id, name, settings).ok_or_else(invalid)?);
        let is_public = |key: &TenantKey| !matches!(key.source, KeySource::File { .. });
        let tenant = tenants::read(&file, &file.parse()?)?.pop();
        tenant.filter(|it| !it.needs_files() && it.keys.iter().all(is_public)).ok_or_else(invalid)
    }
}

/// A tenant's settings as tables of a configuration file.
pub fn tables(id: TenantId, name: &str, settings: &str) -> Option<String> {
    let mut table: Table = settings.parse().ok()?;
    table.insert("id".into(), id.0.into());
    let within = |name: &str, table: Table| {
        let mut outer = Table::new();
        outer.insert(name.into(), Value::Table(table));
        outer
    };
    Some(within("tenants", within(name, table)).to_string())
}

impl Config {
    /// The tenants of the file.
    pub fn listed_tenants(&self) -> &[Tenant] {
        &self.listed.tenants
    }

    /// Leaves out a table that contradicts the directory, because its users would see the rooms of another tenant.
    pub(super) fn adopt_tenants(&mut self, directory: &Directory) {
        let names = super::tenant_names::of_directory(directory);
        let is_served =
            |it: &&Tenant| !self.disputed.contains(&it.id) && self.contradiction(it, &names).is_none();
        self.tenants = self.listed.tenants.iter().filter(is_served).cloned().collect();
        for entry in directory.tenants.iter().filter(|entry| names.contains_key(&entry.id.0)) {
            if let Err(error) = self.adopt_tenant(directory, entry) {
                tracing::warn!("ignoring the directory's keys of a tenant: {error}");
            }
        }
    }

    fn adopt_tenant(&mut self, directory: &Directory, entry: &TenantEntry) -> Result<(), ConfigError> {
        let (id, held) = (entry.id, directory.roster.tenants.get(&entry.id));
        let Some(listed) = self.tenants.iter_mut().find(|tenant| tenant.id == id) else {
            let mut tenant = Tenant::from_public(id, &entry.name, held.map_or("", |held| &held.settings))?;
            tenant.is_copy = held.is_none_or(|held| held.is_copy);
            self.tenants.push(tenant);
            return Ok(());
        };
        let Some(held) = held.filter(|held| !held.is_copy || listed.table.is_empty()) else { return Ok(()) };
        let withdrawn = directory.roster.withdrawn_digests.iter().filter(|(tenant, _)| *tenant == id);
        listed.superseded = withdrawn.map(|(_, digest)| digest).chain(&held.digests).copied().collect();
        let tenant = Tenant::from_public(id, &listed.name, &held.settings)?;
        listed.is_copy = held.is_copy;
        listed.keys.extend(tenant.keys);
        listed.quota_percent = tenant.quota_percent.or(listed.quota_percent);
        listed.user_quota_percent = tenant.user_quota_percent.or(listed.user_quota_percent);
        listed.reserves_profiles = tenant.reserves_profiles.or(listed.reserves_profiles);
        listed.quotes_reports = tenant.quotes_reports.or(listed.quotes_reports);
        listed.reserves_global_rooms = tenant.reserves_global_rooms.or(listed.reserves_global_rooms);
        listed.global_prefix = tenant.global_prefix.or(listed.global_prefix.take());
        listed.attachments = tenant.attachments.or(std::mem::take(&mut listed.attachments));
        listed.held.clone_from(&held.settings);
        Ok(())
    }
}

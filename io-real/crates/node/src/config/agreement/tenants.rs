//! The tenants that an edge serves, with their keys, static tokens and webhooks, as values to compare.

use jsonwebtoken::Algorithm;
use tigerchat_core::directory::health::SettingScope;
use tigerchat_core::edge::TokenEntry;
use tigerchat_core::wire::entry::Digest;
use tigerchat_runtime::crypto::jwt::{Key, key_file};
use tigerchat_runtime::error::Failure;
use toml::{Table, Value};

use super::{Agreement, Compared, unordered};
use crate::config::table::Field;
use crate::config::tenants::{DEFAULT, KEY_FIELDS, KeySource, RULE_FIELDS, TENANT_FIELDS, Tenant, TenantKey};
use crate::config::webhooks::{WEBHOOK_FIELDS, WebhookSettings, read_secret};
use crate::config::{Config, Origin};

impl Compared {
    /// It reads the tenants' files, so call it when the edge loads them.
    pub fn of_tenants(config: &Config, tokens: &[TokenEntry]) -> Result<Self, Failure> {
        let mut compared = Self::default();
        for tenant in config.tenants.iter().filter(|tenant| config.node.edge && tenant.is_served()) {
            compared.add_tenant(tenant, tokens)?;
        }
        Ok(compared)
    }

    fn add_tenant(&mut self, tenant: &Tenant, tokens: &[TokenEntry]) -> Result<(), Failure> {
        let path = format!("tenants.{}", tenant.name);
        let held: Table = tenant.held.parse().unwrap_or_default();
        self.add(path.clone(), SettingScope::Edges, &tenant.id.0.to_string());
        self.add_fields(&path, TENANT_FIELDS, &[Some(&held), Some(&tenant.table)]);

        let own = tokens.iter().filter(|token| token.tenant == tenant.id);
        let lines = Vec::from_iter(own.map(|token| format!("{} {}", token.user, Digest(token.digest))));
        if !lines.is_empty() {
            let table = if tenant.name == DEFAULT { "edge" } else { &path };
            self.add_secret(format!("{table}.tokens_file"), lines);
        }

        for key in &tenant.keys {
            if !tenant.is_superseded(key)? {
                let is_added = key.origin == Origin::Directory && tenant.origin != Origin::Directory;
                self.add_key(&path, key, if is_added { &held } else { &tenant.table })?;
            }
        }
        tenant.webhooks.iter().try_for_each(|webhook| self.add_webhook(&path, webhook, &tenant.table))
    }

    fn add_key(&mut self, tenant_path: &str, key: &TenantKey, tenant: &Table) -> Result<(), Failure> {
        let path = format!("{tenant_path}.keys.{}", key.name);
        let digests = |keys: &[Key]| Vec::from_iter(keys.iter().map(|key| key.digest.to_string()));
        let (content, is_secret) = match &key.source {
            KeySource::File { path, algorithm, .. } => {
                (digests(&key_file::read(path, *algorithm)?.keys), *algorithm == Algorithm::HS256)
            }
            KeySource::Public { keys, .. } => (digests(keys), false),
            // A URL may have a token in it.
            KeySource::Jwks { text, .. } => (vec![digest_of(text)], true),
        };
        if is_secret {
            self.add_secret(path.clone(), content);
        } else {
            self.add(path.clone(), SettingScope::Edges, &unordered(content));
        }

        let table = named_table(tenant, "keys", &key.name);
        self.add_fields(&path, KEY_FIELDS, &[table]);
        self.add_fields(&path, RULE_FIELDS, &[table, Some(tenant)]);
        Ok(())
    }

    fn add_webhook(
        &mut self,
        tenant_path: &str,
        webhook: &WebhookSettings,
        tenant: &Table,
    ) -> Result<(), Failure> {
        let path = format!("{tenant_path}.webhooks.{}", webhook.name);
        self.add(path.clone(), SettingScope::Senders, "");
        self.add_fields(&path, WEBHOOK_FIELDS, &[named_table(tenant, "webhooks", &webhook.name)]);
        self.add_secret(format!("{path}.url"), vec![digest_of(&webhook.url.uri().to_string())]);

        for (field, file) in
            [("secret_file", Some(&webhook.secret_file)), ("headers_file", webhook.headers_file.as_ref())]
        {
            let Some(file) = file else { continue };
            let text = read_secret(file)?;
            let lines = text.lines().filter(|line| !line.starts_with('#'));
            self.add_secret(format!("{path}.{field}"), lines.map(digest_of).collect());
        }
        Ok(())
    }

    /// Each field comes from the first of the tables that has it.
    fn add_fields(&mut self, path: &str, fields: &[Field], tables: &[Option<&Table>]) {
        for (name, agreement, ..) in fields {
            let Some(value) = tables.iter().flatten().find_map(|table| table.get(*name)) else { continue };
            let text = match agreement {
                Agreement::Own | Agreement::Content => continue,
                Agreement::Presence => String::new(),
                // Only edges use a tenant's table.
                Agreement::Nodes | Agreement::Replicas | Agreement::Edges => canonical(value),
            };
            self.add(format!("{path}.{name}"), SettingScope::Edges, &text);
        }
    }
}

fn named_table<'a>(tenant: &'a Table, kind: &str, name: &str) -> Option<&'a Table> {
    tenant.get(kind)?.get(name)?.as_table()
}

fn digest_of(text: &str) -> String {
    Digest::of(text.as_bytes()).to_string()
}

/// One text for all orders of a list or table, with or without quotation marks.
fn canonical(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(items) => unordered(items.iter().map(canonical).collect()),
        Value::Table(table) => {
            unordered(table.iter().map(|(name, value)| format!("{name}=({})", canonical(value))).collect())
        }
        other => other.to_string(),
    }
}

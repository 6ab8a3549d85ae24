//! The names and ids of tenants as the cluster records them, and the check of a file against that.
//!
//! Invariant: rooms are stored under the id, so a name and an id stay together unless `renamed_from` parts them. The
//! directory decides for the tenants that it names. For others, each node records what it has served, and most decide.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};

use tigerchat_core::directory::Directory;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::order::Collect as _;
use tigerchat_core::types::TenantId;

use super::directory::replace_file;
use super::tenants::{DEFAULT, Tenant};
use super::{Config, ConfigError};

/// By id.
pub type TenantNames = BTreeMap<u32, String>;

const FILE: &str = "tenants.json";

/// A tenant that no configuration named when the directory was created has its id as its name, and is left out.
pub(super) fn of_directory(directory: &Directory) -> TenantNames {
    let named = directory.tenants.iter().filter(|tenant| tenant.name != tenant.id.0.to_string());
    named.map(|tenant| (tenant.id.0, tenant.name.clone())).collect_map()
}

impl Config {
    /// The error for a tenant of the file, if `names` has its id under another name, or its name under another id.
    pub(super) fn contradiction(&self, tenant: &Tenant, names: &TenantNames) -> Option<ConfigError> {
        let is_renamed = |id: u32, old: &String| {
            self.listed.tenants.iter().any(|new| new.id.0 == id && new.renamed_from.as_ref() == Some(old))
        };
        let (name, id) = (&tenant.name, tenant.id.0);
        let moved =
            names.iter().find(|(other, old)| *old == name && **other != id && !is_renamed(**other, old));
        let cause = if let Some((recorded, _)) = moved {
            format!("the cluster stores the rooms of {name} under the id {recorded}: correct the id")
        } else {
            let old = names.get(&id).filter(|old| *old != name && !is_renamed(id, old))?;
            format!(
                "the cluster records that id for the tenant {old}: correct the table or, to rename that tenant, add \
                 renamed_from = \"{old}\""
            )
        };
        Some(
            tenant
                .origin
                .error(ErrorCode::ConfigConflict, format!("tenants.{name} has the id {id}, but {cause}")),
        )
    }

    /// The tenants of the file that may have rooms, and that the directory does not name.
    pub(crate) fn unnamed_tenants(&self, directory: &Directory) -> Vec<&Tenant> {
        let names = of_directory(directory);
        let may_have_rooms = |id| !directory.is_complete || directory.tenant(id).is_some();
        let listed = self.listed.tenants.iter().filter(|it| it.name != DEFAULT && may_have_rooms(it.id));
        listed.filter(|it| !names.contains_key(&it.id.0)).collect()
    }

    /// The tenants of the file that the cluster contradicts. `others` are the records of other nodes with replicas.
    pub fn disputes(&self, directory: &Directory, others: &[TenantNames]) -> Vec<(TenantId, ConfigError)> {
        let (names, own) = (of_directory(directory), self.recorded_tenants());
        let by_records = |tenant: &Tenant| {
            let agrees =
                |it: &&TenantNames| it.contains_key(&tenant.id.0) && self.contradiction(tenant, it).is_none();
            let records = || others.iter().chain([&own]);
            let mut against: Vec<_> = records().filter_map(|it| self.contradiction(tenant, it)).collect();
            let wins_tie = self.node.replica.is_some() && agrees(&&own);
            let is_outvoted = against.len() >= records().filter(agrees).count() + usize::from(wins_tie);
            Some((tenant.id, against.pop().filter(|_| is_outvoted)?))
        };
        let named =
            self.listed.tenants.iter().filter_map(|it| Some((it.id, self.contradiction(it, &names)?)));
        named.chain(self.unnamed_tenants(directory).into_iter().filter_map(by_records)).collect()
    }

    /// What this node has served. A file that cannot be used counts as empty, because the other nodes have the same.
    fn recorded_tenants(&self) -> TenantNames {
        let path = self.state_folder().join(FILE);
        let read = std::fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
        let records: BTreeMap<String, TenantNames> = read.unwrap_or_else(|error: io::Error| {
            if !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) {
                tracing::warn!(file = %path.display(), "ignoring the record of tenants: {error}");
            }
            BTreeMap::new()
        });
        records.get(&self.cluster.to_string()).cloned().unwrap_or_default()
    }

    /// Brings this node's record up to date, and returns it.
    pub fn record_tenants(&self, directory: &Directory) -> TenantNames {
        let old = self.recorded_tenants();
        let mut new = old.clone();
        for tenant in self.unnamed_tenants(directory) {
            new.retain(|_, name| *name != tenant.name);
            if !self.disputed.contains(&tenant.id) {
                new.insert(tenant.id.0, tenant.name.clone());
            }
        }
        let text = serde_json::json!({self.cluster.to_string(): new}).to_string();
        if new != old
            && let Err(error) = replace_file(&self.state_folder(), FILE, text.as_bytes())
        {
            tracing::warn!(
                "cannot record the tenants, so the next start needs another node to check them: {error}"
            );
        }
        new
    }
}

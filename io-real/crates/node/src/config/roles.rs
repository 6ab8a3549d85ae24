//! The roles of operator keys: built-in ones, and those under `[operator_roles]`.

use tigerchat_core::errors::ErrorCode;
use toml::de::DeTable;

use super::agreement::Agreement::Content;
use super::error::ConfigError;
use super::file::ConfigFile;
use super::nodes::list;
use super::table::{Field, Table};

pub(crate) const SECTION: &str = "operator_roles";

/// The commands that a role can list. Every operator may see the status, placement, members, capacity and retention
/// rules. Only `admin` has `node-add`, `region` and `tenant-keys` built in, because they make the cluster trust a key.
pub(crate) const COMMANDS: &[&str] = &[
    "audit",
    "backup",
    "backup-fetch",
    "capacity",
    "clock",
    "connections",
    "disconnect",
    "drain",
    "erase",
    "node-add",
    "node-remove",
    "promote",
    "rebalance",
    "recover",
    "region",
    "remove",
    "replace",
    "replace-replica",
    "retention",
    "revoke",
    "rooms",
    "shard",
    "standby",
    "tail",
    "tenant",
    "tenant-keys",
    "transfer-leader",
    "undrain",
    "webhooks",
];

#[rustfmt::skip]
const BUILT_IN: [(&str, &[&str]); 4] = [
    ("viewer", &["audit", "connections", "rooms"]),
    ("moderator", &["audit", "connections", "disconnect", "erase", "revoke", "rooms", "tail"]),
    ("maintainer", &["audit", "backup", "capacity", "connections", "disconnect", "drain", "node-remove", "promote",
        "rebalance", "remove", "replace", "replace-replica", "rooms", "shard", "standby", "tenant", "transfer-leader", "undrain",
        "webhooks"]),
    ("admin", COMMANDS),
];

pub(crate) const ROLE_FIELDS: &[Field] = &[(
    "commands",
    Content,
    "a list of command names",
    "The `tigerctl` commands that keys with this role may run.",
)];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Role {
    pub name: String,
    pub commands: Vec<&'static str>,
}

impl Role {
    /// A role of the directory, without the commands of a newer release.
    pub(crate) fn with_known(name: &str, commands: &[String]) -> Self {
        let known = |command: &String| COMMANDS.iter().copied().find(|known| known == command);
        Self { name: name.into(), commands: commands.iter().filter_map(known).collect() }
    }

    /// Its table in a configuration file, unless it is built in.
    pub fn to_toml(&self) -> Option<String> {
        let is_custom = BUILT_IN.iter().all(|(name, _)| *name != self.name);
        is_custom.then(|| format!("[{SECTION}.{}]\ncommands = {:?}\n", self.name, self.commands))
    }
}

/// The built-in roles and those of the file.
pub(crate) fn read(file: &ConfigFile, root: &DeTable<'_>) -> Result<Vec<Role>, ConfigError> {
    let mut roles: Vec<Role> =
        BUILT_IN.map(|(name, commands)| Role { name: name.into(), commands: commands.into() }).into();
    let section = file.entries(root).into_iter().find(|section| section.name == SECTION);
    for (name, table) in Table::all(file, SECTION, section.as_ref(), &[ROLE_FIELDS])? {
        if roles.iter().any(|role| role.name == name) {
            let cause = format!("{SECTION}.{name} is built in: choose another name");
            return Err(table.origin.error(ErrorCode::ConfigConflict, cause));
        }
        let entry = table.fields.get("commands").ok_or_else(|| table.missing("commands"))?;
        let known = |command: &String| {
            let error = || {
                let cause =
                    format!("{SECTION}.{name}.commands: expected any of {COMMANDS:?}, found {command:?}");
                entry.origin.error(ErrorCode::ConfigValueInvalid, cause)
            };
            COMMANDS.iter().copied().find(|known| known == command).ok_or_else(error)
        };
        let listed = list(entry.value).ok_or_else(|| table.invalid(entry, ""))?;
        roles.push(Role { name: name.into(), commands: listed.iter().map(known).collect::<Result<_, _>>()? });
    }
    Ok(roles)
}

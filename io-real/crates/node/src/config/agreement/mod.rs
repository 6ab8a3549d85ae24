//! The settings that must agree between nodes, as digests for the [verdict](tigerchat_core::directory::health).
//!
//! Invariant: the digest of a secret leaves the process only under a key that no operator has, so an operator cannot test a
//! guess against it.

mod tenants;

use std::fmt;

use ring::hmac;
use tigerchat_core::directory::health::{Configured, SettingDigest, SettingScope};
use tigerchat_core::order;
use tigerchat_core::wire::entry::Digest;
use tigerchat_runtime::net::objects::Location;

use super::Config;
use super::settings::{Kind, SETTINGS, Setting, Unset, items};
use crate::retention::Age;

/// The most settings in a report, which must fit in one message of the control channel.
const REPORTED_MAX: usize = 2048;

/// Whether a setting must be the same as on other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Agreement {
    /// It is not compared: each node may have its own value, or links refuse a difference.
    Own,
    /// All nodes need the same value.
    Nodes,
    /// All nodes with replicas need the same value.
    Replicas,
    /// All edges need the same value.
    Edges,
    /// All edges need it if one has it, with any value.
    Presence,
    /// It stands for a table, a file or a secret, whose content this module adds by the setting's name.
    Content,
}

#[derive(Clone)]
struct Entry {
    name: String,
    scope: SettingScope,
    digest: Digest,
    is_secret: bool,
}

/// Without the digest, which may be that of a weak secret.
impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

/// The values that a node compares with those of others.
#[derive(Clone, Debug, Default)]
pub struct Compared {
    entries: Vec<Entry>,
}

impl Compared {
    /// All that is in force on a node that began with `started`. `tenants` is from [`Self::of_tenants`].
    pub fn in_force(started: &Config, current: &Config, tenants: &Self) -> Self {
        let mut compared = Self::default();
        for setting in SETTINGS.iter() {
            compared.add_setting(setting, if setting.reloads() { current } else { started });
        }
        compared.entries.extend_from_slice(&tenants.entries);

        for node in &current.nodes {
            let mut rights = Vec::from_iter(node.keys.iter().map(ToString::to_string));
            rights.push(node.roles().join(" "));
            let role = node.role.as_ref();
            let commands = role.map_or(super::roles::COMMANDS, |role| role.commands.as_slice());
            // Releases differ in their commands, so a role with all of them has no list.
            if commands.len() < super::roles::COMMANDS.len() {
                rights.push(unordered(commands.iter().map(|command| (*command).to_owned()).collect()));
            }
            compared.add(format!("nodes.{}", node.name), SettingScope::Nodes, &unordered(rights));
        }
        compared
    }

    fn add_setting(&mut self, setting: &Setting, config: &Config) {
        let scope = match setting.agreement {
            Agreement::Own | Agreement::Content => return,
            Agreement::Nodes => SettingScope::Nodes,
            Agreement::Replicas => SettingScope::Replicas,
            Agreement::Edges | Agreement::Presence => SettingScope::Edges,
        };
        let Some(text) = config.values.get(setting.key) else { return };

        let value = canonical(setting.kind, text);
        if !matches!(setting.default, Unset::Value(default) if canonical(setting.kind, default) == value) {
            self.add(
                setting.key.into(),
                scope,
                if setting.agreement == Agreement::Presence { "" } else { &value },
            );
        }
    }

    fn add(&mut self, name: String, scope: SettingScope, value: &str) {
        self.entries.push(Entry { name, scope, digest: Digest::of(value.as_bytes()), is_secret: false });
    }

    /// The name is part of the digest, so that a report does not show that two secrets are equal.
    fn add_secret(&mut self, name: String, digests: Vec<String>) {
        let digest = Digest::of(format!("{name}\n{}", unordered(digests)).as_bytes());
        self.entries.push(Entry { name, scope: SettingScope::Edges, digest, is_secret: true });
    }

    pub(crate) fn has_secrets(&self) -> bool {
        self.entries.iter().any(|entry| entry.is_secret)
    }

    /// The report for other nodes and operators. `key` hides the secrets.
    pub(crate) fn report(&self, config: &Config, key: &hmac::Key) -> Configured {
        let omitted =
            items(config.values.get("node.may_differ").unwrap_or_default()).map(Into::into).collect();
        let mut report = Configured { region: config.node.region().into(), omitted, ..Configured::default() };
        let keyed = |bytes: &[u8]| shortened(hmac::sign(key, bytes).as_ref());
        let key_id = keyed(b"id");

        for entry in &self.entries {
            // An edge sends its webhooks even if they may differ.
            if entry.scope != SettingScope::Senders && report.omits(&entry.name) {
                continue;
            }
            let is_known = report.settings.contains_key(&entry.name);
            if report.settings.len() == REPORTED_MAX && !is_known {
                report.omitted.extend(["tenants".into(), "nodes".into()]);
                break;
            }

            // The file and the directory may each have a key of one name.
            let empty = SettingDigest { scope: entry.scope, digest: 0, key_id: 0 };
            let setting = report.settings.entry(entry.name.clone()).or_insert(empty);
            if entry.is_secret {
                setting.key_id = key_id;
            }
            let digest = if entry.is_secret { keyed(&entry.digest.0) } else { shortened(&entry.digest.0) };
            setting.digest = setting.digest.wrapping_add(digest);
        }
        report
    }
}

fn shortened(digest: &[u8]) -> u64 {
    u64::from_le_bytes(*digest.first_chunk().expect("a digest has 32 bytes"))
}

/// One text for all orders of the items.
fn unordered(mut items: Vec<String>) -> String {
    order::sort(&mut items);
    items.dedup();
    items.join("\n")
}

/// One text for all spellings of a value.
fn canonical(kind: Kind, text: &str) -> String {
    let respelled = match kind {
        Kind::Integer(..) => text.parse::<u32>().ok().map(|number| number.to_string()),
        Kind::Duration(..) => humantime::parse_duration(text).ok().map(|it| it.as_nanos().to_string()),
        Kind::Age => text.parse::<Age>().ok().map(|age| age.0.to_string()),
        Kind::Location => text.parse::<Location>().ok().map(|location| location.to_string()),
        Kind::Url => Some(text.trim_end_matches('/').into()),
        _ if kind.is_list() => Some(unordered(items(text).map(Into::into).collect())),
        _ => None,
    };
    respelled.unwrap_or_else(|| text.into())
}

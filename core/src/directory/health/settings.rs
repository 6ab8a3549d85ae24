//! The comparison of the settings that must agree between nodes, and the webhooks that no edge sends.
//!
//! Invariant: a difference is only advice, because every rolling change passes through one. No finding has a value.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::{EdgeState, Fact, Finding, Presence, State, Surveyed, listed};
use crate::directory::Directory;
use crate::directory::codec::{fields, variants};

/// The most differences that a verdict lists.
const DIFFERENCES_MAX: usize = 32;

/// The nodes that must have a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettingScope {
    Nodes,
    Replicas,
    Edges,
    /// The table of a webhook, which needs one edge in each region.
    Senders,
}
variants!(SettingScope: 1 => Nodes {}, 2 => Replicas {}, 3 => Edges {}, 4 => Senders {});

/// A value, in a form that serves only for comparing it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SettingDigest {
    pub scope: SettingScope,
    pub digest: u64,
    /// Identifies the key of a secret's digest, and is zero for any other value.
    pub key_id: u64,
}
fields!(SettingDigest: scope, digest, key_id);

/// What a node reports of its configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Configured {
    pub region: String,
    /// Settings and tables, by their dotted names. A setting with its default value is left out, so a release that does
    /// not know a setting agrees with nodes that do not use it.
    pub settings: BTreeMap<String, SettingDigest>,
    /// Settings and tables whose absence from `settings` means nothing.
    pub omitted: Vec<String>,
}
fields!(Configured: region, settings, omitted);

impl Configured {
    /// Whether `omitted` has this setting, or a table that contains it.
    #[must_use]
    pub fn omits(&self, name: &str) -> bool {
        self.omitted.iter().any(|omitted| omitted == name || tables_of(name).any(|table| table == omitted))
    }
}

/// The tables that contain a setting: `a` and `a.b` for `a.b.c`.
fn tables_of(name: &str) -> impl Iterator<Item = &str> {
    name.match_indices('.').map(|(at, _)| &name[..at])
}

/// A node that has reported its configuration.
struct Reporter<'a> {
    name: &'a str,
    configured: &'a Configured,
    has_replicas: bool,
    has_edge: bool,
    is_standby: bool,
}

impl<'a> Reporter<'a> {
    fn of(directory: &Directory, node: &'a Surveyed) -> Option<Self> {
        let configured = node.facts().find_map(|fact| match fact {
            Fact::Configured { configured } => Some(configured),
            _ => None,
        })?;
        let is_standby = match node.id {
            Some(id) => directory.is_standby(id),
            None => directory.standby().is_some_and(|standby| standby.name == configured.region),
        };
        let has_edge = node.view()?.edge != EdgeState::Absent;
        Some(Self { name: &node.name, configured, has_replicas: node.id.is_some(), has_edge, is_standby })
    }

    fn get(&self, name: &str) -> Option<&SettingDigest> {
        self.configured.settings.get(name)
    }

    fn is_in(&self, scope: SettingScope) -> bool {
        match scope {
            SettingScope::Nodes => true,
            SettingScope::Replicas => self.has_replicas,
            SettingScope::Edges | SettingScope::Senders => self.has_edge,
        }
    }
}

struct Comparison<'a> {
    directory: &'a Directory,
    reporters: Vec<Reporter<'a>>,
    /// All that any node reports.
    scopes: BTreeMap<&'a str, SettingScope>,
    /// The nodes that may run an edge without a report, because they were not asked or have an older release.
    unknown: Vec<&'a Surveyed>,
}

pub(super) fn findings(directory: &Directory, nodes: &[Surveyed]) -> Vec<Finding> {
    let comparison = Comparison::new(directory, nodes);
    let mut found = Vec::new();
    let mut differences = 0;
    for (name, scope) in &comparison.scopes {
        let finding = match scope {
            SettingScope::Senders => comparison.missing_sender(name),
            _ => comparison.difference(name, *scope),
        };
        let Some(finding) = finding else { continue };

        let is_difference = finding.cause == Finding::SETTINGS_DIFFER;
        differences += usize::from(is_difference);
        if !is_difference || differences <= DIFFERENCES_MAX {
            found.push(finding);
        }
    }

    if differences > DIFFERENCES_MAX {
        let text = format!("{differences} settings differ in all");
        found.push(advice(&text, "correct those above to see the others"));
    }
    found
}

fn advice(text: &str, remedy: &str) -> Finding {
    Finding::new(State::Healthy, Finding::SETTINGS_DIFFER, text, remedy)
}

impl<'a> Comparison<'a> {
    fn new(directory: &'a Directory, nodes: &'a [Surveyed]) -> Self {
        let mut comparison =
            Self { directory, reporters: Vec::new(), scopes: BTreeMap::new(), unknown: Vec::new() };
        for node in nodes {
            let Some(reporter) = Reporter::of(directory, node) else {
                let may_have_edge = match &node.presence {
                    Presence::Up(view) => view.edge != EdgeState::Absent,
                    Presence::Unasked | Presence::Refuses(_) => true,
                    Presence::Down => false,
                };
                comparison.unknown.extend(may_have_edge.then_some(node));
                continue;
            };

            for (name, setting) in &reporter.configured.settings {
                comparison.scopes.insert(name, setting.scope);
            }
            comparison.reporters.push(reporter);
        }
        comparison
    }

    /// Whether to report that a node lacks a setting. A missing table is reported once, and not for each of its settings.
    fn lacks(&self, node: &Reporter<'_>, name: &str) -> bool {
        let is_missing = |table: &str| self.scopes.contains_key(table) && node.get(table).is_none();
        node.get(name).is_none() && !node.configured.omits(name) && !tables_of(name).any(is_missing)
    }

    fn select(&self, matches: &dyn Fn(&Reporter<'_>) -> bool) -> Vec<&Reporter<'a>> {
        self.reporters.iter().filter(|node| matches(node)).collect()
    }

    fn difference(&self, name: &str, scope: SettingScope) -> Option<Finding> {
        let holders = self.select(&|node| node.is_in(scope) && node.get(name).is_some());
        let lacking = self.select(&|node| node.is_in(scope) && self.lacks(node, name));

        // Until the nodes have the same key, equal secrets have different digests.
        let key_id = holders.first()?.get(name)?.key_id;
        let is_comparable = holders.iter().filter_map(|node| node.get(name)).all(|it| it.key_id == key_id);

        let mut groups: Vec<Vec<&Reporter<'_>>> = Vec::new();
        for node in holders {
            match groups.iter_mut().find(|group| !is_comparable || group[0].get(name) == node.get(name)) {
                Some(group) => group.push(node),
                None => groups.push([node].into()),
            }
        }
        if groups.len() == 1 && lacking.is_empty() {
            return None;
        }

        let verb = if groups.len() == 1 { "is set" } else { "has one value" };
        let mut text = format!("{name} {verb} on {}", self.names(&groups[0]));
        for group in &groups[1..] {
            text += &format!(", and another on {}", self.names(group));
        }
        if !lacking.is_empty() {
            text += &format!(", but is not set on {}", self.names(&lacking));
        }
        Some(advice(&text, "make it the same, or list it in node.may_differ"))
    }

    /// Only the edges of the active region send webhooks.
    fn missing_sender(&self, name: &str) -> Option<Finding> {
        let holders = self.select(&|node| node.get(name).is_some());
        let is_standby = holders.first()?.is_standby;
        let may_be_in_other_region =
            |node: &&Surveyed| node.id.is_none_or(|id| self.directory.is_standby(id) != is_standby);
        if self.unknown.iter().any(may_be_in_other_region)
            || holders.iter().any(|node| node.is_standby != is_standby)
        {
            return None;
        }

        let lacking = self
            .select(&|node| node.has_edge && node.is_standby != is_standby && !node.configured.omits(name));
        if lacking.is_empty() {
            return None;
        }

        let place = format!("is set on {}, but is not set on {}", self.names(&holders), self.names(&lacking));
        Some(if is_standby {
            let text = format!("no edge sends the webhook {name}, which {place}");
            let remedy = "add it to an edge of the active region, which then sends the backlog";
            Finding::degraded(Finding::WEBHOOK_UNSENT, &text, remedy)
        } else {
            advice(&format!("{name} {place}"), "add it there, or it stops when that region becomes active")
        })
    }

    /// The names of one or more nodes, with their region if they share one of two.
    fn names(&self, nodes: &[&Reporter<'_>]) -> String {
        let names = listed(&Vec::from_iter(nodes.iter().map(|node| node.name)));
        let is_standby = nodes[0].is_standby;
        if nodes.iter().any(|node| node.is_standby != is_standby) {
            return names;
        }
        names + &self.directory.in_region(is_standby)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::directory::health::NodeView;

    const VALUE: SettingDigest = SettingDigest { scope: SettingScope::Edges, digest: 1, key_id: 0 };

    fn edge(name: &str, settings: &[(&str, SettingDigest)]) -> Surveyed {
        let settings = settings.iter().map(|(name, setting)| (String::from(*name), *setting)).collect();
        let facts =
            [Fact::Configured { configured: Configured { settings, ..Configured::default() } }].into();
        let view = NodeView { edge: EdgeState::Ready, facts, ..NodeView::default() };
        Surveyed::new(name, None, Presence::Up(NodeView::decode(&view.encode()).unwrap()))
    }

    fn texts(nodes: &[Surveyed]) -> Vec<String> {
        findings(&Directory::default(), nodes).into_iter().map(|finding| finding.text).collect()
    }

    #[test]
    fn a_node_of_an_older_release_is_not_compared() {
        let view = NodeView { edge: EdgeState::Ready, ..NodeView::default() };
        let older = Surveyed::new("b", None, Presence::Up(view));
        assert!(texts(&[edge("a", &[("x", VALUE)]), older]).is_empty());
    }

    #[test]
    fn secrets_are_compared_only_under_the_same_key() {
        let node = |name, digest, key_id| edge(name, &[("x", SettingDigest { digest, key_id, ..VALUE })]);
        assert!(texts(&[node("a", 1, 7), node("b", 2, 8)]).is_empty());
        assert_eq!(texts(&[node("a", 1, 7), node("b", 2, 7)]), ["x has one value on a, and another on b"]);
    }

    #[test]
    fn a_missing_table_is_reported_without_its_settings() {
        let nodes = [edge("a", &[("t", VALUE), ("t.x", VALUE)]), edge("b", &[])];
        assert_eq!(texts(&nodes), ["t is set on a, but is not set on b"]);
    }

    #[test]
    fn differences_beyond_the_limit_are_counted() {
        let names = Vec::from_iter((0..40).map(|number| format!("x{number}")));
        let settings = Vec::from_iter(names.iter().map(|name| (name.as_str(), VALUE)));
        let found = texts(&[edge("a", &settings), edge("b", &[])]);
        assert_eq!(found[DIFFERENCES_MAX..], ["40 settings differ in all"]);
    }
}

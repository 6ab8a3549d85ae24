//! What the loss of each kind of directory change means, and the steps that follow from a lost copy of the log.
//!
//! Invariant: a key that either history has withdrawn is not trusted once the steps are done, and no step lists it again (I97).
//! The match has no wildcard, so a new kind of change does not compile until it is listed here.

use alloc::format;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;

use super::{Order, Step, Verdict};
use crate::directory::{
    Change, Directory, DirectoryLog, NodeEntry, NodeId, NodeState, Observed, PeerEntry, RegionChange,
    Request, SplitChange,
};
use crate::types::TenantId;

type Key = [u8; 32];

#[derive(Debug, PartialEq, Eq)]
enum Loss {
    /// It may have taken access away, so this entry of both directories is compared.
    Repeat(Topic),
    Report(String),
    /// The cluster does it again by itself, or the fork has replaced it.
    Nothing,
}

#[derive(Debug, PartialEq, Eq)]
enum Topic {
    Tenant(TenantId),
    Node(NodeId),
    Peer(String),
}

fn loss_of(change: Change) -> Loss {
    use Loss::{Nothing, Repeat, Report};

    match change {
        Change::SetTenant { keys, .. } if keys.is_copy => Nothing,
        Change::SetTenant { id, .. } => Repeat(Topic::Tenant(id)),
        Change::SetNode { node } => Repeat(Topic::Node(node.id)),
        Change::SetNodeState { node, .. } => Repeat(Topic::Node(node)),
        Change::SetPeer { peer } => Repeat(Topic::Peer(peer.name)),
        Change::RemovePeer { name, .. } => Repeat(Topic::Peer(name)),
        Change::AddShards { shards } => Report(format!("new shards ({})", shards.len())),
        Change::RemoveShard { shard } => Report(format!("the removal of shard {}", shard.0)),
        Change::AddTenant { id, name, .. } => Report(format!("the new tenant {name} with the id {}", id.0)),
        Change::Configure { .. } => Report("the balancer's settings".into()),
        Change::Recover { recovery } | Change::RecoverWithTail { recovery, .. } => {
            Report(format!("a recovery of shard {}", recovery.plan.fork.shard.0))
        }
        Change::Region { change } => match change {
            RegionChange::Add { name, .. } => Report(format!("new nodes of the region {name}")),
            RegionChange::Remove => Report("the removal of the standby region".into()),
            RegionChange::Switch => Report("a switch of the regions".into()),
            RegionChange::Promote { name, .. } => Report(format!("a promotion of the region {name}")),
            RegionChange::Rejoin => Report("a rejoin".into()),
            RegionChange::Mirror { .. }
            | RegionChange::BeginHandover { .. }
            | RegionChange::EndHandover { .. } => Nothing,
        },
        Change::Split { change } => match change {
            SplitChange::Begin { tenant, from, .. } => {
                Report(format!("a split of tenant {} on shard {}", tenant.0, from.0))
            }
            SplitChange::Fence { .. }
            | SplitChange::Decide { .. }
            | SplitChange::Switch
            | SplitChange::Cancel { .. }
            | SplitChange::End => Nothing,
        },
        Change::Found { .. }
        | Change::Restore { .. }
        | Change::Complete
        | Change::TenantReady { .. }
        | Change::Move { .. }
        | Change::Drop { .. }
        | Change::CancelMove { .. }
        | Change::Extend
        | Change::Upgrade { .. }
        | Change::NoteKey { .. }
        | Change::Begun { .. }
        | Change::Established { .. }
        | Change::Compact { .. }
        | Change::Snapshot { .. } => Nothing,
    }
}

/// Stands in for changes that have been compacted: every entry may have been changed.
fn all_topics(directory: &Directory) -> Vec<Loss> {
    let tenants =
        directory.roster.tenants.iter().filter(|(_, keys)| !keys.is_copy).map(|(id, _)| Topic::Tenant(*id));
    let nodes = directory.nodes.keys().copied().map(Topic::Node);
    let peers =
        directory.roster.known.iter().filter(|it| it.node.is_none()).map(|it| Topic::Peer(it.name.clone()));
    tenants.chain(nodes).chain(peers).map(Loss::Repeat).collect()
}

/// The meanings of a log's changes after a version.
fn losses_after(log: &DirectoryLog, version: u64) -> Vec<Loss> {
    let all = match log.changes_after(version) {
        Some(changes) => changes.into_iter().map(loss_of).collect(),
        None => all_topics(log.directory()),
    };

    let mut losses = Vec::new();
    for loss in all {
        if !losses.contains(&loss) {
            losses.push(loss);
        }
    }
    losses
}

/// The steps for what `lost` has beyond its last version in common with `current`. The caller signs with `own_key`.
#[must_use]
pub fn plan_directory(lost: &DirectoryLog, current: &DirectoryLog, own_key: Option<Key>) -> Vec<Step> {
    let Some(shared) = current.directory().last_shared_with(lost.directory()) else { return Vec::new() };
    plan_after(shared, lost, current, own_key)
}

/// Whether the histories have given an id to different tenants after the version `shared`. A lost tenant that was created
/// again with its id and its name is the same.
pub(super) fn is_other_tenant(lost: &Directory, current: &Directory, shared: u64, id: TenantId) -> bool {
    lost.tenant(id)
        .zip(current.tenant(id))
        .is_some_and(|(old, new)| new.since > shared && old.name != new.name)
}

fn plan_after(shared: u64, lost: &DirectoryLog, current: &DirectoryLog, own_key: Option<Key>) -> Vec<Step> {
    let newer = losses_after(current, shared);
    let step = |loss: Loss| {
        let is_set_since = newer.contains(&loss);
        let pair = Pair { lost: lost.directory(), current: current.directory(), is_set_since, own_key };
        match loss {
            Loss::Repeat(Topic::Tenant(id)) if is_other_tenant(pair.lost, pair.current, shared, id) => {
                pair.other_tenant(id)
            }
            Loss::Repeat(Topic::Tenant(id)) => pair.tenant(id),
            Loss::Repeat(Topic::Node(id)) => pair.node(id),
            Loss::Repeat(Topic::Peer(name)) => Some(pair.peer(name)),
            Loss::Report(what) => Some(Step { what, verdict: Verdict::Report }),
            Loss::Nothing => None,
        }
    };
    losses_after(lost, shared).into_iter().filter_map(step).collect()
}

/// Gives the directory of a backup the tenants' keys of a later copy, before a cluster is restored from it. That cluster has
/// new nodes and operators, so their changes do not matter. Returns the steps, which are done.
pub fn amend_backup(backup: &mut DirectoryLog, later: &DirectoryLog) -> Vec<Step> {
    if !later.directory().supersedes(backup.directory()) {
        return Vec::new();
    }

    let shared = later.directory().last_shared_with(backup.directory()).unwrap_or(backup.directory().version);
    let mut steps = plan_after(shared, later, backup, None);
    steps.retain(|step| {
        let Verdict::Repeat { orders, .. } = &step.verdict else { return true };
        let [Order::Directory(request @ Request::SetTenant { .. })] = &orders[..] else { return false };
        if let Ok(Some(change)) = request.resolve(backup.directory(), &Observed::default()) {
            backup.append(backup.directory().version + 1, &change.encode());
        }
        true
    });
    steps
}

fn repeat(requests: Vec<Request>) -> Verdict {
    Verdict::Repeat { orders: requests.into_iter().map(Order::Directory).collect(), note: "" }
}

/// Both directories, for the comparison of one entry.
struct Pair<'a> {
    lost: &'a Directory,
    current: &'a Directory,
    /// The current log may have changed the entry too.
    is_set_since: bool,
    own_key: Option<Key>,
}

impl Pair<'_> {
    fn tenant(&self, id: TenantId) -> Option<Step> {
        let wanted = self.lost.roster.tenants.get(&id)?;
        let held = self.current.roster.tenants.get(&id).cloned().unwrap_or_default();
        let is_withdrawn =
            |directory: &Directory, key: &Key| directory.roster.withdrawn_digests.contains(&(id, *key));
        let has_leak = held.digests.iter().any(|key| is_withdrawn(self.lost, key));
        let has_newer_keys =
            held.digests.iter().any(|key| !wanted.digests.contains(key) && !is_withdrawn(self.lost, key))
                || wanted.digests.iter().any(|key| is_withdrawn(self.current, key));

        let verdict = match self.current.tenant(id) {
            None => Verdict::Report,
            _ if held == *wanted => Verdict::InForce,
            _ if self.is_set_since && !has_leak => Verdict::SET_SINCE,
            _ if self.is_set_since && has_newer_keys => Verdict::Waits(
                "they have been set since, with a key that was withdrawn: remove that key with `tigerctl tenant update`".into(),
            ),
            Some(tenant) => repeat(vec![Request::SetTenant { id, name: tenant.name.clone(), keys: wanted.clone() }]),
        };
        Some(Step { what: format!("keys of tenant {}", self.lost.tenant(id)?.name), verdict })
    }

    /// The step for the keys of a lost tenant whose id another tenant has now.
    fn other_tenant(&self, id: TenantId) -> Option<Step> {
        let mut held = self.current.roster.tenants.get(&id).into_iter().flat_map(|it| &it.digests);
        let verdict = if held.any(|key| self.lost.roster.withdrawn_digests.contains(&(id, *key))) {
            Verdict::Waits(
                "another tenant has its id, and a key that was withdrawn: remove that key with `tigerctl tenant update`".into(),
            )
        } else {
            Verdict::OTHER_TENANT
        };
        Some(Step { what: format!("keys of tenant {}", self.lost.tenant(id)?.name), verdict })
    }

    /// The keys of a name that only the lost history has withdrawn.
    fn leaked(&self, name: &str) -> Vec<Key> {
        let keys = self.lost.roster.known.iter().filter(|it| it.name == name).map(|it| it.key);
        keys.filter(|key| {
            self.lost.roster.withdrawn.contains(key) && !self.current.roster.withdrawn.contains(key)
        })
        .collect()
    }

    /// The keys of both lists that neither history has withdrawn.
    fn merged(&self, held: &[Key], wanted: &[Key]) -> Vec<Key> {
        let all = held.iter().chain(wanted.iter().filter(|key| !held.contains(key)));
        let is_valid =
            |key: &Key| [self.lost, self.current].iter().all(|it| !it.roster.withdrawn.contains(key));
        all.copied().filter(is_valid).collect()
    }

    fn node(&self, id: NodeId) -> Option<Step> {
        let wanted = self.lost.nodes.get(&id)?;
        let Some(held) = self.current.nodes.get(&id).filter(|it| it.name == wanted.name) else {
            return Some(Step { what: format!("the new node {}", wanted.name), verdict: Verdict::Report });
        };

        let keys = self.merged(&held.keys, &wanted.keys);
        let has_leak = held.keys.iter().any(|key| !keys.contains(key));
        // The old region may have given up the very nodes that serve now.
        let was_cut_off =
            self.current.standby().is_some_and(|it| it.lost.is_some()) && !self.current.is_lost(id);
        let verdict = match wanted.state {
            _ if held == wanted || held.state != NodeState::Active => Verdict::InForce,
            _ if self.is_set_since && !has_leak => Verdict::SET_SINCE,
            NodeState::Removed if !was_cut_off => repeat(vec![Request::RetireNode(id)]),
            _ if keys != held.keys => repeat(vec![Request::AddNode(NodeEntry { keys, ..held.clone() })]),
            _ => Verdict::Report,
        };

        let what = if wanted.state == NodeState::Active { "keys and address" } else { "removal" };
        Some(Step { what: format!("{what} of node {}", wanted.name), verdict })
    }

    fn peer(&self, name: String) -> Step {
        let wanted = self.lost.roster.peers.get(&name);
        let held = self.current.roster.peers.get(&name);
        let what = format!("{} of {name}", if wanted.is_some() { "keys and role" } else { "removal" });

        // A key that only configurations list is trusted too, until the directory withdraws it.
        let mut leaked = self.leaked(&name);
        leaked.retain(|key| self.current.roster.known.iter().any(|it| it.key == *key));
        let is_known = self.current.roster.known.iter().any(|it| it.name == name);
        let keys = self.merged(held.map_or(&[], |it| &it.keys), wanted.map_or(&[], |it| &it.keys));

        let verdict = match if self.is_set_since { held.or(wanted) } else { wanted } {
            _ if leaked.is_empty() && held == wanted => Verdict::InForce,
            // The later change may have concerned only its keys.
            _ if self.is_set_since && held.is_some_and(|it| wanted.is_none_or(|lost| lost.role != it.role)) => Verdict::Waits(
                "its entry has changed since: repeat this with `tigerctl node add` or `node remove`, or skip it".into(),
            ),
            _ if leaked.is_empty() && self.is_set_since => Verdict::SET_SINCE,
            _ if !is_known => Verdict::Report,
            _ if self.own_key.is_some_and(|own| leaked.contains(&own)) => Verdict::Waits(format!(
                "it withdraws the key of this command: run `tigerctl node rotate-key {name}`, or use another operator"
            )),
            Some(entry) if !keys.is_empty() => {
                // The directory withdraws only keys that it has listed.
                let lists = [[&leaked[..], &keys].concat(), keys];
                repeat(Vec::from(lists.map(|keys| Request::SetPeer(PeerEntry { keys, ..entry.clone() }))))
            }
            _ => repeat(vec![Request::RemovePeer { name, keys: leaked }]),
        };
        Step { what, verdict }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::directory::{TenantEntry, TenantKeys};

    const TENANT: TenantId = TenantId(1);

    /// A directory in which the tenant has had these sets of keys.
    fn with_keys(sets: &[&[u8]]) -> Directory {
        let mut directory = Directory::default();
        directory.version += 1;
        directory.tenants.push(TenantEntry {
            id: TENANT,
            name: "acme".into(),
            shards: Vec::new(),
            is_dedicated: false,
            since: 1,
            is_ready: true,
        });
        for set in sets {
            let keys =
                TenantKeys { digests: set.iter().map(|it| [*it; 32]).collect(), ..TenantKeys::default() };
            directory.apply(&Change::SetTenant { id: TENANT, name: "acme".into(), keys }).unwrap();
        }
        directory
    }

    fn verdict(current: &[&[u8]]) -> Verdict {
        let lost = &with_keys(&[&[1], &[2]]);
        let pair =
            Pair { lost, current: &with_keys(current), is_set_since: current.len() > 1, own_key: None };
        pair.tenant(TENANT).unwrap().verdict
    }

    #[test]
    fn an_operators_lost_demotion_or_removal_stays_due_after_a_change_of_keys() {
        let admin =
            PeerEntry { name: "dee".into(), keys: vec![[1; 32]], is_operator: true, ..PeerEntry::default() };
        let after = |change: Change| {
            let mut directory = with_keys(&[]);
            directory.apply(&Change::SetPeer { peer: admin.clone() }).unwrap();
            directory.apply(&change).unwrap();
            directory
        };
        let current = after(Change::SetPeer { peer: PeerEntry { keys: vec![[2; 32]], ..admin.clone() } });

        let viewer = PeerEntry { role: Some(("viewer".into(), Vec::new())), ..admin.clone() };
        for change in
            [Change::SetPeer { peer: viewer }, Change::RemovePeer { name: "dee".into(), keys: Vec::new() }]
        {
            let pair = Pair { lost: &after(change), current: &current, is_set_since: true, own_key: None };
            assert!(matches!(pair.peer("dee".into()).verdict, Verdict::Waits(_)));
        }
    }

    #[test]
    fn a_lost_withdrawal_is_repeated_unless_the_keys_have_been_set_since() {
        assert!(matches!(verdict(&[&[1]]), Verdict::Repeat { .. }));
        assert_eq!(verdict(&[&[1], &[2]]), Verdict::InForce);
        assert_eq!(verdict(&[&[1], &[3]]), Verdict::SET_SINCE);
        assert!(matches!(verdict(&[&[1], &[1, 3]]), Verdict::Waits(_)));
        assert!(matches!(verdict(&[&[1], &[1, 2], &[1]]), Verdict::Waits(_)));
    }
}

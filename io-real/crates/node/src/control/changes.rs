//! The actions that change the directory. Only the coordinator takes them.
//!
//! Invariant: an action names the state that it wants, so one that is repeated after a lost reply changes nothing.

use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::Value;
use tigerchat_core::directory::agent::{Agent, Outcome, Proposal};
use tigerchat_core::directory::commands::split;
use tigerchat_core::directory::{
    self, Directory, NodeEntry, NodeId, NodeState, RegionRequest, Request, Settings, SplitPart,
};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::types::{ClusterId, ShardId, TenantId};
use tigerchat_runtime::crypto::entropy;
use tigerchat_runtime::crypto::signing::PublicKey;

use super::directory::not_coordinating;
use super::protocol::Refusal;
use super::{Control, roster};
use crate::audit::statement::{Action, SignedStatement};
use crate::config::Config;
use crate::config::nodes::is_reachable;
use crate::config::settings::{Kind, is_node_name};

/// How long one request waits for its change. The command asks again after that.
const DECIDED_WITHIN: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(10);

impl From<directory::Refusal> for Refusal {
    fn from(refusal: directory::Refusal) -> Self {
        Self::new(refusal.code, refusal.cause)
    }
}

pub(super) fn invalid(cause: impl std::fmt::Display) -> Refusal {
    Refusal::new(ErrorCode::PlacementInvalid, cause)
}

fn is_temporary(refusal: &Refusal) -> bool {
    refusal.code == ErrorCode::DirectoryUnavailable.code()
}

impl Control {
    /// Returns whether the directory was changed.
    pub(super) fn change_directory(&self, signed: &SignedStatement) -> Result<Value, Refusal> {
        // The command retries a temporary refusal several times a second, and nothing has happened then.
        let refuse = |refusal| if is_temporary(&refusal) { refusal } else { self.refuse(signed, refusal) };
        let (action, current) = (signed.statement.action.clone(), self.current());
        let directory = self.directory()?.unwrap_or_default();
        let prepared = roster::request(&signed.statement, &current.config, &directory).map_err(refuse)?;
        let given = prepared.clone();
        self.with_agent(move |agent| check(agent, &action, given, &current.config)).map_err(refuse)?;
        self.record(signed)?;
        let (end, mut proposal) = (Instant::now() + DECIDED_WITHIN, None::<Proposal>);
        while Instant::now() < end {
            if let Some(pending) = proposal.clone() {
                match self.with_agent(move |agent| Ok(agent.outcome(&pending)))? {
                    Outcome::Committed => return Ok(Value::Bool(true)),
                    Outcome::Superseded => proposal = None,
                    Outcome::Pending => {}
                }
            } else {
                let (action, given) = (signed.statement.action.clone(), prepared.clone());
                match self.with_agent(move |agent| propose(agent, &action, given)) {
                    Ok(None) => return Ok(Value::Bool(false)),
                    Ok(new) => proposal = new,
                    Err(refusal) if is_temporary(&refusal) => {}
                    Err(refusal) => return Err(refuse(refusal)),
                }
            }
            sleep(POLL);
        }
        Err(Refusal::new(
            ErrorCode::DirectoryUnavailable,
            "the change is not decided yet, and may still take effect",
        ))
    }

    pub(super) fn await_upgrade(&self) -> Result<Value, Refusal> {
        self.with_agent(|agent| Ok(agent.require_extended()?)).map(|()| Value::Bool(false))
    }

    pub(super) fn with_agent<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut Agent) -> Result<T, Refusal> + Send + 'static,
    ) -> Result<T, Refusal> {
        self.on_loop(|turn| turn.agent().ok_or_else(not_coordinating).and_then(job))?
    }
}

/// Finds what can be refused before the action is recorded as accepted.
fn check(agent: &Agent, action: &Action, given: Option<Request>, config: &Config) -> Result<(), Refusal> {
    if !agent.coordinates() {
        return Err(not_coordinating());
    }
    if *action == Action::CreateDirectory {
        return Ok(());
    }
    if !agent.directory().exists() {
        return Err(Refusal::new(
            ErrorCode::NoDirectory,
            "the cluster has no directory: run `tigerctl shard add`",
        ));
    }
    let Some(request) = request(agent, action, given)? else { return Ok(()) };
    // The directory may not list all operators and edges.
    let added = match &request {
        Request::AddNode(new) => std::slice::from_ref(new),
        Request::Region { request: RegionRequest::Add { nodes, .. }, .. } => nodes,
        _ => &[],
    };
    for new in added {
        let has_key = |key: &PublicKey| new.keys.contains(&key.to_bytes());
        let mut others = config.nodes.iter().filter(|node| node.replica.is_none());
        if let Some(other) = others.find(|node| node.name == new.name || node.keys.iter().any(has_key)) {
            return Err(invalid(format!("{} has the same name or key, and hosts no replicas", other.name)));
        }
    }
    Ok(request.resolve(agent.directory(), &agent.observed()).map(drop)?)
}

fn propose(agent: &mut Agent, action: &Action, given: Option<Request>) -> Result<Option<Proposal>, Refusal> {
    if *action == Action::CreateDirectory {
        return Ok(agent.found()?);
    }
    request(agent, action, given)?.map_or(Ok(None), |request| Ok(agent.request(&request)?))
}

/// `None` if it has been done. `given` is what [`roster::request`] has made of the action.
fn request(agent: &Agent, action: &Action, given: Option<Request>) -> Result<Option<Request>, Refusal> {
    if given.is_some() {
        agent.require_extended()?;
        return Ok(given);
    }
    let directory = agent.directory();
    let (highest, of_region) = (directory.highest_shard.0, |name, request| Request::Region { name, request });
    Ok(Some(match action.clone() {
        Action::ShardAdd { after, count } => match after.saturating_add(count).checked_sub(highest) {
            _ if after > highest => return Err(not_coordinating()),
            None | Some(0) => return Ok(None),
            Some(count) => Request::AddShards { count, sizes: agent.config().sizes.clone() },
        },
        Action::ShardRemove { shard }
            if shard <= highest && !directory.shards.contains_key(&ShardId(shard)) =>
        {
            return Ok(None);
        }
        Action::Recover { order, .. } => Request::Recover(order.recovery(directory)?),
        Action::ShardRemove { shard } => Request::RemoveShard(ShardId(shard)),
        Action::TenantCreate { tenant, name, shards, dedicated } => {
            let id = check_tenant(directory, tenant, &name)?;
            Request::CreateTenant { id, name, shards: shards as usize, is_dedicated: dedicated }
        }
        Action::TenantSplit { after, .. } if !split::is_due(directory, ShardId(after))? => return Ok(None),
        Action::TenantSplit { tenant, shard, bucket, all, dedicated, .. } => {
            let part = if all { SplitPart::All(ShardId(shard)) } else { SplitPart::Half(ShardId(shard)) };
            Request::Split {
                tenant: TenantId(tenant),
                part: bucket.map_or(part, SplitPart::Bucket),
                is_dedicated: dedicated,
            }
        }
        Action::TenantSplitCancel { tenant } => Request::CancelSplit(TenantId(tenant)),
        action @ Action::NodeAdd { .. } => Request::AddNode(entry_of(action)?),
        Action::RegionAdd { region, active, nodes } => {
            agent.require_extended()?;
            check_name(&region, "a region's name").and(check_name(&active, "a region's name"))?;
            let nodes = nodes.into_iter().map(entry_of).collect::<Result<_, _>>()?;
            of_region(region, RegionRequest::Add { active, nodes })
        }
        Action::RegionRemove { region } => of_region(region, RegionRequest::Remove),
        Action::RegionSwitch { region } => of_region(region, RegionRequest::Switch),
        Action::RegionPromote { region } => {
            of_region(region, RegionRequest::Promote(ClusterId(u128::from_le_bytes(entropy()))))
        }
        Action::RegionRejoin { region } => of_region(region, RegionRequest::Rejoin),
        Action::NodeRemove { node } => match directory.node_named(&node) {
            Some(entry) => Request::RetireNode(entry.id),
            None if directory.nodes.values().any(|removed| removed.name == node) => return Ok(None),
            None => return Err(invalid(format!("the directory has no node {node:?}"))),
        },
        Action::Rebalance { paused, prefer_zone, replace_after_ms, step_pause_ms } => {
            prefer_zone.as_deref().map_or(Ok(()), |zone| check_zone(directory, zone))?;
            let old = directory.settings.clone();
            Request::Configure(Settings {
                is_paused: paused.unwrap_or(old.is_paused),
                preferred_zone: prefer_zone.unwrap_or(old.preferred_zone),
                replace_after: replace_after_ms.map_or(old.replace_after, Duration::from_millis),
                step_pause: step_pause_ms.map_or(old.step_pause, Duration::from_millis),
            })
        }
        _ => return Err(Refusal::failed("expected an action on the directory")),
    }))
}

fn check_tenant(directory: &Directory, tenant: u32, name: &str) -> Result<TenantId, Refusal> {
    check_name(name, "a tenant's name")?;
    let id = TenantId(tenant);
    // A tenant that no configuration named when the directory was created has its id as its name.
    let clashes = |other: &&directory::TenantEntry| {
        (other.name == name) != (other.id == id) && other.name != other.id.0.to_string()
    };
    if let Some(other) = directory.tenants.iter().find(clashes) {
        return Err(invalid(format!("tenant {} exists with the id {}", other.name, other.id.0)));
    }
    Ok(id)
}

pub(super) fn check_name(name: &str, what: &str) -> Result<(), Refusal> {
    is_node_name(name).then_some(()).ok_or_else(|| invalid(format!("expected {what} of {}", Kind::NodeName)))
}

/// Every node takes these fields as if they were in its configuration, so they must pass the same checks.
fn entry_of(action: Action) -> Result<NodeEntry, Refusal> {
    let Action::NodeAdd { node: name, id, zone, address, keys, edge: has_edge } = action else {
        return Err(invalid("expected a node"));
    };
    let key = |key: &String| key.parse().map(PublicKey::to_bytes).map_err(invalid);
    let keys = keys.iter().map(key).collect::<Result<_, _>>()?;
    let node = NodeEntry { id: NodeId(id), name, zone, address, keys, has_edge, state: NodeState::Active };
    check_name(&node.name, "a node's name")?;
    if !node.zone.is_empty() {
        check_name(&node.zone, "a zone")?;
    }
    if node.keys.is_empty() || !node.address.parse().is_ok_and(|address| is_reachable(&address)) {
        return Err(invalid("expected a key, and an address that other nodes can reach"));
    }
    Ok(node)
}

fn check_zone(directory: &Directory, zone: &str) -> Result<(), Refusal> {
    let mut nodes = directory.nodes.values().filter(|node| node.state == NodeState::Active);
    if zone.is_empty() || nodes.any(|node| node.zone == zone) {
        return Ok(());
    }
    Err(invalid(format!("no node is in the zone {zone:?}: `tigerctl shards` lists the zones")))
}

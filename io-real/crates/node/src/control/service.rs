//! The connections of the control service, and the requests that are not actions.

use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use data_encoding::BASE64;
use litemap::LiteMap;
use serde_json::{Value, json};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::link::Peer;
use tigerchat_core::types::ShardId;
use tigerchat_core::wire::frame::Frame;
use tigerchat_runtime::crypto::signing::PublicKey;
use tigerchat_runtime::net::control::{Channel, Supervisor};
use tigerchat_runtime::net::error::LinkError;
use tigerchat_runtime::object;
use tigerchat_runtime::thread;

use super::protocol::{NodeStatus, Refusal, Reply, Request};
use super::{Control, locked};
use crate::audit::files::{self, FileName};
use crate::audit::line::{Head, WITNESS};
use crate::config::nodes::Node;

/// Open connections of one node or operator. A node may keep as many more. Only listed keys get this far, so the total is
/// bounded too.
const CONNECTIONS_MAX: usize = 16;
/// A connection is closed if it sends no request, or takes no reply, for this long.
const IDLE: Duration = Duration::from_secs(10);
/// A kept connection may be idle for this long for each node, because a caller asks the nodes in turn.
const KEPT_IDLE_PER_NODE: Duration = Duration::from_secs(10);
/// Bytes of an audit file in one reply.
const CHUNK: u64 = 256 * 1024;

impl Supervisor for Control {
    fn admits(&self, peer: &Peer, frame: &Frame) -> bool {
        locked(&self.permits).admits(peer, frame, Instant::now())
    }

    fn accept(self: Arc<Self>, channel: Channel, key: PublicKey) {
        let Some(mut slot) = self.owner(&key).and_then(|owner| Slot::take(&self, owner.name)) else { return };
        let _ = thread::spawn_named("control", move || {
            let Err(error) = self.serve(channel, &key, &mut slot);
            tracing::debug!(node = slot.owner, "control connection ended: {error}");
        });
    }

    fn peer_refused(&self, code: ErrorCode, error: &LinkError, address: SocketAddr, node: Option<&str>) {
        let (error, cause) = (code.entry().name, error.to_string());
        self.audit.note(
            "peer_refused",
            object!({"error": error, "cause": cause, "address": address, "node": node}),
        );
    }
}

/// One of the connections that a key's owner may have open.
struct Slot {
    control: Arc<Control>,
    owner: String,
    is_kept: bool,
}

impl Slot {
    fn take(control: &Arc<Control>, owner: String) -> Option<Self> {
        count_in(&control.connections, &owner).then(|| Self {
            control: Arc::clone(control),
            owner,
            is_kept: false,
        })
    }

    /// Makes it one of the kept connections. Returns whether there was space.
    fn keep(&mut self) -> bool {
        if !self.is_kept && count_in(&self.control.kept_connections, &self.owner) {
            self.count_out();
            self.is_kept = true;
        }
        self.is_kept
    }

    fn count_out(&self) {
        let counts = if self.is_kept { &self.control.kept_connections } else { &self.control.connections };
        locked(counts).entry(self.owner.clone()).and_modify(|open| *open -= 1);
    }

    fn idle_max(&self) -> Duration {
        if self.is_kept {
            KEPT_IDLE_PER_NODE * self.control.current().config.nodes.len() as u32
        } else {
            IDLE
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.count_out();
    }
}

/// Counts one more connection, unless the owner is at its limit.
fn count_in(counts: &Mutex<LiteMap<String, usize>>, owner: &str) -> bool {
    let mut counts = locked(counts);
    let open = counts.entry(owner.into()).or_default();
    let has_space = *open < CONNECTIONS_MAX;
    *open += usize::from(has_space);
    has_space
}

/// Checks that the role of `caller` lists one of the commands.
pub(super) fn authorize(caller: &Node, commands: &[&str]) -> Result<(), Refusal> {
    let cause = match &caller.role {
        _ if !caller.operator => format!("{} is not an operator", caller.name),
        Some(role) if !commands.iter().any(|command| role.commands.contains(command)) => {
            format!(
                "operator {} has the role {}, which does not allow `{}`",
                caller.name, role.name, commands[0]
            )
        }
        _ => return Ok(()),
    };
    Err(Refusal::new(ErrorCode::CommandForbidden, cause))
}

impl Control {
    pub(super) fn owner(&self, key: &PublicKey) -> Option<Node> {
        self.current().config.nodes.iter().find(|node| node.keys.contains(key)).cloned()
    }

    fn serve(
        &self,
        mut channel: Channel,
        key: &PublicKey,
        slot: &mut Slot,
    ) -> Result<std::convert::Infallible, LinkError> {
        locked(&self.report).host.control_connections += 1;

        let mut upload = None;
        loop {
            let request = channel.receive::<Value>(Instant::now() + slot.idle_max())?;
            locked(&self.report).host.control_requests += 1;

            // A reload may have removed the key.
            let caller = self.owner(key).ok_or(LinkError::Revoked)?;
            let mut progress = |value| channel.send(&Reply::Progress(value), Instant::now() + IDLE).is_ok();
            let result = match serde_json::from_value(request) {
                Ok(Request::KeepOpen) if caller.replica.is_some() || caller.edge => Ok(slot.keep().into()),
                Ok(request) => self.answer_with(&mut upload, request, (&caller, key), &mut progress),
                Err(error) => Err(Refusal::unknown_request(error)),
            };
            channel.send(&result.map_or_else(Reply::Refused, Reply::Done), Instant::now() + IDLE)?;
        }
    }

    pub(super) fn answer(
        &self,
        request: Request,
        caller: &Node,
        key: &PublicKey,
        progress: &mut dyn FnMut(Value) -> bool,
    ) -> Result<Value, Refusal> {
        let replica_ids = || json!(self.current().config.assigned);
        match request {
            Request::Status => Ok(json!(self.status()?)),
            Request::ReplicaIds => Ok(replica_ids()),
            Request::Witness(head) => self.witness(head, caller).map(|()| replica_ids()),
            Request::AuditFiles => authorize(caller, &["audit"]).and_then(|()| self.audit_files()),
            Request::AuditRead { file, offset } => {
                authorize(caller, &["audit"]).and_then(|()| self.audit_read(&file, offset))
            }
            Request::Copies(request) => self.answer_copies(request, caller),
            Request::Directory { from, release } => self.send_log(from, caller, release, progress),
            Request::Observed => self.send_observed(progress),
            Request::BackedUp { name } => {
                caller.replica.map_or_else(|| authorize(caller, &["backup"]), |_| Ok(()))?;
                Ok(json!(self.backed_up(&name)?))
            }
            Request::Upload(_) => Err(Refusal::failed("no upload has begun on this connection")),
            Request::Configuration => self.describe_in_force(),
            Request::ComparisonKey => self.answer_comparison_key(caller),
            Request::Recoveries => Ok(json!(self.recoveries)),
            Request::Survivors { shard } => {
                authorize(caller, &["recover"]).and_then(|()| self.survivors(ShardId(shard), progress))
            }
            Request::StoredShards => authorize(caller, &["recover"]).map(|()| self.stored_shards()),
            Request::Witnesses => authorize(caller, &["recover", "node-remove", "region"])
                .and_then(|()| self.list_witnesses(progress)),
            Request::LostDirectory { name } => {
                authorize(caller, &["recover"]).map(|()| self.send_lost_directory(&name, progress))
            }
            Request::OfferDirectory { offset, piece } => {
                authorize(caller, &["recover"]).and_then(|()| self.take_offer(offset, &piece))
            }
            Request::KeepOpen => Ok(false.into()),
            Request::Act(signed) => self.act(signed, caller, key, progress),
        }
    }

    pub(super) fn status(&self) -> Result<NodeStatus, Refusal> {
        // Read first: the intention ends only after the drain has begun on the loop.
        let intends_drain = self.intends_drain.load(Ordering::SeqCst);
        let (status, agent) = self.on_loop(|turn| {
            (turn.status(), turn.agent().map(|agent| (agent.report().encode(), agent.coordinates())))
        })?;
        let own = locked(&self.report).own.clone();
        let mut view = own.and_then(|own| own.node.view().cloned());
        if let Some(view) = &mut view {
            // It is added here, because the event loop copies its facts ten times a second.
            view.facts.extend(locked(&self.comparison).fact());
        }
        Ok(NodeStatus {
            health: view.map(|view| BASE64.encode(&view.encode())),
            draining: status.draining || intends_drain,
            audit_problem: self.audit.state().problem.map(|problem| problem.to_string()),
            configuration_problems: locked(&self.in_force).problems.clone(),
            replica_ids: self.current().config.assigned.clone(),
            coordinates: agent.as_ref().is_some_and(|(_, coordinates)| *coordinates),
            report: agent.map(|(report, _)| BASE64.encode(&report)),
            ..status
        })
    }

    fn witness(&self, head: Head, caller: &Node) -> Result<(), Refusal> {
        let is_own = head.node == caller.name && caller.keys.iter().any(|key| key.to_string() == head.key);
        let is_well_formed = (head.log.len(), head.hash.len()) == (16, 64);
        let is_node = caller.replica.is_some() || caller.edge;
        if !(is_own
            && is_node
            && is_well_formed
            && head.is_signed(&self.current().config.cluster.to_string()))
        {
            return Err(Refusal::failed("expected the calling node's own signed head"));
        }
        if locked(&self.witnessed).get(&caller.name) != Some(&head) {
            let written = self.audit.commit(WITNESS, json!(head));
            written.map_err(|problem| Refusal::new(ErrorCode::AuditUnavailable, problem))?;
            locked(&self.witnessed).insert(caller.name.clone(), head);
        }
        Ok(())
    }

    fn audit_files(&self) -> Result<Value, Refusal> {
        let with_length =
            |name: FileName| Ok(json!([name.to_string(), name.path(&self.audit_folder).metadata()?.len()]));
        let listed: std::io::Result<Value> =
            files::list(&self.audit_folder).and_then(|names| names.into_iter().map(with_length).collect());
        listed.map_err(|error| Refusal::failed(format!("{}: {error}", self.audit_folder.display())))
    }

    fn audit_read(&self, file: &str, offset: u64) -> Result<Value, Refusal> {
        let name =
            FileName::parse(file).ok_or_else(|| Refusal::failed("expected the name of an audit file"))?;
        let mut bytes = Vec::new();
        let read = File::open(name.path(&self.audit_folder)).and_then(|mut file| {
            file.seek(SeekFrom::Start(offset))?;
            file.take(CHUNK).read_to_end(&mut bytes)
        });
        read.map_err(|error| Refusal::failed(format!("{name}: {error}")))?;
        // An unfinished line may still be cut off, so a copy must not get it.
        if (bytes.len() as u64) < CHUNK {
            bytes.truncate(bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1));
        }
        Ok(json!(BASE64.encode(&bytes)))
    }
}

//! What every replica's node keeps for the others: all operator actions, and all keys that the cluster has listed.
//!
//! Invariant: an action takes effect only after another node has flushed its line, or after none could. The line then
//! waits here and is sent again, and the operator is told.

use std::io::{self, Write as _};
use std::sync::{Arc, Mutex, Once};
use std::time::Duration;

use litemap::LiteMap;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tigerchat_core::errors::ErrorCode;
use tigerchat_runtime::net::error::LinkError;
use tigerchat_runtime::{channel, thread};

use super::client::Remote;
use super::protocol::{Refusal, Request};
use super::service::authorize;
use super::{Control, locked};
use crate::audit::actions::{ACTIONS_FILE, Actions, Cursor, PAGE, first_page};
use crate::audit::files::{self, FileName, each_line};
use crate::audit::line::{self, Body};
use crate::config::Config;
use crate::config::known_keys::KnownKeys;
use crate::config::nodes::Node;

/// Names the audit file at which the next start begins to look for actions.
const SCANNED_FILE: &str = "actions.scanned";
/// How long an action waits for its first copy.
const COPY_WITHIN: Duration = Duration::from_secs(2);
/// Copies in flight to one node. A node that hangs is left out, and fetches them later.
const IN_FLIGHT_MAX: usize = 4;
/// Bytes of lines that wait for a copy. Later ones are fetched from a replica, and found again at an edge's next start.
const UNCOPIED_MAX: usize = 16 << 20;

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CopyRequest {
    /// Asks the node to flush these lines of the sender's log.
    Keep(String),
    /// Gives a page of [`Actions`].
    Actions { after: Cursor, sum: u64 },
    /// Gives whether the node has actions that no other node has taken.
    Uncopied,
    /// Gives [`KnownKeys`].
    Keys,
}

#[derive(Debug)]
pub(super) struct Copies {
    pub(super) actions: Mutex<Actions>,
    keys: Mutex<KnownKeys>,
    uncopied: Mutex<Vec<u8>>,
    /// For each node, a handle that every copy in flight holds.
    in_flight: Mutex<LiteMap<String, Arc<()>>>,
}

impl Copies {
    pub(super) fn new(config: &Config) -> Self {
        let actions = Actions::new(config.state_folder().join(ACTIONS_FILE), config.cluster.to_string());
        Self {
            actions: actions.into(),
            keys: config.read_known_keys().into(),
            uncopied: Mutex::default(),
            in_flight: Mutex::default(),
        }
    }
}

fn unavailable(error: io::Error) -> Refusal {
    Refusal::new(ErrorCode::AuditUnavailable, format_args!("cannot use {ACTIONS_FILE}: {error}"))
}

impl Remote {
    /// Tells the operator, once in a command, that an action has no copy.
    pub(super) fn warn_if_uncopied(&mut self) {
        static WARNING: Once = Once::new();
        if !WARNING.is_completed() && self.ask(&Request::Copies(CopyRequest::Uncopied)).unwrap_or(false) {
            let cause = "no other node took a copy. It is copied when one can be reached";
            let text = format!("warning: the action is only in the audit log of node {}: {cause}", self.name);
            WARNING.call_once(|| drop(writeln!(io::stderr(), "{text}")));
        }
    }

    /// Adds the node's actions from `after` on to a file. A node of a release that keeps none has none to add.
    pub fn fetch_actions(&mut self, after: &mut Cursor, into: &Mutex<Actions>) -> Result<(), LinkError> {
        let local = |error| LinkError::Refused(unavailable(error).message);
        let unknown = format!("{} ", ErrorCode::Unsupported.code());
        loop {
            let (_, sum) = locked(into).summary().map_err(local)?;
            let request = Request::Copies(CopyRequest::Actions { after: *after, sum });
            let (lines, next): (String, Cursor) = match self.ask(&request) {
                Err(LinkError::Refused(message)) if message.starts_with(&unknown) => return Ok(()),
                page => page?,
            };
            locked(into).add(&lines).map_err(local)?;
            *after = next;
            if lines.is_empty() {
                return Ok(());
            }
        }
    }
}

impl Control {
    pub(super) fn answer_copies(&self, request: CopyRequest, caller: &Node) -> Result<Value, Refusal> {
        match request {
            CopyRequest::Keep(lines) => {
                let is_own = |line: &str| {
                    Body::parse(line.as_bytes()).is_some_and(|(body, _)| body.node == caller.name)
                };
                if !((caller.replica.is_some() || caller.edge) && lines.split_inclusive('\n').all(is_own)) {
                    return Err(Refusal::failed("expected lines of the calling node's own audit log"));
                }
                locked(&self.copies.actions).add(&lines).map(|()| Value::Null).map_err(unavailable)
            }
            CopyRequest::Actions { after, sum } => {
                caller.replica.map_or_else(|| authorize(caller, &["audit"]), |_| Ok(()))?;
                if !self.keeps_copies() {
                    return Ok(json!(("", after)));
                }
                Ok(json!(locked(&self.copies.actions).page(after, sum).map_err(unavailable)?))
            }
            CopyRequest::Uncopied => Ok(json!(!locked(&self.copies.uncopied).is_empty())),
            CopyRequest::Keys => Ok(json!(*locked(&self.copies.keys))),
        }
    }

    /// An edge's disk need not last.
    pub(super) fn keeps_copies(&self) -> bool {
        self.current().config.node.replica.is_some()
    }

    pub(super) fn update_keys(&self, change: &dyn Fn(&mut KnownKeys)) {
        let mut keys = locked(&self.copies.keys);
        let before = keys.clone();
        change(&mut keys);
        if *keys != before
            && self.keeps_copies()
            && let Err(error) = self.current().config.write_known_keys(&keys)
        {
            tracing::warn!(
                "cannot store the known keys, so the next start needs other nodes for them: {error}"
            );
        }
    }

    /// Writes an action's line to the log, and waits a bounded time for a copy on another node.
    pub(super) fn commit_action(&self, event: &'static str, data: Value) -> Result<(), Refusal> {
        let written = self.audit.commit(event, data);
        let lines = written.map_err(|problem| Refusal::new(ErrorCode::AuditUnavailable, problem))?;
        if self.keeps_copies()
            && let Err(error) = locked(&self.copies.actions).add(&lines)
        {
            tracing::warn!("{}", unavailable(error));
        }
        if !self.send_copies(&lines) {
            tracing::warn!(
                "no other node has taken a copy of an operator's action: it is sent again until one does"
            );
        }
        Ok(())
    }

    /// Sends the lines that wait, and these. Returns whether none is left.
    pub(super) fn send_copies(&self, lines: &str) -> bool {
        let mut uncopied = locked(&self.copies.uncopied);
        if uncopied.len() < UNCOPIED_MAX {
            uncopied.extend(lines.bytes());
        }
        while !uncopied.is_empty() {
            let len = first_page(&uncopied);
            if !self.send_page(&String::from_utf8_lossy(&uncopied[..len])) {
                return false;
            }
            uncopied.drain(..len);
        }
        true
    }

    /// Returns whether another node has flushed the lines, or the cluster has no other.
    fn send_page(&self, lines: &str) -> bool {
        let witnesses = self.witnesses();
        let (done, copied) = channel::unbounded();
        let is_alone = witnesses.is_empty();
        for mut witness in witnesses {
            let slot = Arc::clone(locked(&self.copies.in_flight).entry(witness.name.clone()).or_default());
            if Arc::strong_count(&slot) > IN_FLIGHT_MAX + 1 {
                continue;
            }
            let (done, request) = (done.clone(), Request::Copies(CopyRequest::Keep(lines.into())));
            let _ = thread::spawn_named("copy", move || {
                let _slot = slot;
                let _ = witness.ask::<()>(&request).map(|()| done.send(()));
            });
        }
        drop(done);
        is_alone || copied.recv_timeout(COPY_WITHIN).is_ok()
    }

    /// Takes up the actions and keys in the node's own log: an earlier release copied none, and a crash may have come between.
    pub(super) fn scan_own_log(&self) -> io::Result<()> {
        let config = &self.current().config;
        let scanned = std::fs::read_to_string(config.state_folder().join(SCANNED_FILE)).unwrap_or_default();
        let first = FileName::parse(scanned.trim());
        for name in files::list(&self.audit_folder)?.iter().filter(|name| Some(*name) >= first.as_ref()) {
            let mut lines = String::new();
            each_line(&name.path(&self.audit_folder), &mut |line| self.scan_line(line, config, &mut lines))?;
            if self.keeps_copies() {
                locked(&self.copies.actions).add(&lines)?;
                config.write_state(SCANNED_FILE, &name.to_string())?;
            } else {
                self.send_copies(&lines);
            }
        }
        Ok(())
    }

    fn scan_line(&self, line: &[u8], config: &Config, actions: &mut String) {
        let Some((body, head)) = Body::parse(line) else { return };
        let is_ours = || body.node == config.node.name && head.is_signed(&config.cluster.to_string());
        if line::is_action(&body.event) && line.len() <= PAGE && is_ours() {
            actions.push_str(&String::from_utf8_lossy(line));
        } else if body.event == "configuration" && is_ours() {
            self.update_keys(&|known| {
                for (name, node) in body.data["nodes"].as_object().into_iter().flatten() {
                    let keys = node["keys"].as_array().into_iter().flatten().filter_map(Value::as_str);
                    keys.for_each(|key| known.add(key.into(), name, !node["replica"].is_null()));
                }
            });
        }
    }
}

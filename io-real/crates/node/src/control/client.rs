//! Calls to the control service of other nodes, by operators and by nodes.

use std::sync::{Arc, Mutex, Once};
use std::time::{Duration, Instant};

use data_encoding::BASE64;
use litemap::LiteMap;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tigerchat_core::directory::DirectoryLog;
use tigerchat_core::link::Rejection;
use tigerchat_core::types::{RELEASE, ShardId};
use tigerchat_runtime::net::control::Channel;
use tigerchat_runtime::net::endpoint::Endpoint;
use tigerchat_runtime::net::error::LinkError;
use tigerchat_runtime::net::tls::Credentials;
use tigerchat_runtime::{channel, thread};

use super::locked;
use super::protocol::{Reply, Request, UploadStep};
use crate::audit::statement::{Action, SignedStatement};
use crate::config::Config;
use crate::config::nodes::Node;
use crate::config::replica_ids::ReplicaIds;

/// For the connection and its handshake.
const CONNECT: Duration = Duration::from_secs(2);
/// For the reply to a question, and to an action, which waits for a disk and for other nodes.
const ANSWER: Duration = Duration::from_secs(3);
const ACT: Duration = Duration::from_secs(20);
/// How long to wait for a first node's replica ids, and then for those of the others.
const FIRST_IDS: Duration = Duration::from_secs(1);
const OTHER_IDS: Duration = Duration::from_millis(50);
/// The wait for the others after a node has said that it knows no directory. It may be a new node.
const AFTER_NO_LOG: Duration = Duration::from_millis(500);
/// The most bytes that are accepted as a directory's log, or as the nodes' reports.
const FETCH_MAX: usize = 256 << 20;

/// The connections that a node keeps between its requests: at most one to each other node, by that node's name.
pub(super) type KeptChannels = Arc<Mutex<LiteMap<String, Channel>>>;

/// The control service of one node. The connection is opened when needed, and kept.
#[derive(Debug)]
pub struct Remote {
    pub name: String,
    pub address: Endpoint,
    credentials: Arc<Credentials>,
    channel: Option<Channel>,
    /// Where [`Self::ask`] takes its connection from and leaves it. `None` once the node has declined to keep one.
    pub(super) kept: Option<KeptChannels>,
}

impl Remote {
    pub fn new(name: &str, address: &Endpoint, credentials: &Arc<Credentials>) -> Self {
        Self {
            name: name.into(),
            address: address.clone(),
            credentials: Arc::clone(credentials),
            channel: None,
            kept: None,
        }
    }

    /// The nodes that run a replica or an edge and match `keep`.
    pub fn all(config: &Config, credentials: &Arc<Credentials>, keep: impl Fn(&Node) -> bool) -> Vec<Self> {
        let nodes = config.nodes.iter().filter(|node| (node.replica.is_some() || node.edge) && keep(node));
        nodes.filter_map(|node| Some(Self::new(&node.name, node.address.as_ref()?, credentials))).collect()
    }

    /// Sends a request that is safe to repeat.
    pub fn ask<T: DeserializeOwned>(&mut self, request: &Request) -> Result<T, LinkError> {
        serde_json::from_value(self.ask_value(request)?).map_err(|_| Rejection::Malformed.into())
    }

    fn ask_value(&mut self, request: &Request) -> Result<Value, LinkError> {
        if let Some(kept) = &self.kept {
            self.channel = locked(kept).remove(&self.name);
        }

        let was_open = self.channel.is_some();
        let result = match self.exchange(request, ANSWER, &mut drop) {
            // The node may have restarted, or closed an idle connection.
            Err(LinkError::Closed) if was_open => self.exchange(request, ANSWER, &mut drop),
            Err(LinkError::Io(error)) if was_open && error.kind() != std::io::ErrorKind::TimedOut => {
                self.exchange(request, ANSWER, &mut drop)
            }
            result => result,
        };

        if let Some(kept) = &self.kept
            && let Some(channel) = self.channel.take()
        {
            locked(kept).insert(self.name.clone(), channel);
        }
        result
    }

    /// Sends a request whose answer is bytes in pieces.
    pub fn fetch(&mut self, request: &Request) -> Result<Vec<u8>, LinkError> {
        let mut bytes = Some(Vec::new());
        let is_complete: bool = self.call(request, ANSWER, |piece| {
            let piece = piece.as_str().and_then(|text| BASE64.decode(text.as_bytes()).ok());
            match (&mut bytes, piece) {
                (Some(all), Some(piece)) if all.len() + piece.len() <= FETCH_MAX => all.extend(piece),
                _ => bytes = None,
            }
        })?;
        Ok(bytes.filter(|_| is_complete).ok_or(Rejection::Malformed)?)
    }

    /// The node's copy of the directory, or `known` if that is newer. It is fetched whole, because it may have been compacted.
    pub fn directory(&mut self, known: &DirectoryLog) -> Result<DirectoryLog, LinkError> {
        let log = DirectoryLog::decode(&self.fetch(&Request::Directory { from: 0, release: RELEASE })?)
            .map_err(|_| Rejection::Malformed)?;
        Ok(if known.directory().supersedes(log.directory()) { known.clone() } else { log })
    }

    /// Signs an action and sends it.
    pub fn act<T: DeserializeOwned>(
        &mut self,
        action: Action,
        progress: impl FnMut(Value),
    ) -> Result<T, LinkError> {
        self.act_on(None, action, progress)
    }

    /// The same for an action on one shard of a cluster with a directory.
    pub fn act_on<T: DeserializeOwned>(
        &mut self,
        shard: Option<ShardId>,
        action: Action,
        progress: impl FnMut(Value),
    ) -> Result<T, LinkError> {
        self.channel = None;
        let signed = SignedStatement::new(&self.credentials, &self.name, shard, action);
        self.call(&Request::Act(signed), ACT, progress).inspect(|_| self.warn_if_uncopied())
    }

    /// Continues the upload that the last action announced.
    pub fn upload(&mut self, step: UploadStep, progress: &mut dyn FnMut(Value)) -> Result<Value, LinkError> {
        self.exchange(&Request::Upload(step), ACT, progress)
    }

    fn call<T: DeserializeOwned>(
        &mut self,
        request: &Request,
        timeout: Duration,
        mut progress: impl FnMut(Value),
    ) -> Result<T, LinkError> {
        let answer = self.exchange(request, timeout, &mut progress)?;
        serde_json::from_value(answer).map_err(|_| Rejection::Malformed.into())
    }

    fn connect(&mut self) -> Result<Channel, LinkError> {
        let mut channel =
            Channel::connect(&self.name, &self.address, &self.credentials, Instant::now() + CONNECT)?;
        if self.kept.is_some() {
            // Edges that share a name also share its limit of connections, so an idle one needs the node's consent. An
            // older release refuses the request, and serves the next.
            let deadline = Instant::now() + ANSWER;
            channel.send(&Request::KeepOpen, deadline)?;
            if !matches!(channel.receive(deadline)?, Reply::Done(Value::Bool(true))) {
                self.kept = None;
            }
        }
        Ok(channel)
    }

    fn exchange(
        &mut self,
        request: &Request,
        timeout: Duration,
        progress: &mut dyn FnMut(Value),
    ) -> Result<Value, LinkError> {
        let mut channel = self.channel.take().map_or_else(|| self.connect(), Ok)?;
        channel.send(request, Instant::now() + timeout)?;
        loop {
            match channel.receive(Instant::now() + timeout)? {
                Reply::Progress(value) => progress(value),
                Reply::Refused(refusal) => return Err(LinkError::Refused(refusal.explain(&self.name))),
                Reply::Done(value) => {
                    self.channel = Some(channel);
                    return Ok(value);
                }
            }
        }
    }
}

/// Calls all nodes at once, so that one that is down does not delay the others.
pub fn each<T: Send>(remotes: &mut [Remote], call: impl Fn(&mut Remote) -> T + Sync) -> Vec<T> {
    thread::each(remotes, &call)
}

/// Calls the other nodes that have replicas, without waiting for them.
pub(super) fn ask_others<T: Send + 'static>(
    config: &Config,
    credentials: &Arc<Credentials>,
    call: fn(&mut Remote) -> Option<T>,
) -> channel::Receiver<T> {
    let (sender, answers) = channel::unbounded();
    let is_other = |node: &Node| node.replica.is_some() && (node.name != config.node.name || node.operator);
    for mut remote in Remote::all(config, credentials, is_other) {
        let sender = sender.clone();
        thread::spawn(move || drop(call(&mut remote).map(|answer| sender.send(answer))));
    }
    answers
}

/// The longest directory log among the other nodes that answer quickly. It is empty if none has one.
pub fn fetch_directory(config: &Config, credentials: &Arc<Credentials>) -> DirectoryLog {
    fetch_directory_for(&DirectoryLog::default(), config, credentials)
}

/// Like [`fetch_directory`], without the copies that `known` has given up.
fn fetch_directory_for(
    known: &DirectoryLog,
    config: &Config,
    credentials: &Arc<Credentials>,
) -> DirectoryLog {
    let answers = ask_others(config, credentials, |remote| remote.directory(&DirectoryLog::default()).ok());
    let (mut end, mut longest) = (Instant::now() + CONNECT, DirectoryLog::default());
    while let Ok(log) = answers.recv_timeout(end.saturating_duration_since(Instant::now())) {
        if known.directory().has_given_up(log.directory().position().0) {
            continue;
        }

        end = end.min(Instant::now() + if log.directory().exists() { OTHER_IDS } else { AFTER_NO_LOG });
        if log.directory().supersedes(longest.directory()) {
            longest = log;
        }
    }
    longest
}

/// For an operator's command: fetches the directory, and adopts its nodes. If the nodes that answer have missed a fork, it
/// returns the operator's copy, so that no command acts on the history that was given up.
pub fn learn_directory(config: &mut Config, credentials: &mut Arc<Credentials>) -> DirectoryLog {
    // All the nodes of the file may have been replaced by ones that only the last copy lists.
    let (mut wider, cached) = (config.clone(), config.last_directory());
    wider.adopt(cached.directory());
    let log = fetch_directory_for(&cached, &wider, &wider.renew(credentials));
    // Nodes that have lost their volumes have an older copy or none, and still use the keys of the newest.
    let newest = if cached.directory().supersedes(log.directory()) { &cached } else { &log };
    adopt_directory(config, credentials, newest);

    if cached.directory().has_forked_since(log.directory()) {
        static WARNING: Once = Once::new();
        WARNING.call_once(|| {
            tracing::warn!(
                "the nodes that answer have missed a promotion or recovery that this operator has seen, so their data \
                 is outdated: start the other nodes, or if those are lost, run `tigerctl recover`"
            );
        });
        return cached;
    }
    log
}

/// Like [`learn_directory`], and also learns the replica ids of a cluster that may have no directory.
pub fn learn_nodes(config: &mut Config, credentials: &mut Arc<Credentials>) -> DirectoryLog {
    // With a directory, the file's keys may have been rotated, and a node would count the call as a refused peer.
    if !config.last_directory().directory().exists() {
        learn_replica_ids(config, credentials);
    }
    learn_directory(config, credentials)
}

/// Adopts the directory's nodes. An operator keeps a copy, also for the commands that work offline.
pub fn adopt_directory(config: &mut Config, credentials: &mut Arc<Credentials>, log: &DirectoryLog) {
    if !log.directory().exists() {
        return;
    }
    config.adopt(log.directory());
    *credentials = config.renew(credentials);
    // The copy in a node's folder belongs to the running node. An operator's may be newer than any that is left.
    let is_outdated =
        |own: DirectoryLog| own.bytes() != log.bytes() && !own.directory().supersedes(log.directory());
    let is_new = config.node.address.is_none() && is_outdated(config.read_directory());
    if is_new && let Err(error) = config.write_directory(log.bytes()) {
        tracing::debug!("cannot store the directory: {error}");
    }
}

/// Applies the replica ids that the running replicas know, and stores them if the folder allows it.
pub fn learn_replica_ids(config: &mut Config, credentials: &Arc<Credentials>) {
    let answers =
        ask_others(config, credentials, |remote| remote.ask::<ReplicaIds>(&Request::ReplicaIds).ok());
    let (mut end, mut has_changed) = (Instant::now() + FIRST_IDS, false);
    while let Ok(ids) = answers.recv_timeout(end.saturating_duration_since(Instant::now())) {
        end = end.min(Instant::now() + OTHER_IDS);
        match config.assign(&ids) {
            Ok(is_new) => has_changed |= is_new,
            Err(error) => tracing::warn!("{error}"),
        }
    }
    if has_changed && let Err(error) = config.write_assigned() {
        tracing::debug!("cannot store the replica ids: {error}");
    }
}

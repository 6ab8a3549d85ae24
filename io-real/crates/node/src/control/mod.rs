//! A node's control service: it answers `tigerctl`, enforces operator roles, and keeps the audit log.
//!
//! Invariant: an operator's action takes effect only after this node has checked the key's role, and has flushed the
//! action with the operator's signature to its audit log. Actions that travel as frames need a permit for that.
//!
//! | module | job |
//! |---|---|
//! | `protocol`, `client` | the messages, and the calling side |
//! | `service`, `actions`, `backup`, `upload` | a thread per connection, and the actions that it carries out |
//! | `directory`, `changes` | reading the directory and the coordinator's view, and the actions that change it |
//! | `configuration`, `roster` | what is in force and the node's own key, and the actions on edges, operators and keys |
//! | `recover` | assessing survivors, and ordering a recovery |
//! | `restored` | asking the other nodes whether a restore has made the cluster |
//! | `frames`, `permits` | the action of a frame, and the actions whose frames may pass |
//! | `on_loop`, `drain` | the work on the event loop, and whether a drain is safe |
//! | `store` | listing the store of attachments, and changing it |
//! | `survey` | asking all nodes for their status |
//! | `comparison` | the settings that must agree with those of other nodes |
//! | `recorder` | the replicas' views, members and commit heads, for the audit log |
//! | `witness` | sending the audit head to the other nodes |
//! | `copies`, `catch_up` | the actions and keys that nodes keep for each other, and fetching what was missed |

mod actions;
mod backup;
mod catch_up;
mod changes;
pub mod client;
mod comparison;
pub mod configuration;
pub mod copies;
mod directory;
mod drain;
pub mod frames;
mod lost;
pub mod on_loop;
pub mod permits;
pub mod protocol;
pub mod recorder;
mod recover;
pub mod restored;
mod roster;
mod service;
mod store;
mod survey;
mod upload;
mod witness;

use std::io;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use litemap::LiteMap;
use mio::Waker;
use serde_json::Value;
use tigerchat_core::order::Collect as _;
use tigerchat_runtime::channel::{self, SyncSender};
use tigerchat_runtime::json::object_of;
use tigerchat_runtime::net::tls::Credentials;
use tigerchat_runtime::object;
use tigerchat_runtime::thread;

use self::client::{KeptChannels, Remote};
use self::comparison::Comparison;
use self::configuration::InForce;
use self::copies::Copies;
use self::on_loop::{Job, OnLoop, Turn};
use self::permits::Permits;
use self::protocol::Refusal;
use self::recorder::Recorder;
use super::admin::SharedReport;
use super::audit::Audit;
use super::audit::files::Writer;
use super::audit::line::Head;
use super::audit::statement::Statement;
use super::recovery::order::Order;
use crate::config::Config;
use crate::config::nodes::Node;
use crate::config::replica_ids::ReplicaIds;

/// Jobs that may wait for the event loop.
const JOBS_MAX: usize = 64;
/// How long a thread waits for its job.
const JOB_TIMEOUT: Duration = Duration::from_secs(10);

/// The configuration in force.
#[derive(Debug)]
struct Current {
    config: Config,
    credentials: Arc<Credentials>,
    /// They end with this configuration, so no connection outlives a change of a key or an address.
    kept: KeptChannels,
}

impl Current {
    fn new(config: Config, credentials: Arc<Credentials>) -> Arc<Self> {
        Arc::new(Self { config, credentials, kept: KeptChannels::default() })
    }

    /// Like [`Remote::all`], over the kept connections.
    fn remotes(&self, is_wanted: &dyn Fn(&Node) -> bool) -> Vec<Remote> {
        let mut remotes = Remote::all(&self.config, &self.credentials, is_wanted);
        for remote in &mut remotes {
            remote.kept = Some(Arc::clone(&self.kept));
        }
        remotes
    }
}

#[derive(Debug)]
pub struct Control {
    audit: Audit,
    audit_folder: PathBuf,
    copies: Copies,
    current: Mutex<Arc<Current>>,
    in_force: Mutex<InForce>,
    known_restore: Mutex<Option<bool>>,
    comparison: Mutex<Comparison>,
    permits: Mutex<Permits>,
    /// The number of open connections of each key's owner, without the kept ones.
    connections: Mutex<LiteMap<String, usize>>,
    /// The number of connections that each other node keeps open to this one.
    kept_connections: Mutex<LiteMap<String, usize>>,
    /// The newest head of each other node that is in our log.
    witnessed: Mutex<LiteMap<String, Head>>,
    /// Held while the configuration changes, by a reload or by new replica ids.
    changing: Mutex<()>,
    /// Held during a drain's check and an undrain, and during a backup.
    draining: Mutex<()>,
    backing_up: Mutex<()>,
    /// A drain is being checked. Other nodes see it as begun, so that two drains cannot count on each other.
    intends_drain: AtomicBool,
    /// Those that the node knew at its start, and the log that an operator offers for the next.
    recoveries: Vec<Order>,
    offered: Mutex<Vec<u8>>,
    jobs: SyncSender<Job>,
    waker: Arc<Waker>,
    report: SharedReport,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("nothing panics with the lock")
}

impl Control {
    /// `data_file` describes the node's data file for the audit log.
    pub fn start(
        config: Config,
        credentials: Arc<Credentials>,
        data_file: &Value,
        waker: Arc<Waker>,
        report: SharedReport,
    ) -> io::Result<(Arc<Self>, OnLoop)> {
        let values = &config.values;
        let audit_folder = config.audit_folder();
        let (cluster, node, signer) =
            (config.cluster.to_string(), config.node.name.clone(), &credentials.signer);
        let file_bytes = values.parsed::<u64>("audit.file_kib") * 1024;
        let writer = Writer::new(audit_folder.clone(), cluster, node, signer.clone(), file_bytes);
        let (wake_witness, new_heads) = channel::bounded(1);
        let audit = Audit::start(writer, move || {
            let _ = wake_witness.try_send(());
        })?;
        audit.note("started", object!({"version": env!("CARGO_PKG_VERSION"), "data_file": data_file}));
        audit.note("configuration", describe(&config));

        let (jobs, queued) = channel::bounded(JOBS_MAX);
        let heads_every = values.parsed::<humantime::Duration>("audit.commit_head_every").into();
        let on_loop =
            OnLoop::new(queued, Recorder::new(audit.clone(), heads_every), config.timeouts.replica.ping);
        let (settings_changed, settings_changes) = channel::bounded(1);
        let control = Arc::new(Self {
            audit,
            audit_folder,
            copies: Copies::new(&config),
            recoveries: config.recoveries.clone(),
            offered: Mutex::default(),
            current: Mutex::new(Current::new(config, credentials)),
            in_force: Mutex::default(),
            known_restore: Mutex::default(),
            comparison: Mutex::new(Comparison::new(settings_changed)),
            permits: Mutex::default(),
            connections: Mutex::default(),
            kept_connections: Mutex::default(),
            witnessed: Mutex::default(),
            changing: Mutex::default(),
            draining: Mutex::default(),
            backing_up: Mutex::default(),
            intends_drain: AtomicBool::new(false),
            jobs,
            waker,
            report,
        });
        let sender = Arc::clone(&control);
        thread::spawn_named("witness", move || sender.send_heads(&new_heads))?;
        control.update_keys(&|keys| keys.add_nodes(&control.current().config.nodes));
        let fetcher = Arc::clone(&control);
        thread::spawn_named("catch-up", move || fetcher.catch_up())?;
        let comparer = Arc::clone(&control);
        thread::spawn_named("comparison", move || comparer.follow_comparison_key(&settings_changes))?;
        Ok((control, on_loop))
    }

    /// Call it before a reload, and keep the guard until the event loop has been given the result.
    pub fn begin_reload(&self) -> (MutexGuard<'_, ()>, ReplicaIds) {
        (locked(&self.changing), self.current().config.assigned.clone())
    }

    /// Records a new configuration, and applies its keys and roles.
    pub fn reconfigure(&self, config: Config, credentials: Arc<Credentials>) {
        self.audit.set_key(credentials.signer.clone());
        locked(&self.report).host.set_nodes(&config.nodes);
        // A reload must work without the log, because it may be what revokes a stolen key.
        let _ = self.audit.commit("configuration", describe(&config));
        self.update_keys(&|keys| keys.add_nodes(&config.nodes));
        let mut permits = locked(&self.permits);
        permits.retain(|signed| {
            let owner =
                config.nodes.iter().find(|node| node.keys.iter().any(|key| key.to_string() == signed.key));
            let Statement { operator, action, .. } = &signed.statement;
            owner.is_some_and(|owner| {
                owner.name == *operator && service::authorize(owner, action.commands()).is_ok()
            })
        });
        *locked(&self.current) = Current::new(config, credentials);
    }

    /// Records the end of the process.
    pub fn stop(&self, error: Option<String>) {
        if self.audit.commit("stopped", object!({"error": error})).is_ok() {
            self.send_last_head();
        }
    }

    fn current(&self) -> Arc<Current> {
        Arc::clone(&locked(&self.current))
    }

    /// Runs a job on the event loop, and waits for its result.
    fn on_loop<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut Turn<'_>) -> T + Send + 'static,
    ) -> Result<T, Refusal> {
        let (done, result) = channel::bounded(1);
        let _ = self.jobs.try_send(Job(Box::new(move |turn| drop(done.send(job(turn))))));
        let _ = self.waker.wake();
        result
            .recv_timeout(JOB_TIMEOUT)
            .map_err(|_| Refusal::failed("the node's event loop does not respond"))
    }

    /// Applies replica ids that are higher than the known ones, to the links and on disk.
    fn assign(&self, ids: &ReplicaIds) -> Result<(), Refusal> {
        if self.has_missed_recovery(ids) {
            return Ok(());
        }
        let (_changing, current) = (locked(&self.changing), self.current());
        let mut config = current.config.clone();
        // A running replica keeps its id. The next start asks the other nodes.
        let ids = ids.clone().into_iter().filter(|(name, _)| *name != config.node.name).collect_map();
        if !config.assign(&ids).map_err(Refusal::failed)? {
            return Ok(());
        }
        if let Err(error) = config.write_assigned() {
            tracing::warn!(
                "cannot store the replica ids, so the next start needs another node for them: {error}"
            );
        }
        let credentials = config.renew(&current.credentials);
        let (for_links, targets) = (Some(Arc::clone(&credentials)), config.targets());
        tracing::info!(ids = ?config.assigned, "replica ids changed");
        let (nodes, tenants) = config.founding();
        let replicas = config.replicas();
        self.reconfigure(config, credentials);
        self.on_loop(move |turn| {
            turn.peers.reconfigure(for_links, targets);
            turn.set_replicas(&replicas);
            // A directory that is created later must list the node under its new id.
            if let Some(agent) = turn.agent() {
                agent.reconfigure(nodes, tenants);
            }
        })
    }
}

/// A configuration for the audit log. It holds no secrets: those are in files of their own.
fn describe(config: &Config) -> Value {
    let node = |node: &Node| {
        let keys: Vec<String> = node.keys.iter().map(ToString::to_string).collect();
        let fields = object!({
            "address": node.address.as_ref().map(ToString::to_string),
            "roles": node.roles(),
            "replica": node.replica.map(|id| id.0),
            "keys": keys,
            "commands": node.role.as_ref().map(|role| &role.commands),
        });
        let given = fields.as_object().expect("an object").iter().filter(|(_, value)| !value.is_null());
        (node.name.clone(), object_of(given.map(|(name, value)| (name, value.clone()))))
    };
    object!({
        "file_sha256": config.digest.to_string(),
        "nodes": object_of(config.nodes.iter().map(node)),
        "settings": object_of(config.values.given()),
        "tenants": object_of(config.tenants.iter().map(|tenant| (&tenant.name, tenant.id.0))),
    })
}

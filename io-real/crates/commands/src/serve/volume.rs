//! A node whose data is missing: it waits, and starts again when its volume is back or it is given a new replica.
//!
//! Invariant: a node that has had data formats no file that could begin a cluster.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tigerchat_core::directory::health::Fact;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::io::Fatal;
use tigerchat_core::node::Node;
use tigerchat_core::types::ReplicaId;
use tigerchat_node::admin::SharedReport;
use tigerchat_node::config::Config;
use tigerchat_node::control::client::{Remote, each, learn_replica_ids};
use tigerchat_node::control::protocol::{NodeStatus, Request};
use tigerchat_node::data_file::is_absent;
use tigerchat_node::health::abandoned_files;
use tigerchat_node::recovery::{files, single_shard};
use tigerchat_node::restart;
use tigerchat_runtime::error::{Failure, numbered};
use tigerchat_runtime::net::tls::Credentials;
use tigerchat_runtime::thread;
use tigerchat_server::reactor::{Handle, LoopError};

use super::data_file::explain;

const LOOK_EVERY: Duration = Duration::from_millis(500);
/// The most abandoned files that a node reports.
const ABANDONED_MAX: usize = 1024;

pub(super) fn is_missing(config: &Config, replica: ReplicaId) -> bool {
    is_absent(&config.data_file(replica)) && config.expects_file(replica)
}

pub(super) fn describe(config: &Config) -> String {
    let first_start = match config.begun() {
        Some(_) => format!("delete {}", config.begun_file().display()),
        None => "set cluster.bootstrap = true".into(),
    };
    let cause = format!(
        "the cluster has begun, but {} has no data file, so this node waits. Mount its volume. If that is gone, see \
         `tigerctl status`. Only if the cluster has never served, {first_start} and start again",
        config.state_folder().display()
    );
    numbered(ErrorCode::DataMissing, cause)
}

/// For a node without a directory whose file is missing: whether it waits. Where the shard has a quorum, a standby gets a
/// new file instead, and a voter fails with the steps that replace it.
pub(super) fn must_wait(
    config: &Config,
    credentials: Option<&Arc<Credentials>>,
    replica: ReplicaId,
) -> Result<bool, Failure> {
    if config.values.is_given("cluster.shards") {
        return Ok(true);
    }
    // Plain links have no control channel. A file that can only join gets the same answer from the primary.
    let Some(credentials) = credentials else { return Ok(false) };
    let mut others = Remote::all(config, credentials, |node| node.replica.is_some_and(|id| id != replica));
    let answers = each(&mut others, |other| other.ask::<NodeStatus>(&Request::Status).ok());
    let replicas = answers.into_iter().filter_map(|status| status?.replica);
    let answering: Vec<_> = replicas.filter(|it| it.voters.contains(&it.id) && it.commit > 0).collect();
    match answering.iter().find(|it| it.in_service || answering.len() >= it.quorum) {
        None => Ok(true),
        Some(shard) if replica.0 > shard.highest || shard.standbys.contains(&replica.0) => Ok(false),
        Some(_) => Err(explain(config, &LoopError::Replica(Fatal::FormattedAnew)).into()),
    }
}

#[derive(Debug)]
pub(super) struct Watch {
    /// The node has neither a replica nor a directory.
    waits: Arc<AtomicBool>,
    /// Present while the node reports that its file is missing. With a directory, each replica reports for itself.
    missing: Option<SharedReport>,
    /// Present until the files from before the last recovery are set aside.
    recovered: Option<Config>,
}

impl Watch {
    pub(super) fn start(
        config: &Config,
        credentials: Option<Arc<Credentials>>,
        report: &SharedReport,
        handle: Handle,
    ) -> io::Result<Self> {
        let advice = config.may_begin_again().then(|| Fact::Advice {
            text: "a node cannot write beside its configuration, so a start without volumes would begin an empty cluster".into(),
            remedy: "set cluster.bootstrap = false on every node, and restart them in turn".into(),
        });
        publish(report, "bootstrap", advice);

        let hold = config.values.parsed::<bool>("storage.hold_release").then(|| Fact::Advice {
            text: format!(
                "node {} has storage.hold_release, which keeps upgrades from finishing",
                config.node.name
            ),
            remedy: "remove that setting when you no longer need a way back".into(),
        });
        publish(report, "hold", hold);

        let missing = config
            .node
            .replica
            .is_some_and(|replica| is_missing(config, replica))
            .then(|| Arc::clone(report));
        publish(report, "volume", missing.as_ref().map(|_| Fact::DataFileMissing));
        let waits = Arc::<AtomicBool>::default();
        let (shared, has_replica) = (Arc::clone(&waits), config.node.replica.is_some());
        publish_abandoned(config, report);
        let is_waiting = move || has_replica && shared.load(Ordering::Relaxed);
        watch(config.clone(), credentials, is_waiting, Arc::clone(report), handle)?;
        Ok(Self { waits, missing, recovered: (!config.recoveries.is_empty()).then(|| config.clone()) })
    }

    pub(super) fn after_turn(&mut self, node: &Node) {
        let first = node.replicas().next().map(|(_, replica)| replica);
        self.waits.store(first.is_none() && !node.has_directory(), Ordering::Relaxed);
        if let Some(report) = self.missing.take_if(|_| node.has_directory()) {
            publish(&report, "volume", None);
        }
        let votes = |_: &mut Config| first.is_some_and(|it| it.members().is_voter(it.config().replica));
        if let Some(config) = self.recovered.take_if(votes) {
            thread::spawn(move || single_shard::set_old_files_aside(&config));
        }
    }
}

fn publish(report: &SharedReport, source: &'static str, fact: Option<Fact>) {
    report.lock().expect("nothing panics with the lock").facts.insert(source, Vec::from_iter(fact));
}

fn publish_abandoned(config: &Config, report: &SharedReport) {
    let mut names = abandoned_files(config);
    names.truncate(ABANDONED_MAX);
    publish(report, "abandoned", (!names.is_empty()).then_some(Fact::AbandonedFiles { names }));

    // `reconcile` asks only the nodes with replicas.
    let is_owed = config.node.replica.is_some() && !config.lost_directories().is_empty();
    let advice = is_owed.then(|| Fact::Advice {
        text: "a fork has lost changes of the directory, so a withdrawn key may be valid again".into(),
        remedy: "run `tigerctl reconcile`".into(),
    });
    publish(report, "lost", advice);
}

/// A node of a new cluster with shards only waits for the directory. All such nodes wait at once, so asking every other
/// node for replica ids would cost handshakes in proportion to the square of their number.
fn may_get_new_id(config: &Config) -> bool {
    !config.values.is_given("cluster.shards") || config.node.replica.is_some_and(|id| config.expects_file(id))
}

/// Starts the thread that reports abandoned files, and stops the node once a restart is wanted.
fn watch(
    mut config: Config,
    credentials: Option<Arc<Credentials>>,
    waits: impl Fn() -> bool + Send + 'static,
    report: SharedReport,
    handle: Handle,
) -> io::Result<()> {
    let (folder, replica) = (config.state_folder(), config.node.replica);
    let identity = move || folder.metadata().ok().map(|it| (it.dev(), it.ino()));
    let count = |config: &Config| {
        files::list(config).iter().filter(|(path, shard, _)| *path != config.recovered_file(*shard)).count()
    };
    let (mut known, present) = (identity(), count(&config));
    let look = move || {
        while !restart::is_wanted() {
            std::thread::sleep(LOOK_EVERY);
            publish_abandoned(&config, &report);
            let found = identity();
            known = known.or(found);
            if ((found != known && count(&config) > 0) || (waits() && count(&config) > present))
                && replica.is_some()
            {
                restart::request("the data folder is back");
            } else if let Some(credentials) =
                credentials.as_ref().filter(|_| waits() && may_get_new_id(&config))
            {
                learn_replica_ids(&mut config, credentials);
                if config.node.replica != replica {
                    restart::request("this node has a new replica");
                }
            }
        }
        handle.stop();
    };
    thread::spawn_named("volume", look).map(drop)
}

//! `tigerchat dev`: a cluster in one process. Three replicas and an edge each run their own event loop, and talk
//! over real loopback sockets.

mod attachments;
mod backend;
mod controls;
mod encryption;
mod monitoring;
mod replicas;
mod shards;

use std::fs::Permissions;
use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use tempfile::TempDir;
use tigerchat_core::directory::balancer;
use tigerchat_core::edge::{Edge, EdgeTimeouts};
use tigerchat_core::node::Node;
use tigerchat_core::shard::membership::Members;
use tigerchat_core::store::layout::SUPERBLOCK_ZONE;
use tigerchat_core::store::superblock::Superblock;
use tigerchat_core::types::{Address, ClusterId, ReplicaId};
use tigerchat_core::vsr::replica::Stages;
use tigerchat_gateway::Listeners;
use tigerchat_gateway::http::origin::{Origins, Pattern};
use tigerchat_node::admin::SharedReport;
use tigerchat_node::data_file::{self, DataFileError, Size};
use tigerchat_node::edge_options::EdgeOptions;
use tigerchat_node::metrics::Placement;
use tigerchat_runtime::channel;
use tigerchat_runtime::crypto::entropy;
use tigerchat_runtime::disk::Mode;
use tigerchat_runtime::error::{Failure, InFile, InFileExt as _, cannot};
use tigerchat_runtime::net::endpoint::Endpoint;
use tigerchat_runtime::net::outbound;
use tigerchat_runtime::net::peers::PeerOptions;
use tigerchat_runtime::thread::{self, JoinHandle};
use tigerchat_server::reactor::{Handle, Reactor};
use tigerchat_server::signals::Signals;
use tigerchat_server::startup::{self, EdgePlan};

use self::replicas::Replicas;
use crate::cli;

/// Replicas of a development cluster.
pub(crate) const REPLICAS: u16 = 3;
const READY: Duration = Duration::from_secs(10);
/// What each shard adds to that, for formatting its files.
const READY_PER_SHARD: Duration = Duration::from_secs(2);
/// How long to wait for the shard to move to the newest release, which a full data file can delay.
const UPGRADE: Duration = Duration::from_secs(3);

/// The demo page, which `build.rs` has compressed.
static PAGE: LazyLock<String> = LazyLock::new(|| {
    let page =
        miniz_oxide::inflate::decompress_to_vec(include_bytes!(concat!(env!("OUT_DIR"), "/page.deflate")));
    page.ok().and_then(|bytes| String::from_utf8(bytes).ok()).expect("it was compressed from UTF-8")
});

#[derive(Debug, thiserror::Error)]
pub enum DevError {
    #[error("cannot create a temporary folder: {0}")]
    TemporaryFolder(std::io::Error),
    #[error("the cluster did not become ready within {} s: see the log above", .0.as_secs())]
    NotReady(Duration),
    #[error(
        "{0}. The folder holds an incomplete development cluster: remove it, or choose another one with --dir"
    )]
    Incomplete(InFile<DataFileError>),
    #[error(
        "cannot read {0}: {1}. --encryption needs the folder of the package tigerchat-e2ee, after `npm run build`"
    )]
    NoPackage(PathBuf, std::io::Error),
}

pub(crate) fn run(args: &cli::Dev) -> Result<(), Failure> {
    let signals = Signals::without_reload()?;
    // In a virtual machine, a laptop's suspension looks like a step of the clock.
    tigerchat_runtime::clock::locked().trust_system();
    let started = Instant::now();
    let temporary = args.ephemeral.then(temporary_folder).transpose()?;
    let folder = temporary.as_ref().map_or(args.dir.as_path(), TempDir::path);
    let at = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let dev = Dev::start(
        folder,
        at(args.port),
        at(args.line_port),
        args.io,
        args.shards,
        (&args.clients, &args.backend),
    )?;
    signals.handle(vec![dev.edge.clone()], None);
    open_first_room(dev.ws);
    let (ws, line) = (dev.ws, dev.line);
    let replicas: String = dev.lines.iter().map(|line| format!("  {line}\n")).collect();
    let ready = started.elapsed().as_millis();
    // A closed pipe (`dev | head`) is no reason to stop.
    let _ = write!(
        std::io::stdout(),
        "{replicas}\nTigerChat is ready after {ready} ms. Ctrl-C stops it.\n\n  open   http://{ws}/\n  watch  \
         http://{ws}/dev/console\n  curl   curl -H \
         'Authorization: Bearer demo:curl' http://{ws}/v1/rooms/general/messages -d '{{\"body\":{{\"text\":\"hi\"}}}}'\n  \
         talk   nc {} {}      then: join general, send Hello, users, history, exit\n\n",
        line.ip(),
        line.port()
    );
    dev.join();
    let _ = writeln!(std::io::stdout(), "stopped; nothing acknowledged is lost");
    drop(temporary);
    Ok(())
}

/// Opens the room `general`, so that a new user's first request can be a message. It fails harmlessly if that room is private.
fn open_first_room(edge: SocketAddr) {
    let request = outbound::local_agent(UPGRADE).put(format!("http://{edge}/v1/rooms/general"));
    let _ = request.header("authorization", "Bearer demo:dev").send_empty();
}

/// A folder that only its owner may enter, removed when it is dropped.
pub fn temporary_folder() -> Result<TempDir, DevError> {
    let folder =
        tempfile::Builder::new().prefix("tigerchat-").permissions(Permissions::from_mode(0o700)).tempdir();
    folder.map_err(DevError::TemporaryFolder)
}

/// A running development cluster.
#[derive(Debug)]
pub struct Dev {
    pub ws: SocketAddr,
    pub(crate) line: SocketAddr,
    pub lines: Vec<String>,
    replicas: Arc<Replicas>,
    edge: Handle,
    edge_thread: JoinHandle<()>,
}

impl Dev {
    /// Starts on the data files in `folder`, which are formatted if there are none.
    pub fn start(
        folder: &Path,
        ws: SocketAddr,
        line: SocketAddr,
        mode: Mode,
        shards: Option<u32>,
        flags: (&cli::Clients, &cli::Backend),
    ) -> Result<Self, Failure> {
        let (ws_listener, ws) = startup::bind(&Endpoint::Socket(ws), "clients")?;
        let (line_listener, line) = startup::bind(&Endpoint::Socket(line), "the line protocol")?;
        let cluster = find_or_format(folder)?;
        let (replicas, lines) = Replicas::start_all(folder, cluster, mode, shards)?;
        let replicas = Arc::new(replicas);
        let (ready, is_ready) = channel::unbounded();
        let listeners = Listeners { line: Some(line_listener), ..Listeners::new(ws_listener) };
        let (edge, edge_thread) = Self::start_edge((cluster, folder), &replicas, listeners, flags, ready)?;
        let timeout = READY + READY_PER_SHARD * replicas.shards.unwrap_or(0);
        is_ready.recv_timeout(timeout).map_err(|_| DevError::NotReady(timeout))?;
        Ok(Self { ws, line, lines, replicas, edge, edge_thread })
    }

    /// `ready` gets a message when the edge is ready.
    fn start_edge(
        (cluster, folder): (ClusterId, &Path),
        replicas: &Arc<Replicas>,
        listeners: Listeners,
        (clients, backend): (&cli::Clients, &cli::Backend),
        ready: channel::Sender<()>,
    ) -> Result<(Handle, JoinHandle<()>), Failure> {
        let shard = data_file::shard_config(cluster, ReplicaId(0), Size::Dev);
        let files = u64::from(REPLICAS) * u64::from(replicas.shards.unwrap_or(0));
        let mut options = EdgeOptions::from_flags(&shard, clients.max_connections, files)?;
        backend::configure(&mut options, backend)?;
        options.gateway.origins =
            Origins(clients.origins.iter().cloned().chain([Pattern::Loopback]).collect());
        (options.gateway.page, options.gateway.checks_host) = (Some(PAGE.as_str()), true);
        let report = SharedReport::default();
        let monitoring = monitoring::routes(Arc::clone(replicas), Arc::clone(&report));
        let files = attachments::configure(&mut options, folder, listeners.http.local_addr()?);
        let routes = controls::routes(Arc::clone(replicas)).merge(monitoring).merge(files);
        options.gateway.extra_routes = Some(encryption::add_routes(routes, backend.encryption.as_deref())?);
        let id = startup::random_edge_id();
        let plan = EdgePlan {
            cluster,
            id,
            replicas: (0..REPLICAS).map(ReplicaId).collect(),
            tokens: Vec::new(),
            demo: true,
            listeners,
            options,
            timeouts: EdgeTimeouts::recommended(),
        };
        let mut reactor =
            Reactor::new(PeerOptions { targets: replicas.targets(), ..PeerOptions::default() }, report)?;
        startup::add_edge(&mut reactor, plan)?;
        if let Some(count) = replicas.shards {
            reactor.set_agent(shards::agent(cluster, Address::Edge(id), count, None))?;
        }
        let (handle, mut ready, began) = (reactor.handle(), Some(ready), Instant::now());
        let note = move |_: &Node, edge: Option<&Edge>| {
            let is_ready =
                |edge: &Edge| edge.is_ready() && (edge.has_newest_features() || began.elapsed() > UPGRADE);
            if let Some(ready) = ready.take_if(|_| edge.is_some_and(is_ready)) {
                let _ = ready.send(());
            }
        };
        let thread = spawn("edge", move || {
            if let Err(error) = reactor.run(note) {
                tracing::error!("the edge stopped: {error}");
            }
        });
        Ok((handle, thread))
    }

    /// The sum over the replicas.
    pub fn stages(&self) -> Stages {
        self.replicas.seen().iter().map(|seen| seen.stages).fold(Stages::default(), replicas::sum)
    }

    /// Whether the balancer has nothing left to do, as is always so without a directory.
    pub fn is_balanced(&self) -> bool {
        let is_settled =
            |it: Arc<Placement>| it.coordinates && balancer::plan(&it.directory, &it.observed).is_settled();
        self.replicas.shards.is_none() || self.replicas.placement().is_some_and(is_settled)
    }

    /// Waits until the edge has ended, and then stops the replicas. So the shard answers until all clients have been notified.
    pub fn join(self) {
        let _ = self.edge_thread.join();
        self.replicas.stop();
    }

    /// Stops all loops, after notifying clients and finishing disk writes.
    pub fn stop(self) {
        self.edge.stop();
        self.join();
    }
}

fn spawn(name: &str, run: impl FnOnce() + Send + 'static) -> JoinHandle<()> {
    thread::spawn_named(name, run).expect("a thread can be started")
}

/// The id of the cluster whose data files are in `folder`. Formats new files if there are none.
fn find_or_format(folder: &Path) -> Result<ClusterId, Failure> {
    tigerchat_runtime::disk::create_private_folder(folder).map_err(cannot("create", folder))?;
    let path = |replica: u16| shards::first_file(folder, replica);
    if (0..REPLICAS).all(|replica| !path(replica).exists()) {
        let cluster = ClusterId(u128::from_le_bytes(entropy()));
        for replica in 0..REPLICAS {
            let config = data_file::shard_config(cluster, ReplicaId(replica), Size::Dev);
            data_file::format(&path(replica), &config, Members::first(3, 2).expect("a majority"), None)?;
        }
        return Ok(cluster);
    }
    Ok(cluster_of(&path(0)).in_file(&path(0)).map_err(DevError::Incomplete)?)
}

fn cluster_of(path: &Path) -> Result<ClusterId, DataFileError> {
    let mut zone = vec![0; SUPERBLOCK_ZONE];
    std::os::unix::fs::FileExt::read_exact_at(&std::fs::File::open(path)?, &mut zone, 0)?;
    Ok(Superblock::open(&zone)?.config.cluster)
}

//! Assembles an event loop: binds its sockets, and adds a replica, an edge or both.

use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::{LazyLock, OnceLock};

use rustix::io::Errno;
use tigerchat_core::chat::Chat;
use tigerchat_core::edge::{Edge, EdgeConfig, EdgeTimeouts, TokenEntry};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::io::Effects;
use tigerchat_core::pool::{Class, Pool};
use tigerchat_core::shard::release::Releases;
use tigerchat_core::store::layout::SUPERBLOCK_ZONE;
use tigerchat_core::store::sealing::Sealer;
use tigerchat_core::store::superblock::Superblock;
use tigerchat_core::types::{Address, ClusterId, EdgeId, Now, ReplicaId};
use tigerchat_core::vsr::CacheBudget;
use tigerchat_core::vsr::lifecycle::growth::MemoryClaims;
use tigerchat_core::vsr::replica::{ProtocolTimeouts, Replica, StartOptions, Timeouts, pool_classes};
use tigerchat_gateway::Listeners;
use tigerchat_node::capacity;
use tigerchat_node::data_file::{DataFileError, check_length, check_sizes};
use tigerchat_node::edge_options::EdgeOptions;
use tigerchat_runtime::crypto::entropy;
use tigerchat_runtime::crypto::keys::{self, MasterKey};
use tigerchat_runtime::disk::{self, Mode};
use tigerchat_runtime::error::{InFile, InFileExt as _, numbered};
use tigerchat_runtime::input::parse::{At, numbered as with_ids};
use tigerchat_runtime::net::dialer::Target;
use tigerchat_runtime::net::endpoint::{Endpoint, is_loopback};
use tigerchat_runtime::net::frame_decoder::Receiver;
use tigerchat_runtime::net::peers::WAITING_MAX;
use tigerchat_runtime::shard::{PAYLOAD_MAX, SHARD, replica_address};

use super::reactor::Reactor;

/// Buffers of each size for frames on their way in and out.
const FRAMES: usize = 64 + WAITING_MAX;
/// Connections that may wait to be accepted, as in a reconnect storm. The kernel lowers it to `net.core.somaxconn`.
const BACKLOG: i32 = 65_535;

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("{}", numbered(ErrorCode::CannotListen, format_args!("cannot listen for {what} on {address}: {error}: {}", listen_hint(error))))]
    Listen { what: &'static str, address: Endpoint, error: io::Error },
    #[error("{}", numbered(ErrorCode::PeerNotLoopback, format_args!("{0}: links configured by flags are plain TCP, so only loopback addresses are allowed: use `tigerchat init` and --config for other hosts", .0)))]
    NotLoopback(Endpoint),
    #[error("cannot start the event loop: {0}")]
    EventLoop(#[from] io::Error),
    #[error(transparent)]
    Open(#[from] InFile<disk::OpenError>),
    #[error(transparent)]
    DataFile(#[from] InFile<DataFileError>),
}

fn listen_hint(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::AddrInUse => "stop the process that uses the port, or choose another port",
        _ => "choose an address of this machine",
    }
}

/// Listens on the first address of `address` that can be bound. On a kernel without IPv6, `[::]` means all IPv4 addresses.
pub fn bind(address: &Endpoint, what: &'static str) -> Result<(TcpListener, SocketAddr), StartError> {
    let bound = address.resolve().and_then(|sockets| TcpListener::bind(sockets.as_slice()));
    let bound = bound.or_else(|error| {
        let is_any = address.socket().is_some_and(|socket| socket.ip().is_unspecified());
        match Errno::from_io_error(&error) {
            Some(Errno::AFNOSUPPORT) if is_any => TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())),
            _ => Err(error),
        }
    });
    let bound = bound.and_then(|listener| {
        rustix::net::listen(&listener, BACKLOG)?;
        listener.local_addr().map(|socket| (listener, socket))
    });
    bound.map_err(|error| StartError::Listen { what, address: address.clone(), error })
}

/// The same for a port without TLS, where clients send their tokens in the clear.
pub fn bind_clients(address: &Endpoint, what: &'static str) -> Result<(TcpListener, SocketAddr), StartError> {
    let (listener, socket) = bind(address, what)?;
    if !is_loopback(socket.ip()) {
        tracing::warn!(
            address = %socket,
            "the port for {what} has no TLS, so tokens and messages cross the network in the clear: put a TLS proxy in front of it, or use `serve` with a certificate"
        );
    }
    Ok((listener, socket))
}

pub fn require_loopback(address: &Endpoint) -> Result<(), StartError> {
    if address.is_loopback() { Ok(()) } else { Err(StartError::NotLoopback(address.clone())) }
}

/// The replicas that a flag lists, to be reached over plain links.
pub fn plain_targets(replicas: &[At]) -> Result<Vec<(ReplicaId, Target)>, StartError> {
    let target = |At { id, socket }| {
        let id = id.expect("just numbered");
        require_loopback(&Endpoint::Socket(socket))?;
        Ok((ReplicaId(id), Target::unnamed(replica_address(id), socket)))
    };
    with_ids(replicas).into_iter().map(target).collect()
}

#[derive(Debug)]
pub struct ReplicaPlan<'a> {
    pub mode: Mode,
    /// If set, the shard stays at its release once it has reached at least this one.
    pub hold_from: Option<u32>,
    pub key: Option<&'a MasterKey>,
    pub timeouts: Timeouts,
    pub protocol: ProtocolTimeouts,
    /// The memory for all replicas of the process, within which tables grow by themselves. With zero, none does.
    pub memory_mib: u64,
    /// The most of that memory that block caches take. The plan of the process's first replica decides.
    pub cache_mib: u64,
}

static MEMORY_CLAIMS: LazyLock<MemoryClaims> = LazyLock::new(MemoryClaims::default);
static CACHE_BUDGET: OnceLock<CacheBudget> = OnceLock::new();

/// A replica that is ready for a loop.
#[derive(Debug)]
pub(crate) struct Opened {
    pub data: File,
    pub path: PathBuf,
    pub replica: Replica<Chat>,
    /// Those of opening it.
    pub effects: Effects,
    /// A line that describes it.
    pub line: String,
    pool: Pool,
}

impl Opened {
    pub(crate) fn receiver(&self) -> Receiver {
        let payload_max = self.replica.config().layout.entry_max();
        Receiver { address: self.replica.address(), pool: self.pool.clone(), payload_max }
    }
}

/// Opens a data file and adds its replica. Returns a line that describes it.
pub fn add_replica(reactor: &mut Reactor, path: &Path, plan: &ReplicaPlan<'_>) -> Result<String, StartError> {
    let opened = open_replica(path, plan, &|| reactor.now())?;
    let line = opened.line.clone();
    reactor.add_replica(opened, plan.timeouts.ping);
    Ok(line)
}

/// `clock` is that of the loops.
pub(crate) fn open_replica(
    path: &Path,
    plan: &ReplicaPlan<'_>,
    clock: &dyn Fn() -> Now,
) -> Result<Opened, StartError> {
    Ok(read_replica(disk::open(path, plan.mode)?, path, plan, clock).in_file(path)?)
}

fn read_replica(
    (file, is_direct): (File, bool),
    path: &Path,
    plan: &ReplicaPlan<'_>,
    clock: &dyn Fn() -> Now,
) -> Result<Opened, DataFileError> {
    // Through a second handle, because direct IO would need an aligned buffer.
    let mut zone = vec![0; SUPERBLOCK_ZONE];
    File::open(path)?.read_exact_at(&mut zone, 0)?;
    let superblock = Superblock::open(&zone)?;
    let sealing = keys::sealer(&superblock, plan.key)?;
    let config = &superblock.config;
    check_sizes(config)?;
    let file_size = file.metadata()?.len();
    check_length(config.layout.hot_size(), file_size)?;
    let line = describe(&superblock, &sealing, &write_path(&file, is_direct), path);

    // Allocating all buffers now would take longer than reading all tables, and few are ever in use together.
    let pool = Pool::lazy(&pool_classes(config, FRAMES));
    let machine = Chat::with_seed(config.limits, &config.layout, u64::from_le_bytes(entropy()));
    let home = Some(disk::identity(&file)?);
    let timeouts = plan.timeouts.clone();
    let binary = Releases { hold: plan.hold_from.is_some(), ..Releases::OURS };
    let start =
        StartOptions { timeouts, binary, sealing, home, file_size, ..StartOptions::with_seed(entropy()) };
    let mut effects = Vec::new();
    let mut replica =
        Replica::open_with(&zone, machine, pool.clone(), start, plan.protocol, clock(), &mut effects)?;
    replica.identify_history();
    if let Some(release) = plan.hold_from {
        replica.hold_no_release_below(release);
    }
    replica.grow_within(plan.memory_mib << 20, MEMORY_CLAIMS.clone(), capacity::memory(config));
    replica.cache_within(CACHE_BUDGET.get_or_init(|| cache_budget(plan)).clone());
    Ok(Opened { data: file, path: path.into(), replica, effects, line, pool })
}

fn cache_budget(plan: &ReplicaPlan<'_>) -> CacheBudget {
    let memory_mib = if plan.memory_mib == 0 { capacity::default_budget_mib() } else { plan.memory_mib };
    CacheBudget::new(plan.cache_mib << 20, memory_mib << 20, MEMORY_CLAIMS.clone())
}

fn write_path(file: &File, is_direct: bool) -> String {
    match is_direct.then(|| disk::Disk::check_ring(file)) {
        None => "buffered IO, writes through threads".into(),
        Some(Ok(())) => "direct IO, writes through io_uring".into(),
        Some(Err(error)) => format!("direct IO, writes through threads (no io_uring: {error})"),
    }
}

fn describe(superblock: &Superblock, sealing: &Sealer, io: &str, path: &Path) -> String {
    let sealed = match sealing {
        None => "not encrypted",
        Some(sealing) if sealing.before().is_none() => "encrypted",
        Some(_) => "encrypted, with two keys (key rotation in progress)",
    };
    let of = match superblock.members.list().len() {
        0 if superblock.members.is_mirror() => "the mirrors".into(),
        0 => "a shard to join".into(),
        replicas => replicas.to_string(),
    };
    let config = &superblock.config;
    format!(
        "replica {} of {of} in cluster {}, {sealed}, {io}, {}",
        config.replica.0,
        config.cluster,
        path.display()
    )
}

#[derive(Debug)]
pub struct EdgePlan {
    pub cluster: ClusterId,
    pub id: EdgeId,
    pub replicas: Vec<ReplicaId>,
    pub tokens: Vec<TokenEntry>,
    pub demo: bool,
    pub listeners: Listeners,
    pub options: EdgeOptions,
    pub timeouts: EdgeTimeouts,
}

/// An id for an edge on plain links.
pub fn random_edge_id() -> EdgeId {
    EdgeId(u64::from_le_bytes(entropy()) | 1)
}

/// The UDP socket on the address of the client port.
pub fn bind_http3(socket: SocketAddr) -> Result<std::net::UdpSocket, StartError> {
    let address = Endpoint::Socket(socket);
    std::net::UdpSocket::bind(socket).map_err(|error| StartError::Listen { what: "HTTP/3", address, error })
}

pub fn add_edge(reactor: &mut Reactor, plan: EdgePlan) -> Result<(), StartError> {
    let EdgePlan { cluster, id, replicas, tokens, demo, listeners, options, timeouts } = plan;
    let limits = options.limits;
    // The shard's entries may be larger than our requests, and then so are its answers.
    let mut classes = limits.pool_classes(FRAMES);
    classes.push(Class { size: PAYLOAD_MAX, count: FRAMES });
    let pool = Pool::lazy(&classes);
    let receiver = Receiver { address: Address::Edge(id), pool: pool.clone(), payload_max: PAYLOAD_MAX };
    let config =
        EdgeConfig { cluster, edge: id, shard: SHARD, replicas, tokens, demo, limits, hears_once: true };
    let mut edge = Edge::with_timeouts(config, timeouts, pool, entropy(), reactor.now());
    edge.filter_feeds();
    Ok(reactor.add_edge(receiver, edge, listeners, options)?)
}

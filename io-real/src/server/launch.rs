//! From files and addresses to running loops: what `start`, `edge`, `dev` and `bench` share.

use std::fs::File;
use std::io::Read as _;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;

use tigerchat_core::chat::{Chat, Limits, shape_is_sane};
use tigerchat_core::edge::{Edge, EdgeConfig, EdgeLimits, TokenEntry};
use tigerchat_core::errors::{Entry, ErrorCode};
use tigerchat_core::io::FileId;
use tigerchat_core::pool::{Class, Pool};
use tigerchat_core::shard::membership::Members;
use tigerchat_core::store::layout::{Layout, SUPERBLOCK_ZONE};
use tigerchat_core::store::sealing::Sealer;
use tigerchat_core::store::superblock::{ShardConfig, Superblock};
use tigerchat_core::types::{Address, ClusterId, EdgeId, ReplicaId, ShardId};
use tigerchat_core::vsr::lifecycle::upgrade::Releases;
use tigerchat_core::vsr::replica::{Replica, Start, Timeouts, pool_classes};

use crate::cli::parse::At;
use crate::commands::moved;
use crate::crypto::keys::{self, MasterKey};
use crate::disk::{self, Disk, Mode};
use crate::gateway::Site;
use crate::net::peers::WAITING_MAX;
use crate::net::sockets;
use crate::server::reactor::{Reactor, Wiring};

/// The only shard until there is a directory.
pub const SHARD: ShardId = ShardId(1);
const FILE: FileId = FileId(0);
/// Frames on their way in and out, of each size.
const FRAMES: usize = 64 + WAITING_MAX;

/// What entries and blocks may be formatted with. The least holds three of the largest messages.
pub const UNITS_KIB: [usize; 4] = [64, 128, 256, 512];
/// Bytes of the largest payload that any shard sends.
const PAYLOAD_MAX: usize = UNITS_KIB[UNITS_KIB.len() - 1] * 1024;

/// Random bytes from the operating system.
pub fn entropy<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).expect("the operating system has randomness");
    bytes
}

/// Sizes of a data file. What it takes at once is made by `format`; the rest as history grows, and is never given back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Size {
    /// 16 MiB at once, then 4 MiB at a time, up to 4 GiB: for a developer's machine.
    Dev,
    /// 1 GiB at once, then 64 MiB at a time, up to 1 TiB: for production.
    Standard,
}

/// What `format` decides for a replica.
pub fn shard_config(cluster: ClusterId, replica: ReplicaId, size: Size) -> ShardConfig {
    let block_sectors = 16;
    let (limits, layout) = match size {
        Size::Dev => {
            let (wal_slots, slot_sectors) = (256, 16);
            let (blocks_max, grid_step) = (1 << 16, 64);
            (Limits::dev(), Layout { wal_slots, slot_sectors, block_sectors, blocks_max, grid_step })
        }
        Size::Standard => {
            let (wal_slots, slot_sectors) = (8192, 32);
            let (blocks_max, grid_step) = (1 << 24, 1024);
            (Limits::default(), Layout { wal_slots, slot_sectors, block_sectors, blocks_max, grid_step })
        }
    };
    ShardConfig { cluster, shard: SHARD, replica, pipeline: 8, sessions: 64, window: 8, layout, limits }
}

/// Whether a data file has as many bytes as it must have to be of use. What is missing behind them are damaged blocks, which
/// other replicas repair.
pub fn must_be_as_long(expected: u64, found: u64) -> Result<(), String> {
    if found >= expected {
        return Ok(());
    }
    let Entry { message, action, .. } = ErrorCode::CutShort.entry();
    let what = format!("expected at least {expected} bytes, found {found}: {message} ({action})");
    Err(keys::numbered(ErrorCode::CutShort, what))
}

/// What the first bytes of a data file say, up to [`SUPERBLOCK_ZONE`] of them.
pub fn superblock_in(zone: &[u8]) -> Result<Superblock, String> {
    Superblock::open(zone).map_err(|error| {
        // A short file may be anything; with a superblock it is what is left of one of ours.
        let is_ours = Superblock::read_copies(zone).iter().any(Result::is_ok);
        let cut = must_be_as_long(SUPERBLOCK_ZONE as u64, zone.len() as u64);
        cut.err().filter(|_| is_ours).unwrap_or_else(|| error.to_string())
    })
}

/// What the superblock of a data file says.
pub fn superblock_of(path: &Path) -> Result<Superblock, String> {
    let mut zone = Vec::new();
    let read = File::open(path).and_then(|file| file.take(SUPERBLOCK_ZONE as u64).read_to_end(&mut zone));
    read.map_err(|error| {
        format!("{}: expected a data file: {error}: make one with `tigerchat format`", path.display())
    })?;
    superblock_in(&zone).map_err(|error| format!("{}: {error}", path.display()))
}

/// The same as another replica of the cluster has.
pub fn config_like(path: &Path, cluster: ClusterId, replica: ReplicaId) -> Result<ShardConfig, String> {
    let config = superblock_of(path)?.config;
    if config.cluster != cluster {
        let (path, found) = (path.display(), config.cluster);
        return Err(format!("{path}: expected a replica of cluster {cluster}, found one of {found}"));
    }
    Ok(ShardConfig { replica, ..config })
}

/// The members that another replica of a shard was formatted with, if this one is to be among them.
pub fn founders_like(path: &Path, replica: ReplicaId) -> Result<Members, String> {
    let members = superblock_of(path)?.members;
    if members.number == 0 && members.get(replica).is_some() {
        return Ok(members);
    }
    let first: Vec<u16> = members.ids().filter(|_| members.number == 0).map(|id| id.0).collect();
    Err(format!(
        "{}: expected --standby, or one of the first replicas of a shard that has not changed its members, found replica {} \
         (first ones: {first:?})",
        path.display(),
        replica.0
    ))
}

/// Whether a shard's state can be kept in such a file.
pub fn must_fit(path: &Path, config: &ShardConfig) -> Result<(), String> {
    let ShardConfig { limits, layout, pipeline, .. } = config;
    // Of entries in flight so many may be in the log beside those that are not checkpointed.
    let entries = 2 * u32::from(*pipeline);
    if layout.wal_slots >= entries && limits.is_sane() && shape_is_sane(limits, layout) {
        return Ok(());
    }
    Err(format!(
        "{}: expected sizes that fit each other (an even number of log entries, {entries} at least, blocks no \
         larger than entries, three of the largest messages in a block, no more than 2^24 rooms and threads, 1 to 2^24 \
         keys and present), found {layout:?} with bodies of up to {} bytes, {} rooms, {} threads, {} keys and {} present",
        path.display(),
        limits.body_max,
        limits.rooms,
        limits.threads,
        limits.keys,
        limits.present
    ))
}

/// The master key that a new data file is sealed with. None if it is not to be: that has to be said, but of a developer's.
pub fn key_for(
    config: &ShardConfig,
    flag: Option<&Path>,
    is_unsealed: bool,
) -> Result<Option<MasterKey>, String> {
    if is_unsealed {
        return Ok(None);
    }
    match MasterKey::find(flag)? {
        None if !is_dev(config) => Err(keys::missing(
            &"expected a master key to seal the file with, found none (`tigerchat key make FILE` makes one; --unsealed \
              leaves the file as anybody can read it who has the disk)",
        )),
        key => Ok(key),
    }
}

/// Whether a file is one of those that nobody minds to lose, or to show. By how many blocks it grows can't be chosen
/// but by the size.
pub fn is_dev(config: &ShardConfig) -> bool {
    let dev = shard_config(config.cluster, config.replica, Size::Dev).layout;
    config.layout.grid_step == dev.grid_step
}

/// Makes a replica's data file, sealed if there is a key.
pub fn format(
    path: &Path,
    config: &ShardConfig,
    members: Members,
    key: Option<&MasterKey>,
) -> Result<(), String> {
    must_fit(path, config)?;
    let envelope = key.map(|key| key.envelope(config));
    let zone = Superblock { envelope, ..Superblock::format(config.clone(), members) }.zone();
    disk::format(path, &zone, config.layout.hot_size())
}

pub fn replica_address(replica: u16) -> Address {
    Address::Replica { shard: SHARD, replica: ReplicaId(replica) }
}

/// Peers speak in the clear until they have certificates: only to themselves.
pub fn must_be_loopback(address: SocketAddr) -> Result<(), String> {
    if address.ip().is_loopback() {
        return Ok(());
    }
    Err(format!(
        "{address}: replicas and edges speak in the clear until mutual TLS comes, so only loopback addresses \
         (127.0.0.1, ::1) are allowed between them"
    ))
}

pub fn bind(address: SocketAddr, what: &str) -> Result<TcpListener, String> {
    TcpListener::bind(address).map_err(|error| {
        format!("{address}: can't listen for {what}: {error}: is another process using this port? choose another one")
    })
}

/// How a replica is started.
#[derive(Debug)]
pub struct ReplicaPlan<'a> {
    pub mode: Mode,
    pub peers: &'a [At],
    pub hold: bool,
    pub key: Option<&'a MasterKey>,
    pub timeouts: Timeouts,
}

/// A loop with one replica, and a line about it.
pub fn replica(
    path: &Path,
    listener: TcpListener,
    plan: &ReplicaPlan<'_>,
) -> Result<(Reactor, String), String> {
    let ReplicaPlan { mode, peers, hold, key, ref timeouts } = *plan;
    let (file, direct) = disk::open(path, mode)?;
    let mut zone = vec![0; SUPERBLOCK_ZONE];
    let read =
        File::open(path).and_then(|file| std::os::unix::fs::FileExt::read_exact_at(&file, &mut zone, 0));
    read.map_err(|error| format!("{}: its superblock can't be read: {error}", path.display()))?;
    let fail = |error| format!("{}: {error}", path.display());
    let superblock = Superblock::open(&zone).map_err(fail)?;
    let sealing = keys::sealer(&superblock, key).map_err(|why| format!("{}: {why}", path.display()))?;
    let config = superblock.config.clone();
    must_fit(path, &config)?;
    let replicas = superblock.members.list().len();
    // Later ones have their addresses in the members.
    if superblock.members.number == 0 && !superblock.members.is_unknown() && peers.len() != replicas {
        return Err(format!(
            "{}: expected the addresses of all {} replicas of this shard, in order, found {}",
            path.display(),
            replicas,
            peers.len()
        ));
    }
    let size = std::fs::metadata(path).map(|data| data.len()).unwrap_or(0);
    must_be_as_long(config.layout.hot_size(), size).map_err(|why| format!("{}: {why}", path.display()))?;
    // Made at once, its buffers would cost a start more than reading all tables: few are ever used together.
    let pool = Pool::lazy(&pool_classes(&config, FRAMES));
    let me = config.replica.0;
    let known = peers.iter().filter_map(|at| Some((at.id?, at.socket))).filter(|(replica, _)| *replica != me);
    let known = known.map(|(replica, socket)| (replica_address(replica), socket, replica > me)).collect();
    let wiring = Wiring {
        me: replica_address(me),
        listener: Some(listener),
        known,
        payload_max: config.layout.entry_max(),
        ws: None,
        line: None,
        frame_max: 0,
        connections_max: 0,
        site: Site::default(),
    };
    let mut reactor =
        Reactor::new(wiring, &pool).map_err(|error| format!("the event loop can't start: {error}"))?;
    let machine = Chat::with_seed(config.limits, &config.layout, u64::from_le_bytes(entropy()));
    let mut effects = Vec::new();
    let now = reactor.now();
    let binary = Releases { hold, ..Releases::OURS };
    let sealed = how_sealed(&sealing);
    let home = Some(moved::home(&file).map_err(|error| format!("{}: {error}", path.display()))?);
    let timeouts = timeouts.clone();
    let start = Start { timeouts, binary, sealing, home, file_size: size, ..Start::with_seed(entropy()) };
    let opened = Replica::open(&zone, machine, pool, start, now, &mut effects).map_err(fail)?;
    let disk = Disk::start(file, config.layout.grid(), reactor.waker());
    reactor.add_replica(FILE, disk, opened, effects);
    let io = if direct { "direct IO" } else { "buffered IO" };
    let of = if replicas == 0 { "a shard to join".into() } else { replicas.to_string() };
    let line =
        format!("replica {me} of {of} in cluster {}, {sealed}{io}, {}", config.cluster, path.display());
    Ok((reactor, line))
}

fn how_sealed(sealing: &Sealer) -> &'static str {
    match sealing {
        None => "not sealed, ",
        Some(sealing) if sealing.before().is_none() => "sealed, ",
        Some(_) => "sealed, with two keys (it goes over to the newer one as it runs), ",
    }
}

/// What an edge is started with.
#[derive(Debug)]
pub struct EdgePlan {
    pub cluster: ClusterId,
    pub replicas: Vec<At>,
    pub tokens: Vec<TokenEntry>,
    pub demo: bool,
    pub ws: TcpListener,
    pub line: Option<TcpListener>,
    pub site: Site,
    /// Largest entry of the shard, bytes, and the window of its sessions.
    pub entry_max: usize,
    pub window: u8,
}

/// A loop with an edge.
pub fn edge(plan: EdgePlan) -> Result<Reactor, String> {
    let EdgePlan { cluster, replicas, tokens, demo, ws, line, site, entry_max, window } = plan;
    let mut limits = EdgeLimits::for_shard(entry_max, window);
    limits.connections = limits.connections.min(sockets::room_for_clients()?);
    let edge = EdgeId(u64::from_le_bytes(entropy()) | 1);
    // The shard's entries may be larger than our requests, and so are its answers then.
    let mut classes = limits.pool_classes(FRAMES);
    classes.push(Class { size: PAYLOAD_MAX, count: FRAMES });
    let pool = Pool::lazy(&classes);
    let replicas: Vec<(u16, SocketAddr)> =
        replicas.iter().filter_map(|at| Some((at.id?, at.socket))).collect();
    let known = replicas.iter().map(|(id, socket)| (replica_address(*id), *socket, true)).collect();
    let replicas = replicas.iter().map(|(id, _)| ReplicaId(*id)).collect();
    let wiring = Wiring {
        me: Address::Edge(edge),
        listener: None,
        known,
        payload_max: PAYLOAD_MAX,
        ws: Some(ws),
        line,
        frame_max: limits.frame as usize,
        connections_max: limits.connections as usize,
        site,
    };
    let mut reactor =
        Reactor::new(wiring, &pool).map_err(|error| format!("the event loop can't start: {error}"))?;
    let config = EdgeConfig { cluster, edge, shard: SHARD, replicas, tokens, demo, limits, hears_once: true };
    let now = reactor.now();
    reactor.set_edge(Edge::new(config, pool, entropy(), now));
    Ok(reactor)
}

/// Calls `stop` for each loop when the process is told to end (Ctrl-C, SIGTERM).
pub fn stop_on_signals(stoppers: Vec<crate::server::reactor::Stopper>) -> Result<(), String> {
    use signal_hook::consts::{SIGINT, SIGTERM};
    let mut signals = signal_hook::iterator::Signals::new([SIGINT, SIGTERM])
        .map_err(|error| format!("signals can't be listened to: {error}"))?;
    std::thread::spawn(move || {
        if signals.forever().next().is_some() {
            stoppers.iter().for_each(crate::server::reactor::Stopper::stop);
        }
        // A second one means it.
        if signals.forever().next().is_some() {
            std::process::exit(130);
        }
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_size_that_is_offered_can_be_made_and_has_the_sizes_that_its_help_says() {
        for (size, fixed, step, most) in [(Size::Dev, 16, 4, 4 << 10), (Size::Standard, 1024, 64, 1 << 20)] {
            let config = shard_config(ClusterId(1), ReplicaId(0), size);
            assert_eq!(must_fit(Path::new("file"), &config), Ok(()));
            let layout = config.layout;
            let mib = |bytes: u64| bytes >> 20;
            assert_eq!(mib(layout.hot_size()), fixed);
            assert_eq!(mib(layout.grid().file_size(1) - layout.hot_size()), step);
            assert_eq!(mib(layout.file_size_max() - layout.hot_size()), most);
        }
    }

    #[test]
    fn sizes_that_do_not_fit_each_other_are_refused_before_a_file_is_made() {
        let path = std::env::temp_dir().join(format!("tigerchat-test-sizes-{}", std::process::id()));
        let sound = shard_config(ClusterId(1), ReplicaId(0), Size::Dev);
        let odd = Layout { wal_slots: 255, ..sound.layout };
        let cramped = Layout { block_sectors: 1, ..sound.layout };
        for layout in [odd, cramped] {
            let config = ShardConfig { layout, ..sound.clone() };
            let error = format(&path, &config, Members::first(3, 2).expect("a majority"), None).unwrap_err();
            assert!(error.contains("expected sizes that fit each other"), "{error}");
            assert!(!path.exists());
        }
    }
}

//! `tigerchat start` and `tigerchat edge`: one replica or one edge, configured by flags, with plain peer links on loopback.

use std::io::Write as _;

use tigerchat_core::edge::EdgeTimeouts;
use tigerchat_core::types::ReplicaId;
use tigerchat_core::vsr::replica::{ProtocolTimeouts, Timeouts};
use tigerchat_gateway::Listeners;
use tigerchat_gateway::http::origin::Origins;
use tigerchat_node::admin::SharedReport;
use tigerchat_node::data_file;
use tigerchat_node::edge_options::EdgeOptions;
use tigerchat_node::static_tokens::read_tokens;
use tigerchat_runtime::crypto::keys::MasterKey;
use tigerchat_runtime::error::{Failure, InFileExt as _};
use tigerchat_runtime::input::parse;
use tigerchat_runtime::net::peers::PeerOptions;
use tigerchat_server::checkpoint_flag;
use tigerchat_server::reactor::{LoopError, Reactor, Reload};
use tigerchat_server::signals::Signals;
use tigerchat_server::startup::{self, EdgePlan, ReplicaPlan, StartError};
use tigerchat_server::status_log::StatusLog;

use crate::cli;

/// Small, because the replicas of `start` share one machine.
const CACHE_MIB: u64 = 64;

#[derive(Debug, thiserror::Error)]
enum RunError {
    #[error("this is replica {0}, but neither --listen nor --peers gives its address")]
    NoAddress(u16),
    #[error("expected the addresses of all {expected} replicas of this shard, in order, found {found}")]
    Peers { expected: usize, found: usize },
    #[error("the replica stopped: {0}")]
    Replica(LoopError),
    #[error("the edge stopped: {0}")]
    Edge(LoopError),
}

pub(crate) fn replica(args: &cli::Start) -> Result<(), Failure> {
    let (file, peers) = (&args.file, startup::plain_targets(&args.peers)?);
    args.listen.iter().try_for_each(startup::require_loopback)?;
    let superblock = data_file::superblock_of(&args.file)?;
    let (me, members) = (superblock.config.replica, &superblock.members);
    let among_peers = peers.iter().find(|(id, _)| *id == me).map(|(_, target)| &target.endpoint);
    let listen = args.listen.as_ref().or(among_peers).ok_or(RunError::NoAddress(me.0)).in_file(file)?;
    // Replicas that joined later have their addresses in the members.
    if members.number == 0 && !members.is_unknown() && peers.len() != members.list().len() {
        let (expected, found) = (members.list().len(), peers.len());
        return Ok(Err(RunError::Peers { expected, found }).in_file(file)?);
    }
    let (listener, socket) = startup::bind(listen, "peers")?;
    let targets = peers.into_iter().filter(|(id, _)| *id != me).map(|(_, target)| target).collect();
    let options =
        PeerOptions { replica: Some(me), listener: Some(listener), targets, ..PeerOptions::default() };
    let mut reactor = Reactor::new(options, SharedReport::default()).map_err(StartError::from)?;

    let key = MasterKey::find(args.key.as_deref())?;
    let mut flag = checkpoint_flag::FlagWriter::new(args.tell_checkpoints.as_deref())?;
    let timeouts = Timeouts { scrub_cycle: args.scrub_cycle.0, ..Timeouts::default() };
    let mut status = StatusLog::new(timeouts.ping);
    let protocol = ProtocolTimeouts::recommended();
    let plan = ReplicaPlan {
        mode: args.io,
        hold_from: args.hold_release.then_some(tigerchat_core::types::FIRST_RELEASE),
        key: key.as_ref(),
        timeouts,
        protocol,
        memory_mib: 0,
        cache_mib: CACHE_MIB,
    };
    let about = startup::add_replica(&mut reactor, &args.file, &plan)?;
    Signals::without_reload()?.handle(vec![reactor.handle()], None);
    let _ = writeln!(std::io::stdout(), "{about}, listening on {socket}");
    let ended = reactor.run(|node, _| {
        status.check(node);
        flag.update(node);
    });
    Ok(ended.map_err(RunError::Replica).in_file(file)?)
}

pub(crate) fn edge(args: cli::Edge) -> Result<(), Failure> {
    // It stores no time, and neither a peer nor an operator could correct the one that it started with.
    tigerchat_runtime::clock::locked().trust_system();
    let (replicas, targets) = startup::plain_targets(&args.replicas)?.into_iter().unzip();
    let cluster = parse::parse_cluster(&args.cluster)?;
    let shard = data_file::shard_config(cluster, ReplicaId(0), args.size);
    let mut options = EdgeOptions::from_flags(&shard, args.clients.max_connections, 0)?;
    if !args.clients.origins.is_empty() {
        options.gateway.origins = Origins(args.clients.origins);
    }
    let (http, socket) = startup::bind_clients(&args.listen, "clients")?;
    let line = args.line.map(|line| startup::bind_clients(&line, "the line protocol")).transpose()?;
    let plan = EdgePlan {
        cluster,
        id: startup::random_edge_id(),
        replicas,
        tokens: read_tokens(&args.tokens)?,
        demo: false,
        listeners: Listeners { line: line.map(|(listener, _)| listener), ..Listeners::new(http) },
        options,
        timeouts: EdgeTimeouts::recommended(),
    };
    let options = PeerOptions { targets, ..PeerOptions::default() };
    let mut reactor = Reactor::new(options, SharedReport::default()).map_err(StartError::from)?;
    startup::add_edge(&mut reactor, plan)?;
    let handle = reactor.handle();
    let reload = move || match read_tokens(&args.tokens) {
        Ok(tokens) => handle.reload(Reload { tokens, ..Reload::default() }),
        Err(error) => tracing::error!("reload failed, the previous tokens stay in use: {error}"),
    };
    Signals::with_reload()?.handle(vec![reactor.handle()], Some(Box::new(reload)));
    let _ = writeln!(std::io::stdout(), "edge of cluster {cluster}, clients at {socket}");
    let mut status = StatusLog::default();
    Ok(reactor.run(|node, _| status.check(node)).map_err(RunError::Edge)?)
}

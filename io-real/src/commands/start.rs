//! `tigerchat start` and `tigerchat edge`: one replica or one edge, configured by flags, with plain peer links on loopback.

use std::io::Write as _;

use tigerchat_core::edge::Edge;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::node::Node;
use tigerchat_core::types::ReplicaId;
use tigerchat_core::vsr::replica::Timeouts;

use super::token::read_tokens;
use crate::cli::{self, parse};
use crate::crypto::keys::MasterKey;
use crate::gateway::Site;
use crate::server::checkpoint_flag;
use crate::server::launch::{self, EdgePlan, ReplicaPlan};
use crate::server::status_log::Standing;

pub fn replica(args: &cli::Start) -> Result<(), String> {
    let peers = parse::numbered(&args.peers);
    peers.iter().map(|at| at.socket).chain(args.listen).try_for_each(launch::must_be_loopback)?;
    let superblock = launch::superblock_of(&args.file)?;
    let me = superblock.config.replica.0;
    let among_peers = || peers.iter().find(|at| at.id == Some(me)).map(|at| at.socket);
    let listen = args.listen.or_else(among_peers).ok_or_else(|| {
        format!(
            "{}: this is replica {me}, but neither --listen nor --peers says where it listens",
            args.file.display()
        )
    })?;
    let listener = launch::bind(listen, "replicas and edges")?;
    let key = MasterKey::find(args.key.as_deref())?;
    let mut teller = checkpoint_flag::Teller::new(args.tell_checkpoints.as_deref())?;
    let timeouts = Timeouts { scrub_cycle: args.scrub_cycle.0, ..Timeouts::default() };
    let (mode, hold) = (args.io, args.hold_release);
    let plan = ReplicaPlan { mode, peers: &peers, hold, key: key.as_ref(), timeouts };
    let (reactor, about) = launch::replica(&args.file, listener, &plan)?;
    launch::stop_on_signals(vec![reactor.stopper()])?;
    let _ = writeln!(std::io::stdout(), "{about}, listening on {listen}");
    let mut standing = Standing::default();
    let ended = reactor.run(|node| {
        standing.look(node);
        teller.look(node);
    });
    ended.map_err(|why| format!("{}: the replica can't go on: {why}", args.file.display()))
}

pub fn edge(args: cli::Edge) -> Result<(), String> {
    args.replicas.iter().try_for_each(|at| launch::must_be_loopback(at.socket))?;
    let cluster = parse::parse_cluster(&args.cluster)?;
    let config = launch::shard_config(cluster, ReplicaId(0), args.size);
    let ws = launch::bind(args.listen, "clients")?;
    let line = args.line.map(|line| launch::bind(line, "the line protocol")).transpose()?;
    let plan = EdgePlan {
        cluster,
        replicas: parse::numbered(&args.replicas),
        tokens: read_tokens(&args.tokens)?,
        demo: false,
        ws,
        line,
        site: Site::default(),
        entry_max: config.layout.entry_max(),
        window: config.window,
    };
    let reactor = launch::edge(plan)?;
    launch::stop_on_signals(vec![reactor.stopper()])?;
    let _ = writeln!(std::io::stdout(), "edge of cluster {cluster}, clients at {}", args.listen);
    let mut refused = false;
    let tell = |node: &Node| {
        let is_refused = node.edge().is_some_and(Edge::is_refused);
        if is_refused != std::mem::replace(&mut refused, is_refused) {
            let why = ErrorCode::TooManyEdges.entry();
            let said = if is_refused { why.message } else { "the shard has room for this edge now" };
            let _ = writeln!(std::io::stderr(), "{said}");
        }
    };
    reactor.run(tell).map_err(|why| format!("the edge can't go on: {why}"))
}

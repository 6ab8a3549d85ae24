//! `tigerchat serve`: one node, with replicas, an edge or both, from one configuration file.

mod agent;
pub(crate) mod check;
mod data_file;
mod downtime;
pub(crate) mod exit;
pub(crate) mod hazards;
mod reload;
mod volume;

use std::net::TcpListener;
use std::sync::Arc;

use tigerchat_core::directory::DirectoryLog;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::link::EdgeNonce;
use tigerchat_gateway::Listeners;
use tigerchat_node::admin::{self, Report, SharedReport};
use tigerchat_node::config::{Config, Overrides};
use tigerchat_node::control::Control;
use tigerchat_node::control::configuration::check_tenants;
use tigerchat_node::control::restored::{learn_restore, would_have_marker};
use tigerchat_node::data_file::superblock_of;
use tigerchat_node::logging;
use tigerchat_node::metrics::Host;
use tigerchat_node::systemd::Notifier;
use tigerchat_runtime::clock::Timekeeper;
use tigerchat_runtime::crypto::entropy;
use tigerchat_runtime::crypto::jwt::Keyring;
use tigerchat_runtime::error::Failure;
use tigerchat_runtime::net::endpoint::{Endpoint, is_loopback};
use tigerchat_runtime::net::peers::{Identity, PeerOptions};
use tigerchat_runtime::net::redis::RedisBus;
use tigerchat_runtime::net::tls::Credentials;
use tigerchat_server::hosting::{OnChange, Store as _};
use tigerchat_server::reactor::Reactor;
use tigerchat_server::signals::Signals;
use tigerchat_server::startup::{self, EdgePlan, ReplicaPlan, StartError};
use tigerchat_server::status_log::StatusLog;
use tracing::{info, warn};

use self::reload::{Live, Loaded, Versions};
use crate::cli;

pub(crate) fn run(args: &cli::Serve) -> Result<(), Failure> {
    let signals = Signals::with_reload()?;
    let overrides = Overrides::from_process(args.flags());
    let mut config = Config::load(&args.config, &overrides)?;
    logging::start(config.values.choice("log.level"), config.values.choice("log.format"));
    require_node(&config)?;
    let log = learn_cluster(&mut config, &overrides)?;

    let loaded = Loaded::new(config.clone(), &overrides, &Keyring::default()).map_err(exit::BadFile)?;
    let credentials = loaded.credentials.clone();
    let known = Arc::clone(
        if log.directory().exists() { log.clone() } else { config.read_spare_directory() }.directory(),
    );
    check_tenants(&config, credentials.as_ref(), &known)?;
    let keyring = loaded.keyring();
    keyring.start()?;
    let redis = config.redis()?;
    let host = Host::of(&config);
    let certificate = Arc::clone(&host.certificate);
    certificate.configure(loaded.certificate.clone());
    let report = SharedReport::new(Report { host, ..Report::default() }.into());
    let versions = Versions::new(known.into());
    let (on_change, changes) = reload::watch(&versions);
    let timekeeper = Timekeeper::resume(&config.state_folder());
    downtime::check(&config, credentials.as_ref())?;
    let tokens = loaded.tokens.clone();
    let compared = loaded.compared.clone();
    let mut reactor = start(loaded.serving(&certificate), log, on_change, Arc::clone(&report))?;
    reactor.timekeeper = timekeeper;
    let mut systemd = Notifier::from_environment(Arc::clone(&report));
    if let Some(options) = redis {
        reactor.set_bus(Arc::new(RedisBus::start(options, reactor.edge_waker())?));
    }
    let control = credentials
        .clone()
        .map(|credentials| start_control(&config, credentials, &report, &mut reactor))
        .transpose()?;
    let mut volume = volume::Watch::start(&config, credentials.clone(), &report, reactor.handle())?;
    let live = Live {
        path: args.config.clone(),
        overrides,
        started: config.clone(),
        config: config.clone(),
        credentials,
        keyring,
        tokens,
        compared,
        certificate,
        versions,
        handle: reactor.handle(),
        report,
        control: control.clone(),
        records: Vec::new(),
        has_all_records: false,
        learned_restore: None,
    };
    signals.handle(vec![reactor.handle()], Some(live.start(changes).map_err(StartError::from)?));
    let mut status = StatusLog::new(config.timeouts.replica.ping);
    let result = reactor.run(|node, _| {
        status.check(node);
        volume.after_turn(node);
        systemd.iter_mut().for_each(Notifier::tick);
    });
    if let Some(control) = control {
        control.stop(result.as_ref().err().map(ToString::to_string));
    }
    result.map_err(|error| data_file::explain(&config, &error))?;
    info!("stopped");
    Ok(())
}

/// Finds the directory, and asks whether the cluster was restored if the node's webhooks depend on that.
fn learn_cluster(config: &mut Config, overrides: &Overrides) -> Result<DirectoryLog, Failure> {
    config.would_have_marker = would_have_marker(config);
    let log = agent::find_directory(config, overrides)?;

    let unlisted = config.unlisted_credentials(overrides)?;
    if config.must_ask_if_restored() {
        learn_restore(config, unlisted.as_ref(), reload::BRIEF_WAIT);
    }
    Ok(log)
}

fn require_node(config: &Config) -> Result<(), Failure> {
    if config.node.replica.is_some() || config.node.edge {
        return Ok(());
    }
    let cause =
        "this is an operator's configuration: `serve` needs a node with the role \"replica\" or \"edge\"";
    Err(config.node.origin.error(ErrorCode::ConfigConflict, cause).into())
}

/// Plain links have no keys, and so neither a control service nor an audit log.
fn start_control(
    config: &Config,
    credentials: Arc<Credentials>,
    report: &SharedReport,
    reactor: &mut Reactor,
) -> Result<Arc<Control>, Failure> {
    let started = Control::start(
        config.clone(),
        credentials,
        &data_file::describe(config),
        reactor.waker(),
        Arc::clone(report),
    );
    let (control, on_loop) = started.map_err(StartError::from)?;
    reactor.set_control(Arc::clone(&control), on_loop);
    Ok(control)
}

/// All ports are bound before the data file is touched, so a node that cannot listen formats nothing.
fn start(
    Loaded { config, credentials, tokens, edge, .. }: Loaded,
    log: DirectoryLog,
    on_change: OnChange,
    report: SharedReport,
) -> Result<Reactor, Failure> {
    let (listen, node, timeouts) = (config.listen(), &config.node, &config.timeouts);
    let peers = listen.peers.map(|address| bind_peers(&config, &address)).transpose()?;
    let has_tls = config.certificate_files().is_some();
    let bind_clients = if has_tls { startup::bind } else { startup::bind_clients };
    let clients = listen.clients.map(|address| bind_clients(&address, "clients")).transpose()?;
    let http3 = clients.as_ref().filter(|_| config.values.parsed("http.http3"));
    let http3 = http3.map(|(_, socket)| startup::bind_http3(*socket)).transpose()?;
    let line_tls =
        listen.line_tls.map(|address| startup::bind(&address, "the line protocol over TLS")).transpose()?;
    let line = listen.line.map(|address| startup::bind_clients(&address, "the line protocol")).transpose()?;
    let (admin, admin_address) =
        startup::bind(&listen.admin.expect("a node has an address"), "admin requests")?;
    admin::spawn(admin, Arc::clone(&report)).map_err(StartError::from)?;
    let data_file = data_file::prepare_first(&config, credentials.as_ref(), &log)?;

    let peers = peers.or_else(|| credentials.as_ref().and_then(|_| bind_for_operators(&config)));

    let shown =
        |bound: &Option<(TcpListener, _)>| bound.as_ref().map(|(_, socket)| tracing::field::display(*socket));
    let [peers_address, clients_address, line_address, line_tls_address] =
        [&peers, &clients, &line, &line_tls].map(shown);
    let nonce = EdgeNonce(entropy());
    let options = PeerOptions {
        replica: node.replica,
        listener: peers.map(|(listener, _)| listener),
        targets: config.targets(),
        identity: Identity { credentials: credentials.clone(), edge: node.edge.then_some(nonce) },
        timeouts: timeouts.link,
    };
    let mut reactor = Reactor::new(options, report).map_err(StartError::from)?;
    if let Some((path, key)) = &data_file {
        let mut plan = ReplicaPlan { key: key.as_ref(), ..config.plan() };
        plan.hold_from = plan.hold_from.and(Some(log.directory().lowest_release()));
        info!("{}", startup::add_replica(&mut reactor, path, &plan)?);
    }
    reactor.set_receipt_key(credentials);
    if let Some(((http, _), options)) = clients.zip(edge) {
        if tokens.is_empty() && options.keyring.count() == 0 {
            warn!(
                "the tokens file is empty, so no client can connect: run `tigerchat token USER --append-to FILE` and send SIGHUP"
            );
        }
        let [line, line_tls] = [line, line_tls].map(|bound| bound.map(|(listener, _)| listener));
        let plan = EdgePlan {
            cluster: config.cluster,
            id: nonce.edge_id(&node.name),
            replicas: config.replicas(),
            tokens,
            demo: false,
            listeners: Listeners { http, line, line_tls, http3 },
            options,
            timeouts: timeouts.edge,
        };
        startup::add_edge(&mut reactor, plan)?;
    }
    let first =
        data_file.map(|(path, _)| superblock_of(&path)).transpose()?.map(|superblock| superblock.config);
    reactor
        .set_agent(agent::plan(&config, log, nonce.edge_id(&node.name), first.as_ref(), on_change))
        .map_err(StartError::from)?;
    let (cluster, security) = (config.cluster, config.values.text("peers.security"));
    info!(node = node.name, %cluster, security, peers = peers_address, clients = clients_address, line = line_address, line_tls = line_tls_address, admin = %admin_address, "started");
    Ok(reactor)
}

fn bind_peers(
    config: &Config,
    address: &Endpoint,
) -> Result<(TcpListener, std::net::SocketAddr), StartError> {
    let (listener, socket) = startup::bind(address, "peers")?;
    // Debian and Ubuntu map a machine's own name to 127.0.1.1.
    if is_loopback(socket.ip())
        && !address.is_loopback()
        && config.nodes.iter().any(|node| node.name != config.node.name && node.address.is_some())
    {
        warn!(
            "{address} is {socket} on this machine, which other hosts cannot reach: correct the hosts file, or set the addresses under [listen]"
        );
    }
    Ok((listener, socket))
}

/// An edge-only node serves clients without a peer port, so it starts even if it cannot have one.
fn bind_for_operators(config: &Config) -> Option<(TcpListener, std::net::SocketAddr)> {
    let address = config.values.optional("listen.peers").or_else(|| config.node.address.clone())?;
    if config.targets().iter().any(|replica| replica.endpoint == address) {
        warn!("`tigerctl` cannot reach this node: a replica has the same address, {address}");
        return None;
    }
    let bound = bind_peers(config, &address);
    bound.inspect_err(|error| warn!("`tigerctl` cannot reach this node, set listen.peers: {error}")).ok()
}

//! `tigerchat init`: a folder for each node and one for the operator, with keys and a configuration.
//!
//! Invariant: it never overwrites. All names and addresses are checked before anything is written, and after a failure the
//! folders that it created are removed. With `--add`, it appends the new nodes to the configurations that exist.

mod certificates;
mod instructions;
pub(crate) mod renew;
mod restore;
pub(crate) mod template;
mod tenants;

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tigerchat_core::directory::Directory;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::order;
use tigerchat_core::types::{ClusterId, ReplicaId};
use tigerchat_node::backup;
use tigerchat_node::config::nodes::Node;
use tigerchat_node::config::{Config, ConfigError, ConfigFile, FILE_NAME, Origin, Overrides};
use tigerchat_node::control::client::learn_directory;
use tigerchat_runtime::crypto::jwt::key_file::KeyFileError;
use tigerchat_runtime::crypto::signing::Signer;
use tigerchat_runtime::crypto::{entropy, keys};
use tigerchat_runtime::disk;
use tigerchat_runtime::error::{Failure, FileError, numbered};

use self::certificates::Authority;
use self::template::Shared;
use crate::cli;
use crate::ctl::fleet::Fleet;
use crate::ctl::roster;

const OPERATOR: &str = "operator";
const FOUNDERS_MAX: usize = 7;
/// The directory's first change lists all nodes, and must fit in a message.
const NODES_MAX: usize = 64;

#[derive(Debug, thiserror::Error)]
pub(crate) enum InitError {
    #[error("{}", numbered(ErrorCode::CannotCreate, format_args!("{} exists already, and init never overwrites: choose another folder, or use --add with a new name", .0.display())))]
    Exists(PathBuf),
    #[error("{}", numbered(ErrorCode::CannotCreate, format_args!("{}: {}", .0.display(), .1)))]
    Write(PathBuf, io::Error),
    #[error("{}", numbered(ErrorCode::CannotCreate, .0))]
    Secret(FileError),
    #[error(transparent)]
    Key(#[from] keys::KeyError),
    #[error("{}", numbered(ErrorCode::CertificateInvalid, format_args!("cannot issue a certificate with operator/{}: {}", certificates::AUTHORITY_KEY, .0)))]
    Certificate(#[from] rcgen::Error),
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("{0}")]
    Restore(Failure),
    #[error(transparent)]
    TokenKey(#[from] KeyFileError),
}

pub(crate) fn run(args: &cli::Init) -> Result<(), InitError> {
    let source = restore::Source::open(args).map_err(InitError::Restore)?;
    let args = source.as_ref().map_or(args, |source| &source.args);
    let operator_file = args.dir.join(OPERATOR).join(FILE_NAME);
    let mut existing = args.add.then(|| Config::load(&operator_file, &Overrides::default())).transpose()?;
    let directory = existing.as_mut().map(adopt_directory).unwrap_or_default();
    let (mut shared, known) = match &existing {
        Some(config) => (Shared::of(config, &directory)?, config.nodes.as_slice()),
        None => {
            let cluster = args.cluster.unwrap_or_else(|| ClusterId(u128::from_le_bytes(entropy())));
            (Shared::new(cluster, args), &[][..])
        }
    };
    source.iter().try_for_each(|source| source.carry_over(&mut shared))?;
    // The ids of removed nodes are never used again.
    let unused = directory.nodes.keys().last().map_or(0, |id| id.0.saturating_add(1));
    let mut new = plan(args, known, existing.as_ref().map_or(0, Config::next_replica).max(unused))?;
    let standby = assign_region(args, known, &directory, &mut new)?;
    if let Some(Node { name, origin, .. }) = existing.as_ref().and_then(|config| in_the_way(config, &new)) {
        let cause = format!(
            "the removed node {name} had the same name or address: delete [nodes.{name}] from this file"
        );
        return Err(origin.error(ErrorCode::ConfigConflict, cause).into());
    }
    let others = if args.add { configurations(&args.dir, shared.cluster, &new) } else { Vec::new() };

    let mut created = Vec::new();
    let written = write(&args.dir, &shared, known, &mut new, &mut created)
        .and_then(|()| source.iter().try_for_each(|source| source.write(&new)).map_err(InitError::Restore));
    if written.is_err() {
        created.iter().for_each(|folder| drop(fs::remove_dir_all(folder)));
    }
    written?;
    if args.add {
        let tables: String = new.iter().map(|node| format!("\n{}", node.to_toml())).collect();
        others.iter().try_for_each(|path| append(path, &tables))?;
        if shared.has_shards() || standby.is_some() {
            let has_edges = directory.is_extended() && list_edges(&operator_file, &new);
            instructions::print_added_to_directory(&args.dir, &new, has_edges, standby);
        } else {
            instructions::print_added(&args.dir, &new, &tables, &others);
        }
    } else {
        instructions::print_created(&args.dir, shared.cluster, &new);
    }
    Ok(())
}

/// Gives the operator's configuration the nodes of the cluster's directory, if that is cached or a node answers.
fn adopt_directory(config: &mut Config) -> Arc<Directory> {
    let credentials = config.credentials(&Overrides::default()).ok().flatten();
    let fetched = credentials.map(|mut it| learn_directory(config, &mut it)).unwrap_or_default();
    let log = std::cmp::max_by_key(config.read_directory(), fetched, |log| log.directory().position());
    config.adopt(log.directory());
    Arc::clone(log.directory())
}

/// Returns the region of the new nodes if it is not the active one.
fn assign_region<'a>(
    args: &'a cli::Init,
    known: &[Node],
    directory: &Directory,
    new: &mut [Node],
) -> Result<Option<&'a str>, ConfigError> {
    let first = known.iter().filter(|node| node.replica.is_some()).min_by_key(|node| node.replica);
    let (active, given) =
        (directory.active_region().or(first.and_then(|node| node.region.as_deref())), args.region.as_deref());
    new.iter_mut()
        .filter(|node| !node.operator)
        .for_each(|node| node.region = given.or(active).map(Into::into));
    let standby = given.filter(|name| args.add && Some(*name) != active.or(first.map(Node::region)));
    match directory.standby().filter(|it| standby.is_some_and(|name| name != it.name)) {
        Some(other) => Err(Origin::Flag.error(
            ErrorCode::ConfigConflict,
            format!("--region: a cluster has one standby region, and this one has {}", other.name),
        )),
        None => Ok(standby),
    }
}

/// Lists the new edges in the directory, so that they only need to be started. Returns whether it did.
fn list_edges(operator_file: &Path, new: &[Node]) -> bool {
    let mut edges = new.iter().filter(|node| node.replica.is_none());
    let listed: Result<(), Failure> =
        edges.try_for_each(|edge| Ok(roster::add_peer(&mut Fleet::load(operator_file)?, edge)?));
    listed.inspect_err(|error| println!("The directory does not list the new edges yet: {error}")).is_ok()
}

fn check_counts(args: &cli::Init) -> Result<(), String> {
    let (nodes, replicas) = (args.nodes.len(), args.replica_count());
    let most = if args.shards.is_some() { NODES_MAX } else { FOUNDERS_MAX };
    if !args.add && !(1..=most).contains(&nodes) {
        return Err(format!("expected 1 to {most} of --node NAME=HOST, found {nodes}"));
    }
    if replicas > nodes {
        return Err(format!("--replicas {replicas} needs as many of --node NAME=HOST, found {nodes}"));
    }
    Ok(())
}

/// The new nodes, still without keys.
fn plan(args: &cli::Init, known: &[Node], first_replica: u16) -> Result<Vec<Node>, InitError> {
    let invalid = |cause: String| InitError::from(Origin::Flag.error(ErrorCode::ConfigConflict, cause));
    check_counts(args).map_err(invalid)?;
    for (at, (name, _)) in args.zones.iter().enumerate() {
        if args.nodes.iter().all(|host| host.name != *name)
            || args.zones[..at].iter().any(|(other, _)| other == name)
        {
            return Err(invalid(format!("--zone {name}=...: expected the name of a --node, once")));
        }
    }
    let node = |name: &str, address, replica| {
        let zone = args.zones.iter().find(|(node, _)| node == name).map(|(_, zone)| zone.clone());
        let (name, operator) = (name.into(), Option::is_none(&address));
        Node {
            name,
            address,
            zone,
            region: None,
            replica,
            edge: !operator,
            operator,
            role: None,
            keys: Vec::new(),
            origin: Origin::Flag,
        }
    };
    let replicas = args.nodes.iter().zip((first_replica..=u16::MAX).map(|id| Some(ReplicaId(id))));
    let hosts = replicas.chain(args.edges.iter().map(|edge| (edge, None)));
    let hosts = hosts.map(|(host, replica)| node(&host.name, Some(host.address.clone()), replica));
    let new: Vec<Node> = hosts.chain((!args.add).then(|| node(OPERATOR, None, None))).collect();
    for (at, node) in new.iter().enumerate() {
        let folder = args.dir.join(&node.name);
        if folder.symlink_metadata().is_ok() {
            return Err(InitError::Exists(folder));
        }
        for other in known.iter().chain(&new[..at]) {
            if other.name == node.name {
                return Err(invalid(format!("the name {:?} is taken: each node needs its own", node.name)));
            }
            if let Some(port) = template::shared_port(node, other) {
                return Err(invalid(format!(
                    "nodes {} and {} would both listen on {port}: on one host, give each node a port at least 4 from the others, \
                     as in {0}=HOST:7877 and {1}=HOST:7887",
                    other.name, node.name
                )));
            }
        }
    }
    Ok(new)
}

fn write(
    dir: &Path,
    shared: &Shared,
    known: &[Node],
    new: &mut [Node],
    created: &mut Vec<PathBuf>,
) -> Result<(), InitError> {
    disk::create_private_folder(dir).map_err(|error| InitError::Write(dir.into(), error))?;
    for node in new.iter_mut() {
        let folder = dir.join(&node.name);
        let failed = |error: io::Error| match error.kind() {
            io::ErrorKind::AlreadyExists => InitError::Exists(folder.clone()),
            _ => InitError::Write(folder.clone(), error),
        };
        // A failure removes the folder, so it must be new. `plan` cannot see one that another process makes meanwhile, or
        // one behind a missing parent, as in `missing/../cluster`.
        disk::private_folder().create(&folder).map_err(failed)?;
        created.push(folder.clone());
        disk::flush_folder_of(&folder).map_err(failed)?;

        node.keys.push(Signer::make_file(&folder.join("node.key")).map_err(InitError::Secret)?.public());
        if node.replica.is_some() {
            keys::make_file(&folder.join("master.key")).map_err(InitError::Secret)?;
        }
        if node.operator {
            keys::make_file(&folder.join(backup::trust::KEY_FILE)).map_err(InitError::Secret)?;
        }
        if node.edge {
            keys::write_secret(&folder.join("tokens"), template::TOKENS).map_err(InitError::Secret)?;
        }
    }
    let edges: Vec<PathBuf> = new.iter().filter(|node| node.edge).map(|node| dir.join(&node.name)).collect();
    shared.tenants.write(dir, &edges)?;
    let authority = Authority::open(&dir.join(OPERATOR), shared.cluster)?;
    let all: Vec<&Node> = known.iter().chain(&*new).collect();
    for node in &*new {
        if let Some(address) = &node.address {
            authority.issue(&dir.join(&node.name), address)?;
        }
        let path = dir.join(&node.name).join(FILE_NAME);
        keys::write_secret(&path, &shared.render(node, &all)).map_err(InitError::Secret)?;
        Config::load(&path, &Overrides::default())?;
    }
    Ok(())
}

/// Whether a configuration is in an encoding that can be appended to.
fn is_utf8(path: &Path) -> bool {
    fs::read_to_string(path)
        .is_ok_and(|raw| ConfigFile::read(path).is_ok_and(|file| raw.ends_with(file.text())))
}

/// The configurations of this cluster in the folders of `dir` that can take the tables of these nodes. One that still lists
/// a removed node with the same name or address cannot.
fn configurations(dir: &Path, cluster: ClusterId, new: &[Node]) -> Vec<PathBuf> {
    let is_ours = |path: &PathBuf| {
        let can_take = |config: Config| config.cluster == cluster && in_the_way(&config, new).is_none();
        is_utf8(path) && Config::load(path, &Overrides::default()).is_ok_and(can_take)
    };
    let folders = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut paths: Vec<PathBuf> =
        folders.map(|folder| folder.path().join(FILE_NAME)).filter(is_ours).collect();
    order::sort(&mut paths);
    paths
}

fn in_the_way(config: &Config, new: &[Node]) -> Option<Node> {
    let clashes =
        |old: &Node| new.iter().any(|node| node.name == old.name || node.check_differs_from(old).is_err());
    config.listed_nodes().into_iter().find(clashes)
}

pub(crate) fn append(path: &Path, tables: &str) -> Result<(), InitError> {
    if !is_utf8(path) {
        return Err(InitError::Write(
            path.into(),
            io::Error::other("tables can be added only to a file in UTF-8"),
        ));
    }
    let appended = OpenOptions::new().append(true).open(path).and_then(|mut file| {
        file.write_all(tables.as_bytes())?;
        file.sync_all()
    });
    appended.map_err(|error| InitError::Write(path.into(), error))
}

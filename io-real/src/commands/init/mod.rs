//! `tigerchat init`: a folder for each node and one for the operator, with keys and a configuration.
//!
//! Invariant: it never overwrites. All names and addresses are checked before anything is written, and after a failure the
//! folders that it created are removed. With `--add`, it appends the new nodes to the configurations that exist.

mod certificates;
mod instructions;
mod template;
mod tenants;

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tigerchat_core::directory::Directory;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::types::{ClusterId, ReplicaId};

use self::certificates::Authority;
use self::template::Shared;
use crate::cli;
use crate::config::nodes::Node;
use crate::config::{Config, ConfigError, ConfigFile, FILE_NAME, Origin, Overrides};
use crate::crypto::entropy;
use crate::crypto::keys;
use crate::crypto::signing::Signer;
use crate::disk;
use crate::error::{FileError, numbered};
use crate::server::control::client::fetch_directory;

const OPERATOR: &str = "operator";
const FOUNDERS_MAX: usize = 7;

#[derive(Debug, thiserror::Error)]
pub enum InitError {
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
}

pub fn run(args: &cli::Init) -> Result<(), InitError> {
    let operator_file = args.dir.join(OPERATOR).join(FILE_NAME);
    let mut existing = args.add.then(|| Config::load(&operator_file, &Overrides::default())).transpose()?;
    let directory = existing.as_mut().map(adopt_directory).unwrap_or_default();
    let (shared, known) = match &existing {
        Some(config) => (Shared::of(config)?, config.nodes.as_slice()),
        None => {
            let cluster = args.cluster.unwrap_or_else(|| ClusterId(u128::from_le_bytes(entropy())));
            (Shared::new(cluster, args), &[][..])
        }
    };
    // The ids of removed nodes are never used again.
    let unused = directory.nodes.keys().last().map_or(0, |id| id.0.saturating_add(1));
    let mut new = plan(args, known, existing.as_ref().map_or(0, Config::next_replica).max(unused))?;
    let others = if args.add { configurations(&args.dir, shared.cluster) } else { Vec::new() };

    let mut created = Vec::new();
    let written = write(&args.dir, &shared, known, &mut new, &mut created);
    if written.is_err() {
        created.iter().for_each(|folder| drop(fs::remove_dir_all(folder)));
    }
    written?;
    if args.add {
        let tables: String = new.iter().map(|node| format!("\n{}", node.to_toml())).collect();
        others.iter().try_for_each(|path| append(path, &tables))?;
        if directory.exists() || shared.has_shards() {
            instructions::print_added_to_directory(&args.dir, &new);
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
    let fetched = credentials.map(|credentials| fetch_directory(config, &credentials)).unwrap_or_default();
    let log = std::cmp::max_by_key(config.read_directory(), fetched, |log| log.directory().version);
    config.adopt(log.directory());
    Arc::clone(log.directory())
}

/// The new nodes, still without keys.
fn plan(args: &cli::Init, known: &[Node], first_replica: u16) -> Result<Vec<Node>, InitError> {
    let invalid = |cause: String| InitError::from(Origin::Flag.error(ErrorCode::ConfigConflict, cause));
    if !args.add && !(1..=FOUNDERS_MAX).contains(&args.nodes.len()) {
        return Err(invalid(format!(
            "expected 1 to {FOUNDERS_MAX} of --node NAME=HOST, found {}",
            args.nodes.len()
        )));
    }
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
    for node in new.iter_mut() {
        let folder = dir.join(&node.name);
        disk::create_private_folder(&folder).map_err(|error| InitError::Write(folder.clone(), error))?;
        created.push(folder.clone());
        node.keys.push(Signer::make_file(&folder.join("node.key")).map_err(InitError::Secret)?.public());
        if node.replica.is_some() {
            keys::make_file(&folder.join("master.key")).map_err(InitError::Secret)?;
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

/// The configurations of this cluster in the folders of `dir`, if they are in an encoding that can be appended to.
fn configurations(dir: &Path, cluster: ClusterId) -> Vec<PathBuf> {
    let is_ours = |path: &PathBuf| {
        let is_utf8 = fs::read_to_string(path)
            .is_ok_and(|raw| ConfigFile::read(path).is_ok_and(|file| raw.ends_with(file.text())));
        is_utf8 && Config::load(path, &Overrides::default()).is_ok_and(|config| config.cluster == cluster)
    };
    let folders = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut paths: Vec<PathBuf> =
        folders.map(|folder| folder.path().join(FILE_NAME)).filter(is_ours).collect();
    paths.sort();
    paths
}

fn append(path: &Path, tables: &str) -> Result<(), InitError> {
    let appended = OpenOptions::new().append(true).open(path).and_then(|mut file| {
        file.write_all(tables.as_bytes())?;
        file.sync_all()
    });
    appended.map_err(|error| InitError::Write(path.into(), error))
}

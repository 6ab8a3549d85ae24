//! `tigerchat init --restore`: a new cluster whose nodes' folders hold the data of a backup.
//!
//! Each data file is encrypted with its new node's master key, so no key of the old cluster's disks reaches a new host.

use std::path::Path;

use tigerchat_node::backup::archive::Archive;
use tigerchat_node::backup::cluster;
use tigerchat_node::backup::trust::Trust;
use tigerchat_node::config::nodes::Node;
use tigerchat_node::config::{Config, FILE_NAME, Overrides};
use tigerchat_node::data_file::{Size, is_dev};
use tigerchat_runtime::error::Failure;

use super::template::Shared;
use super::tenants::Tenants;
use super::{InitError, OPERATOR};
use crate::backup::restore::WEBHOOKS_NOTE;
use crate::backup::store;
use crate::cli;
use crate::ctl::reconcile::result_line;

pub(crate) struct Source {
    archive: Archive,
    _local: store::Local,
    operator: Option<Config>,
    /// The arguments, with the size and the number of shards of the backup.
    pub args: cli::Init,
}

impl Source {
    pub(crate) fn open(args: &cli::Init) -> Result<Option<Self>, Failure> {
        let Some(from) = &args.restore else { return Ok(None) };
        let operator = args.old_operator.as_deref().map(load).transpose()?;
        let wanted = match &operator {
            Some(config) => store::Wanted::Of(config.cluster),
            None => store::Wanted::SignedBy(args.keys.signed_by.as_ref()),
        };
        let local = store::fetch(from, wanted)?;
        let folder = &local.path;

        let mut archive = match &operator {
            Some(config) => {
                let mut adopted = config.clone();
                adopted.adopt(config.read_directory().directory());
                Archive::of_cluster(folder, &adopted, &args.keys)?
            }
            None => Archive::open(folder, Trust::new(&args.keys, None))?,
        };
        let steps =
            operator.as_ref().map(|it| archive.amend_directory(&it.read_directory())).unwrap_or_default();
        if !steps.is_empty() {
            println!("the old operator's folder has changes from after the backup:");
            steps.iter().for_each(|step| println!("{}", result_line(step)));
        }

        let size = if is_dev(&archive.first()?.superblock().config) { Size::Dev } else { Size::Standard };
        let shards = archive.directory().map(|log| log.directory().data_shards().count() as u32);
        Ok(Some(Self { archive, _local: local, operator, args: cli::Init { size, shards, ..args.clone() } }))
    }

    /// Takes over the old operator's tenants and sizes, and shows the hold of webhooks in the edges' files.
    pub(crate) fn carry_over(&self, shared: &mut Shared) -> Result<(), InitError> {
        shared.refuses_unsafe =
            self.operator.as_ref().is_none_or(|old| old.values.parsed("node.refuse_unsafe"));
        if shared.refuses_unsafe {
            shared.settings.insert("edge.webhooks", "hold".into());
        }

        let Some(old) = &self.operator else { return Ok(()) };
        let log = self.archive.directory().cloned().unwrap_or_default();
        shared.tenants = Tenants::inherited(old, log.directory())?;
        let is_size = |key: &str| {
            key.starts_with("shard.") && !["shard.replicas", "shard.replication_quorum"].contains(&key)
        };
        for (key, text) in old.values.given().filter(|(key, _)| is_size(key)) {
            shared.settings.insert(key, text.into());
        }
        Ok(())
    }

    /// Writes the data files into the folders of `nodes`.
    pub(crate) fn write(&self, nodes: &[Node]) -> Result<(), Failure> {
        let (hosts, partial) = (nodes.iter().filter(|node| node.replica.is_some()), self.args.partial);
        let hosts = hosts.map(|node| load(&self.args.dir.join(&node.name))).collect::<Result<Vec<_>, _>>()?;
        if self.archive.directory().is_some() {
            cluster::restore(&self.archive, &hosts, partial)?;
        } else {
            let (mut backup, founders) = (self.archive.first()?, hosts[0].founders()?);
            backup.set_members(founders.clone());
            let mut voters =
                hosts.iter().filter(|host| host.node.replica.is_some_and(|id| founders.is_voter(id)));
            voters.try_for_each(|host| backup.restore_sole_shard(host, partial))?;
        }
        if self.operator.is_none() {
            eprintln!(
                "warning: without --old-operator, only the tenants and public keys of the backup's directory are kept, if it has \
                 one. Add the others to {OPERATOR}/{FILE_NAME} and to each node"
            );
        }
        eprintln!("{WEBHOOKS_NOTE}");
        println!();
        Ok(())
    }
}

/// The master key is pinned to the folder's own, because the environment may hold the key of the backup.
fn load(folder: &Path) -> Result<Config, Failure> {
    let key = std::path::absolute(folder.join("master.key"))?.display().to_string();
    Ok(Config::load(
        &folder.join(FILE_NAME),
        &Overrides { variables: Vec::new(), flags: vec![("storage.master_key_file".into(), key)] },
    )?)
}

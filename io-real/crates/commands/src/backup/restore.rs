//! `tigerchat restore`: creates a data file of a new cluster from a backup.

use tigerchat_core::errors::ErrorCode;
use tigerchat_core::types::{ClusterId, ReplicaId};
use tigerchat_node::backup::archive::{Archive, has_many_shards};
use tigerchat_node::backup::restore::{Backup, Invalid, invalid};
use tigerchat_node::backup::trust::Trust;
use tigerchat_node::backup::{cluster, marker};
use tigerchat_node::config::{Config, Overrides};
use tigerchat_node::data_file;
use tigerchat_runtime::crypto::entropy;
use tigerchat_runtime::error::Failure;
use tigerchat_runtime::input::parse;

use super::store::{self, Wanted};
use crate::cli::Restore;

pub(crate) const WEBHOOKS_NOTE: &str = "note: set edge.webhooks on each edge: \"send\" if this cluster replaces the original, and \
    \"hold\" if it is a test copy. Otherwise an edge holds its webhooks only if it has node.refuse_unsafe";

pub(crate) fn run(args: &Restore) -> Result<(), Failure> {
    write_files(args)?;
    eprintln!("{WEBHOOKS_NOTE}");
    Ok(())
}

fn write_files(args: &Restore) -> Result<(), Failure> {
    let local = store::fetch(&args.from, Wanted::SignedBy(args.keys.signed_by.as_ref()))?;
    let from = &local.path;
    let (is_of_cluster, trust) = (has_many_shards(from), Trust::new(&args.keys, args.key.clone()));
    let Some(path) = &args.config else {
        if is_of_cluster {
            return Err(invalid(from, Invalid::NeedsConfig).into());
        }
        let given = args.cluster.as_deref().zip(args.replica).zip(args.out.clone());
        let ((cluster, replica), out) = given.expect("required without --config");
        let cluster = match cluster {
            "new" => ClusterId(u128::from_le_bytes(entropy())),
            text => parse::parse_cluster(text)?,
        };
        let backup = Backup::open(from, &trust, None)?;
        let key = data_file::key_for(&backup.superblock().config, args.key.as_deref(), args.unsealed)?;
        let draft = backup.draft(Some((cluster, ReplicaId(replica))), key.as_ref(), out.clone())?;
        if let Some(others) = backup.other_shards(draft.has_ranges) {
            eprintln!(
                "warning: this is one shard of a cluster, without {others}: the file can be read, but is no whole cluster"
            );
        }
        marker::write(out.parent().expect("it names a file"), cluster)?;
        return draft.finish();
    };
    let config = Config::load(path, &Overrides::from_process(Vec::new()))?;
    if config.node.replica.is_none() {
        let cause = "expected the configuration of a node with the role \"replica\"";
        return Err(config.node.origin.error(ErrorCode::ConfigConflict, cause).into());
    }
    if is_of_cluster {
        return cluster::restore(&Archive::open(from, trust)?, &[config], args.partial);
    }
    Backup::open(from, &trust, None)?.restore_sole_shard(&config, args.partial)
}

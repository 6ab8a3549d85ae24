//! `tigerchat format`: creates a replica's data file.

use tigerchat_core::shard::membership::Members;
use tigerchat_core::store::sealing::KeyId;
use tigerchat_core::types::{ClusterId, ReplicaId};
use tigerchat_node::{capacity, data_file};
use tigerchat_runtime::crypto::entropy;
use tigerchat_runtime::error::Failure;
use tigerchat_runtime::input::parse;
use tigerchat_runtime::object;

use crate::cli;

#[derive(Debug, thiserror::Error)]
enum MembersError {
    #[error(
        "expected 1 to 7 replicas and a replica id below that number, found replica {replica} of {replicas}"
    )]
    Range { replica: u16, replicas: u8 },
    #[error(transparent)]
    Quorum(#[from] data_file::UnsafeQuorum),
}

pub(crate) fn run(args: &cli::Format) -> Result<(), Failure> {
    let cluster = match args.cluster.as_str() {
        "new" => ClusterId(u128::from_le_bytes(entropy())),
        text => parse::parse_cluster(text)?,
    };
    let replica = ReplicaId(args.replica);
    let members = match &args.like {
        _ if args.standby => Members::unknown(),
        Some(like) => data_file::founders_like(like, replica)?,
        None => first_members(args)?,
    };
    let replicas = (!args.standby).then_some(members.list().len());
    let config = match &args.like {
        Some(like) => data_file::config_like(like, cluster, replica)?,
        None => {
            let mut config = data_file::shard_config(cluster, replica, args.size);
            args.limits.apply(&mut config);
            config
        }
    };
    capacity::check(&args.file, &config)?;
    let key = data_file::key_for(&config, args.key.as_deref(), args.unsealed)?;
    data_file::format(&args.file, &config, members, key.as_ref())?;
    let sealed = key.map(|key| KeyId(&key.id()).to_string());
    if args.json {
        println!(
            "{}",
            object!({"file": args.file, "cluster": cluster.to_string(), "replica": args.replica, "replicas": replicas,
            "sealed_with": sealed, "memory_max": capacity::memory(&config)})
        );
        return Ok(());
    }
    let of = replicas.map_or("a shard to join".into(), |count| count.to_string());
    let sealed = sealed.map_or("not encrypted".into(), |id| format!("encrypted with master key {id}"));
    let memory = capacity::memory_shown(&config);
    println!(
        "{}: replica {} of {of} in cluster {cluster}, {sealed}, needs up to {memory} of memory",
        args.file.display(),
        args.replica
    );
    Ok(())
}

fn first_members(args: &cli::Format) -> Result<Members, MembersError> {
    if !(1..=7).contains(&args.replicas) || args.replica >= u16::from(args.replicas) {
        return Err(MembersError::Range { replica: args.replica, replicas: args.replicas });
    }
    Ok(data_file::founders(args.replicas, args.replication_quorum)?)
}

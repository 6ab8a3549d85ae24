//! `tigerchat format`: creates a replica's data file.

use serde_json::json;
use tigerchat_core::shard::membership::Members;
use tigerchat_core::store::sealing::KeyId;
use tigerchat_core::types::{ClusterId, ReplicaId};

use crate::cli::{self, parse};
use crate::server::{capacity, launch};

pub fn run(args: &cli::Format) -> Result<(), String> {
    let cluster = match args.cluster.as_str() {
        "new" => ClusterId(u128::from_le_bytes(launch::entropy())),
        text => parse::parse_cluster(text)?,
    };
    let replica = ReplicaId(args.replica);
    let members = match &args.like {
        _ if args.standby => Members::unknown(),
        Some(like) => launch::founders_like(like, replica)?,
        None => first_members(args)?,
    };
    let replicas = (!args.standby).then_some(members.list().len());
    let config = match &args.like {
        Some(like) => launch::config_like(like, cluster, replica)?,
        None => {
            let mut config = launch::shard_config(cluster, replica, args.size);
            args.limits.apply(&mut config);
            config
        }
    };
    capacity::must_do(&args.file, &config)?;
    let key = launch::key_for(&config, args.key.as_deref(), args.unsealed)?;
    launch::format(&args.file, &config, members, key.as_ref())?;
    let sealed = key.map(|key| KeyId(&key.id()).to_string());
    if args.json {
        println!(
            "{}",
            json!({"file": args.file, "cluster": cluster.to_string(), "replica": args.replica, "replicas": replicas,
            "sealed_with": sealed, "memory_max": capacity::memory(&config)})
        );
        return Ok(());
    }
    let of = replicas.map_or("a shard to join".into(), |count| count.to_string());
    let sealed = sealed.map_or("not sealed".into(), |id| format!("sealed with master key {id}"));
    let memory = capacity::memory_shown(&config);
    println!(
        "{}: replica {} of {of} in cluster {cluster}, {sealed}, takes up to {memory} of memory",
        args.file.display(),
        args.replica
    );
    Ok(())
}

fn first_members(args: &cli::Format) -> Result<Members, String> {
    if !(1..=7).contains(&args.replicas) || args.replica >= u16::from(args.replicas) {
        return Err(format!(
            "expected 1 to 7 replicas and a replica below that, found replica {} of {}",
            args.replica, args.replicas
        ));
    }
    launch::founders(args.replicas, args.replication_quorum).map_err(|error| error.to_string())
}

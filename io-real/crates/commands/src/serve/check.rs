//! `tigerchat check-config`: everything that `serve` checks before it listens, without changing anything.

use std::time::SystemTime;

use tigerchat_core::directory::{Directory, DirectoryLog};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::store::sealing::KeyId;
use tigerchat_gateway::certificate::Certificate;
use tigerchat_node::capacity;
use tigerchat_node::config::tenants::KeySource;
use tigerchat_node::config::{Config, Listen, Overrides};
use tigerchat_node::control::client::fetch_directory;
use tigerchat_node::control::configuration::check_tenants;
use tigerchat_node::data_file::{is_absent, superblock_of};
use tigerchat_runtime::crypto::jwt::Keyring;
use tigerchat_runtime::error::{Failure, numbered};

use super::{Loaded, agent, data_file, hazards};
use crate::cli;
use crate::init::template::{SAFE_EDGE, safe_node};

pub(crate) fn run(args: &cli::Serve) -> Result<(), Failure> {
    let overrides = Overrides::from_process(args.flags());
    let mut config = Config::load(&args.config, &overrides)?;
    let log = config.read_directory();
    let known = newest_directory(&mut config, &overrides)?;
    let Loaded { config, tokens, edge, credentials, certificate, .. } =
        Loaded::new(config, &overrides, &Keyring::default())?;
    check_tenants(&config, credentials.as_ref(), known.directory())?;
    let redis = config.redis()?;
    let file = agent::first_replica(&config, &log)
        .map(|replica| data_file::inspect(&config, replica))
        .transpose()?;
    if file.is_none() && config.node.replica.is_some() {
        config.master_key_for(None)?;
    }
    check_master_key(&config, log.directory())?;
    println!("{} is valid", args.config.display());
    println!(
        "  node       {} ({}) of cluster {}",
        config.node.name,
        config.node.roles().join(", "),
        config.cluster
    );
    println!("  links      {}", config.values.text("peers.security"));
    let Listen { peers, clients, line, line_tls, admin } = config.listen();
    for (name, address) in
        [("peers", peers), ("clients", clients), ("line", line), ("line TLS", line_tls), ("admin", admin)]
    {
        if let Some(address) = address {
            println!("  {name:<10} {address}");
        }
    }
    if config.node.edge {
        println!("  tokens     {}", tokens.len());
        for tenant in &config.tenants {
            println!("  tenant     {}: id {}, keys: {}", tenant.name, tenant.id.0, tenant.keys.len());
        }
        print_certificate(certificate.as_ref());
    }
    if let Some(edge) = &edge {
        println!("  capacity   {} connections", edge.limits.connections);
    }
    for target in edge.iter().flat_map(|edge| &edge.webhooks) {
        println!(
            "  webhook    {} of {}: {:?}",
            target.webhook.name, target.webhook.tenant_name, target.route
        );
    }
    if let Some(redis) = redis {
        println!("  Redis      {}", redis.address);
    }
    for (name, key) in [("files", "attachments.location"), ("search", "search.url")] {
        config.values.get(key).into_iter().for_each(|value| println!("  {name:<10} {value}"));
    }
    if let Some((file, replica)) = file.zip(config.node.replica) {
        let state = match file.superblock {
            Some(_) => "exists",
            None if config.expects_file(replica) => "is missing, although the cluster has begun",
            None => "is formatted on the first start",
        };
        let shard = file.superblock.map_or_else(|| config.shard(replica), |superblock| superblock.config);
        println!("  data file  {} {state}", file.path.display());
        println!("  memory     up to {} for the replica", capacity::memory_shown(&shard));
    }
    print_shards(&config, log.directory());
    print_advice(&config);
    Ok(())
}

/// A node starts with a certificate that is out of date, because its replicas need none. So that is only a warning.
fn print_certificate(certificate: Option<&Certificate>) {
    let Some(certificate) = certificate else { return println!("  TLS        off") };
    println!("  TLS        {}", certificate.file.display());
    match certificate.check_dates(SystemTime::now()) {
        Ok(()) => println!("  TLS until  {}", humantime::format_rfc3339_seconds(certificate.validity.end)),
        Err(error) => println!("  warning    {error}"),
    }
}

fn print_advice(config: &Config) {
    let is_missing = |name: &str| config.node.edge && !config.values.is_given(&format!("edge.{name}"));
    for (name, value, risk) in SAFE_EDGE.into_iter().filter(|(name, ..)| is_missing(name)) {
        println!("  advice     set {name} = {value} under [edge]: without it, {risk}");
    }
    for (name, value, risk) in safe_node(&config.node) {
        if !config.values.is_given(&format!("node.{name}")) {
            println!("  advice     set {name} = {value} under [node]: without it, {risk}");
        }
    }
    for hazard in hazards::all(config).into_iter().chain(hazards::held_webhooks(config)) {
        println!("  warning    {}: {}", hazard.text, hazard.remedy);
    }
    let keys = config.tenants.iter().flat_map(|tenant| &tenant.keys);
    for key in keys.filter(|key| matches!(key.source, KeySource::Jwks { .. })) {
        let (rules, table) = (&key.rules, format!("[tenants.{}.keys.{}]", key.rules.tenant_name, key.name));
        if rules.audience.is_none() && rules.required_claims.is_empty() {
            println!(
                "  advice     set audience or required_claims under {table}: other applications' tokens may log in"
            );
        }
    }
}

/// Compares the master key with that of each data file.
fn check_master_key(config: &Config, directory: &Directory) -> Result<(), Failure> {
    let mut others = Vec::new();
    for (shard, placed) in config.node.id().into_iter().flat_map(|node| directory.replicas_on(node)) {
        let path = config.replica_file(shard.id, placed.id);
        if let Some(envelope) = superblock_of(&path).ok().and_then(|superblock| superblock.envelope)
            && envelope.master != config.master_key()?.id()
        {
            others.push(format!("\n  {} has {}", path.display(), KeyId(&envelope.master)));
        }
    }
    if others.is_empty() {
        return Ok(());
    }
    let cause = format!(
        "the node has master key {}, but{}\nConfigure their key, or complete a rotation with `tigerchat key rotate-master`",
        KeyId(&config.master_key()?.id()),
        others.concat()
    );
    Err(numbered(ErrorCode::WrongKey, cause).into())
}

/// Adopts the last copy of the directory or, if the file has tenants to check, a newer one of the running nodes.
fn newest_directory(config: &mut Config, overrides: &Overrides) -> Result<DirectoryLog, Failure> {
    let mut log = config.last_directory();
    config.adopt(log.directory());
    if let Some(credentials) =
        config.unlisted_credentials(overrides)?.filter(|_| config.listed_tenants().len() > 1)
    {
        log = std::cmp::max_by_key(log, fetch_directory(config, &credentials), |log| log.directory().version);
        config.adopt(log.directory());
    }
    Ok(log)
}

/// A data file that cannot be used stops only its own replica, so it is shown and is no error.
fn print_shards(config: &Config, directory: &Directory) {
    let new = config.values.optional::<u32>("cluster.shards");
    match new {
        _ if directory.exists() => {
            println!(
                "  shards     {}, by version {} of the directory",
                directory.data_shards().count(),
                directory.version
            );
        }
        Some(count) => println!(
            "  shards     {count} in a new cluster, each needing up to {} MiB",
            config.sizes().memory_mib
        ),
        None => return,
    }
    let Some(node) = config.node.id() else { return };
    let mut needed = 0;
    for (shard, placed) in directory.replicas_on(node) {
        let path = config.replica_file(shard.id, placed.id);
        match superblock_of(&path) {
            Ok(_) => println!("  data file  {} exists", path.display()),
            Err(_) if is_absent(&path) && directory.is_established(shard.id, placed.id) => {
                println!("  data file  {} is missing, although its shard has begun", path.display());
            }
            Err(_) if is_absent(&path) => {
                println!("  data file  {} is formatted on the next start", path.display());
            }
            Err(error) => println!("  data file  cannot be used: {error}"),
        }
        needed += u64::from(shard.sizes.memory_mib);
    }
    println!(
        "  budget     {} MiB for replicas, {needed} MiB of it placed; up to {} loops",
        config.memory_mib(),
        config.loops()
    );
}

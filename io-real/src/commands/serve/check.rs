//! `tigerchat check-config`: everything that `serve` checks before it listens, without changing anything.

use super::{Loaded, data_file};
use crate::cli;
use crate::commands::Failure;
use crate::config::{Config, Listen, Overrides};
use crate::crypto::jwt::Keyring;
use crate::server::capacity;

pub fn run(args: &cli::Serve) -> Result<(), Failure> {
    let overrides = Overrides::from_process(args.flags());
    let config = Config::load(&args.config, &overrides)?;
    let Loaded { config, tokens, edge, .. } = Loaded::new(config, &overrides, &Keyring::default())?;
    let redis = config.redis()?;
    let file = config.node.replica.map(|replica| data_file::inspect(&config, replica)).transpose()?;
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
        let certificate = config.certificate_files().map(|(chain, _)| chain.display().to_string());
        println!("  TLS        {}", certificate.as_deref().unwrap_or("off"));
    }
    for target in edge.iter().flat_map(|edge| &edge.webhooks) {
        println!("  webhook    {} of {}: {:?}", target.webhook.name, target.webhook.tenant_name, target.url);
    }
    if let Some(redis) = redis {
        println!("  Redis      {}", redis.address);
    }
    if let Some((file, replica)) = file.zip(config.node.replica) {
        let state = if file.superblock.is_some() { "exists" } else { "is formatted on the first start" };
        let shard = file.superblock.map_or_else(|| config.shard(replica), |superblock| superblock.config);
        println!("  data file  {} {state}", file.path.display());
        println!("  memory     up to {} for the replica", capacity::memory_shown(&shard));
    }
    Ok(())
}

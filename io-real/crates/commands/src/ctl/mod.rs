//! `tigerctl`: the operator's commands for a running cluster.
//!
//! Commands on nodes use the control channel, through `fleet`. Commands on the shard are those of [`super::admin`].

mod attachments;
mod backup;
mod clients;
mod clock;
pub(crate) mod fleet;
pub(crate) mod health;
mod maintenance;
mod manual;
mod placement;
mod rebalance;
pub(crate) mod reconcile;
mod recover;
mod region;
mod replace;
pub(crate) mod roster;
mod shards;
mod split;
mod status;
mod tenants;
pub(crate) mod terminal;
pub(crate) mod trust;

use std::path::Path;
use std::process::ExitCode;

use tigerchat_runtime::error::Failure;

use self::fleet::Fleet;
use super::{admin, audit};
use crate::cli::ctl::{ClockCommand, Ctl, CtlCommand as Command, WebhooksCommand};
use crate::cli::placement::{ConfigCommand, NodeCommand, ShardCommand, TenantCommand};
use crate::cli::{self, RetentionCommand};

pub(crate) fn run(Ctl { yes, config, command }: Ctl) -> Result<ExitCode, Failure> {
    if let Some(question) = question(&command).filter(|_| !yes) {
        terminal::confirm(&question)?;
    }
    let (fleet, shard) = (|| Fleet::load(&config), shard(&config));
    match command {
        Command::Status(args) => {
            let fleet = &mut fleet()?;
            reconcile::advise(fleet);
            return Ok(status::run(fleet, &args));
        }
        Command::Drain(args) => maintenance::drain(&mut fleet()?, &args)?,
        Command::Undrain(args) => maintenance::undrain(&mut fleet()?, &args.node)?,
        Command::Wait(args) => maintenance::wait(&mut fleet()?, args.node.as_deref(), *args.timeout)?,
        Command::Replace(args) => replace::run(&mut fleet()?, &shard, &args)?,
        Command::Recover(args) => {
            let fleet = &mut fleet()?;
            recover::run(fleet, &args, yes).inspect_err(|_| reconcile::advise(fleet))?;
            if !args.dry_run {
                reconcile::after_fork(fleet, &shard, yes);
            }
        }
        Command::Reconcile(args) => reconcile::run(&mut fleet()?, &shard, &args, yes)?,
        Command::Shards(args) => shards::show(&mut fleet()?, args.json)?,
        Command::Shard(ShardCommand::Add(args)) => placement::add_shards(&mut fleet()?, &shard, &args, yes)?,
        Command::Shard(ShardCommand::Remove(args)) => placement::remove_shard(&mut fleet()?, args.shard)?,
        Command::Tenant(TenantCommand::Create(args)) => tenants::create(&mut fleet()?, &config, &args)?,
        Command::Tenant(TenantCommand::Update(args)) => tenants::update(&mut fleet()?, &args, yes)?,
        Command::Tenant(TenantCommand::Split(args)) => split::run(&mut fleet()?, &shard, &args, yes)?,
        Command::Tenant(TenantCommand::List(args)) => shards::list_tenants(&mut fleet()?, args.json)?,
        Command::Node(NodeCommand::Add(args)) => placement::add_node(&mut fleet()?, &args)?,
        Command::Node(NodeCommand::Remove(args)) => placement::remove_node(&mut fleet()?, &args)?,
        Command::Node(NodeCommand::RotateKey(args)) => roster::rotate_key(&mut fleet()?, &config, &args)?,
        Command::Config(ConfigCommand::Show) => roster::show(&mut fleet()?)?,
        Command::Config(ConfigCommand::Import) => roster::import(&mut fleet()?)?,
        Command::Region(command) => return region::run(&mut fleet()?, &shard, &command, yes),
        Command::Rebalance(args) => rebalance::run(&mut fleet()?, &args)?,
        Command::Backup(args) => backup::run(&mut fleet()?, &args)?,
        Command::Attachments(command) => return attachments::run(&mut fleet()?, &shard, &command, yes),
        Command::Clock(ClockCommand::Confirm) => clock::confirm(&mut fleet()?, yes)?,
        Command::Clock(ClockCommand::Reset) => clock::reset(&mut fleet()?)?,
        Command::Rooms(args) => admin::rooms::list(&shard, &args)?,
        Command::Connections(args) => clients::list(&mut fleet()?, &shard, &args)?,
        Command::Tail(args) => admin::rooms::tail(&shard, &args)?,
        Command::Disconnect(args) => clients::disconnect(&mut fleet()?, &shard, &args)?,
        Command::Revoke(args) => admin::revoke::run(&shard, &args)?,
        Command::Webhooks(WebhooksCommand::List(args)) => admin::webhooks::list(&shard, &args)?,
        Command::Webhooks(WebhooksCommand::Skip(args)) => admin::webhooks::order(&shard, &args, true)?,
        Command::Webhooks(WebhooksCommand::Replay(args)) => admin::webhooks::order(&shard, &args, false)?,
        Command::Capacity(args) => admin::capacity::run(&args)?,
        Command::Members(args) => admin::members(&args)?,
        Command::Standby(args) => admin::standby(&args)?,
        Command::Promote(args) => admin::promote(&shard, args.replica)?,
        Command::Remove(args) => admin::remove(&shard, args.replica)?,
        Command::ReplaceReplica(args) => admin::replace_replica(&args)?,
        Command::TransferLeader(args) => admin::transfer_leader::run(&args)?,
        Command::Retention(args) => admin::retention::run(&args.what)?,
        Command::Erase(args) => admin::erase::run(&args)?,
        Command::Audit(what) => return audit::run(&config, &what),
        Command::Completions(args) => manual::completions(&args),
        Command::Man { dir } => manual::man(&dir)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn shard(config: &Path) -> cli::Shard {
    cli::Shard { config: Some(config.into()), cluster: None, replicas: Vec::new() }
}

/// What to ask before a command that cannot be undone or that interrupts users.
fn question(command: &Command) -> Option<String> {
    Some(match command {
        Command::Drain(args) if args.force => {
            format!("Drain node {}, even if the cluster needs it?", args.node)
        }
        Command::Replace(args) => format!("Give up the data file of node {} permanently?", args.node),
        Command::Node(NodeCommand::Remove(args)) => {
            format!("Remove node {} from the cluster permanently?", args.node)
        }
        Command::Region(cli::region::RegionCommand::Remove(args)) => {
            format!("Remove the region {} and its nodes permanently?", args.name)
        }
        Command::Disconnect(args) => {
            format!("Close all connections of {} in tenant {}?", args.user, args.tenant)
        }
        Command::Revoke(args) => {
            format!(
                "Revoke the tokens of {} in tenant {}?",
                args.user.as_deref().unwrap_or("all users"),
                args.tenant
            )
        }
        Command::Webhooks(WebhooksCommand::Skip(args)) => {
            format!("Leave event {} of room {} out of webhook {}?", args.seq, args.room, args.webhook)
        }
        Command::Capacity(args) if admin::capacity::wanted(args).is_some() || args.edges.is_some() => {
            "Raise the sizes permanently?".into()
        }
        Command::Clock(ClockCommand::Reset) => "Set back every shard that is ahead of the clocks?".into(),
        Command::Remove(args) => format!("Remove replica {} permanently?", args.replica),
        Command::ReplaceReplica(args) => format!("Remove replica {} permanently?", args.lost),
        Command::Retention(cli::Retention { what: RetentionCommand::Set(args) }) => {
            let scope = args.of.room.as_ref().map_or("all rooms".into(), |room| format!("room {room}"));
            format!(
                "Change the retention of {scope} in tenant {}? Expired messages do not come back.",
                args.of.tenant
            )
        }
        Command::Erase(args) => {
            let (first, last) = (args.seq.or(args.from).unwrap_or_default(), args.to);
            let what = last.map_or(format!("message {first}"), |last| format!("messages {first} to {last}"));
            format!("Erase {what} of room {} in tenant {} permanently?", args.room, args.tenant)
        }
        _ => return None,
    })
}

//! The arguments of `tigerctl`, which is also `tigerchat ctl`.

use std::path::PathBuf;

use clap::builder::Resettable;
use clap::{Arg, Args, Parser, Subcommand, ValueEnum};
use humantime::Duration;
use tigerchat_runtime::input::parse::At;

use super::audit::AuditCommand;
use super::placement::{ConfigCommand, Listing, NodeCommand, Rebalance, ShardCommand, TenantCommand};
use super::region::RegionCommand;
use super::{Capacity, Erase, Join, Members, One, Replace, Retention, TransferLeader};

/// The name under which the binary runs [`Ctl`].
pub(crate) const TIGERCTL: &str = "tigerctl";

/// Operates a running TigerChat cluster.
///
/// Each node checks a command against the role of the operator's key, and records it in its audit log before it acts.
#[derive(Debug, Parser)]
#[command(name = TIGERCTL, version, arg_required_else_help = true)]
#[command(mut_arg("config", |_| config_arg()), mut_subcommands(use_config))]
pub(crate) struct Ctl {
    /// Do not ask before a destructive command.
    #[arg(long, short, global = true, help_heading = GLOBAL)]
    pub yes: bool,
    #[arg(required = false)]
    pub config: PathBuf,
    #[command(subcommand)]
    pub command: CtlCommand,
}

pub(super) const GLOBAL: &str = "Global options";

/// `--config`, which has to be declared identically here and in the commands that `tigerchat` has too.
fn config_arg() -> Arg {
    let arg = Arg::new("config").long("config").value_name("FILE").value_parser(clap::value_parser!(PathBuf));
    let arg = arg.env("TIGERCTL_CONFIG").default_value(tigerchat_node::config::FILE_NAME).global(true);
    arg.help("The operator's configuration, as `tigerchat init` wrote it").help_heading(GLOBAL)
}

/// Makes a command that is shared with `tigerchat` take its cluster from the global `--config` alone.
fn use_config(command: clap::Command) -> clap::Command {
    const INSTEAD: &str = "tigerctl takes the cluster from --config";
    let optional = |arg: Arg| arg.required_unless_present(Resettable::<clap::Id>::Reset);
    command.mut_subcommands(use_config).mut_args(|arg| match arg.get_id().as_str() {
        "config" => config_arg(),
        "cluster" => optional(arg).hide(true).value_parser(|_: &str| Err::<String, _>(INSTEAD)),
        "replicas" => optional(arg).hide(true).value_parser(|_: &str| Err::<At, _>(INSTEAD)),
        "address" => optional(arg),
        _ => arg,
    })
}

#[derive(Debug, Subcommand)]
pub(crate) enum CtlCommand {
    /// Shows whether the cluster is healthy and, if not, what to do. Exits with 1 unless it is healthy.
    Status(Status),
    /// Moves leadership and clients off a node, and waits until both have left.
    ///
    /// The node fails `/readyz` and refuses new clients until `undrain` or its next start. Its replicas keep voting. The
    /// node refuses if the others would not keep an edge, and a quorum of every shard, without it.
    Drain(Drain),
    /// Lets a drained node serve clients and lead again.
    Undrain(NodeName),
    /// Waits until a node has caught up or, without a node, until the cluster is healthy.
    Wait(Wait),
    /// Replaces the replica of a node whose disk or machine is lost, and waits until the new one votes.
    ///
    /// Start the node with an empty disk, before or after this command. No configuration has to change. An interrupted
    /// replacement continues when the command is repeated.
    Replace(ReplaceNode),
    /// Brings back shards that have lost their quorum, from the survivors or from a backup.
    Recover(super::recover::Recover),
    /// Repeats the erasures, bans and other restrictions that a recovery or a promotion has lost, from the files that it left behind.
    ///
    /// It prints its plan first, and on a terminal it asks.
    Reconcile(super::reconcile::Reconcile),
    /// Shows each shard with its leader, replicas, load and tenants, and each node with what it hosts.
    Shards(Listing),
    /// Adds or removes shards.
    #[command(subcommand)]
    Shard(ShardCommand),
    /// Adds a tenant, changes its keys, or lists the tenants.
    #[command(subcommand)]
    Tenant(TenantCommand),
    /// Adds or removes a node, edge or operator of a cluster with many shards, or rotates its key.
    #[command(subcommand)]
    Node(NodeCommand),
    /// Adds a standby region, shows its lag, and switches or fails over to it.
    #[command(subcommand)]
    Region(RegionCommand),
    /// Shows the tenants and nodes that the directory holds, or moves those of the files into it.
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Shows the balancer's settings, its next steps and what it waits for. Its flags change the settings.
    Rebalance(Rebalance),
    /// Backs up the cluster to this machine (--to), or into the nodes' backup folders.
    ///
    /// With many shards, one replica of each is copied, and then the directory. Each shard is consistent by itself, as of
    /// its own moment. A shard without a leader is copied from a survivor. If a shard cannot be copied, the others are
    /// kept, and the exit code is 1.
    Backup(Backup),
    /// Compares the store of attachments with the shards, takes it over after a restore, or adopts another.
    #[command(subcommand)]
    Attachments(super::attachments::AttachmentsCommand),
    /// Confirms a step of the clocks, or sets back shards whose time is ahead.
    #[command(subcommand)]
    Clock(ClockCommand),
    /// Lists the rooms of a tenant that have entries.
    Rooms(Rooms),
    /// Lists client connections.
    Connections(Connections),
    /// Prints the newest entries of a room, also of a private one, and then follows it.
    Tail(Tail),
    /// Closes all connections of a user. Its clients may reconnect, unless their tokens are revoked.
    Disconnect(Disconnect),
    /// Voids the signed tokens that a user or a tenant was issued until now, and closes their connections.
    Revoke(Revoke),
    /// Lists, skips and replays the events that webhooks have failed to deliver.
    #[command(subcommand)]
    Webhooks(WebhooksCommand),
    /// Shows how full the shard's tables are, and raises their sizes, which cannot be undone.
    Capacity(Capacity),
    /// Shows the members of the shard, with their roles and their progress in the log.
    Members(Members),
    /// Adds a standby: a replica that receives the log but counts toward no quorum.
    Standby(Join),
    /// Promotes a standby that has caught up to a voter.
    Promote(One),
    /// Removes a replica permanently.
    Remove(One),
    /// Replaces a replica with one that is configured already. `replace` does more of the work.
    ReplaceReplica(Replace),
    /// Transfers leadership to another replica, and waits until that replica leads.
    TransferLeader(TransferLeader),
    /// Shows or changes how long the shard keeps messages.
    Retention(Retention),
    /// Erases the content of a message, regardless of its author.
    Erase(Erase),
    /// Copies and verifies the nodes' audit logs.
    #[command(subcommand)]
    Audit(AuditCommand),
    /// Prints a shell's completion script.
    Completions(Completions),
    /// Writes the man pages of `tigerctl` and `tigerchat`.
    Man {
        /// The folder for the pages, created if needed.
        dir: PathBuf,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum ClockCommand {
    /// Makes the time that most nodes' system clocks show the cluster's time.
    ///
    /// Nodes do not follow a step of more than 3 s by themselves. After a step forward, retention removes what is too old
    /// by the new time.
    Confirm,
    /// Sets every shard whose time is ahead back to the cluster's time, so that it accepts writes again.
    ///
    /// No stored message changes. New messages get times just after the last one, until the clocks have reached it.
    Reset,
}

#[derive(Debug, Subcommand)]
pub(crate) enum WebhooksCommand {
    /// Lists a tenant's failing and skipped events.
    List(Rooms),
    /// Gives up a failing event, so that its room continues.
    Skip(WebhookEvent),
    /// Sends a failing or skipped event now, and ends its webhook's pause.
    Replay(WebhookEvent),
}

#[derive(Debug, Args)]
pub(crate) struct WebhookEvent {
    /// The webhook's name.
    pub webhook: String,
    /// The event's room.
    pub room: String,
    /// The event's sequence number, or 0 for the deletion of the room.
    pub seq: u64,
    #[command(flatten)]
    pub of: Rooms,
}

#[derive(Debug, Args)]
pub(crate) struct NodeName {
    /// The node's name under `[nodes]`.
    pub node: String,
}

#[derive(Debug, Args)]
pub(crate) struct Status {
    /// Print one JSON object; with --watch, one per line.
    #[arg(long)]
    pub json: bool,
    /// Repeat every second until interrupted.
    #[arg(long)]
    pub watch: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Drain {
    /// The node's name under `[nodes]`.
    pub node: String,
    /// The time over which clients are sent away, at an even pace of at least 1,000 a second.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = up_to_an_hour)]
    pub over: Duration,
    /// Drain even if no quorum or no edge would be left without the node.
    #[arg(long)]
    pub force: bool,
}

fn up_to_an_hour(text: &str) -> Result<Duration, Box<dyn std::error::Error + Send + Sync>> {
    let duration: Duration = text.parse()?;
    if duration.as_secs() > 3_600 { Err("expected at most 1h".into()) } else { Ok(duration) }
}

#[derive(Debug, Args)]
pub(crate) struct Wait {
    /// The node's name under `[nodes]`.
    pub node: Option<String>,
    /// Fail after this time.
    #[arg(long, value_name = "TIME", default_value = "10m")]
    pub timeout: Duration,
}

#[derive(Debug, Args)]
pub(crate) struct ReplaceNode {
    /// The name of the node whose data file is lost.
    pub node: String,
    /// Let this node, which `tigerchat init --add` created, take its place. Use it if the keys are lost too.
    #[arg(long, value_name = "NODE")]
    pub with: Option<String>,
    /// Return without waiting for the new replica.
    #[arg(long, conflicts_with = "timeout")]
    pub no_wait: bool,
    /// Stop waiting after this time. The replacement itself continues.
    #[arg(long, value_name = "TIME", default_value = "1h")]
    pub timeout: Duration,
}

#[derive(Debug, Args)]
pub(crate) struct Backup {
    /// The node that backs up the shards that it hosts [default: each shard's leader].
    pub node: Option<String>,
    /// Fetch the backup into this new or empty folder, verify it, and sign it with the operator's key. With
    /// `s3://BUCKET/PREFIX`, it is sent on to the object store that AWS_ENDPOINT_URL names.
    #[arg(long, value_name = "DIR", conflicts_with = "name")]
    pub to: Option<PathBuf>,
    /// With --to: the key that encrypts the backup [default: `backup.key` beside the configuration, created if missing].
    #[arg(long, value_name = "KEY FILE", requires = "to")]
    pub backup_key: Option<PathBuf>,
    /// With --to s3://...: afterwards, remove this cluster's backups there that are older than the newest N.
    #[arg(long, value_name = "N", requires = "to", value_parser = clap::value_parser!(u32).range(1..))]
    pub keep: Option<u32>,
    /// With --keep: also remove the versions that a versioned bucket keeps of this cluster's removed backups.
    #[arg(long, requires = "keep")]
    pub remove_versions: bool,
    /// Back up all shards. This is the default.
    #[arg(long)]
    pub all: bool,
    /// The name of the backup's folder on the nodes [default: the time in UTC].
    #[arg(long)]
    pub name: Option<String>,
    /// Print one JSON object.
    #[arg(long)]
    pub json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Rooms {
    /// The tenant's name or id.
    #[arg(long, default_value = "default")]
    pub tenant: String,
    /// Print one JSON object per line.
    #[arg(long)]
    pub json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Connections {
    /// Only those of this node.
    #[arg(long)]
    pub node: Option<String>,
    /// Only those of this tenant, by name or id.
    #[arg(long)]
    pub tenant: Option<String>,
    /// Only those of this user.
    #[arg(long)]
    pub user: Option<String>,
    /// Print one JSON object per line.
    #[arg(long)]
    pub json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Tail {
    /// The room's name.
    pub room: String,
    /// The tenant's name or id.
    #[arg(long, default_value = "default")]
    pub tenant: String,
    /// How many existing entries to print first.
    #[arg(long, short = 'n', value_name = "NUMBER", default_value_t = 10)]
    pub last: u64,
    /// Exit at the end of the room.
    #[arg(long)]
    pub no_follow: bool,
    /// Print one JSON object per line.
    #[arg(long)]
    pub json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Disconnect {
    /// The user's name.
    pub user: String,
    /// The tenant's name or id.
    #[arg(long, default_value = "default")]
    pub tenant: String,
    /// Only on this node.
    #[arg(long)]
    pub node: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Revoke {
    /// The user's name.
    #[arg(required_unless_present = "all", conflicts_with = "all", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub user: Option<String>,
    /// Revoke the tokens of all users of the tenant.
    #[arg(long)]
    pub all: bool,
    /// The tenant's name or id.
    #[arg(long, default_value = "default")]
    pub tenant: String,
}

#[derive(Debug, Args)]
pub(crate) struct Completions {
    /// The shell.
    pub shell: clap_complete::Shell,
    /// The program to complete.
    #[arg(long, value_enum, default_value_t = Program::Tigerctl)]
    pub program: Program,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Program {
    Tigerctl,
    Tigerchat,
}

//! The command line. Its doc comments are the `--help` text and the source of `docs/reference/cli.md`.

mod admin;
pub(crate) mod attachments;
pub(crate) mod audit;
mod backup;
mod bench;
mod chat;
pub(crate) mod ctl;
mod node;
pub(crate) mod placement;
pub(crate) mod reconcile;
pub(crate) mod recover;
#[cfg(test)]
mod reference;
pub(crate) mod region;
mod token;

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};
use tigerchat_gateway::http::origin::Pattern;
use tigerchat_node::config::limits::FormatLimits;
use tigerchat_node::data_file::Size;
use tigerchat_runtime::crypto::signing::PublicKey;
use tigerchat_runtime::disk::Mode;
use tigerchat_runtime::input::parse::{At, Chain, Period};
use tigerchat_runtime::net::endpoint::Endpoint;
use tigerchat_runtime::net::outbound::Url;

pub(crate) use self::admin::{
    Capacity, Erase, Join, Members, One, Replace, Retention, RetentionCommand, RetentionOf, RetentionSet,
    Shard, TransferLeader,
};
pub(crate) use self::backup::{Backup, Restore};
pub use self::bench::{Bench, Encoding, Workload};
pub(crate) use self::chat::Chat;
pub(crate) use self::node::{Init, Log, Probe, Renew, Serve};
pub(crate) use self::token::{Signed, Token};

/// A distributed, fault-tolerant chat backend. Every room is one ordered, replicated, hash-chained log.
///
/// Try it: `tigerchat dev`, then open the address that it prints. Deploy it: `tigerchat init --help`.
#[derive(Debug, Parser)]
#[command(name = "tigerchat", version, arg_required_else_help = true)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Runs three replicas and an edge in this process, on loopback, with a demo page.
    Dev(Dev),
    /// Creates the configuration and keys of a cluster: one folder per node. Never overwrites.
    Init(Init),
    /// Renews the edges' certificates that `init` made.
    RenewCertificates(Renew),
    /// Runs one node of a cluster: a replica, an edge or both. SIGHUP reloads its configuration.
    Serve(Serve),
    /// Checks a configuration and the files that it names. Changes nothing.
    CheckConfig(Serve),
    /// Asks a node whether it is ready, as a container's health check. Exits with 1 and the reason if it is not.
    Probe(Probe),
    /// Operates a running cluster: status, drain, replace and more. A link named `tigerctl` does the same.
    Ctl(ctl::Ctl),
    /// Copies and verifies the nodes' audit logs.
    Audit(audit::Audit),
    /// Creates a replica's data file. Never overwrites.
    Format(Format),
    /// Runs a replica on its data file.
    Start(Start),
    /// Runs an edge: WebSocket and HTTP, and the line protocol.
    Edge(Edge),
    /// Shows the members of a running shard, with their roles and their progress in the log.
    Members(Members),
    /// Adds a standby to a running shard: a replica that receives the log but counts toward no quorum.
    Standby(Join),
    /// Promotes a standby that has caught up to a voter.
    Promote(One),
    /// Removes a replica permanently.
    Remove(One),
    /// Replaces a replica whose disk is lost with a new one.
    ReplaceReplica(Replace),
    /// Transfers leadership of a running shard to another replica, and waits until that replica leads.
    ///
    /// No request fails: requests in flight finish first, and new ones wait a few milliseconds for the new primary. Use
    /// it before maintenance on the primary's machine. A primary that receives SIGTERM does this by itself. The primary
    /// stays the same if the target is down, lags behind or has a bad clock.
    TransferLeader(TransferLeader),
    /// Erases the content of a message, regardless of its author, so that it is no longer served.
    ///
    /// The message keeps its sequence number, author, time and chain value, and the room records who erased it. With
    /// --now, every replica overwrites its copies on disk at once, and the command waits until all have confirmed.
    Erase(Erase),
    /// Shows or changes how long a running shard keeps messages.
    Retention(Retention),
    /// Shows how full a running shard's tables are, and raises their sizes.
    ///
    /// Sizes cannot be lowered again, and every replica needs the memory for them (docs/operating/sizing.md).
    Capacity(Capacity),
    /// Shows the content of a stopped replica's data file. Changes nothing.
    Inspect(Inspect),
    /// Creates master keys and signing keys, and rotates the keys of a data file.
    Key(Key),
    /// Confirms that a data file was moved to another disk or machine.
    ///
    /// A replica refuses to start on a copy of its data file (error 17012), because an outdated copy could lose
    /// acknowledged messages. To move a replica: stop it, copy its file, run `moved` on the copy, start the replica on
    /// the copy, and remove the old file. Renaming a file, or moving it within one file system, needs none of this.
    Moved(Moved),
    /// Exports one room of a data file as readable, self-verifying text.
    ///
    /// The export is JSON lines: a header that identifies the room, one line per message with every input of its chain
    /// value, and a trailer with the last chain value and a digest of the export. `tigerchat verify` needs nothing else.
    Export(Export),
    /// Signs an export if another replica's data file confirms it. Appends the signature to `EXPORT.sig`.
    Sign(Sign),
    /// Verifies every chain value and digest of an export, or of a stopped replica's data file.
    ///
    /// Exits with 0 if everything is intact, 1 if something is not, and 2 if the file cannot be checked.
    Verify(Verify),
    /// Backs up a shard from one replica's data file, even while the replica runs. Does not change the file.
    ///
    /// The backup is a consistent snapshot: the replica's newest checkpoint, and its log as of the start of the copy. It
    /// is a folder with a checksum for each file. It holds the same messages as the data file, so protect it equally.
    Backup(Backup),
    /// Creates the data files of one node of a new cluster from a backup.
    ///
    /// Run it once for each replica of the shard, with the same backup and the same cluster id. For the backup of a
    /// cluster with many shards, run it with --config for each node. Rooms, sequence numbers and hash chains continue. The
    /// new id keeps clients and edges of the old cluster from connecting by mistake.
    Restore(Restore),
    /// Creates a token for a user, and the matching line for the edge's tokens file. With --config, a signed token.
    Token(Token),
    /// Chats in a room from the terminal, or from a script with --json.
    ///
    /// The token comes from --token-file or the variable TIGERCHAT_TOKEN; `tigerchat dev` accepts `demo:NAME`. Each line of
    /// input is sent once and in order, across any reconnects. Exits with 1 if a line of piped input has failed.
    Chat(Chat),
    /// Measures acknowledged messages per second and their latencies.
    Bench(Bench),
    /// Prints the version and the formats that this release reads and writes.
    Version,
}

#[derive(Debug, Args)]
pub struct Dev {
    /// The folder for the data files, created if needed. Rooms survive a restart.
    #[arg(long, default_value = "tigerchat-data")]
    pub(crate) dir: PathBuf,
    /// Use a temporary folder, and delete it on exit.
    #[arg(long, conflicts_with = "dir")]
    pub(crate) ephemeral: bool,
    /// The port for browsers, WebSocket and HTTP; 0 picks a free one.
    #[arg(long, default_value_t = 7878)]
    pub(crate) port: u16,
    /// The port for the line protocol; 0 picks a free one.
    #[arg(long, default_value_t = 7879)]
    pub(crate) line_port: u16,
    /// Create a directory and this many shards. A folder keeps those that it has [default: one shard, no directory].
    #[arg(long, value_name = "NUMBER", value_parser = node::shard_count())]
    pub shards: Option<u32>,
    /// The IO mode of the data files.
    #[arg(long, value_enum, default_value_t = Mode::Auto)]
    pub(crate) io: Mode,
    #[command(flatten)]
    pub clients: Clients,
    #[command(flatten)]
    pub(crate) backend: Backend,
    #[command(flatten)]
    pub(crate) log: Log,
}

/// Options for trying an application's backend against `dev`.
#[derive(Debug, Default, Args)]
pub struct Backend {
    /// Also accept user and server tokens that this Ed25519 key has signed. The file is created if needed.
    #[arg(long, value_name = "FILE")]
    pub(crate) token_key: Option<PathBuf>,
    /// Post every entry to this URL, which is on loopback or has https.
    #[arg(long, value_name = "URL", value_parser = private_url)]
    pub(crate) webhook: Option<Url>,
    /// The file with the webhook's secret. It is created if needed.
    #[arg(long, value_name = "FILE", default_value = "webhook.secret")]
    pub(crate) webhook_secret: PathBuf,
    /// This cluster's name in global rooms.
    #[arg(long, value_name = "NAME")]
    pub(crate) global_region: Option<String>,
    /// A region that it may share rooms with; repeat it for more.
    #[arg(long, value_name = "NAME", requires = "global_region")]
    pub(crate) global_peer: Vec<String>,
    /// The folder of the built package `tigerchat-e2ee`, which gives the demo page encrypted rooms.
    #[arg(long, value_name = "FOLDER")]
    pub(crate) encryption: Option<PathBuf>,
    /// The URL of `tigerchat-search`, on loopback or with https, which then answers `POST /v1/search`.
    #[arg(long, value_name = "URL", value_parser = private_url)]
    pub(crate) search: Option<Url>,
}

fn private_url(text: &str) -> Result<Url, &'static str> {
    text.parse().ok().filter(Url::is_private).ok_or("expected an https URL, or an http URL on loopback")
}

/// Options for the clients of an edge that has no configuration file.
#[derive(Debug, Default, Args)]
pub struct Clients {
    /// An origin whose pages may connect, such as `https://app.example.com`; repeat it for more. Without it, `edge` allows
    /// all. `dev` always allows loopback.
    #[arg(long = "origin", value_name = "ORIGIN", value_delimiter = ',')]
    pub(crate) origins: Vec<Pattern>,
    /// The most client connections [default: what the limit on open files allows, at most 100000].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(crate) max_connections: Option<u32>,
}

#[derive(Debug, Args)]
pub(crate) struct Format {
    /// The data file to create.
    pub file: PathBuf,
    /// The cluster id: 32 hexadecimal digits, the same for all replicas. `new` generates one and prints it.
    #[arg(long)]
    pub cluster: String,
    /// Copy all sizes, limits and quorums from the data file of any replica of the shard, or from the `superblock` of a
    /// backup. Use it if the shard was formatted by an older release, or with unknown options.
    #[arg(
        long,
        value_name = "FILE",
        conflicts_with_all = [
            "size", "retain_messages", "retain_age", "threads", "rooms", "keys", "present", "log_entries", "file_max",
            "entry_size", "block_size", "replicas", "replication_quorum"
        ]
    )]
    pub like: Option<PathBuf>,
    /// The id of this replica, counted from 0.
    #[arg(long)]
    pub replica: u16,
    /// Format a replica that will join a running shard. Its id must be higher than any that the shard has used.
    #[arg(long, conflicts_with_all = ["replicas", "replication_quorum"])]
    pub standby: bool,
    /// The number of replicas, 1 to 7. Fewer than half of them may fail, so 3 or 5 are usual.
    #[arg(long, default_value_t = 3)]
    pub replicas: u8,
    /// How many replicas must store a message before it is acknowledged [default: a majority]. A smaller quorum
    /// acknowledges sooner, but a view change needs more votes: 4 with a quorum of 3 of 6 replicas.
    #[arg(long)]
    pub replication_quorum: Option<u8>,
    /// Encrypt the data file with its own file key, wrapped by the master key in this file (see `tigerchat key make`).
    /// Keep the master key on another disk; without it the data is lost. By default it comes from
    /// TIGERCHAT_MASTER_KEY_FILE (a path) or TIGERCHAT_MASTER_KEY (the key itself).
    #[arg(long, value_name = "KEY FILE")]
    pub key: Option<PathBuf>,
    /// Do not encrypt the data file. Implied by `--size dev` if there is no key.
    #[arg(long, conflicts_with = "key")]
    pub unsealed: bool,
    /// The preset for the first sizes; `capacity` raises some later. A fixed part is allocated at once; the rest grows with history.
    #[arg(long, value_enum, default_value_t = Size::Standard)]
    pub size: Size,
    /// Print one JSON object.
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub limits: FormatLimits,
}

#[derive(Debug, Args)]
pub(crate) struct Start {
    /// The replica's data file.
    pub file: PathBuf,
    /// The loopback addresses of all initial replicas, including this one: in order (127.0.0.1:7001,127.0.0.1:7002,...)
    /// or with ids (0=127.0.0.1:7001,3=127.0.0.1:7004,...). Replicas that joined later are discovered.
    #[arg(long, value_delimiter = ',')]
    pub peers: Vec<At>,
    /// The address to listen on, if --peers does not give it.
    #[arg(long)]
    pub listen: Option<Endpoint>,
    /// The IO mode of the data file.
    #[arg(long, value_enum, default_value_t = Mode::Auto)]
    pub io: Mode,
    /// The master key's file, if the data file is encrypted and the key is not in the environment.
    #[arg(long, value_name = "KEY FILE")]
    pub key: Option<PathBuf>,
    /// Keep the shard at its current release, even when all replicas run a newer binary.
    #[arg(long)]
    pub hold_release: bool,
    /// Scrub the entire data file within this time, to find and repair corruption while peers still have good copies:
    /// 30s, 15m, 12h, 90d, 8w. The scrubber reads at most 1,000 blocks a second, and covers a small file more often.
    #[arg(long, value_name = "TIME", default_value = "1d")]
    pub scrub_cycle: Period,
    /// For benchmarks: set the first byte of this file to 1 during a checkpoint, and to 0 otherwise.
    #[arg(long, value_name = "FILE", hide_short_help = true)]
    pub tell_checkpoints: Option<PathBuf>,
    #[command(flatten)]
    pub log: Log,
}

#[derive(Debug, Args)]
pub(crate) struct Edge {
    /// The cluster id, as `format` printed it.
    #[arg(long)]
    pub cluster: String,
    /// Loopback addresses of replicas, in order or with ids: 0=127.0.0.1:7001,3=127.0.0.1:7004. Others are discovered.
    #[arg(long, value_delimiter = ',', required = true)]
    pub replicas: Vec<At>,
    /// The address for WebSocket and HTTP clients.
    #[arg(long, default_value = "127.0.0.1:7878")]
    pub listen: Endpoint,
    /// The address for line protocol clients [default: disabled].
    #[arg(long)]
    pub line: Option<Endpoint>,
    /// A file of lines `USER SHA256`, as `tigerchat token` prints them.
    #[arg(long)]
    pub tokens: PathBuf,
    /// The --size that the replicas were formatted with. It limits the size of requests.
    #[arg(long, value_enum, default_value_t = Size::Standard)]
    pub size: Size,
    #[command(flatten)]
    pub clients: Clients,
    #[command(flatten)]
    pub log: Log,
}

#[derive(Debug, Args)]
pub(crate) struct Inspect {
    /// The data file of a stopped replica.
    pub file: PathBuf,
    /// Print every message of every room, from history and the log.
    #[arg(long)]
    pub log: bool,
    /// Check every block of the checkpoint, every copy of the superblock and every room's hash chain.
    #[arg(long)]
    pub verify: bool,
    /// The master key's file, if the data file is encrypted and the key is not in the environment.
    #[arg(long, value_name = "KEY FILE")]
    pub key: Option<PathBuf>,
    /// Print one JSON object per line.
    #[arg(long)]
    pub json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Key {
    #[command(subcommand)]
    pub what: KeyCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum KeyCommand {
    /// Creates a file with a new master key, readable only by its owner. Never overwrites.
    Make {
        /// The file to create.
        file: PathBuf,
    },
    /// Prints the id of a master key.
    Id {
        /// The key's file [default: the key in the environment].
        file: Option<PathBuf>,
    },
    /// Creates a file with a new Ed25519 key, for a node or for signing backups and exports, and prints its public
    /// key. Never overwrites.
    MakeSigning {
        /// The file to create.
        file: PathBuf,
    },
    /// Prints the public key of a signing key, for `restore --signed-by` and `verify --signed-by`. It is not secret.
    Public {
        /// The file that `key make-signing` created.
        file: PathBuf,
    },
    /// Rotates a key of a stopped replica's data file. The other replicas can keep running.
    ///
    /// By default it replaces the file key and re-encrypts the file, which takes as long as reading and writing all of
    /// it. It is safe to interrupt: the file stays usable, and the same command resumes. With --begin it returns at
    /// once, and the replica re-encrypts the file after you start it. With --to it changes only the master key, which
    /// is instant and re-encrypts nothing.
    Rotate(Rotate),
    /// Gives all data files of a stopped node a new master key. It is instant, and safe to interrupt and repeat.
    RotateMaster(RotateMaster),
}

#[derive(Debug, Args)]
pub(crate) struct RotateMaster {
    /// The node's configuration.
    #[arg(long, value_name = "FILE")]
    pub config: PathBuf,
    /// The new key's file, which you then give to the node [default: generate a key, and replace the node's key file].
    #[arg(long, value_name = "KEY FILE")]
    pub to: Option<PathBuf>,
    /// A master key that some of the files have in place of the configured one. Repeatable.
    #[arg(long, value_name = "KEY FILE")]
    pub key: Vec<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct Rotate {
    /// The data file of a stopped replica.
    pub file: PathBuf,
    /// The current master key's file, unless the key is in the environment.
    #[arg(long, value_name = "KEY FILE")]
    pub key: Option<PathBuf>,
    /// The new master key's file.
    #[arg(long, value_name = "KEY FILE")]
    pub to: Option<PathBuf>,
    /// Only start the rotation. The running replica finishes it within twice its `start --scrub-cycle`, and logs that.
    #[arg(long, conflicts_with = "to")]
    pub begin: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Moved {
    /// The copy that becomes the replica's data file.
    pub file: PathBuf,
    /// Confirm that the replica had stopped before this copy was made, and will never run on another copy.
    #[arg(long)]
    pub stopped_before_copying: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Export {
    /// The data file of a stopped replica, or a copy of one.
    #[arg(long, required_unless_present = "config")]
    pub file: Option<PathBuf>,
    /// A node's configuration, which gives the data file of the room's shard and its key.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["file", "key"])]
    pub config: Option<PathBuf>,
    /// The room's name; `tigerchat inspect FILE` lists the rooms.
    #[arg(long)]
    pub room: String,
    /// The room's tenant.
    #[arg(long, default_value_t = 1)]
    pub tenant: u32,
    /// The file to create; never overwritten [default: standard output].
    #[arg(long)]
    pub out: Option<PathBuf>,
    /// The master key's file, if the data file is encrypted. The export is never encrypted.
    #[arg(long, value_name = "KEY FILE")]
    pub key: Option<PathBuf>,
    /// Sign the export with the key in this file (see `tigerchat key make-signing`), and write the signature to
    /// `OUT.sig`. Messages that this data file alone does not prove committed are left out.
    #[arg(long, value_name = "KEY FILE", requires = "out")]
    pub sign_key: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct Sign {
    /// A file that `tigerchat export` wrote.
    pub export: PathBuf,
    /// The data file that must confirm the export, of a running or stopped replica.
    #[arg(long)]
    pub file: PathBuf,
    /// The master key's file, if the data file is encrypted.
    #[arg(long, value_name = "KEY FILE")]
    pub key: Option<PathBuf>,
    /// The signing key's file (see `tigerchat key make-signing`).
    #[arg(long, value_name = "KEY FILE")]
    pub sign_key: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct Verify {
    /// An export or a receipt (`-` for standard input), or a data file, which is checked as by `inspect --verify`.
    pub file: PathBuf,
    /// The expected last chain value: 64 hexadecimal digits, as a client, an edge or `inspect` showed it.
    #[arg(long)]
    pub chain: Option<Chain>,
    /// The public keys that must have signed the export, as `tigerchat key public` prints them. Signatures are read from
    /// `FILE.sig`, one per line.
    #[arg(long, value_name = "PUBLIC KEY", value_delimiter = ',')]
    pub signed_by: Vec<PublicKey>,
    /// The master key's file, for an encrypted data file.
    #[arg(long, value_name = "KEY FILE")]
    pub key: Option<PathBuf>,
    /// For a receipt: a configuration of its cluster. As many of its nodes must have signed as make a majority of a
    /// shard's replicas.
    #[arg(long, value_name = "FILE", conflicts_with = "replica_keys")]
    pub config: Option<PathBuf>,
    /// For a receipt: the public keys of all voting replicas, in place of --config.
    #[arg(long, value_name = "PUBLIC KEY", value_delimiter = ',')]
    pub replica_keys: Vec<PublicKey>,
    /// For a receipt: an export of its room, which must be intact and have the same chain value.
    #[arg(long, value_name = "FILE")]
    pub export: Option<PathBuf>,
    /// Print JSON: one object for an export or a receipt.
    #[arg(long)]
    pub json: bool,
}

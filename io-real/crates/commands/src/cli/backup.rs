//! The arguments of `backup` and `restore`.

use std::path::PathBuf;

use clap::Args;
use tigerchat_node::backup::trust::BackupKeys;

#[derive(Debug, Args)]
pub(crate) struct Backup {
    /// The data file of a running or stopped replica.
    #[arg(long)]
    pub file: PathBuf,
    /// The folder to create; never overwritten.
    #[arg(long)]
    pub out: PathBuf,
    /// The master key's file, if the data file is encrypted. The backup is encrypted with it too.
    #[arg(long, value_name = "KEY FILE")]
    pub key: Option<PathBuf>,
    /// Sign the backup with the key in this file (see `tigerchat key make-signing`), so that `restore` can check its
    /// origin and integrity [default: the file that TIGERCHAT_SIGNING_KEY_FILE names].
    #[arg(long, value_name = "KEY FILE")]
    pub sign_key: Option<PathBuf>,
    /// Do not sign the backup. Implied for files of size `dev` if there is no signing key.
    #[arg(long, conflicts_with = "sign_key")]
    pub unsigned: bool,
    /// If log entries are damaged, back up everything before the first of them. Use it only if no other replica has an
    /// intact file.
    #[arg(long)]
    pub without_damaged: bool,
    /// For a node's own use: write pieces to standard output, and no folder.
    #[arg(long, hide = true)]
    pub stream: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Restore {
    /// The folder that `tigerchat backup` or `tigerctl backup` created, or `s3://BUCKET/PREFIX` for the newest backup
    /// there.
    #[arg(long)]
    pub from: PathBuf,
    /// The configuration of a node of the new cluster. Replaces --cluster, --replica, --out and --key.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["cluster", "replica", "out", "key", "unsealed"])]
    pub config: Option<PathBuf>,
    /// The new cluster id: 32 hexadecimal digits, the same for all replicas. `new` generates one and prints it.
    #[arg(long, required_unless_present = "config")]
    pub cluster: Option<String>,
    /// The id of this replica, which must have been a member of the shard.
    #[arg(long, required_unless_present = "config")]
    pub replica: Option<u16>,
    /// The data file to create; never overwritten.
    #[arg(long, required_unless_present = "config")]
    pub out: Option<PathBuf>,
    /// The file of the master key that encrypts the new data file, unless the key is in the environment. It also decrypts
    /// the backup, unless --backup-key is given.
    #[arg(long, value_name = "KEY FILE")]
    pub key: Option<PathBuf>,
    /// Do not encrypt the data file. Implied for files of size `dev` if there is no key.
    #[arg(long)]
    pub unsealed: bool,
    /// Restore a backup that lacks some of its cluster's shards. Their rooms are lost.
    #[arg(long)]
    pub partial: bool,
    #[command(flatten)]
    pub keys: BackupKeys,
}

//! The arguments of `audit`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use tigerchat_node::config::FILE_NAME;
use tigerchat_runtime::crypto::signing::PublicKey;

#[derive(Debug, Args)]
pub(crate) struct Audit {
    /// The operator's configuration. With `verify --offline`, that of any node will do.
    #[arg(long, value_name = "FILE", global = true, env = "TIGERCTL_CONFIG", default_value = FILE_NAME)]
    pub config: PathBuf,
    #[command(subcommand)]
    pub what: AuditCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum AuditCommand {
    /// Verifies audit logs, each alone and against the heads that the others hold, and names the first bad line of each.
    ///
    /// Exits with 0 if all are intact, 1 if one is not, and 2 if they cannot be checked.
    Verify(AuditVerify),
    /// Copies the audit logs of all running nodes, and the actions of all nodes that ever ran. Run again, it appends what is new.
    Fetch {
        /// The folder for the copies, which gets a subfolder for each node.
        dir: PathBuf,
    },
}

#[derive(Debug, Args)]
pub(crate) struct AuditVerify {
    /// A node's audit folder, or one that `audit fetch` wrote. The logs of other nodes are fetched.
    pub dirs: Vec<PathBuf>,
    /// Use only the given folders.
    #[arg(long, requires = "dirs")]
    pub offline: bool,
    /// Also trust this key, of a node or an operator whose former key the cluster does not know. Repeatable.
    #[arg(long, value_name = "NAME=PUBLIC KEY", value_parser = named_key)]
    pub key: Vec<(String, PublicKey)>,
    /// Accept that earlier logs of this node are gone. Without --offline the cluster records that, so it is needed once.
    /// `tigerctl replace` and `node remove` imply it. Repeatable.
    #[arg(long, value_name = "NODE")]
    pub lost: Vec<String>,
    /// Accept logs whose oldest files were removed.
    #[arg(long)]
    pub allow_missing_start: bool,
    /// Print one JSON object.
    #[arg(long)]
    pub json: bool,
}

fn named_key(text: &str) -> Result<(String, PublicKey), Box<dyn std::error::Error + Send + Sync>> {
    let (name, key) = text.split_once('=').ok_or("expected NAME=PUBLIC KEY")?;
    Ok((name.into(), key.parse()?))
}

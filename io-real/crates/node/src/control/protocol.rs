//! The messages of the control channel. A request gets any number of `Progress` replies, then `Done` or `Refused`.

use std::time::Duration;

use data_encoding::BASE64;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tigerchat_core::directory::NodeReport;
use tigerchat_core::errors::ErrorCode;
use tigerchat_runtime::clock::ClockStatus;
use tigerchat_runtime::crypto::keys::BackupKey;
use tigerchat_runtime::error::numbered;

use super::copies::CopyRequest;
use crate::audit::line::Head;
use crate::audit::statement::SignedStatement;
use crate::backup::stream::Piece;
use crate::config::replica_ids::ReplicaIds;

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// Gives a [`NodeStatus`].
    Status,
    /// Gives [`ReplicaIds`].
    ReplicaIds,
    /// Asks the node to hold the sender's head. Gives [`ReplicaIds`].
    Witness(Head),
    /// Gives the names and lengths of the audit files.
    AuditFiles,
    /// Gives a part of an audit file, in Base64.
    AuditRead { file: String, offset: u64 },
    /// Concerns what nodes keep for each other.
    Copies(CopyRequest),
    /// Gives the directory's log from this offset, as `Progress` replies in Base64, and then whether all were sent.
    Directory {
        from: usize,
        /// The shard release of the caller's binary. Versions up to 0.1.2 neither send nor read it.
        #[serde(default)]
        release: u32,
    },
    /// Gives the coordinator's `Observed` in the same way.
    Observed,
    /// Gives [`BackedUp`].
    BackedUp { name: String },
    /// Gives [`InForce`](super::configuration::InForce).
    Configuration,
    /// Gives a node the key for the digests of its secret settings.
    ComparisonKey,
    /// Gives the orders of the recoveries from before the cluster had a directory.
    Recoveries,
    /// Gives what each of the node's data files of a shard has, after any number of empty `Progress` replies.
    Survivors { shard: u32 },
    /// Gives the shards of the node's data files.
    StoredShards,
    /// Gives [`Witnesses`](crate::recovery::lost::Witnesses), after any number of empty `Progress` replies.
    Witnesses,
    /// Gives one of their directories, like `Directory`.
    LostDirectory { name: String },
    /// Sends a piece of the log from which the directory is to be recovered, in Base64.
    OfferDirectory { offset: usize, piece: String },
    /// Records an action, and carries it out or permits its frames.
    Act(SignedStatement),
    /// Continues the action `BackupUpload` of this connection.
    Upload(UploadStep),
    /// Gives whether the calling node may keep this connection open while it is idle.
    KeepOpen,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UploadStep {
    Piece(Piece),
    /// Gives the last op of the data file.
    Finish(Option<BackupKey>),
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Reply {
    Progress(Value),
    Done(Value),
    Refused(Refusal),
}

/// The shards that a node has backed up under one name, each with the digest of its checksum file.
pub type BackedUp = Vec<(u32, String)>;

#[derive(Clone, Debug, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Refusal {
    pub code: u32,
    pub message: String,
}

/// How all releases begin the refusal of a request that they cannot decode.
const UNKNOWN_REQUEST: &str = "unknown request";

impl Refusal {
    pub fn new(code: ErrorCode, cause: impl std::fmt::Display) -> Self {
        Self { code: code.code(), message: numbered(code, cause) }
    }

    pub(crate) fn failed(cause: impl std::fmt::Display) -> Self {
        Self::new(ErrorCode::ControlFailed, cause)
    }

    pub(crate) fn unknown_request(cause: impl std::fmt::Display) -> Self {
        Self::new(ErrorCode::Unsupported, format_args!("{UNKNOWN_REQUEST}: {cause}"))
    }

    /// The message for the caller. A node that does not know a request, an action or a field lists its internal names.
    pub(crate) fn explain(self, node: &str) -> String {
        if !self.message.starts_with(&numbered(ErrorCode::Unsupported, UNKNOWN_REQUEST)) {
            return self.message;
        }
        let cause =
            format!("this command needs a newer version than the node runs: upgrade node {node} first");
        numbered(ErrorCode::Unsupported, cause)
    }

    pub fn placed_by_directory() -> Self {
        let entry = ErrorCode::PlacedByDirectory.entry();
        Self::new(ErrorCode::PlacedByDirectory, format_args!("{}: {}", entry.message, entry.action))
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NodeStatus {
    pub version: String,
    pub draining: bool,
    pub stopping: bool,
    pub replica: Option<ReplicaStatus>,
    pub edge: Option<EdgeStatus>,
    pub audit_problem: Option<String>,
    pub replica_ids: ReplicaIds,
    /// Its `NodeReport` in Base64. A release that knows no directory sends none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub report: Option<String>,
    /// Its `NodeView` in Base64, from release 0.1.2 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<String>,
    /// It takes requests that change the directory, or that create it.
    #[serde(default)]
    pub coordinates: bool,
    /// What is wrong with its configuration file, each with the remedy.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub configuration_problems: Vec<String>,
    /// Releases before 0.1.2 send none.
    #[serde(default)]
    pub clock: Option<ClockStatus>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ReplicaStatus {
    pub id: u16,
    /// It takes part in a view, has its state, and reaches a quorum.
    pub in_service: bool,
    pub view: u64,
    pub is_primary: bool,
    pub commit: u64,
    /// Committed ops that it knows of and has not executed.
    pub(crate) lag: u64,
    /// The progress of a state transfer.
    pub transfer: Option<String>,
    pub voters: Vec<u16>,
    /// Members that do not vote.
    pub standbys: Vec<u16>,
    /// Those of them that replace a voter, and are promoted when they have caught up.
    pub successors: Vec<u16>,
    /// The highest replica id that the shard has used.
    pub highest: u16,
    /// The voters that it takes both to commit and to choose a primary.
    pub quorum: usize,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct EdgeStatus {
    pub ready: bool,
    pub connections: u64,
    pub subscriptions: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Connection {
    pub id: u64,
    pub transport: String,
    pub tenant: Option<u32>,
    pub user: Option<String>,
    pub address: Option<String>,
    pub age_s: u64,
    pub subscriptions: usize,
    pub queued_bytes: usize,
}

/// A replica that is this many ops behind still counts as caught up: under load, backups trail the primary.
const LAG_MAX: u64 = 256;

/// A leader's report counts a replica as caught up only within a few ops, which one under load misses now and then. So
/// a problem counts only if this many reports in a row show it. A replica reports ten times a second.
pub const LOOKS: u32 = 3;
pub const LOOK_EVERY: Duration = Duration::from_millis(120);

impl ReplicaStatus {
    pub fn is_caught_up(&self) -> bool {
        self.in_service && self.lag <= LAG_MAX
    }
}

impl NodeStatus {
    pub fn decode_report(&self) -> Option<NodeReport> {
        NodeReport::decode(&BASE64.decode(self.report.as_ref()?.as_bytes()).ok()?).ok()
    }

    pub fn is_leaving(&self) -> bool {
        self.draining || self.stopping
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_nodes_list_of_internal_names_becomes_the_advice_to_upgrade() {
        let released =
            "10007 unsupported: unknown request: unknown variant `await-upgrade`, expected one of `drain`";
        let explained = Refusal { code: 10007, message: released.into() }.explain("b");
        assert!(
            explained.starts_with("10007 ") && explained.ends_with("upgrade node b first"),
            "{explained}"
        );

        let other = Refusal::new(ErrorCode::Unsupported, "no store");
        assert_eq!(other.clone().explain("b"), other.message);
    }
}

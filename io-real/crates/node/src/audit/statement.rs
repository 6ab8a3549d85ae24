//! What an operator signs: one action, for one node of one cluster.

use std::sync::LazyLock;
use std::time::SystemTime;

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tigerchat_core::types::ShardId;
use tigerchat_core::wire::webhooks::webhook_of;
use tigerchat_runtime::crypto::entropy;
use tigerchat_runtime::net::tls::Credentials;

use super::line;
use crate::recovery::order::Order;

/// An operator's action with all of its arguments.
///
/// The derived `serialize` and `deserialize` are inherent functions, only for `action_json`, which implements the traits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self", rename_all = "kebab-case", deny_unknown_fields)]
pub enum Action {
    // Actions that the node carries out itself.
    Drain {
        over_ms: u64,
        force: bool,
    },
    Undrain,
    /// Accepts that these logs of a node are gone.
    AcknowledgeLoss {
        node: String,
        logs: Vec<String>,
    },
    /// Follows the system clock, which is this far ahead of the node's time.
    ClockConfirm {
        step_ms: i64,
    },
    ClockReset,
    Connections {
        tenant: Option<u32>,
        user: Option<String>,
    },
    Disconnect {
        tenant: u32,
        user: String,
    },
    /// Gives a node a new replica id. If `node` is not `lost`, it takes that node's place with its configured id.
    Replace {
        lost: String,
        node: String,
        replica: u16,
    },
    /// Lists the objects in the node's store of attachments.
    StoreList,
    /// Makes the cluster the owner of the objects whose ids have this origin.
    StoreTakeOver {
        origin: u16,
    },
    StoreRemove {
        objects: Vec<String>,
    },
    Backup {
        name: String,
    },
    /// Completes the backup of a whole cluster, whose shards have been backed up under this name.
    BackupDirectory {
        name: String,
        /// The shards that could not be backed up.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        without: Vec<u32>,
    },
    /// Sends a shard's backup to the operator, who can then read all of its messages.
    BackupFetch,
    /// Sends a backup of a data file that need not be in use, for a recovery on another node.
    SurvivorFetch {
        file: String,
    },
    /// Sends the entries of a replica that a promotion has lost.
    RegionExport {
        replica: u16,
    },
    /// Sends what a file from before a fork shows to be lost, with or without the entries. `fork` has the numbers of a `ForkPoint`.
    LostExport {
        file: String,
        fork: [u64; 3],
        entries: bool,
    },
    /// Marks such a file, or a lost copy of the directory, as dealt with.
    LostSettle {
        file: String,
    },
    /// Announces the backup that follows on the same connection, by the digest of its checksum file.
    BackupUpload {
        sums_sha256: String,
    },
    /// Gives a shard a new group. For the directory's own, `directory` is the digest of the log that it continues.
    Recover {
        order: Order,
        directory: Option<String>,
    },

    // Actions that the coordinator turns into a change of the directory.
    CreateDirectory,
    /// Adds the shards whose numbers follow `after`, so that a retry adds none.
    ShardAdd {
        after: u32,
        count: u32,
    },
    ShardRemove {
        shard: u32,
    },
    TenantCreate {
        tenant: u32,
        name: String,
        shards: u32,
        dedicated: bool,
    },
    /// Moves a bucket, or else half or all of the tenant's buckets on a shard, unless a shard above `after` has.
    TenantSplit {
        tenant: u32,
        after: u32,
        shard: u32,
        bucket: Option<u16>,
        all: bool,
        dedicated: bool,
    },
    TenantSplitCancel {
        tenant: u32,
    },
    NodeAdd {
        node: String,
        id: u16,
        zone: String,
        address: String,
        keys: Vec<String>,
        edge: bool,
    },
    NodeRemove {
        node: String,
    },
    /// Sets a tenant's name, and its public keys and quotas as TOML.
    TenantKeys {
        tenant: u32,
        name: String,
        settings: String,
    },
    /// Lists an edge-only node or an operator. A role has a name and commands.
    PeerAdd {
        node: String,
        address: String,
        keys: Vec<String>,
        edge: bool,
        operator: bool,
        role: Option<(String, Vec<String>)>,
    },
    PeerRemove {
        node: String,
    },
    /// Replaces the keys of a node, edge or operator in the directory.
    NodeKeys {
        node: String,
        keys: Vec<String>,
    },
    /// The node makes its next key, and then begins to use it.
    KeyPrepare,
    KeySwitch,
    /// Succeeds once the directory takes the actions above. It changes nothing, and is not recorded.
    AwaitUpgrade,
    /// Each of `nodes` is a `node-add`. `active` names the region of the other nodes.
    RegionAdd {
        region: String,
        active: String,
        nodes: Vec<Self>,
    },
    RegionRemove {
        region: String,
    },
    RegionSwitch {
        region: String,
    },
    RegionPromote {
        region: String,
    },
    RegionRejoin {
        region: String,
    },
    /// Changes the balancer's settings that are given.
    Rebalance {
        paused: Option<bool>,
        prefer_zone: Option<String>,
        replace_after_ms: Option<u64>,
        step_pause_ms: Option<u64>,
    },

    // Actions that reach the shard as frames, once the node has permitted them.
    Standby {
        replica: u16,
        address: String,
    },
    Promote {
        replica: u16,
    },
    Remove {
        replica: u16,
    },
    ReplaceReplica {
        lost: u16,
        replica: u16,
        address: String,
    },
    TransferLeader {
        to: Option<u16>,
    },
    Erase {
        tenant: u32,
        room: String,
        seq: u64,
        now: bool,
    },
    Retention {
        tenant: u32,
        room: String,
        messages: Option<u32>,
        age_s: Option<u32>,
    },
    /// The new sizes, in the order of `Capacity::NAMES`.
    Capacity {
        sizes: [u32; 7],
    },
    EdgeLimit {
        edges: u16,
    },
    /// An empty user stands for the whole tenant.
    Revoke {
        tenant: u32,
        user: String,
        keep_s: u32,
    },
    /// Reads a tenant's blocks, devices, revocations and deletions, to compare them with lost ones.
    ReadUsers {
        tenant: u32,
    },
    /// Repeats a change that a fork has lost.
    RegionReapply {
        what: String,
        tenant: u32,
        room: String,
        user: String,
    },
    Rooms {
        tenant: u32,
    },
    ReadRoom {
        tenant: u32,
        room: String,
    },
    /// Lists the ids of a shard's attachments.
    Attachments,
    /// Gives this object back to a message that has returned from a peer.
    StoreReclaim {
        object: String,
    },
    /// Records the store that has this marker.
    StoreAdopt {
        marker: String,
    },
    WebhookOrder {
        tenant: u32,
        webhook: String,
        room: String,
        seq: u64,
        /// Otherwise the event is replayed.
        skip: bool,
    },
}

impl Action {
    /// The commands that need this action. A role must list one of them.
    pub(crate) fn commands(&self) -> &'static [&'static str] {
        match self {
            Self::Drain { .. } => &["drain"],
            Self::ClockConfirm { .. } | Self::ClockReset => &["clock"],
            Self::AcknowledgeLoss { .. } => &["replace", "node-remove"],
            Self::Undrain => &["undrain"],
            Self::Connections { .. } => &["connections"],
            Self::Disconnect { .. } => &["disconnect"],
            Self::Replace { .. } => &["replace"],
            Self::Backup { .. } | Self::BackupDirectory { .. } => &["backup"],
            Self::BackupFetch | Self::SurvivorFetch { .. } => &["backup-fetch"],
            Self::StoreList | Self::Attachments => &["backup", "recover"],
            Self::StoreTakeOver { .. }
            | Self::StoreRemove { .. }
            | Self::StoreReclaim { .. }
            | Self::StoreAdopt { .. } => &["recover"],
            Self::BackupUpload { .. } => &["recover"],
            Self::CreateDirectory | Self::ShardAdd { .. } | Self::ShardRemove { .. } => &["shard"],
            Self::TenantCreate { .. } | Self::TenantSplit { .. } | Self::TenantSplitCancel { .. } => {
                &["tenant"]
            }
            Self::TenantKeys { .. } => &["tenant-keys"],
            Self::AwaitUpgrade => &["node-add", "node-remove", "region", "tenant", "tenant-keys"],
            Self::NodeAdd { .. }
            | Self::PeerAdd { .. }
            | Self::NodeKeys { .. }
            | Self::KeyPrepare
            | Self::KeySwitch => &["node-add"],
            Self::NodeRemove { .. } | Self::PeerRemove { .. } => &["node-remove"],
            Self::Recover { .. } => &["recover"],
            Self::RegionAdd { .. }
            | Self::RegionRemove { .. }
            | Self::RegionSwitch { .. }
            | Self::RegionPromote { .. }
            | Self::RegionRejoin { .. }
            | Self::RegionExport { .. }
            | Self::LostExport { .. }
            | Self::LostSettle { .. }
            | Self::ReadUsers { .. }
            | Self::RegionReapply { .. } => &["region"],
            Self::Rebalance { .. } => &["rebalance"],
            Self::Standby { .. } => &["standby"],
            Self::Promote { .. } => &["promote"],
            Self::Remove { .. } => &["remove"],
            Self::ReplaceReplica { .. } => &["replace-replica", "replace"],
            Self::TransferLeader { .. } => &["transfer-leader"],
            Self::Erase { .. } => &["erase"],
            Self::Retention { .. } => &["retention"],
            Self::Capacity { .. } | Self::EdgeLimit { .. } => &["capacity"],
            Self::Revoke { .. } => &["revoke"],
            Self::WebhookOrder { .. } => &["webhooks"],
            // The list of failed events is in rooms of tenant 0. It names rooms, and has no message.
            Self::Rooms { tenant: 0 } => &["rooms", "webhooks"],
            Self::ReadRoom { tenant: 0, room } if webhook_of(room).is_some() => {
                &["rooms", "webhooks", "tail", "erase"]
            }
            Self::Rooms { .. } => &["rooms"],
            // An erasure has to name the message's author and key.
            Self::ReadRoom { .. } => &["tail", "erase"],
        }
    }

    /// Whether it changes a shard's members, which only the balancer does in a cluster with a directory.
    pub(crate) fn changes_members(&self) -> bool {
        use Action::{Promote, Remove, Replace, ReplaceReplica, Standby};
        matches!(
            self,
            Standby { .. } | Promote { .. } | Remove { .. } | ReplaceReplica { .. } | Replace { .. }
        )
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Statement {
    pub action: Action,
    pub cluster: String,
    pub node: String,
    pub operator: String,
    /// Identifies one run of a command, so that its retries share a line of the log.
    pub run: String,
    /// The shard that the action is for. It is absent in a cluster without a directory, where that is shard 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shard: Option<u32>,
    /// When that run began, by the operator's clock.
    pub time: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedStatement {
    pub statement: Statement,
    pub key: String,
    pub signature: String,
}

impl Statement {
    /// Compact JSON with sorted keys, as the log holds it.
    fn message(&self) -> String {
        let mut value = json!(self);
        value.sort_all_objects();
        format!("tigerchat.v1.operator-action\0{value}")
    }
}

impl SignedStatement {
    pub fn new(credentials: &Credentials, node: &str, shard: Option<ShardId>, action: Action) -> Self {
        static RUN: LazyLock<(String, String)> = LazyLock::new(|| {
            (
                HEXLOWER.encode(&entropy::<16>()),
                humantime::format_rfc3339_millis(SystemTime::now()).to_string(),
            )
        });
        let ((run, time), Credentials { cluster, name, signer, .. }) = (RUN.clone(), credentials);
        let statement = Statement {
            action,
            cluster: cluster.to_string(),
            node: node.into(),
            operator: name.clone(),
            run,
            shard: shard.map(|shard| shard.0),
            time,
        };
        let signature = line::sign(signer, &statement.message());
        Self { statement, key: signer.public().to_string(), signature }
    }

    /// Whether the key that it names has signed it for this node.
    pub(crate) fn is_signed_for(&self, cluster: &str, node: &str) -> bool {
        (self.statement.cluster.as_str(), self.statement.node.as_str()) == (cluster, node)
            && line::is_signed(&self.key, &self.statement.message(), &self.signature)
    }
}

//! What a node observes besides the state of its replicas and its edge, and what each observation means.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use super::{Configured, Finding, State, clocks, listed};
use crate::chat::Chat;
use crate::directory::codec::variants;
use crate::types::ShardId;
use crate::wire::shares::{Resource, Share, percent_of};

#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fact {
    /// The disk refuses the writes of this shard's replica.
    DiskFull {
        shard: ShardId,
    },
    /// The shard refuses messages, because its data file has reached its limit.
    DataFileFull {
        shard: ShardId,
    },
    /// A node without a directory runs without its replica.
    DataFileMissing,
    /// A tenant of the node's configuration has no shards.
    TenantUnplaced {
        name: String,
    },
    AuditUnavailable {
        cause: String,
    },
    /// The cluster has a directory, which the node's release does not know.
    Outdated,
    /// A peer runs on the files of another beginning of the cluster.
    OtherBeginning,
    /// A peer's directory has withdrawn the node's key, so the node's own copy is outdated and stays so.
    KeyWithdrawn,
    /// The system clock is this far from the node's time.
    ClockStep {
        by: Duration,
        is_ahead: bool,
    },
    ClockDisputed,
    /// The time of a shard that the node hosts is ahead of the node's.
    TimeAhead {
        shard: ShardId,
        by: Duration,
        refuses_keys: bool,
        can_reset: bool,
    },
    /// The settings that must agree with those of other nodes.
    #[doc(hidden)]
    Configured {
        configured: Configured,
    },
    /// The node has data files that no replica uses, so that erasures do not reach them.
    AbandonedFiles {
        names: Vec<String>,
    },
    /// A recommendation. The same one from several nodes is shown once.
    Advice {
        text: String,
        remedy: String,
    },
}
variants!(Fact:
    1 => DiskFull { shard },
    2 => DataFileFull { shard },
    3 => DataFileMissing {},
    4 => TenantUnplaced { name },
    5 => AuditUnavailable { cause },
    6 => Outdated {},
    7 => Advice { text, remedy },
    10 => OtherBeginning {},
    11 => KeyWithdrawn {},
    20 => ClockStep { by, is_ahead },
    21 => ClockDisputed {},
    22 => TimeAhead { shard, by, refuses_keys, can_reset },
    80 => Configured { configured },
    81 => AbandonedFiles { names },
);

pub(super) const FREE_SPACE: &str = "delete other files there, or enlarge the volume";

/// The use of a share from which it is reported, and the most shares that one replica or edge reports.
const SHARE_LOW_PERCENT: u8 = 80;
const SHARES_MAX: usize = 4;

impl Fact {
    /// The advice about the shares of a shard, or of an edge, that are almost used up.
    #[must_use]
    pub fn of_shares(shares: &[Share], shard: Option<ShardId>) -> Vec<Self> {
        let advice = |share: &Share| {
            let (what, remedy) = match share.resource {
                Resource::Rooms => ("rooms", "run `tigerctl capacity --rooms N`"),
                Resource::Present => ("presence", "run `tigerctl capacity --present N`"),
                Resource::Bytes => (
                    "stored bytes",
                    "run `tigerctl tenant split`, shorten the history with `tigerctl retention set`",
                ),
                Resource::Connections => ("connections", "add an edge"),
            };
            let place = shard.map_or("an edge".into(), |shard| format!("shard {}", shard.0));
            let (tenant, extent) = (share.tenant.0, if share.is_above(100) { "all" } else { "most" });
            Self::Advice {
                text: format!("tenant {tenant} uses {extent} of its share of {what} on {place}"),
                remedy: format!("{remedy}, or raise its quota_percent if it has one"),
            }
        };
        shares.iter().filter(|it| it.is_above(SHARE_LOW_PERCENT)).take(SHARES_MAX).map(advice).collect()
    }

    pub(super) fn of_erasures(chat: &Chat, shard: ShardId) -> Option<Self> {
        (chat.pending_erasures() >= percent_of(chat.limits().erasures.into(), SHARE_LOW_PERCENT)).then(|| {
            Self::Advice {
                text: format!("many erasures wait for a checkpoint of shard {}", shard.0),
                remedy: "if that lasts, repeat one with `tigerctl erase --now`".into(),
            }
        })
    }

    pub(super) fn makes_unready(&self) -> bool {
        matches!(self, Self::DiskFull { .. } | Self::DataFileMissing | Self::Outdated | Self::KeyWithdrawn)
    }

    /// What it means if `node` reports it. `None` if that depends on the other nodes.
    pub(super) fn finding(&self, node: &str) -> Option<Finding> {
        Some(match self {
            Self::Configured { .. } => return None,
            Self::AbandonedFiles { names } => abandoned(node, names),
            Self::DiskFull { .. } => {
                Finding::degraded("disk_full", &format!("the disk of node {node} is full"), FREE_SPACE)
            }
            Self::DataFileFull { shard } => Finding::new(
                State::Unavailable,
                "data_file_full",
                &format!("shard {} refuses messages, because its data file is at its limit", shard.0),
                &format!(
                    "move rooms to a new shard with `tigerctl tenant split TENANT --shard {}`, or shorten the history \
                     with `tigerctl retention set`",
                    shard.0
                ),
            ),
            Self::DataFileMissing => Finding::degraded(
                "files_missing",
                &format!("the data file of node {node} is missing"),
                &format!(
                    "mount its volume. If that is gone and a quorum remains, run `tigerctl replace {node}`, or with many \
                     shards restart it with an empty data folder. Without a quorum, run `tigerctl recover`"
                ),
            ),
            Self::TenantUnplaced { name } => Finding::degraded(
                "tenant_unplaced",
                &format!("tenant {name} is configured, but has no shards"),
                &format!("run `tigerctl tenant create {name} --shards 1`"),
            ),
            Self::AuditUnavailable { cause } => Finding::degraded(
                "audit_unavailable",
                &format!("node {node} refuses operator actions: {cause}"),
                "make its audit folder writable",
            ),
            Self::Outdated => Finding::degraded(
                "node_outdated",
                &format!("node {node} runs a release without many shards"),
                "upgrade it",
            ),
            Self::OtherBeginning => Finding::new(
                State::Unavailable,
                "two_beginnings",
                "some nodes run on the files of another beginning of this cluster, so writes may go to the wrong history",
                "stop all nodes, and start them on their real volumes",
            ),
            Self::KeyWithdrawn => Finding::degraded(
                "key_withdrawn",
                &format!("the cluster has removed node {node}, or replaced its key"),
                "stop it, or start it with its current key",
            ),
            Self::ClockStep { by, is_ahead } => clocks::step(node, *by, *is_ahead),
            Self::ClockDisputed => clocks::dispute(),
            &Self::TimeAhead { shard, by, refuses_keys, can_reset } => {
                clocks::ahead(shard, by, refuses_keys, can_reset)
            }
            Self::Advice { text, remedy } => Finding::new(State::Healthy, "advice", text, remedy),
        })
    }
}

fn abandoned(node: &str, names: &[String]) -> Finding {
    let names = listed(&Vec::from_iter(names.iter().map(String::as_str)));
    let text = format!("node {node} has abandoned data files, which erasures do not reach ({names})");
    let remedy = "when the cluster is healthy, run `tigerctl reconcile`, save any lost messages with `tigerchat export --file`, and delete the files";
    Finding::new(State::Healthy, Finding::FILES_ABANDONED, &text, remedy)
}

//! What a node observes besides the state of its replicas and its edge, and what each observation means.

use alloc::format;
use alloc::string::String;
use core::time::Duration;

use super::{Finding, State, clocks};
use crate::directory::codec::variants;
use crate::types::ShardId;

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
);

pub(super) const FREE_SPACE: &str = "delete other files there, or enlarge the volume";

impl Fact {
    pub(super) fn makes_unready(&self) -> bool {
        matches!(self, Self::DiskFull { .. } | Self::DataFileMissing | Self::Outdated | Self::KeyWithdrawn)
    }

    /// What it means if `node` reports it.
    pub(super) fn finding(&self, node: &str) -> Finding {
        match self {
            Self::DiskFull { .. } => {
                Finding::degraded("disk_full", &format!("the disk of node {node} is full"), FREE_SPACE)
            }
            Self::DataFileFull { shard } => Finding::new(
                State::Unavailable,
                "data_file_full",
                &format!("shard {} refuses messages, because its data file is at its limit", shard.0),
                "shorten the history with `tigerctl retention set`",
            ),
            Self::DataFileMissing => Finding::degraded(
                "files_missing",
                &format!("the data file of node {node} is missing"),
                &format!(
                    "mount its volume, or if that is gone and a quorum remains, run `tigerctl replace {node}`"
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
        }
    }
}

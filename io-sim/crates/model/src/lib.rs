//! The reference model of the client API, and the workload that it judges. `docs/internals/testing/model.md` describes
//! both.
//!
//! Invariant: the rules follow `docs/clients`. This crate depends on no other of the workspace, and does no IO.
//!
//! | module | job |
//! |---|---|
//! | `workload` | connections, rounds of concurrent calls, and retries |
//! | `generator` | the choice of calls, from the method table |
//! | `auditor` | the order of a round's writes, and the states that a read may have seen |
//! | `streams` | subscriptions, signals and the other pushes of a connection |
//! | `summaries` | the totals and positions that replace reactions |
//! | `writes`, `reads` | each method's refusals, effect and reply |
//! | `changes` | the copies that consumers of the change stream build |
//! | `people` | profiles, blocks, reports, exports and deletions |
//! | `global` | global rooms, without their peers |
//! | `encryption` | fences, handshakes, devices and key packages |
//! | `attachments` | uploads, the messages that name them, and downloads |
//! | `request` | refusals that depend only on the command and its token |
//! | `tables` | refusals for a full table |
//! | `terminal` | the client of the line protocol |
//! | `forks` | what a recovery, a promotion or a restore takes back, and what is then repeated |
//! | `probes` | the audit after an operation |
//! | `shards` | each shard's states, splits, and floors |
//! | `state` | rooms, entries, members and keys |
#![forbid(unsafe_code)]

mod attachments;
mod attention;
mod auditor;
mod call;
mod changes;
mod encryption;
mod forks;
mod generator;
mod global;
mod json;
mod people;
mod probes;
mod reads;
mod refusals;
mod request;
mod shards;
mod state;
mod streams;
mod summaries;
mod tables;
mod terminal;
#[cfg(test)]
mod tests;
mod workload;
mod writes;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

pub use self::attachments::AttachmentRules;
#[doc(hidden)]
pub use self::forks::{Fork, repeats::Repeat};
#[doc(hidden)]
pub use self::probes::inventory::audited_kinds;
#[doc(hidden)]
pub use self::shards::splits::Split;
#[doc(hidden)]
pub use self::tables::Table;
pub use self::workload::{CLIENTS, Step, TERMINAL, Workload};
#[doc(hidden)]
pub use self::workload::{GivenKey, Obstacles, Release, Remark, Signature, Ticket};

/// A method's name, and those of its members.
pub type Method = (&'static str, &'static [&'static str]);

/// What the model must know about the system under test. The default is a calm cluster with large tables.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Setup {
    pub methods: Vec<Method>,
    /// The number of calls to make.
    pub calls: u32,
    /// The largest difference between the driver's clock and a server's. `None` if there is no bound.
    pub skew: Option<Duration>,
    /// The number of a room's newest entries that the operator's retention surely keeps. `None` if it keeps all.
    pub kept: Option<u64>,
    /// A table may be full, and a key with a time may be forgotten.
    pub has_small_tables: bool,
    /// Nodes do not drop repeated frames, which alone keeps a signal from arriving twice. Only a simulator turns that off.
    pub repeats_signals: bool,
    /// The first client publishes in most rounds, so that a small table forgets its keys.
    pub floods_keys: bool,
    /// Only a server token may make a room immutable.
    pub restricts_immutable: bool,
    /// Removing a device needs the right `write` in all rooms.
    pub restricts_device_removal: bool,
    /// The clients that send each command as a request of its own, as over REST.
    pub stateless: Vec<usize>,
    /// The clients that can send only a method's own members, as with Protobuf. Stateless ones count as such.
    pub typed: Vec<usize>,
    /// The driver has the client [`TERMINAL`].
    pub has_terminal: bool,
    /// The servers may begin at release 2. Until they are upgraded, the calls are those that mean the same in both
    /// releases, so that there are rows to migrate.
    pub upgrades: bool,
    /// A user is deleted after the last call.
    pub deletes_at_end: bool,
    /// A user is deleted before the faults end, if a scene lasts long enough.
    pub deletes_in_faults: bool,
    /// `None` if the edges have no store.
    pub attachments: Option<AttachmentRules>,
    /// Most seeds concentrate on a few methods, one or two rooms and small pages. It suits a driver with many seeds.
    #[doc(hidden)]
    pub focuses: bool,
    /// It is part of each text, so that those of two workloads differ.
    #[doc(hidden)]
    pub label: u64,
    /// The shards have space for the rooms of this many more scenes than usual.
    #[doc(hidden)]
    pub extra_scenes: u32,
    /// Even after the faults, an edge may reach no majority of the replicas directly.
    #[doc(hidden)]
    pub has_cut_edges: bool,
    /// Reports quote their messages. Only the script after a deletion then makes reports.
    #[doc(hidden)]
    pub quotes_reports: bool,
    /// The driver has operations left.
    awaits_operations: bool,
    /// The driver reports what the shards execute.
    learns_executions: bool,
    tables: tables::Tables,
    /// Each user's first share of rooms, and the largest since. `None` if no user can reach a quota.
    shares: Option<(usize, usize)>,
    /// The tenant's share of rooms depends on other tenants.
    has_tenant_share: bool,
    /// Earlier scenes may have left rooms in that share.
    has_earlier_rooms: bool,
    has_full_revocations: bool,
    /// The last op that may be of release 3, in any shard.
    release_3_through: u64,
    /// By shard, the last op that it was seen to execute under release 3.
    release_3_commits: BTreeMap<u64, u64>,
    /// The last login has listed the feature `accounts`, and no replica has shown release 3 since.
    has_accounts: bool,
    /// The limit of one connection that the logins have announced.
    subscriptions_max: Option<u64>,
    /// As the logins have announced them.
    regions: Option<global::Regions>,
    /// The tenant's splits since its last fork.
    splits: Vec<Split>,
    lineage: forks::lineage::Lineage,
    /// The cluster id of the last login.
    cluster: Option<String>,
    /// The shard of each room at each fork of the lineage.
    homes_at_forks: Vec<shards::Homes>,
}

/// A reply, refusal or push that the model does not allow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation(String);

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Violation {}

impl Violation {
    fn within(self, context: impl fmt::Display) -> Self {
        Self(format!("{context}: {self}"))
    }
}

type Verdict<T = ()> = Result<T, Violation>;

/// Returns a [`Violation`] with this text unless the condition holds.
macro_rules! require {
    ($holds:expr, $($text:tt)+) => {{
        let holds: bool = $holds;
        if !holds {
            return Err($crate::Violation(format!($($text)+)));
        }
    }};
}
use require;

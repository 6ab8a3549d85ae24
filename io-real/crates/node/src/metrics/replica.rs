//! The metrics of one replica. Each has the label `shard`.

use std::time::Duration;

use tigerchat_core::chat::Chat;
use tigerchat_core::directory::health::silence_max;
use tigerchat_core::machine::Machine as _;
use tigerchat_core::shard::membership::Role;
use tigerchat_core::store::forest::Admits;
use tigerchat_core::vsr::diagnostics::load::LOADS;
use tigerchat_core::vsr::replica::{Replica, Status};
use tigerchat_core::vsr::view::abdication::Abdication;
use tigerchat_core::wire::rooms::Capacity;

use super::snapshot::{Label, Snapshot};

/// Label values in the order of [`Replica::loads`].
const QUEUES: [&str; LOADS] = [
    "waiting_requests",
    "requests_in_flight",
    "entries_in_flight",
    "sessions",
    "leases",
    "reordered_prepares",
    "entry_repairs",
    "log_reads",
    "block_fetches",
    "block_reads_for_peers",
    "queries_waiting_for_blocks",
    "waiting_reads",
    "feed_followers",
    "feed_frames",
    "replay_windows",
    "relayed_edges",
];

pub fn collect_replica(out: &mut Snapshot, replica: &Replica<Chat>, ping: Duration) {
    let shard: Label<'_> = ("shard", &replica.config().shard.0);
    position(out, shard, replica);
    members(out, shard, replica, ping);
    events(out, shard, replica);
    capacity(out, shard, replica);
    cache(out, shard, replica);
}

fn cache(out: &mut Snapshot, shard: Label<'_>, replica: &Replica<Chat>) {
    let usage = replica.cache_usage();
    let mut add = |name, help, value: u64| out.add(name, help, &[shard], value);
    add("block_cache_bytes", "What this replica has of the node's cache budget.", usage.bytes);
    add("block_cache_limit_bytes", "The cache budget that the node's replicas share.", usage.limit_bytes);
    add("block_cache_hits_total", "Lookups that found a block in the cache.", usage.hits);
    add("block_cache_misses_total", "Blocks that were fetched for queries and execution.", usage.misses);
}

fn position(out: &mut Snapshot, shard: Label<'_>, replica: &Replica<Chat>) {
    let (state, stages) = (replica.observe(), replica.stages());
    let mut add = |name, help, value: u64| out.add(name, help, &[shard], value);
    add("replica_id", "The id of this replica.", replica.config().replica.0.into());
    add("replica_view", "This replica's view.", state.view);
    add("replica_primary", "The id of that view's primary.", state.primary.0.into());
    add("replica_is_primary", "1 if this replica is the primary.", state.is_primary.into());
    let is_normal = state.status == Status::Normal;
    add("replica_is_normal", "0 while this replica recovers or changes views.", is_normal.into());
    add("replica_op", "The newest op in this replica's log.", state.op);
    add("replica_commit", "The newest op that this replica has executed.", state.commit);
    add("replica_checkpoint", "The op of this replica's checkpoint.", state.checkpoint);
    let lag = state.commit_max.saturating_sub(state.commit);
    add("replica_execution_lag_ops", "Committed ops that this replica has not executed.", lag);
    let commits = replica.measures().commit.counts.iter().sum();
    add("replica_commits_total", "Log entries that this replica committed as the primary.", commits);
    add("replica_requests_total", "Requests of edges that it put into entries.", stages.requests);
    let unpurged = replica.unpurged_for().map_or(0, |age| age.as_secs().max(1));
    add("replica_unpurged_seconds", "How long erased or expired text has been in the data file.", unpurged);
    let ahead = replica.time_ahead().unwrap_or_default().as_secs();
    add("replica_time_ahead_seconds", "How far the shard's time is ahead of the cluster's.", ahead);
    add(
        "replica_clocks_agree",
        "1 if a quorum of the replicas' clocks agree.",
        replica.clocks_agree().into(),
    );
    add(
        "replica_disk_full",
        "1 while the disk refuses writes for lack of space.",
        replica.lacks_disk_space().into(),
    );
}

/// How many voters a replica is in contact with, itself included, and how many a commit needs.
pub fn quorum_contact(replica: &Replica<Chat>, ping: Duration) -> (usize, usize) {
    replica.quorum_heard(silence_max(ping))
}

fn members(out: &mut Snapshot, shard: Label<'_>, replica: &Replica<Chat>, ping: Duration) {
    let (reached, needed) = quorum_contact(replica, ping);
    let help = "Voters that this replica is in contact with, itself included.";
    out.add("replica_voters_reached", help, &[shard], reached as u64);
    out.add(
        "replica_voters_needed",
        "Voters that must store an entry to commit it.",
        &[shard],
        needed as u64,
    );
    for member in replica.members().list() {
        let labels = [shard, ("replica", &member.id.0)];
        let (is_in_contact, lag) = replica.member_progress(member.id, silence_max(ping));
        out.add("member_is_voter", "1 for a voter, 0 for a standby.", &labels, member.role == Role::Voter);
        out.add("member_up", "1 if this replica is in contact with the member.", &labels, is_in_contact);
        out.add("member_lag_ops", "Committed ops that the member's log lacks.", &labels, lag);
    }
}

fn events(out: &mut Snapshot, shard: Label<'_>, replica: &Replica<Chat>) {
    let (measures, scrubbed) = (replica.measures(), replica.scrubbed());
    let stages =
        [("batch", &measures.batch_wait), ("quorum", &measures.quorum), ("execute", &measures.commit)];
    for (stage, histogram) in stages {
        let help =
            "Time on the primary: until a request is batched, its entry has a quorum, and it is executed.";
        out.add("replica_stage_duration_seconds", help, &[shard, ("stage", &stage)], histogram);
    }
    let repairs = [
        ("entry", measures.entries_repaired),
        ("block", measures.blocks_repaired),
        ("state", measures.state_transfers),
    ];
    for (kind, count) in repairs {
        let help = "Log entries, damaged blocks and whole states that were fetched from peers.";
        out.add("replica_repairs_total", help, &[shard, ("kind", &kind)], count);
    }
    for (reason, count) in Abdication::ALL.into_iter().zip(replica.abdications()) {
        let reason = match reason {
            Abdication::HearsNobody => "no_messages",
            Abdication::HeardByNobody => "no_answers",
            Abdication::NoProgress => "no_progress",
            Abdication::SlowDisk => "slow_disk",
            Abdication::Clock => "clock",
            Abdication::Behind => "behind",
        };
        let help = "Times that this replica gave up leadership because it was unfit.";
        out.add("replica_abdications_total", help, &[shard, ("reason", &reason)], *count);
    }
    let mut add = |name, help, value: u64| out.add(name, help, &[shard], value);
    add("replica_view_changes_total", "View changes that this replica completed.", measures.view_changes);
    add("replica_damaged_total", "Damaged blocks, entries and superblock copies found.", scrubbed.rotten);
    add("replica_scrub_cycles_total", "Completed passes of the scrubber over all blocks.", scrubbed.cycles);
}

fn capacity(out: &mut Snapshot, shard: Label<'_>, replica: &Replica<Chat>) {
    let (chat, block) = (replica.machine(), replica.config().layout.grid().block_bytes() as u64);
    let rows = chat.occupancy().to_array().into_iter().zip(chat.capacity().to_array());
    for (table, (used, limit)) in Capacity::NAMES.into_iter().zip(rows) {
        let labels = [shard, ("table", &table)];
        out.add("table_rows", "Rows in use in a table of the shard.", &labels, u64::from(used));
        out.add("table_rows_limit", "The size of that table.", &labels, u64::from(limit));
    }
    for share in chat.shares() {
        let labels = [shard, ("tenant", &share.tenant.0), ("resource", &share.resource.name())];
        out.add("tenant_used", "What a tenant has of a resource of the shard.", &labels, share.used);
        out.add("tenant_share", "The most that it may have now, or 0 if unknown.", &labels, share.limit);
    }
    for (queue, load) in QUEUES.into_iter().zip(replica.loads()) {
        let labels = [shard, ("queue", &queue)];
        out.add(
            "replica_queue_items",
            "Items in a queue or cache of the replica.",
            &labels,
            load.holds as u64,
        );
        out.add("replica_queue_items_limit", "The most that it can hold.", &labels, load.limit as u64);
    }
    let (usage, labels) = (chat.usage(), &[shard]);
    out.add(
        "storage_used_bytes",
        "Space that history and tables take in the data file.",
        labels,
        usage.blocks * block,
    );
    let help = "The most that they can take. Messages are refused from about three quarters of it.";
    out.add("storage_limit_bytes", help, labels, usage.blocks_max * block);
    out.add("erasures_pending", "Erased entries that are still in history.", labels, chat.pending_erasures());
    out.add("evicted_rows", "Table rows of idle rooms that are only on disk.", labels, chat.evicted_rows());
    out.add("reloaded_rows_total", "Evicted rows that were needed again.", labels, chat.reloaded_rows());
    out.add("missed_rows_total", "Reads of rows that a bug left unfetched.", labels, chat.missed_rows());
    out.add(
        "unindexed_rooms",
        "Rooms that the author index lacks.",
        labels,
        u64::from(chat.unindexed_rooms()),
    );
    let is_full = chat.forest().admits() != Admits::Anything;
    out.add("storage_full", "1 while the data file has no space for new messages.", labels, is_full);
    let now = tigerchat_runtime::clock::unix_time();
    let since_eviction = now.saturating_sub(Duration::from_millis(usage.key_horizon_ms));
    let horizon = since_eviction.min(Duration::from_millis(chat.limits().key_horizon_ms));
    out.add(
        "idempotency_horizon_seconds",
        "The age up to which the shard remembers idempotency keys.",
        labels,
        horizon,
    );
}

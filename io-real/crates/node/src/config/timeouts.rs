//! The `[timeouts]` section: every timeout by name, its two presets, and the order that they must keep.

use std::time::Duration;

use tigerchat_core::edge::EdgeTimeouts;
use tigerchat_core::vsr::replica::{ProtocolTimeouts, Timeouts};
use tigerchat_runtime::net::peers::LinkTimeouts;

use super::error::ConfigError;
use super::settings::show_duration;
use super::values::Values;

/// The default is the `lan` preset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AllTimeouts {
    pub replica: Timeouts,
    pub protocol: ProtocolTimeouts,
    pub edge: EdgeTimeouts,
    pub link: LinkTimeouts,
}

impl Default for AllTimeouts {
    fn default() -> Self {
        let ((replica, link), edge) = (Default::default(), EdgeTimeouts::recommended());
        Self { replica, protocol: ProtocolTimeouts::recommended(), edge, link }
    }
}

#[derive(Debug)]
pub(crate) struct Timeout {
    pub key: &'static str,
    pub field: fn(&mut AllTimeouts) -> &mut Duration,
    /// The value in the `wan` preset, if it differs from `lan`.
    pub wan: Option<Duration>,
    pub least: Duration,
    pub most: Duration,
    pub help: &'static str,
}

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Rows of: name, field, milliseconds in the `wan` preset or 0, range in milliseconds, help.
macro_rules! timeouts {
    ($($name:literal, $($field:ident).+, $wan:literal, $least:literal..=$most:literal, $help:literal;)*) => {
        &[$(Timeout {
            key: concat!("timeouts.", $name),
            field: |all| &mut all.$($field).+,
            wan: if $wan == 0 { None } else { Some(ms($wan)) },
            least: ms($least),
            most: ms($most),
            help: $help,
        }),*]
    };
}

pub(crate) static TIMEOUTS: &[Timeout] = timeouts! {
    "heartbeat", replica.heartbeat, 100, 5..=10_000, "How often a primary without entries to prepare sends a heartbeat.";
    "idle_heartbeat", protocol.idle_heartbeat, 1_000, 5..=2_000, "The same, and the interval of pings, in a shard that has had no work for twice this long. Idle mode is off unless this is longer than `heartbeat`.";
    "commit_notice", protocol.commit_notice, 0, 1..=10_000, "How soon after a commit the primary tells the backups, unless a prepare does. Those with subscribers are told at once.";
    "batch", protocol.batch, 0, 0..=1_000, "The longest wait of a small entry behind the one in flight, unless the round trip is long. With 0, two small entries may be in flight.";
    "spare_ack", protocol.spare_ack, 0, 0..=5, "How long a backup that the quorum does not usually need waits for the commit before it acknowledges. 0 costs more CPU time.";
    "primary_silent_initial", replica.primary_silent.first, 1_000, 10..=60_000, "Silence of the primary after which a backup asks for a view change, until heartbeats have been measured. Up to half is added at random.";
    "primary_silent_min", replica.primary_silent.least, 750, 10..=60_000, "Lower bound of that timeout.";
    "primary_silent_max", replica.primary_silent.most, 3_000, 10..=60_000, "Upper bound of that timeout.";
    "primary_reset", replica.primary_reset, 50, 1..=60_000, "The same timeout after the primary's host has refused a connection.";
    "view_change_initial", replica.view_change.first, 1_500, 10..=60_000, "How long a view change may take before the next view is tried, until round trips have been measured.";
    "view_change_min", replica.view_change.least, 1_000, 10..=60_000, "Lower bound of that timeout.";
    "view_change_max", replica.view_change.most, 5_000, 10..=60_000, "Upper bound of that timeout.";
    "view_change_backoff_max", protocol.view_change_backoff_max, 10_000, 10..=600_000, "Upper bound when that timeout doubles after failed view changes.";
    "vote_lifetime", protocol.vote_lifetime, 5_000, 10..=600_000, "How long a vote for a view change counts.";
    "resend_initial", replica.resend.first, 300, 5..=60_000, "Wait before a prepare or repair request is resent, until round trips have been measured.";
    "resend_min", replica.resend.least, 100, 5..=60_000, "Lower bound of that timeout.";
    "resend_max", replica.resend.most, 1_000, 5..=60_000, "Upper bound of that timeout.";
    "no_progress", replica.no_progress, 4_000, 50..=600_000, "A primary abdicates when it cannot prepare entries for this long, or when an entry finds no quorum for four times as long.";
    "unfit", replica.unfit, 5_000, 50..=600_000, "A primary abdicates when its clock is off or its disk is slow for this long.";
    "ping", replica.ping, 250, 10..=2_000, "How often replicas exchange their view, checkpoint and clock.";
    "leader_transfer", protocol.leader_transfer, 1_000, 10..=60_000, "A leader transfer is abandoned after this long. Writes wait meanwhile.";
    "rollback_check", protocol.rollback_check, 1_500, 10..=60_000, "How long a restarted replica waits for a quorum to check its data file before one peer is enough.";
    "session_lease", replica.session_lease, 15_000, 500..=600_000, "An edge's session ends, and its users are no longer present, after this much silence.";
    "follow_lease", protocol.follow_lease, 15_000, 500..=600_000, "A replica stops feeding an edge that has not renewed its subscription for this long.";
    "relay_lease", protocol.relay_lease, 6_000, 100..=600_000, "How long a backup answers an edge after relaying its last request.";
    "scrub_cycle", replica.scrub_cycle, 0, 1_000..=31_536_000_000, "The whole data file is read and checked within this time.";
    "purge", protocol.purge, 0, 10_000..=31_536_000_000, "Erased and expired text leaves the data files within this time. A purge begins after a third of it.";
    "link_connect", link.connect, 5_000, 100..=60_000, "Limit for connecting to a peer, TLS handshake included.";
    "link_silent", link.silent, 10_000, 1_000..=600_000, "A peer link is closed and reopened after this much silence. An idle link sends a heartbeat after a quarter of it, and at least every 750 ms.";
    "edge_batch", edge.batch, 0, 0..=1_000, "The longest wait of a small request behind the one in flight, unless the round trip is long. A subscriber's read marker waits up to twice as long for another write.";
    "edge_queue", edge.queue, 0, 0..=1_000, "The delay that writes in flight may add to a shard's replies. Further writes wait at the edge, where senders take turns. With 0, there is no limit.";
    "edge_resend_min", edge.resend_min, 400, 5..=60_000, "Shortest wait before the edge counts a request as lost.";
    "edge_resend_max", edge.resend_max, 2_000, 5..=60_000, "Longest such wait.";
    "edge_search_min", edge.search_min, 50, 1..=60_000, "First interval between pings while the edge searches for the primary.";
    "edge_search_max", edge.search_max, 300, 1..=60_000, "Longest such interval.";
    "edge_cut_off", edge.cut_off, 2_500, 10..=600_000, "After searching for this long, the edge asks backups to relay to the primary.";
    "edge_answer_lifetime", edge.answer_lifetime, 3_000, 50..=600_000, "A pong that arrives later than this does not count.";
    "edge_primary_silent", edge.primary_silent, 3_000, 100..=600_000, "An idle edge searches for the primary after this much silence.";
    "edge_disk_full_lifetime", edge.disk_full_lifetime, 3_000, 100..=600_000, "How long the edge refuses writes after the primary has reported full disks.";
    "edge_request", edge.request, 20_000, 100..=600_000, "After this long, a client is told that the outcome of its command is unknown.";
    "edge_not_ready", edge.not_ready, 10_000, 100..=600_000, "`/readyz` fails after this much silence of the primary.";
    "edge_register_retry", edge.register_retry, 0, 10..=600_000, "Interval between attempts to register with a shard that has no free session.";
    "edge_read_retry", edge.read_retry, 750, 10..=60_000, "An unanswered read is sent again after this long.";
    "edge_read_behind", edge.read_behind, 100, 1..=60_000, "First wait before a read is repeated at a replica that is behind.";
    "edge_read", edge.read, 20_000, 100..=600_000, "An unanswered read fails after this long.";
    "edge_follow_renew", edge.follow_renew, 1_000, 50..=60_000, "How often the edge renews its feed subscription and session, and pings the replicas.";
    "edge_follow_start", edge.follow_start, 750, 10..=60_000, "The edge asks again for a feed that has not started after this long.";
    "edge_feed_silent", edge.feed_silent, 4_000, 100..=600_000, "The edge follows another replica after this much silence.";
    "edge_feed_silent_behind", edge.feed_silent_behind, 2_000, 50..=600_000, "The same while another replica is known to be ahead.";
    "edge_presence_retry", edge.presence_retry, 0, 1_000..=3_600_000, "Presence is reported again after this long if the shard's table was full.";
    "client_login", edge.client_login, 0, 1_000..=3_600_000, "A client must authenticate within this time.";
    "client_stuck", edge.client_stuck, 0, 2_000..=3_600_000, "A client that reads nothing for this long is disconnected.";
    "client_stuck_under_pressure", edge.client_stuck_under_pressure, 0, 2_000..=3_600_000, "The same while the edge is short of buffers.";
};

/// `(short, factor, long)`: `long` must be at least `factor` times `short`. Otherwise a healthy peer would time out between
/// two of its messages, or a range would be empty.
pub(crate) const ORDER: &[(&str, u32, &str)] = &[
    ("heartbeat", 2, "primary_silent_min"),
    ("primary_silent_min", 1, "primary_silent_initial"),
    ("primary_silent_initial", 1, "primary_silent_max"),
    ("ping", 1, "primary_silent_max"),
    ("view_change_min", 1, "view_change_initial"),
    ("view_change_initial", 1, "view_change_max"),
    ("resend_min", 1, "resend_initial"),
    ("resend_initial", 1, "resend_max"),
    ("resend_max", 2, "no_progress"),
    ("resend_max", 2, "vote_lifetime"),
    ("ping", 16, "purge"),
    ("edge_resend_min", 1, "edge_resend_max"),
    ("edge_resend_max", 2, "relay_lease"),
    ("edge_search_min", 1, "edge_search_max"),
    ("edge_read_behind", 1, "edge_read_retry"),
    ("edge_read_retry", 1, "edge_read"),
    ("edge_follow_renew", 4, "session_lease"),
    ("edge_follow_renew", 2, "follow_lease"),
    ("edge_follow_renew", 2, "edge_primary_silent"),
    ("edge_follow_renew", 2, "edge_disk_full_lifetime"),
    ("edge_follow_renew", 2, "edge_not_ready"),
    ("edge_follow_renew", 2, "edge_feed_silent"),
    ("edge_follow_renew", 1, "edge_feed_silent_behind"),
];

impl AllTimeouts {
    pub(crate) fn wan() -> Self {
        let mut all = Self::default();
        for timeout in TIMEOUTS {
            let field = (timeout.field)(&mut all);
            *field = timeout.wan.unwrap_or(*field);
        }
        all
    }

    pub(super) fn from_values(values: &Values) -> Result<Self, ConfigError> {
        let mut all = if values.text("timeouts.preset") == "wan" { Self::wan() } else { Self::default() };
        for timeout in TIMEOUTS {
            let field = (timeout.field)(&mut all);
            *field = values.optional::<humantime::Duration>(timeout.key).map_or(*field, Into::into);
        }
        for (short, factor, long) in ORDER {
            let [(short, is), (long, limit)] = [short, long].map(|name| {
                let timeout =
                    TIMEOUTS.iter().find(|timeout| timeout.key.strip_prefix("timeouts.") == Some(name));
                let timeout = timeout.expect("ORDER names timeouts");
                (timeout.key, *(timeout.field)(&mut all))
            });
            if limit < is * *factor {
                let times = if *factor == 1 { String::new() } else { format!("{factor} times ") };
                let [least, is, limit] = [is * *factor, is, limit].map(show_duration);
                let cause = format!(
                    "{long} must be at least {times}{short} ({is}): expected {least} or more, found {limit}"
                );
                return Err(values.conflict(&[long, short], cause));
            }
        }
        Ok(all)
    }
}

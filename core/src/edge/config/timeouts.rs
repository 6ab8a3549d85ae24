//! The timeouts of an edge.

use core::time::Duration;

/// How long an edge waits for its shard and its clients. Safety depends on none of these values.
///
/// The defaults suit a local network. Every value but `batch` and `queue` must be greater than zero: a timer with a
/// period of zero is always due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EdgeTimeouts {
    /// Shortest wait before an unanswered request counts as lost. The wait grows with the measured reply time
    /// and doubles after each resend.
    pub resend_min: Duration,
    /// Longest wait before an unanswered request counts as lost.
    pub resend_max: Duration,
    /// First interval between pings while the edge searches for the primary. It doubles after each ping.
    /// Requests are resent only after the primary has answered one.
    pub search_min: Duration,
    /// Longest interval between pings while the edge searches for the primary.
    pub search_max: Duration,
    /// Duration of a search after which the edge asks backups to relay to the primary. It should be longer
    /// than a failover.
    pub cut_off: Duration,
    /// Greatest age of a ping whose answer still shows that a route to the primary works. It must be longer
    /// than a round trip through a relaying backup.
    pub answer_lifetime: Duration,
    /// Time without a pong from the primary after which an idle edge searches for it. It should cover two
    /// `follow_renew` intervals.
    pub primary_silent: Duration,
    /// How long the edge refuses new commands after the primary reports that the shard's disks are full. The
    /// primary repeats the report every `follow_renew`.
    pub disk_full_lifetime: Duration,
    /// Time after which a client is told that the outcome of its command is unknown. The edge keeps sending
    /// the request.
    pub request: Duration,
    /// Time without a pong from the primary after which the edge reports that it is not ready.
    pub not_ready: Duration,
    /// Interval between attempts to register with a shard that has no free session.
    pub register_retry: Duration,
    /// Time after which an unanswered read is sent again, to another replica unless it is linearizable.
    pub read_retry: Duration,
    /// First wait before a read is repeated at a replica that is behind. It doubles up to `read_retry`.
    pub read_behind: Duration,
    /// Time after which an unanswered read fails.
    pub read: Duration,
    /// Interval at which the edge renews its feed subscription and its session lease, and pings all replicas.
    pub follow_renew: Duration,
    /// Time after which a feed subscription is requested again if the replica answers later pings but has not
    /// started the feed.
    pub follow_start: Duration,
    /// Time after which the edge leaves a replica that sends nothing, or does not start the feed, for another
    /// one.
    pub feed_silent: Duration,
    /// Replaces `feed_silent` as the limit on silence while another replica is known to have newer ops.
    pub feed_silent_behind: Duration,
    /// Time after which a client is disconnected if its socket accepts none of the bytes that wait for it.
    pub client_stuck: Duration,
    /// Replaces `client_stuck` while the edge is short of buffers. It must be longer than one second, the
    /// interval at which clients are checked.
    pub client_stuck_under_pressure: Duration,
    /// Time within which a new connection must authenticate.
    pub client_login: Duration,
    /// Time after which presence is reported again if the shard's presence table was full.
    pub presence_retry: Duration,
    /// How long a small request waits behind the one in flight on a local network. With zero, it does not wait.
    pub batch: Duration,
    /// The delay that the edge's commands in flight may add to a shard's replies. Further commands wait at the edge, where
    /// senders take turns. With zero, commands are sent in the order of their arrival.
    pub queue: Duration,
}

impl Default for EdgeTimeouts {
    fn default() -> Self {
        Self {
            resend_min: Duration::from_millis(60),
            resend_max: Duration::from_millis(500),
            search_min: Duration::from_millis(10),
            search_max: Duration::from_millis(80),
            cut_off: Duration::from_millis(300),
            answer_lifetime: Duration::from_secs(1),
            primary_silent: Duration::from_millis(1_200),
            disk_full_lifetime: Duration::from_millis(1_200),
            request: Duration::from_secs(10),
            not_ready: Duration::from_secs(5),
            register_retry: Duration::from_secs(1),
            read_retry: Duration::from_millis(150),
            read_behind: Duration::from_millis(20),
            read: Duration::from_secs(10),
            follow_renew: Duration::from_millis(500),
            follow_start: Duration::from_millis(250),
            feed_silent: Duration::from_millis(1_500),
            feed_silent_behind: Duration::from_millis(700),
            client_stuck: Duration::from_secs(30),
            client_stuck_under_pressure: Duration::from_secs(2),
            client_login: Duration::from_secs(30),
            presence_retry: Duration::from_secs(60),
            batch: Duration::ZERO,
            queue: Duration::ZERO,
        }
    }
}

impl EdgeTimeouts {
    /// The defaults with batching and fair queueing, as servers run.
    #[must_use]
    pub fn recommended() -> Self {
        Self { batch: Duration::from_millis(10), queue: Duration::from_millis(5), ..Self::default() }
    }
}

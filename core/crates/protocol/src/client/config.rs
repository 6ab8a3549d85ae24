//! The settings of a session.

use alloc::string::String;
use core::time::Duration;

use crate::types::TenantId;

/// The settings of a [`Session`](super::Session).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// The number of edges to choose from.
    pub edges: usize,
    /// The waits between connection attempts.
    pub reconnect: Backoff,
    /// How long an edge may take to accept a connection or to answer a command before the next edge is tried.
    pub reply_timeout: Duration,
    /// How long a call is retried. Writes have no such limit.
    pub call_timeout: Duration,
    /// The most writes that may wait for their outcome.
    pub outbox_max: usize,
    /// The most messages in flight to one room. Above 1, a message that gets a temporary error, such as
    /// `rate_limited`, can be overtaken by those that were already sent behind it.
    pub pipeline: usize,
    /// Verifies hash chains, which include the id of the user's tenant.
    pub verify_chain: Option<TenantId>,
    /// The cluster that stored positions belong to, from an earlier [`Connected`](super::Connected).
    pub cluster: Option<String>,
    /// With a server token, the user to connect as.
    pub acting_as: Option<String>,
    /// Tokens come from a callback, so asking again can help after an invalid or expired one.
    pub has_token_source: bool,
    /// The driver calls [`Session::take_notices`](super::Session::take_notices). Otherwise none are kept.
    pub takes_notices: bool,
    /// The user that tokens must belong to. By default it is that of the first token.
    pub user: Option<String>,
    /// The tenant that tokens must belong to. By default it is that of the first token. It needs `checks_tenant`.
    pub tenant: Option<TenantId>,
    /// Asks for the tenant of each new token, before the connection is reported or used.
    pub checks_tenant: bool,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            edges: 1,
            reconnect: Backoff { first: Duration::from_millis(250), max: Duration::from_secs(10) },
            reply_timeout: Duration::from_secs(10),
            call_timeout: Duration::from_secs(60),
            outbox_max: 10_000,
            pipeline: 1,
            verify_chain: None,
            cluster: None,
            acting_as: None,
            has_token_source: false,
            takes_notices: false,
            user: None,
            tenant: None,
            checks_tenant: false,
        }
    }
}

/// Exponential backoff with full jitter: each wait is random, between zero and a limit that doubles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    pub first: Duration,
    pub max: Duration,
}

impl Backoff {
    /// The longest wait after this many earlier failures.
    pub(super) fn limit(self, failures: u32) -> Duration {
        self.first.saturating_mul(2_u32.saturating_pow(failures)).min(self.max)
    }
}

//! What the gateway asks its node for the monitoring routes, and what it counts for the node's metrics.

use std::fmt;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use hyper::Response;
use tigerchat_core::errors::{ErrorCode, REGISTRY};

/// The source of `/livez`, `/readyz` and `/metrics` on the client port.
pub trait Probes: Send + Sync {
    /// Why the process should be restarted, if there is a reason.
    fn stuck(&self) -> Option<&'static str>;
    /// Why the edge should get no traffic now, if there is a reason.
    fn not_ready(&self) -> Option<&'static str>;
    fn phase(&self) -> Phase {
        Phase::Running
    }
    fn metrics(&self) -> PendingResponse<'_>;
}

/// As a supertrait, `Debug` would put the formatting code for all of a node's state into the binary.
impl fmt::Debug for dyn Probes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Probes")
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The edge has not been ready yet.
    Starting,
    /// It takes clients, also while its shards are unavailable.
    Running,
    /// It is sending its clients elsewhere.
    Leaving,
}

pub type PendingResponse<'a> = Pin<Box<dyn Future<Output = Response<String>> + Send + 'a>>;

/// Requests that the gateway's threads refused before they reached the edge. A process has at most one edge.
static HTTP_REFUSALS: [AtomicU64; REGISTRY.len()] = [const { AtomicU64::new(0) }; REGISTRY.len()];

/// Whether the last search has not reached the search service.
pub static SEARCH_FAILS: AtomicBool = AtomicBool::new(false);

pub(crate) fn count_http_refusal(error: ErrorCode) {
    HTTP_REFUSALS[error.index()].fetch_add(1, Ordering::Relaxed);
}

/// The count of each error, in the order of the registry.
pub fn http_refusals() -> impl Iterator<Item = u64> {
    HTTP_REFUSALS.iter().map(|count| count.load(Ordering::Relaxed))
}

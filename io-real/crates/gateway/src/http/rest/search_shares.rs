//! The tenants' shares of the searches that an edge has in flight.
//!
//! Invariant: a tenant gets a slot only while it holds fewer than are free. So its slow searches leave slots to others.

use std::sync::{Mutex, MutexGuard};

use tigerchat_runtime::net::search::REQUESTS_MAX;
use tokio::sync::Notify;

/// The tenant that holds each slot.
type Holders = [Option<u64>; REQUESTS_MAX];

static HOLDERS: Mutex<Holders> = Mutex::new([None; REQUESTS_MAX]);
static FREED: Notify = Notify::const_new();

/// The right to one request to the search service, and to the thread that waits for it.
pub(super) struct SearchSlot(usize);

impl SearchSlot {
    pub(super) async fn take(tenant: u64) -> Self {
        loop {
            // Created first, so that it sees a slot that is freed right after the attempt.
            let freed = FREED.notified();
            if let Some(slot) = Self::try_take(tenant) {
                return slot;
            }
            freed.await;
        }
    }

    fn try_take(tenant: u64) -> Option<Self> {
        let mut holders = holders();
        let count = |holder: Option<u64>| holders.iter().filter(|it| **it == holder).count();
        if count(Some(tenant)) >= count(None) {
            return None;
        }

        let at = holders.iter().position(Option::is_none)?;
        holders[at] = Some(tenant);
        Some(Self(at))
    }
}

impl Drop for SearchSlot {
    fn drop(&mut self) {
        holders()[self.0] = None;
        FREED.notify_waiters();
    }
}

fn holders() -> MutexGuard<'static, Holders> {
    HOLDERS.lock().expect("no holder of the lock panics")
}

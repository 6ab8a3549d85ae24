//! The shares that tenants and users have of the service's searches and processors.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::num::NonZero;
use std::sync::Arc;

use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

use super::refusal::{Kind, Refusal};
use crate::cluster::Identity;

/// The searches that several tenants divide. The server's other connections stay free for the checks of tokens.
const SEARCHES_MAX: usize = 192;
/// The searches that one user may have in flight.
const OF_USER_MAX: usize = 8;

#[derive(Clone, Debug, PartialEq, Eq)]
struct Searcher {
    tenant: u32,
    user: String,
}

#[derive(Debug)]
pub(super) struct Shares {
    has_several_tenants: bool,
    /// One element for each search in flight.
    running: RefCell<Vec<Searcher>>,
    processor_count: usize,
    processors: Arc<Semaphore>,
    /// Each tenant's permits to hold or await a processor. So its backlog does not wait in front of other tenants.
    turns: RefCell<BTreeMap<u32, Arc<Semaphore>>>,
}

impl Shares {
    pub(super) fn new(tenant_count: usize) -> Self {
        let processor_count = std::thread::available_parallelism().map_or(1, NonZero::get);
        Self {
            has_several_tenants: tenant_count > 1,
            running: RefCell::default(),
            processor_count,
            processors: Semaphore::new(processor_count).into(),
            turns: RefCell::default(),
        }
    }

    /// A tenant may have as many searches in flight as could still be admitted, so it leaves some to the others.
    pub(super) fn admit(&self, caller: &Identity) -> Result<Admission<'_>, Refusal> {
        let searcher = Searcher { tenant: caller.tenant, user: caller.user.clone() };
        let mut running = self.running.borrow_mut();
        if !caller.server && running.iter().filter(|it| **it == searcher).count() >= OF_USER_MAX {
            return Err(
                Kind::TooManyInFlight.because(format_args!("the user has {OF_USER_MAX} searches in flight"))
            );
        }

        let of_tenant = running.iter().filter(|it| it.tenant == caller.tenant).count();
        if self.has_several_tenants && of_tenant >= SEARCHES_MAX - running.len() {
            return Err(Kind::TooManyInFlight.because("the tenant has its share of searches in flight"));
        }

        running.push(searcher.clone());
        let new_turns = || Semaphore::new(self.processor_count).into();
        let turns = self.turns.borrow_mut().entry(caller.tenant).or_insert_with(new_turns).clone();
        Ok(Admission { shares: self, searcher, turns })
    }
}

/// A search that counts against its shares.
pub(super) struct Admission<'a> {
    shares: &'a Shares,
    searcher: Searcher,
    turns: Arc<Semaphore>,
}

impl Admission<'_> {
    /// Runs `work` on another thread, once it is the tenant's turn and a processor is free.
    pub(super) async fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let turn = self.turns.clone().acquire_owned().await.expect("it is never closed");
        let processor = self.shares.processors.clone().acquire_owned().await.expect("it is never closed");
        let run = move || {
            let _permits = [turn, processor];
            work()
        };
        spawn_blocking(run).await.expect("a panic ends the process")
    }
}

impl Drop for Admission<'_> {
    fn drop(&mut self) {
        let mut running = self.shares.running.borrow_mut();
        let at = running.iter().position(|it| *it == self.searcher).expect("it was added");
        running.swap_remove(at);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::future::join_all;

    use super::*;

    fn caller(tenant: u32, server: bool) -> Identity {
        Identity { user: "ada".into(), tenant, server, readable: Vec::new() }
    }

    #[test]
    fn each_tenant_and_user_leaves_searches_to_the_others() {
        let shares = Shares::new(3);
        let fill = |caller: Identity| Vec::from_iter(std::iter::from_fn(|| shares.admit(&caller).ok()));

        let admitted = [caller(1, true), caller(2, true), caller(3, false)].map(fill);
        assert_eq!(admitted.map(|it| it.len()), [96, 48, OF_USER_MAX]);
        assert_eq!(fill(caller(2, true)).len(), 96);
    }

    #[tokio::test]
    async fn a_scan_does_not_wait_for_the_backlog_of_another_tenant() {
        static STARTED: AtomicUsize = AtomicUsize::new(0);
        let shares = Shares { processor_count: 1, processors: Semaphore::new(0).into(), ..Shares::new(2) };
        let searches = [1, 1, 1, 2].map(|tenant| shares.admit(&caller(tenant, true)).unwrap());

        let scans = join_all(searches.iter().map(|it| it.compute(|| STARTED.fetch_add(1, Ordering::SeqCst))));
        let order = tokio::join!(biased; scans, async { shares.processors.add_permits(1) }).0;
        assert_eq!(order, [0, 2, 3, 1]);
    }
}

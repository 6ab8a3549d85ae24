//! The checkers, one for each guarantee.
//!
//! Invariant: a checker is independent of the implementation. It reads observations and the final state,
//! imports only types from the code under test, and describes a violation in one sentence.

pub mod client;
pub(crate) mod cluster;
mod global;
pub mod ledger;
mod model;
pub mod replication;
pub mod rooms;
pub mod session;
mod shards;
pub mod storage;
#[cfg(test)]
mod testing;

// Paths that release 0.1.0 published.
#[doc(hidden)]
pub use self::client::{delivery, exactly_once, linearizability, pages, presence};
#[doc(hidden)]
pub use self::replication::{
    agreement, bounds, chain, claims, convergence, liveness, membership, release, service, storms, time,
    view, view_change,
};
#[doc(hidden)]
pub use self::storage::{capacity as room, checkpoint, durability, erasing, retention};

use std::cell::RefCell;
use std::fmt;
use std::ops::ControlFlow;

use io_sim::observe::history::clients::{ApplicationEvent, ClientEvent};
use io_sim::observe::history::{Final, Observation, Violation};
use tigerchat_core::types::TenantId;

use self::client::involved::Involved;
use self::client::{key_reuse, order, presence_view, rate_limit, slow_consumer, tenants};

/// Checks one guarantee over one run.
pub trait Checker: fmt::Debug {
    /// The name in reports, also in each [`Violation`].
    fn name(&self) -> &'static str;

    /// Checks the next observation.
    fn observe(&mut self, _seen: &Observation) -> Result<(), Violation> {
        Ok(())
    }

    /// Checks the next client event. Observations and client events arrive in the order in which they happened.
    fn observe_client(&mut self, _event: &ClientEvent) -> Result<(), Violation> {
        Ok(())
    }

    /// Checks the final state of the healed replicas, after the run became quiescent or was abandoned.
    fn finish(&mut self, _end: &Final) -> Result<(), Violation> {
        Ok(())
    }
}

/// The run's parameters that checkers need in advance.
#[derive(Clone, Copy, Debug)]
pub struct Setup {
    /// The tenant of rooms whose names are not qualified. It is an input to their chain values.
    pub tenant: TenantId,
    /// The number of messages retained per room. Zero means no limit.
    pub room_messages: u32,
    /// The maximum age of a message, in seconds. Zero means no limit.
    pub room_age_s: u32,
    /// Whether an operator changes the retention rules.
    pub rules_change: bool,
    /// Whether the grid is small enough to fill up.
    pub small_grid: bool,
}

/// All checkers, fed together. The first violation ends the run, and names the client calls involved.
#[derive(Debug)]
pub struct Suite {
    checkers: Vec<Box<dyn Checker>>,
    shards: shards::Shards,
    cluster: cluster::Suite,
    global: global::Suite,
    involved: Involved,
}

impl Suite {
    #[must_use]
    pub fn new(setup: Setup) -> Self {
        Self {
            checkers: vec![
                Box::new(liveness::Liveness::default()),
                Box::new(service::Service::default()),
                Box::new(replication::idle::Idle),
                Box::new(agreement::Agreement::default()),
                Box::new(tenants::Tenants::new(setup)),
                Box::new(chain::Chain::new(setup)),
                Box::new(view::View::default()),
                Box::new(claims::Claims),
                Box::new(view_change::ViewChange::default()),
                Box::new(membership::Membership::default()),
                Box::new(release::Release::default()),
                Box::new(time::Time::default()),
                Box::new(checkpoint::Checkpoint::default()),
                Box::new(durability::Durability::default()),
                Box::new(exactly_once::ExactlyOnce::default()),
                Box::new(key_reuse::KeyReuse::default()),
                Box::new(delivery::Delivery::default()),
                Box::new(linearizability::Linearizability::default()),
                Box::new(order::Order::default()),
                Box::new(pages::Pages::default()),
                Box::new(erasing::Erasing::default()),
                Box::new(storage::remains::Remains),
                Box::new(storage::authors::Authors),
                Box::new(retention::Retention::new(setup)),
                Box::new(room::Room::new(setup)),
                Box::new(convergence::Convergence),
                Box::new(presence::Presence),
                Box::new(presence_view::PresenceView::default()),
                Box::new(slow_consumer::SlowConsumer),
                Box::new(rate_limit::RateLimit::default()),
                Box::new(client::fairness::Fairness::default()),
                Box::new(client::slices::Slices::default()),
                Box::new(rooms::access::Access::default()),
                Box::new(rooms::unread::Unread::default()),
                Box::new(rooms::key_search::KeySearch::default()),
                Box::new(rooms::receipts::Receipts::default()),
                Box::new(rooms::shares::Shares),
                Box::new(model::Model),
                Box::new(session::outbox::Outbox::default()),
                Box::new(session::resume::Resume::default()),
                Box::new(session::reported::Reported("conduct")),
                Box::new(session::reported::Reported("views")),
                Box::new(client::webhooks::Webhooks::default()),
                Box::new(bounds::Bounds),
                Box::new(replication::edge_limit::EdgeLimit::default()),
                Box::new(storms::Storms::default()),
                Box::new(storage::Storage::default()),
            ],
            shards: shards::Shards::new(setup),
            cluster: cluster::Suite::new(),
            global: global::Suite::default(),
            involved: Involved::default(),
        }
    }

    pub fn observe(&mut self, seen: &Observation) -> Result<(), Violation> {
        self.involved.observe(seen);
        let verdict = self.checkers.iter_mut().try_for_each(|checker| checker.observe(seen));
        verdict.map_err(|violation| self.involved.explain_at(violation, seen))?;
        self.shards.observe_first(seen)
    }

    pub fn observe_client(&mut self, event: &ClientEvent) -> Result<(), Violation> {
        if let ClientEvent::Cluster(at, record) = event {
            return self.shards.check(*at, record).and_then(|()| self.cluster.check(*at, record));
        }
        if let ClientEvent::Global(region, event) = event {
            return self.global.check(*region, event);
        }
        if let ClientEvent::Application(event) = event {
            let ApplicationEvent::End(_, Some(found)) = event else { return Ok(()) };
            return Err(Violation { checker: found.checker, what: found.what.clone() });
        }
        if let ClientEvent::Notice(notice) = event {
            self.cluster.on_notice(*notice);
        }
        self.involved.observe_client(event);
        let verdict = self.checkers.iter_mut().try_for_each(|checker| checker.observe_client(event));
        verdict.map_err(|violation| self.involved.explain(violation, None))
    }

    /// Runs the final checks. `end` is `None` if the run never became quiescent, which `liveness` reports.
    pub fn finish(&mut self, end: Option<&Final>) -> Result<(), Violation> {
        let nothing = Final::default();
        let end = end.unwrap_or(&nothing);
        let verdict = self.checkers.iter_mut().try_for_each(|checker| checker.finish(end));
        verdict.map_err(|violation| self.involved.explain_end(violation, end))
    }

    /// The names of all checkers, in the order in which they run.
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        self.checkers.iter().map(|checker| checker.name())
    }
}

/// A [`Suite`] that both observers of a run can share. It keeps the first violation and then checks no more.
#[derive(Debug)]
pub struct Judge(RefCell<Result<Suite, Violation>>);

impl Judge {
    #[must_use]
    pub fn new(setup: Setup) -> Self {
        Self(RefCell::new(Ok(Suite::new(setup))))
    }

    pub fn observe(&self, seen: &Observation) -> ControlFlow<()> {
        self.check(|suite| suite.observe(seen))
    }

    pub fn observe_client(&self, event: &ClientEvent) -> ControlFlow<()> {
        self.check(|suite| suite.observe_client(event))
    }

    /// The first violation so far.
    pub fn verdict(&self) -> Result<(), Violation> {
        self.0.borrow().as_ref().map(drop).map_err(Clone::clone)
    }

    /// The first violation, including those of [`Suite::finish`].
    pub fn finish(&self, end: Option<&Final>) -> Result<(), Violation> {
        let _ = self.check(|suite| suite.finish(end));
        self.verdict()
    }

    fn check(&self, check: impl FnOnce(&mut Suite) -> Result<(), Violation>) -> ControlFlow<()> {
        let mut state = self.0.borrow_mut();
        if let Ok(Err(violation)) = state.as_mut().map(check) {
            *state = Err(violation);
        }
        if state.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    }
}

/// Shorthand for returning a violation.
fn violated(checker: &'static str, what: impl Into<String>) -> Result<(), Violation> {
    Err(Violation { checker, what: what.into() })
}

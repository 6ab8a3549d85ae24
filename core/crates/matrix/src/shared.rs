//! What all tasks share, and a task's access to time and to both sides.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::rc::Rc;
use alloc::string::{String, ToString as _};
use core::cell::{Cell, RefCell};
use core::future::poll_fn;
use core::task::Poll;

use serde_json::Value;

use crate::failure::{Failure, Result};
use crate::keys::digest;
use crate::links::Link;
use crate::links::create::Order;
use crate::matrix::Request;
use crate::matrix::names::Names;
use crate::output::{Direction, Output, Totals};
use crate::owed::users::Deletions;
use crate::recovery::anchors;
use crate::recovery::registry::Registry;
use crate::remote::Servers;
use crate::scheduler::{NEVER, Scheduler, Side, Task};
use crate::store::Tables;

/// What the reply to `connect` has said.
#[derive(Clone, Debug, Default)]
pub struct Login {
    pub cluster: String,
    pub user: String,
    pub body_max: usize,
    pub has_attachments: bool,
    /// The cluster's time, in Unix milliseconds.
    pub time: u64,
}

/// Intervals in milliseconds, and the size of a page. The simulator shortens them.
#[derive(Clone, Debug)]
pub struct Timing {
    /// Between two reads of a Matrix room that no transaction has named.
    pub scan: u64,
    /// Between two comparisons of a room's members.
    pub compare: u64,
    /// Between two pings of the homeserver.
    pub probe: u64,
    /// The longest pause after a failure.
    pub pause_max: u64,
    /// How long the cluster may take to answer.
    pub timeout: u64,
    /// How long an edit or a reaction waits for its message, and how long a replaced Matrix room is still read.
    pub hold: u64,
    pub page: usize,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            scan: 60_000,
            compare: 300_000,
            probe: 5_000,
            pause_max: 5_000,
            timeout: 30_000,
            hold: 600_000,
            page: 100,
        }
    }
}

#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) names: Names,
    pub(crate) timing: Timing,
    pub(crate) tables: Tables,
    /// It is in every key that this database has made.
    pub(crate) tag: Cell<u32>,
    pub(crate) registry: RefCell<Registry>,
    pub(crate) scheduler: RefCell<Scheduler>,
    /// The last login, with its time on the host's clock.
    pub(crate) login: RefCell<Option<(Login, u64)>>,
    pub(crate) links: RefCell<BTreeMap<u64, Rc<Link>>>,
    /// The links that are not ending, by room name and by Matrix room id. Only the latter begins with `!`.
    pub(crate) index: RefCell<BTreeMap<String, Rc<Link>>>,
    /// The links whose tasks must start again, or end if the link is gone.
    pub(crate) restarts: RefCell<BTreeSet<u64>>,
    pub(crate) orders: RefCell<VecDeque<Order>>,
    /// When each user's profile was last compared with their ghost's.
    pub(crate) profiles_read: RefCell<BTreeMap<String, u64>>,
    /// The result of the last ping.
    pub(crate) homeserver: RefCell<Option<Result>>,
    pub(crate) deletions: RefCell<Deletions>,
    pub(crate) servers: RefCell<Servers>,
    pub(crate) totals: RefCell<Totals>,
    pub(crate) entropy: Cell<u64>,
}

impl Shared {
    pub(crate) fn now(&self) -> u64 {
        self.scheduler.borrow().now
    }

    /// The cluster's time, in Unix milliseconds.
    pub(crate) fn unix(&self) -> u64 {
        self.login.borrow().as_ref().map_or(0, |(login, at)| login.time + self.now().saturating_sub(*at))
    }

    pub(crate) fn random(&self) -> u64 {
        self.entropy.set(digest(&[&self.entropy.get().to_string()]));
        self.entropy.get()
    }

    pub(crate) fn link_of(&self, name: &str) -> Option<Rc<Link>> {
        self.index.borrow().get(name).cloned()
    }

    pub(crate) fn wake(&self, task: Task) {
        self.scheduler.borrow_mut().wake(task);
    }

    pub(crate) fn wake_links(&self, direction: Direction) {
        self.links.borrow().keys().for_each(|id| self.wake(Task::Link(*id, direction)));
    }

    pub(crate) fn output(&self, output: Output) {
        self.scheduler.borrow_mut().outputs.push_back(output);
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Port {
    pub(crate) shared: Rc<Shared>,
    pub(crate) task: Task,
}

impl core::ops::Deref for Port {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.shared
    }
}

impl Port {
    /// Returns the frame that answers the command. It waits for a connection first.
    pub(crate) async fn send_command(&self, mut command: Value) -> Result<String> {
        self.call(Side::Chat, |id| {
            command["id"] = id.into();
            Output::Chat(command.to_string())
        })
        .await
    }

    /// Returns the body of the response.
    pub(crate) async fn send_request(&self, request: Request) -> Result<String> {
        anchors::send_guarded(self, request).await
    }

    /// Does not look for a restore of the homeserver first.
    pub(crate) async fn send_unguarded(&self, request: Request) -> Result<String> {
        self.call(Side::Matrix, |id| Output::Matrix(id, request)).await
    }

    async fn call(&self, side: Side, call: impl FnOnce(u64) -> Output) -> Result<String> {
        self.scheduler.borrow_mut().submit(self.task, side, call);
        self.until(|scheduler| scheduler.waiter(self.task).reply.take()).await
    }

    /// The last login, once there is one.
    pub(crate) async fn logged_in(&self) -> Login {
        self.until(|_| self.login.borrow().as_ref().map(|it| it.0.clone())).await
    }

    /// Waits until `deadline`, or until the task has been woken since its last wait.
    pub(crate) async fn wait(&self, deadline: u64) {
        self.wait_until(deadline, true).await;
    }

    pub(crate) async fn sleep(&self, duration: u64) {
        self.wait_until(self.now().saturating_add(duration), false).await;
    }

    /// The pause after this many failures in a row. It is never shorter than the other side has asked for.
    pub(crate) async fn back_off(&self, failures: u32, failure: &Failure) {
        let longest = (self.timing.pause_max >> 7_u32.saturating_sub(failures)).max(2);
        self.sleep(failure.retry_after_ms.max(longest / 2 + self.random() % (longest / 2))).await;
    }

    async fn wait_until(&self, deadline: u64, can_wake: bool) {
        if deadline != NEVER {
            self.scheduler.borrow_mut().timers.insert((deadline, self.task));
        }
        self.until(|scheduler| {
            let is_woken = can_wake && core::mem::take(&mut scheduler.waiter(self.task).is_woken);
            (is_woken || scheduler.now >= deadline).then_some(())
        })
        .await;
        self.scheduler.borrow_mut().timers.remove(&(deadline, self.task));
    }

    async fn until<T>(&self, mut result: impl FnMut(&mut Scheduler) -> Option<T>) -> T {
        poll_fn(|_| result(&mut self.scheduler.borrow_mut()).map_or(Poll::Pending, Poll::Ready)).await
    }
}

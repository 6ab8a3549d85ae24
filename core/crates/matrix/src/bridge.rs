//! The interface for a host, and the executor of the tasks.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::rc::Rc;
use alloc::string::String;
use alloc::vec::Vec;
use core::cell::{Cell, RefCell};
use core::fmt;
use core::pin::Pin;
use core::task::{self, Waker};

use serde::Deserialize;

use crate::failure::{Code, Failure};
use crate::links::create::{self, Order};
use crate::links::{self, Context, Link, remove};
use crate::matrix::event::Event;
use crate::matrix::names::Names;
use crate::output::{Direction, LinkStatus, Output, Totals};
use crate::owed::{self, Owed};
use crate::recovery::registry;
use crate::scheduler::{Side, Task};
use crate::shared::{Login, Port, Shared, Timing};
use crate::store::{Store, Tables};
use crate::{inbound, outbound, remote, watch};

/// Bridges the linked rooms of one tenant to one homeserver.
///
/// After every event, and at the [deadline](Self::deadline), the host collects the outputs of [`Self::poll`], commits the
/// [`Store`], and then carries them out. Times are milliseconds of any monotonic clock.
pub struct Bridge {
    shared: Rc<Shared>,
    tasks: BTreeMap<Task, Pin<Box<dyn Future<Output = ()>>>>,
}

impl fmt::Debug for Bridge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.tasks.keys()).finish()
    }
}

impl Bridge {
    /// `entropy` must differ for each start.
    pub fn new(names: Names, timing: Timing, store: Rc<dyn Store>, entropy: u64) -> Self {
        let tables = Tables::new(store);
        let tag = tables.table("bridge").get("tag").unwrap_or(entropy as u32);
        tables.table("bridge").put("tag", &tag);
        let shared = Rc::new(Shared {
            names,
            timing,
            tables,
            tag: Cell::new(tag),
            registry: RefCell::default(),
            scheduler: RefCell::default(),
            login: RefCell::default(),
            links: RefCell::default(),
            index: RefCell::default(),
            restarts: RefCell::default(),
            orders: RefCell::default(),
            profiles_read: RefCell::default(),
            homeserver: RefCell::default(),
            deletions: RefCell::default(),
            servers: RefCell::default(),
            totals: RefCell::default(),
            entropy: Cell::new(entropy),
        });
        links::load(&shared);
        let mut this = Self { shared, tasks: BTreeMap::new() };
        this.spawn(Task::Changes, watch::follow_changes);
        this.spawn(Task::Registry, registry::maintain);
        this.spawn(Task::Probe, watch::probe_homeserver);
        this.spawn(Task::Control, create::serve_orders);
        this.spawn(Task::Users, owed::users::watch);
        this.spawn(Task::Accounts, owed::accounts::watch);
        (0..remote::WORKERS).for_each(|worker| this.spawn(Task::Remote(worker), remote::work));
        this
    }

    fn spawn<F: Future<Output = ()> + 'static>(&mut self, task: Task, body: impl FnOnce(Port) -> F) {
        self.shared.scheduler.borrow_mut().add(task);
        self.tasks.insert(task, Box::pin(body(Port { shared: self.shared.clone(), task })));
    }

    fn restart_links(&mut self) {
        for id in self.shared.restarts.take() {
            let [to_matrix, from_matrix] = Direction::BOTH.map(|direction| Task::Link(id, direction));
            for task in [to_matrix, from_matrix] {
                self.tasks.remove(&task);
                self.shared.scheduler.borrow_mut().remove(task);
            }
            let Some(link) = self.shared.links.borrow().get(&id).cloned() else { continue };
            link.reset();
            let context = |port| Context { port, link: Rc::clone(&link) };
            if link.record().ending.is_some() {
                self.spawn(to_matrix, |port| context(port).work(remove::step));
            } else {
                self.spawn(to_matrix, |port| context(port).work(outbound::step));
                self.spawn(from_matrix, |port| context(port).work(inbound::step));
            }
        }
    }

    pub fn connected(&mut self, now: u64, login: Login) {
        let cluster = login.cluster.clone();
        let earlier = self.shared.login.replace(Some((login, now)));
        // Under another id the rooms may have lost entries, so no step may continue.
        if earlier.is_some_and(|(it, _)| it.cluster != cluster) {
            self.shared.restarts.borrow_mut().extend(self.shared.links.borrow().keys());
            self.restart_links();
        }
        let mut scheduler = self.shared.scheduler.borrow_mut();
        scheduler.disconnect();
        scheduler.is_connected = true;
        scheduler.ready.extend(self.tasks.keys());
    }

    pub fn disconnected(&mut self) {
        self.shared.scheduler.borrow_mut().disconnect();
    }

    /// Takes a frame from the cluster, and ignores it unless it answers one of the bridge's commands.
    pub fn receive(&mut self, frame: &str) {
        #[derive(Deserialize)]
        struct Reply {
            id: u64,
            error: Option<Failure>,
        }

        if let Ok(Reply { id, error }) = serde_json::from_str(frame) {
            self.shared.scheduler.borrow_mut().answer(
                Side::Chat,
                id,
                error.map_or_else(|| Ok(frame.into()), Err),
            );
        }
    }

    /// Takes the body of the homeserver's response to a request.
    pub fn answer(&mut self, id: u64, response: Result<String, Failure>) {
        self.shared.scheduler.borrow_mut().answer(Side::Matrix, id, response);
    }

    /// Takes the JSON of one event of a transaction, and returns whether it could be read.
    pub fn event(&mut self, json: &str) -> bool {
        let event = Event::parse(json).inspect(|event| inbound::queue::announce(&self.shared, event));
        self.shared.totals.borrow_mut().malformed += u64::from(event.is_none());
        event.is_some()
    }

    /// Takes a transaction that could not be read. Its events are looked for in the timelines.
    pub fn unreadable_transaction(&mut self) {
        self.shared.totals.borrow_mut().malformed += 1;
        self.shared.wake_links(Direction::FromMatrix);
    }

    /// Links a room to the Matrix room `to`, or to a new one. [`Output::Linked`] has the result.
    pub fn link(&mut self, ticket: u64, room: &str, to: Option<&str>) {
        self.link_via(ticket, room, to, None);
    }

    /// As [`Self::link`]. The bot joins `to` through the server `via`.
    pub fn link_via(&mut self, ticket: u64, room: &str, to: Option<&str>, via: Option<&str>) {
        self.shared.orders.borrow_mut().push_back(Order {
            ticket,
            room: room.into(),
            to: to.map(String::from),
            via: via.map(String::from),
        });
        self.shared.wake(Task::Control);
    }

    /// Names the Matrix user who administers the Matrix room that the bridge has created for a room.
    ///
    /// # Errors
    /// If the room has no such link, or `admin` is no Matrix user.
    pub fn set_admin(&mut self, room: &str, admin: Option<&str>) -> Result<(), Failure> {
        create::set_admin(&self.shared, room, admin)
    }

    /// Nothing more is sent from now on. The Matrix room is cleaned up in the background.
    ///
    /// # Errors
    /// If the room has no link.
    pub fn unlink(&mut self, room: &str) -> Result<(), Failure> {
        registry::note_unlink(&self.shared, room);
        match self.shared.link_of(room).filter(|it| it.room == room) {
            Some(link) => remove::begin(&self.shared, &link, false),
            None if self.shared.links.borrow().values().any(|it| it.room == room) => {}
            None if !self.shared.registry.borrow().is_merged => {
                return Err(Code::HomeserverUnavailable
                    .failure("the homeserver's list of links has not been read yet"));
            }
            None => {
                return Err(Code::NotLinked.failure("the room has no link: `status` lists those that have"));
            }
        }
        self.restart_links();
        Ok(())
    }

    /// Lets the ending links of a room end although the homeserver refuses their redactions.
    pub fn abandon_redactions(&mut self, room: &str) {
        owed::redactions::abandon(&self.shared, room);
    }

    /// Sets whether the events of a room's expired entries are redacted.
    ///
    /// # Errors
    /// If the room has no link.
    pub fn redact_expired(&mut self, room: &str, redacts: bool) -> Result<(), Failure> {
        owed::expiry::set_redacting(&self.shared, room, redacts)
    }

    /// Settles a room's gap, by redacting or keeping the events of the entries that had expired by then.
    ///
    /// # Errors
    /// If the room has no gap.
    pub fn settle_gap(&mut self, room: &str, redacts: bool) -> Result<(), Failure> {
        owed::gaps::settle(&self.shared, room, redacts)
    }

    #[must_use]
    pub fn owed(&self) -> Owed {
        Owed::of(&self.shared)
    }

    /// The next URI after `after` that the host is to delete from the homeserver. Matrix has no standard request for that.
    #[must_use]
    pub fn file_to_delete(&self, after: &str) -> Option<String> {
        owed::files::next(&self.shared, after)
    }

    pub fn file_deleted(&mut self, uri: &str) {
        owed::files::note_deleted(&self.shared, uri);
    }

    /// The next thing to do.
    pub fn poll(&mut self, now: u64) -> Option<Output> {
        self.shared.scheduler.borrow_mut().advance(now);
        if self.command_deadline().is_some_and(|it| it <= now) {
            self.disconnected();
            return Some(Output::Reconnect);
        }
        loop {
            self.restart_links();
            let Some(task) = self.shared.scheduler.borrow_mut().ready.pop_first() else { break };
            let future = self.tasks.get_mut(&task).expect("only a running task is ready");
            let state = future.as_mut().poll(&mut task::Context::from_waker(Waker::noop()));
            assert!(state.is_pending(), "a task ends only by being dropped");
        }
        let mut scheduler = self.shared.scheduler.borrow_mut();
        scheduler.outputs.pop_front().or_else(|| scheduler.release())
    }

    fn command_deadline(&self) -> Option<u64> {
        Some(self.shared.scheduler.borrow().oldest_command()? + self.shared.timing.timeout)
    }

    /// When [`Self::poll`] has something to do without another event.
    #[must_use]
    pub fn deadline(&self) -> Option<u64> {
        let timer = self.shared.scheduler.borrow().timers.first().map(|it| it.0);
        timer.into_iter().chain(self.command_deadline()).min()
    }

    /// The key of a row that could not be read. The host must then stop, without a commit.
    #[must_use]
    pub fn damaged_row(&self) -> Option<String> {
        self.shared.tables.damaged.borrow().clone()
    }

    /// The result of the last ping, once there is one.
    #[must_use]
    pub fn homeserver(&self) -> Option<Result<(), Failure>> {
        self.shared.homeserver.borrow().clone().map(|ping| ping.and(registry::check(&self.shared)))
    }

    #[must_use]
    pub fn links(&self, now: u64) -> Vec<LinkStatus> {
        let status = |link: &Rc<Link>| link.status(&self.shared, now);
        self.shared.links.borrow().values().map(status).collect()
    }

    #[must_use]
    pub fn totals(&self) -> Totals {
        *self.shared.totals.borrow()
    }
}

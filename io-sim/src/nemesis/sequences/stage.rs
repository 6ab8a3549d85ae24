//! The participants of a sequence, and the steps that sequences share.

use std::time::Duration;

use crate::observe::history::{Asked, Way};
use crate::workload::users::{Kind, PAGE, Request};
use crate::world::World;
use crate::world::network::Place;
use crate::world::process::Inbound;
use crate::world::random::{Ppm, Random};

/// How long to wait for a serving shard and two idle users. It allows for bootstrap.
const READY_TIMEOUT: Duration = Duration::from_millis(700);
/// How long to wait for a step that may include a view change.
pub(super) const VIEW_CHANGE_TIMEOUT: Duration = Duration::from_millis(600);
/// How long to wait for any other step.
pub(super) const STEP_TIMEOUT: Duration = Duration::from_millis(100);
/// The chance that a process loses its connection to an isolated primary at once, rather than by timeout.
const RESETS: Ppm = 850_000;

pub(super) struct Stage<'a, 'w> {
    pub(super) world: &'a mut World<'w>,
    pub(super) random: &'a mut Random,
    /// The primary at the start, and its view.
    pub(super) primary: Place,
    pub(super) view: u64,
    /// Two users. Only the writer is told of its messages, so the reader's own floor does not cover them.
    pub(super) writer: usize,
    pub(super) reader: usize,
    /// The links that the sequence has cut.
    cuts: Vec<(Place, Place)>,
}

/// Whether a user is connected and has no unanswered call, which also means that its rooms are open.
fn is_idle(world: &World<'_>, user: usize) -> bool {
    let user = &world.users.users[user];
    user.kind == Kind::App && user.in_flight.is_empty() && user.home.as_ref().is_some_and(|home| home.open)
}

fn idle_users(world: &World<'_>) -> Option<(usize, usize)> {
    let mut idle = (0..world.users.count()).filter(|user| is_idle(world, *user));
    idle.next().zip(idle.next())
}

impl<'a, 'w> Stage<'a, 'w> {
    /// Waits for a primary and two idle users.
    pub(super) fn set(world: &'a mut World<'w>, random: &'a mut Random) -> Option<Self> {
        let mut stage = Self { world, random, primary: 0, view: 0, writer: 0, reader: 0, cuts: Vec::new() };
        stage.wait(READY_TIMEOUT, |world| idle_users(world).is_some() && world.primary().is_some())?;
        (stage.writer, stage.reader) = idle_users(stage.world)?;
        stage.primary = stage.world.primary()?;
        stage.view = stage.world.view_of(stage.primary)?.view;
        Some(stage)
    }

    /// Runs the simulation until a condition holds. Returns `None` after `timeout`, or if the fault phase ends.
    pub(super) fn wait(&mut self, timeout: Duration, holds: impl Fn(&World<'_>) -> bool) -> Option<()> {
        let end = self.world.now.after(timeout);
        self.world.run_while(end, |world| !world.healed && !holds(world));
        (!self.world.healed && !self.world.stopped && holds(self.world)).then_some(())
    }

    /// Like [`Self::wait`], but a timeout does not end the sequence.
    pub(super) fn wait_at_most(&mut self, most: Duration, holds: impl Fn(&World<'_>) -> bool) -> Option<()> {
        let end = self.world.now.after(most);
        self.world.run_while(end, |world| !world.healed && !holds(world));
        (!self.world.healed && !self.world.stopped).then_some(())
    }

    /// Runs the simulation for as long as it takes a frame to cross this many links and be handled.
    pub(super) fn wait_hops(&mut self, hops: u32) -> Option<()> {
        let drawn = &self.world.drawn;
        let hop = drawn.latency.base * drawn.latency.uneven + drawn.latency.jitter + drawn.turn;
        self.wait_at_most(hop * hops, |_| false)
    }

    pub(super) fn wait_for_answers(&mut self, user: usize, timeout: Duration) -> Option<()> {
        self.wait(timeout, |world| is_idle(world, user))
    }

    /// Waits for the primary of a later view, and returns it.
    pub(super) fn wait_for_successor(&mut self) -> Option<Place> {
        let view = self.view;
        self.wait(VIEW_CHANGE_TIMEOUT, |world| world.views.last().is_some_and(|newest| *newest > view))?;
        self.world.primary().filter(|primary| *primary != self.primary)
    }

    pub(super) fn publish(&mut self) {
        let users = &self.world.users;
        let text = format!("{}/{}/", users.users[self.writer].name, users.next_call);
        self.world.user_publishes(self.writer, &users.rooms[0].clone(), 0, &text);
    }

    /// Requests the newest messages, linearizably.
    pub(super) fn read(&mut self) {
        let (room, asked) =
            (self.world.users.rooms[0].clone(), Asked { thread: 0, way: Way::Newest, limit: PAGE });
        self.world.make_call(self.reader, Request::History { room, asked, linearizable: true });
    }

    /// Reads, and waits until a primary has had the time to answer.
    pub(super) fn read_at_primary(&mut self, timeout: Duration) -> Option<()> {
        let before = self.world.situations.reads_at_primaries;
        self.read();
        self.wait(timeout, |world| world.situations.reads_at_primaries > before)?;
        self.wait_hops(3)
    }

    pub(super) fn edge_of(&self, user: usize) -> Option<Place> {
        self.world.connections.edge_of(self.world.users.users[user].home.as_ref()?.connection)
    }

    pub(super) fn edges(&self) -> Vec<Place> {
        (self.world.replicas()..self.world.processes.len()).collect()
    }

    /// Splits the replicas into the primary with some followers, and enough others to elect and commit.
    pub(super) fn split(&mut self) -> Option<(Vec<Place>, Vec<Place>)> {
        let members = self.world.replica(self.primary)?.members();
        let quorums = members.quorums();
        let needed = usize::from(quorums.view_change.max(quorums.replication));
        let mut backups: Vec<Place> = members.voters().map(|id| usize::from(id.0)).collect();
        backups.retain(|backup| *backup != self.primary);
        // The next primary in view order stays with the majority, or its view would have to time out.
        let next = usize::from(members.primary_of(self.view + 1).0);
        let mut minority = vec![self.primary];
        for _ in 0..backups.len().checked_sub(needed)? {
            let follower = backups.swap_remove(self.random.index(backups.len()));
            minority.extend((follower != next).then_some(follower));
        }
        let majority = (0..self.world.replicas()).filter(|place| !minority.contains(place)).collect();
        Some((minority, majority))
    }

    pub(super) fn cut(&mut self, from: Place, to: Place) {
        self.world.network.set_cut(from, to, true);
        self.cuts.push((from, to));
    }

    /// Cuts the links between two groups, in both directions.
    pub(super) fn separate(&mut self, some: &[Place], others: &[Place]) {
        for (one, other) in some.iter().flat_map(|one| others.iter().map(|other| (*one, *other))) {
            if one != other {
                self.cut(one, other);
                self.cut(other, one);
            }
        }
    }

    pub(super) fn restore_links(&mut self, matches: impl Fn((Place, Place)) -> bool) {
        for (from, to) in self.cuts.extract_if(.., |link| matches(*link)) {
            self.world.network.set_cut(from, to, false);
        }
    }

    /// Usually resets these processes' connections to the primary, which starts a failover without a timeout.
    pub(super) fn reset_connections(&mut self, places: &[Place]) {
        let address = self.world.processes[self.primary].address.filter(|_| self.random.chance(RESETS));
        for (place, address) in places.iter().filter_map(|place| Some((*place, address?))) {
            self.world.inform(place, Inbound::Reset(address));
        }
    }
}

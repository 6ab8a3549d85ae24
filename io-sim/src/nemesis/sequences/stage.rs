//! The participants of a sequence, and the steps that sequences share.

use std::time::Duration;

use crate::observe::history::{Asked, CallId, Way};
use crate::workload::users::{Kind, PAGE, Request, User};
use crate::world::network::Place;
use crate::world::process::Inbound;
use crate::world::random::{Ppm, Random};
use crate::world::{SHARD, World};

/// How long to wait for a step that may include a view change.
pub(super) const VIEW_CHANGE_TIMEOUT: Duration = Duration::from_millis(600);
/// How long to wait for any other step. It allows for a lost frame.
pub(super) const STEP_TIMEOUT: Duration = Duration::from_millis(250);
/// A read that has reached no primary after this long is followed by another, which is sooner than its edge would
/// retry.
const READ_AGAIN: Duration = Duration::from_millis(35);
const READ_ATTEMPTS: u32 = 5;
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

/// The users that can publish to and read the room of the sequences, which is the first.
pub(super) fn members<'a>(world: &'a World<'_>) -> impl Iterator<Item = usize> + 'a {
    let users = &world.users;
    let apps = (0..users.count()).take_while(|user| users.users[*user].kind == Kind::App);
    apps.filter(|user| users.has_access(*user, &users.rooms[0]))
}

/// Those of them that are connected, whose rooms are open and that have at most this many unanswered calls.
fn available<'a>(world: &'a World<'_>, calls_max: usize) -> impl Iterator<Item = usize> + 'a {
    let is_available = move |user: &User| {
        let has_rooms = user.in_flight.is_empty() || !user.remembered.is_empty();
        let is_connected = user.attachment.as_ref().is_some_and(|home| home.open);
        is_connected && has_rooms && user.in_flight.len() <= calls_max
    };
    members(world).filter(move |user| is_available(&world.users.users[*user]))
}

/// Whether there is a primary and two available users.
pub(super) fn is_ready(world: &World<'_>, calls_max: usize) -> bool {
    available(world, calls_max).nth(1).is_some() && world.primary().is_some()
}

impl<'a, 'w> Stage<'a, 'w> {
    /// Chooses the two least busy users, after waiting up to `timeout` for them to become idle.
    pub(super) fn set(world: &'a mut World<'w>, random: &'a mut Random, timeout: Duration) -> Option<Self> {
        let mut stage = Self { world, random, primary: 0, view: 0, writer: 0, reader: 0, cuts: Vec::new() };
        stage.wait_at_most(timeout, |world| is_ready(world, 0))?;
        let mut users: Vec<usize> = available(stage.world, usize::MAX).collect();
        users.sort_by_key(|user| stage.world.users.users[*user].in_flight.len());
        [stage.writer, stage.reader] = *users.first_chunk()?;
        // A writer that reads slowly would delay every step. The reads also show that the shard serves.
        let reads = [stage.writer, stage.reader].map(|user| (user, stage.read_as(user)));
        let is_answered = |world: &World<'_>, (user, call): (usize, CallId)| {
            !world.users.users[user].in_flight.contains(&call)
        };
        stage.wait(VIEW_CHANGE_TIMEOUT, |world| reads.iter().any(|read| is_answered(world, *read)))?;
        if !is_answered(stage.world, reads[0]) {
            std::mem::swap(&mut stage.writer, &mut stage.reader);
        }
        stage.primary = stage.world.primary()?;
        stage.view = stage.world.view_of(stage.primary)?.view;
        Some(stage)
    }

    /// Runs the simulation until a condition holds. Returns `None` after `timeout`, or if the fault phase ends.
    pub(super) fn wait(&mut self, timeout: Duration, holds: impl Fn(&World<'_>) -> bool) -> Option<()> {
        self.wait_at_most(timeout, &holds)?;
        holds(self.world).then_some(())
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

    pub(super) fn wait_for_acknowledgement(&mut self, call: CallId, timeout: Duration) -> Option<()> {
        let writer = self.writer;
        self.wait(timeout, |world| !world.users.users[writer].in_flight.contains(&call))
    }

    /// Waits for the primary of a later view, and returns it.
    pub(super) fn wait_for_successor(&mut self) -> Option<Place> {
        let view = self.view;
        self.wait(VIEW_CHANGE_TIMEOUT, |world| world.views.last().is_some_and(|newest| *newest > view))?;
        self.world.primary().filter(|primary| *primary != self.primary)
    }

    pub(super) fn publish(&mut self) -> CallId {
        let users = &self.world.users;
        let call = CallId(users.next_call);
        let text = format!("{}/{}/", users.users[self.writer].name, users.next_call);
        self.world.user_publishes(self.writer, &users.rooms[0].clone(), 0, &text);
        call
    }

    /// Requests the newest messages, linearizably.
    pub(super) fn read(&mut self) {
        self.read_as(self.reader);
    }

    fn read_as(&mut self, user: usize) -> CallId {
        let call = CallId(self.world.users.next_call);
        let (room, asked) =
            (self.world.users.rooms[0].clone(), Asked { thread: 0, way: Way::Newest, limit: PAGE });
        self.world.make_call(user, Request::History { room, asked, linearizable: true });
        call
    }

    /// Reads, and waits until a primary has had the time to answer.
    pub(super) fn read_at_primary(&mut self) -> Option<()> {
        let before = self.world.situations.reads_at_primaries;
        let has_arrived = |world: &World<'_>| world.situations.reads_at_primaries > before;
        for _ in 0..READ_ATTEMPTS {
            self.read();
            self.wait_at_most(READ_AGAIN, has_arrived)?;
            if has_arrived(self.world) {
                return self.wait_hops(3);
            }
        }
        None
    }

    pub(super) fn edge_of(&self, user: usize) -> Option<Place> {
        self.world.connections.edge_of(self.world.users.users[user].attachment.as_ref()?.connection)
    }

    pub(super) fn edges(&self) -> Vec<Place> {
        self.world.edge_places.clone()
    }

    /// Splits the replicas into the primary with some followers, and enough others to elect and commit.
    pub(super) fn split(&mut self) -> Option<(Vec<Place>, Vec<Place>)> {
        let members = self.world.replica(self.primary)?.members();
        let quorums = members.quorums();
        let needed = usize::from(quorums.view_change.max(quorums.replication));
        let mut backups = self.world.voters_of(SHARD, members);
        backups.retain(|backup| *backup != self.primary);
        // The next primary in view order stays with the majority, or its view would have to time out.
        let next = self.world.member(SHARD, members.primary_of(self.view + 1))?;
        let mut minority = vec![self.primary];
        for _ in 0..backups.len().checked_sub(needed)? {
            let follower = backups.swap_remove(self.random.index(backups.len()));
            minority.extend((follower != next).then_some(follower));
        }
        let majority = self.world.peers_of(&minority);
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

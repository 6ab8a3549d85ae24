//! A crowd of visitors that join and leave one room in bursts.
//!
//! The residents join first. The others then join all at once, and later leave all at once. Visitors never
//! publish, and only a few track presence, because the number of pushes is quadratic in the crowd's size.
//! A resident is served by the same edge as all others while that edge is up.

use std::ops::{Range, RangeInclusive};
use std::time::Duration;

use tigerchat_core::types::Instant;

use crate::faults::Drawn;
use crate::workload::users::{Kind, Mode, Request, User};
use crate::world::random::{Ppm, Random};
use crate::world::{Event, World};

/// The crowd's room.
pub(crate) const LOBBY: &str = "lobby";
/// The share of runs with a crowd.
const CROWDED: Ppm = 40_000;
/// The number of residents. At the upper end they outnumber an edge's 128 large buffers.
const RESIDENTS: RangeInclusive<u64> = 20..=140;
/// The number of visitors in the burst. The presence table has space for both groups, but not for a second
/// session of each, so it also fills up at times.
const BURST: RangeInclusive<u64> = 30..=80;
/// One visitor in this many tracks presence.
const TRACKERS: u32 = 24;
/// The share of visitors that are a second connection of the previous one's user.
const SECOND_DEVICE: Ppm = 50_000;
/// The pause between two phases.
const PAUSE: RangeInclusive<Duration> = Duration::ZERO..=Duration::from_millis(200);
const POLL: Duration = Duration::from_millis(40);

/// The state of a run's crowd.
#[derive(Debug)]
pub(crate) struct Crowd {
    random: Random,
    /// The indexes of all visitors among the users. The residents come first.
    pub(crate) visitors: Range<usize>,
    residents: usize,
    /// The burst leaves by closing its connections. Otherwise it unsubscribes.
    hangs_up: bool,
    phase: Phase,
    /// When the next phase begins. Set once the current one is complete.
    next_at: Option<Instant>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The first resident opens the room.
    Opening,
    Settling,
    Joining,
    Leaving,
}

impl Crowd {
    /// Sometimes adds a crowd to `users`. A small grid has no space for one.
    pub(crate) fn sample(drawn: &Drawn, seed: u64, users: &mut Vec<User>) -> Option<Self> {
        let mut random = Random::new(seed, "crowd", 0);
        let fits = drawn.drill.is_none() && drawn.work.users > 0 && drawn.shape.spare_blocks == 0;
        if !fits || drawn.is_large() || !random.chance(CROWDED) {
            return None;
        }
        let [residents, burst] =
            [RESIDENTS, BURST].map(|range| usize::try_from(random.within(range)).expect("small"));
        // Long names fill buffers sooner, and make the list of users exceed the smallest log entry.
        let padding = "-".repeat(*random.pick(&[0, 30, 52, 52]));
        let visitors = users.len()..users.len() + residents + burst;
        let mut number = 0;
        for index in visitors.clone() {
            number += u32::from(!random.chance(SECOND_DEVICE));
            let id = u32::try_from(index).expect("few users");
            let mut visitor = User::new(id, format!("visitor{number}{padding}"), Kind::Visitor);
            visitor.tracks_presence = id.is_multiple_of(TRACKERS) || index == visitors.start;
            users.push(visitor);
        }
        let hangs_up = random.chance(600_000);
        Some(Self { random, visitors, residents, hangs_up, phase: Phase::Opening, next_at: None })
    }

    /// Whether a visitor belongs in the room in the current phase.
    fn belongs(&self, visitor: usize) -> bool {
        match self.phase {
            Phase::Opening => false,
            Phase::Settling | Phase::Leaving => visitor < self.visitors.start + self.residents,
            Phase::Joining => true,
        }
    }

    fn is_phase_complete(&self, users: &[User]) -> bool {
        if self.phase == Phase::Opening {
            return users[self.visitors.start].floor > 0;
        }
        self.visitors.clone().all(|visitor| {
            let User { in_flight, subscriptions, .. } = &users[visitor];
            let is_in = subscriptions.get(LOBBY).map(|subscription| subscription.live);
            in_flight.is_empty() && is_in == self.belongs(visitor).then_some(true)
        })
    }

    /// Whether the burst has come and gone, and all residents are in the room.
    pub(crate) fn is_done(&self, users: &[User]) -> bool {
        self.phase == Phase::Leaving && self.is_phase_complete(users)
    }

    fn advance(&mut self, users: &[User], now: Instant) {
        if self.next_at.is_none() && self.phase != Phase::Leaving && self.is_phase_complete(users) {
            self.next_at = Some(now.after(self.random.duration(&PAUSE)));
        }
        if self.next_at.take_if(|at| *at <= now).is_some() {
            self.phase = match self.phase {
                Phase::Opening => Phase::Settling,
                Phase::Settling => Phase::Joining,
                Phase::Joining | Phase::Leaving => Phase::Leaving,
            };
        }
    }
}

impl World<'_> {
    /// Handles the crowd's one timer, so that all its visitors act at the same instant.
    pub(crate) fn wake_crowd(&mut self) {
        let Some(mut crowd) = self.users.crowd.take() else { return };
        self.schedule(self.now.after(POLL), Event::User(crowd.visitors.start));
        crowd.advance(&self.users.users, self.now);
        for visitor in crowd.visitors.clone() {
            self.step_visitor(&mut crowd, visitor);
        }
        self.users.crowd = Some(crowd);
    }

    fn step_visitor(&mut self, crowd: &mut Crowd, visitor: usize) {
        let one = &self.users.users[visitor];
        let (belongs, is_in) = (crowd.belongs(visitor), one.subscriptions.contains_key(LOBBY));
        let opens = crowd.phase == Phase::Opening && visitor == crowd.visitors.start && one.floor == 0;
        if crowd.phase == Phase::Leaving && !belongs && crowd.hangs_up {
            return self.quit(visitor);
        }
        if !one.in_flight.is_empty() {
            self.retry_overdue(visitor);
        } else if opens {
            self.make_call(visitor, Request::Open(LOBBY.to_owned()));
        } else if belongs && !is_in {
            self.make_call(visitor, Request::Subscribe { room: LOBBY.to_owned(), mode: Mode::Now });
        } else if !belongs && is_in && one.attachment.is_some() {
            self.make_call(visitor, Request::Unsubscribe(LOBBY.to_owned()));
        }
        let one = &self.users.users[visitor];
        if one.attachment.is_none() && (is_in || !one.in_flight.is_empty()) {
            let edges = self.edge_places.iter().copied();
            // An edge without a session refuses its clients.
            let serves = |place: &usize| {
                let edge = self.processes[*place].node.as_ref().and_then(|node| node.edge());
                edge.is_some_and(|edge| !edge.is_refused())
            };
            let up: Vec<usize> = edges.filter(serves).collect();
            let is_resident = visitor < crowd.visitors.start + crowd.residents;
            if !up.is_empty() {
                self.settle(visitor, if is_resident { up[0] } else { *crowd.random.pick(&up) });
            }
        }
    }
}

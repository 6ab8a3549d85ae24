//! Targeted faults: a process fails just before or just after it passes a point of the protocol.
//!
//! Invariant: the seed's number determines which pairs of point and fault it tries, so consecutive seeds
//! cover all pairs. A pair whose point is never reached does not count as tried.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use tigerchat_core::store::layout::{Layout, SUPERBLOCK_ZONE};
use tigerchat_core::vsr::replica::Status;
use tigerchat_core::wire::frame::Command;

use crate::nemesis::Trouble;
use crate::world::network::Place;
use crate::world::process::{Act, TrapAt};
use crate::world::random::{Ppm, Random};
use crate::world::{Event, World, zone_of};

/// The zone of a data file that a write goes to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Zone {
    Superblock,
    Log,
    Grid,
}

impl Zone {
    /// The zone that holds this byte offset.
    #[must_use]
    pub fn of(layout: &Layout, offset: u64) -> Self {
        match offset {
            offset if offset < SUPERBLOCK_ZONE as u64 => Self::Superblock,
            offset if offset < layout.hot_size() => Self::Log,
            _ => Self::Grid,
        }
    }
}

/// A point of the protocol at which a fault can be injected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Point {
    /// A write is submitted to the disk.
    Write(Zone),
    /// A write is durable. Before: the process has not been notified. After: the turn that handled it is
    /// over.
    Durable(Zone),
    Send(Command),
    /// A frame arrives. After: the turn that handled it is over.
    Receive(Command),
    /// A turn changes a replica's status. Before: none of its effects is carried out. After: all of them are.
    Become(Status),
    /// Like `Become`, for the turn in which a replica becomes primary.
    Lead,
}

/// Whether a fault is injected before or after its point.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    Before,
    After,
}

/// The fault that is injected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Strike {
    Crash,
    /// Only part of the unflushed data survives.
    PowerCut,
    /// All links to and from the process are cut for a while.
    Isolation,
}

impl Strike {
    pub const ALL: [Self; 3] = [Self::Crash, Self::PowerCut, Self::Isolation];
}

/// A point, a side of it and a fault: the unit in which a swarm's coverage is counted.
pub type Pair = (Point, Side, Strike);

/// Commands that most runs send.
const COMMANDS: [Command; 18] = [
    Command::Ping,
    Command::Pong,
    Command::PingClient,
    Command::PongClient,
    Command::Request,
    Command::Reply,
    Command::Prepare,
    Command::PrepareOk,
    Command::Commit,
    Command::StartViewChange,
    Command::DoViewChange,
    Command::StartView,
    Command::RequestStartView,
    Command::RequestPrepare,
    Command::Follow,
    Command::Committed,
    Command::Query,
    Command::Answer,
];

/// Commands that few runs send. `Reconfigure` is absent because its sender, an operator, is not a process.
const RARE_COMMANDS: [Command; 8] = [
    Command::RequestBlocks,
    Command::Block,
    Command::RequestHeaders,
    Command::Headers,
    Command::Eviction,
    Command::HandOver,
    Command::Members,
    Command::Checkpoint,
];

/// All pairs that a swarm must try.
#[must_use]
pub fn pairs() -> Vec<Pair> {
    [common(), rare()].concat()
}

/// The pairs whose points most runs pass.
fn common() -> Vec<Pair> {
    let zones = [Zone::Superblock, Zone::Log, Zone::Grid];
    let writes = zones.into_iter().flat_map(|zone| [Point::Write(zone), Point::Durable(zone)]);
    let frames = COMMANDS.into_iter().flat_map(|command| [Point::Send(command), Point::Receive(command)]);
    let statuses = [Status::Normal, Status::ViewChange].map(Point::Become);
    pairs_of(writes.chain(frames).chain(statuses).chain([Point::Lead]))
}

/// The pairs whose points few runs pass.
fn rare() -> Vec<Pair> {
    let frames =
        RARE_COMMANDS.into_iter().flat_map(|command| [Point::Send(command), Point::Receive(command)]);
    let others = [Point::Receive(Command::Reconfigure), Point::Become(Status::RecoveringHead)];
    pairs_of(frames.chain(others))
}

fn pairs_of(points: impl Iterator<Item = Point>) -> Vec<Pair> {
    let sides = |point| [(point, Side::Before), (point, Side::After)];
    let strikes = |(point, side)| Strike::ALL.map(|strike| (point, side, strike));
    points.flat_map(sides).flat_map(strikes).collect()
}

impl Point {
    /// The latest pass of this point at which the fault may be injected.
    fn passed_most(self) -> u64 {
        match self {
            Self::Write(Zone::Log) | Self::Durable(Zone::Log) => 200,
            Self::Send(command) | Self::Receive(command) => match command {
                Command::Prepare | Command::PrepareOk | Command::Request | Command::Reply => 200,
                Command::Ping | Command::Pong | Command::PingClient | Command::PongClient => 200,
                Command::Commit | Command::Committed | Command::Follow => 200,
                Command::StartViewChange | Command::Query | Command::Answer => 20,
                command if RARE_COMMANDS.contains(&command) => 1,
                _ => 4,
            },
            Self::Write(_) | Self::Durable(_) => 10,
            Self::Become(Status::RecoveringHead) => 1,
            Self::Become(_) | Self::Lead => 6,
        }
    }
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Write(zone) => write!(f, "write {zone:?}"),
            Self::Durable(zone) => write!(f, "durable {zone:?}"),
            Self::Send(command) => write!(f, "send {command:?}"),
            Self::Receive(command) => write!(f, "receive {command:?}"),
            Self::Become(status) => write!(f, "become {status:?}"),
            Self::Lead => write!(f, "lead a view"),
        }
    }
}

/// A pair that a run tries. The fault is injected when its point has been passed `left` more times.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Aim {
    pub pair: Pair,
    pub left: u64,
}

/// Aims per seed at points that most runs pass.
const AIMS: u64 = 6;
/// Aims per seed at points that few runs pass. Most of them never trigger.
const RARE_AIMS: u64 = 12;
/// The share of aims that trigger at the first pass, which is often the only one.
const AT_ONCE: Ppm = 400_000;

/// The pairs that a seed tries: those that follow the previous seed's.
#[must_use]
pub fn draw(seed: u64, random: &mut Random) -> Vec<Aim> {
    let mut aims = Vec::new();
    for (pairs, each) in [(common(), AIMS), (rare(), RARE_AIMS)] {
        for turn in (0..each).map(|turn| seed.wrapping_mul(each).wrapping_add(turn)) {
            // A step coprime to the number of pairs visits all of them, and spreads out similar ones.
            let at = turn % pairs.len() as u64 * STEP % pairs.len() as u64;
            let pair = pairs[usize::try_from(at).expect("an index")];
            let most = if random.chance(AT_ONCE) { 1 } else { pair.0.passed_most() };
            aims.push(Aim { pair, left: random.within(1..=most) });
        }
    }
    aims
}

const STEP: u64 = 101;

/// How often each pair was injected in a run.
pub type Struck = BTreeMap<Pair, u64>;

/// The targeted faults of a run that have not been injected yet.
#[derive(Debug, Default)]
pub(crate) struct CrashPoints {
    aims: Vec<Aim>,
}

impl CrashPoints {
    pub(super) fn arm(&mut self, aims: &[Aim]) {
        self.aims = aims.to_vec();
    }

    /// Counts a pass of a point. Returns the fault that is due there, if any.
    fn pass(&mut self, point: Point, side: Side) -> Option<Pair> {
        let hit = self.aims.iter_mut().position(|aim| {
            let (wanted, at, _) = aim.pair;
            if wanted != point || at != side {
                return false;
            }
            aim.left -= 1;
            aim.left == 0
        })?;
        Some(self.aims.swap_remove(hit).pair)
    }
}

impl World<'_> {
    /// Injects the fault that is due at a point within a turn, if any. A crash takes effect through a trap.
    pub(crate) fn pass_point(&mut self, place: Place, point: Point, side: Side) {
        match self.pass(point, side) {
            Some(Strike::Isolation) => self.isolate(place),
            Some(strike) => self.set_trap(place, TrapAt::Effects(0), strike == Strike::PowerCut),
            None => {}
        }
    }

    /// Injects the fault that is due as input arrives between turns, if any. Returns whether the input is
    /// lost.
    pub(crate) fn arrives_at(&mut self, place: Place, point: Point) -> bool {
        if self.crash_points.aims.is_empty() {
            return false;
        }
        match self.pass(point, Side::Before) {
            Some(Strike::Isolation) => {
                self.isolate(place);
                return matches!(point, Point::Receive(_));
            }
            Some(strike) => {
                self.crash_and_restart(place, strike == Strike::PowerCut);
                return true;
            }
            None => {}
        }
        self.processes[place].handled.push(point);
        false
    }

    /// The point that carrying out an effect passes.
    pub(crate) fn point_of(&self, act: &Act) -> Option<Point> {
        match act {
            Act::Send { command, .. } => Some(Point::Send(*command)),
            Act::Submit(op) => zone_of(&self.layout(), op).map(Point::Write),
            _ => None,
        }
    }

    /// The fault that is due at this point, if any.
    fn pass(&mut self, point: Point, side: Side) -> Option<Strike> {
        if self.healed {
            return None;
        }
        let pair = self.crash_points.pass(point, side)?;
        *self.struck.entry(pair).or_default() += 1;
        Some(pair.2)
    }

    /// Cuts a process off for a while.
    pub(crate) fn isolate(&mut self, place: Place) {
        let others = (0..self.hosts()).filter(|other| *other != place);
        let links: Vec<_> = others.flat_map(|other| [(place, other), (other, place)]).collect();
        self.set_cut(&links, true);
        let lasting = self.random.duration(&(ISOLATED_LEAST..=ISOLATED_MOST)) * self.pace();
        self.schedule(self.now.after(lasting), Event::Trouble(Trouble::Mend(links, 0)));
    }
}

/// Isolation may be shorter or longer than the primary timeout.
const ISOLATED_LEAST: Duration = Duration::from_millis(10);
const ISOLATED_MOST: Duration = Duration::from_millis(400);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_seeds_try_every_pair() {
        let pairs = pairs();
        let seeds = (pairs.len() as u64).div_ceil(AIMS);
        let mut random = Random::new(1, "test", 0);
        let mut tried: Vec<Pair> =
            (500..500 + seeds).flat_map(|seed| draw(seed, &mut random)).map(|aim| aim.pair).collect();
        tried.sort_unstable();
        tried.dedup();
        assert_eq!(tried.len(), pairs.len());
    }
}

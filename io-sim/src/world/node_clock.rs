//! The clocks of nodes with an agent: steps on some or all machines, and a cluster that begins with the wrong time.
//!
//! Invariant: at most one machine boots with a stepped clock. A majority that did could not be told from a cluster that
//! was off for that long. Nor is a clock set back wrongly before its time is agreed, which looks like a correction.

use std::time::Duration;

use tigerchat_core::clock::{NodeClock, STEP_MAX, Standing};
use tigerchat_core::directory::health::Fact;
use tigerchat_core::types::{Instant, Now, UnixNanos};
use tigerchat_core::wire::frame::Frame;

use crate::faults::mix::Operation;
use crate::observe::record::{Fault, Record};
use crate::observe::tally::Tally;
use crate::world::World;
use crate::world::clock::{Skew, wall};
use crate::world::network::Place;

/// Seconds by which a clock is wrong.
pub(crate) const STEPS: [i64; 5] = [15, 90, 7_200, 2 * 86_400, 365 * 86_400];
/// The time that an operator waits for each command's effect.
const COMMAND: Duration = Duration::from_secs(2);
/// The flags of an answer from a node that has the cluster's time.
const AGREED_ANSWER: u16 = 3;
/// The longest round trip of an answer that a node must use.
const TRIP_MAX: Duration = Duration::from_secs(1);
/// How long after its question such an answer stays valid.
const ANSWER_LIFETIME: Duration = Duration::from_secs(3);

/// A machine's system clocks, and the time that its process makes of them.
#[derive(Debug)]
pub(crate) struct MachineClock {
    skew: Skew,
    pub(crate) node: NodeClock,
    /// Seconds by which all machines' time source is ahead, and by which this machine is ahead of that.
    source_s: i64,
    step_s: i64,
    boots_with_step: bool,
    /// What the last process has left for the next.
    anchor: Option<i64>,
    /// Until this monotonic time, the process has a valid answer with the cluster's time.
    informed_until: Instant,
}

impl MachineClock {
    pub(crate) fn new(skew: Skew, source_s: i64, boots_with_step: bool) -> Self {
        Self {
            skew,
            node: NodeClock::new(Now::default()),
            source_s,
            step_s: 0,
            boots_with_step,
            anchor: None,
            informed_until: Instant(0),
        }
    }

    fn system(&self, now: Instant) -> Now {
        let Now { mono, wall } = self.skew.read(now);
        Now {
            mono,
            wall: UnixNanos(wall.0.saturating_add_signed((self.source_s + self.step_s) * 1_000_000_000)),
        }
    }

    /// The process's clocks at a virtual time.
    pub(crate) fn read(&mut self, now: Instant) -> Now {
        let system = self.system(now);
        Now { wall: self.node.read(system), ..system }
    }

    pub(crate) fn start_process(&mut self, now: Instant) {
        if self.anchor.is_none() && !self.boots_with_step {
            self.step_s = 0;
        }
        self.informed_until = Instant(0);
        self.node = NodeClock::new(self.system(now));
        self.anchor.into_iter().for_each(|anchor| self.node.resume(anchor));
    }

    pub(crate) fn end_process(&mut self, loses_power: bool) {
        self.anchor = self.node.anchor().filter(|_| !loses_power);
    }

    /// Whether its time may be wrong without anyone having been able to tell it so.
    pub(crate) fn is_unverified(&self) -> bool {
        self.boots_with_step && self.node.state().standing != Standing::Agreed
    }

    /// Passes a frame to the node's clock, and notes whether it has brought the cluster's time.
    pub(super) fn on_frame(&mut self, mono: Instant, frame: &Frame) -> Option<Frame> {
        let asked = Instant(frame.header.a.get());
        if frame.header.flags.get() == AGREED_ANSWER && asked <= mono && mono.since(asked) <= TRIP_MAX {
            self.informed_until = self.informed_until.max(asked.after(ANSWER_LIFETIME));
        }
        self.node.on_frame(frame)
    }

    /// Whether it has booted with a clock that was ahead, and its comparison has ended without an answer that has the
    /// cluster's time.
    fn is_ahead_without_reference(&mut self, now: Instant) -> bool {
        let is_informed = self.skew.read(now).mono < self.informed_until;
        if is_informed || !self.is_unverified() || self.node.state().standing == Standing::Checking {
            return false;
        }

        let right = self.skew.read(now).wall.0.saturating_add_signed(self.source_s * 1_000_000_000);
        Duration::from_nanos(self.read(now).wall.0.saturating_sub(right)) > STEP_MAX
    }

    pub(crate) fn heal(&mut self) {
        self.step_s = 0;
    }
}

impl World<'_> {
    /// Steps the clocks of all machines or of some, in either direction or back to the right time.
    pub(crate) fn step_clocks(&mut self) {
        let random = &mut self.cluster.faults.random;
        let step_s = *random.pick(&STEPS) * *random.pick(&[1, 1, 1, -1, 0]);
        let share = *random.pick(&[300_000, 700_000, 1_000_000]);
        let mut places: Vec<Place> =
            (0..self.cluster.setup.probe()).filter(|_| random.chance(share)).collect();
        places.retain(|place| {
            let clock = self.clock(*place);
            step_s >= 0 || clock.boots_with_step || clock.node.anchor().is_some()
        });
        places.iter().for_each(|place| self.clock(*place).step_s = step_s);
        self.record(Record::Fault {
            fault: Fault::ClockStep,
            what: format!("machines {places:?} are {step_s} s ahead"),
        });
    }

    /// A recovery lets one machine commit alone. If it boots with a wrong clock while no node within its reach has the
    /// cluster's time, only `node.max_downtime` can stop it, which is checked outside `core`.
    pub(super) fn correct_clock_of_sole_survivor(&mut self, host: Place) {
        let clock = self.clock(host);
        let boots_wrong = clock.boots_with_step && clock.anchor.is_none() && clock.step_s != 0;
        drop(clock);

        let has_time = |other: Place| {
            self.processes[other].is_up()
                && !self.network.is_cut(other, host)
                && self.clock(other).node.anchor().is_some()
        };
        if boots_wrong && self.is_running(Operation::Recovery) && !(0..self.nodes()).any(has_time) {
            self.clock(host).heal();
            self.tally(Tally::Excused("sole-survivor-clock"));
        }
    }

    /// Corrects and confirms a clock that is ahead, if its comparison during a recovery has found no node with the cluster's
    /// time. The nodes that had that time at the boot may be in the other region, or may have failed before they answered.
    pub(super) fn correct_clock_without_reference(&mut self, host: Place) {
        let is_wrong = host < self.nodes() && self.clock(host).is_ahead_without_reference(self.now);
        if is_wrong && self.is_running(Operation::Recovery) {
            self.clock(host).heal();
            self.clock(host).read(self.now);
            self.clock(host).node.confirm();
            self.tally(Tally::Excused("sole-survivor-clock"));
        }
    }

    /// Follows the manual if `status` reports a dispute of clocks that cannot end by itself, because a dead machine leaves no
    /// time with a majority.
    pub(crate) fn end_dispute_of_clocks(&mut self) {
        if !self.cluster.machines.iter().any(|it| it.is_dead) {
            return;
        }
        for host in 0..self.cluster.machines.len() {
            let reported = Fact::of_clock(self.clock(host).node.state());
            if self.processes[host].is_up() && reported == Some(Fact::ClockDisputed) {
                self.clock(host).read(self.now);
                self.clock(host).node.confirm();
                self.tally(Tally::Excused("disputed-clock-confirmed"));
            }
        }
    }

    /// Whether the primary's key table is full enough to refuse keys with later dates.
    pub(crate) fn has_many_keys(&self) -> bool {
        let primary = self.primary().and_then(|place| self.replica(place));
        primary.is_some_and(|it| 8 * it.machine().usage().keys >= 3 * it.config().limits.keys)
    }

    /// Follows the manual if the primary reports that the shard's time is ahead or that the clocks disagree, and later keys
    /// may have used up their share of its table. No key can leave it before its date.
    pub(crate) fn correct_late_clocks(&mut self) {
        let Some(primary) = self.primary().and_then(|place| self.replica(place)) else { return };
        let is_reported = primary.time_ahead().is_some() || !primary.clocks_agree();
        if !is_reported || !self.has_many_keys() || self.has_agents() {
            return;
        }

        self.tally(Tally::Excused("late-clocks-corrected"));
        for place in 0..self.hosts() {
            let skew = &mut self.processes[place].skew;
            let behind = wall(self.now).0.saturating_sub(skew.read(self.now).wall.0);
            skew.step(Duration::from_nanos(behind), false);
            self.report_clock(place);
        }
    }

    /// Follows the manual for a cluster that began with the wrong time.
    pub(crate) fn correct_time(&mut self) {
        if self.cluster.setup.ahead_s == 0 {
            return;
        }
        let hosts = 0..self.cluster.machines.len();
        hosts.clone().for_each(|host| self.clock(host).source_s = 0);
        for command in [NodeClock::confirm, NodeClock::reset_shards] {
            for mut clock in hosts.clone().map(|host| self.clock(host)) {
                clock.read(self.now);
                command(&mut clock.node);
            }
            self.run_for(COMMAND);
        }
        self.record(Record::ClusterTime { ahead_s: 0 });
        self.settle_cluster();
    }
}

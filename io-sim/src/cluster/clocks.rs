//! The clocks of a cluster run: steps on some or all machines, and a cluster that begins with the wrong time.
//!
//! Invariant: at most one machine boots with a stepped clock. A majority that did could not be told from a cluster that
//! was off for that long.

use std::time::Duration;

use tigerchat_core::clock::{NodeClock, Standing};
use tigerchat_core::types::{Instant, Now, UnixNanos};
use tigerchat_core::wire::frame::{Frame, FrameHeader};
use zerocopy::FromBytes as _;

use super::Cluster;
use super::machine::{Input, Machine};
use super::record::Record;
use crate::faults::Clocks;
use crate::world::clock::Skew;
use crate::world::network::Place;
use crate::world::random::Random;

const CLOCKS: Clocks = Clocks { offset: Duration::from_millis(20), drift: 200, steps: None };
/// Seconds by which a clock is wrong.
const STEPS: [i64; 5] = [15, 90, 7_200, 2 * 86_400, 365 * 86_400];
/// The time that an operator waits for each command's effect.
const COMMAND: Duration = Duration::from_secs(2);

/// A machine's system clocks, and the time that its process makes of them.
pub(super) struct MachineClock {
    pub(super) skew: Skew,
    pub(super) node: NodeClock,
    /// Seconds by which all machines' time source is ahead, and by which this machine is ahead of that.
    source_s: i64,
    step_s: i64,
    boots_with_step: bool,
    /// What the last process has left for the next.
    anchor: Option<i64>,
}

impl MachineClock {
    pub(super) fn new(random: &mut Random) -> Self {
        let (skew, node) = (Skew::draw(Some(&CLOCKS), random), NodeClock::new(Now::default()));
        Self { skew, node, source_s: 0, step_s: 0, boots_with_step: false, anchor: None }
    }

    fn system(&self, now: Instant) -> Now {
        let Now { mono, wall } = self.skew.read(now);
        Now {
            mono,
            wall: UnixNanos(wall.0.saturating_add_signed((self.source_s + self.step_s) * 1_000_000_000)),
        }
    }

    /// The process's clocks at a virtual time.
    pub(super) fn read(&mut self, now: Instant) -> Now {
        let system = self.system(now);
        Now { wall: self.node.read(system), ..system }
    }

    pub(super) fn start_process(&mut self, now: Instant) -> Now {
        if self.anchor.is_none() && !self.boots_with_step {
            self.step_s = 0;
        }
        self.node = NodeClock::new(self.system(now));
        self.anchor.into_iter().for_each(|anchor| self.node.resume(anchor));
        self.read(now)
    }

    pub(super) fn end_process(&mut self, loses_power: bool) {
        self.anchor = self.node.anchor().filter(|_| !loses_power);
    }

    /// Whether its time may be wrong without anyone having been able to tell it so.
    pub(super) fn is_unverified(&self) -> bool {
        self.boots_with_step && self.node.state().standing != Standing::Agreed
    }

    pub(super) fn heal(&mut self) {
        self.step_s = 0;
    }
}

impl Cluster<'_> {
    pub(super) fn set_up_clocks(&mut self) {
        let mut random = Random::new(self.setup.seed, "cluster clocks", 0);
        let ahead_s = if random.chance(150_000) { *random.pick(&STEPS[2..]) } else { 0 };
        self.machines.iter_mut().for_each(|machine| machine.clock.source_s = ahead_s);
        self.machines[random.index(self.setup.probe())].clock.boots_with_step = true;
        self.record(Record::ClusterTime { ahead_s });
    }

    /// Steps the clocks of all machines or of some, in either direction or back to the right time.
    pub(super) fn step_clocks(&mut self) -> String {
        let random = &mut self.faults.random;
        let step_s = *random.pick(&STEPS) * *random.pick(&[1, 1, 1, -1, 0]);
        let share = *random.pick(&[300_000, 700_000, 1_000_000]);
        let places: Vec<Place> = (0..self.setup.probe()).filter(|_| random.chance(share)).collect();
        places.iter().for_each(|place| self.machines[*place].clock.step_s = step_s);
        format!("machines {places:?} are {step_s} s ahead")
    }

    /// Follows the manual for a cluster that began with the wrong time.
    pub(super) fn correct_time(&mut self) {
        if self.machines[0].clock.source_s == 0 {
            return;
        }
        self.machines.iter_mut().for_each(|machine| machine.clock.source_s = 0);
        for command in [NodeClock::confirm, NodeClock::reset_shards] {
            for machine in &mut self.machines {
                machine.clock.read(self.now);
                command(&mut machine.clock.node);
            }
            self.run_for(COMMAND);
        }
        self.record(Record::ClusterTime { ahead_s: 0 });
        self.settle();
    }

    /// Takes the clock's frames out of a process's inbox, and sends those that are due.
    pub(super) fn compare_clocks(&mut self, place: Place) {
        let Machine { process: Some(process), clock, .. } = &mut self.machines[place] else { return };
        clock.read(self.now);
        let (mut frames, cluster) =
            (process.agent.compare_clocks(&mut clock.node), process.agent.config().cluster);
        process.inbox.retain(|input| {
            let Input::Frame(bytes) = input else { return true };
            let (header, _) = FrameHeader::read_from_prefix(bytes).expect("a frame has a header");
            let frame = Some(Frame { header, payload: None }).filter(|it| NodeClock::takes(cluster, it));
            frames.extend(frame.as_ref().and_then(|frame| clock.node.on_frame(frame)));
            frame.is_none()
        });
        for frame in frames {
            self.send(place, frame.header.to().expect("it is sealed"), &frame);
        }
    }
}

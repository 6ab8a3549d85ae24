//! Fault injection over time (crashes, partitions, pauses, disk faults).
//!
//! Invariant: faults are events. One that needs a shard chooses among all, including the directory.

pub mod crash_points;
pub(crate) mod directory;
pub(crate) mod disk_rollback;
pub mod edge_partition;
pub mod fault_atlas;
pub(crate) mod frame_injection;
mod healing;
pub(crate) mod held_frames;
pub mod link_attacks;
pub(crate) mod lost_disks;
pub(crate) mod partition;
pub mod rare_branches;
pub(crate) mod reformat;
pub(crate) mod scheduler;
pub(crate) mod sequences;
pub(crate) mod staged;
pub(crate) mod torn_writes;

use std::mem::discriminant;
use std::ops::RangeInclusive;
use std::time::Duration;

use tigerchat_core::shard::release::Releases;
use tigerchat_core::types::Instant;
use tigerchat_core::wire::frame::Command;

use crate::faults::cluster::PACE;
use crate::faults::{ClockSteps, Crashes};
use crate::nemesis::rare_branches::{How, Whom};
use crate::observe::record::{Fault, Record};
use crate::observe::trace::Sight;
use crate::world::cluster::ClusterEvent;
use crate::world::network::Place;
use crate::world::process::TrapAt;
use crate::world::random::Ppm;
use crate::world::{Event, World};

/// An event that injects a fault, advances it or ends it.
#[derive(Clone, Debug)]
pub enum Trouble {
    Crash,
    Partition,
    /// Cut links are restored, and then flap this many more times.
    Mend(Vec<(Place, Place)>, u32),
    Flap(Vec<(Place, Place)>, u32),
    /// An edge is cut off from the primary.
    Apart,
    SlowLink,
    Reset,
    ClockStep,
    Pause,
    SlowDisk,
    FastDisk,
    Damage,
    FullDisk,
    Stall,
    /// The primary is cut off from its peers.
    Depose,
    /// A user reads the newest message through an edge that reaches only the stale primary.
    Doubt(Instant),
    /// The standbys are cut off from the primary that was isolated at this time.
    Desert(Instant),
    /// The primary that was isolated at this time is reconnected, unless it already is.
    Redeem(Instant),
    /// Begins the replay of an acknowledgement after its op has been reused for another entry.
    Echo,
    /// The next step of the stale acknowledgement that began at this time.
    EchoGoesOn(Instant),
    /// Begins a view that its founders abandon at once.
    Heirs,
    /// The next step of the abandoned view that began at this time.
    HeirsGoOn(Instant),
    /// The next steps of a drill.
    Drill,
    /// The outsider injects a frame.
    Intrusion,
    /// An operator requests a membership change.
    Operate,
    /// A lost disk is reformatted under its old replica id.
    Reformat,
    /// A disk snapshot is taken or restored.
    Older,
    /// An operator erases messages.
    Clear,
    /// An operator changes retention rules or frees space.
    Keep,
    /// An operator requests a leader transfer.
    HandOver,
    /// Cut links are restored, and leadership is transferred to the replica that fell behind.
    Promote(Vec<(Place, Place)>, Place, Instant),
    /// A process restarts into another release.
    Restart,
    /// Completes such a restart, with this binary.
    Swap(Place, Releases),
    /// A replica has just taken a rare branch.
    Branch(Place, Whom, How),
    Ambush,
    /// Ends a quorum crash: the links that were cut, and the quorum that was isolated.
    Spring(Vec<(Place, Place)>, Vec<Place>),
}

impl Trouble {
    /// The name of a recurring fault in traces.
    fn label(&self) -> &'static str {
        match self {
            Self::Crash => "crash",
            Self::Partition => "partition",
            Self::Apart => "edge cut off from the primary",
            Self::SlowLink => "slow link",
            Self::Reset => "connection reset",
            Self::ClockStep => "clock step",
            Self::Pause => "process pause",
            Self::SlowDisk => "slow disk",
            Self::Damage => "disk corruption",
            Self::Ambush => "quorum crash",
            Self::Depose => "stale primary",
            Self::Echo => "stale acknowledgement",
            Self::Heirs => "abandoned view",
            Self::Intrusion => "frame injection",
            Self::HandOver => "leader transfer",
            Self::FullDisk => "full disk",
            Self::Stall => "disk stall",
            Self::Operate => "membership change",
            Self::Reformat => "disk reformat",
            Self::Older => "disk rollback",
            Self::Restart => "upgrade or rollback",
            Self::Clear => "operator erasure",
            Self::Keep => "retention change",
            _ => "follow-up of a fault",
        }
    }
}

/// Commands after whose sending a crash may be placed.
const AIMS: [Command; 12] = [
    Command::Prepare,
    Command::PrepareOk,
    Command::Commit,
    Command::StartViewChange,
    Command::DoViewChange,
    Command::StartView,
    Command::RequestStartView,
    Command::Headers,
    Command::Reply,
    Command::Committed,
    Command::Block,
    Command::Pong,
];

/// Restarts in runs without the crash knob: the chance of an immediate one, and otherwise the downtime.
const RETURN: (Ppm, RangeInclusive<Duration>) =
    (300_000, Duration::from_millis(5)..=Duration::from_millis(400));

/// The longest time that a paced fault waits for progress.
const PROGRESS_WAIT: Duration = Duration::from_millis(600);
/// The same in overtime, when faults have slowed the log so much that it has yet to wrap.
const OVERTIME_PROGRESS_WAIT: Duration = Duration::from_secs(5);
/// The share of crashes aimed at a corruption victim, whose restart finds and repairs the corruption.
const AT_VICTIMS: Ppm = 600_000;

impl World<'_> {
    /// Schedules the first fault of each enabled kind.
    pub(crate) fn begin_faults(&mut self) {
        if self.has_agents() {
            // Otherwise all would strike while the directory is being set up.
            let delay = self.random.duration(&(Duration::ZERO..=self.cluster.setup.expected_time()));
            self.after(delay, ClusterEvent::Aim);
        } else if !self.is_in_model_phase() {
            self.arm_crash_points();
        }
        if self.cluster.setup.has_faults {
            self.after(Duration::ZERO, ClusterEvent::Fault);
        }
        for (mean, fault) in self.recurring_faults() {
            if let Some(mean) = mean {
                self.schedule_fault(mean, fault);
            }
        }
        self.begin_drill();
    }

    pub(crate) fn arm_crash_points(&mut self) {
        self.crash_points.arm(&self.drawn.aims);
    }

    /// The factor by which this run's faults are further apart.
    pub(crate) fn pace(&self) -> u32 {
        if self.has_agents() { PACE } else { 1 }
    }

    /// The recurring faults, each with its mean interval if it is enabled.
    fn recurring_faults(&self) -> [(Option<Duration>, Trouble); 23] {
        [
            (self.drawn.crashes.as_ref().map(|knob| knob.every), Trouble::Crash),
            (self.drawn.partitions.as_ref().map(|knob| knob.every), Trouble::Partition),
            (self.drawn.apart.as_ref().map(|knob| knob.every), Trouble::Apart),
            (self.drawn.slow_links.as_ref().map(|knob| knob.every), Trouble::SlowLink),
            (self.drawn.resets, Trouble::Reset),
            (self.clock_steps().map(|knob| knob.every), Trouble::ClockStep),
            (self.drawn.pauses.as_ref().map(|knob| knob.every), Trouble::Pause),
            (self.drawn.slow_disk.as_ref().map(|knob| knob.spell), Trouble::SlowDisk),
            (self.drawn.damage.as_ref().map(|knob| knob.every), Trouble::Damage),
            (self.drawn.crashes.as_ref().and(self.drawn.ambushes), Trouble::Ambush),
            (self.drawn.depositions, Trouble::Depose),
            (self.drawn.echoes, Trouble::Echo),
            (self.drawn.heirs, Trouble::Heirs),
            (self.drawn.outsider, Trouble::Intrusion),
            (self.drawn.hand_overs, Trouble::HandOver),
            (self.drawn.full_disk.as_ref().map(|knob| knob.every), Trouble::FullDisk),
            (self.drawn.stalls.as_ref().map(|knob| knob.every), Trouble::Stall),
            (self.drawn.members.as_ref().map(|knob| knob.every), Trouble::Operate),
            (self.drawn.reformat, Trouble::Reformat),
            (self.drawn.older, Trouble::Older),
            (self.drawn.rolling.as_ref().map(|knob| knob.every), Trouble::Restart),
            (self.drawn.erasures.and_then(|knob| knob.operator), Trouble::Clear),
            (self.drawn.keeping, Trouble::Keep),
        ]
    }

    /// The mean interval of a recurring fault; `None` for a follow-up event.
    fn mean_interval(&self, fault: &Trouble) -> Option<Duration> {
        let kind = discriminant(fault);
        self.recurring_faults().into_iter().find(|(_, known)| discriminant(known) == kind)?.0
    }

    /// Numbers a recurring fault. If the recipe leaves it out, schedules the next one of its kind.
    fn is_left_out(&mut self, fault: &Trouble) -> bool {
        let Some(mean) = self.mean_interval(fault) else { return false };
        let is_admitted = self.admit_fault(fault.label());
        if !is_admitted {
            self.schedule_fault(mean, fault.clone());
        } else if self.has_agents() {
            let kind = match fault {
                Trouble::Pause => Fault::Pause,
                Trouble::Partition => Fault::Partition,
                Trouble::Stall => Fault::StuckDisk,
                _ => Fault::Recurring,
            };
            self.record(Record::Fault { fault: kind, what: fault.label().into() });
        }
        !is_admitted
    }

    /// Like [`Self::number_fault`], but admits none during a lull.
    pub(crate) fn admit_fault(&mut self, label: &str) -> bool {
        !self.is_in_lull() && self.number_fault(label)
    }

    /// Numbers and traces a fault. Returns false if the recipe leaves it out.
    fn number_fault(&mut self, label: &str) -> bool {
        let Some(number) = self.scheduler.admit() else { return false };
        self.see(|| Sight::Trouble { number, kind: label.to_owned() });
        true
    }

    /// Postpones a recurring fault, in paced runs, until ops have been committed since the last one.
    fn is_postponed(&mut self, fault: &Trouble) -> bool {
        if self.is_in_model_phase() {
            let mean = self.mean_interval(fault).filter(|_| self.spares_model(fault));
            mean.inspect(|mean| self.schedule_fault(*mean, fault.clone()));
            return mean.is_some();
        }
        if !self.drawn.timing.patient || self.mean_interval(fault).is_none() {
            return false;
        }
        if self.scheduler.is_ready(self.executed(), self.now) {
            let more = self.random.index(self.drawn.timing.progress);
            let is_overtime = self.needs_more_wraps() && self.now > Instant(0).after(self.drawn.faulty_for);
            let timeout = if is_overtime { OVERTIME_PROGRESS_WAIT } else { PROGRESS_WAIT };
            self.scheduler.hold(self.executed() + more, self.now.after(timeout));
            return false;
        }
        let later = self.soon(PROGRESS_WAIT / 30);
        self.schedule(later, Event::Trouble(fault.clone()));
        true
    }

    pub(crate) fn schedule_fault(&mut self, mean: Duration, fault: Trouble) {
        let at = self.now.after(self.random.waiting(mean * self.pace()));
        self.schedule(at, Event::Trouble(fault));
    }

    pub(crate) fn inject(&mut self, fault: Trouble) {
        if let Trouble::Mend(links, _) | Trouble::Spring(links, _) | Trouble::Promote(links, ..) = &fault {
            self.set_cut(links, false);
        }
        if self.healed || self.is_postponed(&fault) || self.is_left_out(&fault) {
            return;
        }
        match fault {
            Trouble::Crash => self.some_crash(),
            Trouble::Partition => self.some_partition(),
            Trouble::Mend(links, 0) => {
                drop(links);
                self.maybe_crash_primary();
            }
            Trouble::Mend(links, flaps) => self.flap_after(Trouble::Flap(links, flaps)),
            Trouble::Flap(links, flaps) => {
                self.set_cut(&links, true);
                self.flap_after(Trouble::Mend(links, flaps - 1));
            }
            Trouble::Apart => self.partition_edge(),
            Trouble::SlowLink => self.some_slow_link(),
            Trouble::Reset => self.some_reset(),
            Trouble::ClockStep => self.some_clock_step(),
            Trouble::Pause => self.some_pause(),
            Trouble::SlowDisk => self.change_disk(true),
            Trouble::FastDisk => self.change_disk(false),
            Trouble::Damage => self.some_damage(),
            Trouble::FullDisk => self.some_full_disk(),
            Trouble::Stall => self.some_stall(),
            Trouble::Depose => self.isolate_primary(),
            Trouble::Doubt(since) => self.read_from_stale_primary(since),
            Trouble::Desert(since) => self.detach_standbys(since),
            Trouble::Redeem(since) => self.end_isolation(since),
            Trouble::Branch(place, whom, how) => self.inject_at_branch(place, whom, how),
            Trouble::Echo => self.begin_stale_ack(),
            Trouble::EchoGoesOn(since) => self.advance_stale_ack(since),
            Trouble::Heirs => self.begin_abandoned_view(),
            Trouble::HeirsGoOn(since) => self.advance_abandoned_view(since),
            Trouble::Drill => self.advance_drill(),
            Trouble::Intrusion => self.run_outsider(),
            Trouble::Operate => self.operate(),
            Trouble::Reformat => self.some_reformat(),
            Trouble::Older => self.roll_back_disk(),
            Trouble::Clear => self.step_erase_operator(),
            Trouble::Keep => self.step_retention_operator(),
            Trouble::HandOver => self.some_leader_transfer(),
            Trouble::Promote(links, target, until) => self.promote(links, target, until),
            Trouble::Restart => self.some_restart(),
            Trouble::Swap(place, binary) => self.swap(place, binary),
            Trouble::Ambush => self.begin_quorum_crash(),
            Trouble::Spring(_, quorum) => self.finish_quorum_crash(&quorum),
        }
    }

    /// Sometimes crashes the primary as a partition ends. Its log then competes with what a deposed primary
    /// wrote in isolation, before that has been truncated (H01).
    fn maybe_crash_primary(&mut self) {
        let chance = self.drawn.crashes.as_ref().map_or(0, |knobs| knobs.at_mend);
        if self.random.chance(chance)
            && let Some(primary) = self.some_primary()
        {
            self.crash_and_restart(primary, false);
        }
    }

    fn some_crash(&mut self) {
        let Some(knobs) = self.drawn.crashes.clone() else { return };
        self.schedule_fault(knobs.every, Trouble::Crash);
        let power = self.random.chance(knobs.power);
        if self.random.chance(knobs.all) {
            for place in 0..self.nodes() {
                self.crash_and_restart(place, power);
            }
            return;
        }
        if self.random.chance(knobs.edges) {
            let edge = self.some_edge();
            return self.crash_and_restart(edge, false);
        }
        let place = if self.random.chance(AT_VICTIMS) { self.corruption_victim() } else { None };
        let place = place.unwrap_or_else(|| self.victim(knobs.at_primary));
        match self.point(&knobs) {
            Some(at) => self.set_trap(place, at, power),
            None => self.crash_and_restart(place, power),
        }
    }

    /// The point in its next turns at which a process crashes; `None` means now.
    fn point(&mut self, knobs: &Crashes) -> Option<TrapAt> {
        let few = |most, random: &mut crate::world::random::Random| {
            u32::try_from(random.within(1..=most)).expect("a small number")
        };
        if self.random.chance(knobs.aimed) {
            let command = *self.random.pick(&AIMS);
            return Some(TrapAt::Sent(command, few(5, &mut self.random)));
        }
        if self.random.chance(knobs.mid_turn) {
            return Some(if self.random.chance(300_000) {
                TrapAt::Written(few(4, &mut self.random))
            } else {
                TrapAt::Effects(few(10, &mut self.random))
            });
        }
        None
    }

    pub(crate) fn victim(&mut self, at_primary: Ppm) -> Place {
        let shard = self.some_shard();
        let any = self.some_replica(shard);
        let wanted = self.random.chance(at_primary);
        self.primary_of(shard).filter(|_| wanted).unwrap_or(any)
    }

    /// Crashes a process and schedules its restart.
    pub(crate) fn crash_and_restart(&mut self, place: Place, power: bool) {
        let was_up = self.processes[place].is_up();
        self.crash(place, power);
        if self.healed {
            return;
        }
        if was_up {
            self.corrupt_after_crash(place);
        }
        if !self.drawn.somebody_falls() && !self.has_agents() {
            return;
        }
        let (at_once, down) = self.drawn.crashes.as_ref().map_or(RETURN, |it| (it.at_once, it.down.clone()));
        let delay = if self.random.chance(at_once) {
            Duration::from_micros(self.random.within(0..=3_000))
        } else {
            self.random.duration(&down)
        };
        self.start_after(place, delay);
    }

    /// Crashes a process and restarts it almost at once.
    pub(crate) fn crash_and_restart_now(&mut self, place: Place, power: bool) {
        let was_up = self.processes[place].is_up();
        self.crash(place, power);
        if was_up {
            self.corrupt_after_crash(place);
        }
        let delay = Duration::from_micros(self.random.within(0..=3_000));
        self.start_after(place, delay);
    }

    /// A random corruption victim.
    fn corruption_victim(&mut self) -> Option<Place> {
        let victims = self.drawn.damage.as_ref().map(|damage| damage.victims.clone())?;
        let host = self.pick_place(victims.into_iter().map(usize::from).collect())?;
        Some(self.some_place_on(host))
    }

    /// Corrupts the disks of a crashed process, mostly the newest writes, which its restart reads and needs.
    fn corrupt_after_crash(&mut self, place: Place) {
        let Some(damage) = self.drawn.damage.clone() else { return };
        for place in self.disks_with(place) {
            if self.random.chance(damage.at_crash) {
                (0..self.random.within(2..=5)).for_each(|_| self.damage_newest(place));
                (0..self.random.within(1..=3)).for_each(|_| self.damage(place));
            }
        }
    }

    /// Starts a process, and sometimes sets it to crash during startup.
    pub(crate) fn start_with_faults(&mut self, place: Place) {
        self.start(place);
        let Some(knobs) = self.drawn.crashes.clone().filter(|_| !self.healed) else { return };
        if self.now > Instant(100_000_000) && self.random.chance(knobs.at_start) {
            let power = self.random.chance(knobs.power);
            let effects = u32::try_from(self.random.within(1..=60)).expect("small");
            let place = self.some_place_on(place);
            self.set_trap(place, TrapAt::Effects(effects), power);
        }
    }

    fn clock_steps(&self) -> Option<ClockSteps> {
        self.drawn.clocks.as_ref()?.steps.clone()
    }

    fn some_clock_step(&mut self) {
        let Some(knobs) = self.clock_steps() else { return };
        self.schedule_fault(knobs.every, Trouble::ClockStep);
        if self.has_agents() {
            return self.step_clocks();
        }
        let place = self.random.index(self.hosts());
        let by = self.random.duration(&(Duration::ZERO..=knobs.most));
        let back = self.random.chance(knobs.back);
        self.processes[place].skew.step(by, back);
        self.report_clock(place);
    }

    fn some_pause(&mut self) {
        let Some(knobs) = self.drawn.pauses.clone() else { return };
        self.schedule_fault(knobs.every, Trouble::Pause);
        let place = self.random.index(self.hosts());
        let end = self.now.after(self.random.duration(&knobs.lasting));
        self.places_with(place).into_iter().for_each(|place| self.processes[place].paused_until = end);
    }

    fn change_disk(&mut self, slow: bool) {
        let Some(knobs) = self.drawn.slow_disk.clone() else { return };
        let next = if slow { Trouble::FastDisk } else { Trouble::SlowDisk };
        self.schedule_fault(knobs.spell, next);
        for place in self.disks_with(knobs.replica.into()) {
            self.processes[place].disk.as_mut().expect("it has one").slowness =
                if slow { knobs.factor } else { 1 };
        }
    }

    fn pick_place(&mut self, among: Vec<Place>) -> Option<Place> {
        (!among.is_empty()).then(|| *self.random.pick(&among))
    }
}

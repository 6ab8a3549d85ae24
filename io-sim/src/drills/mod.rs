//! Drills: scripted sequences of faults. A run plays one script and has no other faults.
//!
//! Random faults produce a sequence of five specific steps in one run in 10,000, if at all. Most scripts
//! reproduce past bugs, found by such runs, by enumeration or by review. The script controls links, disks and
//! processes, while latencies, the workload and the frames in flight stay random.
//!
//! Invariant: a drill controls what happens to replicas, never how they react. If a step times out, the
//! script ends, and the run is healed and checked like any other.

mod malformed_edge;
mod scripts;

use std::collections::BTreeSet;
use std::time::Duration;

use tigerchat_core::machine::Machine as _;
use tigerchat_core::shard::membership::Change;
use tigerchat_core::types::{Address, Instant, ReplicaId};
use tigerchat_core::vsr::replica::Status;
use tigerchat_core::wire::frame::{Command, FrameHeader};
use zerocopy::FromBytes;

use crate::disk::Once;
use crate::faults::{Changes, Damage, Drawn, Work};
use crate::nemesis::Trouble;
use crate::nemesis::crash_points::Zone;
use crate::nemesis::fault_atlas::Harm;
use crate::observe::history::What;
use crate::observe::trace;
use crate::operator::membership::id_of;
use crate::world::network::Place;
use crate::world::process::Bytes;
use crate::world::random::{Ppm, Random};
use crate::world::{Event, World};

use malformed_edge::ForeignEdge;
use scripts::SCRIPTS;

/// In a script, places from this number on are edges.
const EDGE: Place = 100;

/// An action or a wait. Places are replica numbers, and replica 0 is primary when the script begins.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// Cuts each link from the first process to the second.
    Cut(&'static [(Place, Place)]),
    /// Cuts all links between the two groups.
    Partition(&'static [Place], &'static [Place]),
    /// Restores all links.
    Reconnect,
    /// Drops frames of exactly these commands from now on.
    DropFrames(&'static [Command]),
    /// Holds back writes to this zone on these disks.
    Hold(Zone, &'static [Place]),
    /// Like `Hold`, but the writes reach the page cache.
    HoldFlush(Zone, &'static [Place]),
    /// Releases all held writes.
    Release,
    /// Fails one read of each entry after the noted op plus this offset.
    FailReadsAfter(Place, u64, Once),
    Crash(&'static [Place]),
    PowerCut(Place),
    Start(&'static [Place]),
    /// Crashes a replica permanently.
    CrashForever(Place),
    /// Replaces its disk with one that is formatted to join.
    Replace(Place),
    /// Notes a replica's op and view.
    Note(Place),
    /// Loses the write of the entry at the noted op plus this offset.
    LoseEntry(Place, u64),
    /// Flips bits in the entry at the noted op plus this offset.
    CorruptEntry(Place, u64),
    /// Corrupts so many blocks that a restart cannot load the checkpoint.
    CorruptState(Place),
    /// Records the latest frame of this command from the first replica to the second.
    Record(Command, Place, Place),
    /// Replays the recorded frame.
    ReplayRecorded,
    /// Requests a membership change until it takes effect.
    Change(To),
    /// Requests a membership change until it is in progress.
    Propose(To),
    /// Requests a leader transfer until this replica is primary.
    Lead(Place),
    /// Requests a leader transfer once.
    Offer(Place),
    /// A user of this edge reads the newest messages.
    Read(Place),
    /// The foreign edge sends a request.
    SendMalformed,
    /// Injects brief crashes, cuts, slow links and leader transfers, until the drill has had this many.
    InjectFaults(u32),
    /// Repeats steps this many times.
    Repeat(u32, &'static [Step]),
    Until(Condition),
    /// Waits between this minimum and maximum, in milliseconds.
    Wait(u64, u64),
}

#[derive(Clone, Copy, Debug)]
enum To {
    Standby(u16),
    Promote(u16),
    Remove(u16),
    /// The second replaces the first, which the operator believes to be lost.
    Replace(u16, u16),
}

/// A condition that a script waits for. Offsets are relative to the op of the last [`Step::Note`].
#[derive(Clone, Copy, Debug)]
enum Condition {
    /// Its log reaches this offset.
    Head(Place, u64),
    /// Some replica has committed up to this offset.
    Committed(u64),
    /// It knows that this offset is committed.
    Knows(Place, u64),
    /// A view newer than the noted one has a primary.
    NewLeader,
    /// It is in or changing to a newer view.
    Beyond(Place),
    /// It is normal, and its log reaches this offset.
    NormalAt(Place, u64),
    /// It has executed the last op of a checkpoint interval, and has no later op.
    AtEnd(Place),
    /// Its checkpoint is newer than that of the other one.
    Ahead(Place, Place),
    /// It is in a state transfer.
    Transferring(Place),
    /// It uses a newer membership than the noted one.
    Members(Place),
    /// Its grid has no space for messages.
    GridFull(Place),
}

/// The script of a drill.
struct Script {
    name: &'static str,
    /// Adjusts the run's configuration.
    shape: fn(&mut Drawn),
    /// The replica whose disk may be corrupted.
    victim: Option<u8>,
    steps: &'static [Step],
}

/// A drill in progress.
#[derive(Debug, Default)]
pub(crate) struct Drill {
    number: usize,
    /// The remaining steps, in reverse order.
    steps: Vec<Step>,
    /// When the step began.
    since: Instant,
    noted: Noted,
    links: Vec<(Place, Place)>,
    lost: &'static [Command],
    held: Vec<(Place, Zone)>,
    unflushed: Vec<(Place, Zone)>,
    away: BTreeSet<Place>,
    faults_injected: u32,
    foreign_edge: ForeignEdge,
    replay: Option<Replay>,
    is_complete: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Noted {
    op: u64,
    view: u64,
    members: u32,
}

/// A frame to replay.
#[derive(Debug)]
struct Replay {
    command: Command,
    from: Place,
    to: Place,
    recorded: Option<Bytes>,
}

/// The polling interval of a wait. `TIMEOUT` is its timeout.
const POLL: Duration = Duration::from_micros(300);
const TIMEOUT: Duration = Duration::from_millis(2_500);
/// Calls made after the script, to check that the shard still serves.
const AFTERWARDS: u32 = 60;
/// Ops that every voter must have executed before a script begins.
const WARM_UP_OPS: u64 = 6;
/// The operator's retry interval.
const AGAIN: Duration = Duration::from_millis(3);
/// A mean interval so long that the fault never recurs within a run.
const NEVER: Duration = Duration::from_secs(1_000_000);

/// The names of all drills.
pub fn names() -> impl Iterator<Item = &'static str> {
    SCRIPTS.iter().map(|story| story.name)
}

/// The drill of this run, if it has one.
pub(crate) fn sample(chance: Ppm, seed: u64) -> Option<usize> {
    let mut random = Random::new(seed, "drill", 0);
    random.chance(chance).then(|| random.index(SCRIPTS.len()))
}

/// Configures a run for a drill: a small cluster, no random faults, and enough work to outlast the script.
pub(crate) fn set_up(mut calm: Drawn, number: usize) -> Drawn {
    let story = &SCRIPTS[number];
    calm.drill = Some(number);
    calm.faulty_for = Duration::from_secs(8);
    let Work { think, burst, users, line, hostile, operations, .. } = &mut calm.work;
    (*users, *line, *hostile) = (6, false, false);
    *operations = 700;
    (*think, *burst) = (Duration::from_millis(40), 2);
    (calm.shape.replicas, calm.shape.replication_quorum) = (3, 2);
    (calm.shape.pipeline, calm.shape.spare_blocks, calm.shape.sessions) = (8, 0, 8);
    (calm.shape.wal_slots, calm.shape.window) = (64, 8);
    (story.shape)(&mut calm);
    if let Some(victim) = story.victim {
        let (victims, kinds) = (vec![victim], vec![Harm::Superblock]);
        calm.damage = Some(Damage { every: NEVER, victims, at_crash: 0, kinds });
    }
    calm
}

/// Adds spare replicas for a script that changes the membership.
fn with_spares(drawn: &mut Drawn, spares: u8) {
    drawn.members = Some(Changes { every: NEVER, spares, lost_disk: 0, least_voters: 1 });
}

impl Drill {
    pub(crate) fn keeps_down(&self, place: Place) -> bool {
        self.away.contains(&place)
    }

    /// Inspects an outgoing frame, whose receiver may have no process.
    pub(crate) fn observe_frame(&mut self, from: Place, to: Address, command: Command, bytes: &Bytes) {
        self.foreign_edge.observe_frame(to, command, bytes);
        let Some(replay) = &mut self.replay else { return };
        let is_to = matches!(to, Address::Replica { replica, .. } if replica == id_of(replay.to));
        // Record only frames that identify their entry, since those mean the same at any time.
        let names = FrameHeader::ref_from_prefix(bytes).is_ok_and(|(header, _)| match command {
            Command::RequestPrepare => header.entry_digest() != 0,
            Command::HandOver => header.transfer_head() != 0,
            _ => true,
        });
        if names && is_to && (from, command) == (replay.from, replay.command) {
            replay.recorded = Some(bytes.clone());
        }
    }

    pub(crate) fn loses(&self, command: Command) -> bool {
        self.lost.contains(&command)
    }

    /// The drill's name, and whether it completed every step.
    pub(crate) fn outcome(&self) -> Option<(&'static str, bool)> {
        (self.since > Instant(0)).then(|| (SCRIPTS[self.number].name, self.is_complete))
    }

    /// Whether a write to this zone is held back.
    pub(crate) fn holds(&self, place: Place, zone: Option<Zone>, is_cached: impl Fn() -> bool) -> bool {
        let is_in = |list: &[(Place, Zone)]| zone.is_some_and(|zone| list.contains(&(place, zone)));
        is_in(&self.held) || (is_in(&self.unflushed) && is_cached())
    }
}

impl World<'_> {
    pub(crate) fn begin_drill(&mut self) {
        if let Some(number) = self.drawn.drill {
            self.drill.number = number;
            self.drill.steps = SCRIPTS[number].steps.iter().rev().copied().collect();
            self.see(|| trace::Sight::Trouble { number: 0, kind: format!("drill {}", SCRIPTS[number].name) });
            let at = self.now.after(Duration::from_millis(self.random.within(50..=150)));
            self.schedule(at, Event::Trouble(Trouble::Drill));
        }
    }

    /// Takes steps until one has to wait.
    pub(crate) fn advance_drill(&mut self) {
        if self.drill.since == Instant(0) {
            if !self.is_ready_for_drill() && self.now < Instant(0).after(TIMEOUT) {
                return self.schedule(self.now.after(POLL), Event::Trouble(Trouble::Drill));
            }
            self.drill.since = self.now;
        }
        while let Some(step) = self.drill.steps.last().copied() {
            if let Step::Repeat(times, steps) = step {
                self.drill.steps.pop();
                (0..times).for_each(|_| self.drill.steps.extend(steps.iter().rev()));
                continue;
            }
            let waits = self.take(step);
            let is_late = waits.is_some() && self.now.since(self.drill.since) > TIMEOUT;
            if waits.is_none() || is_late {
                self.observe(What::Step { step: format!("{step:?}"), taken: !is_late });
            }
            if is_late {
                break;
            }
            let Some(wait) = waits else {
                self.drill.steps.pop();
                self.drill.since = self.now;
                continue;
            };
            return self.schedule(self.now.after(wait), Event::Trouble(Trouble::Drill));
        }
        self.drill.is_complete = self.drill.steps.is_empty();
        self.end_drill();
    }

    /// Whether replica 0 is primary and every voter has executed a few ops.
    fn is_ready_for_drill(&self) -> bool {
        let mut voters = (0..usize::from(self.drawn.shape.replicas)).map(|place| self.view_of(place));
        self.primary() == Some(0) && voters.all(|view| view.is_some_and(|view| view.commit >= WARM_UP_OPS))
    }

    /// Ends all of the script's faults and heals the run.
    fn end_drill(&mut self) {
        self.join();
        self.drill.lost = &[];
        self.release_writes();
        self.users.left = self.users.left.min(AFTERWARDS);
        self.heal();
    }

    /// Takes a step. Returns the delay until it is polled again, or `None` if it is complete.
    fn take(&mut self, step: Step) -> Option<Duration> {
        match step {
            Step::Cut(links) => {
                let links: Vec<_> = links
                    .iter()
                    .map(|(from, to)| (self.resolve_place(*from), self.resolve_place(*to)))
                    .collect();
                self.cut_for_drill(links);
            }
            Step::Partition(these, those) => {
                let pairs = these.iter().flat_map(|one| those.iter().map(move |other| (*one, *other)));
                let pairs = pairs.map(|(one, other)| (self.resolve_place(one), self.resolve_place(other)));
                let links = pairs.flat_map(|(one, other)| [(one, other), (other, one)]).collect();
                self.cut_for_drill(links);
            }
            Step::Reconnect => self.join(),
            Step::DropFrames(commands) => self.drill.lost = commands,
            Step::Hold(zone, places) => self.drill.held.extend(places.iter().map(|place| (*place, zone))),
            Step::HoldFlush(zone, places) => {
                self.drill.unflushed.extend(places.iter().map(|place| (*place, zone)));
            }
            Step::Release => self.release_writes(),
            Step::FailReadsAfter(place, behind, how) => {
                self.fail_behind(place, self.drill.noted.op + behind, how);
            }
            Step::Crash(places) => places.iter().for_each(|place| self.crash(*place, false)),
            Step::PowerCut(place) => self.crash(place, true),
            Step::Start(places) => places.iter().for_each(|place| self.start_for_drill(*place)),
            Step::CrashForever(place) => {
                self.crash(place, false);
                self.drill.away.insert(place);
            }
            Step::Replace(place) => self.replace_disk(place),
            Step::Note(place) => {
                let Some(view) = self.view_of(place) else { return Some(POLL) };
                let members = self.newest_members().map_or(0, |members| members.number);
                self.drill.noted = Noted { op: view.op, view: view.view, members };
            }
            Step::LoseEntry(place, behind) => self.lose_entry(place, self.drill.noted.op + behind),
            Step::CorruptEntry(place, behind) => self.corrupt_entry(place, self.drill.noted.op + behind),
            Step::CorruptState(place) => self.corrupt_state(place),
            Step::Record(command, from, to) => {
                self.drill.replay = Some(Replay { command, from, to, recorded: None });
            }
            Step::ReplayRecorded => self.replay_recorded(),
            Step::Read(edge) => self.read_through_edge(self.resolve_place(edge)),
            Step::Change(to) => return self.change_members(to),
            Step::Propose(to) => return self.propose(to),
            Step::Lead(place) => return self.let_lead(place),
            // Later steps check the outcome.
            Step::Offer(place) => drop(self.hand_over(Some(place))),
            Step::SendMalformed => self.step_foreign_edge(),
            Step::InjectFaults(times) => return self.inject_brief_fault(times),
            Step::Repeat(..) => unreachable!("its steps are taken"),
            Step::Until(condition) => return (!self.is_met(condition)).then_some(POLL),
            Step::Wait(least, most) => {
                // Sampled at each poll, so the wait ends at a random time within the range.
                let passed = self.now.since(self.drill.since);
                let (least, most) = (Duration::from_millis(least), Duration::from_millis(most));
                let continues = passed < least || (passed < most && self.random.chance(KEEP_WAITING));
                return continues.then(|| (most / 16).max(POLL));
            }
        }
        None
    }

    fn resolve_place(&self, place: Place) -> Place {
        if place < EDGE { place } else { self.replicas() + place - EDGE }
    }

    fn cut_for_drill(&mut self, links: Vec<(Place, Place)>) {
        self.set_cut(&links, true);
        self.drill.links.extend(links);
    }

    fn join(&mut self) {
        let links = std::mem::take(&mut self.drill.links);
        self.set_cut(&links, false);
    }

    fn release_writes(&mut self) {
        self.drill.held.clear();
        self.drill.unflushed.clear();
    }

    fn start_for_drill(&mut self, place: Place) {
        if !self.processes[place].is_up() {
            self.start(place);
        }
    }

    fn is_met(&self, condition: Condition) -> bool {
        let Noted { op, view, .. } = self.drill.noted;
        let of = |place: Place| self.view_of(place);
        let is = |place: Place, is: &dyn Fn(tigerchat_core::vsr::replica::ReplicaInfo) -> bool| {
            of(place).is_some_and(is)
        };
        match condition {
            Condition::Head(place, behind) => is(place, &|now| now.op >= op + behind),
            Condition::Committed(behind) => {
                (0..self.replicas()).any(|place| is(place, &|now| now.commit >= op + behind))
            }
            Condition::Knows(place, behind) => is(place, &|now| now.commit_max >= op + behind),
            Condition::NewLeader => self.primary().is_some_and(|place| is(place, &|now| now.view > view)),
            Condition::Beyond(place) => is(place, &|now| now.view > view),
            Condition::NormalAt(place, behind) => {
                is(place, &|now| now.status == Status::Normal && now.op >= op + behind)
            }
            Condition::AtEnd(place) => {
                let interval = self.layout().interval();
                is(place, &|now| now.commit > 0 && now.commit % interval == 0 && now.op == now.commit)
            }
            Condition::Ahead(place, other) => {
                is(place, &|now| of(other).is_some_and(|other| now.checkpoint > other.checkpoint))
            }
            Condition::Transferring(place) => is(place, &|now| now.transferring),
            Condition::GridFull(place) => {
                self.replica(place).is_some_and(|it| it.machine().forest().is_full())
            }
            Condition::Members(place) => {
                self.replica(place).is_some_and(|one| one.members().number > self.drill.noted.members)
            }
        }
    }

    fn let_lead(&mut self, place: Place) -> Option<Duration> {
        if self.primary() == Some(place) {
            return None;
        }
        // Rejected until the transfer is possible.
        let _ = self.hand_over(Some(place));
        Some(AGAIN)
    }

    fn change_members(&mut self, to: To) -> Option<Duration> {
        let now = self.newest_members().map_or(0, |members| members.number);
        if self.now == self.drill.since {
            self.drill.noted.members = now;
        }
        if now > self.drill.noted.members {
            return None;
        }
        self.ask_primary(to);
        Some(AGAIN)
    }

    fn propose(&mut self, to: To) -> Option<Duration> {
        let is_changing =
            |place| self.replica(place).is_some_and(tigerchat_core::vsr::replica::Replica::is_changing);
        if self.primary().is_some_and(is_changing) {
            return None;
        }
        self.ask_primary(to);
        Some(POLL)
    }

    fn ask_primary(&mut self, to: To) {
        let change = match to {
            To::Standby(id) => Change::Standby { id: ReplicaId(id), address: Vec::new() },
            To::Promote(id) => Change::Promote { id: ReplicaId(id) },
            To::Remove(id) => Change::Remove { id: ReplicaId(id) },
            To::Replace(lost, id) => {
                Change::Replace { lost: ReplicaId(lost), id: ReplicaId(id), address: Vec::new() }
            }
        };
        if let (Some(primary), Some(members)) = (self.primary(), self.newest_members().cloned()) {
            self.ask_for(&change, &members, primary);
        }
    }

    fn replay_recorded(&mut self) {
        let Some(Replay { command, from, to, recorded: Some(bytes) }) = &self.drill.replay else { return };
        let (command, from, to, bytes) = (*command, *from, *to, bytes.clone());
        self.schedule(self.now, Event::Arrival { from, to, command, bytes, connection: None, number: 0 });
    }

    /// Replaces a replica's disk with a new one under the same id.
    fn replace_disk(&mut self, place: Place) {
        self.crash(place, true);
        self.lost.reformat(place);
        self.reformat_disk(place);
        self.observe(What::Replaced { replica: id_of(place) });
    }

    /// Injects one brief random fault.
    fn inject_brief_fault(&mut self, times: u32) -> Option<Duration> {
        if self.drill.faults_injected == times {
            return None;
        }
        self.drill.faults_injected += 1;
        self.join();
        let replicas = self.replicas();
        let (one, other) = (self.random.index(replicas), self.random.index(replicas));
        let soon = self.now.after(Duration::from_millis(self.random.within(2..=40)));
        match self.random.below(7) {
            5 => self.crash_and_restart_now(one, false),
            6 => self.crash_and_restart_now(one, true),
            0 => {
                let _ = self.hand_over(Some(one));
            }
            1 => self.cut_for_drill(self.links_between(&[one])),
            2 => self.network.slow_down(one, other, soon, 60),
            3 => self.cut_for_drill(vec![(one, other)]),
            _ => (0..replicas).for_each(|to| self.network.slow_down(one, to, soon, 60)),
        }
        Some(Duration::from_micros(self.random.within(300..=25_000)))
    }

    pub(crate) fn is_drilling(&self) -> bool {
        self.drawn.drill.is_some() && !self.healed
    }
}

/// The chance that a wait continues at each poll after its minimum.
const KEEP_WAITING: Ppm = 850_000;

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;

    use super::*;
    use crate::{Plan, Recipe};

    /// A script that times out tests nothing, so one run in eight must complete it. A low count in ten runs
    /// may be chance, so more are tried before the test fails.
    #[test]
    fn every_drill_completes_in_some_run() {
        for (number, story) in SCRIPTS.iter().enumerate() {
            let recipes = (0..).map(|seed| Recipe::of(&Plan::DRILLS, seed));
            let (mut worlds, mut complete) = (0, 0);
            for recipe in recipes.filter(|recipe| recipe.drawn().drill == Some(number)).take(50) {
                let mut observer = |_: &crate::observe::history::Observation| ControlFlow::Continue(());
                let report = crate::run_recipe(&recipe, &mut observer, None);
                worlds += 1;
                complete += u32::from(report.story.is_some_and(|(_, complete)| complete));
                if worlds >= 10 && complete * 8 >= worlds {
                    break;
                }
            }
            assert!(complete * 8 >= worlds, "{}: {complete} of {worlds} runs completed it", story.name);
        }
    }
}

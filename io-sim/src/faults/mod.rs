//! Fault configuration: which faults a seed enables, and how strongly.
//!
//! A [`Plan`] lists the kinds of fault that a swarm may use. Each seed samples its own subset and strengths.
//! This is swarm testing: many runs with a few frequent faults find more bugs than runs with a little of
//! everything.
//!
//! Invariant: every fault is a named knob with a range, and a disabled knob consumes no randomness.

pub(crate) mod applications;
mod clocks;
pub(crate) mod cluster;
pub(crate) mod large;
mod links;
mod long;
#[doc(hidden)]
pub mod mix;
mod plans;
pub mod recipe;
pub mod simulation;
mod stalls;

use std::ops::RangeInclusive;
use std::time::Duration;

pub use clocks::{ClockSteps, Clocks};
pub use links::{Bandwidth, FrameFaults, Latency, PartitionShape, Partitions, SlowLinks};
pub use stalls::Stalls;

use crate::drills;
use crate::nemesis::crash_points::{self, Aim};
use crate::nemesis::disk_rollback;
use crate::nemesis::edge_partition::{self, Apart};
use crate::nemesis::fault_atlas::Harm;
use crate::nemesis::rare_branches;
use crate::nemesis::staged::abandoned_view;
use crate::nemesis::staged::stale_ack;
use crate::operator::retention;
use crate::workload::erasures::Erasures;
use tigerchat_core::shard::quorum::Quorums;

use crate::nemesis::reformat;
use crate::operator::upgrade::Rolling;
use crate::world::random::{ALWAYS, Ppm, Random};

/// The chance that a seed enables each kind of fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    pub name: &'static str,
    /// Frames are dropped, duplicated, delayed, reordered, replayed or corrupted.
    pub frames: Ppm,
    pub partitions: Ppm,
    /// Limited bandwidth, slow links and connection resets.
    pub links: Ppm,
    pub crashes: Ppm,
    /// Targeted faults at points of the protocol ([`crash_points`]).
    pub aims: Ppm,
    /// Crashes that lose unflushed data.
    pub power: Ppm,
    /// Slow, full, stalled and failing disks.
    pub disks: Ppm,
    /// Bit flips, lost writes and misdirected writes.
    pub damage: Ppm,
    pub pauses: Ppm,
    /// An attacker without keys is on the network.
    pub outsider: Ppm,
    pub clocks: Ppm,
    /// Connections of users break.
    pub connections: Ppm,
    /// Primaries are isolated until their successor fails.
    pub depositions: Ppm,
    /// Operators transfer leadership.
    pub hand_overs: Ppm,
    /// A user sends invalid requests.
    pub hostile: Ppm,
    /// After healing, a minority stays broken.
    pub broken: Ppm,
    /// An operator changes the members.
    pub members: Ppm,
    /// Processes restart into another release.
    pub releases: Ppm,
    /// A lost disk is reformatted under its old replica id.
    pub reformats: Ppm,
    /// A disk is rolled back to a snapshot.
    pub older: Ppm,
    /// The run plays a drill and has no other faults.
    pub drills: Ppm,
    /// Runs are long and have tiny logs.
    pub long: bool,
}

impl Plan {
    /// Samples the configuration of a seed's run.
    #[must_use]
    pub fn draw(&self, seed: u64) -> Drawn {
        match drills::sample(self.drills, seed) {
            Some(story) => drills::set_up(Self::CALM.draw(seed), story),
            None if *self == Self::GLOBAL => crate::workload::relays::fit(self.sample_faults(seed), seed),
            None if Self::APPLICATIONS.contains(self) => applications::fit(self.sample_faults(seed)),
            None if *self == Self::VIEWS => {
                crate::workload::views::fit(self.sample_faults(seed).without_membership_conflicts())
            }
            None if *self == Self::LARGE_ROOM => large::fit_room(self.sample_faults(seed)),
            None if self.long => long::stretch(self.sample_faults(seed).without_membership_conflicts(), seed),
            None => self.sample_faults(seed).without_membership_conflicts(),
        }
    }

    fn sample_faults(&self, seed: u64) -> Drawn {
        let mut random = Random::new(seed, "plan", 0);
        let shape = Shape::sample(&mut random, seed);
        let frames = random.chance(self.frames).then(|| FrameFaults::sample(&mut random));
        let partitions = random.chance(self.partitions).then(|| Partitions::sample(&mut random));
        let bandwidth = random.chance(self.links / 2).then(|| Bandwidth::sample(&mut random));
        let slow_links = random.chance(self.links).then(|| SlowLinks::sample(&mut random));
        let resets = random.chance(self.links).then(|| ms(300..=3_000, &mut random));
        let power = random.chance(self.power);
        let crashes = random.chance(self.crashes).then(|| Crashes::sample(&mut random, power));
        let ambushes = random.chance(self.crashes / 2).then(|| ms(300..=1_500, &mut random));
        let aims = if random.chance(self.aims) { crash_points::draw(seed, &mut random) } else { Vec::new() };
        let depositions = random.chance(self.depositions).then(|| ms(300..=1_500, &mut random));
        let slow_disk = random.chance(self.disks).then(|| SlowDisk::sample(&mut random, shape.replicas));
        let damage = random.chance(self.damage).then(|| Damage::sample(&mut random, &shape));
        let disk_errors = random.chance(self.disks).then(|| DiskErrors::sample(&mut random));
        let full_disk = random.chance(self.disks / 2).then(|| FullDisk::sample(seed, &mut random));
        let pauses = random.chance(self.pauses).then(|| Pauses::sample(&mut random));
        let outsider = random.chance(self.outsider).then(|| ms(5..=100, &mut random));
        let clocks = random.chance(self.clocks).then(|| Clocks::sample(&mut random));
        let breaks = random.chance(self.connections).then(|| ms(400..=6000, &mut random));
        let hand_overs = random.chance(self.hand_overs).then(|| ms(100..=2_000, &mut random));
        let (hostile, broken) = (random.chance(self.hostile), random.chance(self.broken));
        let erasures = Erasures::sample(seed, &shape, damage.as_ref());
        Drawn {
            keeping: retention::sample(seed, &shape, erasures.as_ref()),
            hears_once: Random::new(seed, "again", 0).chance(REJECTS_REPLAYS),
            timing: Timing::sample(seed),
            members: random.chance(self.members).then(|| Changes::sample(&mut random)),
            erasures,
            latency: Latency::sample(&mut random),
            disk: DiskSpeed::sample(&mut random),
            work: Work::sample(&mut random, hostile, shape.spare_blocks > 0),
            faulty_for: ms(1_000..=3_000, &mut random),
            frames,
            partitions,
            apart: edge_partition::sample(self.partitions / 2, shape.replicas, seed),
            crashes,
            ambushes,
            aims,
            depositions,
            branches: rare_branches::sample(self.crashes, seed),
            echoes: stale_ack::sample(self.crashes, seed),
            heirs: abandoned_view::sample(self.crashes, &shape, seed),
            hand_overs,
            slow_disk,
            damage,
            disk_errors,
            full_disk,
            stalls: Stalls::sample(self.disks / 2, seed),
            pauses,
            outsider,
            clocks,
            bandwidth,
            slow_links,
            resets,
            turn: Duration::from_micros(*Random::new(seed, "turns", 0).pick(&TURNS)),
            own_lines: true,
            slow_readers: SLOW_READERS,
            half_open: HALF_OPEN,
            in_part: IN_PART,
            breaks,
            broken,
            rolling: Rolling::sample(self.releases, seed),
            reformat: reformat::sample(self.reformats, seed),
            older: disk_rollback::sample(self.older, seed),
            drill: None,
            shape,
        }
    }
}

/// The configuration of a run: everything that its seed decides in advance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Drawn {
    pub shape: Shape,
    pub latency: Latency,
    pub disk: DiskSpeed,
    pub work: Work,
    /// The longest duration of the fault phase. It ends earlier if the workload is done.
    pub faulty_for: Duration,
    pub frames: Option<FrameFaults>,
    pub partitions: Option<Partitions>,
    /// Single edges are cut off from the primary ([`edge_partition`]).
    pub apart: Option<Apart>,
    pub bandwidth: Option<Bandwidth>,
    pub slow_links: Option<SlowLinks>,
    /// Mean time between resets of some connection between two processes.
    pub resets: Option<Duration>,
    pub crashes: Option<Crashes>,
    /// Mean time between quorum crashes (`quorum_crash`).
    pub ambushes: Option<Duration>,
    pub aims: Vec<Aim>,
    /// Mean time between isolations of the primary (`stale_primary`).
    pub depositions: Option<Duration>,
    /// The number of faults that may be injected at rare branches ([`rare_branches`]).
    pub branches: u64,
    /// Mean time between stale acknowledgements (`stale_ack`).
    pub echoes: Option<Duration>,
    /// Mean time between abandoned views (`abandoned_view`).
    pub heirs: Option<Duration>,
    /// Mean time between leader transfers (`leader_transfer`).
    pub hand_overs: Option<Duration>,
    pub slow_disk: Option<SlowDisk>,
    pub damage: Option<Damage>,
    pub disk_errors: Option<DiskErrors>,
    pub full_disk: Option<FullDisk>,
    pub stalls: Option<Stalls>,
    pub pauses: Option<Pauses>,
    /// Mean time between frames that the outsider injects (`frame_injection`).
    pub outsider: Option<Duration>,
    pub clocks: Option<Clocks>,
    /// Inputs that reach a process within this time share a turn.
    pub turn: Duration,
    /// Each user's connection has its own latency and rate.
    pub own_lines: bool,
    /// The share of connections whose user reads slowly.
    pub slow_readers: Ppm,
    /// The share of broken connections that the edge notices late.
    pub half_open: Ppm,
    /// The share that break in the middle of a message to the user.
    pub in_part: Ppm,
    /// Mean time between breaks of a user's connection.
    pub breaks: Option<Duration>,
    /// A minority stays broken after the healing.
    pub broken: bool,
    /// An operator changes the members.
    pub members: Option<Changes>,
    /// Processes restart into another release (`upgrade`).
    pub rolling: Option<Rolling>,
    /// Mean time until a lost disk is reformatted under its old replica id (`reformat`).
    pub reformat: Option<Duration>,
    /// Mean time until a disk is rolled back to a snapshot (`disk_rollback`).
    pub older: Option<Duration>,
    /// The drill that this run plays, as an index into [`drills::names`].
    pub drill: Option<usize>,
    /// Messages are erased (`erasures`).
    pub erasures: Option<Erasures>,
    /// Mean time between steps of the retention operator (`retention`).
    pub keeping: Option<Duration>,
    /// Replicas and edges drop replayed frames, as in production. Otherwise the protocol itself must tolerate
    /// them.
    pub hears_once: bool,
    pub timing: Timing,
}

/// The timing of faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// Faults begin during bootstrap. Otherwise they wait until the shard has data to lose.
    pub troubled_birth: bool,
    /// Each fault waits briefly for progress since the last, so it hits a serving shard, not a recovering
    /// one.
    pub patient: bool,
    /// The most ops that such a fault waits for.
    pub progress: usize,
    /// Healing waits until the log has wrapped this many times.
    pub wraps: u32,
    /// After healing, one replica that the quorum does not need stays down until the others' logs have
    /// wrapped.
    pub latecomer: bool,
}

impl Timing {
    fn sample(seed: u64) -> Self {
        let chance = |of: &str, chance| Random::new(seed, of, 0).chance(chance);
        Self {
            troubled_birth: chance("birth", BOOTSTRAP_FAULTS),
            patient: chance("patience", PATIENT),
            progress: 12,
            wraps: 0,
            latecomer: chance("late", LATECOMER),
        }
    }
}

impl Drawn {
    /// Disables faults that conflict with membership changes. The victim limit assumes the initial members,
    /// so runs with disk faults never have fewer voters and never lose an entire disk. No minority stays
    /// broken, because the final members are not known in advance.
    fn without_membership_conflicts(mut self) -> Self {
        let has_disk_faults = self.damage.is_some() || self.disk_errors.is_some() || self.full_disk.is_some();
        if let Some(changes) = &mut self.members {
            self.broken = false;
            if has_disk_faults {
                (changes.lost_disk, changes.least_voters) = (0, self.shape.replicas);
            }
        }
        self
    }

    /// The number of replicas, including spares that are not members yet.
    #[must_use]
    pub fn replicas(&self) -> usize {
        let spares = self.members.as_ref().map_or(0, |members| members.spares);
        usize::from(self.shape.replicas) + usize::from(spares)
    }
}

/// Membership changes that an operator requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Changes {
    /// Mean time between requests.
    pub every: Duration,
    /// Replicas that are formatted to join later.
    pub spares: u8,
    /// The share of requests that follow the loss of a disk.
    pub lost_disk: Ppm,
    /// No voter is removed if only this many remain.
    pub least_voters: u8,
}

impl Changes {
    fn sample(random: &mut Random) -> Self {
        Self {
            every: ms(40..=600, random),
            spares: u8::try_from(random.within(1..=5)).expect("at most 5"),
            lost_disk: ppm_up_to(500_000, random),
            least_voters: 3,
        }
    }
}

impl Drawn {
    /// Whether the run crashes processes, and so also restarts them. Otherwise a script does both.
    #[must_use]
    pub fn somebody_falls(&self) -> bool {
        // A process that exits after a stall or a failed flush otherwise stays down until healing, which a
        // log that must wrap cannot wait for.
        self.crashes.is_some() || !self.aims.is_empty() || self.depositions.is_some() || self.timing.wraps > 0
    }
}

/// The longest delay from a process's first input to its turn, in microseconds, from an idle to a busy
/// process.
const TURNS: [u64; 4] = [30, 200, 400, 800];

const SLOW_READERS: Ppm = 200_000;
const HALF_OPEN: Ppm = 300_000;
const IN_PART: Ppm = 500_000;

const REJECTS_REPLAYS: Ppm = 500_000;
const LATECOMER: Ppm = 650_000;
const PATIENT: Ppm = 600_000;
const BOOTSTRAP_FAULTS: Ppm = 200_000;

/// The share of runs with encrypted disks.
const SEALED: Ppm = 300_000;
/// The share of runs with the older format, which has no separate table of room names.
const OLDER_TABLES: Ppm = 50_000;
/// The share of runs in which messages expire by age.
const AGED: Ppm = 300_000;
/// The share of runs with one session too few, among those with several edges.
const EDGE_TOO_MANY: Ppm = 100_000;

/// The size and settings of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shape {
    pub replicas: u8,
    /// The number of copies that commit an entry.
    pub replication_quorum: u8,
    pub edges: u8,
    pub pipeline: u8,
    pub window: u8,
    pub wal_slots: u32,
    pub slot_sectors: u32,
    pub session_lease: Duration,
    /// The ping interval of replicas.
    pub ping: Duration,
    /// How long a primary tolerates a lack of progress, and (`unfit`) an unfit disk, before it abdicates.
    pub no_progress: Duration,
    pub unfit: Duration,
    /// The time in which an entire disk is scrubbed.
    pub scrub_cycle: Duration,
    /// The capacity of the session table: at least one per edge, except for one too few in some runs.
    pub sessions: u16,
    /// Sectors per grid block.
    pub block_sectors: u32,
    /// The grid's blocks beyond an empty shard's needs. Zero means more than any run fills.
    pub spare_blocks: u32,
    /// Messages that retention keeps per room. Zero means all.
    pub room_messages: u32,
    /// The maximum age of messages in seconds. Zero means unlimited.
    pub room_age_s: u32,
    /// The number of idempotency keys that the shard remembers.
    pub keys: u32,
    /// The number of LSM runs of history that one compaction merges.
    pub fan_out: u32,
    /// Room names have their own table. In the older format they are stored in the rooms' rows.
    pub names: bool,
    /// Disks are encrypted, each with its own file key.
    pub sealed: bool,
    /// File keys are rotated while replicas are down (`key_rotation`).
    pub rotates: bool,
}

impl Shape {
    /// # Panics
    /// If the replication quorum is not safe for this number of replicas.
    #[must_use]
    pub fn quorums(&self) -> Quorums {
        Quorums::of(self.replicas, self.replication_quorum).expect("only safe quorums are drawn")
    }

    fn sample(random: &mut Random, seed: u64) -> Self {
        let pipeline = random.within(1..=8);
        let wal_most = *random.pick(&[16, 16, 32, 64]);
        let replicas = *random.pick(&[1, 2, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 4, 4, 5, 5, 5, 6, 7]);
        let majority = replicas / 2 + 1;
        // At least two copies, if there are two replicas. Most runs use the majority instead.
        let flexible = random.within(u64::from(replicas.min(2))..=replicas.into());
        let flexible = u8::try_from(flexible).expect("at most 7");
        let slot_sectors = u32::try_from(random.within(2..=4)).expect("at most 4");
        let edges = u8::try_from(random.within(1..=3)).expect("at most 3");
        let shape = Self {
            replicas,
            replication_quorum: if random.chance(200_000) { flexible } else { majority },
            edges,
            pipeline: u8::try_from(pipeline).expect("at most 8"),
            window: u8::try_from(random.within(2..=8)).expect("at most 8"),
            // Small, so that the log wraps often (H33).
            wal_slots: 2 * u32::try_from(random.within(pipeline.max(8)..=wal_most / 2)).expect("at most 64"),
            slot_sectors,
            session_lease: ms(500..=1_200, random),
            scrub_cycle: Duration::from_secs(*random.pick(&[5, 15, 15, 40, 40, 120, 120, 120])),
            ping: Duration::from_millis(*random.pick(&[150, 300, 450])),
            no_progress: ms(150..=750, random),
            unfit: ms(150..=1_000, random),
            // In over a third of the runs, the table is full once all edges have registered.
            sessions: match random.below(3) {
                0 => edges.into(),
                _ => u16::try_from(random.within(edges.into()..=8)).expect("at most 8"),
            },
            block_sectors: *random.pick(&[1, 1, 2]),
            spare_blocks: 0,
            room_messages: *random.pick(&[20, 50, 100, 0]),
            room_age_s: sample_age(seed),
            keys: *random.pick(&[100, 1_024, 1_024, 1_024]),
            fan_out: *Random::new(seed, "merging", 0).pick(&[2, 2, 2, 3, 5, 24]),
            names: !Random::new(seed, "older tables", 0).chance(OLDER_TABLES),
            sealed: Random::new(seed, "sealed", 0).chance(SEALED),
            rotates: true,
        };
        if edges > 1 && Random::new(seed, "an edge too many", 0).chance(EDGE_TOO_MANY) {
            return Self { sessions: u16::from(edges) - 1, ..shape };
        }
        match retention::sample_spare(seed, shape.sessions, edges) {
            0 => shape,
            // Only the operator lets messages expire.
            spare_blocks => Self { spare_blocks, room_messages: 0, room_age_s: 0, ..shape },
        }
    }
}

fn sample_age(seed: u64) -> u32 {
    let mut random = Random::new(seed, "ages", 0);
    if random.chance(AGED) { *random.pick(&[1, 2, 4]) } else { 0 }
}

/// Process crashes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Crashes {
    /// Mean time between crashes.
    pub every: Duration,
    /// The share that are power cuts, which only part of the unflushed data survives.
    pub power: Ppm,
    /// The share that hit all replicas at once (H22).
    pub all: Ppm,
    /// The share that hit an edge.
    pub edges: Ppm,
    /// The share that target the primary.
    pub at_primary: Ppm,
    /// The share that happen between two effects of a turn.
    pub mid_turn: Ppm,
    /// The share that happen right after a chosen command is sent.
    pub aimed: Ppm,
    /// The share that restart before any peer times out.
    pub at_once: Ppm,
    /// The downtime of the others.
    pub down: RangeInclusive<Duration>,
    /// The share of partitions whose end crashes the primary.
    pub at_mend: Ppm,
    /// The share of starts that crash during startup.
    pub at_start: Ppm,
}

impl Crashes {
    fn sample(random: &mut Random, power: bool) -> Self {
        let mut ppm = |highest: u64| u32::try_from(random.within(0..=highest)).expect("a million at most");
        let power = if power { ppm(ALWAYS.into()) } else { 0 };
        let (all, edges, at_primary) = (ppm(250_000), ppm(400_000), ppm(ALWAYS.into()));
        let (mid_turn, aimed, at_once) = (ppm(ALWAYS.into()), ppm(700_000), ppm(600_000));
        let least = ms(2..=80, random);
        Self {
            every: ms(150..=1_000, random),
            power,
            all,
            edges,
            at_primary,
            mid_turn,
            aimed,
            at_once,
            down: least..=least + mostly_short(20..=300, 2_000, random),
            at_mend: 300_000,
            at_start: 150_000,
        }
    }
}

/// Disk latencies without faults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskSpeed {
    pub read: RangeInclusive<Duration>,
    pub write: RangeInclusive<Duration>,
    pub flush: RangeInclusive<Duration>,
}

impl DiskSpeed {
    fn sample(random: &mut Random) -> Self {
        let slow = random.chance(LONG);
        let (flush, more) = if slow { (500..=3_000, 4_000) } else { (30..=600, 600) };
        let flush = us(flush, random);
        Self {
            read: Duration::from_micros(10)..=Duration::from_micros(200),
            write: Duration::from_micros(5)..=Duration::from_micros(100),
            flush: flush..=flush + us(10..=more, random),
        }
    }
}

/// One disk that is intermittently much slower than the others (H19).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlowDisk {
    pub replica: u8,
    pub factor: u32,
    /// The mean length of its alternating slow and normal periods.
    pub spell: Duration,
}

impl SlowDisk {
    fn sample(random: &mut Random, replicas: u8) -> Self {
        Self {
            replica: u8::try_from(random.below(replicas.into())).expect("below a u8"),
            factor: u32::try_from(random.within(3..=200)).expect("small"),
            spell: ms(300..=2_000, random),
        }
    }
}

/// Disk corruption, within the limits of the [fault atlas](crate::nemesis::fault_atlas).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// Mean time between corruptions.
    pub every: Duration,
    /// Replicas whose logs and checkpoints may be damaged.
    pub victims: Vec<u8>,
    /// The chance that a victim's disk is corrupted when its process crashes.
    pub at_crash: Ppm,
    pub kinds: Vec<Harm>,
}

impl Damage {
    fn sample(random: &mut Random, shape: &Shape) -> Self {
        let most = Self::victims_max(&shape.quorums());
        let replicas = shape.replicas;
        let count = random.within(u64::from(most.min(1))..=most.into());
        let mut victims: Vec<u8> = (0..replicas).collect();
        while victims.len() as u64 > count {
            victims.remove(random.index(victims.len()));
        }
        let mut kinds: Vec<Harm> = Harm::ALL.into_iter().filter(|_| random.chance(500_000)).collect();
        kinds.push(*random.pick(&Harm::ALL));
        Self {
            every: ms(60..=500, random),
            victims,
            at_crash: ALWAYS / 2 + ppm_up_to(ALWAYS / 2, random),
            kinds,
        }
    }
}

/// The chances that disk operations fail. Reads fail only on the victims of [`Damage`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskErrors {
    pub read: Ppm,
    pub misdirected_read: Ppm,
    pub write: Ppm,
    pub flush: Ppm,
}

impl DiskErrors {
    fn sample(random: &mut Random) -> Self {
        Self {
            read: ppm_up_to(20_000, random),
            misdirected_read: ppm_up_to(10_000, random),
            write: ppm_up_to(30_000, random),
            flush: ppm_up_to(2_000, random),
        }
    }
}

/// A disk that is temporarily full.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FullDisk {
    /// Only growth is rejected. Allocated space, such as the preallocated log, remains writable.
    pub has_its_place: bool,
    /// The share that hit all replicas at once, as on shared storage, for long enough that users see errors.
    pub shared: Ppm,
    pub every: Duration,
    pub lasting: RangeInclusive<Duration>,
}

impl FullDisk {
    fn sample(seed: u64, random: &mut Random) -> Self {
        let least = ms(20..=100, random);
        Self {
            has_its_place: Random::new(seed, "growth", 0).chance(500_000),
            shared: 200_000,
            every: ms(700..=3_000, random),
            lasting: least..=least + mostly_short(30..=300, 1_500, random),
        }
    }
}

fn ppm_up_to(highest: Ppm, random: &mut Random) -> Ppm {
    u32::try_from(random.within(0..=highest.into())).expect("a million at most")
}

/// Processes that freeze and later resume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pauses {
    pub every: Duration,
    pub lasting: RangeInclusive<Duration>,
}

impl Pauses {
    fn sample(random: &mut Random) -> Self {
        let least = ms(5..=80, random);
        Self {
            every: ms(300..=2_500, random),
            lasting: least..=least + mostly_short(10..=300, 1_200, random),
        }
    }
}

/// The share of messages that may be long: normally, and in runs that must fill the grid.
const LONG_BODIES: [Ppm; 2] = [80_000, 700_000];

/// The workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Work {
    pub users: u8,
    pub rooms: u8,
    /// Calls of all users together.
    pub operations: u32,
    /// A user's mean think time.
    pub think: Duration,
    /// Calls that a user begins at once. They share requests and log entries.
    pub burst: u8,
    /// The share of messages that may be long.
    pub long: Ppm,
    /// The share of calls that resend an acknowledged publish with the same idempotency key.
    pub again: Ppm,
    /// Adds a user of the line protocol.
    pub line: bool,
    /// Adds a user that sends garbage.
    pub hostile: bool,
}

impl Work {
    fn sample(random: &mut Random, hostile: bool, grid_is_small: bool) -> Self {
        Self {
            users: u8::try_from(random.within(2..=6)).expect("at most 6"),
            rooms: u8::try_from(random.within(1..=3)).expect("at most 3"),
            operations: u32::try_from(random.within(502..=520)).expect("small"),
            think: ms(2..=25, random),
            burst: u8::try_from(random.within(4..=20)).expect("at most 20"),
            long: LONG_BODIES[usize::from(grid_is_small)],
            again: u32::try_from(random.within(0..=70_000)).expect("below a million"),
            line: random.chance(400_000),
            hostile,
        }
    }
}

fn ms(range: RangeInclusive<u64>, random: &mut Random) -> Duration {
    Duration::from_millis(random.within(range))
}

/// A duration from `range`, in milliseconds. In one seed in four, the range extends to `most`.
fn mostly_short(range: RangeInclusive<u64>, most: u64, random: &mut Random) -> Duration {
    let range = if random.chance(LONG) { *range.start()..=most } else { range };
    ms(range, random)
}

/// The share of seeds in which a usually short duration may be long.
const LONG: Ppm = 250_000;

fn us(range: RangeInclusive<u64>, random: &mut Random) -> Duration {
    Duration::from_micros(random.within(range))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_determines_its_configuration_and_seeds_differ() {
        assert_eq!(Plan::SWARM.draw(7), Plan::SWARM.draw(7));
        assert_ne!(Plan::SWARM.draw(7), Plan::SWARM.draw(8));
    }

    #[test]
    fn every_knob_is_on_for_some_seeds_and_off_for_others() {
        let drawn: Vec<Drawn> = (0..200).map(|seed| Plan::SWARM.draw(seed)).collect();
        let knobs: [fn(&Drawn) -> bool; 24] = [
            |drawn| drawn.frames.is_some(),
            |drawn| drawn.partitions.is_some(),
            |drawn| drawn.crashes.is_some(),
            |drawn| !drawn.aims.is_empty(),
            |drawn| drawn.depositions.is_some(),
            |drawn| drawn.slow_disk.is_some(),
            |drawn| drawn.pauses.is_some(),
            |drawn| drawn.damage.is_some(),
            |drawn| drawn.disk_errors.is_some(),
            |drawn| drawn.full_disk.is_some(),
            |drawn| drawn.stalls.is_some(),
            |drawn| drawn.outsider.is_some(),
            |drawn| drawn.clocks.is_some(),
            |drawn| drawn.bandwidth.is_some(),
            |drawn| drawn.slow_links.is_some(),
            |drawn| drawn.resets.is_some(),
            |drawn| drawn.breaks.is_some(),
            |drawn| drawn.hand_overs.is_some(),
            |drawn| drawn.rolling.is_some(),
            |drawn| drawn.work.hostile,
            |drawn| drawn.hears_once,
            |drawn| drawn.timing.troubled_birth,
            |drawn| drawn.timing.patient,
            |drawn| drawn.timing.latecomer,
        ];
        for (number, knob) in knobs.iter().enumerate() {
            let on = drawn.iter().filter(|drawn| knob(drawn)).count();
            assert!((20..200).contains(&on), "knob {number} is on in {on} of 200 seeds");
        }
    }

    #[test]
    fn plans_are_found_by_their_names() {
        assert!(Plan::ALL.iter().all(|plan| Plan::named(plan.name).as_ref() == Some(plan)));
        assert_eq!(Plan::named("none"), None);
    }
}

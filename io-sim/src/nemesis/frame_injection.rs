//! The outsider: an attacker on the network that holds no key, records frames and injects altered ones.
//!
//! Invariant: an injected frame causes no effects and no state change in its receiver. The tricks here are
//! those that replicas and edges reject without signatures. In runs with signed links, the outsider attacks
//! the links instead (`link_attacks`).
//!
//! In runs with replay windows, as in production, it also replays a genuine frame to its original receiver.
//! It repeats the same frame until it picks another or the fault phase ends.

use std::collections::VecDeque;

use tigerchat_core::checksum;
use tigerchat_core::io::DiskOp;
use tigerchat_core::store::layout::Layout;
use tigerchat_core::vsr::replica::Status;
use tigerchat_core::wire::frame::{Command, FRAME_HEADER, FrameHeader};
use zerocopy::FromBytes;
use zerocopy::little_endian::{U32, U64, U128};

use crate::nemesis::Trouble;
use crate::nemesis::link_attacks::{Attack, Attacker};
use crate::world::World;
use crate::world::links::SignedFrame;
use crate::world::network::Place;
use crate::world::process::{Act, Bytes, Inbound, Role};
use crate::world::random::{Ppm, Random};

/// What the outsider does with a recorded frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Tampering {
    /// Sends it to a different process.
    OtherReceiver,
    /// Sends it back to its sender.
    Reflection,
    OtherCluster,
    OtherShard,
    /// Claims a sender that is not a member.
    UnknownMember,
    /// Claims the receiver as its sender.
    OwnName,
    FlippedBit,
    CutShort,
    /// Replays it unchanged.
    Again,
}

/// All tricks but the replay, which is handled separately.
const TAMPERINGS: [Tampering; 8] = [
    Tampering::OtherReceiver,
    Tampering::Reflection,
    Tampering::OtherCluster,
    Tampering::OtherShard,
    Tampering::UnknownMember,
    Tampering::OwnName,
    Tampering::FlippedBit,
    Tampering::CutShort,
];

/// A frame recorded in transit.
#[derive(Clone, Debug)]
pub(crate) struct RecordedFrame {
    from: Place,
    to: Place,
    bytes: Bytes,
}

/// The frame being replayed, and the life in which its receiver last received it.
#[derive(Clone, Debug)]
struct Replay {
    frame: RecordedFrame,
    recorded_in: Option<Life>,
}

/// A mirror ignores most frames, and records them separately. So a frame counts once more after the mirror has become a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Life {
    of_process: u64,
    is_mirror: bool,
}

/// The chance of a replay instead of a forgery, and the chance of switching to another frame.
const AGAIN: Ppm = 500_000;
const ANOTHER: Ppm = 100_000;
/// The number of recorded frames kept.
const REMEMBERED: usize = 64;
/// What the header's digest covers.
const COVERED: std::ops::Range<usize> = 32..192;

/// The outsider's recordings and results.
#[derive(Debug, Default)]
pub(crate) struct Outsider {
    recorded: VecDeque<RecordedFrame>,
    replay: Option<Replay>,
    /// Present in runs with signed links.
    pub(super) attacker: Option<Attacker>,
    injections: u64,
    /// The first forged frame that had an effect, or the first wrong verdict of a signed link.
    violation: Option<String>,
}

impl Outsider {
    pub(crate) fn injections(&self) -> u64 {
        self.injections
    }

    pub(super) fn count_injection(&mut self) {
        self.injections += 1;
    }

    /// Records a violation. Only the first one of a run is kept.
    pub(crate) fn report(&mut self, violation: String) {
        self.violation.get_or_insert(violation);
    }

    pub(crate) fn take_violation(&mut self) -> Option<String> {
        self.violation.take()
    }

    pub(crate) fn attack_links(&mut self, seed: u64) {
        self.attacker = Some(Attacker::new(seed));
    }

    pub(crate) fn record(&mut self, command: Command, sent: &SignedFrame) {
        if let Some(attacker) = &mut self.attacker {
            attacker.record(command, sent);
        }
    }

    pub(crate) fn record_frame(&mut self, from: Place, to: Place, bytes: &Bytes) {
        if self.recorded.len() == REMEMBERED {
            self.recorded.pop_front();
        }
        self.recorded.push_back(RecordedFrame { from, to, bytes: bytes.clone() });
    }
}

impl World<'_> {
    /// Injects a frame into an idle process.
    pub(crate) fn run_outsider(&mut self) {
        let Some(every) = self.drawn.outsider else { return };
        self.schedule_fault(every, Trouble::Intrusion);
        if let Some(mut attacker) = self.outsider.attacker.take() {
            Attack::ALL.iter().for_each(|attack| self.attack_link(*attack, &mut attacker));
            self.outsider.attacker = Some(attacker);
            return;
        }
        if self.outsider.recorded.is_empty() {
            return;
        }
        if self.drawn.hears_once && self.random.chance(AGAIN) {
            return self.replay_frame();
        }
        let recorded = self.some_frame();
        let tampering = *self.random.pick(&TAMPERINGS);
        let place = match tampering {
            Tampering::OtherReceiver => {
                (recorded.to + 1 + self.random.index(self.processes.len() - 1)) % self.processes.len()
            }
            Tampering::Reflection => recorded.from,
            _ => recorded.to,
        };
        // Only a signature tells an edge with several shards that a frame was for another of them.
        if tampering == Tampering::OtherShard && place < self.cluster.machines.len() {
            return;
        }
        let Some(bytes) = forged(tampering, &recorded.bytes, &self.processes[place].role, &mut self.random)
        else {
            return;
        };
        if self.drain_until_idle(place) {
            self.inject_frame(place, tampering, bytes);
        }
    }

    fn some_frame(&mut self) -> RecordedFrame {
        self.outsider.recorded[self.random.index(self.outsider.recorded.len())].clone()
    }

    /// Replays a frame. The first delivery in each life of the receiver is not checked: the original may have
    /// been lost, or received by an earlier process.
    fn replay_frame(&mut self) {
        let replay = self.outsider.replay.take().filter(|_| !self.random.chance(ANOTHER));
        let replay = replay.unwrap_or_else(|| Replay { frame: self.some_frame(), recorded_in: None });
        let Replay { frame: RecordedFrame { from, to, bytes }, mut recorded_in } = replay.clone();
        // A recovering replica ignores frames.
        let listens = self.view_of(to).is_none_or(|view| view.status != Status::Recovering);
        if self.drain_until_idle(to) && listens {
            let life = Some(Life { of_process: self.processes[to].life, is_mirror: self.is_copying(to) });
            if recorded_in == life {
                self.inject_frame(to, Tampering::Again, bytes);
            } else {
                self.inform(to, Inbound::Frame { from, bytes });
                recorded_in = life;
            }
        }
        self.outsider.replay = Some(Replay { recorded_in, ..replay });
    }

    /// Runs turns until the process has no work of its own. Checkpoint work continues in every turn, and
    /// resources that one turn releases may let the next begin something.
    fn drain_until_idle(&mut self, place: Place) -> bool {
        let mut idle_turns = 0;
        while idle_turns < IDLE_TURNS {
            let acted = self.turn_now(place);
            idle_turns = if acted && self.is_idle(place) { 0 } else { idle_turns + 1 };
        }
        self.is_idle(place)
    }

    fn is_idle(&self, place: Place) -> bool {
        let process = &self.processes[place];
        let waits = process.deadline().is_none_or(|deadline| deadline > self.now);
        process.is_up() && process.paused_until <= self.now && process.inbox.is_empty() && waits
    }

    fn inject_frame(&mut self, place: Place, tampering: Tampering, bytes: Bytes) {
        // A replay must not postpone a deadline either, or a dead primary would never be detected.
        let state = |world: &Self| {
            (
                world.view_of(place),
                world.processes[place].deadline().filter(|_| tampering == Tampering::Again),
            )
        };
        let before = state(self);
        let command = FrameHeader::ref_from_prefix(&bytes).map(|(header, _)| header.command);
        let of_blocks = [Command::RequestBlocks, Command::Block, Command::Query].map(|command| command as u8);
        let of_blocks = command.is_ok_and(|command| of_blocks.contains(&command));
        self.processes[place].inbox.push(Inbound::Frame { from: place, bytes });
        let acts = self.processes[place].turn(self.now);
        self.processes[place].refused.clear();
        // Checkpoint work and grid reads may continue in any turn, but must not be caused by the forged
        // frame.
        let layout = self.layout();
        let is_own = |act: &Act| !of_blocks && matches!(act, Act::Submit(op) if is_of_the_grid(&layout, op));
        let wants = acts.iter().any(|act| !is_harmless(tampering, act) && !is_own(act));
        let continues = acts.iter().any(is_own);
        let after = state(self);
        if wants || (before != after && !(continues && before.0 == after.0)) {
            let what = format!(
                "{tampering:?} at process {place}: effects {acts:?}, state {before:?} became {after:?}"
            );
            self.outsider.report(what);
        }
        if continues {
            self.after_turn(place, acts);
        } else {
            self.processes[place].recycle(acts);
        }
        self.outsider.count_injection();
    }
}

fn is_of_the_grid(layout: &Layout, op: &DiskOp) -> bool {
    match op {
        DiskOp::Read { offset, .. } | DiskOp::Write { offset, .. } | DiskOp::Discard { offset, .. } => {
            *offset >= layout.hot_size()
        }
        DiskOp::Sync { .. } => true,
    }
}

/// Whether a reply is allowed, at one frame per injected frame. An unknown sender with a different config
/// number may belong to another configuration, so members are exchanged (H57). A replayed ping may come from
/// an older process, which needs the pong for its rollback check (H23).
fn is_harmless(tampering: Tampering, act: &Act) -> bool {
    let Act::Send { command, .. } = act else { return matches!(act, Act::Flush) };
    match tampering {
        Tampering::UnknownMember => *command == Command::Members,
        Tampering::Again => matches!(command, Command::Members | Command::Pong),
        _ => false,
    }
}

/// The frame as the outsider sends it, or `None` if the trick does not apply.
fn forged(tampering: Tampering, frame: &Bytes, role: &Role, random: &mut Random) -> Option<Bytes> {
    let mut bytes = frame.to_vec();
    let header = FrameHeader::mut_from_prefix(&mut bytes).ok()?.0;
    match (tampering, role) {
        // A genuine member list is valid from any sender.
        (Tampering::UnknownMember, _) if header.command() == Command::Members => return None,
        (Tampering::OtherReceiver | Tampering::Reflection | Tampering::Again, _) => {
            return Some(frame.clone());
        }
        (Tampering::FlippedBit, _) => {
            // Skip the reserved bytes, which the digest does not cover, and entries, which have their own
            // digest and would be requested again.
            let end = if header.command().carries_entry() { FRAME_HEADER } else { frame.len() };
            let covered = (0..COVERED.end).chain(FRAME_HEADER..end);
            let at = covered.clone().nth(random.index(covered.count()))?;
            bytes[at] ^= 1 << random.below(8);
            return Some(bytes.into());
        }
        (Tampering::CutShort, _) => return Some(bytes[..random.index(bytes.len())].into()),
        (Tampering::OtherCluster, _) => {
            header.cluster = U128::new(header.cluster.get() ^ 1 << random.below(128));
        }
        (Tampering::OtherShard, _) => header.shard = U32::new(header.shard.get() ^ 1 << random.below(32)),
        (Tampering::UnknownMember, Role::Replica(_)) => {
            (header.sender_kind, header.sender) = (REPLICA, U64::new(random.within(8..=u64::from(u16::MAX))));
        }
        (Tampering::OwnName, Role::Replica(id)) => {
            (header.sender_kind, header.sender) = (REPLICA, U64::new(id.0.into()));
        }
        (Tampering::UnknownMember | Tampering::OwnName, Role::Edge(_)) => return None,
    }
    let digest = checksum::of([&bytes[COVERED]]);
    bytes[..digest.len()].copy_from_slice(&digest);
    Some(bytes.into())
}

/// Consecutive idle turns required before a frame is injected. Checkpoint work pauses for a turn or two.
const IDLE_TURNS: u32 = 4;

/// The address kind of a replica.
const REPLICA: u8 = 1;

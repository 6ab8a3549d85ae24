//! The IO of the main loop: clocks, links, disks and the way to the edge.

use std::time::{Duration, Instant as StdInstant};

use tigerchat_core::clock::ClockState;
use tigerchat_core::io::{Clients, Clock, DiskOp, Fatal, FileId, Io, Network, Storage};
use tigerchat_core::link::Upkeep;
use tigerchat_core::shard::membership::Members;
use tigerchat_core::types::{Address, Instant, Now, ShardId};
use tigerchat_core::wire::frame::Frame;
use tigerchat_runtime::net::peers::Peers;

use super::front::host::Host;
use super::hosting::seats::{LoopIo, Seats};

/// How often a loop reports its metrics, and its longest sleep.
pub(crate) const REPORT_EVERY: Duration = Duration::from_millis(500);
/// A little less, because an idle loop wakes only about that often.
pub(crate) const REPORT_AFTER: Duration = Duration::from_millis(450);

/// Everything that is not the node.
#[derive(Debug)]
pub(crate) struct Outside {
    pub started: StdInstant,
    pub now: Now,
    pub clock: ClockState,
    pub seats: Seats,
    pub peers: Peers,
    pub front: Option<Host>,
}

impl Clock for Outside {
    fn now(&self) -> Now {
        self.now
    }

    fn clock_state(&self) -> Option<ClockState> {
        Some(self.clock)
    }
}

impl Network for Outside {
    fn send(&mut self, from: Address, to: Address, frame: Frame) {
        self.peers.send(from, to, frame);
    }

    fn is_in_process(&self, address: Address) -> bool {
        self.peers.has_receiver(address)
    }
}

impl Storage for Outside {
    fn submit(&mut self, file: FileId, op: DiskOp) {
        self.seats.submit(file, op);
    }

    fn start_early(&mut self) {
        self.turn_ended();
    }

    fn turn_ended(&mut self) {
        // Peers first: a backup's write ends later than ours.
        self.peers.flush();
        self.seats.turn_ended();
    }
}

impl Io for Outside {
    fn clients(&mut self) -> &mut dyn Clients {
        unreachable!("the edge has a node of its own")
    }

    fn members_changed(&mut self, shard: ShardId, members: &Members) {
        self.peers.members_changed(shard, members);
    }

    fn stop(&mut self, file: FileId, why: Fatal) {
        self.seats.stopped.push((file, Some(why)));
    }
}

impl LoopIo for Outside {
    fn seats(&mut self) -> &mut Seats {
        &mut self.seats
    }
}

/// The origin of monotonic time: the last multiple of [`Upkeep::CYCLE`] on the system clock.
///
/// Nodes whose clocks agree then send their routine frames at the same time, and each answers all peers with one signature.
pub(crate) fn aligned_origin() -> StdInstant {
    let phase = tigerchat_runtime::clock::system_time().as_nanos() % Upkeep::CYCLE.as_nanos();
    let now = StdInstant::now();
    now.checked_sub(Duration::from_nanos(phase as u64)).unwrap_or(now)
}

/// Monotonic time, which counts from [`aligned_origin`].
pub(crate) fn monotonic(started: StdInstant) -> Instant {
    Instant(0).after(started.elapsed())
}

/// Reads both clocks, with what is known about the node's time.
pub(crate) fn read_time(started: StdInstant) -> (Now, ClockState) {
    let (wall, state) = tigerchat_runtime::clock::read();
    (Now { mono: monotonic(started), wall }, state)
}

pub(crate) fn read_clocks(started: StdInstant) -> Now {
    read_time(started).0
}

//! The short delay that lets all routine frames of a node share one signature, and one write to each peer.
//!
//! Invariant: a frame that is not routine never waits, and takes all waiting frames with it. So each link keeps its order.

use core::time::Duration;

use crate::shard::map::NODES;
use crate::types::Instant;
use crate::wire::flags::{follow, ping, ping_client, pong_client};
use crate::wire::frame::{Command, FrameHeader, NOT_A_TIME_PROBE};

/// Long enough for each loop of a node to take a turn, and far below any timeout.
const DELAY: Duration = Duration::from_millis(2);

/// Decides when a node signs and writes the frames that wait for its links.
#[derive(Debug, Default)]
pub struct Upkeep {
    queued: Queued,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Queued {
    #[default]
    Nothing,
    /// Only routine frames, whose delay begins at the next flush.
    Routine,
    RoutineUntil(Instant),
    Urgent,
}

impl Upkeep {
    /// The longest period of routine frames. With default timeouts, it is a multiple of all others.
    pub const CYCLE: Duration = Duration::from_secs(2);

    /// Whether no commit, read or failover waits for this frame.
    #[must_use]
    pub fn is_routine(header: &FrameHeader) -> bool {
        let flags = header.flags.get();
        match header.command() {
            // An idle backup's pong may also confirm a linearizable read.
            Command::Ping | Command::Pong => {
                flags & ping::MAY_IDLE != 0 && header.probe() & NOT_A_TIME_PROBE == 0
            }
            // These flags are the idle period.
            Command::Commit => flags != 0,
            Command::PingClient => flags & ping_client::ROUTINE != 0,
            Command::PongClient => flags & pong_client::ROUTINE != 0,
            Command::Follow => flags & follow::ROUTINE != 0,
            Command::Signal => header.shard.get() == NODES.0,
            _ => false,
        }
    }

    /// Notes a frame that has been queued for another node.
    pub fn on_queued(&mut self, header: &FrameHeader) {
        if !Self::is_routine(header) {
            self.queued = Queued::Urgent;
        } else if self.queued == Queued::Nothing {
            self.queued = Queued::Routine;
        }
    }

    /// Returns whether the caller must now send all queued frames. Otherwise it calls again by [`Self::deadline`].
    pub fn try_flush(&mut self, now: Instant) -> bool {
        self.queued = match self.queued {
            Queued::Routine => Queued::RoutineUntil(now.after(DELAY)),
            Queued::RoutineUntil(until) if now < until => Queued::RoutineUntil(until),
            _ => Queued::Nothing,
        };
        self.queued == Queued::Nothing
    }

    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        if let Queued::RoutineUntil(until) = self.queued { Some(until) } else { None }
    }
}

//! What a run came to: the part that is counted. What was seen is in [`crate::observe::history`].

use std::time::Duration;

use tigerchat_core::vsr::diagnostics::marks::Marks;
use tigerchat_core::wire::entry::Digest;
use tigerchat_core::wire::frame::Command;

use crate::disk::DiskCounts;
use crate::nemesis::crash_points::Struck;
use crate::nemesis::link_attacks::Attack;
use crate::observe::history::Final;
use crate::world::cipher::Rotated;

/// What may happen to a frame on its way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fate {
    Sent,
    Dropped,
    Duplicated,
    /// Far more than its link's usual latency.
    Delayed,
    /// Recorded, and delivered again much later.
    Replayed,
    /// A bit flipped.
    Corrupted,
    /// The end was lost.
    Truncated,
    /// Too much waited before a narrow link.
    Overflowed,
}

impl Fate {
    pub const ALL: [Self; 8] = [
        Self::Sent,
        Self::Dropped,
        Self::Duplicated,
        Self::Delayed,
        Self::Replayed,
        Self::Corrupted,
        Self::Truncated,
        Self::Overflowed,
    ];
}

/// How often each fate met each command, and how often the outsider tried each attack on a signed link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FrameCounts {
    fates: [[u64; Fate::ALL.len()]; Command::ALL.len()],
    attacks: [u64; Attack::ALL.len()],
}

impl Default for FrameCounts {
    fn default() -> Self {
        Self { fates: [[0; Fate::ALL.len()]; Command::ALL.len()], attacks: [0; Attack::ALL.len()] }
    }
}

impl FrameCounts {
    pub fn count(&mut self, command: Command, fate: Fate) {
        self.fates[command as usize - 1][fate as usize] += 1;
    }

    pub fn count_attack(&mut self, attack: Attack) {
        self.attacks[attack as usize] += 1;
    }

    #[must_use]
    pub fn attacks(&self, attack: Attack) -> u64 {
        self.attacks[attack as usize]
    }

    /// How often a fate met any frame.
    #[must_use]
    pub fn total(&self, fate: Fate) -> u64 {
        self.fates.iter().map(|of_one| of_one[fate as usize]).sum()
    }

    /// The counts of a command, in the order of [`Fate::ALL`].
    #[must_use]
    pub fn of(&self, command: Command) -> [u64; Fate::ALL.len()] {
        self.fates[command as usize - 1]
    }
}

/// What one run came to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RunReport {
    /// Calls of users that were answered.
    pub operations: u64,
    /// Processes that crashed, edges included.
    pub crashes: u64,
    /// Troubles that came by themselves: crashes, partitions, pauses, slow links and disks, ...
    pub troubles: u64,
    /// The hard story that it had, and whether that got to its end (`drills`).
    pub story: Option<(&'static str, bool)>,
    /// Views after the first in which some replica reached normal status.
    pub view_changes: u64,
    pub frames: FrameCounts,
    /// Processes struck where they were aimed at.
    pub struck: Struck,
    /// The rare branches that some replica reached, also in a life that ended.
    pub marks: Marks,
    pub disks: DiskCounts,
    /// Changes of keys of sealed disks.
    pub rotated: Rotated,
    /// Frames that an outsider said, and what they changed: an error.
    pub intrusions: u64,
    pub harm: Option<String>,
    /// Frames that a receiver had no buffer for.
    pub starved: u64,
    pub virtual_time: Duration,
    /// Everything that happened in the world.
    pub events: u64,
    /// A digest over all events in their order: equal for equal plans and seeds, on every machine.
    pub digest: Digest,
    /// A buffer that did not come home, in one sentence: an error.
    pub leak: Option<String>,
    /// What the healed replicas held when all was quiet; `None` when the run never became quiet, or was stopped.
    pub end: Option<Final>,
    /// The observer had enough.
    pub stopped: bool,
}

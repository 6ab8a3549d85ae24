//! The counters and results of a run. Its observations are in [`crate::observe::history`].

use std::collections::BTreeSet;
use std::time::Duration;

use tigerchat_core::vsr::diagnostics::marks::Marks;
use tigerchat_core::wire::entry::Digest;
use tigerchat_core::wire::frame::Command;

use crate::disk::DiskCounts;
use crate::nemesis::crash_points::Struck;
use crate::nemesis::link_attacks::Attack;
use crate::observe::history::Final;
use crate::observe::situations::Situation;
use crate::world::cipher::Rotated;

/// What may happen to a frame in transit.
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
    /// The send buffer of a bandwidth-limited link was full.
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

/// The count of each fate for each command, and of each attack that the outsider tried on a signed link.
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

    /// The count of a fate over all commands.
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

/// What the simulator found in a run, in addition to its [`RunReport`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Findings {
    pub situations: BTreeSet<Situation>,
    /// For a run that did not reach its final state: the committed ops that no healed replica has on disk.
    pub lost_ops: Vec<u64>,
}

/// The result of one run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RunReport {
    /// Calls of users that were answered.
    pub operations: u64,
    /// Processes that crashed, edges included.
    pub crashes: u64,
    /// Recurring faults that came due: crashes, partitions, pauses, slow links and so on.
    pub troubles: u64,
    /// The run's drill, and whether it completed ([`crate::drills`]).
    pub story: Option<(&'static str, bool)>,
    /// Views after the first in which some replica reached normal status.
    pub view_changes: u64,
    pub frames: FrameCounts,
    /// The targeted faults that were injected.
    pub struck: Struck,
    /// The branches that any replica reached in any of its lives.
    pub marks: Marks,
    pub disks: DiskCounts,
    /// Key rotations of encrypted disks.
    pub rotated: Rotated,
    /// Frames that the outsider injected. `harm` describes the first that had an effect, which is an error.
    pub intrusions: u64,
    pub harm: Option<String>,
    /// Frames that a receiver had no buffer for.
    pub starved: u64,
    pub virtual_time: Duration,
    /// The number of events handled.
    pub events: u64,
    /// A digest over all events in their order: equal for equal plans and seeds, on every machine.
    pub digest: Digest,
    /// The description of a buffer leak, which is an error.
    pub leak: Option<String>,
    /// What the healed replicas held when all was quiet; `None` when the run never became quiet, or was stopped.
    pub end: Option<Final>,
    /// The observer stopped the run.
    pub stopped: bool,
}

//! The `storms` checker (I23). The cost of a committed op stays bounded, even during retry and reconnect
//! storms. Retrying because peers are slow makes them slower, and a shard in that loop never recovers.

use std::collections::BTreeSet;

use io_sim::observe::history::{Observation, Violation, What};

use crate::checkers::{Checker, violated};

const NAME: &str = "storms";

/// The maximum number of frames per committed op, averaged over a run.
///
/// Over 30,000 seeds the median was 40 frames and 13 disk operations, and the maximum 388 and 119. The bounds
/// leave a margin because heartbeats and pings continue while nothing can commit. A storm grows
/// exponentially, so it soon exceeds any constant.
pub const FRAMES: u64 = 600;
/// The maximum number of operations on all disks per committed op, not counting log reads at startup.
pub const DISK: u64 = 300;

/// The progress of a run, and the frames and disk operations that it cost.
#[derive(Clone, Debug, Default)]
pub struct Effort {
    /// The highest op that was executed anywhere.
    pub ops: u64,
    /// The ops at which some replica made a checkpoint.
    pub checkpoints: BTreeSet<u64>,
    pub frames: u64,
    pub disk: u64,
}

impl Effort {
    pub fn observe(&mut self, seen: &Observation) {
        match seen.what {
            What::Executed { op, .. } => self.ops = self.ops.max(op),
            What::Checkpointed { op, .. } => {
                self.checkpoints.insert(op);
            }
            What::Worked { frames, disk } => (self.frames, self.disk) = (frames, disk),
            _ => {}
        }
    }

    /// Divides `work` by the number of committed ops, or by one if there are none.
    #[must_use]
    pub fn of_an_op(&self, work: u64) -> u64 {
        work / self.ops.max(1)
    }
}

#[derive(Debug, Default)]
pub struct Storms {
    effort: Effort,
}

impl Checker for Storms {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe(&mut self, seen: &Observation) -> Result<(), Violation> {
        self.effort.observe(seen);
        if !matches!(seen.what, What::Worked { .. }) {
            return Ok(());
        }
        let Effort { ops, frames, disk, .. } = self.effort;
        for (work, what, bound) in [(frames, "frames", FRAMES), (disk, "disk operations", DISK)] {
            if work > bound * ops.max(1) {
                let of_one = self.effort.of_an_op(work);
                return violated(
                    NAME,
                    format!("{ops} ops took {work} {what}: {of_one} per op, the bound is {bound}"),
                );
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::testing::Case;

    /// The valid history has six ops.
    fn worked(frames: u64, disk: u64) -> Case {
        let mut case = Case::valid();
        case.change(|what| {
            if let What::Worked { frames: all, disk: operations } = what {
                (*all, *operations) = (frames, disk);
            }
        });
        case
    }

    #[test]
    fn h60_a_storm_of_frames_or_of_disk_operations_is_found() {
        assert_eq!(worked(6 * FRAMES, 6 * DISK).verdict::<Storms>(), Ok(()));
        worked(6 * FRAMES + 1, 0).violates::<Storms>("6 ops took");
        worked(0, 6 * DISK + 1).violates::<Storms>("disk operations");
    }

    #[test]
    fn frames_without_any_commit_count_as_a_storm() {
        let mut case = worked(FRAMES + 1, 0);
        assert_eq!(case.verdict::<Storms>(), Ok(()));
        case.remove(|what| matches!(what, What::Executed { .. }));
        case.violates::<Storms>("0 ops took");
    }
}

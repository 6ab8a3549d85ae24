//! The `storage` checker (I11, I13, I33). It catches local storage bugs that repair from peers would hide
//! from other checkers.
//!
//! - A checkpoint is durable before the superblock references it (H36, H37), and is readable from a
//!   fault-free disk.
//! - After the final scrub, each healed replica has everything that it references on its own disk, and no
//!   block is leaked or used twice (I13).
//! - No replica acknowledges an op beyond the second checkpoint after its own, because peers then overwrite
//!   the log that its checkpoint depends on (I33, H36).

use std::collections::BTreeSet;

use io_sim::observe::history::{Final, Observation, Violation, What};
use tigerchat_core::types::ReplicaId;

use crate::checkers::{Checker, violated};

pub(crate) const NAME: &str = "storage";

#[derive(Debug, Default)]
pub struct Storage {
    /// The ops at which any replica made a checkpoint.
    checkpoints: BTreeSet<u64>,
    /// Acknowledgments, as (replica, op of its checkpoint, acknowledged op).
    acknowledged: Vec<(ReplicaId, u64, u64)>,
}

impl Checker for Storage {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe(&mut self, seen: &Observation) -> Result<(), Violation> {
        match &seen.what {
            What::Checkpointed { op, .. } => {
                self.checkpoints.insert(*op);
                Ok(())
            }
            What::Leaned { replica, checkpoint, op } => {
                self.acknowledged.push((*replica, *checkpoint, *op));
                Ok(())
            }
            What::StateLost { replica, sound_disk: true } => violated(
                NAME,
                format!("the disk of replica {} is fault-free, but its checkpoint is unreadable", replica.0),
            ),
            What::Named { replica, op, volatile } if *volatile > 0 => violated(
                NAME,
                format!(
                    "replica {} references its checkpoint of op {op} while {volatile} sectors of it are not durable",
                    replica.0
                ),
            ),
            What::Audited { replica, damaged, fits, entries, .. } => {
                let broken = [
                    (*damaged > 0).then(|| format!("{damaged} blocks of its checkpoint are damaged")),
                    (!fits).then(|| "the referenced and free blocks do not add up to the grid".into()),
                    entries.first().map(|op| format!("the entry of op {op} is not intact")),
                ];
                match broken.into_iter().flatten().next() {
                    Some(what) => {
                        violated(NAME, format!("at the end, on the disk of replica {}, {what}", replica.0))
                    }
                    None => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }

    fn finish(&mut self, _: &Final) -> Result<(), Violation> {
        for (replica, checkpoint, op) in &self.acknowledged {
            if let Some(second) = self.checkpoints.range(checkpoint + 1..(*op).max(checkpoint + 1)).nth(1) {
                let what = format!("acknowledged op {op} with its checkpoint of op {checkpoint}");
                return violated(
                    NAME,
                    format!("replica {} {what}, beyond the checkpoint of op {second}", replica.0),
                );
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tigerchat_core::wire::entry::Digest;

    use super::*;
    use crate::checkers::testing::Case;

    #[test]
    fn h36_an_incomplete_checkpoint_in_the_superblock_is_found() {
        let mut case = Case::valid();
        assert_eq!(case.verdict::<Storage>(), Ok(()));
        case.change(|what| {
            if let What::StateLost { sound_disk, .. } = what {
                *sound_disk = true;
            }
        });
        case.violates::<Storage>("the disk of replica 2 is fault-free, but its checkpoint is unreadable");
    }

    #[test]
    fn h36_an_acknowledgement_beyond_the_op_limit_is_found() {
        let with = |checkpoint, op| {
            let mut case = Case::valid();
            let (replica, state) = (ReplicaId(0), Digest::ZERO);
            case.push(What::Checkpointed { replica, op: 8, state });
            case.push(What::Leaned { replica: ReplicaId(2), checkpoint, op });
            case
        };
        // There are checkpoints at ops 4 and 8.
        [(0, 8), (4, 99), (8, 99)].into_iter().for_each(|(checkpoint, op)| {
            assert_eq!(with(checkpoint, op).verdict::<Storage>(), Ok(()));
        });
        with(0, 9).violates::<Storage>(
            "replica 2 acknowledged op 9 with its checkpoint of op 0, beyond the checkpoint of op 8",
        );
    }

    #[test]
    fn h37_a_checkpoint_that_is_named_before_its_blocks_are_durable_is_found() {
        let mut case = Case::valid();
        case.change(|what| {
            if let What::Named { volatile, .. } = what {
                *volatile = 2;
            }
        });
        case.violates::<Storage>(
            "replica 0 references its checkpoint of op 4 while 2 sectors of it are not durable",
        );
    }

    #[test]
    fn h30_damage_that_outlasts_a_scrub_cycle_is_found() {
        let audited = |change: fn(&mut usize, &mut bool, &mut Vec<u64>)| {
            let mut case = Case::valid();
            case.change(|what| {
                if let What::Audited { replica: ReplicaId(1), damaged, fits, entries, .. } = what {
                    change(damaged, fits, entries);
                }
            });
            case
        };
        audited(|damaged, _, _| *damaged = 3)
            .violates::<Storage>("on the disk of replica 1, 3 blocks of its checkpoint are damaged");
        audited(|_, fits, _| *fits = false).violates::<Storage>("free blocks do not add up to the grid");
        audited(|_, _, entries| entries.push(6)).violates::<Storage>("the entry of op 6 is not intact");
    }
}

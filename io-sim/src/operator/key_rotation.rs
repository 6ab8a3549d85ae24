//! File key rotation on a stopped replica, using the code of `tigerchat key rotate`. The tool either
//! completes the rotation or only begins it and leaves the rest to the running replica.
//!
//! Invariant: after any interruption, the replica starts with the keys that its superblock names and can read
//! what it wrote; the checkers verify that it lost nothing. Once the superblock names a single key, no sector
//! remains under an older one.

use std::sync::Arc;
use std::time::Duration;

use tigerchat_core::io::DiskError;
use tigerchat_core::store::layout::{SECTOR, SUPERBLOCK_ZONE};
use tigerchat_core::store::rotation::{self, Failed};
use tigerchat_core::store::sealing::Sealing as _;
use tigerchat_core::store::superblock::Superblock;

use crate::disk::Disk;
use crate::disk::offline::Offline;
use crate::world::World;
use crate::world::cipher::{Rotated, StandIn};
use crate::world::network::Place;
use crate::world::random::Ppm;

/// The chance of a rotation at a restart with an encrypted disk. It is higher if the replica was killed while
/// writing its superblock, because the tool then reads data that is not durable.
const ROTATED: Ppm = 200_000;
const ROTATED_DURING_WRITE: Ppm = 600_000;

/// The ways in which a rotation ends early.
struct Interruptions {
    /// The chance that the tool only begins it.
    begun: Ppm,
    /// Otherwise, the chance that the tool is killed; and then the chance of a power cut.
    interrupted: Ppm,
    power_lost: Ppm,
    /// The range of the number of writes before it is killed.
    written: (u64, u64),
}

/// The range covers more writes than all superblock replacements need.
const AT_ANY_TIME: Interruptions =
    Interruptions { begun: 500_000, interrupted: 400_000, power_lost: 500_000, written: (0, 60) };
/// Interrupts when the first two copies are written but not flushed.
const DURING_WRITE: Interruptions =
    Interruptions { begun: 200_000, interrupted: 800_000, power_lost: 800_000, written: (2, 2) };

/// The longest scrub cycle of a replica that starts with two keys, so that it finishes within a run.
pub(crate) const ROTATING_CYCLE: Duration = Duration::from_secs(1);

impl World<'_> {
    /// The rotation counts, from the ledger that all disks of a run share.
    pub(crate) fn rotated(&self) -> Rotated {
        let sealing = self.processes.iter().find_map(|process| process.sealing.as_ref());
        sealing.map(|sealing| sealing.ledger().rotated()).unwrap_or_default()
    }

    /// Before a restart, sometimes rotates the file key in full or in part.
    pub(crate) fn rotate_key(&mut self, place: Place) {
        if !self.drawn.shape.rotates {
            return;
        }
        self.read_keys(place);
        let process = &mut self.processes[place];
        let (Some(sealing), Some(disk)) = (process.sealing.clone(), &mut process.disk) else { return };
        // Re-encrypting the stale data under a lost write would make it look current.
        if process.life < 2 || disk.has_lost_write(..) {
            return;
        }
        let ledger = Arc::clone(sealing.ledger());
        let was_writing = disk.is_being_written(0..SUPERBLOCK_ZONE / SECTOR);
        let (begins, left, power) = {
            let mut random = ledger.rotations.lock().expect("one thread");
            if !random.chance(if was_writing { ROTATED_DURING_WRITE } else { ROTATED }) {
                return;
            }
            let Interruptions { begun, interrupted, written, power_lost } =
                if was_writing { DURING_WRITE } else { AT_ANY_TIME };
            let begins = random.chance(begun);
            let left =
                if random.chance(interrupted) { random.within(written.0..=written.1) } else { u64::MAX };
            (begins, left, random.chance(power_lost))
        };
        let resumes = sealing.before().is_some();
        let both = if resumes { (*sealing).clone() } else { sealing.next() };
        let left = if begins { u64::MAX } else { left };
        let sealing = both.clone();
        let check = &|offset, sectors: &[u8]| {
            let is_sealed = offset < SUPERBLOCK_ZONE as u64 || sealing.sealed(sectors);
            assert!(is_sealed, "key rotation writes unencrypted data at offset {offset}");
        };
        let mut file = Offline { disk, left, check };
        let done = if resumes { Ok(()) } else { rotation::replace(&mut file, both.envelope()).map(|_| ()) };
        let finish =
            |()| if begins { Ok(()) } else { rotation::finish(&mut file, &both, &mut |_, _| {}).map(|_| ()) };
        let done = done.and_then(finish);
        let mut rotated = ledger.rotated.lock().expect("one thread");
        match done {
            Ok(()) if begins => rotated.begun += u64::from(!resumes),
            Ok(()) => {
                rotated.whole += 1;
                rotated.resumed += u64::from(resumes);
            }
            Err(Failed::Disk(DiskError::Write | DiskError::Fsync)) => {
                rotated.interrupted += 1;
                if power {
                    rotated.power_lost += 1;
                    disk.power_lost();
                }
            }
            // The atlas never corrupts all superblock copies at once, so this is a bug.
            Err(error) => panic!("key rotation failed on replica {place}: {error}"),
        }
        drop(rotated);
        process.sealing = Some(Arc::new(both));
        self.read_keys(place);
    }

    /// At the end of a run: checks the rotations that replicas have completed since their last start.
    pub(crate) fn audit_keys(&mut self) {
        (0..self.processes.len()).for_each(|place| self.read_keys(place));
    }

    /// Loads the keys that the superblock names. They may differ from those of the previous start: a power
    /// cut restores an older superblock if a rotation was killed before its flush and nothing was flushed
    /// since.
    pub(crate) fn read_keys(&mut self, place: Place) {
        let process = &mut self.processes[place];
        let (Some(sealing), Some(disk)) = (&process.sealing, &process.disk) else { return };
        let fits = named_keys(sealing, disk);
        if sealing.before().is_some() && fits.before().is_none() && sealing.check() == fits.check() {
            fits.ledger().rotated.lock().expect("one thread").while_running += 1;
            // Unreadable sectors and lost writes may be under any key.
            let left = disk.versions().filter(|sector| disk.wrongs() == 0 && fits.is_older(sector)).count();
            assert_eq!(
                left, 0,
                "sectors of replica {place} are under a key that its superblock does not name"
            );
        }
        process.sealing = Some(Arc::new(fits));
    }
}

/// The keys that a disk's superblock names now. A running replica may have finished a rotation since it loaded `sealing`.
pub(crate) fn named_keys(sealing: &StandIn, disk: &Disk) -> StandIn {
    let zone = disk.beginning(SUPERBLOCK_ZONE);
    let named = Superblock::open(&zone).expect("a superblock survives any interruption").envelope;
    let fits = sealing.so_far().find(|candidate| Some(candidate.envelope()) == named);
    fits.expect("the superblock names keys that the disk had")
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;

    use super::*;
    use crate::{Plan, Recipe};

    /// Runs seeds until every outcome of a rotation has occurred. Here the runs only have to converge; the
    /// `vopr` checkers verify the rest.
    #[test]
    fn h41_keys_rotate_offline_and_online_fully_partly_and_repeatedly() {
        let mut seen = Rotated::default();
        let mut worlds = 0;
        for seed in 0..400 {
            let recipe = Recipe::of(&Plan::SWARM, seed);
            if !recipe.drawn().shape.sealed || !recipe.drawn().somebody_falls() {
                continue;
            }
            worlds += 1;
            let mut observer = |_: &crate::observe::history::Observation| ControlFlow::Continue(());
            let report = crate::run_recipe(&recipe, &mut observer, None);
            assert!(report.end.is_some(), "seed {seed} became quiet");
            let Rotated { whole, interrupted, power_lost, resumed, begun, while_running } = report.rotated;
            seen.whole += whole;
            seen.interrupted += interrupted;
            seen.power_lost += power_lost;
            seen.resumed += resumed;
            seen.begun += begun;
            seen.while_running += while_running;
            let offline = seen.whole > 5 && seen.interrupted > 5 && seen.power_lost > 1 && seen.resumed > 0;
            if offline && seen.begun > 5 && seen.while_running > 5 {
                return;
            }
        }
        panic!("in {worlds} worlds: {seen:?}");
    }
}

//! Torn writes in quick succession: a replica crashes in the middle of a write, restarts at once, and crashes in
//! the middle of another while it recovers, or just afterwards (H24, H37).
//!
//! The second write goes to a disk that still has the remains of the first: a half-written pair of superblock
//! copies, a torn log slot, or data that exists only in the page cache.

use std::time::Duration;

use tigerchat_core::types::Instant;

use crate::disk::{Disk, Ticket};
use crate::faults::Drawn;
use crate::nemesis::crash_points::Zone;
use crate::observe::situations::Situation;
use crate::world::World;
use crate::world::network::Place;
use crate::world::random::{Ppm, Random};

/// The share of runs with this fault, among those with power cuts and crashes during startup.
const RUNS: Ppm = 700_000;
/// The most torn writes in one series.
const SERIES_MAX: u64 = 3;
/// The share of the crashes that are power cuts. The others leave the torn write in the page cache.
const POWER: Ppm = 700_000;
/// The chance that the next torn write is one of recovery's own.
const DURING_RECOVERY: Ppm = 600_000;
/// Recovery writes the superblock once, as this many copies.
const RECOVERY_WRITES: u64 = 4;
/// A series ends if its replica has no write to tear for this long.
const TIMEOUT: Duration = Duration::from_millis(200);

/// A run's series of torn writes. Only writes of several sectors count, because a sector is written atomically.
#[derive(Debug)]
pub(crate) struct TornWrites {
    random: Random,
    /// The number of writes that are still to be torn.
    left: u64,
    /// The number of matching writes to let pass before the next.
    skip: u64,
    next: Next,
}

/// Which writes may be torn next.
#[derive(Clone, Copy, Debug)]
enum Next {
    /// The first of the series: any replica's, in this zone.
    First(Zone),
    /// One of this replica's until this time; with `recovered`, only once its recovery has finished.
    Again { place: Place, until: Instant, recovered: bool },
}

impl TornWrites {
    pub(crate) fn sample(drawn: &Drawn, seed: u64) -> Option<Self> {
        drawn.crashes.as_ref().filter(|crashes| crashes.power > 0 && crashes.at_start > 0)?;
        let mut random = Random::new(seed, "torn writes", 0);
        if !random.chance(RUNS) {
            return None;
        }
        let zone = *random.pick(&[Zone::Superblock, Zone::Superblock, Zone::Log]);
        let skip = random.below(if zone == Zone::Log { 4 } else { 40 });
        Some(Self { left: random.within(2..=SERIES_MAX), skip, next: Next::First(zone), random })
    }
}

impl World<'_> {
    /// Crashes a replica if this write of its disk is the next to be torn. Returns whether it did.
    pub(crate) fn tear_write(&mut self, place: Place, ticket: Ticket, zone: Zone) -> bool {
        let Some(series) = self.torn_writes.as_mut().filter(|_| !self.healed) else { return false };
        let is_recovering = self.watches[place].stance().is_none();
        let matches = match series.next {
            Next::First(wanted) => zone == wanted,
            Next::Again { place: wanted, until, recovered } => {
                place == wanted && self.now <= until && !(recovered && is_recovering)
            }
        };
        let can_tear = |disk: &Disk| disk.can_tear(ticket);
        if !matches || !self.processes[place].disk.as_ref().is_some_and(can_tear) {
            return false;
        }
        if series.skip > 0 {
            series.skip -= 1;
            return false;
        }
        let series = self.torn_writes.take().expect("checked above");
        match series.next {
            Next::First(_) if !self.admit_fault("torn writes") => return false,
            Next::First(_) => {}
            Next::Again { .. } if is_recovering => self.situations.reach(Situation::TornDuringRecovery),
            Next::Again { .. } => self.situations.reach(Situation::TornAfterRecovery),
        }
        self.crash_in_write(place, series);
        true
    }

    fn crash_in_write(&mut self, place: Place, mut series: TornWrites) {
        let power = series.random.chance(POWER);
        self.processes[place].disk.as_mut().expect("only replicas have disks").tear_at_crash(power);
        self.crash_and_restart_now(place, power);
        let recovered = !series.random.chance(DURING_RECOVERY);
        series.skip = if recovered { series.random.below(2) } else { series.random.below(RECOVERY_WRITES) };
        series.next = Next::Again { place, until: self.now.after(TIMEOUT), recovered };
        series.left -= 1;
        self.torn_writes = (series.left > 0).then_some(series);
    }
}

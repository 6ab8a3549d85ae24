//! The fault cases: what each injects, how often, and how soon service must be back.

use std::thread::sleep;
use std::time::{Duration, Instant};

use tigerchat_core::store::grid::block::Kind;

use crate::cluster::{REPLICAS, SCRUB_CYCLE};
use crate::runner::Stage;
use crate::traffic::wait_until;

/// How soon a message that was sent after the fault must be acknowledged.
#[derive(Clone, Copy)]
pub struct Bound {
    pub median: Option<Duration>,
    pub worst: Duration,
}

#[derive(Clone, Copy)]
pub struct Row {
    pub name: &'static str,
    /// Rounds in the full form. The short form runs one, or three for `kill-primary`.
    pub count: usize,
    pub bound: Bound,
    /// Whether links go through proxies.
    pub proxied: bool,
    /// The replicas' `--scrub-cycle`.
    pub scrub_cycle: &'static str,
    /// Injects the fault and undoes it. Returns when the time without service began.
    pub round: fn(&mut Stage, usize) -> Instant,
}

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

const fn row(name: &'static str, count: usize, worst: u64, round: fn(&mut Stage, usize) -> Instant) -> Row {
    let bound = Bound { median: None, worst: ms(worst) };
    Row { name, count, bound, proxied: false, scrub_cycle: SCRUB_CYCLE, round }
}

const fn proxied(row: Row) -> Row {
    Row { proxied: true, ..row }
}

pub fn all() -> Vec<Row> {
    let kill = row("kill-primary", 50, 150, kill_primary);
    vec![
        Row { bound: Bound { median: Some(ms(50)), ..kill.bound }, ..kill },
        row("kill-primary-under-load", 12, 400, kill_under_load),
        row("stop-primary", 50, 400, stop_primary),
        row("kill-backup", 20, 300, kill_backup),
        row("transfer-under-load", 20, 400, transfer_under_load),
        row("hang-backup-under-load", 6, 300, |stage, round| without_backup(stage, round, true)),
        row("kill-backup-under-load", 6, 300, |stage, round| without_backup(stage, round, false)),
        row("restart-backups-in-haste", 6, 400, restart_without_waiting),
        proxied(row("cut-primary", 10, 400, |stage, _| cut(stage, true, true))),
        proxied(row("cut-primary-is-not-heard", 10, 400, |stage, _| cut(stage, true, false))),
        proxied(row("cut-primary-hears-nobody", 10, 1_500, |stage, _| cut(stage, false, true))),
        proxied(row("cut-one-link", 10, 300, cut_one_link)),
        proxied(row("cut-primary-from-edges", 10, 700, |stage, _| cut_edges(stage, true, true))),
        proxied(row("cut-edges-are-not-heard", 10, 700, |stage, _| cut_edges(stage, true, false))),
        proxied(row("cut-edges-hear-no-primary", 10, 700, |stage, _| cut_edges(stage, false, true))),
        proxied(row("links-reset", 10, 150, reset_links)),
        proxied(row("links-slow", 5, 400, slow_links)),
        row("disk-full-primary", 5, 1_500, |stage, _| fill_disk(stage, true)),
        row("disk-full-backup", 5, 300, |stage, _| fill_disk(stage, false)),
        row("disk-full-quorum", 4, 1_500, fill_quorum),
        row("disk-cannot-grow", 3, 300, stop_growth),
        row("disk-full-primary-killed", 5, 2_000, fill_disk_and_kill),
        row("flip-live-log", 6, 400, |stage, round| flip(stage, round, Area::Log, true)),
        row("flip-live-superblock", 8, 400, |stage, round| flip(stage, round, Area::Superblock, true)),
        row("flip-live-checkpoint", 6, 400, |stage, round| flip(stage, round, Area::Checkpoint, true)),
        // With the default cycle, the scrubber needs half a minute to reach an old block even in a file this small.
        Row { scrub_cycle: "1s", ..row("flip-live-history", 4, 400, flip_history) },
        Row { scrub_cycle: "1s", ..row("flip-live-scrubbed", 6, 400, flip_until_scrubbed) },
        row("flip-stopped-log", 6, 400, |stage, round| flip(stage, round, Area::Log, false)),
        row("flip-stopped-superblock", 8, 400, |stage, round| flip(stage, round, Area::Superblock, false)),
        row("flip-stopped-checkpoint", 6, 400, |stage, round| flip(stage, round, Area::Checkpoint, false)),
        row("file-deleted", 3, 400, delete_file),
    ]
}

fn kill_primary(stage: &mut Stage, _: usize) -> Instant {
    let primary = stage.primary();
    kill_and_restart(stage, primary, ms(100))
}

/// Keeps the window full from before the kill until the restart. Twelve rounds publish 20,000 messages before the kills,
/// and more until the restarts. The total must fit the history of a `dev` cluster (8 MiB, about 49,000 messages), or the
/// oldest would count as lost. The replica then catches up under light load, because with all disks busy a state
/// transfer cannot keep up with new checkpoints.
fn kill_under_load(stage: &mut Stage, _: usize) -> Instant {
    stage.load(1_700);
    let primary = stage.primary();
    let at = kill_and_restart(stage, primary, ms(20));
    stage.relieve();
    at
}

fn kill_backup(stage: &mut Stage, round: usize) -> Instant {
    let backup = stage.backup(round);
    kill_and_restart(stage, backup, ms(100))
}

/// Not a fault: a leader transfer, to each backup in turn. No request may fail or wait long.
fn transfer_under_load(stage: &mut Stage, round: usize) -> Instant {
    let to = stage.backup(round);
    let at = stage.transfer_leader(to, 500);
    stage.relieve();
    at
}

/// The remaining quorum must be as fast as all three replicas: times the same number of messages before and after.
fn without_backup(stage: &mut Stage, round: usize, hangs: bool) -> Instant {
    const MESSAGES: usize = 2_500;
    let backup = stage.backup(round);
    stage.load(300);
    let all = stage.time(MESSAGES);
    let at = stage.fault(|cluster| if hangs { cluster.freeze(backup) } else { cluster.kill(backup) });
    let without_one = stage.time(MESSAGES);
    stage.compare(all, without_one);
    stage.relieve();
    if hangs {
        stage.cluster.thaw(backup);
    } else {
        stage.cluster.start_replica(backup);
    }
    at
}

/// A hasty rolling restart: the second backup is killed before the first has caught up. There is no quorum until it has.
fn restart_without_waiting(stage: &mut Stage, round: usize) -> Instant {
    let (first, second) = (stage.backup(round), stage.backup(round + 1));
    stage.load(300);
    stage.cluster.kill(first);
    stage.load(1_500);
    stage.cluster.start_replica(first);
    sleep(ms(100));
    let at = kill_and_restart(stage, second, ms(20));
    stage.relieve();
    at
}

fn kill_and_restart(stage: &mut Stage, replica: usize, away: Duration) -> Instant {
    let at = stage.fault(|cluster| cluster.kill(replica));
    stage.hold(at, away);
    stage.cluster.start_replica(replica);
    at
}

/// The primary resumes believing that it still leads.
fn stop_primary(stage: &mut Stage, _: usize) -> Instant {
    let primary = stage.primary();
    let at = stage.fault(|cluster| cluster.freeze(primary));
    stage.hold(at, ms(200));
    stage.cluster.thaw(primary);
    at
}

/// Cuts the links between the primary and both backups. Edges still reach all three.
fn cut(stage: &mut Stage, from_it: bool, to_it: bool) -> Instant {
    let primary = stage.primary();
    let others = (0..REPLICAS).filter(move |other| *other != primary);
    let set = move |stage: &Stage, cut: bool| {
        let links = stage.cluster.links.as_ref().expect("a row with proxies");
        for other in others.clone() {
            if from_it {
                links.cut(primary, other, cut);
            }
            if to_it {
                links.cut(other, primary, cut);
            }
        }
    };
    let at = stage.fault_by(|stage| set(stage, true));
    stage.hold(at, ms(300));
    set(stage, false);
    at
}

/// Cuts the links between the primary and both edges until service is back. The replicas stay connected, so there is no
/// view change.
fn cut_edges(stage: &mut Stage, from_them: bool, to_them: bool) -> Instant {
    let primary = stage.primary();
    let set = |stage: &Stage, cut: bool| {
        let links = stage.cluster.links.as_ref().expect("a row with proxies");
        links.of_edges(primary).for_each(|link| {
            link.cut_forward(cut && from_them);
            link.cut_back(cut && to_them);
        });
    };
    let at = stage.fault_by(|stage| set(stage, true));
    stage.hold(at, ms(300));
    assert_eq!(stage.cluster.status().primary(), Some(primary), "the primary is unchanged");
    set(stage, false);
    at
}

/// Cuts the link between the primary and one backup, which leaves a quorum.
fn cut_one_link(stage: &mut Stage, round: usize) -> Instant {
    let (primary, backup) = (stage.primary(), stage.backup(round));
    let set = |stage: &Stage, cut| {
        let links = stage.cluster.links.as_ref().expect("a row with proxies");
        links.cut(primary, backup, cut);
        links.cut(backup, primary, cut);
    };
    let at = stage.fault_by(|stage| set(stage, true));
    stage.hold(at, ms(500));
    set(stage, false);
    at
}

/// Resets every connection of the primary, which stays alive and reachable.
fn reset_links(stage: &mut Stage, _: usize) -> Instant {
    let primary = stage.primary();
    let at = stage.fault_by(|stage| {
        let links = stage.cluster.links.as_ref().expect("a row with proxies");
        links.all_of(primary).chain(links.of_edges(primary)).for_each(crate::proxy::Proxy::reset);
    });
    stage.hold(at, ms(200));
    at
}

/// Each frame between the primary and the other replicas takes 20 ms longer, each way.
fn slow_links(stage: &mut Stage, _: usize) -> Instant {
    let primary = stage.primary();
    let set = |stage: &Stage, delay| {
        let links = stage.cluster.links.as_ref().expect("a row with proxies");
        links.all_of(primary).for_each(|link| link.delay(delay));
    };
    let at = stage.fault_by(|stage| set(stage, ms(20)));
    stage.hold(at, ms(1_000));
    set(stage, ms(0));
    at
}

/// Writes fail for a while, and the replica resumes when there is space.
fn fill_disk(stage: &mut Stage, primary: bool) -> Instant {
    let replica = if primary { stage.primary() } else { stage.backup(0) };
    let at = stage.fault(|cluster| cluster.fill_disk(replica, true));
    stage.hold(at, ms(500));
    free_space(stage, replica);
    at
}

/// Fills two of three disks, alternately without and with the primary's. Writes are refused until there is space, and
/// reads continue, even past the timeout at which a primary without commits would abdicate. The time without service
/// counts from when space is freed.
fn fill_quorum(stage: &mut Stage, round: usize) -> Instant {
    let one = if round.is_multiple_of(2) { stage.backup(0) } else { stage.primary() };
    let full = [one, stage.backup(1)];
    stage.fault(|cluster| full.iter().for_each(|replica| cluster.fill_disk(*replica, true)));
    stage.refuses_and_reads();
    sleep(ms(3_500));
    stage.refuses_and_reads();
    let at = Instant::now();
    full.iter().for_each(|replica| free_space(stage, *replica));
    stage.hold(at, ms(100));
    at
}

/// The primary serves until its log is full. Then another replica leads, and the old one catches up once it has space.
fn stop_growth(stage: &mut Stage, _: usize) -> Instant {
    let primary = stage.primary();
    let at = stage.fault(|cluster| cluster.stop_growth(primary));
    stage.load_until_replaced(primary);
    free_space(stage, primary);
    at
}

fn free_space(stage: &mut Stage, replica: usize) {
    assert!(!stage.cluster.has_ended(replica), "replica {replica} exited because of its full disk");
    stage.cluster.fill_disk(replica, false);
}

/// A backup with a full disk cannot enter the next view, so no view starts until the primary is back.
fn fill_disk_and_kill(stage: &mut Stage, round: usize) -> Instant {
    let (primary, full) = (stage.primary(), stage.backup(round));
    let at = stage.fault(|cluster| {
        cluster.fill_disk(full, true);
        cluster.kill(primary);
    });
    sleep(ms(300));
    stage.cluster.start_replica(primary);
    stage.hold(at, ms(500));
    free_space(stage, full);
    at
}

#[derive(Clone, Copy)]
enum Area {
    Log,
    Superblock,
    /// One of the blocks that are needed to open a checkpoint.
    Checkpoint,
}

/// The kinds of block that opening a checkpoint reads. Rounds cycle through them.
const OPENED: [Kind; 5] = [Kind::Root, Kind::Manifest, Kind::FreeSet, Kind::Index, Kind::Pages];

/// Corrupts a file while it is in use (`live`) or after its replica was killed, then restarts the replica from it.
/// Alternates between a backup and the primary.
fn flip(stage: &mut Stage, round: usize, area: Area, live: bool) -> Instant {
    let replica = if round.is_multiple_of(2) { stage.backup(round / 2) } else { stage.primary() };
    if live {
        damage(stage, replica, round, area);
    } else if matches!(area, Area::Checkpoint) {
        // This waits for the first checkpoint with such a block, which a killed replica would never write.
        stage.cluster.block_of(replica, OPENED[round % OPENED.len()]);
    }

    let at = stage.fault(|cluster| cluster.kill(replica));
    if !live {
        damage(stage, replica, round, area);
    }
    stage.hold(at, ms(100));
    stage.cluster.start_replica(replica);
    at
}

fn damage(stage: &Stage, replica: usize, round: usize, area: Area) {
    let layout = stage.cluster.layout(replica);
    // Somewhere in the middle of a sector's payload.
    let within = 100 + 16 * (round as u64 % 16);
    match area {
        Area::Log => {
            // Entries that the other replicas have, and that no checkpoint covers yet.
            for op in stage.committed().saturating_sub(4)..stage.committed() {
                let slot = u32::try_from(op % u64::from(layout.wal_slots)).unwrap();
                stage.cluster.flip(replica, layout.slot_offset(slot) + within);
            }
        }
        Area::Superblock => stage.cluster.flip(replica, (round as u64 % 4) * 8192 + within),
        Area::Checkpoint => {
            let block = stage.cluster.block_of(replica, OPENED[round % OPENED.len()]);
            stage.cluster.flip(replica, layout.grid().offset_of(block) + within);
        }
    }
}

/// Corrupts the log, the superblock or a block of a running replica, which serves on until its scrubber finds and repairs
/// the damage. Alternates between a backup and the primary.
fn flip_until_scrubbed(stage: &mut Stage, round: usize) -> Instant {
    let replica = if round.is_multiple_of(2) { stage.backup(round / 2) } else { stage.primary() };
    let area = [Area::Log, Area::Superblock, Area::Checkpoint][round / 2 % 3];
    let (reported, mut flips, mut flipped) =
        (stage.cluster.corruption_reported(replica), round, Instant::now());
    let at = stage.fault_by(|stage| damage(stage, replica, flips, area));
    wait_until("scrubbing has found it", || {
        // A write may overwrite the damage before the scrubber finds it, so corrupt another place.
        if flipped.elapsed() > ms(400) {
            (flips, flipped) = (flips + 1, Instant::now());
            damage(stage, replica, flips, area);
        }
        stage.cluster.corruption_reported(replica) > reported
    });
    wait_until("it is repaired", || stage.cluster.is_intact(replica));
    assert!(!stage.cluster.has_ended(replica), "replica {replica} exited because of the corruption");
    stage.hold(at, ms(100));
    at
}

/// Corrupts history that no client reads. The running replica must find it and repair it from a peer.
fn flip_history(stage: &mut Stage, round: usize) -> Instant {
    let replica = if round.is_multiple_of(2) { stage.backup(round / 2) } else { stage.primary() };
    let grid = stage.cluster.layout(replica).grid();
    let at = stage.fault(|cluster| {
        // Compaction may have rewritten the block meanwhile, so retry with another one.
        wait_until("a block of messages is damaged", || {
            let block = cluster.block_of(replica, Kind::Records);
            cluster.flip(replica, grid.offset_of(block) + 100);
            cluster.is_damaged(replica, Some(block)) == Some(true)
        });
    });
    wait_until("scrubbing has found it", || stage.cluster.is_damaged(replica, None) == Some(false));
    stage.hold(at, ms(100));
    at
}

/// Deletes the file of the primary or of a backup, alternately, and kills its process.
fn delete_file(stage: &mut Stage, round: usize) -> Instant {
    let lost = if round.is_multiple_of(2) { stage.primary() } else { stage.backup(0) };
    let at = stage.fault(|cluster| {
        std::fs::remove_file(cluster.file(lost)).unwrap();
        cluster.kill(lost);
    });
    stage.hold(at, ms(100));
    stage.cluster.replace(lost);
    at
}

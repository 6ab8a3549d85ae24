//! Tests of online file key rotation: the whole file is re-encrypted despite crashes and concurrent writes, and
//! the old key is then removed.

use std::time::Duration;

use crate::support::cipher::Key;
use crate::support::cluster::{Cluster, SCRUB_CYCLE};
use tigerchat_core::io::{DiskOp, Event};
use tigerchat_core::machine::Machine as _;
use tigerchat_core::store::layout::{SECTOR, SUPERBLOCK_ZONE};
use tigerchat_core::store::sector::{self, Found, Stamp, Zone};
use tigerchat_core::store::superblock::Superblock;
use tigerchat_core::vsr::diagnostics::marks::Mark;

/// The token kind of the reads that look for sectors under the old key.
const TO_RESEAL: u64 = 17;

fn ready(replicas: u8, messages: u64) -> Cluster {
    let mut cluster = Cluster::with_slots(replicas, 16).sealed().with_room();
    for number in 1..=messages {
        cluster.publish(number).expect("acknowledged");
    }
    cluster.pass(Duration::from_millis(600));
    cluster
}

/// What `key rotate --begin` does to the file of a replica that is down.
fn begin(cluster: &mut Cluster, at: usize) {
    cluster.crash(at);
    let disk = &mut cluster.io[at].disk;
    let old = Superblock::open(disk).unwrap();
    let both = Key::of(&old.envelope.unwrap()).next();
    let (sequence, parent) = (old.sequence + 1, old.digest());
    let new = Superblock { sequence, parent, envelope: Some(both.envelope()), ..old };
    disk[..SUPERBLOCK_ZONE].copy_from_slice(&new.zone());
    cluster.start(at);
}

/// The result of decrypting each sector after the superblock with `key`.
fn seen(cluster: &Cluster, at: usize, key: &Key) -> Vec<Found> {
    let disk = &cluster.io[at].disk;
    let hot = cluster.config.layout.hot_size();
    let one = |(offset, sector): (u64, &[u8])| {
        let place = cluster.config.place(if offset < hot { Zone::Wal } else { Zone::Grid });
        sector::open(place.under(Some(key)), offset, sector, &mut Vec::new())
    };
    let offsets = (SUPERBLOCK_ZONE as u64..).step_by(SECTOR);
    offsets.zip(disk[SUPERBLOCK_ZONE..].chunks(SECTOR)).map(one).collect()
}

fn count(seen: &[Found], is: impl Fn(&Found) -> bool) -> usize {
    seen.iter().filter(|found| is(found)).count()
}

fn is_valid(found: &Found) -> bool {
    matches!(found, Found::Valid(_))
}

fn is_rotating(cluster: &Cluster, at: usize) -> bool {
    cluster.replica(at).rotation().is_some()
}

/// For one replica of three, and for a single replica, which no peer could repair.
#[test]
fn h41_a_running_replica_reencrypts_its_file_within_two_cycles_and_retires_the_old_key() {
    for replicas in [3, 1] {
        let mut cluster = ready(replicas, 120);
        let at = usize::from(replicas) - 1;
        let before = seen(&cluster, at, &Key::new(1));
        assert!(count(&before, is_valid) > 40 && !is_rotating(&cluster, at));
        begin(&mut cluster, at);
        // Until it serves again.
        let mut passed = Duration::from_millis(200);
        cluster.pass(passed);
        while is_rotating(&cluster, at) {
            // Ops go on, and with them checkpoints.
            if passed.as_millis().is_multiple_of(200) {
                cluster.ping();
                cluster.publish(121 + passed.as_millis() as u64 / 200).expect("acknowledged");
            }
            cluster.pass(Duration::from_millis(20));
            passed += Duration::from_millis(20);
            assert!(passed < 2 * SCRUB_CYCLE, "{}", cluster.replica(at).rotation().unwrap());
        }
        assert!(cluster.replica(at).marks().has(Mark::KeyGone));
        let envelope = Superblock::open(&cluster.io[at].disk).unwrap().envelope;
        assert_eq!(envelope, Some(Key::new(2).envelope()));
        assert_eq!(count(&seen(&cluster, at, &Key::new(1)), is_valid), 0, "the key before opens nothing");
        let after = seen(&cluster, at, &Key::new(2));
        assert_eq!(count(&after, |found| *found == Found::Corrupt), 0);
        let blank = |found: &(&Found, &Found)| *found.1 == Found::Blank && *found.0 != Found::Blank;
        assert_eq!(before.iter().zip(&after).filter(blank).count(), 0, "blank is never written");
        // Under the new key alone.
        cluster.publish(9_000).expect("acknowledged");
        cluster.pass(Duration::from_millis(600));
        let state = cluster.state(at);
        cluster.crash(at);
        cluster.start(at);
        cluster.pass(Duration::from_millis(600));
        assert!(cluster.state(at) == state && !is_rotating(&cluster, at), "{replicas} replicas");
        assert_eq!(cluster.replica(at).scrubbed().rotten, 0);
    }
}

/// A block of an abandoned transfer lies beyond everything that the checkpoint references, also under the old
/// key.
#[test]
fn h41_data_after_the_last_checkpoint_is_reencrypted_too() {
    let mut cluster = ready(1, 60);
    let grid = cluster.config.layout.grid();
    let offset = grid.offset_of(cluster.replica(0).machine().forest().high_water() + 20);
    let place = cluster.config.place(Zone::Grid);
    let stamp = Stamp { op: 1, view: 0, witness: 0, index: 0 };
    let (io, first) = (&mut cluster.io[0], usize::try_from(offset).unwrap());
    let image = io.part(offset, SECTOR);
    sector::seal(place.under(Some(&Key::new(1))), offset, stamp, b"left behind", image);
    io.written = io.written.max(offset + grid.block_bytes() as u64);
    assert!(is_valid(&seen(&cluster, 0, &Key::new(1))[(first - SUPERBLOCK_ZONE) / SECTOR]));
    begin(&mut cluster, 0);
    cluster.pass(2 * SCRUB_CYCLE);
    assert!(!is_rotating(&cluster, 0));
    assert_eq!(count(&seen(&cluster, 0, &Key::new(1)), is_valid), 0, "the key before opens nothing");
}

/// Crashes a single replica at every disk operation, with each kind of power-loss outcome.
#[test]
fn h41_an_online_rotation_resumes_after_a_crash_at_any_point() {
    let keeps: [fn(usize, usize) -> bool; 4] =
        [|_, _| false, |_, _| true, |_, sector| sector % 2 == 0, |write, sector| (write + sector) % 2 == 1];
    let mut cluster = ready(1, 30);
    let state = cluster.state(0);
    let (mut interrupted, mut ended) = (0, 0);
    for (round, operations) in (0..).step_by(9).enumerate() {
        begin(&mut cluster, 0);
        cluster.pass(Duration::from_millis(100));
        let key = Key::of(&Superblock::open(&cluster.io[0].disk).unwrap().envelope.unwrap());
        let valid = count(&seen(&cluster, 0, &key), is_valid);
        let mut left = operations;
        while left > 0 && is_rotating(&cluster, 0) {
            cluster.advance_clock(Duration::from_millis(1));
            while left > 0 && cluster.complete_one(0) {
                left -= 1;
            }
        }
        *(if is_rotating(&cluster, 0) { &mut interrupted } else { &mut ended }) += 1;
        cluster.lose_power(0, keeps[round % keeps.len()]);
        let named = Key::of(&Superblock::open(&cluster.io[0].disk).unwrap().envelope.unwrap());
        assert_eq!(count(&seen(&cluster, 0, &named), is_valid), valid, "after {operations} operations");
        cluster.start(0);
        cluster.pass(2 * SCRUB_CYCLE);
        assert!(!is_rotating(&cluster, 0) && cluster.state(0) == state, "after {operations} operations");
        assert_eq!(cluster.replica(0).scrubbed().rotten, 0, "after {operations} operations");
        if ended == keeps.len() {
            assert!(interrupted > 10, "{interrupted} interrupted");
            return;
        }
    }
}

/// Completes what was held back.
fn release(cluster: &mut Cluster, events: Vec<Event>) {
    events.into_iter().for_each(|event| cluster.turn(0, Some(event)));
    cluster.settle();
    cluster.pass(Duration::from_millis(200));
}

/// All slots are overwritten while a read of one is in flight, so that read is stale.
#[test]
fn h41_rotation_does_not_overwrite_a_newer_write() {
    let mut cluster = ready(1, 30);
    begin(&mut cluster, 0);
    cluster.pass(Duration::from_millis(20));
    let hot = cluster.config.layout.hot_size();
    // Scrubbing reads slots too, and has tokens of its own.
    let is_to_reseal = |op: &mut DiskOp| matches!(op, DiskOp::Read { token, offset, .. } if token.0 >> 32 == TO_RESEAL && *offset < hot);
    let mut held = Vec::new();
    while held.is_empty() {
        cluster.advance_clock(Duration::from_millis(1));
        held.extend(cluster.io[0].submitted.extract_if(.., is_to_reseal));
        cluster.settle();
    }
    let events = held.into_iter().map(|op| cluster.complete(0, op)).collect();
    for number in 31..=30 + u64::from(cluster.config.layout.wal_slots) {
        cluster.publish(number).expect("acknowledged");
    }
    release(&mut cluster, events);
    assert!(cluster.replica(0).marks().has(Mark::ResealOvertaken));
    // Scrubbing would detect a stale overwrite.
    cluster.pass(SCRUB_CYCLE);
    assert_eq!(cluster.replica(0).scrubbed().rotten, 0);
}

/// An entry waits only while its own slot is being re-encrypted.
#[test]
fn h41_no_write_overlaps_a_part_being_reencrypted() {
    let mut cluster = ready(1, 30);
    begin(&mut cluster, 0);
    cluster.pass(Duration::from_millis(20));
    let hot = cluster.config.layout.hot_size();
    // Entry writes are durable, so a non-durable log write is a re-encryption.
    let is_resealed =
        |op: &mut DiskOp| matches!(op, DiskOp::Write { offset, durable: false, .. } if *offset < hot);
    let mut held = Vec::new();
    while held.is_empty() {
        cluster.advance_clock(Duration::from_millis(1));
        while held.is_empty() && cluster.complete_one(0) {
            held.extend(cluster.io[0].submitted.extract_if(.., is_resealed));
        }
    }
    let last = (31..=60).find(|number| cluster.publish(*number).is_none()).expect("one has to wait");
    assert!(last <= 30 + u64::from(cluster.config.layout.wal_slots));
    cluster.pass(Duration::from_millis(100));
    let (op, commit) = (cluster.view(0).op, cluster.view(0).commit);
    assert_eq!(op, commit + 1);
    let events = held.into_iter().map(|op| cluster.complete(0, op)).collect();
    release(&mut cluster, events);
    assert_eq!(cluster.view(0).commit, op);
    let state = cluster.state(0);
    cluster.crash(0);
    cluster.start(0);
    cluster.pass(Duration::from_millis(600));
    assert!(cluster.state(0) == state);
}

#[test]
fn h42_everything_after_the_superblock_is_encrypted() {
    let cluster = ready(1, 40);
    assert!(cluster.view(0).checkpoint > 0);
    assert_eq!(count(&seen(&cluster, 0, &Key::new(1)), |found| *found == Found::Corrupt), 0);
}

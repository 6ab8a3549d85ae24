//! Capacity of the log, the disks and the buffer pool.

use super::*;
use crate::wire::flags::ping::DISK_FULL;

#[test]
fn the_pipeline_narrows_as_a_backup_is_about_to_fall_out_of_the_log() {
    let lagging = |lag: u64| {
        let mut one = replica(0);
        know_log(&mut one, lag + 1);
        one.progress.all_mut().get_mut(IDS[2]).unwrap().at = NOW.mono;
        acknowledge(&mut one, IDS[1], 1);
        one
    };
    assert_eq!([16, 17, 24, 25].map(|lag| lagging(lag).pipeline_allowed()), [4, 1, 1, 0]);
    holds_after(&mut lagging(25), ms(80), |one| one.pipeline_allowed() == 4);
}

#[test]
fn the_op_limit_of_the_shard_is_that_of_its_best_quorum() {
    for rooms in [[3, 5], [5, 3]] {
        let mut one = replica(0);
        for (id, limit) in IDS[1..].iter().zip(rooms) {
            let acked = one.progress.all_mut().get_mut(*id).unwrap();
            (acked.soft_limit, acked.soft_limit_at) = (limit, NOW.mono);
        }
        assert_eq!(one.shard_soft_op_limit(), 5);
    }
}

#[test]
fn the_soft_op_limit_follows_checkpoint_work_until_it_stalls() {
    let mut stored = Stored::working_at(16);
    assert_eq!(stored.one.soft_op_limit(), 21, "a quarter of an interval, and the deferred sixteenth");
    stored.settle();
    let expected = stored.one.checkpoint_progress().unwrap().expected();
    let made = stored.one.machine.forest_mut().writer().made();
    assert_eq!(stored.one.soft_op_limit(), 21 + 16 * made / expected);
    holds_after(&mut stored.one, ms(250) + MOMENT, |one| one.soft_op_limit() == 32);
}

#[test]
fn the_soft_op_limit_counts_from_the_checkpoint_in_progress() {
    let mut stored = Stored::working_at(16);
    (18..=32).for_each(|_| stored.execute_next());
    assert_eq!([8, 16, 20].map(|ops| stored.one.op_expected_at(|total| total * ops / 16)), [32, 32, 36]);
}

#[test]
fn a_backup_reports_a_higher_op_limit_when_the_primary_may_be_waiting() {
    for (reported, reports) in [(3, true), (4, false)] {
        let mut one = replica(1);
        one.acks.sent(0, reported);
        assert_eq!(one.soft_op_limit_rose(), reports);
    }
}

#[test]
fn h35_a_primary_detects_that_it_alone_is_at_the_op_limit() {
    let at_op_limit = || {
        let mut one = replica(0);
        know_log(&mut one, 32);
        want_entry(&mut one);
        IDS[1..].iter().for_each(|id| one.on_ping(*id, &frame!(one, Ping, a = 16, flags = 1), &mut vec![]));
        one
    };
    holds_unless(
        at_op_limit,
        |one| one.is_alone_at_op_limit(),
        &[|one| one.pipeline.discard(|_| true), |one| one.journal.base = 16],
    );
}

fn receive_flags(one: &mut One, from: usize, flags: u16) {
    one.peer_seen_at.set(IDS[from], one.now.mono);
    one.on_ping(IDS[from], &frame!(one, Ping, flags = flags), &mut vec![]);
}

#[test]
fn h35_a_full_disk_counts_for_three_pings() {
    let mut one = replica(0);
    one.disk_is_full();
    holds_after(&mut one, ms(300) + MOMENT, |one| !one.is_own_disk_full());
}

#[test]
fn h35_requests_wait_for_space_when_no_reachable_quorum_has_any() {
    // Peers' flags from 200 ms ago; whether requests wait for space; whether another primary might find
    // some.
    for (reported, expected) in [
        (&[][..], (false, true)),
        (&[(1, 0)], (false, true)),
        (&[(1, DISK_FULL)], (true, false)),
        (&[(1, DISK_FULL), (1, 0)], (false, true)),
        (&[(1, DISK_FULL), (2, 0)], (false, true)),
        (&[(1, DISK_FULL), (2, DISK_FULL)], (true, false)),
    ] {
        let mut one = replica(0);
        know_log(&mut one, 1);
        wait(&mut one, ms(1_000));
        reported.iter().for_each(|(from, flags)| receive_flags(&mut one, *from, *flags));
        wait(&mut one, ms(200));
        assert_eq!((one.waits_for_space(), one.others_have_disk_space()), expected, "{reported:?}");
    }
}

/// The sum is spelled out holder by holder, so that adding a holder or raising a limit fails this test.
#[test]
fn the_pool_has_a_buffer_for_every_holder() {
    let mut config = config(0);
    (config.layout.block_sectors, config.layout.slot_sectors) = (1, 4);
    let loads = replica(0).loads();
    let limit = |what| loads.iter().find(|load| load.what == what).unwrap().limit;
    let queues =
        ["requests that wait", "slots being read", "frames that the feed remembers", "early prepares"];
    let entries = 5 * usize::from(config.pipeline);
    let spare = 17;
    let frames = 5;
    let reads = limit("queries that wait for blocks") + limit("reads that wait");
    let long_reads = crate::vsr::edges::reads::LONG_QUERIES_MAX;
    let large = queues.map(limit).iter().sum::<usize>() + long_reads + entries + spare + frames;
    // Fetched and transferred blocks also need a buffer to be written.
    let blocks = 2 * (limit("blocks being fetched") + crate::vsr::checkpoint::block_io::PARTS_MAX);
    let small = large + blocks + limit("blocks being read for peers");
    let classes = pool_classes(&config, frames).into_iter().map(|class| (class.size, class.count));
    assert_eq!(
        classes.collect::<Vec<_>>(),
        [(1_024, small + reads), (4_096, small), (8_192, large), (16_384, large)]
    );
    assert_eq!(pool_classes(&super::config(0), frames).len(), 2, "one class for each size");
}

/// The simulator checks against these limits, so one that is too high would hide a leak.
#[test]
fn reported_load_limits_are_tight() {
    let one = serving();
    let limit = |what| one.loads().iter().find(|load| load.what == what).unwrap().limit;
    assert_eq!((limit("entries asked for"), limit("senders whose frames count once")), (9, 8 + 4 + 64));
    assert_eq!(one.keeps_at_rest(), 11, "nine entries, a piece of the feed, a do_view_change");
}

#[test]
fn op_limits_of_backups_hold_back_entries_until_they_are_stale() {
    let mut one = replica(0);
    for id in &IDS[1..] {
        let acked = one.progress.all_mut().get_mut(*id).unwrap();
        (acked.soft_limit, acked.soft_limit_at) = (1, one.now.mono);
    }
    for (time, limit) in [(Duration::from_millis(250), 1), (MOMENT, one.soft_op_limit())] {
        pass(&mut one, time);
        assert_eq!(one.shard_soft_op_limit(), limit);
    }
}

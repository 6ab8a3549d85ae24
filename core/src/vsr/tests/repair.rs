//! Log repair: requesting missing entries and serving those of peers.

use super::*;

/// The ops named in requests for entries or headers.
fn ops_of(act: impl FnOnce(&mut Effects)) -> Vec<u64> {
    sent_by(act).iter().map(|header| header.op.get()).collect()
}

fn missing_entries(head: u64) -> One {
    let mut one = replica(1);
    know_log(&mut one, head);
    one
}

#[test]
fn h33_repair_requests_respect_the_budget_the_op_limit_and_the_retry_timer() {
    for (pipeline, last) in [(2, 4), (8, 8)] {
        let mut one = missing_entries(20);
        (one.config.pipeline, one.journal.low) = (pipeline, 1);
        assert_eq!(ops_of(|effects| one.repair_turn(effects)), Vec::from_iter(1..=last));
        assert!(ops_of(|effects| one.repair_turn(effects)).is_empty());
        assert_eq!(ops_of(|effects| one.on_repair_timer(effects)), Vec::from_iter(1..=last));
    }
}

#[test]
fn h14_a_log_that_may_be_replaced_is_not_repaired() {
    let asks = |one: &mut One| !ops_of(|effects| one.repair_turn(effects)).is_empty();
    holds_unless(|| missing_entries(1), asks, &[leave_view]);
}

#[test]
fn h33_the_primary_is_asked_first_and_every_other_time() {
    let mut one = missing_entries(8);
    let is_primary = |output: Vec<(u16, Command)>| output.iter().all(|(to, _)| *to == 0);
    let have_all = |one: &mut One| {
        one.journal.head = 0;
        one.on_repair_timer(&mut vec![]);
        one.on_repair_timer(&mut vec![]);
        one.journal.head = 8;
    };
    for restart in [|_: &mut One| (), |one: &mut One| one.repair.restart(), have_all] {
        restart(&mut one);
        assert!(is_primary(commands_of(|effects| one.repair_turn(effects))));
        assert_eq!(
            [(); 3].map(|()| is_primary(commands_of(|effects| one.on_repair_timer(effects)))),
            [false, true, false]
        );
    }
    let mut of_two = one_of(voters(2), 1);
    assert!((0..20).all(|_| of_two.random_peer() == IDS[0]));
}

fn receive_headers(one: &mut One, ops: &[usize]) -> Vec<u64> {
    let log = headers(one, 9);
    let chosen: Vec<EntryHeader> = ops.iter().map(|op| log[*op]).collect();
    ops_of(|effects| one.on_headers(&carrying(one, chosen.as_bytes(), one.frame(Command::Headers)), effects))
}

fn missing_headers() -> One {
    let mut one = replica(1);
    one.journal.install(&headers(&one, 9)[9..], 0);
    one
}

#[test]
fn h14_the_next_headers_are_requested_as_soon_as_some_arrive() {
    let mut one = missing_headers();
    assert_eq!([(); 2].map(|()| ops_of(|effects| one.repair_turn(effects)).len()), [1, 0]);
    assert!(receive_headers(&mut one, &[3]).is_empty());
    assert_eq!((receive_headers(&mut one, &[8, 7]), one.writes.is_pending()), (vec![6], true));
}

#[test]
fn a_replica_that_lacks_the_requested_data_reports_its_position() {
    let mut one = missing_entries(2);
    let output = sent_by(|effects| {
        one.on_request_headers(IDS[2], &frame!(one, RequestHeaders, op = 2), effects);
        one.on_request_headers(IDS[2], &frame!(one, RequestHeaders, op = 3), effects);
        one.on_request_prepare(IDS[2], &frame!(one, RequestPrepare, op = 1, a = 1), effects);
    });
    let output: Vec<_> =
        output.iter().map(|header| (header.command(), header.op.get(), header.nonce.get())).collect();
    assert_eq!(output, [(Command::Headers, 2, 0), (Command::Pong, 0, 0), (Command::Pong, 0, 0)]);
}

#[test]
fn h34_disk_reads_for_peers_are_limited_per_peer_and_in_total() {
    let mut one = one_of(voters(5), 0);
    have_log(&mut one, 30);
    let reads = [(1, 1, 3), (1, 4, 8), (2, 9, 99), (3, 17, 1)].map(|(peer, op, many)| {
        let asked = frame!(one, RequestPrepare, op = op, flags = many);
        submitted_by(|effects| one.on_request_prepare(ReplicaId(peer), &asked, effects)).len()
    });
    assert_eq!(reads, [3, 5, 8, 0]);
    assert_eq!(submitted_by(|effects| (17..=30).for_each(|op| one.read_own(op, effects))).len(), 8);
}

#[test]
fn an_entry_that_was_read_stays_in_memory_if_it_is_executed_soon() {
    let mut stored = Stored::new(replica(1));
    for op in 1..=14 {
        append(&mut stored.one, &[]);
        stored.act(|one, effects| one.write_entry(op, effects));
    }
    stored.complete_all();
    stored.one.journal.evict_below(15);
    skip_to(&mut stored.one, 2);
    (1..=14).for_each(|op| stored.act(|one, effects| one.read_own(op, effects)));
    stored.complete_all();
    assert_eq!(cached(&stored.one), Vec::from_iter(3..=10));
}

#[test]
fn while_committed_entries_are_being_read_a_turn_executes_two() {
    for (commit, reads, executed) in [(5, 1, 2), (4, 0, 4)] {
        let mut one = replica(1);
        have_log(&mut one, 9);
        (1..=4).for_each(|op| cache(&mut one, op));
        one.commit_max = commit;
        assert_eq!(
            (submitted_by(|effects| one.execute_committed(effects)).len(), one.commit_min()),
            (reads, executed)
        );
        assert!(!one.read_ahead(5, &mut vec![]), "no later entry is being read");
    }
}

#[test]
fn h30_a_corrupt_entry_is_requested_until_it_is_repaired_or_checkpointed() {
    for (base, at_once, later) in [(2, 0, 1), (3, 1, 0)] {
        let mut one = replica(1);
        have_log(&mut one, 3);
        skip_to(&mut one, 3);
        one.journal.base = base;
        one.read_own(3, &mut vec![]);
        assert_eq!(ops_of(|effects| one.on_slot_read(3, None, effects)).len(), at_once);
        assert_eq!([(); 2].map(|()| ops_of(|effects| one.on_repair_timer(effects)).len()), [later; 2]);
        one.journal.base = 3;
        assert_eq!(one.first_to_write(), 4);
    }
}

#[test]
fn h30_a_single_replica_exits_only_for_an_unexecuted_corrupt_entry() {
    for (op, end) in [(1, None), (2, Some(Fatal::LogLost))] {
        let mut one = one_of(voters(1), 0);
        have_log(&mut one, 2);
        skip_to(&mut one, 1);
        one.read_own(op, &mut vec![]);
        assert_eq!(
            exit_reason(&effects_of(
                |effects| (0..2).for_each(|_| one.on_slot_read(op as u32, None, effects))
            )),
            end
        );
    }
}

#[test]
fn the_first_missing_op_is_neither_in_memory_nor_on_disk() {
    let mut one = missing_entries(2);
    one.journal.low = 1;
    assert_eq!(one.first_missing(), 1);
    cache(&mut one, 1);
    assert_eq!(one.first_missing(), 2);
    make_durable(&mut one, 2);
    assert_eq!(one.first_missing(), 3);
}

/// A peer reports the range of its log and its checkpoint.
fn receive_position(one: &mut One, from: usize, (low, durable): (u64, u64), checkpoint: u64) {
    one.on_ping(IDS[from], &frame!(one, Ping, b = low, op = durable, a = checkpoint, flags = 1), &mut vec![]);
}

#[test]
fn h34_state_transfer_starts_when_no_live_peer_has_the_entry() {
    for (other, is_present, low, checkpoint, expected) in [
        (2, true, 2, 1, true),
        (2, true, 2, 0, false),
        (1, true, 2, 1, false),
        (1, false, 2, 1, true),
        (2, false, 1, 1, false),
    ] {
        let mut one = replica(1);
        if is_present {
            pass(&mut one, MOMENT);
        }
        receive_position(&mut one, 2, (other, 9), 0);
        receive_position(&mut one, 0, (low, 9), checkpoint);
        assert_eq!(one.sync.is_some(), expected, "{other} {is_present} {low} {checkpoint}");
    }
}

#[test]
fn h34_state_transfer_starts_after_nine_failed_repairs() {
    let get_on: [fn(&mut One); 3] = [
        |one| one.repair.restart(),
        |one| assert_eq!(receive_headers(one, &[8]), [7]),
        |one| one.adopt(headers(one, 1)[1]),
    ];
    for get_on in get_on {
        let mut one = missing_headers();
        (0..20).for_each(|_| one.on_repair_timer(&mut vec![]));
        get_on(&mut one);
        for failures in 0..=9 {
            receive_position(&mut one, 0, (1, 20), 16);
            assert_eq!(one.sync.is_some(), failures == 9);
            one.on_repair_timer(&mut vec![]);
        }
    }
}

#[test]
fn h34_failed_repairs_count_across_views() {
    let mut one = missing_headers();
    one.repair.restart();
    for expected in [false, true] {
        one.enter_view_change(one.view + 3);
        flush_superblock(&mut one);
        (one.status, one.log_view) = (Status::Normal, one.view);
        (0..5).for_each(|_| one.on_repair_timer(&mut vec![]));
        receive_position(&mut one, 0, (1, 20), 16);
        assert_eq!(one.sync.is_some(), expected);
    }
}

#[test]
fn h34_a_silent_peer_delays_state_transfer_until_a_repair_fails() {
    let mut one = missing_headers();
    one.repair.restart();
    receive_position(&mut one, 0, (5, 20), 16);
    receive_headers(&mut one, &[8]);
    for expected in [false, true] {
        receive_position(&mut one, 0, (5, 20), 16);
        assert_eq!(one.sync.is_some(), expected);
        one.on_repair_timer(&mut vec![]);
    }
}

#[test]
fn h20_a_primary_with_an_unrepairable_entry_requests_a_view_change_once() {
    let mut one = replica(0);
    receive_position(&mut one, 2, (5, 20), 0);
    let ping = frame!(one, Ping, b = 5, a = 16, flags = 1);
    let asks = [(); 2].map(|()| {
        sends(&effects_of(|effects| one.on_ping(IDS[1], &ping, effects)), Command::StartViewChange)
    });
    assert_eq!(asks, [true, false]);
}

#[test]
fn a_ping_reveals_missed_entries_and_views() {
    use Command::{RequestPrepare, RequestStartView};
    for (status, view, asked) in [
        (Status::Normal, 0, &[][..]),
        (Status::Normal, 3, &[RequestPrepare]),
        (Status::Normal, 6, &[RequestStartView]),
        (Status::ViewChange, 3, &[RequestStartView]),
    ] {
        let mut one = replica(1);
        (one.view, one.status) = (3, status);
        let output = sent_by(|effects| {
            one.on_ping(IDS[0], &frame!(one, Ping, view = view, op = 1, flags = 1), effects);
            one.repair_turn(effects);
        });
        assert_eq!(output[1..].iter().map(FrameHeader::command).collect::<Vec<_>>(), asked);
    }
}

#[test]
fn a_stale_slot_read_is_not_sent_to_a_peer() {
    let mut one = replica(1);
    have_log(&mut one, 32);
    one.read_own(1, &mut vec![]);
    one.journal.base = 16;
    let next = headers(&one, 33)[33];
    one.journal.append(next, next.digest());
    make_durable(&mut one, 33);
    one.on_request_prepare(IDS[2], &frame!(one, RequestPrepare, op = 33, flags = 1), &mut vec![]);
    assert_eq!((one.repair.reads_in_flight(), ignored(&one, Ignored::NoRoom)), (1, 1));
}

#[test]
fn h34_a_lost_state_is_requested_during_a_view_change_before_any_log_arrives() {
    let mut one = replica(2);
    leave_view(&mut one);
    lose_state(&mut one);
    assert_eq!(commands_of(|effects| one.repair_turn(effects)), [(1, Command::RequestBlocks)]);
}

#[test]
fn h14_headers_are_requested_from_just_below_the_known_ones() {
    let mut one = replica(1);
    let log = headers(&one, 9);
    one.journal.install(&[log[9], log[8]], 0);
    let asked = frames_of(|effects| one.repair_turn(effects))[0].1.header;
    assert_eq!((asked.command(), asked.op.get(), asked.a.get()), (Command::RequestHeaders, 7, 1));
}

#[test]
fn h26_a_replica_with_peers_survives_a_corrupt_entry() {
    let mut one = replica(1);
    have_log(&mut one, 2);
    one.read_own(2, &mut vec![]);
    let effects = effects_of(|effects| (0..2).for_each(|_| one.on_slot_read(2, None, effects)));
    assert_eq!((one.marks().has(Mark::EntryRotten), exit_reason(&effects)), (true, None));
}

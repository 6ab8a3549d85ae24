//! From a request to its entry, its quorum and its execution.

use zerocopy::FromBytes as _;

use super::*;
use crate::directory::{Steward, testing};
use crate::vsr::edges::sessions::Sessions;
use crate::vsr::log::admission::well_formed;
use crate::vsr::replica::Stages;
use crate::wire::chat::{Command as ChatCommand, OUTCOME};
use crate::wire::entry::{REQUEST_HEADER, Requests};

fn ask(one: &mut One, request: &[u8]) -> Effects {
    let frame = carrying(one, request, one.frame(Command::Request));
    effects_of(|effects| one.on_request(EDGE, &frame, effects))
}

/// Queues a request of `bytes` bytes.
fn enqueue(one: &mut One, bytes: usize) {
    let payload = message(one, &request(RequestKind::Commands, 9, 1, &vec![0; bytes - REQUEST_HEADER])[..]);
    one.enqueue(Pending::Request { client: 1, number: 1, payload, arrived: one.now.mono });
}

/// Builds entries from the queue and returns their sizes.
fn build(one: &mut One) -> Vec<usize> {
    let first = one.journal.head + 1;
    one.build_entries(&mut vec![]);
    (first..=one.journal.head).map(|op| one.header(op).unwrap().size.get() as usize).collect()
}

#[test]
fn h49_each_field_of_a_request_is_validated() {
    holds_unless(
        || RequestHeader::read_from_prefix(&request(RequestKind::Commands, 1, 1, b"x")).unwrap().0,
        |header| well_formed(&[header.as_bytes(), b"x"].concat(), EDGE).is_some(),
        &[
            |header: &mut RequestHeader| header.number.set(0),
            |header| header.session.set(0),
            |header| header.client.set(8),
            |header| header.size.set(2),
            |header| header.digest.set(1),
        ],
    );
    assert!(well_formed(&request(RequestKind::Register, 0, 1, &[]), EDGE).is_none());
    assert!(well_formed(&request(RequestKind::Register, 0, 0, b"x"), EDGE).is_none());
}

#[test]
fn a_request_may_reach_the_advertised_size() {
    let output = effects_of(|effects| serving().send_registered(EDGE.0, 1, effects));
    let Effect::Send { frame, .. } = &output[0] else { panic!("{output:?}") };
    let most = u32::from_le_bytes(*frame.body().first_chunk().unwrap()) as usize;
    for (bytes, admitted) in [(most, 1), (most + 1, 0)] {
        let (mut one, mut commands) = (serving(), disk::publish(2, 0, 1_000).repeat(7));
        let left = bytes - REQUEST_HEADER - commands.len() - disk::publish(2, 0, 0).len();
        commands.extend(disk::publish(2, 0, left));
        ask(&mut one, &request(RequestKind::Commands, 1, 1, &commands));
        assert_eq!(build(&mut one).len(), admitted);
    }
}

#[test]
fn commands_per_request_are_limited_by_the_reply_size() {
    let mut command = Vec::new();
    ChatCommand::Leave { tenant: TenantId(1), room: "a", user: "b" }.encode(&mut command).unwrap();
    for (more, admitted) in [(0, 1), (1, 0)] {
        let mut one = serving();
        // Outcomes fill a slot of this size exactly.
        one.config.layout.slot_sectors = 5;
        let many = one.config.layout.entry_max() / OUTCOME + more;
        ask(&mut one, &request(RequestKind::Commands, 1, 1, &command.repeat(many)));
        assert_eq!(one.pipeline.queued().len(), admitted);
    }
}

#[test]
fn a_backup_redirects_a_request_to_the_primary() {
    assert!(sends(&ask(&mut replica(1), &disk::requests_of(1)), Command::PongClient));
}

#[test]
fn h45_a_session_is_reported_unknown_unless_its_registration_is_in_flight() {
    let mut one = replica(0);
    let output = sent(&ask(&mut one, &disk::requests_of(2)))[0];
    assert_eq!((output.command(), output.a.get(), output.flags.get()), (Command::Eviction, 1, 1));
    ask(&mut one, &disk::requests_of(1));
    assert!(ask(&mut one, &disk::requests_of(2)).is_empty());
}

#[test]
fn requests_in_flight_count_only_against_the_request_limit() {
    let mut one = replica(0);
    (0..15).for_each(|number| one.pipeline.on_batched(1, 1, number));
    (0..2).for_each(|_| enqueue(&mut one, 100));
    assert_eq!(one.pipeline.queued().len(), 1);
    (0..20).for_each(|_| want_entry(&mut one));
    assert_eq!(one.pipeline.queued().len(), 16);
}

#[test]
fn an_entry_is_filled_to_the_byte_and_no_further() {
    let (max, change) = (config(0).layout.entry_max(), REQUEST_HEADER + 10);
    for (more, sizes) in [(0, &[max][..]), (1, &[max + 1 - change, ENTRY_HEADER + change])] {
        let mut one = serving();
        enqueue(&mut one, max - ENTRY_HEADER - change + more);
        one.enqueue(Pending::Reconfigure { body: vec![0; 10] });
        assert_eq!(build(&mut one), sizes);
        assert!(one.is_membership_unsettled(), "nothing follows a change");
    }
}

#[test]
fn behind_two_entries_in_flight_one_waits_until_it_is_half_full() {
    let max = config(0).layout.entry_max();
    for (in_flight, size, made) in
        [(1, 400, 1), (2, max / 2 - 1, 0), (2, max / 2, 1), (3, max, 1), (4, max, 0)]
    {
        let mut one = serving();
        (0..in_flight).for_each(|_| append(&mut one, &[]));
        [100, size - ENTRY_HEADER - 100].into_iter().for_each(|bytes| enqueue(&mut one, bytes));
        assert_eq!(build(&mut one).len(), made, "{in_flight} {size}");
    }
}

#[test]
fn h20_an_entry_needs_two_buffers_and_resets_starvation() {
    for (buffers, made, since) in [(1, 0, Instant(1)), (2, 1, NOW.mono)] {
        let mut one = serving();
        (0..2).for_each(|_| enqueue(&mut one, 5_000));
        one.fitness.starved = Some(Instant(1));
        one.pool = Pool::lazy(&[Class { size: 1_024, count: 9 }, Class { size: 2 * SECTOR, count: buffers }]);
        assert_eq!((build(&mut one).len(), one.fitness.starved), (made, Some(since)));
    }
}

#[test]
fn h60_an_entry_has_the_current_view_and_release_and_internal_requests_have_no_client() {
    let mut one = serving();
    one.view = 3;
    one.release.binary.newest = one.release() + 1;
    let output = one.frame(Command::Ping).header;
    IDS[1..].iter().for_each(|id| one.note_release(*id, &output));
    one.on_ping_timer(&mut vec![]);
    one.enqueue_noop();
    build(&mut one);
    let (header, prepare) = (one.header(2).unwrap(), one.prepare_frame(2, false).unwrap());
    assert_eq!((header.view.get(), header.release.get()), (3, one.release() + 1));
    assert!(one.is_upgrading());
    assert_eq!(prepare.header.payload_digest, header.digest(), "computed once for all peers");
    let whose = Requests::new(&prepare.body()[ENTRY_HEADER..])
        .map(|(request, _)| [request.client, request.session, request.number].map(|field| field.get()));
    assert_eq!(whose.collect::<Vec<_>>(), [[0; 3]; 2]);
}

#[test]
fn request_latency_is_measured_by_stage() {
    let mut one = serving();
    (0..2).for_each(|_| enqueue(&mut one, 100));
    wait(&mut one, MOMENT * 5);
    build(&mut one);
    wait(&mut one, MOMENT * 30);
    IDS[1..].iter().for_each(|id| acknowledge(&mut one, *id, 2));
    wait(&mut one, MOMENT * 7);
    acknowledge(&mut one, IDS[1], 2);
    one.execute_committed(&mut vec![]);
    assert_eq!(one.stages(), Stages { entries: 1, requests: 2, batch_wait: 10, quorum: 30, commit: 7 });
    assert_eq!(
        one.now.mono.since(one.progress.advanced_at()),
        MOMENT * 7,
        "a repeated acknowledgement is no progress"
    );
}

#[test]
fn h08_a_backup_counts_no_acknowledgements() {
    let mut one = replica(1);
    know_log(&mut one, 1);
    [IDS[0], IDS[2]].into_iter().for_each(|id| acknowledge(&mut one, id, 1));
    assert_eq!(one.commit_max, 0);
}

#[test]
fn a_primary_resends_unacknowledged_uncommitted_entries() {
    for (me, expected) in [(0, &[(1, 3), (2, 2), (2, 3)][..]), (1, &[])] {
        let mut one = replica(me);
        (0..3).for_each(|_| append(&mut one, &[]));
        (one.commit_max, one.progress.all_mut().get_mut(IDS[1]).unwrap().op) = (1, 2);
        let again = frames_of(|effects| one.on_resend(effects));
        assert_eq!(
            again.iter().map(|(to, frame)| (*to, frame.header.op.get())).collect::<Vec<_>>(),
            expected
        );
    }
}

#[test]
fn h15_an_entry_executes_only_on_the_state_of_its_parent() {
    let executes = |one: &mut One| {
        execute(one, &[]);
        one.commit_min() == 1
    };
    holds_unless(
        || replica(1),
        executes,
        &[lose_state, ask_for_state, |one| one.applied.set(*one.applied.header(), Digest::ZERO)],
    );
    let mut one = replica(1);
    append(&mut one, &[]);
    (one.journal.low, one.commit_max) = (1, 1);
    one.execute_committed(&mut vec![]);
    assert_eq!(one.commit_min(), 1, "the header of the state itself is not needed");
}

#[test]
fn h43_only_the_next_request_of_the_session_itself_is_executed() {
    for (session, number, executed) in [(1, 1, 1), (2, 1, 0), (1, 2, 0)] {
        let mut one = serving();
        execute(&mut one, &request(RequestKind::Commands, session, number, &[]));
        assert_eq!(one.sessions.of_client(EDGE.0).unwrap().number, executed);
    }
}

#[test]
fn h45_an_evicted_edge_is_notified_once_and_others_keep_their_leases() {
    let mut one = serving();
    one.edges.last_seen.push((8, NOW.mono));
    execute(&mut one, &disk::requests_of(1));
    assert_eq!(one.edges.last_seen.len(), 2, "a repeated registration keeps one lease");
    for notified in [true, false] {
        let effects = execute(&mut one, &request(RequestKind::Expire, 1, 0, &[]));
        assert_eq!(
            (sends(&effects, Command::Eviction), &one.edges.last_seen[..]),
            (notified, &[(8, NOW.mono)][..])
        );
    }
}

#[test]
fn one_session_with_a_window_of_one_works() {
    let mut sessions = Sessions::new(1, 1);
    sessions.register(7, 1);
    assert_eq!((sessions.is_full(), sessions.window()), (true, 1));
}

#[test]
fn h45_presence_ends_with_its_session() {
    let (mut one, mut enter) = (Stored::at(2).one, Vec::new());
    ChatCommand::Enter { tenant: TenantId(1), room: "general", user: "ada" }.encode(&mut enter).unwrap();
    execute(&mut one, &request(RequestKind::Commands, 1, 2, &enter));
    execute(&mut one, &request(RequestKind::Expire, 1, 0, &[]));
    assert!(!one.scratch.feed.is_empty());
}

#[test]
fn h59_a_recovered_shard_without_ranges_admits_only_its_steward() {
    for is_recovered in [false, true] {
        let mut one = serving();
        one.machine.set_release(crate::wire::rooms::ROOMS_RELEASE);
        let mut directory = testing::with_ready_tenant();
        if is_recovered {
            testing::recover(&mut directory, one.config.shard, 1);
        }

        Steward::default().tick(one.now, &directory, &mut one, &mut vec![], &mut vec![]);
        ask(&mut one, &request(RequestKind::Commands, 1, 1, &disk::publish(2, 0, 1)));

        let Address::Edge(steward) = Steward::address(&one) else { panic!("a steward is a client") };
        assert!(one.pipeline.admitted(steward.0).is_some());
        assert_eq!(one.pipeline.admitted(EDGE.0).is_none(), is_recovered);
    }
}

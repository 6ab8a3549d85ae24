//! Reconfiguration: which changes are accepted, which voters count meanwhile, and what follows.

use super::*;
use crate::shard::membership::{ADDRESS_MAX, MEMBERS_MAX};
use crate::wire::codec::Reader;

fn without(id: usize) -> Members {
    voters(3).after(&Change::Remove { id: IDS[id] }, IDS[0], 0).unwrap()
}

fn ask(one: &mut One, change: &Change) -> Option<ErrorCode> {
    let frame =
        carrying(one, &change.encode(), frame!(one, Reconfigure, op = one.members.number.into(), nonce = 9));
    let answer = sent_by(|effects| one.on_reconfigure(EDGE, &frame, effects))[0];
    assert_eq!(answer.nonce.get(), 9);
    ErrorCode::from_code(answer.a.get() as u32)
}

/// Replica 0 sends a membership and names the primary.
pub(super) fn receive_members(one: &mut One, members: &Members, primary: u64) -> Option<Fatal> {
    let frame = carrying(one, &encoded(members), frame!(one, Members, b = primary));
    exit_reason(&effects_of(|effects| one.on_members(&frame, effects)))
}

#[test]
fn the_largest_member_list_is_decoded() {
    let change = Change::Standby { id: ReplicaId(7), address: vec![b'a'; ADDRESS_MAX] };
    let mut most = voters(7).after(&change, IDS[0], 0).unwrap();
    most.number = u32::MAX / 2;
    assert_eq!((most.list().len(), Change::decode(&change.encode())), (MEMBERS_MAX, Ok(change)));
    assert_eq!(Members::decode(&mut Reader::new(&encoded(&most))), Ok(most));
}

#[test]
fn h57_a_replica_keeps_up_if_it_is_reachable_and_within_a_pipeline() {
    let following = || {
        let mut one = replica(0);
        (one.commit_max, one.progress.all_mut().get_mut(IDS[1]).unwrap().op) = (9, 5);
        one.on_ping(IDS[1], &frame!(one, Ping, op = 5), &mut vec![]);
        one
    };
    holds_unless(
        following,
        |one| one.follows(IDS[1]),
        &[
            |one| wait(one, ms(300)),
            |one| one.commit_max = 10,
            |one| one.on_ping(IDS[1], &frame!(one, Ping, op = 4), &mut vec![]),
            |one| *one = replica(0),
        ],
    );
}

#[test]
fn h57_a_change_that_leaves_no_live_view_change_quorum_is_refused() {
    let mut one = one_of(Members::first(5, 2).unwrap(), 0);
    execute(&mut one, &[]);
    let change = Change::Standby { id: ReplicaId(5), address: Vec::new() };
    let answers = [1, 2, 3].map(|id| {
        acknowledge(&mut one, ReplicaId(id), 1);
        ask(&mut one, &change)
    });
    assert_eq!(answers, [Some(ErrorCode::NoHealthyQuorum), Some(ErrorCode::NoHealthyQuorum), None]);
}

#[test]
fn h57_a_departing_voter_does_not_count_for_its_removal() {
    let mut one = serving();
    assert_eq!(ask(&mut one, &Change::Remove { id: IDS[2] }), None);
    assert_eq!(IDS.map(|id| one.reconfiguration.counts(id)), [true, true, false]);
}

/// Otherwise the shard would stop permanently if one of the three that stay died during the change.
#[test]
fn h57_any_three_of_four_voters_commit_the_removal_of_one() {
    let mut one = one_of(voters(4), 0);
    execute(&mut one, &[]);
    (1..4).for_each(|id| acknowledge(&mut one, ReplicaId(id), 1));
    assert_eq!(ask(&mut one, &Change::Remove { id: ReplicaId(3) }), None);
    assert!(one.reconfiguration.counts(ReplicaId(3)));
}

#[test]
fn h57_a_departing_voter_does_not_count_for_an_inherited_removal() {
    use RequestKind::{Commands, Reconfigure};
    for (kind, number, commit, counts) in [
        (Reconfigure, 1, 0, false),
        (Commands, 1, 0, true),
        (Reconfigure, 0, 0, true),
        (Reconfigure, 1, 8, true),
    ] {
        let (mut one, mut next) = (replica(0), without(2));
        next.number = number;
        know_log(&mut one, 7);
        append(&mut one, &request(kind, 0, 0, &encoded(&next)));
        one.commit_max = commit;
        one.become_primary(&mut vec![]);
        IDS[1..].iter().for_each(|id| acknowledge(&mut one, *id, 8));
        assert_eq!(one.commit_max, commit.max(7), "not before it is read");
        one.find_inherited_change(&mut vec![]);
        assert_eq!(one.reconfiguration.counts(IDS[2]), counts);
    }
}

#[test]
fn h57_an_older_configuration_does_not_commit_entries_of_a_newer_one() {
    let mut one = replica(0);
    for members in [voters(3), with_standby()] {
        one.members = members;
        append(&mut one, &[]);
    }
    one.members = voters(3);
    IDS[1..].iter().for_each(|id| acknowledge(&mut one, *id, 2));
    assert_eq!(one.commit_max, 1);
}

#[test]
fn h57_votes_count_only_within_one_configuration() {
    for (config, view) in [(1, 1), (0, 0)] {
        let mut one = one_of(with_standby(), 1);
        let vote = frame!(one, StartViewChange, op = 1, config = config);
        receive(&mut one, IDS[0], 1, vote);
        assert_eq!(one.view, view);
    }
}

#[test]
fn h57_a_peer_with_a_newer_configuration_is_asked_for_it_unless_it_sends_it() {
    let mut one = replica(1);
    let frames = [frame!(one, Headers, config = 1), frame!(one, Members, config = 1)]
        .map(|frame| carrying(&one, &[0], frame));
    assert_eq!(
        frames.map(|frame| sends(&receive(&mut one, IDS[0], 1, frame), Command::Members)),
        [true, false]
    );
}

#[test]
fn h57_a_checkpoint_carries_its_members_or_implies_the_initial_ones() {
    let mut one = replica(1);
    for (bytes, logged) in [(encoded(&with_standby()), 1), (encoded(&without(2)), 1), (Vec::new(), 0)] {
        one.load_members(&bytes).unwrap();
        assert_eq!(
            (one.reconfiguration.logged_number(), &one.superblock.wanted().members),
            (logged, &with_standby())
        );
    }
}

#[test]
fn h57_a_new_configuration_drops_queued_changes_and_upgrades() {
    let mut one = replica(0);
    one.enqueue_noop();
    one.enqueue(Pending::Upgrade);
    want_entry(&mut one);
    adopt_members(&mut one, with_standby());
    assert!(matches!(Vec::from_iter(one.pipeline.queued())[..], [Pending::Expire { .. }]));
}

#[test]
fn h57_a_view_change_vote_is_repeated_in_the_new_configuration() {
    let mut one = replica(1);
    one.on_primary_silent(&mut vec![]);
    assert!(sends(&adopt_members(&mut one, with_standby()), Command::StartViewChange));
}

#[test]
fn h57_a_removed_replica_notifies_peers_and_a_primary_adds_its_commit_number() {
    for me in [0, 1] {
        let last = adopt_members(&mut replica(me), without(me.into()));
        assert_eq!((sends(&last, Command::Members), sends(&last, Command::Commit)), (true, me == 0));
        assert_eq!(exit_reason(&last), Some(Fatal::Removed));
    }
}

#[test]
fn h57_a_primary_deposed_by_a_change_sends_its_commit_number() {
    let turned = voters(3).after(&Change::Remove { id: IDS[2] }, IDS[1], 0).unwrap();
    assert_eq!(
        [0, 1].map(|me| sends(&adopt_members(&mut replica(me), turned.clone()), Command::Commit)),
        [true, false]
    );
}

#[test]
fn h57_a_removed_replica_announces_its_removal_ten_times_starting_at_once() {
    let mut one = one_of(without(2), 2);
    one.begin_removal_announcements();
    assert_eq!(timer(&one, Timer::Ping), Some(Duration::ZERO));
    assert_eq!(
        (1..20).find(|_| exit_reason(&effects_of(|effects| one.on_ping_timer(effects))).is_some()),
        Some(10)
    );
}

#[test]
fn h57_a_replica_promoted_during_a_view_change_times_out() {
    let mut one = one_of(with_standby(), 3);
    leave_view(&mut one);
    one.timers.clear(Timer::ViewChange);
    adopt_members(&mut one, with_fourth_voter());
    assert_eq!((one.view, timer(&one, Timer::ViewChange).is_some()), (1, true));
    assert_eq!(one.members_frame(false).unwrap().header.b.get(), 1, "it names the next primary");
}

#[test]
fn h23_a_joining_replica_trusts_a_primary_that_lists_it_as_a_standby() {
    let joining = Stored::started(Superblock::born(config(3), Members::unknown()).zone());
    let mut one = joining.one;
    for (members, primary, end, learned) in [
        (without(2), 0, None, 0),
        (with_standby(), 1, None, 0),
        (with_fourth_voter(), 0, Some(Fatal::FormattedAnew), 0),
        (with_standby(), 0, None, 1),
    ] {
        assert!(one.waits_for_members());
        assert_eq!(
            (receive_members(&mut one, &members, primary), one.superblock.wanted().members.number),
            (end, learned)
        );
    }
    assert!(!one.waits_for_members());
}

#[test]
fn h23_a_sole_voter_exits_on_an_unknown_configuration_after_replaying_its_log() {
    let ends = |one: &mut One| receive_members(one, &with_standby(), 0).is_some();
    holds_unless(
        || one_of(voters(1), 0),
        ends,
        &[|one| one.progress.raise_view_start(1), |one| one.commit_max = 1, leave_view],
    );
}

#[test]
fn h57_a_new_configuration_during_a_view_change_starts_the_next_view() {
    let mut one = replica(2);
    one.enter_view_change(1);
    let change = Change::Standby { id: ReplicaId(3), address: Vec::new() };
    let members = one.members.after(&change, IDS[0], 0).unwrap();
    one.superblock.change(|superblock| superblock.members = members);
    flush_superblock(&mut one);
    one.members_settled(&mut Effects::new());
    assert_eq!((one.status, one.view), (Status::ViewChange, 2));
}

#[test]
fn membership_changes_are_encoded_as_documented() {
    let (id, address) = (ReplicaId(5), || b"a".to_vec());
    assert_eq!(Change::Standby { id, address: address() }.encode(), [1, 5, 0, 0, 0, 1, b'a']);
    assert_eq!(Change::Promote { id }.encode(), [2, 5, 0, 0, 0, 0]);
    assert_eq!(Change::Remove { id }.encode(), [3, 5, 0, 0, 0, 0]);
    assert_eq!(Change::Replace { lost: IDS[2], id, address: address() }.encode(), [4, 5, 0, 2, 0, 1, b'a']);
}

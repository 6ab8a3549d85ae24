//! Exhaustive enumeration of the points at which a process can crash or lose power during a view change, a
//! checkpoint or a state transfer. There is a point after each delivered frame and each completed disk
//! operation.
//!
//! At each point, these outcomes are tried for the unflushed and in-flight writes:
//!
//! | the disk keeps | tried when |
//! |---|---|
//! | nothing | always |
//! | everything | there is a write |
//! | completed writes but no in-flight ones (a process crash) | there are both, at odd points |
//! | only the first write | there are two, at even points |
//! | only the last write | there are two, at odd points |
//! | all up to a torn write, of which half the sectors are new | a write has two sectors, at even points |
//!
//! After each of them, a replica that is not in a state transfer must still have its state, whether or not
//! peers could repair it.
//!
//! A crashed replica restarts at once, or after the others have passed another checkpoint without it. The most
//! expensive cases run at every third or seventh point, so that they cover both odd and even points.

use std::time::Duration;

use Back::{AtOnce, Later};

use crate::support::cluster::{Cluster, Undurable, message_of, replica};
use tigerchat_core::io::DiskOp;
use tigerchat_core::vsr::replica::Status;
use tigerchat_core::wire::entry::RequestKind;
use tigerchat_core::wire::frame::Command;

/// Which non-durable writes a disk keeps in a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Left {
    Nothing,
    Everything,
    Written,
    First,
    Last,
    /// A torn write: only the first or only the second half of its sectors is new.
    Torn(bool),
}

/// A crash of `victims` after a number of steps.
#[derive(Clone, Copy, Debug)]
struct Crash<'a> {
    after: usize,
    victims: &'a [usize],
    left: Left,
    back: Back,
}

/// When the crashed replicas restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Back {
    AtOnce,
    /// After the others have continued without them. A replica that was down before restarts in their place.
    Later,
}

/// Ops from one checkpoint to the next.
const INTERVAL: u64 = 8;

/// The non-durable writes of each replica after each step.
type Steps = Vec<Vec<Undurable>>;

impl Left {
    /// All outcomes to try after this many steps.
    fn all(undurable: &Undurable, after: usize) -> Vec<Self> {
        let Undurable { written, in_flight } = undurable;
        let writes = written.len() + in_flight.len();
        let has_sectors = written.iter().chain(in_flight).any(|sectors| *sectors > 1);
        let odd = !after.is_multiple_of(2);
        let tried = [
            (Self::Nothing, true),
            (Self::Everything, writes > 0),
            (Self::Written, odd && !written.is_empty() && !in_flight.is_empty()),
            (Self::First, !odd && writes > 1),
            (Self::Last, odd && writes > 1),
            (Self::Torn(after.is_multiple_of(4)), !odd && has_sectors),
        ];
        tried.into_iter().filter_map(|(left, differs)| differs.then_some(left)).collect()
    }

    fn end(self, cluster: &mut Cluster, at: usize) {
        if self == Self::Written {
            return cluster.crash(at);
        }
        let Undurable { written, in_flight } = cluster.undurable(at);
        let writes = [written, in_flight].concat();
        let torn = writes.iter().rposition(|sectors| *sectors > 1);
        cluster.lose_power(at, |write, sector| match self {
            Self::Nothing | Self::Written => false,
            Self::Everything => true,
            Self::First => write == 0,
            Self::Last => write + 1 == writes.len(),
            Self::Torn(first) if Some(write) == torn => (sector < writes[write] / 2) == first,
            Self::Torn(_) => Some(write) < torn,
        });
    }
}

/// Delivers the next frame, or else completes the next disk operation of the first node that has one. Returns
/// false if the cluster is idle.
pub(crate) fn step(cluster: &mut Cluster) -> bool {
    for at in 0..cluster.nodes.len() {
        let sent: Vec<_> = cluster.io[at].sent.drain(..).collect();
        cluster.wire.extend(sent);
    }
    if let Some((from, to, frame)) = cluster.wire.pop_front() {
        cluster.deliver(from, to, frame);
        return true;
    }
    (0..cluster.nodes.len()).any(|at| cluster.complete_one(at))
}

fn up(cluster: &Cluster) -> impl Iterator<Item = usize> {
    (0..cluster.nodes.len()).filter(|at| cluster.nodes[*at].is_some())
}

/// A replica without state must be in a state transfer; otherwise a crash has lost durable data.
fn assert_have_states(cluster: &Cluster, context: &str) {
    for at in up(cluster) {
        let view = cluster.view(at);
        assert!(view.transferring || !view.state_lost, "{context}: {at} has lost its state");
    }
}

/// Steps the cluster until `done`, injecting `crash` on the way. Returns the steps before it.
fn until(cluster: &mut Cluster, mut crash: Option<Crash<'_>>, done: impl Fn(&Cluster) -> bool) -> Steps {
    let context = format!("{crash:?}");
    let (mut steps, is_orderly) = (Steps::new(), crash.is_none());
    for _ in 0..4_000 {
        if done(cluster) {
            break;
        }
        while step(cluster) {
            steps.push((0..cluster.nodes.len()).map(|at| cluster.undurable(at)).collect());
            if let Some(Crash { victims, left, back, .. }) = crash.take_if(|crash| crash.after == steps.len())
            {
                victims.iter().for_each(|at| left.end(cluster, *at));
                let is_back = |at: &usize| victims.contains(at) == (back == AtOnce);
                let away = (0..cluster.nodes.len()).filter(|at| cluster.nodes[*at].is_none());
                away.filter(is_back).collect::<Vec<_>>().into_iter().for_each(|at| cluster.start(at));
            }
        }
        assert_have_states(cluster, &context);
        cluster.now.mono.0 += 1_000_000;
        cluster.now.wall.0 += 1_000_000;
        for at in 0..cluster.nodes.len() {
            cluster.turn(at, None);
        }
    }
    assert!(!is_orderly || done(cluster), "the story does not come to its end even without a crash");
    steps
}

/// A replica that crashes during bootstrap rejoins, and no disk is mistaken for another.
#[test]
fn h23_a_crash_at_every_point_of_bootstrap() {
    let is_bootstrapped = |cluster: &Cluster| {
        (0..3).all(|at| cluster.nodes[at].is_some() && cluster.view(at).status == Status::Normal)
    };
    let story = |crash: Option<Crash<'_>>| {
        let mut cluster = Cluster::with_slots(3, 16);
        (0..3).for_each(|at| cluster.format(at));
        (0..3).for_each(|at| cluster.start(at));
        let steps = until(&mut cluster, crash, is_bootstrapped);
        // If the crashed replica was the primary, another takes over.
        cluster.pass(Duration::from_millis(400));
        assert!((0..3).all(|at| cluster.io[at].stopped.is_none()), "{crash:?}");
        assert_eq!(cluster.statuses(), [Status::Normal; 3], "{crash:?}");
        cluster.register();
        cluster.open_room();
        assert_eq!(cluster.publish(1).expect("a quorum is there").seq, 1, "{crash:?}");
        steps
    };
    let points = enumerate(story, &[(&[0], AtOnce, 1), (&[2], AtOnce, 1), (&[0, 1, 2], AtOnce, 1)]);
    assert!(points > 100, "{points}");
}

/// Restarts all replicas, and asserts that acknowledged messages survive and service continues.
pub(crate) fn assert_recovers(cluster: &mut Cluster, acknowledged: u64, context: &str) {
    for at in 0..cluster.nodes.len() {
        if cluster.nodes[at].is_none() {
            cluster.start(at);
        }
    }
    assert_serves(cluster, acknowledged, context);
}

/// Asserts that the running replicas serve, hold the acknowledged messages and converge.
fn assert_serves(cluster: &mut Cluster, acknowledged: u64, context: &str) {
    let up: Vec<usize> = up(cluster).collect();
    cluster.settle();
    cluster.pass(Duration::from_millis(1_500));
    let waits = |cluster: &Cluster| up.iter().map(|at| cluster.replica(*at).waits_for()).collect::<Vec<_>>();
    assert!(cluster.primary().is_some(), "{context}: nobody leads: {:#?}", waits(cluster));
    cluster.register();
    // Requests lost with their primary are forgotten; the client continues after the last executed one.
    if let Some(primary) = cluster.primary() {
        let sessions = cluster.replica(primary).sessions();
        cluster.number = sessions.iter().map(|session| session.number).max().unwrap_or(0);
    }
    let seq =
        cluster.publish(9_999).unwrap_or_else(|| panic!("{context}: no service: {:#?}", waits(cluster)));
    assert!(seq.seq > acknowledged, "{context}: {} after {acknowledged}", seq.seq);
    cluster.pass(Duration::from_millis(500));
    let statuses: Vec<Status> = up.iter().map(|at| cluster.view(*at).status).collect();
    assert!(statuses.iter().all(|status| *status == Status::Normal), "{context}: {statuses:?}");
    assert!(up.iter().all(|at| cluster.state(*at) == cluster.state(up[0])), "{context}");
}

/// Asserts that the others serve without the crashed replicas, acknowledging everything up to a newer
/// checkpoint.
fn assert_others_serve(cluster: &mut Cluster, acknowledged: u64, context: &str) -> u64 {
    assert_serves(cluster, acknowledged, context);
    (1..=INTERVAL).map(|number| cluster.publish(number).expect(context).seq).max().unwrap_or(acknowledged)
}

/// The checks that must hold after any run of a scenario.
fn assert_final_state(cluster: &mut Cluster, crash: Option<Crash<'_>>, mut acknowledged: u64) {
    let context = format!("{crash:?}");
    if crash.is_some_and(|crash| crash.back == Later) {
        acknowledged = assert_others_serve(cluster, acknowledged, &context);
    }
    assert_recovers(cluster, acknowledged, &context);
}

/// The replicas that crash, when they restart, and the stride between the points tried.
type Group = (&'static [usize], Back, usize);

/// Runs a scenario for each crash point, group and disk outcome. Returns the number of runs.
fn enumerate(story: impl Fn(Option<Crash<'_>>) -> Steps, groups: &[Group]) -> usize {
    let steps = story(None);
    assert!(steps.len() > 10, "a story with something in it: {}", steps.len());
    let mut points = 0;
    for (victims, back, every) in groups {
        for (undurable, after) in steps.iter().zip(1..).step_by(*every) {
            let of_all = victims.iter().flat_map(|at| Left::all(&undurable[*at], after));
            let mut tried = Vec::new();
            for left in of_all {
                if !tried.contains(&left) {
                    tried.push(left);
                    story(Some(Crash { after, victims, left, back: *back }));
                }
            }
            points += tried.len();
        }
    }
    points
}

pub(crate) fn ready(messages: u64) -> Cluster {
    let mut cluster = Cluster::with_slots(3, 16).with_room();
    for number in 1..=messages {
        cluster.publish(number).expect("acknowledged");
    }
    cluster.pass(Duration::from_millis(30));
    cluster
}

pub(crate) fn post(cluster: &mut Cluster, number: u64) {
    let mut bytes = Vec::new();
    let body = number.to_string();
    message_of(cluster.key(number), &body).encode(&mut bytes).unwrap();
    cluster.number += 1;
    cluster.post_request(RequestKind::Commands, &bytes);
}

/// Three messages are acknowledged. The old primary sent two more prepares and crashed. Its backups have them,
/// one without having flushed.
pub(crate) fn without_its_primary() -> Cluster {
    let mut cluster = ready(3);
    post(&mut cluster, 4);
    post(&mut cluster, 5);
    for _ in 0..7 {
        step(&mut cluster);
    }
    cluster.crash(0);
    cluster
}

#[test]
fn h37_a_crash_at_every_point_of_a_view_change() {
    let story = |crash: Option<Crash<'_>>| {
        let mut cluster = without_its_primary();
        let steps = until(&mut cluster, crash, |cluster| {
            cluster.primary().is_some() && up(cluster).all(|at| cluster.view(at).status == Status::Normal)
        });
        assert_final_state(&mut cluster, crash, 3);
        steps
    };
    // 0 is down from the start. It restarts when all three lose power, or when another replica stays down.
    let points = enumerate(
        story,
        &[
            (&[1], AtOnce, 1),
            (&[2], AtOnce, 1),
            (&[1, 2], AtOnce, 1),
            (&[0, 1, 2], AtOnce, 1),
            (&[1], Later, 3),
            (&[2], Later, 3),
        ],
    );
    assert!(points > 100, "{points}");
}

#[test]
fn h37_a_crash_at_every_point_of_a_checkpoint() {
    let story = |crash: Option<Crash<'_>>| {
        // The register and the room are two ops.
        let mut cluster = ready(INTERVAL - 3);
        let before = cluster.view(1).checkpoint;
        post(&mut cluster, 90);
        post(&mut cluster, 91);
        let steps =
            until(&mut cluster, crash, |cluster| up(cluster).all(|at| cluster.view(at).checkpoint > before));
        assert_final_state(&mut cluster, crash, INTERVAL - 3);
        steps
    };
    let points = enumerate(
        story,
        &[
            (&[0], AtOnce, 1),
            (&[1], AtOnce, 1),
            (&[2], AtOnce, 1),
            (&[0, 1, 2], AtOnce, 1),
            (&[0], Later, 7),
            (&[1], Later, 7),
        ],
    );
    assert!(points > 100, "{points}");
}

#[test]
fn h37_a_crash_at_every_point_of_a_state_transfer() {
    let story = |crash: Option<Crash<'_>>| {
        let mut cluster = ready(2);
        cluster.crash(2);
        // The primary stops waiting for a replica that is silent this long.
        cluster.pass(Duration::from_millis(100));
        for number in 3..=40 {
            cluster.publish(number).expect("two are a quorum");
        }
        cluster.start(2);
        let steps = until(&mut cluster, crash, |cluster| {
            let commit = up(cluster).map(|at| cluster.view(at).commit).max();
            up(cluster)
                .map(|at| cluster.view(at))
                .all(|view| view.status == Status::Normal && Some(view.commit) == commit)
        });
        assert_final_state(&mut cluster, crash, 40);
        steps
    };
    let points = enumerate(
        story,
        &[
            (&[2], AtOnce, 1),
            (&[0], AtOnce, 1),
            (&[0, 1, 2], AtOnce, 3),
            (&[0], Later, 7),
            (&[1], Later, 7),
            (&[2], Later, 7),
        ],
    );
    assert!(points > 100, "{points}");
}

/// 0 prepared two entries that no other replica has, and the others continued without it. It then becomes
/// primary with their log, and loses power while overwriting one of its own entries. Only one other replica is
/// left, and it must not wait for 0 forever.
#[test]
fn h32_a_torn_entry_of_the_chosen_log_leaves_the_head_certain() {
    for half in [0, 1] {
        let mut cluster = ready(3);
        for other in [1, 2] {
            cluster.cut.extend([(replica(0), replica(other)), (replica(other), replica(0))]);
        }
        for number in [4, 5] {
            post(&mut cluster, number);
            cluster.settle();
        }
        let slot = cluster.config.layout.slot_offset(u32::try_from(cluster.view(0).op - 1).unwrap());
        cluster.pass(Duration::from_millis(800));
        cluster.number -= 2;
        let bodies = [6, 7, 8, 9, 10, 11, 12, 13].map(|number| (cluster.key(number), "x".repeat(600)));
        let long: Vec<_> = bodies.iter().map(|(key, body)| message_of(*key, body)).collect();
        cluster.request(&long).expect("two are a quorum");
        // 2 is the primary of the next view, and 0 of the one after.
        cluster.crash(1);
        cluster.start(1);
        cluster.pass(Duration::from_millis(800));
        assert_eq!((cluster.primary(), cluster.view(1).status), (Some(2), Status::Normal));
        cluster.crash(2);
        cluster.cut.clear();
        // 0 never receives the start_view of 2's view.
        cluster.lost = vec![Command::StartView];
        let writes_it = |op: &DiskOp| matches!(op, DiskOp::Write { offset, .. } if *offset == slot);
        while !cluster.io[0].submitted.iter().any(writes_it) {
            if !step(&mut cluster) {
                cluster.advance_clock(Duration::from_millis(1));
            }
            assert!(cluster.view(0).log_view == 0, "it has that log already");
        }
        cluster.lose_power(0, |_, sector| sector == half);
        cluster.lost.clear();
        cluster.start(0);
        cluster.pass(Duration::from_millis(1_500));
        assert_eq!((cluster.view(0).status, cluster.view(1).status), (Status::Normal, Status::Normal));
        assert_recovers(&mut cluster, 11, &format!("half {half}"));
    }
}

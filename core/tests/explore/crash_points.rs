//! Every point at which a process can end, or its power go, in the midst of a view change, a checkpoint and a state
//! transfer: enumerated, not drawn. A point lies after each frame that is delivered and each disk operation that completes.
//!
//! At each point all is tried that a disk may have of the writes that no flush has covered, and of those on their way:
//!
//! | it has | tried where |
//! |---|---|
//! | nothing | everywhere |
//! | everything | there is something |
//! | what was written, and nothing of what was on its way: the process ended, the power stayed | there is both, at odd points |
//! | the first one alone | there are two, at even points |
//! | the last one alone | there are two, at odd points |
//! | all up to one of which half of the sectors are new and half are old | one has two sectors, at even points |
//!
//! A replica that is not in the midst of a state transfer has its state after each of them, whether or not others could
//! help it.
//!
//! Who fell comes back at once, or later: when the others have gone on without it, beyond another checkpoint. What costs most
//! is tried at every third or seventh point, evenly spread, so that odd and even ones meet it.

use std::time::Duration;

use Back::{AtOnce, Later};

use crate::support::cluster::{AtStake, Cluster, replica, say};
use tigerchat_core::io::DiskOp;
use tigerchat_core::vsr::replica::Status;
use tigerchat_core::wire::entry::RequestKind;
use tigerchat_core::wire::frame::Command;

/// What a disk has of writes that are not durable as its process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Left {
    Nothing,
    Everything,
    Written,
    First,
    Last,
    /// The first half of the sectors of one is new, or the second.
    Torn(bool),
}

/// Ends processes after so many steps.
#[derive(Clone, Copy, Debug)]
struct Crash<'a> {
    after: usize,
    victims: &'a [usize],
    left: Left,
    back: Back,
}

/// When those who fell come back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Back {
    AtOnce,
    /// When the others have gone on without them. Who was away before comes back in their place.
    Later,
}

/// Ops from one checkpoint to the next.
const INTERVAL: u64 = 8;

/// What was at stake at each replica after each step.
type Steps = Vec<Vec<AtStake>>;

impl Left {
    /// All that is to be tried after so many steps.
    fn all(at_stake: &AtStake, after: usize) -> Vec<Self> {
        let AtStake { written, on_their_way } = at_stake;
        let writes = written.len() + on_their_way.len();
        let has_sectors = written.iter().chain(on_their_way).any(|sectors| *sectors > 1);
        let odd = !after.is_multiple_of(2);
        let tried = [
            (Self::Nothing, true),
            (Self::Everything, writes > 0),
            (Self::Written, odd && !written.is_empty() && !on_their_way.is_empty()),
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
        let AtStake { written, on_their_way } = cluster.at_stake(at);
        let writes = [written, on_their_way].concat();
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

/// One step: the next frame, or else the next disk operation of the first node that has one. False when all is still.
pub(crate) fn step(cluster: &mut Cluster) -> bool {
    for at in 0..cluster.nodes.len() {
        let sent: Vec<_> = cluster.outside[at].sent.drain(..).collect();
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

/// Whoever has no state is in the midst of a transfer, or a crash has cost it what was durable.
fn must_have_states(cluster: &Cluster, context: &str) {
    for at in up(cluster) {
        let view = cluster.view(at);
        assert!(view.transferring || !view.state_lost, "{context}: {at} has lost its state");
    }
}

/// Lets time pass step by step until `done`, and ends processes on the way. Returns the steps there were before.
fn until(cluster: &mut Cluster, mut crash: Option<Crash<'_>>, done: impl Fn(&Cluster) -> bool) -> Steps {
    let context = format!("{crash:?}");
    let (mut steps, is_orderly) = (Steps::new(), crash.is_none());
    for _ in 0..4_000 {
        if done(cluster) {
            break;
        }
        while step(cluster) {
            steps.push((0..cluster.nodes.len()).map(|at| cluster.at_stake(at)).collect());
            if let Some(Crash { victims, left, back, .. }) = crash.take_if(|crash| crash.after == steps.len())
            {
                victims.iter().for_each(|at| left.end(cluster, *at));
                let is_back = |at: &usize| victims.contains(at) == (back == AtOnce);
                let away = (0..cluster.nodes.len()).filter(|at| cluster.nodes[*at].is_none());
                away.filter(is_back).collect::<Vec<_>>().into_iter().for_each(|at| cluster.start(at));
            }
        }
        must_have_states(cluster, &context);
        cluster.now.mono.0 += 1_000_000;
        cluster.now.wall.0 += 1_000_000;
        for at in 0..cluster.nodes.len() {
            cluster.turn(at, None);
        }
    }
    assert!(!is_orderly || done(cluster), "the story does not come to its end even without a crash");
    steps
}

/// Whoever ends while a shard is born comes back to it, and nobody is taken for somebody else.
#[test]
fn h23_every_point_of_a_birth() {
    let is_born = |cluster: &Cluster| {
        (0..3).all(|at| cluster.nodes[at].is_some() && cluster.view(at).status == Status::Normal)
    };
    let story = |crash: Option<Crash<'_>>| {
        let mut cluster = Cluster::with_slots(3, 16);
        (0..3).for_each(|at| cluster.format(at));
        (0..3).for_each(|at| cluster.start(at));
        let steps = until(&mut cluster, crash, is_born);
        // Who led when it fell gives the lead to another.
        cluster.pass(Duration::from_millis(400));
        assert!((0..3).all(|at| cluster.outside[at].stopped.is_none()), "{crash:?}");
        assert_eq!(cluster.statuses(), [Status::Normal; 3], "{crash:?}");
        cluster.register();
        cluster.open_room();
        assert_eq!(cluster.publish(1).expect("a quorum is there").seq, 1, "{crash:?}");
        steps
    };
    let points = enumerate(story, &[(&[0], AtOnce, 1), (&[2], AtOnce, 1), (&[0, 1, 2], AtOnce, 1)]);
    assert!(points > 100, "{points}");
}

/// All come back, what was acknowledged is there, and service goes on.
pub(crate) fn must_be_whole(cluster: &mut Cluster, acknowledged: u64, context: &str) {
    for at in 0..cluster.nodes.len() {
        if cluster.nodes[at].is_none() {
            cluster.start(at);
        }
    }
    must_serve(cluster, acknowledged, context);
}

/// Who is up serves, with what was acknowledged, and ends in one state.
fn must_serve(cluster: &mut Cluster, acknowledged: u64, context: &str) {
    let up: Vec<usize> = up(cluster).collect();
    cluster.settle();
    cluster.pass(Duration::from_millis(1_500));
    let waits = |cluster: &Cluster| up.iter().map(|at| cluster.replica(*at).waits_for()).collect::<Vec<_>>();
    assert!(cluster.primary().is_some(), "{context}: nobody leads: {:#?}", waits(cluster));
    cluster.register();
    // Requests that died with their primary are forgotten; the client goes on after the last that was executed.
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

/// Those who fell are away: the others serve without them, until there is a newer checkpoint. All of it is acknowledged.
fn must_go_on(cluster: &mut Cluster, acknowledged: u64, context: &str) -> u64 {
    must_serve(cluster, acknowledged, context);
    (1..=INTERVAL).map(|number| cluster.publish(number).expect(context).seq).max().unwrap_or(acknowledged)
}

/// What has to hold after a story, however it was told.
fn must_end_well(cluster: &mut Cluster, crash: Option<Crash<'_>>, mut acknowledged: u64) {
    let context = format!("{crash:?}");
    if crash.is_some_and(|crash| crash.back == Later) {
        acknowledged = must_go_on(cluster, acknowledged, &context);
    }
    must_be_whole(cluster, acknowledged, &context);
}

/// Who falls, when they come back, and at every how many-th point that is tried.
type Group = (&'static [usize], Back, usize);

/// Runs a story with a crash after its steps, of each of these groups, with all that the disks may have then. Says how many that
/// were.
fn enumerate(story: impl Fn(Option<Crash<'_>>) -> Steps, groups: &[Group]) -> usize {
    let steps = story(None);
    assert!(steps.len() > 10, "a story with something in it: {}", steps.len());
    let mut points = 0;
    for (victims, back, every) in groups {
        for (at_stake, after) in steps.iter().zip(1..).step_by(*every) {
            let of_all = victims.iter().flat_map(|at| Left::all(&at_stake[*at], after));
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
    say(cluster.key(number), &body).encode(&mut bytes).unwrap();
    cluster.number += 1;
    cluster.post_request(RequestKind::Commands, &bytes);
}

/// Three messages were acknowledged. The old primary has sent two prepares more and is gone; its backups have them, one of them
/// not flushed.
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
fn h37_every_point_of_a_view_change() {
    let story = |crash: Option<Crash<'_>>| {
        let mut cluster = without_its_primary();
        let steps = until(&mut cluster, crash, |cluster| {
            cluster.primary().is_some() && up(cluster).all(|at| cluster.view(at).status == Status::Normal)
        });
        must_end_well(&mut cluster, crash, 3);
        steps
    };
    // 0 is away from the beginning. It comes back where all three lose their power, and where another one is away.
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
fn h37_every_point_of_a_checkpoint() {
    let story = |crash: Option<Crash<'_>>| {
        // The register and the room are two ops.
        let mut cluster = ready(INTERVAL - 3);
        let before = cluster.view(1).checkpoint;
        post(&mut cluster, 90);
        post(&mut cluster, 91);
        let steps =
            until(&mut cluster, crash, |cluster| up(cluster).all(|at| cluster.view(at).checkpoint > before));
        must_end_well(&mut cluster, crash, INTERVAL - 3);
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
fn h37_every_point_of_a_state_transfer() {
    let story = |crash: Option<Crash<'_>>| {
        let mut cluster = ready(2);
        cluster.crash(2);
        // Whoever is silent for so long is not waited for.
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
        must_end_well(&mut cluster, crash, 40);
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

/// 0 prepared two entries that nobody else has, and the others went on without it. Then it is to lead, with their log, and its
/// power goes as it writes an entry of that over its own. Only one of the others is left: it must not wait for 0 for ever.
#[test]
fn h32_an_entry_of_the_chosen_log_that_a_power_cut_tore_leaves_nothing_uncertain() {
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
        let long: Vec<_> = bodies.iter().map(|(key, body)| say(*key, body)).collect();
        cluster.request(&long).expect("two are a quorum");
        // The next view is that of 2, and the one after that of 0.
        cluster.crash(1);
        cluster.start(1);
        cluster.pass(Duration::from_millis(800));
        assert_eq!((cluster.primary(), cluster.view(1).status), (Some(2), Status::Normal));
        cluster.crash(2);
        cluster.cut.clear();
        // Nobody tells it how the view of 2 began.
        cluster.lost = vec![Command::StartView];
        let writes_it = |op: &DiskOp| matches!(op, DiskOp::Write { offset, .. } if *offset == slot);
        while !cluster.outside[0].submitted.iter().any(writes_it) {
            if !step(&mut cluster) {
                cluster.only_time(Duration::from_millis(1));
            }
            assert!(cluster.view(0).log_view == 0, "it has that log already");
        }
        cluster.lose_power(0, |_, sector| sector == half);
        cluster.lost.clear();
        cluster.start(0);
        cluster.pass(Duration::from_millis(1_500));
        assert_eq!((cluster.view(0).status, cluster.view(1).status), (Status::Normal, Status::Normal));
        must_be_whole(&mut cluster, 11, &format!("half {half}"));
    }
}

//! Exhaustive enumeration of the schedules of short scenarios that deviate from the default in one or two
//! places.
//!
//! The default schedule delivers the oldest frame; if there is none, it completes a disk's oldest operation; if
//! the cluster is idle, it advances time. A [`Deviation`] changes one thing before a step. Bugs in such
//! protocols rarely need more than two deviations (delay-bounded scheduling: Emmi, Qadeer, Rakamarić, POPL
//! 2011), and random search is slow to find two that must coincide.
//!
//! After each step, all replicas must agree on what is committed. At the end, no acknowledged message may be
//! lost and service must continue. `cargo test` runs an evenly spaced sample; the nightly run sets
//! `SCHEDULES=all`.

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use crate::explore::crash_points::{assert_recovers, post, ready, step, without_its_primary};
use crate::support::cluster::Cluster;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::shard::membership::Change;
use tigerchat_core::vsr::replica::Status;
use tigerchat_core::wire::entry::Digest;

/// Schedules tried per scenario, unless all are requested.
const ORDERS: usize = 250;

/// Two deviations are paired only if they are at most this many steps apart.
const NEAR: usize = 8;

#[derive(Clone, Copy, Debug)]
enum Deviation {
    /// The next frame is lost.
    Lost,
    /// It is delivered twice.
    Twice,
    /// All frames in flight overtake it.
    Late,
    /// All disk operations complete before it arrives.
    DisksFirst,
    /// Everything stalls for longer than the primary timeout.
    Silence,
    /// A replica loses power and restarts.
    PowerCut(usize),
}

const DEVIATIONS: [Deviation; 8] = [
    Deviation::Lost,
    Deviation::Twice,
    Deviation::Late,
    Deviation::DisksFirst,
    Deviation::Silence,
    Deviation::PowerCut(0),
    Deviation::PowerCut(1),
    Deviation::PowerCut(2),
];

impl Deviation {
    fn happens(self, cluster: &mut Cluster) {
        match self {
            Self::Lost => drop(cluster.wire.pop_front()),
            Self::Twice => cluster.wire.extend(cluster.wire.front().cloned()),
            Self::Late => cluster.wire.rotate_left(usize::from(!cluster.wire.is_empty())),
            Self::DisksFirst => while (0..cluster.nodes.len()).any(|at| cluster.complete_one(at)) {},
            Self::Silence => cluster.advance_clock(Duration::from_millis(200)),
            Self::PowerCut(at) => {
                cluster.lose_power(at, |_, _| false);
                cluster.start(at);
            }
        }
    }
}

/// The deviations, each with the step before which it occurs.
type Schedule = [(usize, Deviation)];

/// Runs until `done` or a time limit. Returns the number of steps.
fn play(cluster: &mut Cluster, schedule: &Schedule, done: impl Fn(&Cluster) -> bool) -> usize {
    let (mut steps, mut to_come) = (0, schedule);
    let mut committed = BTreeMap::new();
    for _ in 0..1_000 {
        if done(cluster) {
            break;
        }
        loop {
            for at in 0..cluster.nodes.len() {
                let sent: Vec<_> = cluster.io[at].sent.drain(..).collect();
                cluster.wire.extend(sent);
            }
            while let Some(((before, deviation), rest)) = to_come.split_first()
                && *before <= steps
            {
                deviation.happens(cluster);
                to_come = rest;
            }
            if !step(cluster) {
                break;
            }
            steps += 1;
            assert_agree(cluster, &mut committed, schedule);
        }
        cluster.now.mono.0 += 1_000_000;
        cluster.now.wall.0 += 1_000_000;
        (0..cluster.nodes.len()).for_each(|at| cluster.turn(at, None));
    }
    assert!(!schedule.is_empty() || done(cluster), "the orderly story does not come to its end");
    steps
}

/// Asserts that all replicas execute the same entry at each op (I02).
fn assert_agree(cluster: &Cluster, committed: &mut BTreeMap<u64, Digest>, schedule: &Schedule) {
    for at in (0..cluster.nodes.len()).filter(|at| cluster.nodes[*at].is_some()) {
        let op = cluster.view(at).commit;
        if let Some((_, digest)) = cluster.replica(at).committed(op) {
            let known = committed.entry(op).or_insert(digest);
            assert_eq!(*known, digest, "{schedule:?}: op {op} of replica {at}");
        }
    }
}

/// Runs a scenario under its schedules. Returns how many there were.
fn enumerate(story: impl Fn(&Schedule) -> usize + Sync) -> usize {
    let steps = story(&[]);
    assert!(steps > 10, "a story with something in it: {steps}");
    let singles: Vec<_> = (0..steps).flat_map(|at| DEVIATIONS.map(|deviation| (at, deviation))).collect();
    let later = |one: &(usize, Deviation)| {
        let first = *one;
        let near = singles.iter().filter(move |two| (first.0..=first.0 + NEAR).contains(&two.0));
        near.map(move |two| vec![first, *two])
    };
    let pairs = singles.iter().flat_map(later);
    let orders: Vec<Vec<_>> = singles.iter().map(|one| vec![*one]).chain(pairs).collect();
    let all = std::env::var("SCHEDULES").is_ok_and(|which| which == "all");
    println!("{steps} steps, {} orders", orders.len());
    let try_some = |first: usize, apart: usize| {
        orders[first..].iter().step_by(apart).filter(|order| story(order) > 0).count()
    };
    if !all {
        return try_some(0, orders.len() / ORDERS);
    }
    // Run in parallel, because one scenario takes longer than all others together.
    let cores = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| {
        let shares: Vec<_> = (0..cores).map(|core| scope.spawn(move || try_some(core, cores))).collect();
        shares.into_iter().map(|share| share.join().expect("all its orders passed")).sum()
    })
}

#[test]
fn h01_a_view_change_in_every_order() {
    let orders = enumerate(|schedule| {
        let mut cluster = without_its_primary();
        cluster.start(0);
        let steps = play(&mut cluster, schedule, |cluster| {
            cluster.primary().is_some() && cluster.statuses() == [Status::Normal; 3]
        });
        assert_recovers(&mut cluster, 3, &format!("{schedule:?}"));
        steps
    });
    assert!(orders >= ORDERS, "{orders}");
}

#[test]
fn h58_a_leader_transfer_in_every_order() {
    let orders = enumerate(|schedule| {
        let mut cluster = ready(3);
        post(&mut cluster, 4);
        for _ in 0..2 {
            step(&mut cluster);
        }
        assert_eq!(cluster.transfer_leader(1), None);
        post(&mut cluster, 5);
        let steps = play(&mut cluster, schedule, |cluster| {
            cluster.primary() == Some(1) && cluster.statuses() == [Status::Normal; 3]
        });
        assert_recovers(&mut cluster, 3, &format!("{schedule:?}"));
        steps
    });
    assert!(orders >= ORDERS, "{orders}");
}

/// A standby is promoted while two requests are in flight, so three voters become four.
#[test]
fn h57_a_promotion_in_every_order() {
    let orders = enumerate(|schedule| {
        let mut cluster = ready(3);
        let id = cluster.join();
        assert_eq!(cluster.change(&Change::Standby { id, address: Vec::new() }), None);
        cluster.pass(Duration::from_millis(100));
        // An entry of the current configuration must be committed first.
        assert_eq!(cluster.change_once(&Change::Promote { id }), Some(ErrorCode::PrimaryNotSettled));
        cluster.post_change(&Change::Promote { id });
        post(&mut cluster, 4);
        post(&mut cluster, 5);
        let is_voter =
            |cluster: &Cluster, at| cluster.replica(at).members().voters().any(|voter| voter == id);
        let steps = play(&mut cluster, schedule, |cluster| (0..4).all(|at| is_voter(cluster, at)));
        assert_recovers(&mut cluster, 3, &format!("{schedule:?}"));
        steps
    });
    assert!(orders >= ORDERS, "{orders}");
}

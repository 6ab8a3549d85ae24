//! The runner of one case: starts a cluster with clients, injects the rounds of a fault, and checks the final logs.

use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::json;

use crate::cases::Row;
use crate::cluster::{Cluster, REPLICAS, Status};
use crate::measured::Measured;
use crate::traffic::{Client, Observed, ROOM, TIMEOUT, Traffic, panic_message, wait_until};

/// Messages before the first fault, so that checkpoints exist and the log has wrapped.
const WARM_UP: usize = 400;
/// How long a cluster is observed after it has recovered.
const AFTERWARDS: Duration = Duration::from_millis(50);

pub struct Stage {
    pub cluster: Cluster,
    traffic: Traffic,
    status: Status,
    /// Messages in flight at each fault.
    in_flight: Vec<u64>,
    measured: Measured,
}

/// The result of a case.
#[derive(Default)]
pub struct Outcome {
    pub rounds: usize,
    pub acknowledged: usize,
    pub lost: usize,
    pub doubled: usize,
    /// From each fault to the first acknowledgement of a message that was sent after it.
    pub without_service: Vec<Duration>,
    /// The longest time without an acknowledgement in all rounds, healing included.
    pub longest_pause: Duration,
    /// Messages in flight at each fault.
    pub in_flight: Vec<u64>,
    pub measured: Measured,
    pub failed: Option<String>,
}

impl Stage {
    fn start(row: &Row) -> Self {
        let cluster = Cluster::start(row.name, REPLICAS, row.proxied, "dev", row.scrub_cycle);
        let traffic = Traffic::start(&cluster);
        let (status, measured) = (Status::default(), Measured::default());
        Self { cluster, traffic, status, in_flight: Vec::new(), measured }
    }

    fn warm_up(&mut self) {
        for _ in 0..WARM_UP / 50 {
            self.traffic.fill_window();
        }
        wait_until("messages are acknowledged", || self.traffic.count() >= WARM_UP);
        self.settle();
    }

    pub fn primary(&self) -> usize {
        self.status.primary().expect("settled")
    }

    /// One of the running backups.
    pub fn backup(&self, which: usize) -> usize {
        let primary = self.primary();
        let backups: Vec<usize> = self.cluster.alive().into_iter().filter(|one| *one != primary).collect();
        backups[which % backups.len()]
    }

    /// The commit number when the cluster last settled.
    pub fn committed(&self) -> u64 {
        self.status.committed
    }

    pub fn fault(&mut self, does: impl FnOnce(&mut Cluster)) -> Instant {
        self.fault_by(|stage| does(&mut stage.cluster))
    }

    /// Injects a fault with a window of messages in flight, and returns the time of injection.
    pub fn fault_by(&mut self, does: impl FnOnce(&mut Self)) -> Instant {
        self.traffic.fill_window();
        self.in_flight.push(self.traffic.in_flight());
        let at = Instant::now();
        does(self);
        at
    }

    /// Publishes `messages` with a full window, which stays full until [`Self::relieve`].
    pub fn load(&self, messages: usize) {
        self.traffic.keep_full(true);
        let goal = self.traffic.count() + messages;
        wait_until("messages are acknowledged", || self.traffic.count() >= goal);
    }

    /// Publishes with a full window until another replica leads.
    pub fn load_until_replaced(&self, primary: usize) {
        self.traffic.keep_full(true);
        wait_until("another replica leads", || {
            let members = self.cluster.status().members;
            members.iter().any(|member| member.role == "primary" && member.id != primary)
        });
        self.relieve();
    }

    /// Waits until writes are refused for lack of space. Then nothing may be acknowledged, and every edge must serve reads.
    pub fn refuses_and_reads(&self) {
        self.traffic.wait_for_refusal();
        let acknowledged = self.traffic.count();
        for edge in &self.cluster.edges {
            let mut reader = Client::connect(*edge, &self.cluster.token);
            let newest = json!({"room": ROOM, "limit": 1, "consistency": "linearizable"});
            reader.send(&json!({"id": 2, "history": newest}));
            let head: usize = reader.wait_for("history")["head"].as_str().unwrap().parse().unwrap();
            assert!(head >= acknowledged, "{acknowledged} are acknowledged, {head} can be read");
        }
        assert_eq!(self.traffic.count(), acknowledged, "acknowledged despite full disks");
    }

    /// Times [`Self::load`].
    pub fn time(&self, messages: usize) -> Duration {
        let began = Instant::now();
        self.load(messages);
        began.elapsed()
    }

    /// Transfers leadership to `to` with a full window, and records the latencies before and during the transfer.
    pub fn transfer_leader(&mut self, to: usize, before: usize) -> Instant {
        let began = Instant::now();
        self.load(before);
        let (mut took, mut ended) = (Duration::ZERO, began);
        let at = self.fault(|cluster| {
            took = cluster.transfer_leader(to);
            ended = Instant::now();
        });
        self.hold(ended, Duration::from_millis(50));
        let latencies =
            [(began, at), (ended - took, ended)].map(|(from, until)| self.traffic.latencies(from, until));
        self.measured.add_transfer(latencies, took);
        at
    }

    /// Compares how long the same number of messages took with all replicas and without one.
    pub fn compare(&mut self, all: Duration, without_one: Duration) {
        self.measured.add_throughput(all, without_one);
    }

    pub fn relieve(&self) {
        self.traffic.keep_full(false);
    }

    /// Waits until service is back, then leaves the fault in place for `time`.
    pub fn hold(&self, fault: Instant, time: Duration) {
        wait_until("service is back", || self.traffic.first_after(fault).is_some());
        sleep(time);
    }

    /// Waits until there is a primary, all replicas vote, and each has every op that is committed now.
    fn settle(&mut self) {
        let began = Instant::now();
        let mut goal = None;
        loop {
            self.status = self.cluster.status();
            let members = &self.status.members;
            let leads = members.iter().any(|member| member.role == "primary");
            let vote = members.iter().filter(|member| ["primary", "voter"].contains(&member.role.as_str()));
            if leads && vote.count() == REPLICAS {
                let goal = *goal.get_or_insert(self.status.committed);
                // An acknowledgement from before a kill says nothing about the restarted process.
                if members.iter().all(|member| member.last_seen > began && member.acknowledged >= goal) {
                    return;
                }
            }
            assert!(began.elapsed() < TIMEOUT, "not settled within {TIMEOUT:?}: {:?}", self.status);
            sleep(Duration::from_millis(20));
        }
    }
}

/// Runs all rounds of a case, and checks the final state.
pub fn run_case(row: &Row, rounds: usize) -> Outcome {
    let mut outcome = Outcome::default();
    let mut stage = Stage::start(row);
    let played = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        stage.warm_up();
        for round in 0..rounds {
            let fault = (row.round)(&mut stage, round);
            stage.settle();
            sleep(AFTERWARDS);
            let until = Instant::now();
            outcome.without_service.push(stage.traffic.first_after(fault).expect("waited for"));
            outcome.longest_pause = outcome.longest_pause.max(stage.traffic.longest_pause(fault, until));
            outcome.rounds += 1;
        }
    }));
    outcome.in_flight.clone_from(&stage.in_flight);
    stage.measured.set_refused(stage.traffic.refused());
    outcome.measured = std::mem::take(&mut stage.measured);
    if let Err(panic) = played {
        outcome.failed = Some(format!("{}\n{}", panic_message(&*panic), stage.cluster.log_tails()));
        return outcome;
    }
    let Stage { mut cluster, traffic, .. } = stage;
    match traffic.finish() {
        Ok(observed) => verify(&mut cluster, &observed, &mut outcome),
        Err(why) => outcome.failed = Some(why),
    }
    if let Some(why) = &mut outcome.failed {
        *why = format!("{why}\n{}", cluster.log_tails());
    }
    outcome
}

/// Every acknowledged message once, in its place, in the log of every replica and in what the subscriber saw.
fn verify(cluster: &mut Cluster, observed: &Observed, outcome: &mut Outcome) {
    outcome.acknowledged = observed.acknowledged.len();
    cluster.stop_edges();
    let mut lost = BTreeSet::new();
    let mut doubled: BTreeSet<u64> = BTreeSet::new();
    let mut check = |log: &[u64]| {
        let mut once = BTreeSet::new();
        doubled.extend(log.iter().filter(|number| !once.insert(**number)));
        let place = |seq: u64| log.get(usize::try_from(seq - 1).unwrap());
        let gone = observed.acknowledged.iter().filter(|one| place(one.seq) != Some(&one.number));
        lost.extend(gone.map(|one| one.number));
    };
    let in_order = observed.seen.iter().zip(1..).all(|((seq, _), expected)| *seq == expected);
    let seen: Vec<u64> = observed.seen.iter().map(|(_, number)| *number).collect();
    check(&seen);
    if !in_order {
        outcome.failed = Some("the subscriber missed an event, or saw one twice or out of order".into());
    }
    for replica in cluster.alive() {
        match final_log(cluster, replica, seen.len()) {
            Ok(log) => {
                check(&log);
                if log != seen {
                    outcome.failed =
                        Some(format!("the log of replica {replica} is not what the subscriber saw"));
                }
            }
            Err(why) => outcome.failed = Some(format!("replica {replica}: {why}")),
        }
    }
    (outcome.lost, outcome.doubled) = (lost.len(), doubled.len());
}

/// The last replica to start may still be catching up, so this polls its file until it has everything.
fn final_log(cluster: &mut Cluster, replica: usize, len: usize) -> Result<Vec<u64>, String> {
    let began = Instant::now();
    while began.elapsed() < TIMEOUT && cluster.log_of(replica, ROOM).is_ok_and(|log| log.len() < len) {
        sleep(Duration::from_millis(50));
    }
    cluster.kill(replica);
    cluster.log_of(replica, ROOM)
}

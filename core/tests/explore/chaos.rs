//! Randomized tests of replicas: frames are lost, duplicated and reordered, disk operations complete in any
//! order, and crashes keep any subset of unflushed sectors. Every second run also has temporary buffer
//! shortages. The runs are small enough for every `cargo test`; `io-sim` goes further.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::support::cluster::{Cluster, message_of};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};
use tigerchat_core::io::DiskOp;
use tigerchat_core::pool::Draft;
use tigerchat_core::types::Address;
use tigerchat_core::vsr::replica::Status;
use tigerchat_core::wire::chat::Outcome;
use tigerchat_core::wire::codec::Reader;
use tigerchat_core::wire::entry::{Digest, RequestKind};
use tigerchat_core::wire::frame::{Command, Frame};

const SECTOR: usize = 4096;

struct Chaos {
    cluster: Cluster,
    random: ChaCha8Rng,
    /// The digest that the first replica executed at each op.
    log: BTreeMap<u64, Digest>,
    executed: Vec<u64>,
    /// The outcomes of acknowledged messages.
    acknowledged: BTreeMap<u64, Outcome>,
    asked: u64,
    commands: Vec<u8>,
    crashes: u32,
    views: u64,
    loss: u64,
    /// Buffers withheld from each replica, in runs with buffer shortages.
    taken: Option<Vec<Vec<Draft>>>,
}

impl Chaos {
    fn new(seed: u64) -> Self {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let replicas = [3, 3, 3, 5, 1][usize::try_from(random.next_u64() % 5).unwrap()];
        let cluster = Cluster::new(replicas).with_room();
        let executed = vec![0; usize::from(replicas)];
        let loss = [0, 2, 10, 30][usize::try_from(random.next_u64() % 4).unwrap()];
        let taken = (!seed.is_multiple_of(2)).then(|| executed.iter().map(|_| Vec::new()).collect());
        Self {
            cluster,
            random,
            log: BTreeMap::new(),
            executed,
            acknowledged: BTreeMap::new(),
            asked: 0,
            commands: Vec::new(),
            crashes: 0,
            views: 0,
            loss,
            taken,
        }
    }

    fn chance(&mut self, percent: u64) -> bool {
        self.random.next_u64() % 100 < percent
    }

    fn below(&mut self, bound: usize) -> usize {
        usize::try_from(self.random.next_u64() % bound.max(1) as u64).unwrap()
    }

    /// Takes all but a few sector-sized buffers from a replica, or gives them back.
    fn buffers(&mut self) {
        let Some(mut taken) = self.taken.take() else { return };
        if self.chance(2) {
            let (at, leaves) = (self.below(taken.len()), self.below(4));
            let pool = self.cluster.io[at].pool.clone();
            let left = pool.free(SECTOR);
            if std::mem::take(&mut taken[at]).is_empty() {
                taken[at].extend((leaves..left).map(|_| pool.draft(SECTOR).expect("counted")));
            }
        }
        self.taken = Some(taken);
    }

    fn step(&mut self) {
        self.buffers();
        self.disks();
        self.frames();
        if self.chance(30) {
            let by = 1_000_000 * (1 + self.random.next_u64() % 10);
            self.cluster.now.mono.0 += by;
            self.cluster.now.wall.0 += by;
        }
        for at in 0..self.executed.len() {
            self.cluster.turn(at, None);
        }
        if self.random.next_u64().is_multiple_of(200) {
            let at = self.below(self.executed.len());
            self.crash(at);
        }
        if self.random.next_u64().is_multiple_of(1500) {
            (0..self.executed.len()).for_each(|at| self.crash(at));
        }
        if self.chance(3) {
            let at = self.below(self.executed.len());
            if self.cluster.nodes[at].is_none() {
                self.cluster.start(at);
                self.executed[at] = 0;
            }
        }
        self.client();
        self.observe();
    }

    fn disks(&mut self) {
        for at in 0..self.executed.len() {
            while !self.cluster.io[at].submitted.is_empty() && self.chance(60) {
                let pending = self.cluster.io[at].submitted.len();
                let which = self.below(pending);
                let op = self.cluster.io[at].submitted.remove(which);
                let event = self.cluster.complete(at, op);
                self.cluster.turn(at, Some(event));
            }
        }
    }

    fn frames(&mut self) {
        for at in 0..self.executed.len() {
            let sent: Vec<_> = self.cluster.io[at].sent.drain(..).collect();
            self.cluster.wire.extend(sent);
        }
        for _ in 0..self.cluster.wire.len() {
            let which = self.below(self.cluster.wire.len());
            if self.chance(40) {
                continue;
            }
            let (from, to, frame) = self.cluster.wire.swap_remove_back(which).unwrap();
            if self.chance(5) {
                self.cluster.wire.push_back((from, to, frame.clone()));
            }
            if !self.chance(self.loss) && self.has_buffer(to, &frame) {
                self.cluster.deliver(from, to, frame);
            }
        }
    }

    fn has_buffer(&self, to: Address, frame: &Frame) -> bool {
        let Address::Replica { replica, .. } = to else { return true };
        frame.payload.is_none() || self.cluster.io[usize::from(replica.0)].pool.free(frame.body().len()) > 0
    }

    /// Crashes a process, keeping a random subset of its unflushed sectors.
    fn crash(&mut self, at: usize) {
        if self.cluster.nodes[at].is_none() {
            return;
        }
        self.crashes += 1;
        for op in std::mem::take(&mut self.cluster.io[at].submitted) {
            if let DiskOp::Write { offset, data, .. } = op {
                for (index, sector) in data.as_chunks::<SECTOR>().0.iter().enumerate() {
                    if self.chance(50) {
                        let start = offset + (index * SECTOR) as u64;
                        self.cluster.io[at].part(start, SECTOR).copy_from_slice(sector);
                    }
                }
            }
        }
        self.cluster.crash(at);
    }

    fn client(&mut self) {
        let replies = std::mem::take(&mut self.cluster.to_edge);
        for frame in replies {
            let (number, session) = (frame.header.a.get(), frame.header.b.get());
            match frame.header.command() {
                Command::Reply if number == 0 && session != self.cluster.session => {
                    (self.cluster.session, self.cluster.number) = (session, 0);
                    self.next_request();
                }
                Command::Reply
                    if number == self.cluster.number && session == self.cluster.session && number > 0 =>
                {
                    let outcome = Outcome::decode(&mut Reader::new(frame.body())).unwrap();
                    assert_eq!(outcome.error, None);
                    let known = self.acknowledged.insert(self.asked, outcome);
                    assert!(known.is_none_or(|known| known.seq == outcome.seq), "doubled");
                    self.asked += 1;
                    self.commands = Vec::new();
                    self.next_request();
                }
                Command::Eviction if session == self.cluster.session => {
                    self.cluster.session = 0;
                }
                _ => {}
            }
        }
        if self.chance(10) {
            if self.cluster.session == 0 {
                self.cluster.post_request(RequestKind::Register, &[]);
            } else {
                if self.commands.is_empty() {
                    self.next_request();
                }
                let commands = self.commands.clone();
                self.cluster.post_request(RequestKind::Commands, &commands);
            }
        }
    }

    fn next_request(&mut self) {
        self.cluster.number += 1;
        if self.commands.is_empty() {
            let key = self.cluster.key(self.asked);
            let body = self.asked.to_string();
            message_of(key, &body).encode(&mut self.commands).unwrap();
        }
    }

    fn observe(&mut self) {
        for at in 0..self.executed.len() {
            if self.cluster.nodes[at].is_none() {
                continue;
            }
            assert_eq!(self.cluster.io[at].stopped, None);
            let view = self.cluster.view(at);
            self.views = self.views.max(view.view);
            for op in self.executed[at] + 1..=view.commit {
                if let Some((_, digest)) = self.cluster.replica(at).committed(op) {
                    let agreed = self.log.entry(op).or_insert(digest);
                    assert_eq!(*agreed, digest, "op {op} of replica {at}");
                }
            }
            self.executed[at] = view.commit;
        }
    }

    fn finish(mut self, seed: u64) -> (u32, u64, u64) {
        self.taken = None;
        for at in 0..self.executed.len() {
            if self.cluster.nodes[at].is_none() {
                self.cluster.start(at);
            }
        }
        self.cluster.settle();
        self.cluster.pass(Duration::from_secs(12));
        self.cluster.register();
        let key = self.cluster.key(1 << 40);
        let last = self.cluster.request(&[message_of(key, "last")]).unwrap_or_else(|| {
            panic!(
                "seed {seed}: no service: {:#?}",
                (0..self.executed.len()).map(|at| self.cluster.view(at)).collect::<Vec<_>>()
            )
        });
        assert!(last[0].seq >= self.acknowledged.len() as u64);
        self.cluster.pass(Duration::from_secs(2));
        let views: Vec<_> = (0..self.executed.len()).map(|at| self.cluster.view(at)).collect();
        for at in 0..self.executed.len() {
            assert_eq!(self.cluster.view(at).status, Status::Normal, "seed {seed}: {views:#?}");
            assert_eq!(self.cluster.view(at).commit, self.cluster.view(0).commit, "seed {seed} replica {at}");
            assert_eq!(self.cluster.state(at), self.cluster.state(0), "seed {seed} replica {at}");
        }
        (self.crashes, self.views, self.acknowledged.len() as u64)
    }
}

#[test]
fn no_schedule_loses_or_duplicates_an_acknowledged_message() {
    let first: u64 = std::env::var("CHAOS_START").map_or(0, |start| start.parse().unwrap());
    let count: u64 = std::env::var("CHAOS_SEEDS").map_or(40, |count| count.parse().unwrap());
    let (mut crashes, mut views, mut acknowledged) = (0, 0, 0);
    for seed in first..first + count {
        let mut chaos = Chaos::new(seed);
        for _ in 0..3000 {
            chaos.step();
        }
        let (c, v, a) = chaos.finish(seed);
        (crashes, views, acknowledged) = (crashes + c, views + v, acknowledged + a);
        if count == 1 || std::env::var("CHAOS_VERBOSE").is_ok() {
            println!("seed {seed}: {c} crashes, {v} views, {a} acknowledged");
        }
    }
    assert!(crashes > 0 && views > 0 && acknowledged > 0);
    println!("{crashes} crashes, {views} views, {acknowledged} acknowledged");
}

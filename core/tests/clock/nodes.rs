//! Three nodes that compare their times over a network without delay.

use tigerchat_core::clock::{NodeClock, Standing};
use tigerchat_core::types::{Instant, Now, ReplicaId, UnixNanos};

use super::{DAY, SECOND, YEAR};
use crate::support::cluster::{CLUSTER, SHARD, replica};

const BEGINNING: u64 = 50 * YEAR;

struct Nodes {
    elapsed: u64,
    /// How far each system clock is ahead.
    ahead: [u64; 3],
    clocks: [Option<NodeClock>; 3],
}

impl Nodes {
    fn start(ahead: [u64; 3], running: &[usize]) -> Self {
        let mut nodes = Self { elapsed: 0, ahead, clocks: [None, None, None] };
        nodes.boot(running);
        nodes
    }

    fn system(&self, at: usize) -> Now {
        Now { mono: Instant(self.elapsed), wall: UnixNanos(BEGINNING + self.elapsed + self.ahead[at]) }
    }

    fn boot(&mut self, nodes: &[usize]) -> Vec<u64> {
        nodes.iter().for_each(|at| self.clocks[*at] = Some(NodeClock::new(self.system(*at))));
        self.run()
    }

    /// Runs for eight seconds, and returns how far the time of each running node is ahead.
    fn run(&mut self) -> Vec<u64> {
        self.run_rounds(16)
    }

    /// Like [`Self::run`], for rounds of half a second.
    fn run_rounds(&mut self, rounds: u32) -> Vec<u64> {
        let mut times = Vec::new();
        for _ in 0..rounds {
            self.elapsed += SECOND / 2;
            let readings = [0, 1, 2].map(|at| self.system(at)).into_iter().zip(&mut self.clocks);
            times = readings.filter_map(|(system, clock)| Some(clock.as_mut()?.read(system).0)).collect();
            for at in 0..3 {
                let Some(clock) = &mut self.clocks[at] else { continue };
                let mut frames = clock.compare((CLUSTER, SHARD), replica(at), &[2, 1, 0].map(ReplicaId));
                while let Some(frame) = frames.pop() {
                    let receiver = self.clocks[frame.header.receiver.get() as usize].as_mut();
                    frames.extend(receiver.and_then(|clock| clock.on_frame(&frame)));
                }
            }
        }
        times.into_iter().map(|time| time - BEGINNING - self.elapsed).collect()
    }

    fn clock(&mut self, at: usize) -> &mut NodeClock {
        self.clocks[at].as_mut().unwrap()
    }
}

#[test]
fn a_step_of_up_to_three_seconds_is_followed_and_any_is_reported() {
    let mut nodes = Nodes::start([0; 3], &[0, 1, 2]);
    nodes.ahead = [3 * SECOND, 4 * SECOND, 0];
    assert_eq!(nodes.run(), [3 * SECOND, 0, 0]);
    assert_eq!([0, 1, 2].map(|at| nodes.clock(at).offset_ms()), [3_000, 4_000, 0]);
}

#[test]
fn a_step_on_all_nodes_is_followed_once_a_majority_is_confirmed() {
    let mut nodes = Nodes::start([0; 3], &[0, 1, 2]);
    nodes.ahead = [YEAR; 3];
    assert_eq!(nodes.run(), [0; 3]);
    nodes.clock(0).confirm();
    assert_eq!(nodes.run(), [0; 3]);
    (0..2).for_each(|at| nodes.clock(at).confirm());
    assert_eq!(nodes.run(), [YEAR; 3]);
}

#[test]
fn a_majority_that_boots_with_wrong_clocks_joins_the_node_that_kept_running() {
    let mut nodes = Nodes::start([0; 3], &[0, 1, 2]);
    nodes.ahead = [YEAR; 3];
    assert_eq!(nodes.boot(&[0, 1]), [0; 3]);
    assert_eq!(nodes.boot(&[2]), [0; 3]);
}

#[test]
fn the_first_node_to_boot_does_not_impose_its_time() {
    let mut nodes = Nodes::start([DAY, 0, 0], &[0]);
    assert_eq!(nodes.clock(0).anchor(), None);
    assert_eq!(nodes.boot(&[1]), [DAY, 0]);
    assert_eq!(nodes.clock(0).state().standing, Standing::Disputed);
    assert_eq!(nodes.boot(&[2]), [0; 3]);
}

#[test]
fn a_dispute_outlasts_the_node_that_has_raised_it() {
    let mut nodes = Nodes::start([DAY, 0, 0], &[0, 1]);
    nodes.clocks[1] = None;
    nodes.run();
    assert_eq!(nodes.clock(0).state().standing, Standing::Disputed);
}

#[test]
fn a_dispute_ends_when_the_wrong_clock_is_corrected() {
    let mut nodes = Nodes::start([DAY, 0, 0], &[0, 1]);
    nodes.ahead = [0; 3];
    assert_eq!(nodes.run(), [0; 2]);
    assert_eq!(nodes.clock(0).state().standing, Standing::Agreed);
}

#[test]
fn a_step_forward_ends_a_dispute_only_when_it_is_confirmed() {
    let mut nodes = Nodes::start([DAY, 0, 0], &[0, 1]);
    nodes.ahead = [DAY; 3];
    assert_eq!(nodes.run(), [DAY, 0]);
    assert_eq!(nodes.clock(1).state().standing, Standing::Disputed);
    nodes.clock(1).confirm();
    assert_eq!(nodes.run(), [DAY; 2]);
    assert_eq!(nodes.clock(0).state().standing, Standing::Agreed);
}

#[test]
fn a_booting_node_keeps_the_agreed_time_of_a_node_that_then_boots_too() {
    let mut nodes = Nodes::start([0; 3], &[0, 1]);
    nodes.ahead[0] = DAY;
    nodes.clocks[0] = Some(NodeClock::new(nodes.system(0)));
    nodes.run_rounds(1);
    assert_eq!(nodes.clock(0).state().standing, Standing::Checking);

    assert_eq!(nodes.boot(&[1]), [0; 2]);
}

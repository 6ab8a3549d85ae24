//! Tests of when small requests, small entries and the acknowledgements of spare backups leave.

use tigerchat_core::edge::EdgeTimeouts;
use tigerchat_core::types::ConnectionId;
use tigerchat_core::vsr::replica::ProtocolTimeouts;
use tigerchat_core::wire::frame::Command;

use crate::support::cluster::{Cluster, replica};
use crate::support::gateway::{Harness, limits};

const PLAIN: usize = 0;
const BATCHING: usize = 2;

struct Publisher {
    harness: Harness,
    edge: usize,
    client: ConnectionId,
    sent: u32,
}

impl Publisher {
    fn on(edge: usize) -> Self {
        let mut cluster = Cluster::with_slots(3, 1024);
        cluster.protocol_timeouts = ProtocolTimeouts::recommended();
        let mut harness = Harness::on(cluster);
        harness.add_edge_with_timeouts(503, limits(), EdgeTimeouts::recommended());
        harness.pass(100);
        let client = harness.client(edge, 1, "ada");
        let mut publisher = Self { harness, edge, client, sent: 0 };
        // The spare backup learned too late of the last commit, so its next eight acknowledgements are prompt.
        for _ in 0..8 {
            publisher.publish(1);
            publisher.harness.pass(20);
        }
        publisher
    }

    /// Publishes in separate turns, without any time passing. Returns the acknowledgements since the last call.
    fn publish(&mut self, count: u64) -> usize {
        for _ in 0..count {
            self.sent += 1;
            self.harness.publish(self.edge, self.client, 10 + self.sent, &self.harness.key(self.sent), "x");
        }
        self.harness.frames(self.client).concat().matches(r#""publish":"#).count()
    }

    /// The requests and the entries in flight.
    fn in_flight(&mut self) -> (u64, u64) {
        let primary = self.harness.cluster.view(0);
        (self.harness.edge(self.edge).stats().requests_in_flight, primary.op - primary.commit)
    }
}

#[test]
fn small_batches_wait_behind_the_one_in_flight_for_a_limited_time() {
    for (edge, waiting, released) in [(PLAIN, (3, 1), (3, 2)), (BATCHING, (1, 1), (2, 2))] {
        let mut publisher = Publisher::on(edge);
        assert_eq!(publisher.publish(1), 1, "an idle shard adds no delay");
        publisher.harness.cluster.log_held = vec![0, 1, 2];
        publisher.publish(3);
        publisher.harness.pass(9);
        assert_eq!(publisher.in_flight(), waiting);
        publisher.harness.pass(1);
        assert_eq!(publisher.in_flight(), released);
        publisher.harness.cluster.log_held.clear();
        assert_eq!(publisher.publish(1), 4);
    }
}

#[test]
fn over_a_long_distance_small_batches_are_spread_over_the_round_trip() {
    const ROUND_TRIP_MS: u64 = 80;
    for edge in [PLAIN, BATCHING] {
        let mut publisher = Publisher::on(edge);
        for _ in 0..30 {
            publisher.harness.cluster.log_held = vec![0, 1, 2];
            publisher.publish(1);
            publisher.harness.pass(ROUND_TRIP_MS);
            publisher.harness.cluster.log_held.clear();
            publisher.harness.pass(20);
        }
        publisher.harness.cluster.log_held = vec![0, 1, 2];
        publisher.publish(1);
        let quarter = |()| {
            publisher.publish(1);
            publisher.harness.pass(ROUND_TRIP_MS / 8);
            let (_, entries) = publisher.in_flight();
            publisher.harness.pass(ROUND_TRIP_MS / 8);
            entries
        };
        // The window and the pipeline hold four batches.
        assert_eq!([(); 4].map(quarter), [1, 2, 3, 4]);
    }
}

#[test]
fn a_spare_backup_acknowledges_every_few_entries_and_the_last_one_later() {
    let mut publisher = Publisher::on(PLAIN);
    (publisher.harness.cluster.cut, publisher.harness.cluster.missed) =
        (vec![(replica(2), replica(0))], Some(Vec::new()));
    let first = publisher.harness.cluster.view(0).op;
    assert_eq!(publisher.publish(8), 8);
    publisher.harness.pass(8);
    let acks = publisher
        .harness
        .cluster
        .missed
        .iter()
        .flatten()
        .filter(|it| it.header.command() == Command::PrepareOk);
    assert_eq!(acks.map(|it| it.header.op.get() - first).collect::<Vec<_>>(), [1, 4, 7, 8]);
}

#[test]
fn a_spare_backup_that_is_needed_delays_ever_fewer_entries_by_a_millisecond() {
    let mut publisher = Publisher::on(PLAIN);
    publisher.harness.cluster.crash(1);
    let is_late = |_: &u64| {
        let is_late = publisher.publish(1) == 0;
        publisher.harness.pass(1);
        assert_eq!(publisher.publish(0), usize::from(is_late));
        is_late
    };
    assert_eq!((0..120).filter(is_late).collect::<Vec<_>>(), [1, 17, 49, 113]);
}

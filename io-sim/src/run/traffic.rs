//! The counts of a large run: what its machines send to each other after healing, idle and with messages in its room.
//! `docs/operating/scale.md` is derived from them.

use std::collections::BTreeMap;
use std::time::Duration;

use tigerchat_core::io::Transport;
use tigerchat_core::shard::map::DIRECTORY;
use tigerchat_core::types::Instant;
use tigerchat_core::wire::frame::Command;

use crate::faults::cluster::CREATED;
use crate::observe::history::clients::ClientEvent;
use crate::workload::users::{Kind, Request, User};
use crate::workload::{residents, tenants};
use crate::world::World;
use crate::world::network::Place;
use crate::world::routing::is_for_agent;

/// The time in which edges register, dead edges' leases expire, and shards become idle.
const WARM_UP_S: u64 = 12;
/// The length of one measurement.
const WINDOW_S: u64 = 4;
const MESSAGES_PER_S: u32 = 10;
const SECOND: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Traffic {
    by_kind: BTreeMap<String, Sums>,
    /// When each machine last sent to each other.
    last_sent: BTreeMap<[Place; 2], Instant>,
}

#[derive(Debug, Default)]
struct Sums {
    frames: u64,
    bytes: u64,
    /// The frames that each machine has sent or received.
    by_host: BTreeMap<Place, u64>,
}

impl Traffic {
    fn add(&mut self, kind: &str, hosts: [Place; 2], bytes: usize) {
        let sums = self.by_kind.entry(kind.to_owned()).or_default();
        sums.frames += 1;
        sums.bytes += bytes as u64;
        for host in hosts {
            *sums.by_host.entry(host).or_default() += 1;
        }
    }

    fn table(&self, title: &str) -> String {
        let heading = format!("{title:<32} {:>10} {:>10} {:>16}", "count/s", "bytes/s", "busiest machine");
        let rows = self.by_kind.iter().map(|(kind, sums)| {
            let busiest = sums.by_host.values().copied().max().unwrap_or(0);
            let [frames, bytes, busiest] = [sums.frames, sums.bytes, busiest].map(|sum| sum / WINDOW_S);
            format!("  {kind:<30} {frames:>10} {bytes:>10} {busiest:>16}")
        });
        Vec::from_iter([heading].into_iter().chain(rows)).join("\n")
    }
}

impl World<'_> {
    pub(crate) fn count_frame(&mut self, from: Place, to: Place, command: Command, frame: &[u8]) {
        let Some(traffic) = &mut self.traffic else { return };
        let hosts = [from, to].map(|place| self.processes[place].host);
        if hosts[0] == hosts[1] {
            return;
        }

        let owner = if is_for_agent(self.config.cluster, frame) { "node" } else { "shard" };
        traffic.add(&format!("{owner}: {command:?}"), hosts, frame.len());
        traffic.add("all frames", hosts, frame.len());
        if traffic.last_sent.insert(hosts, self.now) != Some(self.now) {
            traffic.add("batches", hosts, 0);
        }
    }

    pub(super) fn measure_traffic(&mut self) {
        if !self.drawn.is_large() || self.stopped {
            return;
        }

        if self.has_agents() {
            self.open_all_shards();
        }
        self.run_for(Duration::from_secs(WARM_UP_S));
        self.report_size();

        self.traffic = Some(Traffic::default());
        self.run_for(Duration::from_secs(WINDOW_S));
        self.report_traffic("idle");

        self.traffic = Some(Traffic::default());
        for _ in 0..WINDOW_S * u64::from(MESSAGES_PER_S) {
            let user = self.random.index(self.drawn.work.users.into());
            let message = self.users.message(user, self.users.rooms[0].clone(), self.now);
            self.make_call(user, Request::Publish(message));
            self.run_for(SECOND / MESSAGES_PER_S);
        }
        self.report_traffic(&format!("{MESSAGES_PER_S} messages a second"));
    }

    /// Reads an inbox on each edge, in the tenant that is on all shards. An edge then keeps them open for a minute.
    fn open_all_shards(&mut self) {
        let name = residents::NAMES[0];
        let user = self.users.users.len();
        self.users.users.push(User::new(user as u32, name.into(), Kind::Visitor));
        self.users.users[user].tenant = CREATED[0];
        self.identify(user);

        let edges = self.edge_places.clone();
        let connections =
            Vec::from_iter(edges.into_iter().map(|edge| self.dial(user, edge, Transport::WebSocket)));
        let connect = format!(r#"{{"id":1,"connect":{{"token":"{}"}}}}"#, tenants::token(CREATED[0], name));
        for command in [connect.as_str(), r#"{"id":2,"rooms":{}}"#] {
            for connection in &connections {
                self.send_input(*connection, command.into());
            }
            self.run_for(SECOND);
        }

        for connection in connections {
            self.hang_up(connection);
        }
    }

    fn report_size(&mut self) {
        let shards = Vec::from_iter(self.shards().into_iter().filter(|shard| *shard != DIRECTORY));
        let primaries = shards.iter().filter_map(|shard| self.replica(self.primary_of(*shard)?));
        let sessions: usize = primaries.map(|primary| primary.sessions().iter().count()).sum();

        let is_live = |user: &&User| user.subscriptions.get(&self.users.rooms[0]).is_some_and(|it| it.live);
        let subscribers = self.users.users.iter().filter(is_live).count();
        assert!(
            self.stopped || subscribers == usize::from(self.drawn.work.users),
            "only {subscribers} users are in the room"
        );

        let edges = self.running_edges().count();
        let size = format!(
            "edges: {edges}, shards: {}, sessions: {sessions}, subscribers: {subscribers}",
            shards.len()
        );
        self.observe_client(ClientEvent::Traffic(size));
    }

    fn report_traffic(&mut self, title: &str) {
        let traffic = self.traffic.take().expect("it was being counted");
        self.observe_client(ClientEvent::Traffic(traffic.table(title)));
    }
}

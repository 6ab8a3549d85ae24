//! Runs with an encrypted room: a scenario of devices against one cluster. See `docs/internals/testing/encrypted-runs.md`.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tigerchat_core::io::Transport;
use tigerchat_core::types::{ConnectionId, Instant};
use tigerchat_e2ee_scenarios::{ModelCrypto, Network, Scenario};

use crate::faults::Drawn;
use crate::global::site::Site;
use crate::observe::history::clients::{ClientEvent, ClientObserver, EncryptedEvent};
use crate::world::random::Random;
use crate::{Recipe, RunReport};

const TICK: Duration = Duration::from_millis(2);

struct Cluster {
    site: Site,
    /// The open connections, by the scenario's number.
    connections: BTreeMap<u64, (ConnectionId, VecDeque<Option<String>>)>,
    opened: u64,
    events: Vec<EncryptedEvent>,
}

impl Network for Cluster {
    fn open(&mut self) -> u64 {
        let edge = self.site.world.some_edge();
        self.opened += 1;
        self.connections
            .insert(self.opened, (self.site.world.dial(0, edge, Transport::WebSocket), VecDeque::new()));
        self.opened
    }

    fn send(&mut self, connection: u64, frame: String) {
        if let Some((id, _)) = self.connections.get(&connection) {
            self.site.world.send_input(*id, frame.clone().into_bytes());
            self.events.push(EncryptedEvent::Sent(connection, frame));
        }
    }

    fn receive(&mut self, connection: u64) -> Option<Option<String>> {
        let frame =
            self.connections.get_mut(&connection).map_or(Some(None), |(_, frames)| frames.pop_front())?;
        self.events.extend(frame.clone().map(|it| EncryptedEvent::Received(connection, it)));
        Some(frame)
    }

    fn close(&mut self, connection: u64) {
        self.connections.remove(&connection).inspect(|(id, _)| self.site.world.hang_up(*id));
    }
}

impl Cluster {
    fn run_until(&mut self, now: Instant) {
        self.site.run_until(now);
        let region = self.site.world.region();
        region.events.clear();
        for (id, frame) in region.output.drain(..) {
            self.connections
                .values_mut()
                .filter(|it| it.0 == id)
                .for_each(|it| it.1.push_back(frame.clone()));
        }
    }
}

/// The scenario chooses its room's retention.
pub(crate) fn fit(drawn: Drawn, seed: u64) -> Drawn {
    let mut drawn = crate::global::fit(drawn, seed);
    (drawn.shape.room_messages, drawn.shape.room_age_s) = (0, 0);
    drawn
}

pub(crate) fn run(recipe: &Recipe, mut observer: Option<&mut ClientObserver<'_>>) -> RunReport {
    let (mut random, mut now, mut report) =
        (Random::new(recipe.dice, "encrypted", 0), Instant(0), RunReport::default());
    let mut scenario = Scenario::new(ModelCrypto::new(random.u64()), random.u64() >> 40);
    let backup_at = 1 + random.index(60) as u32;
    let mut restore_at = random.chance(150_000).then(|| backup_at + random.index(35) as u32);
    let mut new_site = |now| {
        let mut site = Site::new(recipe.drawn(), 0, now, &mut random);
        site.world.region().is_alone = true;
        site
    };
    let mut cluster =
        Cluster { site: new_site(now), connections: BTreeMap::new(), opened: 0, events: Vec::new() };
    let (mut backup, mut is_faulty, mut has_ended) = (None, false, false);
    while !has_ended && !report.stopped {
        now = now.after(TICK);
        cluster.run_until(now);
        let verdict = scenario.tick(&mut cluster, now.0 / 1_000_000);
        let progress = scenario.progress();
        match (std::mem::replace(&mut is_faulty, (1..100).contains(&progress)), is_faulty) {
            (false, true) => cluster.site.world.begin_faults(),
            (true, false) => cluster.site.world.heal(),
            _ => {}
        }
        backup = backup.or_else(|| {
            restore_at.filter(|_| progress >= backup_at).and_then(|_| cluster.site.world.back_up())
        });
        if let Some(backup) = restore_at.take_if(|at| progress > *at).and(backup.as_ref()) {
            std::mem::replace(&mut cluster.site, new_site(now)).close(&mut report);
            cluster.site.world.restore(backup);
            cluster.connections.clear();
            scenario.on_restore();
            is_faulty = false;
        }
        has_ended = verdict != Ok(false);
        cluster
            .events
            .extend(has_ended.then(|| EncryptedEvent::End(scenario.counts().clone(), verdict.err())));
        for event in cluster.events.drain(..) {
            report.stopped |=
                observer.as_mut().is_some_and(|it| it(now, &ClientEvent::Encrypted(event)).is_break());
        }
    }
    (report.operations, report.virtual_time) =
        (scenario.counts().get("drafts").copied().unwrap_or(0), now.since(Instant(0)));
    cluster.site.close(&mut report);
    report
}

//! Runs of an [`Application`] against one cluster that crashes, changes its primary and is sometimes restored.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tigerchat_core::io::Transport;
use tigerchat_core::types::{ConnectionId, Instant};
pub use tigerchat_e2ee_scenarios::{Arrival, Link, Network, Violation, number};

use crate::faults::Drawn;
use crate::global::site::Site;
use crate::observe::history::clients::{ApplicationEvent, ClientEvent, ClientObserver};
use crate::world::random::Random;
use crate::{Recipe, RunReport};

const TICK: Duration = Duration::from_millis(2);

/// Clients of the cluster, with their own faults and checkers.
pub trait Application {
    /// Returns whether it has ended. `now` is in milliseconds.
    ///
    /// # Errors
    /// What one of its checkers has found.
    fn tick(&mut self, cluster: &mut dyn Network, now: u64) -> Result<bool, Violation>;
    /// The share of its actions that it has taken, in percent. The cluster has faults from 1 to 99.
    fn progress(&self) -> u32;
    /// The cluster has been replaced by a backup from a progress above 0.
    fn on_restore(&mut self);
    /// The count `drafts` is the run's number of operations.
    fn counts(&self) -> &BTreeMap<&'static str, u64>;
    /// What has happened outside the cluster since the last call.
    fn take_notes(&mut self) -> Vec<String> {
        Vec::new()
    }
}

struct Cluster {
    site: Site,
    /// The open connections, by their number.
    connections: BTreeMap<u64, (ConnectionId, VecDeque<Option<String>>)>,
    opened: u64,
    events: Vec<ApplicationEvent>,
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
            self.events.push(ApplicationEvent::Sent(connection, frame));
        }
    }

    fn receive(&mut self, connection: u64) -> Option<Option<String>> {
        let frame =
            self.connections.get_mut(&connection).map_or(Some(None), |(_, frames)| frames.pop_front())?;
        self.events.extend(frame.clone().map(|it| ApplicationEvent::Received(connection, it)));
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

/// The application chooses its rooms' retention.
pub(crate) fn fit(drawn: Drawn, seed: u64) -> Drawn {
    let mut drawn = crate::global::fit(drawn, seed);
    (drawn.shape.room_messages, drawn.shape.room_age_s) = (0, 0);
    drawn
}

/// `new` makes the application from two random numbers.
pub fn run(
    recipe: &Recipe,
    new: fn(u64, u64) -> Box<dyn Application>,
    mut observer: Option<&mut ClientObserver<'_>>,
) -> RunReport {
    let (mut random, mut now, mut report) =
        (Random::new(recipe.dice, recipe.plan.name, 0), Instant(0), RunReport::default());
    let mut application = new(random.u64(), random.u64());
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
        let verdict = application.tick(&mut cluster, now.0 / 1_000_000);
        let progress = application.progress();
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
            application.on_restore();
            is_faulty = false;
        }
        has_ended = verdict != Ok(false);
        cluster.events.extend(application.take_notes().into_iter().map(ApplicationEvent::Note));
        cluster
            .events
            .extend(has_ended.then(|| ApplicationEvent::End(application.counts().clone(), verdict.err())));
        for event in cluster.events.drain(..) {
            report.stopped |=
                observer.as_mut().is_some_and(|it| it(now, &ClientEvent::Application(event)).is_break());
        }
    }
    (report.operations, report.virtual_time) =
        (application.counts().get("drafts").copied().unwrap_or(0), now.since(Instant(0)));
    cluster.site.close(&mut report);
    report
}

//! The workloads that bring their own clients and checkers: the devices of an encrypted room, and the Matrix bridge.
//!
//! Invariant: each has a tenant of its own, and is reported only as [`ApplicationEvent`]s and tallies.

mod connections;
mod devices;

use std::time::Duration;

use tigerchat_core::types::{Instant, ShardId, TenantId};
use tigerchat_core::wire::rooms::STRICT_RELEASE;

use self::connections::{Access, Connections};
use crate::Simulation;
use crate::application::{Application, OlderStore, Pace, Violation};
use crate::faults::mix::Workload;
use crate::observe::history::clients::{ApplicationEvent, ClientEvent};
use crate::observe::tally::{Feature, Tally};
use crate::workload::notices::Notice;
use crate::world::World;
use crate::world::random::Random;

const DEVICES: TenantId = TenantId(9);
pub(crate) const BRIDGE: TenantId = TenantId(10);
/// The shortest and the longest time between two ticks that no frame causes, in milliseconds.
const TICK_MIN: u64 = 2;
const TICK_MAX: u64 = 200;
/// How long an operation usually takes.
const OPERATION_TIME: Duration = Duration::from_secs(6);

/// An application from outside this crate, and the workload that it stands for.
pub(crate) type Supplied = (Workload, Box<dyn Application>);

#[derive(Default)]
pub(crate) struct Applications {
    hosted: Vec<Hosted>,
    has_bridge: bool,
}

impl std::fmt::Debug for Applications {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.hosted.iter().map(|it| it.workload)).finish()
    }
}

/// An application that has not ended.
struct Hosted {
    workload: Workload,
    application: Box<dyn Application>,
    connections: Connections,
    has_begun: bool,
    deliveries: u64,
}

pub(crate) fn owns(tenant: TenantId) -> bool {
    [DEVICES, BRIDGE].contains(&tenant)
}

impl Applications {
    pub(crate) fn are_done(&self) -> bool {
        self.hosted.is_empty()
    }

    pub(crate) fn has_bridge(&self) -> bool {
        self.has_bridge
    }

    pub(crate) fn on_notice(&mut self, notice: Notice) {
        if let Notice::Forked(fork) = notice {
            self.hosted.iter_mut().for_each(|it| it.connections.on_fork(fork.cluster));
        }
    }
}

impl World<'_> {
    /// Adds the run's applications, before any process has started.
    pub(crate) fn add_applications(&mut self, run: &Simulation, mut supplied: Option<Supplied>) {
        for (workload, tenant) in [(Workload::Devices, DEVICES), (Workload::Bridge, BRIDGE)] {
            let application = match supplied.take_if(|it| it.0 == workload) {
                Some((_, application)) => application,
                None if workload == Workload::Devices && run.has_workload(workload) => {
                    let random = Random::new(run.recipe.dice, "devices", 0);
                    devices::new(random, run.older.contains(&OlderStore::Device))
                }
                None => continue,
            };

            let user = self
                .users
                .add_socket_user(tenant, workload.name(), |world, user| world.wake_application(user));
            let connections = Connections::new(user, tenant, run.older.contains(&OlderStore::Cluster));
            let applications = &mut self.users.applications;
            applications.hosted.push(Hosted {
                workload,
                application,
                connections,
                has_begun: false,
                deliveries: 0,
            });
            applications.has_bridge |= workload == Workload::Bridge;

            self.cluster.setup.other_tenants.push(tenant);
            self.cluster.setup.other_tenants.sort_unstable();
        }
    }

    fn wake_application(&mut self, user: usize) {
        let all = &mut self.users.applications.hosted;
        let Some(at) = all.iter().position(|it| it.connections.user == user) else { return };
        let mut hosted = all.swap_remove(at);
        let now = self.now.0 / 1_000_000;

        hosted.has_begun = hosted.has_begun || self.has_rules_of_applications(hosted.connections.tenant);
        let verdict = if hosted.has_begun { self.tick_application(&mut hosted, now) } else { Ok(false) };
        if verdict != Ok(false) {
            return self.end_application(hosted, verdict.err());
        }

        let deadline = match hosted.has_begun {
            true if hosted.connections.have_input(self) => now,
            true => hosted.application.deadline(),
            false => u64::MAX,
        };
        self.set_socket_timer(user, Instant(deadline.clamp(now + TICK_MIN, now + TICK_MAX) * 1_000_000));
        self.users.applications.hosted.push(hosted);
    }

    /// Encrypted rooms and the change stream need this release in each of the tenant's shards.
    fn has_rules_of_applications(&self, tenant: TenantId) -> bool {
        let is_strict = |shard: &ShardId| {
            let places = self.groups.get(shard).into_iter().flat_map(|group| &group.places);
            places.filter_map(|place| self.view_of(*place)).any(|view| view.release >= STRICT_RELEASE)
        };
        match self.cluster.seen.directory.tenants.iter().find(|it| it.id == tenant) {
            Some(listed) => listed.shards.iter().all(is_strict),
            None => !self.has_agents() && self.groups.keys().all(is_strict),
        }
    }

    fn pace_of_applications(&self) -> Pace {
        if self.healed {
            return Pace::default();
        }

        let before_operations = self.drawn.faulty_for.saturating_sub(self.now.since(Instant(0)));
        let estimate = before_operations + OPERATION_TIME * self.operations_left() as u32;
        Pace::with_faults_for(estimate.as_millis() as u64)
    }

    fn tick_application(&mut self, hosted: &mut Hosted, now: u64) -> Result<bool, Violation> {
        let Hosted { workload, application, connections, deliveries, .. } = hosted;
        application.set_pace(self.pace_of_applications());
        let verdict = application.tick(&mut Access { world: self, connections }, now);
        if connections.take_fork() {
            application.on_restore();
        }

        for note in application.take_notes() {
            self.observe_client(ClientEvent::Application(ApplicationEvent::Note(note)));
        }
        for exception in application.take_exceptions() {
            self.tally(Tally::Excused(exception));
        }
        if std::mem::replace(deliveries, application.deliveries()) < *deliveries {
            let feature =
                if *workload == Workload::Bridge { Feature::Bridge } else { Feature::EncryptedRooms };
            self.tally(Tally::Used(connections.tenant, feature));
        }
        verdict
    }

    fn end_application(&mut self, mut hosted: Hosted, violation: Option<Violation>) {
        hosted.connections.end_all(self);

        let counts = hosted.application.counts().clone();
        self.users.operations += counts.get("drafts").copied().unwrap_or(0);
        self.observe_client(ClientEvent::Application(ApplicationEvent::Counted(
            hosted.workload,
            counts.clone(),
        )));
        self.observe_client(ClientEvent::Application(ApplicationEvent::End(counts, violation)));
    }
}

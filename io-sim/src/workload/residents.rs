//! The residents: two client sessions for each of four tenants, which stay active through every phase of a run with a
//! directory, and through every operation.
//!
//! Invariant: they have their own tenants and random streams, and are reported only as [`Record`]s.

mod app;

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;
use tigerchat_core::client::Session;
use tigerchat_core::edge::TokenEntry;
use tigerchat_core::types::{Instant, TenantId};
use tigerchat_core::wire::entry::Digest;

use self::app::App;
use crate::faults::cluster::{CREATED, EXISTING, Setup};
use crate::faults::mix::Workload;
use crate::observe::record::{Phase, Record, User};
use crate::workload::api::ApiClients;
use crate::workload::users::{self, Kind};
use crate::workload::views::Views;
use crate::world::random::Random;
use crate::world::{Event, World};

/// The users of every tenant. The first creates the private rooms.
pub(crate) const NAMES: [&str; 2] = ["ada", "bob"];
/// In some runs, a further resident only reads the change stream.
pub(crate) const BACKEND: User = User { tenant: EXISTING[0], name: "backend" };
const NEVER: Instant = Instant(u64::MAX);
/// The mean time between two steps of a client.
const THINK_TIME: Duration = Duration::from_millis(250);
/// The steps that a client may take from its start, outside the outage.
const FIRST_STEPS: u32 = 50;
/// The steps that it may take after each stage of an operation. It then pauses, because a log here is so short that it can
/// wrap in each round trip to a mirror.
const FURTHER_STEPS: u32 = 20;

#[derive(Default)]
pub(crate) struct Residents {
    /// The index of the first among the users.
    first: usize,
    clients: Vec<Client>,
}

struct Client {
    app: App,
    steps_left: u32,
    /// `None` until its tenant exists.
    step_at: Option<Instant>,
    /// The earliest timer event in the queue.
    wake_at: Instant,
}

pub(crate) fn owns(tenant: TenantId) -> bool {
    EXISTING.contains(&tenant) || CREATED.contains(&tenant)
}

/// The bodies of residents' messages in these bytes. One without its closing quote is left out, because its
/// start may equal another body.
pub(crate) fn bodies_in(bytes: &[u8]) -> Vec<String> {
    let end = bytes.iter().rposition(|byte| *byte == b'"').unwrap_or(0);
    let texts = bytes[..end].split(|byte| *byte == b'"').filter(|it| it.starts_with(b"t1") && it.len() < 16);
    texts.map(|it| format!("\"{}\"", String::from_utf8_lossy(it))).collect()
}

fn all() -> impl Iterator<Item = User> {
    EXISTING.into_iter().chain(CREATED).flat_map(|tenant| NAMES.map(|name| User { tenant, name }))
}

pub(crate) fn token(user: User) -> String {
    super::tenants::token(user.tenant, user.name)
}

pub(crate) fn token_entries() -> impl Iterator<Item = TokenEntry> {
    all().map(|user| TokenEntry {
        tenant: user.tenant,
        digest: Digest::of(token(user).as_bytes()).0,
        user: user.name.into(),
    })
}

impl Residents {
    /// Adds them to `users`, and after them the user of the probe.
    fn new(setup: &Setup, seed: u64, users: &mut Vec<users::User>) -> Self {
        let (first, mut clients) = (users.len(), Vec::new());
        for (index, user) in (0..).zip(all().chain(setup.has_backend.then_some(BACKEND))) {
            let app = App::new(user, setup.edges(), Random::new(seed, "cluster client", index));
            clients.push(Client { app, steps_left: FIRST_STEPS, step_at: None, wake_at: NEVER });
            let mut added = users::User::new(users.len() as u32, user.name.into(), Kind::Resident);
            added.tenant = user.tenant;
            users.push(added);
        }
        users.push(users::User::new(users.len() as u32, "probe".into(), Kind::Prober));
        Self { first, clients }
    }

    pub(crate) fn renew_steps(&mut self) {
        for client in &mut self.clients {
            client.steps_left = client.steps_left.max(FURTHER_STEPS);
        }
    }

    pub(crate) fn prober(&self) -> usize {
        self.first + self.clients.len()
    }

    /// The user's first acknowledged publish in each room, with its key.
    pub(crate) fn first_publishes(&self, user: User) -> impl Iterator<Item = (&String, &Value)> {
        self.clients.iter().filter(move |it| it.app.user == user).flat_map(|it| &it.app.first_publishes)
    }

    pub(crate) fn session(&mut self, user: usize) -> &mut Session {
        &mut self.clients[user - self.first].app.session
    }
}

impl World<'_> {
    /// Adds the users of a run with a directory, and lists the tenants of all others in its configuration.
    pub(crate) fn add_cluster_users(&mut self, seed: u64) {
        let (setup, users) = (&mut self.cluster.setup, &mut self.users);
        if setup.has_model {
            users.api = Some(ApiClients::new(
                &self.drawn,
                Random::new(seed, "model", 0),
                &mut users.users,
                Some(setup),
            ));
        }
        if setup.mix.has(Workload::Views) && users.views.is_none() {
            Views::add_to(users, &self.drawn, setup.edges().len(), true, seed);
        }
        // Its tenants would have no shards.
        users.greed = None;
        users.webhooks = super::webhooks::Webhooks::sample_for_cluster(setup);
        setup.other_tenants =
            BTreeSet::from_iter(users.users.iter().map(|user| user.tenant)).into_iter().collect();
        self.cluster.residents = Residents::new(setup, seed, &mut users.users);
    }

    fn resident(&mut self, user: usize) -> &mut Client {
        let residents = &mut self.cluster.residents;
        &mut residents.clients[user - residents.first]
    }

    /// Changes the residents, and drives those for which `change` returns true.
    fn change_residents(&mut self, change: impl Fn(&mut Client, Instant) -> bool) {
        let now = self.now;
        for user in self.cluster.residents.first..self.cluster.residents.prober() {
            if change(self.resident(user), now) {
                self.drive_resident(user);
            }
        }
    }

    /// Starts a tenant's clients, unless they run.
    pub(crate) fn start_residents(&mut self, tenant: TenantId) {
        self.change_residents(|client, now| {
            let starts = client.app.user.tenant == tenant && client.step_at.is_none();
            client.step_at = client.step_at.or(starts.then_some(now));
            starts
        });
    }

    pub(crate) fn finish_residents(&mut self) {
        self.change_residents(|client, now| {
            client.app.finish(now);
            true
        });
    }

    pub(crate) fn list_all_rooms(&mut self) {
        self.change_residents(|client, now| {
            client.app.list(now);
            true
        });
    }

    pub(crate) fn wake_resident(&mut self, user: usize) {
        let blocks = self.cluster.setup.mix.forks() && self.cluster.seen.directory.is_upgraded();
        let (now, phase, client) = (self.now, self.cluster.phase, self.resident(user));
        if client.wake_at > now {
            return;
        }
        client.wake_at = NEVER;
        if client.step_at <= Some(now) {
            client.step_at = Some(now.after(client.app.random.waiting(THINK_TIME)));
            match phase {
                Phase::Faults if blocks && client.steps_left > 0 && client.app.block(now) => {}
                Phase::Faults | Phase::Healing if client.steps_left > 0 => {
                    client.steps_left -= client.app.step(now);
                }
                Phase::Outage(_) => _ = client.app.step(now),
                _ => {}
            }
        }
        self.drive_resident(user);
    }

    /// What clients still wait for. During healing the residents go on writing, so only old commands count.
    pub(crate) fn client_waits(&self) -> Vec<String> {
        let age =
            if self.cluster.phase == Phase::Healing { Duration::from_millis(100) } else { Duration::ZERO };
        let others = (!self.users.are_done()).then(|| "other users wait".into());
        let clients = self.cluster.residents.clients.iter();
        clients.filter_map(|client| client.app.waits_for(self.now, age)).chain(others).collect()
    }

    /// Carries out a session's outputs until it has none, and sets its timer.
    pub(crate) fn drive_resident(&mut self, user: usize) {
        let (now, mut is_active) = (self.now, true);
        while std::mem::take(&mut is_active) {
            self.resident(user).app.session.advance(now);
            while let Some(output) = self.resident(user).app.session.poll() {
                is_active = true;
                if let Some(output) = self.carry_out_for_session(user, output) {
                    self.resident(user).app.on_output(now, output);
                }
            }
        }
        let client = self.resident(user);
        let (name, events) = (client.app.user, std::mem::take(&mut client.app.events));
        let at =
            [client.step_at, client.app.session.deadline()].into_iter().flatten().fold(NEVER, Instant::min);
        if at < client.wake_at {
            client.wake_at = at.max(now);
            self.schedule(at, Event::User(user));
        }
        events.into_iter().for_each(|event| self.record(Record::Client(name, event)));
    }
}

#[cfg(test)]
mod tests {
    use super::bodies_in;

    #[test]
    fn a_body_that_is_cut_off_is_not_taken_for_a_shorter_one() {
        assert_eq!(bodies_in(b"\"t11/ada/1\" \"t11/ada/3"), ["\"t11/ada/1\""]);
        assert_eq!(bodies_in(b"\"t11/ada/38\""), ["\"t11/ada/38\""]);
        assert!(bodies_in(b"").is_empty());
    }
}

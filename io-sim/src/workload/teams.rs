//! Teams: users who manage private, open and direct rooms, and an intruder whom nobody invites.
//!
//! Invariant: teams have their own users, rooms and random stream, and are reported only as [`TeamEvent`]s. The
//! other checkers assume rooms that everyone may use and that are never deleted.

pub(crate) mod history;
pub(crate) mod receipts;
mod replies;
mod requests;

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};
use tigerchat_core::types::{ConnectionId, Instant, TenantId};

use crate::faults::Drawn;
use crate::observe::history::clients::ClientEvent;
use crate::observe::history::teams::{InboxRoom, TeamEvent};
use crate::workload::tenants;
use crate::workload::users::{Kind, User};
use crate::world::random::{Ppm, Random};
use crate::world::{Event, World};

/// The share of runs with teams.
const WITH_TEAMS: Ppm = 350_000;
/// The calls of all teammates in a run.
const CALLS: u32 = 200;
const IN_FLIGHT_MAX: usize = 3;
/// The time after which an unanswered call is resent, and one that got a temporary error.
const TIMEOUT: Duration = Duration::from_millis(800);
const BACKOFF: Duration = Duration::from_millis(100);
/// The timer's period once all calls are made.
const IDLE: Duration = Duration::from_millis(200);
/// How long pushes may take to agree with `rooms` at quiescence.
const CONVERGENCE: Duration = Duration::from_secs(10);
/// The number of refusals after healing, for lack of release 2, at which the teams give up.
const REFUSALS_MAX: u32 = 60;
const CONNECT_ID: u64 = u32::MAX as u64;

/// The users of the second tenant. Its `eve` is a regular member, and the first tenant's is the intruder.
pub(crate) const SECOND_TEAM: [&str; 2] = ["ada", "eve"];
/// The users of the first tenant. `bob` has two devices.
const FIRST_TEAM: [&str; 5] = ["ada", "bob", "cy", "bob", "eve"];

/// The state of a run's teams.
#[derive(Debug)]
pub(crate) struct Teams {
    random: Random,
    /// The index of the first teammate among the users.
    first: usize,
    teammates: Vec<Teammate>,
    /// Every call so far. Its id is its index plus one.
    calls: Vec<Call>,
    left: u32,
    /// The mean time between two calls of a teammate.
    think_time: Duration,
    refusals: u32,
    seen: history::Inspected,
    fewest_voters: usize,
}

#[derive(Debug, Default)]
struct Teammate {
    in_flight: Vec<usize>,
    /// By local room name.
    subscriptions: BTreeMap<String, Subscription>,
    /// Its acknowledged publishes, with their sequences.
    published: Vec<(usize, u64)>,
    /// The last `room_changed` of each room on the current connection.
    pushed: BTreeMap<String, InboxRoom>,
    /// The latest reply to `rooms`, with its total.
    listed: Option<(BTreeMap<String, InboxRoom>, u64)>,
}

#[derive(Clone, Copy, Debug)]
struct Subscription {
    epoch: u64,
    next: u64,
    /// The user's floor when it asked for the subscription.
    floor: u64,
}

#[derive(Debug)]
struct Call {
    method: &'static str,
    params: Value,
    /// The user's floor when it made the call.
    floor: u64,
    resend_at: Instant,
}

impl Teams {
    /// Sometimes adds teams to `users`. A small grid has no space for them.
    pub(crate) fn sample(drawn: &Drawn, seed: u64, users: &mut Vec<User>) -> Option<Self> {
        let mut random = Random::new(seed, "teams", 0);
        let fits = drawn.drill.is_none() && drawn.work.users > 0 && drawn.shape.spare_blocks == 0;
        if !fits || !random.chance(WITH_TEAMS) {
            return None;
        }
        let first = users.len();
        for (tenant, names) in [(0, &FIRST_TEAM[..]), (1, &SECOND_TEAM[..])] {
            for name in names {
                let id = u32::try_from(users.len()).expect("few users");
                let mut user = User::new(id, (*name).to_owned(), Kind::Teammate);
                user.tenant = tenants::nth(tenant);
                user.breaks_at = drawn.breaks.map(|mean| Instant(0).after(random.waiting(mean)));
                users.push(user);
            }
        }
        Some(Self {
            think_time: Duration::from_millis(*random.pick(&[5, 20, 60])),
            random,
            first,
            teammates: std::iter::repeat_with(Teammate::default).take(users.len() - first).collect(),
            calls: Vec::new(),
            left: CALLS,
            refusals: 0,
            seen: history::Inspected::default(),
            fewest_voters: usize::MAX,
        })
    }

    /// Whether all calls are answered, or the shard has turned out to stay without release 2.
    pub(crate) fn are_done(&self) -> bool {
        self.has_given_up()
            || (self.left == 0 && self.teammates.iter().all(|teammate| teammate.in_flight.is_empty()))
    }

    fn has_given_up(&self) -> bool {
        self.refusals >= REFUSALS_MAX
    }

    fn teammate(&mut self, user: usize) -> &mut Teammate {
        &mut self.teammates[user - self.first]
    }

    /// Begins a call, which is sent at the user's next timer or connection.
    fn begin(&mut self, user: usize, floor: u64, (method, params): (&'static str, Value)) {
        let call = self.calls.len();
        self.calls.push(Call { method, params, floor, resend_at: Instant(0) });
        self.teammate(user).in_flight.push(call);
    }
}

impl Teammate {
    /// Whether the pushes show what `rooms` does. After retention, a push may count more as unread.
    fn is_up_to_date(&self) -> bool {
        let Some((listed, _)) = &self.listed else { return false };
        let agrees = |(room, it): (&String, &InboxRoom)| match self.pushed.get(room) {
            Some(pushed) => (&pushed.role, pushed.head, pushed.read) == (&it.role, it.head, it.read),
            None => it.unread == 0,
        };
        listed.iter().all(agrees) && self.pushed.keys().all(|room| listed.contains_key(room))
    }
}

/// Whether a room belongs to the teams, by its local name.
pub(crate) fn is_team_room(room: &str) -> bool {
    room.starts_with("team") || room.starts_with('@')
}

impl World<'_> {
    fn teams(&mut self) -> &mut Teams {
        self.users.teams.as_mut().expect("the run has teams")
    }

    fn observe_team(&mut self, event: TeamEvent) {
        self.observe_client(ClientEvent::Team(event));
    }

    /// Handles a teammate's timer: reconnects, makes a call, and sends those that are due.
    pub(crate) fn wake_teammate(&mut self, user: usize) {
        let (now, teams) = (self.now, self.teams());
        let is_busy = teams.left > 0 && teams.teammate(user).in_flight.len() < IN_FLIGHT_MAX;
        let pause = if teams.left > 0 { teams.random.waiting(teams.think_time) } else { IDLE };
        let pause = if is_busy { pause } else { pause.max(Duration::from_millis(30)) };
        if teams.has_given_up() {
            return;
        }
        self.schedule(now.after(pause + Duration::from_micros(1)), Event::User(user));
        if self.users.users[user].breaks_at.is_some_and(|at| at <= now) {
            self.break_user_connection(user);
        }
        let one = &self.users.users[user];
        match (&one.attachment, self.users.teams.as_mut()) {
            (None, _) => self.connect_to_any_edge(user),
            (Some(home), Some(teams)) if home.open => {
                // Until release 2 is in force, one waiting call is enough.
                if is_busy && (!teams.seen.rooms.is_empty() || teams.teammate(user).in_flight.is_empty()) {
                    teams.left -= 1;
                    let request = teams.choose(user, one, now);
                    teams.begin(user, one.floor, request);
                }
                self.send_due_calls(user);
            }
            _ => {}
        }
    }

    fn send_due_calls(&mut self, user: usize) {
        let home = self.users.users[user].attachment.as_ref().filter(|home| home.open);
        let Some(connection) = home.map(|home| home.connection) else { return };
        let now = self.now;
        for index in self.teams().teammate(user).in_flight.clone() {
            let call = &mut self.teams().calls[index];
            if call.resend_at <= now {
                call.resend_at = now.after(TIMEOUT);
                let text = format!(r#"{{"id":{},"{}":{}}}"#, index + 1, call.method, call.params);
                self.send_input(connection, text.into_bytes());
            }
        }
    }

    /// Authenticates, then resumes subscriptions and calls.
    pub(crate) fn greet_as_teammate(&mut self, user: usize, connection: ConnectionId) {
        let User { tenant, name, floor, .. } = &self.users.users[user];
        let (token, floor) = (tenants::token(*tenant, name), *floor);
        let connect = format!(r#"{{"id":{CONNECT_ID},"connect":{{"token":"{token}","floor":"{floor}"}}}}"#);
        self.send_input(connection, connect.into_bytes());
        let teams = self.teams();
        teams.teammate(user).pushed.clear();
        for (room, it) in std::mem::take(&mut teams.teammate(user).subscriptions) {
            let since = json!({"epoch": it.epoch, "seq": it.next - 1});
            teams.begin(user, floor, ("subscribe", json!({"room": room, "since": since})));
        }
        for call in teams.teammate(user).in_flight.clone() {
            teams.calls[call].resend_at = Instant(0);
        }
        self.send_due_calls(user);
    }

    /// At quiescence, lists each teammate's rooms, waits for the pushes to agree, and reports both.
    pub(crate) fn audit_inboxes(&mut self) {
        let Some(teams) = self.users.teams.as_mut().filter(|teams| !teams.has_given_up()) else { return };
        let users = teams.first..teams.first + teams.teammates.len();
        for user in users.clone() {
            let (floor, teams) = (self.users.users[user].floor, self.teams());
            teams.teammate(user).listed = None;
            teams.begin(user, floor, ("rooms", json!({"consistency": "linearizable"})));
            self.send_due_calls(user);
        }
        let deadline = self.now.after(CONVERGENCE);
        while !self.stopped
            && self.now < deadline
            && !self.teams().teammates.iter().all(Teammate::is_up_to_date)
        {
            self.run_until(self.now.after(Duration::from_millis(20)));
        }
        for user in users {
            if self.stopped || self.teams().has_given_up() {
                return;
            }
            let (tenant, name) = self.identity(user);
            let teammate = self.teams().teammate(user);
            let (listed, total) = teammate.listed.take().expect("`rooms` is answered at quiescence");
            let (pushed, tenant) = (teammate.pushed.clone(), tenants::qualified(tenant, ""));
            self.observe_team(TeamEvent::Inbox { user: name, tenant, listed, total, pushed });
        }
    }

    fn identity(&self, user: usize) -> (TenantId, String) {
        (self.users.users[user].tenant, self.users.users[user].name.clone())
    }
}

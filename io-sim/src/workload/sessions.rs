//! Users who are applications on top of the production client session, and the transport that drives it.
//!
//! Invariant: these users have their own rooms and random stream, and are reported only as [`SessionEvent`]s.

mod app;

use std::time::Duration;

use tigerchat_core::client::{Cause, Output, Session};
use tigerchat_core::types::Instant;

use self::app::App;
use crate::faults::Drawn;
use crate::observe::history::clients::ClientEvent;
use crate::observe::history::sessions::SessionEvent;
use crate::workload::inspection::Inspected;
use crate::workload::users::{Kind, User};
use crate::world::network::Place;
use crate::world::random::{Ppm, Random};
use crate::world::{Event, World};

/// The share of runs with sessions, among those that can have them.
const WITH_SESSIONS: Ppm = 260_000;
const APPS: usize = 3;
/// The steps of each application.
const STEPS: u32 = 20;
const NEVER: Instant = Instant(u64::MAX);

/// The applications of a run.
#[derive(Debug)]
pub(crate) struct Sessions {
    random: Random,
    /// The index of the first among the users.
    first: usize,
    apps: Vec<App>,
    timers: Vec<Timers>,
    /// The mean time between two steps of an application.
    think_time: Duration,
    seen: Inspected,
}

#[derive(Clone, Copy, Debug)]
struct Timers {
    steps_left: u32,
    step_at: Instant,
    /// The earliest scheduled timer event.
    wake_at: Instant,
}

impl Sessions {
    /// Sometimes adds applications to `users`. A small grid has no space for them.
    pub(crate) fn sample(drawn: &Drawn, seed: u64, users: &mut Vec<User>) -> Option<Self> {
        let mut random = Random::new(seed, "sessions", 0);
        let fits = drawn.drill.is_none() && drawn.work.users > 0 && drawn.shape.spare_blocks == 0;
        if !fits || !random.chance(WITH_SESSIONS) {
            return None;
        }
        let (first, mut apps) = (users.len(), Vec::new());
        for number in 0..APPS {
            let id = u32::try_from(users.len()).expect("few users");
            let mut user = User::new(id, format!("app{number}"), Kind::Session);
            user.breaks_at = drawn.breaks.map(|mean| Instant(0).after(random.waiting(mean)));
            apps.push(App::new(&user, number == 0, drawn.shape.edges.into(), &mut random));
            users.push(user);
        }
        let timers = vec![Timers { steps_left: STEPS, step_at: Instant(0), wake_at: NEVER }; APPS];
        let think_time = Duration::from_millis(*random.pick(&[10, 30, 80]));
        Some(Self { random, first, apps, timers, think_time, seen: Inspected::default() })
    }

    /// Whether all steps are taken, all writes resolved, and all subscriptions at the head.
    pub(crate) fn are_done(&self) -> bool {
        self.timers.iter().all(|timers| timers.steps_left == 0)
            && self.apps.iter().all(|app| app.is_done(&self.seen))
    }
}

/// Whether a room belongs to the applications.
pub(crate) fn is_session_room(room: &str) -> bool {
    app::ROOMS.contains(&room)
}

impl World<'_> {
    fn sessions_mut(&mut self) -> &mut Sessions {
        self.users.sessions.as_mut().expect("the run has sessions")
    }

    fn app(&mut self, user: usize) -> &mut App {
        let sessions = self.sessions_mut();
        &mut sessions.apps[user - sessions.first]
    }

    /// The client session of an application or a resident.
    fn session(&mut self, user: usize) -> &mut Session {
        match self.users.users[user].kind {
            Kind::Resident => self.cluster.residents.session(user),
            _ => &mut self.app(user).session,
        }
    }

    pub(crate) fn inspect_session_rooms(&mut self, place: Place) {
        let Some(sessions) = &self.users.sessions else { return };
        let Some((seen, events)) = self.inspect_rooms(place, &sessions.seen, is_session_room) else { return };
        self.sessions_mut().seen = seen;
        for event in events {
            self.observe_client(ClientEvent::Session(SessionEvent::History(event)));
        }
    }

    /// Handles an application's timer: its next step, a break of its connection, or its session's deadline.
    pub(crate) fn wake_session(&mut self, user: usize) {
        let now = self.now;
        if self.users.users[user].breaks_at.is_some_and(|at| at <= now) {
            self.break_user_connection(user);
        }
        let Sessions { random, first, apps, timers, think_time, .. } = self.sessions_mut();
        let (app, timers) = (&mut apps[user - *first], &mut timers[user - *first]);
        if timers.wake_at <= now {
            timers.wake_at = NEVER;
        }
        if timers.step_at <= now {
            // Steps before the first connection would only fill the outbox for rooms that do not exist yet.
            timers.steps_left -= u32::from(app.has_begun());
            timers.step_at = now.after(random.waiting(*think_time) + Duration::from_millis(1));
            if timers.steps_left == 0 {
                timers.step_at = NEVER;
                app.resume_all();
            } else if app.has_begun() && app.step(now, random) == app::Step::Restarted {
                self.disconnect(user);
            }
        }
        self.drive_session(user);
    }

    pub(crate) fn on_session_open(&mut self, user: usize) {
        let now = self.now;
        self.session(user).on_open(now);
    }

    pub(crate) fn on_session_frame(&mut self, user: usize, payload: &[u8]) {
        let now = self.now;
        self.session(user).on_frame(now, payload);
    }

    pub(crate) fn after_session_input(&mut self, user: usize, is_closed: bool) {
        let now = self.now;
        if is_closed {
            self.session(user).on_close(now, Cause::Transport(String::new()));
        }
        match self.users.users[user].kind {
            Kind::Resident => self.drive_resident(user),
            _ => self.drive_session(user),
        }
    }

    /// Carries out the session's outputs until it has none, and sets its timer.
    fn drive_session(&mut self, user: usize) {
        let (now, mut is_active) = (self.now, true);
        while std::mem::take(&mut is_active) {
            self.app(user).advance(now);
            while let Some(output) = self.app(user).session.poll() {
                is_active = true;
                if let Some(output) = self.carry_out_for_session(user, output) {
                    let Sessions { random, first, apps, .. } = self.sessions_mut();
                    apps[user - *first].on_output(now, random, output);
                }
            }
        }
        for event in std::mem::take(&mut self.app(user).events) {
            self.observe_client(ClientEvent::Session(event));
        }
        let (breaks_at, deadline) = (self.users.users[user].breaks_at, self.app(user).session.deadline());
        let sessions = self.sessions_mut();
        let timers = &mut sessions.timers[user - sessions.first];
        let at = [breaks_at, deadline].into_iter().flatten().fold(timers.step_at, Instant::min);
        if at < timers.wake_at {
            timers.wake_at = at;
            self.schedule(at, Event::User(user));
        }
    }

    /// Returns an output that is for the application.
    pub(crate) fn carry_out_for_session(&mut self, user: usize, output: Output) -> Option<Output> {
        match output {
            Output::Dial(edge) => self.settle(user, self.edge_places[edge % self.edge_places.len()]),
            Output::HangUp => self.disconnect(user),
            Output::Send(text) => {
                if let Some(home) = &self.users.users[user].attachment {
                    self.send_input(home.connection, text.into_bytes());
                }
            }
            output => return Some(output),
        }
        None
    }
}

//! A simulated application. It uses only the session's public interface, and never retries or deduplicates.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::json;
use tigerchat_core::client::{
    Backoff, Cause, Config, Discontinuity, Failure, Json, Output, Position, QueuedWrite, Receipt, Session,
    Start, State, Ticket, Update,
};
use tigerchat_core::types::Instant;

use crate::TENANT;
use crate::observe::history::UserId;
use crate::observe::history::sessions::{Feed, Outcome, SessionEvent};
use crate::workload::inspection::Inspected;
use crate::workload::users::User;
use crate::world::random::Random;

pub(super) const ROOMS: [&str; 2] = ["feed0", "feed1"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Taken,
    /// The process was killed, so its connection is gone.
    Restarted,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Idle,
    /// `room_open` is unanswered.
    Opening(Ticket),
    Following(Ticket),
}

#[derive(Clone, Copy, Debug, Default)]
struct Room {
    phase: Phase,
    /// It survives a restart.
    position: Option<Position>,
    is_paused: bool,
}

#[derive(Debug)]
pub(super) struct App {
    pub(super) session: Session,
    /// Observations that are still to be reported.
    pub(super) events: Vec<SessionEvent>,
    user: UserId,
    token: String,
    /// It has a server token, and so may delete rooms.
    is_admin: bool,
    config: Config,
    /// The outbox's store, which survives a restart.
    store: BTreeMap<Ticket, QueuedWrite>,
    /// The bodies of unresolved messages.
    bodies: BTreeMap<Ticket, String>,
    published: u32,
    has_begun: bool,
    /// An unanswered `room_delete`.
    deleting: Option<Ticket>,
    rooms: [Room; ROOMS.len()],
}

impl App {
    pub(super) fn new(user: &User, is_admin: bool, edges: usize, random: &mut Random) -> Self {
        // Runs last a few seconds, so all times are shorter than in production.
        let mut config = Config::default();
        config.edges = edges;
        config.reconnect = Backoff { first: Duration::from_millis(20), max: Duration::from_millis(400) };
        config.reply_timeout = Duration::from_millis(*random.pick(&[400, 1500]));
        config.call_timeout = Duration::from_secs(1);
        config.verify_chain = Some(TENANT);
        Self {
            session: Session::new(config.clone(), random.bytes(), Instant(0), Vec::new())
                .expect("it is empty"),
            events: Vec::new(),
            user: user.id,
            token: format!("{}:{}", if is_admin { "demo-server" } else { "demo" }, user.name),
            is_admin,
            config,
            store: BTreeMap::new(),
            bodies: BTreeMap::new(),
            published: 0,
            has_begun: false,
            deleting: None,
            rooms: Default::default(),
        }
    }

    /// Whether one of its rooms has been opened.
    pub(super) fn has_begun(&self) -> bool {
        self.has_begun
    }

    pub(super) fn is_done(&self, seen: &Inspected) -> bool {
        let is_at_head = |(name, room): (&&str, &Room)| {
            let head = seen.rooms.get(*name).map(|known| (Some(known.epoch), known.head));
            room.position.is_some_and(|position| head == Some((position.epoch, position.seq)))
        };
        self.bodies.is_empty() && self.deleting.is_none() && ROOMS.iter().zip(&self.rooms).all(is_at_head)
    }

    /// Opens the rooms that it does not follow, and advances the session.
    pub(super) fn advance(&mut self, now: Instant) {
        for (name, room) in ROOMS.iter().zip(&mut self.rooms).filter(|(_, room)| room.phase == Phase::Idle) {
            let ticket = self.session.call(now, "room_open", params(&json!({"room": name})));
            room.phase = Phase::Opening(ticket.expect("few calls"));
        }
        self.session.advance(now);
    }

    pub(super) fn step(&mut self, now: Instant, random: &mut Random) -> Step {
        let at = usize::from(random.chance(250_000));
        match (random.below(100), self.rooms[at].phase) {
            (0..12, Phase::Following(ticket)) => {
                self.rooms[at].is_paused ^= true;
                self.session.set_paused(ticket, self.rooms[at].is_paused);
            }
            (12..17, Phase::Following(ticket)) => {
                self.session.unsubscribe(ticket);
                self.report(at, Feed::Dropped);
                self.rooms[at].position.take_if(|_| random.chance(500_000));
                self.subscribe(at, random);
            }
            (17..24, _) => {
                self.restart(now, random);
                return Step::Restarted;
            }
            (24..40, _) if self.is_admin && at == 1 && self.deleting.is_none() => {
                self.deleting =
                    self.session.call(now, "room_delete", params(&json!({"room": ROOMS[at]}))).ok();
            }
            _ => (0..random.within(1..=2)).for_each(|_| self.publish(at)),
        }
        Step::Taken
    }

    pub(super) fn resume_all(&mut self) {
        for room in &mut self.rooms {
            if let (Phase::Following(ticket), true) = (room.phase, std::mem::take(&mut room.is_paused)) {
                self.session.set_paused(ticket, false);
            }
        }
    }

    fn publish(&mut self, at: usize) {
        self.published += 1;
        let body = json!(format!("{}/{}", self.user.0, self.published));
        let ticket = self.session.write("publish", params(&json!({"room": ROOMS[at], "body": body})));
        self.bodies.insert(ticket.expect("the outbox has space"), body.to_string());
        self.events.push(SessionEvent::Queued {
            user: self.user,
            room: ROOMS[at].into(),
            body: body.to_string(),
        });
    }

    fn subscribe(&mut self, at: usize, random: &mut Random) {
        let position = self.rooms[at].position;
        let fresh = *random.pick(&[Start::Now, Start::Last(3), Start::After(Position::default())]);
        let ticket = self.session.subscribe(ROOMS[at], position.map_or(fresh, Start::After).into());
        self.rooms[at] =
            Room { phase: Phase::Following(ticket.expect("it is new")), position, is_paused: false };
        let from_start = matches!(fresh, Start::After(_)).then_some((0, 0));
        let after = position.map(|position| (position.epoch.unwrap_or(0), position.seq)).or(from_start);
        self.report(at, Feed::Requested { after });
    }

    fn restart(&mut self, now: Instant, random: &mut Random) {
        let saved = self.store.values().cloned().collect();
        self.session =
            Session::new(self.config.clone(), random.bytes(), now, saved).expect("the store is valid");
        self.deleting = None;
        for at in 0..ROOMS.len() {
            if let Phase::Following(_) = std::mem::take(&mut self.rooms[at].phase) {
                self.report(at, Feed::Dropped);
                self.subscribe(at, random);
            }
        }
    }

    fn report(&mut self, at: usize, step: Feed) {
        self.events.push(SessionEvent::Feed { user: self.user, room: ROOMS[at].into(), step });
    }

    pub(super) fn on_output(&mut self, now: Instant, random: &mut Random, output: Output) {
        let find = |rooms: &[Room], phase| rooms.iter().position(|room| room.phase == phase);
        match output {
            Output::NeedToken => self.session.on_token(now, Ok(self.token.clone())),
            Output::Save(write) => drop(self.store.insert(write.ticket, write)),
            Output::Remove(ticket) => drop(self.store.remove(&ticket)),
            Output::Written(ticket, result) => self.on_written(ticket, result),
            Output::Answered(ticket, result) => {
                self.deleting.take_if(|deleting| *deleting == ticket);
                match (find(&self.rooms, Phase::Opening(ticket)), result) {
                    (Some(at), Ok(_)) => {
                        self.has_begun = true;
                        self.subscribe(at, random);
                    }
                    (Some(at), Err(Failure::TimedOut)) => self.rooms[at].phase = Phase::Idle,
                    (Some(_), Err(failure)) => panic!("room_open failed: {failure}"),
                    (None, _) => {}
                }
            }
            Output::Room(ticket, update) => {
                let at = find(&self.rooms, Phase::Following(ticket)).expect("only live subscriptions report");
                self.on_update(at, update);
            }
            Output::State(state @ (State::Closed(_) | State::Reconnecting(Cause::Protocol))) => {
                panic!("the session of user {} reports {state:?}", self.user.0)
            }
            _ => {}
        }
    }

    fn on_written(&mut self, ticket: Ticket, result: Result<Receipt, Failure>) {
        let outcome = match result {
            Ok(Receipt { epoch, seq, .. }) => Outcome::Stored { epoch, seq },
            Err(Failure::Refused(_)) => Outcome::Refused,
            Err(Failure::Uncertain(error)) => Outcome::Uncertain { code: error.code },
            Err(failure) => panic!("a publish failed: {failure}"),
        };
        let body = self.bodies.remove(&ticket).expect("a write has one outcome");
        self.events.push(SessionEvent::Resolved { body, outcome });
    }

    fn on_update(&mut self, at: usize, update: Result<Update, Failure>) {
        let room = &mut self.rooms[at];
        let step = match update {
            Ok(Update::Subscribed { epoch, next, .. }) => {
                let chain = room.position.filter(|last| last.seq + 1 == next).and_then(|last| last.chain);
                room.position = Some(Position { epoch: Some(epoch), seq: next - 1, chain });
                Feed::Subscribed { epoch, next }
            }
            Ok(Update::Entry(entry)) => {
                room.position = Some(entry.position());
                let body = entry.body.map(|body| body.to_string()).unwrap_or_default();
                Feed::Entry { epoch: entry.epoch, seq: entry.seq, body }
            }
            Ok(Update::Discontinuity(Discontinuity::Retention { from, to })) => Feed::Skipped { from, to },
            Ok(Update::Discontinuity(Discontinuity::Deleted)) => Feed::Deleted,
            Ok(Update::Discontinuity(_)) => Feed::Restored,
            Ok(_) => return,
            Err(failure) => {
                *room = Room::default();
                let code = failure.server_error().map_or(0, |error| error.code);
                Feed::Failed { code, reason: failure.to_string() }
            }
        };
        self.report(at, step);
    }
}

fn params(value: &serde_json::Value) -> Json {
    Json::of(value).expect("it is JSON")
}

//! The course of a scenario: the links, random actions and faults, a calm round, and the audit.

use std::collections::{BTreeMap, BTreeSet};

use io_sim::application::{Application, Network, OlderStore, Pace, Violation, number};
use serde_json::{Value, json};
use tigerchat_matrix_core::Timing;

use crate::actions::{ADMIN, CHAT_USERS, MATRIX_USERS};
use crate::backend::{Answered, Backend};
use crate::checkers::{self, Audit, Verdict};
use crate::homeserver::Homeserver;
use crate::homeserver::rooms::{Event, LEVELS};
use crate::host::{Host, names};
use crate::ledger::{BOARD, LOBBY, Ledger, Membership, ROOMS, TEAM};
use crate::older::Rollback;
use crate::rest::Rest;

const ACTIONS: u32 = 160;
const CALM_PHASE_MS: u64 = 40_000;
/// How often it looks whether all is at rest, and the operator's pause after a failed `link`.
const POLL_MS: u64 = 50;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    Linking,
    Actions,
    Healing,
    /// One user on each side writes to each room.
    Greeting,
    Audit,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LinkState {
    None,
    /// With the start of the bridge that has the order, or zero.
    Wanted(u64),
    Linked,
    Deleted,
}

#[derive(Debug)]
pub(crate) struct Scenario {
    pub(crate) ledger: Ledger,
    pub(crate) backend: Backend,
    pub(crate) host: Host,
    pub(crate) homeserver: Homeserver,
    /// By room, as is the next. The last is in use.
    pub(crate) matrix_rooms: [Vec<String>; 3],
    pub(crate) links: [LinkState; 3],
    /// The open room links to an existing Matrix room.
    pub(crate) adopts: bool,
    /// The open room may be unlinked, deleted or upgraded.
    pub(crate) is_eventful: bool,
    /// Events of another server that arrive at these times.
    pub(crate) on_the_way: Vec<(u64, Event)>,
    /// The commands of the uploads that no message has named, with their ids.
    pub(crate) uploads: Vec<(Value, Value)>,
    /// A fork has hidden the open room's deletion from the bridge, so the operator has ended its link.
    pub(crate) has_missed_deletion: bool,
    pub(crate) rollbacks: Vec<Rollback>,
    pub(crate) phase: Phase,
    pub(crate) audits: [Audit; 3],
    /// The time of the next action, or the deadline of a calm phase.
    pub(crate) due: u64,
    /// The longest pause between two actions that race.
    pause_max: u64,
    pace: Pace,
    polls_at: u64,
    orders_at: u64,
    pub(crate) actions_left: u32,
    rest: Rest,
}

impl Scenario {
    pub(crate) fn new(seed: u64, older: &BTreeSet<OlderStore>) -> Self {
        let (mut ledger, mut host) = (Ledger::new(seed), Host::default());
        // A comparison through an edge of the standby region takes up to 500 ms, and the bridge must be idle in between.
        let compare = 900 + 300 * ledger.below(2);
        let page = 2 + ledger.below(12) as usize;
        host.timing =
            Timing { scan: 400, compare, probe: 250, pause_max: 250, timeout: 3_000, hold: 60_000, page };
        ledger.has_retention = ledger.chance(15);
        let mut it = Self {
            backend: Backend::default(),
            host,
            homeserver: Homeserver::default(),
            matrix_rooms: Default::default(),
            links: [LinkState::Wanted(0), LinkState::Wanted(0), LinkState::None],
            adopts: ledger.chance(50),
            is_eventful: ledger.chance(30),
            on_the_way: Vec::new(),
            uploads: Vec::new(),
            has_missed_deletion: false,
            rollbacks: Rollback::plan(older, &mut ledger),
            phase: Phase::Linking,
            audits: Default::default(),
            due: CALM_PHASE_MS,
            pause_max: 30 << ledger.below(3),
            pace: Pace::default(),
            polls_at: 0,
            orders_at: 0,
            actions_left: ACTIONS,
            rest: Rest::default(),
            ledger,
        };
        it.create_rooms();
        it.create_matrix_rooms();

        // An earlier link has left this visitor behind.
        let visitor = MATRIX_USERS[0];
        it.backend.write(0, Some(visitor), "member_set", json!({"room": ROOMS[LOBBY], "user": visitor}));
        it
    }

    /// Creates those that do not exist, before any other write.
    fn create_rooms(&mut self) {
        let retain_bytes = if self.ledger.has_retention { 300 } else { 0 };
        for (room, kind) in ROOMS.into_iter().zip(["private", "open", "open"]) {
            if room == ROOMS[LOBBY] && self.links[LOBBY] == LinkState::Deleted {
                self.backend.write(self.ledger.now, None, "room_delete", json!({"room": room}));
                continue;
            }

            let mut members = vec![json!(CHAT_USERS[1])];
            if kind == "private" {
                members
                    .extend([json!(MATRIX_USERS[0]), json!({"user": MATRIX_USERS[2], "role": "moderator"})]);
            }
            let settings =
                json!({"room": room, "kind": kind, "members": members, "retain_bytes": retain_bytes});
            self.backend.write(0, Some(CHAT_USERS[0]), "room_create", settings);
            self.backend.hasten_last();
        }
    }

    fn create_matrix_rooms(&mut self) {
        for room in [BOARD].into_iter().chain(self.adopts.then_some(LOBBY)) {
            let id = self.create_matrix_room();
            self.homeserver.rooms.store(Event::member(&id, MATRIX_USERS[1], MATRIX_USERS[1], "join"));
            self.matrix_rooms[room].push(id);
        }
        let (bot, board) = (names().bot(), self.matrix_room(BOARD));
        self.homeserver.rooms.store(Event::member(&board, &bot, &bot, "join"));
    }

    /// A public room of a Matrix user, in which the bot has the power that it needs.
    pub(crate) fn create_matrix_room(&mut self) -> String {
        let levels = json!({"kick": 50, "ban": 50, "redact": 50, "state_default": 50});
        let rooms = &mut self.homeserver.rooms;
        let id = rooms.create(ADMIN, 11 + self.ledger.below(2), levels, "public");
        let mut levels = rooms.content(&id, LEVELS, "");
        levels["users"][names().bot()] = 75.into();
        levels["users"][MATRIX_USERS[1]] = 25.into();
        levels["users"][MATRIX_USERS[2]] = 50.into();
        rooms.store(Event::state(&id, ADMIN, LEVELS, "", levels));
        id
    }

    pub(crate) fn matrix_room(&self, room: usize) -> String {
        self.matrix_rooms[room].last().cloned().unwrap_or_default()
    }

    /// Repeats `link` until it has succeeded, as an operator would.
    fn order_links(&mut self) {
        for (ticket, result) in std::mem::take(&mut self.host.linked) {
            let room = ticket as usize;
            self.links[room] = result.as_ref().map_or(LinkState::Wanted(0), |_| LinkState::Linked);
            self.ledger.link_changes[room] += 1;
            self.orders_at = self.ledger.now + POLL_MS;
            let is_new = |id: &String| self.matrix_rooms[room].last() != Some(id);
            self.matrix_rooms[room].extend(result.ok().map(|it| it.matrix_room).filter(is_new));
        }
        self.end_replaced_links();
        self.settle_ending_links();

        for room in [TEAM, LOBBY] {
            let to = (room == LOBBY && self.adopts).then(|| self.matrix_room(room));
            let is_due = matches!(self.links[room], LinkState::Wanted(start) if start != self.host.starts)
                && self.ledger.now >= self.orders_at;
            if let Some(bridge) = self.host.bridge.as_mut().filter(|_| is_due && self.backend.is_idle()) {
                bridge.link(room as u64, ROOMS[room], to.as_deref());
                self.links[room] = LinkState::Wanted(self.host.starts);
            }
        }
    }

    /// Ends the links whose rooms a fork has lost, as their error tells the operator, and orders new ones.
    fn end_replaced_links(&mut self) {
        for room in std::mem::take(&mut self.host.replaced) {
            let bridge = self.host.bridge.as_mut().expect("a crash clears the list");
            bridge.unlink(ROOMS[room]).expect("it is linked");
            self.host.commit();
            self.homeserver.forget_limits();
            self.ledger.link_changes[room] += 1;

            match self.links[room] {
                LinkState::Deleted => self.has_missed_deletion = true,
                LinkState::Linked => self.links[room] = LinkState::Wanted(0),
                LinkState::None | LinkState::Wanted(_) => {}
            }
        }
    }

    fn on_answer(&mut self, cluster: &mut dyn Network, ((command, asked_at), frame): Answered) {
        self.ledger.writes.note(&command, &frame);
        self.follow_deletion(&frame);
        if let Some(upload) = frame.get("upload").filter(|it| cluster.put_object(it)) {
            self.uploads.push((command.clone(), upload["attachment"].clone()));
            if !self.backend.is_uploading() {
                self.publish_files(&command);
            }
        }
        for method in ["member_set", "member_remove"] {
            let (asked, seq) = (&command[method], number(&frame[method]["seq"]));
            if asked["room"] == ROOMS[TEAM] && seq > 0 && asked.get("muted").is_none() {
                let user = asked["user"].as_str().expect("it has one").into();
                let is_member = method == "member_set" && asked["role"] != "banned";
                self.ledger.memberships.push(Membership {
                    user,
                    is_member,
                    seq,
                    asked_at,
                    result: frame[method].clone(),
                    forks: self.ledger.writes.forks(),
                });
            }
        }
        let query = ["history", "members", "room_info"].into_iter().find(|it| command[it].is_object());
        let Some(method) = query else { return };
        let room = ROOMS.iter().position(|it| command[method]["room"] == *it).expect("it has one");
        if let Some(from) = self.audits[room].take(method, &command[method], &frame) {
            let mut next = command[method].clone();
            next["from"] = from.into();
            self.backend.call(self.ledger.now, None, method, next);
        }
    }

    /// Whether nothing has changed for longer than the bridge's periods.
    fn is_at_rest(&mut self) -> bool {
        let now = self.ledger.now;
        let links = self.host.bridge.as_ref().map(|it| it.links(now));
        let is_done = links.is_some_and(|it| it.iter().all(|it| it.state == "up" || it.state == "blocked"));
        let is_busy =
            !(self.backend.is_idle() && self.homeserver.is_idle() && self.on_the_way.is_empty() && is_done);
        let activity = self.backend.entries_read + self.homeserver.rooms.events.len() as u64;
        if is_busy
            || !self.backend.is_at_head
            || activity != self.rest.activity
            || self.links.iter().any(|it| matches!(it, LinkState::Wanted(_)))
        {
            self.rest = Rest::begin(activity, now);
        }

        let Some(bridge) = &self.host.bridge else { return false };
        self.rest.is_reached(&bridge.links(now), self.host.timing.compare + 200, now)
            && bridge.owed().users == 0
            && bridge.owed().redactions.is_empty()
    }

    /// Begins the next phase once all is done.
    fn advance(&mut self) -> Verdict<bool> {
        let now = self.ledger.now;
        if now < self.polls_at {
            return Ok(false);
        }
        self.polls_at = now + POLL_MS;
        if self.pace.has_faults() {
            self.due = now + CALM_PHASE_MS;
        }
        self.invite_bot_back();

        let is_done = match self.phase {
            Phase::Linking => self.links[..BOARD] == [LinkState::Linked; 2],
            Phase::Audit => self.backend.is_idle(),
            _ => self.is_at_rest(),
        };
        if !is_done {
            let links = || self.host.bridge.as_ref().map(|it| it.links(now));
            return checkers::check_progress(now < self.due, || format!("{:?}: {:?}", self.phase, links()))
                .and(Ok(false));
        }
        self.due = now + CALM_PHASE_MS;
        self.rest = Rest::begin(self.rest.activity, now);
        match self.phase {
            Phase::Linking => (self.phase, self.due, self.homeserver.is_faulty) = (Phase::Actions, now, true),
            Phase::Healing => {
                self.phase = Phase::Greeting;
                self.greet();
            }
            Phase::Greeting => {
                self.phase = Phase::Audit;
                ROOMS.into_iter().for_each(|room| self.audit(room));
            }
            _ => return checkers::finish(self).and(Ok(true)),
        }
        Ok(false)
    }

    fn audit(&mut self, room: &str) {
        let page = |current| json!({"from": 1, "limit": 200, "current": current});
        for (method, mut members) in [
            ("history", page(false)),
            ("history", page(true)),
            ("members", json!({})),
            ("room_info", json!({})),
        ] {
            (members["room"], members["consistency"]) = (room.into(), Value::from("linearizable"));
            self.backend.call(self.ledger.now, None, method, members);
        }
    }

    fn heal(&mut self) {
        (self.phase, self.due) = (Phase::Healing, self.ledger.now + CALM_PHASE_MS);
        (self.homeserver.is_faulty, self.host.is_doomed) = (false, false);
        self.end_obstacles();
        self.maybe_delete_user();
        for room in ROOMS {
            self.backend.write(
                self.ledger.now,
                None,
                "room_update",
                json!({"room": room, "retain_bytes": 0}),
            );
        }
    }
}

impl Application for Scenario {
    fn tick(&mut self, cluster: &mut dyn Network, now: u64) -> Result<bool, Violation> {
        self.ledger.now = now;
        if let Some(answered) = self.backend.step(cluster, now) {
            self.on_answer(cluster, answered);
        }
        self.homeserver.rooms.now = now;
        self.receive_federated();
        self.homeserver.step(&mut self.ledger);
        self.order_links();
        self.host.step(cluster, &mut self.homeserver, &mut self.ledger);
        if self.phase != Phase::Actions {
            return self.advance();
        } else if self.actions_left == 0 {
            self.heal();
        } else if now >= self.due && !self.pace.holds_back(self.actions_left) {
            self.actions_left -= 1;
            self.due = now
                + self.ledger.below(self.pause_max)
                + self.pace.delay(self.actions_left, self.pause_max / 2);
            self.roll_back_stores(cluster);
            self.change_obstacles();
            self.act();
        }
        Ok(false)
    }

    fn progress(&self) -> u32 {
        100 - (100 * self.actions_left).div_ceil(ACTIONS)
    }

    fn on_restore(&mut self) {
        self.ledger.count("restores of the cluster");
        self.ledger.notes.push("the cluster has a new id".into());
        self.backend.on_fork(&mut self.ledger.writes);
        self.ledger.writes.on_fork(self.ledger.now);
        self.uploads.clear();
        self.create_rooms();
    }

    fn deadline(&self) -> u64 {
        let own = match self.phase {
            Phase::Actions if self.pace.holds_back(self.actions_left) => u64::MAX,
            Phase::Actions => self.due,
            _ => self.polls_at,
        };
        let homeserver = self.homeserver.deadline(self.host.bridge.is_some());
        let parties = [self.backend.deadline(), self.host.deadline(), homeserver];
        self.on_the_way.iter().map(|it| it.0).chain(parties).fold(own, u64::min)
    }

    fn set_pace(&mut self, pace: Pace) {
        self.pace = pace;
    }

    fn deliveries(&self) -> u64 {
        self.host.carried()
    }

    fn take_exceptions(&mut self) -> Vec<&'static str> {
        self.ledger.exceptions.take()
    }

    fn counts(&self) -> &BTreeMap<&'static str, u64> {
        &self.ledger.counts
    }

    fn take_notes(&mut self) -> Vec<String> {
        std::mem::take(&mut self.ledger.notes)
    }
}

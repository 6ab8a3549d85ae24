//! What the users and the backend do. They aim at recent entries, also at those that their client has yet to receive.

use serde_json::{Value, json};
use tigerchat_client_sim::views::Delivery;
use tigerchat_client_sim::{
    Commands, Failure, Mute, Pending, PublishOptions, Receipt, Role, RoomKind, RoomSettings,
};
use tigerchat_core::wire::chat::KIND_MESSAGE;

use super::app::App;
use super::feed::Follower;
use super::proxy::OWN_KEY;
use super::timeline::{Side, TimelineScreen, body_of};
use super::turn::{Turn, VIEWS};
use super::{BACKEND, HALL, POPUP, ROOMS, TEAM, USERS};
use crate::observe::history::teams::Entry;
use crate::world::clock::wall;
use crate::world::random::Ppm;

/// The share of runs in which a message gets more reactions than a page lists.
pub(super) const WITH_MANY_REACTIONS: Ppm = 40_000;
const REACTIONS_OF_USER: u32 = 12;
/// The most timelines of an application, and the most subscriptions.
const SCREENS_MAX: usize = 3;
/// Longer than any edge's limit for a frame.
pub(super) const HUGE_BODY: usize = 70_000;

/// One of the newest entries of a room that `fits`.
fn recent(turn: &mut Turn<'_, '_>, room: &str, fits: impl Fn(&Entry) -> bool) -> Option<Entry> {
    let depth = turn.pick(&[1, 1, 2, 3, 5, 9]);
    turn.scene.rooms.entries(room).iter().rev().filter(|it| fits(it)).take(depth).last().cloned()
}

fn is_message(entry: &Entry) -> bool {
    entry.kind == KIND_MESSAGE
}

/// The parent of a thread, usually of one that has replies.
fn some_thread(turn: &mut Turn<'_, '_>, room: &str) -> Option<u64> {
    let reply = recent(turn, room, |it| is_message(it) && it.parent > 0).filter(|_| turn.percent(75));
    reply.map(|it| it.parent).or_else(|| Some(recent(turn, room, is_message)?.seq))
}

impl App {
    fn track(&mut self, turn: &mut Turn<'_, '_>, write: Pending<Receipt>) {
        self.calls.add_write(turn, &self.device, write);
    }

    fn call(&mut self, turn: &Turn<'_, '_>, method: &'static str, params: &Value) {
        self.calls.call(&self.device, turn.now(), method, params);
    }

    pub(super) fn use_chat(&mut self, turn: &mut Turn<'_, '_>) {
        let room = turn.some_room();
        for _ in 0..turn.pick(&[1, 1, 2, 3]) {
            match turn.scene.random.below(100) {
                0..22 => self.publish(turn, room),
                22..48 => self.change_message(turn, room),
                48..66 => self.use_timeline(turn),
                66..69 => self.open_timeline(turn),
                69..81 => self.use_subscription(turn, room),
                81..96 => self.make_call(turn, room),
                _ => self.device.proxy.disturb(turn),
            }
            if turn.percent(6) {
                return self.cancel(turn);
            }
        }
    }

    fn publish(&mut self, turn: &mut Turn<'_, '_>, room: &str) {
        let client = self.client();
        let mut body = turn.unique_text();
        let mut options = PublishOptions::default();
        if let Some(parent) = some_thread(turn, room).filter(|_| turn.percent(35)) {
            options = options.parent(parent);
        }

        let last = turn.scene.rooms.entries(room).last().cloned();
        let mut conditions = client.only_if();
        match (turn.scene.random.below(100), last) {
            (0..20, _) => options = options.mentions(&[turn.pick(&USERS)]),
            (20..26, _) => {
                let unix_ms = wall(turn.now()).0 / 1_000_000;
                options = options.key(&format!("{unix_ms:012x}70008{:07x}{OWN_KEY}", turn.unique_number()));
            }
            (26..32, Some(last)) => conditions = conditions.expect_seq(last.seq),
            (32..36, Some(last)) => conditions = conditions.epoch(last.epoch),
            (36, _) if turn.percent(30) => body += &" ".repeat(HUGE_BODY),
            _ => {}
        }
        self.track(turn, conditions.publish_with(room, &body, options));
    }

    fn change_message(&mut self, turn: &mut Turn<'_, '_>, room: &str) {
        let client = self.client();
        let name = self.name;
        // Earlier servers count each spelling separately.
        let variant = if self.device.conduct.has_feature("people") { "❤\u{fe0f}" } else { "❤" };
        let emoji = turn.pick(&["❤", variant, "👍"]);
        let is_own_change = |it: &Entry| it.author == name && !is_message(it) && it.parent > 0;

        let write = match turn.scene.random.below(100) {
            0..28 => recent(turn, room, |it| is_message(it) && it.author == name)
                .map(|it| client.edit(room, it.seq, &turn.unique_text())),
            28..50 => recent(turn, room, is_message).map(|it| client.react(room, it.seq, emoji)),
            50..65 => recent(turn, room, |it| it.parent > 0).map(|it| client.react(room, it.parent, emoji)),
            65..78 => recent(turn, room, is_own_change).map(|it| client.unreact(room, it.parent, emoji)),
            78..88 => recent(turn, room, is_own_change).map(|it| client.erase(room, it.seq)),
            _ => recent(turn, room, |it| it.author == name).map(|it| client.erase(room, it.seq)),
        };
        match write {
            Some(write) => self.track(turn, write),
            None => self.publish(turn, room),
        }
    }

    pub(super) fn react_many_times(&mut self, turn: &mut Turn<'_, '_>) {
        let message = turn.scene.rooms.entries(HALL).iter().rfind(|it| is_message(it));
        let Some(seq) = message.map(|it| it.seq) else { return };
        for number in 0..REACTIONS_OF_USER {
            self.track(turn, self.client().react(HALL, seq, &format!("{number}{}", self.name)));
        }
    }

    fn cancel(&mut self, turn: &mut Turn<'_, '_>) {
        let tickets = self.calls.tickets();
        if tickets.is_empty() {
            return;
        }

        let ticket = turn.pick(&tickets);
        let is_unsent = self.device.store.items.get(&ticket).is_none_or(|it| it.write.key.is_none());
        if !self.client().cancel(ticket) && is_unsent {
            turn.violate(VIEWS, format_args!("cannot cancel {ticket:?}, which was never sent"));
        }
    }

    fn make_call(&mut self, turn: &mut Turn<'_, '_>, room: &str) {
        let other =
            turn.pick(&Vec::from_iter(USERS.into_iter().chain([BACKEND]).filter(|it| *it != self.name)));
        let is_on = turn.percent(50);
        let (method, params) = match turn.scene.random.below(100) {
            0..15 => ("read", json!({"room": room})),
            15..35 => ("read", json!({"room": room, "seq": recent(turn, room, |_| true).map(|it| it.seq)})),
            35..52 => ("block", json!({"user": other})),
            52..62 => ("unblock", json!({"user": other})),
            62..70 => ("inbox_set", json!({"room": room, "silenced": is_on})),
            70..77 => ("inbox_set", json!({"room": room, "hidden": is_on})),
            77..80 => ("inbox_set", json!({"room": room, "hidden": true, "until_message": true})),
            80..88 => ("signal", json!({"room": room, "body": turn.unique_number()})),
            88..92 => (turn.pick(&["room_info", "members"]), json!({"room": room})),
            _ => return self.inboxes.iter_mut().for_each(|it| it.load_more()),
        };
        if params["seq"].is_number() {
            self.device.store.expected.push(params.clone());
        }
        self.call(turn, method, &params);
    }

    pub(super) fn open_timeline(&mut self, turn: &mut Turn<'_, '_>) {
        if self.timelines.len() == SCREENS_MAX {
            self.timelines.remove(turn.scene.random.index(SCREENS_MAX));
        }

        let room = turn.some_room();
        let thread = some_thread(turn, room).filter(|_| turn.percent(45));
        self.timelines.push(TimelineScreen::open(turn, &self.client(), room, thread));
    }

    fn use_timeline(&mut self, turn: &mut Turn<'_, '_>) {
        if self.timelines.is_empty() {
            return self.open_timeline(turn);
        }

        let at = turn.scene.random.index(self.timelines.len());
        let screen = &mut self.timelines[at];
        let messages = screen.view.current().messages;
        let refused = messages.iter().find(|it| matches!(it.delivery, Delivery::Failed(Failure::Refused(_))));
        match (turn.scene.random.below(100), refused) {
            (0..25, _) => (0..turn.pick(&[1, 1, 2])).for_each(|_| screen.load(turn, Side::Older)),
            (25..40, _) => screen.load(turn, Side::Newer),
            (40..52, _) => screen.mark_read(self.name, &mut self.device.store),
            (52..70, Some(failed)) if turn.scene.retried.insert(body_of(failed).unwrap_or_default()) => {
                screen.retry(&mut self.device, failed);
            }
            (70..78, Some(failed)) => {
                if !screen.view.cancel(failed.id) || screen.view.current().messages.contains(failed) {
                    turn.violate(VIEWS, format_args!("cannot cancel the failed message {}", failed.id));
                }
            }
            _ => screen.send(turn, &mut self.device),
        }
    }

    fn use_subscription(&mut self, turn: &mut Turn<'_, '_>, room: &'static str) {
        let at = turn.scene.random.index(SCREENS_MAX);
        let Some(follower) = self.followers.get_mut(at) else {
            let thread = some_thread(turn, room).filter(|_| turn.percent(25));
            return self.followers.push(Follower::open(turn, &self.device, room, thread));
        };

        match turn.scene.random.below(100) {
            0..50 => follower.is_stalled ^= true,
            50..85 if follower.may_resume(&self.device) => follower.resume(turn, &self.device),
            _ => self.followers.remove(at).end(turn),
        }
    }

    /// A step of the backend.
    pub(super) fn manage(&mut self, turn: &mut Turn<'_, '_>) {
        let client = self.client();
        let room = turn.some_room();
        let user = turn.pick(&USERS);
        let write = match turn.scene.random.below(100) {
            0..7 if !self.calls.has("room_delete") => {
                self.device.conduct.begin_deletion();
                self.call(turn, "room_delete", &json!({"room": POPUP}));
                return self.create_room(turn, POPUP);
            }
            0..15 => return self.create_room(turn, POPUP),
            15..20 => return self.create_room(turn, room),
            20..26 => client.member_remove(turn.pick(&[TEAM, room]), user),
            26..30 => client.member_set(TEAM, user, turn.pick(&[Role::Banned, Role::Reader])),
            30..45 => client.member_set(turn.pick(&[TEAM, room]), user, Role::Member),
            45..49 => client.member_mute(TEAM, user, turn.pick(&[Mute::On, Mute::Off, Mute::Off])),
            49..55 => {
                client.room_update(room, RoomSettings::default().title(&turn.unique_number().to_string()))
            }
            55..59 => {
                client.room_update(room, RoomSettings::default().retain_bytes(turn.pick(&[0, 70, 280])))
            }
            59..63 => return self.device.proxy.disturb(turn),
            63..75 => match recent(turn, room, |it| is_message(it) || it.parent > 0) {
                Some(entry) => client.erase(room, entry.seq),
                None => return,
            },
            _ => return self.publish(turn, room),
        };
        self.track(turn, write);
    }

    /// Creates the rooms that do not exist. A fork may have lost any of them.
    pub(super) fn create_rooms(&mut self, turn: &mut Turn<'_, '_>) {
        ROOMS.into_iter().for_each(|room| self.create_room(turn, room));
    }

    pub(super) fn create_room(&mut self, turn: &mut Turn<'_, '_>, room: &str) {
        let kind = if room == TEAM { RoomKind::Private } else { RoomKind::Open };
        let members = USERS.map(|user| (user, Role::Member));
        self.track(turn, self.client().room_create(room, kind, &members, RoomSettings::default()));
    }
}

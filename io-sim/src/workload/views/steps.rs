//! What the users and the backend do. They aim at recent entries, also at those that their client has yet to receive.

use serde_json::{Value, json};
use tigerchat_client_sim::views::Delivery;
use tigerchat_client_sim::{
    Commands, Failure, Mute, Pending, PublishOptions, Receipt, Role, RoomKind, RoomSettings,
};
use tigerchat_core::wire::chat::KIND_MESSAGE;

use super::app::App;
use super::feed::Follower;
use super::inbox::InboxScreen;
use super::proxy::OWN_KEY;
use super::store::Item;
use super::timeline::{Side, TimelineScreen, body_of};
use super::turn::{Turn, VIEWS};
use super::{HALL, POPUP, ROOMS, TEAM, USERS};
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
pub(super) fn recent(turn: &mut Turn<'_, '_>, room: &str, fits: impl Fn(&Entry) -> bool) -> Option<Entry> {
    let depth = turn.pick(&[1, 1, 2, 3, 5, 9]);
    turn.scene.rooms.entries(room).iter().rev().filter(|it| fits(it)).take(depth).last().cloned()
}

pub(super) fn is_message(entry: &Entry) -> bool {
    entry.kind == KIND_MESSAGE
}

/// The parent of a thread, usually of one that has replies.
fn some_thread(turn: &mut Turn<'_, '_>, room: &str) -> Option<u64> {
    let reply = recent(turn, room, |it| is_message(it) && it.parent > 0).filter(|_| turn.percent(75));
    reply.map(|it| it.parent).or_else(|| Some(recent(turn, room, is_message)?.seq))
}

impl App {
    /// Follows a write. If the outbox has taken it, it must be stored with these fields.
    pub(super) fn track(
        &mut self,
        turn: &mut Turn<'_, '_>,
        room: &str,
        mut fields: Value,
        write: Pending<Receipt>,
    ) {
        fields["room"] = json!(room);
        self.device.store.expected.extend(write.ticket().map(|_| fields));
        self.calls.add_write(turn, &self.device, write);
    }

    pub(super) fn use_chat(&mut self, turn: &mut Turn<'_, '_>) {
        self.device.proxy.advance_forks(turn);
        let room = turn.some_room();
        for _ in 0..turn.pick(&[1, 1, 2, 3]) {
            match turn.scene.random.below(100) {
                0..22 => self.publish(turn, room),
                22..25 => self.read_as_user(turn, room),
                25..48 => self.change_message(turn, room),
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
        let parent = some_thread(turn, room).filter(|_| turn.percent(35));
        let mut options = parent.into_iter().fold(PublishOptions::default(), PublishOptions::parent);
        let mut fields = json!({"parent": parent});

        let last = turn.scene.rooms.entries(room).last().cloned();
        let mut conditions = client.only_if();
        match (turn.scene.random.below(100), last) {
            (0..20, _) => {
                let users = [turn.pick(&USERS)];
                options = options.mentions(&users);
                fields["mentions"] = json!(users);
            }
            (20..26, _) => {
                let unix_ms = wall(turn.now()).0 / 1_000_000;
                let key = format!("{unix_ms:012x}70008{:07x}{OWN_KEY}", turn.unique_number());
                options = options.key(&key);
                fields["key"] = json!(key);
            }
            (26..32, Some(last)) => {
                conditions = conditions.expect_seq(last.seq);
                fields["expect_seq"] = json!(last.seq);
            }
            (32..36, Some(last)) => {
                conditions = conditions.epoch(last.epoch);
                fields["epoch"] = json!(last.epoch);
            }
            (36, _) if turn.percent(30) => body += &" ".repeat(HUGE_BODY),
            _ => {}
        }

        fields["body"] = json!(body);
        self.track(turn, room, fields, conditions.publish_with(room, &body, options));
    }

    fn change_message(&mut self, turn: &mut Turn<'_, '_>, room: &str) {
        let client = self.client();
        let name = self.name;
        // Earlier servers count each spelling separately.
        let variant = if self.device.conduct.has_feature("people") { "❤\u{fe0f}" } else { "❤" };
        let emoji = turn.pick(&["❤", variant, "👍"]);
        let is_own_change = |it: &Entry| it.author == name && !is_message(it) && it.parent > 0;

        let choice = turn.scene.random.below(100);
        let target = match choice {
            0..28 => recent(turn, room, |it| is_message(it) && it.author == name).map(|it| it.seq),
            28..50 => recent(turn, room, is_message).map(|it| it.seq),
            50..65 => recent(turn, room, |it| it.parent > 0).map(|it| it.parent),
            65..78 => recent(turn, room, is_own_change).map(|it| it.parent),
            78..88 => recent(turn, room, is_own_change).map(|it| it.seq),
            _ => recent(turn, room, |it| it.author == name).map(|it| it.seq),
        };
        let Some(seq) = target else { return self.publish(turn, room) };

        let body = turn.unique_text();
        let users = [turn.pick(&USERS)];
        let (mut fields, write) = match choice {
            0..5 => {
                (json!({"body": body, "mentions": users}), client.edit_mentioning(room, seq, &body, &users))
            }
            5..28 => (json!({"body": body}), client.edit(room, seq, &body)),
            28..65 => (json!({"emoji": emoji, "remove": null}), client.react(room, seq, emoji)),
            65..78 => (json!({"emoji": emoji, "remove": true}), client.unreact(room, seq, emoji)),
            _ => (json!({}), client.erase(room, seq)),
        };
        fields["seq"] = json!(seq);
        self.track(turn, room, fields, write);
    }

    pub(super) fn react_many_times(&mut self, turn: &mut Turn<'_, '_>) {
        let message = turn.scene.rooms.entries(HALL).iter().rfind(|it| is_message(it));
        let Some(seq) = message.map(|it| it.seq) else { return };
        for number in 0..REACTIONS_OF_USER {
            let emoji = format!("{number}{}", self.name);
            self.track(turn, HALL, json!({"emoji": emoji}), self.client().react(HALL, seq, &emoji));
        }
    }

    fn cancel(&mut self, turn: &mut Turn<'_, '_>) {
        let tickets = self.calls.tickets();
        if tickets.is_empty() {
            return;
        }

        let ticket = turn.pick(&tickets);
        let must_succeed = self.device.store.items.get(&ticket).is_none_or(Item::is_cancellable);
        let by_timeline = self.timelines.iter().find_map(|it| Some(it.view.cancel(it.pending_id(ticket)?)));
        if !by_timeline.unwrap_or_else(|| self.client().cancel(ticket)) && must_succeed {
            turn.violate(VIEWS, format_args!("cannot cancel {ticket:?}, which cannot have been committed"));
        }
    }

    fn make_call(&mut self, turn: &mut Turn<'_, '_>, room: &'static str) {
        match turn.scene.random.below(100) {
            0..15 => self.mark_read(turn, room, None),
            15..33 => {
                let seq = recent(turn, room, |_| true).map(|it| it.seq);
                self.mark_read(turn, room, seq);
            }
            33..58 => self.change_blocks(turn),
            58..75 => self.change_inbox(turn, room),
            75..82 => self.signal(turn, room),
            82..87 => self.look_up(turn, room),
            87..93 => self.call_withheld(turn, room),
            93..95 => self.inboxes[0] = InboxScreen::open(turn, &self.client(), false),
            _ => self.inboxes.iter_mut().for_each(InboxScreen::load_more),
        }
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
                screen.retry(turn, &mut self.device, failed);
            }
            (70..78, Some(failed)) => screen.cancel(turn, &mut self.device.store, failed),
            (78..86, _) => screen.jump(turn),
            (86..90, _) => screen.view.set_background(turn.percent(70)),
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
        let settings = RoomSettings::default();
        let (fields, write) = match turn.scene.random.below(100) {
            0..7 => {
                self.delete_popup(turn);
                return self.create_room(turn, POPUP);
            }
            7..15 => return self.create_room(turn, POPUP),
            15..20 => return self.create_room(turn, room),
            20..49 => return self.change_member(turn, room),
            49..55 => {
                let title = turn.unique_number().to_string();
                (json!({"title": title}), client.room_update(room, settings.title(&title)))
            }
            55..59 => {
                let bytes = turn.pick(&[0, 70, 280]);
                (json!({"retain_bytes": bytes}), client.room_update(room, settings.retain_bytes(bytes)))
            }
            59..63 => return self.device.proxy.disturb(turn),
            63..75 => match recent(turn, room, |it| is_message(it) || it.parent > 0) {
                Some(entry) => (json!({"seq": entry.seq}), client.erase(room, entry.seq)),
                None => return,
            },
            75..81 => return self.read_as_backend(turn, room),
            _ => return self.publish(turn, room),
        };
        self.track(turn, room, fields, write);
    }

    /// Bans and mutes apply only to the private room.
    fn change_member(&mut self, turn: &mut Turn<'_, '_>, room: &str) {
        let client = self.client();
        let user = turn.pick(&USERS);
        let choice = turn.scene.random.below(100);
        let room = if choice < 28 { TEAM } else { turn.pick(&[TEAM, room]) };
        let (mut fields, write) = match choice {
            0..7 => (json!({"role": "banned"}), client.member_set(room, user, Role::Banned)),
            7..14 => (json!({"role": "reader"}), client.member_set(room, user, Role::Reader)),
            14..19 => (json!({"muted": true}), client.member_mute(room, user, Mute::On)),
            19..28 => (json!({"muted": false}), client.member_mute(room, user, Mute::Off)),
            28..48 => (json!({}), client.member_remove(room, user)),
            48..55 => (json!({"role": null}), client.member_add(room, user)),
            _ => (json!({"role": "member"}), client.member_set(room, user, Role::Member)),
        };
        fields["user"] = json!(user);
        self.track(turn, room, fields, write);
    }

    /// Creates the rooms that do not exist. A fork may have lost any of them.
    pub(super) fn create_rooms(&mut self, turn: &mut Turn<'_, '_>) {
        ROOMS.into_iter().for_each(|room| self.create_room(turn, room));
    }

    pub(super) fn create_room(&mut self, turn: &mut Turn<'_, '_>, room: &str) {
        let kind = if room == TEAM { RoomKind::Private } else { RoomKind::Open };
        let members = USERS.map(|user| (user, Role::Member));
        let fields =
            json!({"kind": kind, "members": USERS.map(|user| json!({"user": user, "role": "member"}))});
        self.track(
            turn,
            room,
            fields,
            self.client().room_create(room, kind, &members, RoomSettings::default()),
        );
    }
}

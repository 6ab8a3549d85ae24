//! What Matrix users and their servers do. The homeserver refuses much of it, which is left at that.

use serde_json::{Value, json};

use super::{ADMIN, CHAT_USERS, EMOJI, MATRIX_USERS};
use crate::checkers::draft_of_event;
use crate::homeserver::rooms::{EPOCH_MS, Event, LEVELS, MESSAGE, REACTION, REDACTION};
use crate::host::names;
use crate::ledger::TEAM;
use crate::scenario::Scenario;

/// Well within the bridge's routine search, which may come some events later.
const RECENT_EVENTS: usize = 30;

fn text(body: &str) -> Value {
    json!({"msgtype": "m.text", "body": body})
}

fn relation(kind: &str, target: &str) -> Value {
    json!({"rel_type": kind, "event_id": target})
}

impl Scenario {
    fn send(&mut self, event: Event) {
        drop(self.homeserver.rooms.send(event));
    }

    fn recent_event(&mut self, room: usize, fits: impl Fn(&Event) -> bool) -> Option<Event> {
        let id = self.matrix_room(room);
        let events = Vec::from_iter(
            self.homeserver.rooms.of(&id).filter(|it| it.is_visible() && it.is_fetched() && fits(it)),
        );
        self.ledger.recent(&events).cloned()
    }

    pub(super) fn post(&mut self, room: usize, user: &str, parent: Option<&Event>, is_late: bool) {
        let mut content = text(&self.draft(room, user, false));
        if self.ledger.chance(10) {
            // Each timeout makes the run longer.
            let failing = if self.ledger.chance(25) { "silent" } else { "broken" };
            let uri = self
                .ledger
                .pick(&["a", "a", "a", "a", "gone", failing])
                .map(|it| format!("mxc://example.net/{it}"));
            (content["msgtype"], content["filename"], content["url"]) =
                ("m.image".into(), "a.png".into(), uri.into());
        }
        if let Some(parent) = parent {
            content["m.relates_to"] = relation("m.thread", parent.relation("m.thread").unwrap_or(&parent.id));
            content["m.relates_to"]["m.in_reply_to"] = json!({"event_id": parent.id});
            // A copy of the bridge's mark must mean nothing.
            content["tigerchat.entry"] = parent.content["tigerchat.entry"].clone();
        }
        self.ledger.add("late events", is_late.into());
        let is_within_reach = is_late && self.has_recent_message(room, user);
        self.send(Event {
            is_late,
            is_within_reach,
            ..Event::new(&self.matrix_room(room), user, MESSAGE, content)
        });
    }

    /// Whether the user has a message of the present link near the end of the timeline. A late event of theirs follows it.
    fn has_recent_message(&self, room: usize, user: &str) -> bool {
        let id = self.matrix_room(room);
        let recent = self.homeserver.rooms.of(&id).rev().take(RECENT_EVENTS);
        let mut drafts = recent.filter(|it| it.sender == user && !it.is_late).filter_map(draft_of_event);

        drafts.any(|at| {
            let draft = &self.ledger.drafts[at];
            draft.is_linked && !draft.is_link_pending && draft.link_changes == self.ledger.link_changes[room]
        })
    }

    fn edit(&mut self, room: usize, user: &str, original: &str) {
        let body = self.draft(room, user, true);
        let mut content = text(&format!("* {body}"));
        (content["m.new_content"], content["m.relates_to"]) = (text(&body), relation("m.replace", original));
        self.send(Event::new(&self.matrix_room(room), user, MESSAGE, content));
    }

    fn react(&mut self, room: usize, user: &str, message: &str) {
        let mut annotation = relation("m.annotation", message);
        annotation["key"] = self.ledger.pick(&EMOJI).into();
        self.send(Event::new(&self.matrix_room(room), user, REACTION, json!({"m.relates_to": annotation})));
    }

    pub(super) fn act_in_matrix(&mut self, room: usize) {
        let (id, user) = (self.matrix_room(room), MATRIX_USERS[self.ledger.below(3) as usize]);
        if self.homeserver.rooms.membership(&id, user) != "join" {
            let mut join = Event::member(&id, user, user, "join");
            join.content["displayname"] = format!("name\n{}", self.ledger.below(10)).into();
            self.send(join);
        }
        let is_message = |it: &Event| it.kind == MESSAGE && it.relation("m.replace").is_none();
        let (message, own) = (
            self.recent_event(room, is_message),
            self.recent_event(room, |it| is_message(it) && it.sender == user),
        );
        let is_remote = user.ends_with(".net");
        match (self.ledger.below(100), message, own) {
            (0..10, Some(parent), _) => self.post(room, user, Some(&parent), false),
            (10..20, _, Some(original)) | (20..22, Some(original), _) => self.edit(room, user, &original.id),
            (22..34, Some(message), _) => self.react(room, user, &message.id),
            (34..48, ..) => {
                let is_any = self.ledger.chance(40);
                let is_content = |it: &Event| [MESSAGE, REACTION].contains(&it.kind);
                if let Some(target) =
                    self.recent_event(room, |it| is_content(it) && (is_any || it.sender == user))
                {
                    self.send(Event::new(&id, user, REDACTION, json!({"redacts": target.id})));
                }
            }
            (48..51, ..) => self.send(Event::member(&id, user, user, "leave")),
            (51..60, ..) => self.moderate(room, user),
            (60..62, ..) => {
                let name = json!({"name": format!("title {}", self.ledger.below(100))});
                self.send(Event::state(&id, user, "m.room.name", "", name));
            }
            (62..64, ..) => {
                let garbage = [
                    json!({"body": 7}),
                    json!({"m.relates_to": []}),
                    json!({"m.relates_to": {"rel_type": "m.replace", "event_id": "$0"}}),
                ];
                let content = self.ledger.pick(&garbage).unwrap_or_default();
                self.send(Event::new(&id, user, MESSAGE, content));
            }
            (64..67, ..) if is_remote && self.has_recent_message(room, user) => self.leave_gap(room, user),
            (64..72, ..) => self.post(room, user, None, is_remote),
            (72..75, ..) if is_remote => self.overtake_message(room, user),
            // The homeserver's administrator can force anyone in.
            (75, ..) if room == TEAM => {
                self.homeserver.rooms.store(Event::member(&id, ADMIN, ADMIN, "join"));
            }
            _ => self.post(room, user, None, false),
        }
    }

    fn moderate(&mut self, room: usize, user: &str) {
        let (id, ghost) = (self.matrix_room(room), names().ghost(CHAT_USERS[1]).expect("it is short"));
        let target = self.ledger.pick(&[MATRIX_USERS[0], MATRIX_USERS[1], &ghost]).expect("there are some");
        let sender = if self.ledger.chance(50) && room != TEAM { ADMIN } else { user };
        if self.ledger.chance(50) {
            let mut levels = self.homeserver.rooms.content(&id, LEVELS, "");
            levels["users"][target] = self.ledger.pick(&[-1, 0, 25, 50]).into();
            self.send(Event::state(&id, sender, LEVELS, "", levels));
        } else if sender != target {
            let membership = if self.ledger.chance(30) { "ban" } else { "leave" };
            self.send(Event::member(&id, sender, target, membership));
        }
    }

    /// After an outage, a server sends only its last message. The homeserver fetches the others from the newest on.
    fn leave_gap(&mut self, room: usize, user: &str) {
        self.ledger.count("gaps in the timeline");
        for reads_until_fetched in [2, 1] {
            let content = text(&self.draft(room, user, false));
            let message = Event::new(&self.matrix_room(room), user, MESSAGE, content);
            self.send(Event { is_late: true, is_within_reach: true, reads_until_fetched, ..message });
        }
        self.post(room, user, None, false);
    }

    /// An edit and a reaction arrive before their message.
    fn overtake_message(&mut self, room: usize, user: &str) {
        let (id, matrix_room) = (self.homeserver.rooms.new_id('$'), self.matrix_room(room));
        let content = text(&self.draft(room, user, false));
        self.edit(room, user, &id);
        self.react(room, user, &id);
        let message = Event {
            id,
            is_late: true,
            time: Some(EPOCH_MS + self.ledger.now),
            ..Event::new(&matrix_room, user, MESSAGE, content)
        };
        self.on_the_way.push((self.ledger.now + self.ledger.below(200), message));
    }

    pub(crate) fn receive_federated(&mut self) {
        let now = self.ledger.now;
        let is_up = self.homeserver.is_up(now);
        for (_, event) in Vec::from_iter(self.on_the_way.extract_if(.., |it| is_up && it.0 <= now)) {
            self.ledger.count("late events");
            self.send(event);
        }
    }
}

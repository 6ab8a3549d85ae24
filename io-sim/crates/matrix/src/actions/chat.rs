//! What TigerChat's users and its backend do.

use io_sim::application::number;
use serde_json::{Value, json};

use super::{CHAT_USERS, EMOJI, LURKER, MATRIX_USERS, UNREACHABLE};
use crate::ledger::{LOBBY, ROOMS};
use crate::scenario::Scenario;

const FILE_BYTES: u64 = 5;

impl Scenario {
    pub(crate) fn write(&mut self, room: usize, user: Option<&str>, method: &str, mut members: Value) {
        members["room"] = ROOMS[room].into();
        self.backend.write(self.ledger.now, user, method, members);
    }

    fn recent_entry(&mut self, room: usize, fits: impl Fn(&Value) -> bool) -> Option<u64> {
        let entries = self.backend.logs[room].values().filter(|it| fits(it));
        self.ledger.recent(&Vec::from_iter(entries.map(|it| number(&it["seq"]))))
    }

    pub(crate) fn publish(&mut self, room: usize, user: &str, parent: u64) {
        let text = self.draft(room, user, false);
        let body = if self.ledger.chance(20) { json!(text) } else { json!({"text": text, "ratio": 1.5}) };
        self.write(room, Some(user), "publish", json!({"body": body, "parent": parent}));
    }

    pub(crate) fn upload(&mut self, room: usize, user: &str) {
        let upload = json!({"room": ROOMS[room], "size": FILE_BYTES, "sha256": "0".repeat(64)});
        self.backend.call(self.ledger.now, Some(user), "upload", upload);
    }

    /// Publishes the files that a user has just uploaded, before the store's sweep takes them for unused.
    pub(crate) fn publish_files(&mut self, upload: &Value) {
        let room = ROOMS.iter().position(|it| upload["upload"]["room"] == *it).expect("it has one");
        let user = upload["as"].as_str().expect("it has one");
        let is_own = |it: &(Value, Value)| it.0["as"] == user && it.0["upload"]["room"] == ROOMS[room];
        let ids = Vec::from_iter(self.uploads.drain(..).filter(is_own).take(3).map(|it| it.1));

        let files = Vec::from_iter(
            ids.iter().map(|id| json!({"id": id, "name": id, "size": FILE_BYTES, "sha256": ""})),
        );
        let body = json!({"text": self.draft(room, user, false), "attachments": files});
        let parent = self.recent_entry(room, |it| it["kind"] == 1).filter(|_| self.ledger.chance(25));
        self.write(room, Some(user), "publish", json!({"body": body, "parent": parent, "attachments": ids}));
        self.backend.hasten_last();
    }

    pub(super) fn act_in_chat(&mut self, room: usize) {
        let user = CHAT_USERS[self.ledger.below(7) as usize / 3];
        let message = self.recent_entry(room, |it| it["kind"] == 1);
        match (self.ledger.below(100), message) {
            (0..10, Some(parent)) => self.publish(room, user, parent),
            (10..22, _) => {
                if let Some(seq) = self.recent_entry(room, |it| it["kind"] == 1 && it["author"] == user) {
                    let text = self.draft(room, user, true);
                    self.write(room, Some(user), "edit", json!({"seq": seq, "body": {"text": text}}));
                }
            }
            (22..36, Some(seq)) => {
                let (emoji, remove) = (self.ledger.pick(&EMOJI), self.ledger.chance(30));
                self.write(room, Some(user), "react", json!({"seq": seq, "emoji": emoji, "remove": remove}));
            }
            (36..42, Some(seq)) => self.write(room, None, "erase", json!({"seq": seq})),
            (42..48, _) => {
                let seq = self.recent_entry(room, |it| it["kind"] != 2 && it["seq"] != "1");
                seq.inspect(|seq| self.write(room, None, "erase", json!({"seq": seq})));
            }
            (48..66, _) => self.change_member(room),
            (66..69, _) => {
                let title = format!("title {}", self.ledger.below(100));
                self.write(room, None, "room_update", json!({"title": title}));
            }
            (69..71, _) => {
                let name = format!("name {}", self.ledger.below(100));
                self.backend.call(self.ledger.now, Some(user), "user_set", json!({"name": name}));
            }
            (71..77, _) => {
                for _ in 0..=self.ledger.below(3) {
                    self.upload(room, user);
                }
            }
            _ => self.publish(room, user, 0),
        }
    }

    fn change_member(&mut self, room: usize) {
        let user = self.ledger.pick(&[&MATRIX_USERS[..], &CHAT_USERS[1..]].concat());
        let user = if self.ledger.chance(15) { self.ledger.pick(&[LURKER, UNREACHABLE]) } else { user };
        let members = match self.ledger.below(20) {
            0..5 => return self.write(room, None, "member_remove", json!({"user": user})),
            5..7 => json!({"user": user, "role": "banned"}),
            7..9 => json!({"user": user, "role": "reader"}),
            9..12 => json!({"user": user, "role": "moderator"}),
            12..14 => json!({"user": user, "muted": self.ledger.chance(50)}),
            _ => json!({"user": user, "role": "member"}),
        };
        if room == LOBBY && members["role"].as_str().is_some_and(|it| it != "banned") {
            self.ledger.added_to_lobby.entry(user.expect("there are some")).or_insert(self.ledger.now);
        }
        self.write(room, None, "member_set", members);
    }
}

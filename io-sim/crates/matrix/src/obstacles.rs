//! Periods in which one side refuses the bridge, and the orders that concern expired messages.

use io_sim::application::number;
use serde_json::{Value, json};

use crate::actions::{ADMIN, CHAT_USERS};
use crate::homeserver::rooms::{Event, LEVELS, REDACTION};
use crate::host::names;
use crate::ledger::{LOBBY, ROOMS, TEAM};
use crate::scenario::Scenario;

/// The user whom some scenarios delete after their last action.
pub(crate) const DELETED_USER: &str = CHAT_USERS[1];
pub(crate) const BOT_LEVEL: i64 = 75;

#[derive(Debug, Default)]
pub(crate) struct Obstacles {
    /// When the present period ends.
    ends_at: Option<u64>,
    is_at_quota: bool,
    is_slow: bool,
    pub(crate) had_slow_mode: bool,
    /// Only scripts delete one.
    pub(crate) deleted_matrix_user: Option<&'static str>,
    /// The room whose link has been told to redact what expires.
    pub(crate) redacts_expired: Option<usize>,
    pub(crate) deletes_user: bool,
    /// The number of forks when the cluster showed the user as deleted.
    pub(crate) deleted_after: Option<usize>,
}

impl Obstacles {
    /// The reply to a command of the bridge, if the tenant has no space for it. Filling a shard would take too long.
    pub(crate) fn refusal_of(&self, command: &Value) -> Option<String> {
        let stores = ["publish", "edit", "react"].iter().any(|it| command[it].is_object());
        let message = "the tenant has used up its share of stored bytes";
        let error = json!({"code": 11016, "name": "quota_exceeded", "message": message});
        (self.is_at_quota && stores)
            .then(|| json!({"id": number(&command["id"]), "error": error}).to_string())
    }
}

impl Scenario {
    /// May begin or end a period, before each action.
    pub(crate) fn change_obstacles(&mut self) {
        let now = self.ledger.now;
        if let Some(ends_at) = self.ledger.obstacles.ends_at {
            if now >= ends_at {
                self.end_obstacles();
            }
            return;
        }

        match self.ledger.below(300) {
            0..2 => self.ledger.obstacles.is_at_quota = true,
            2..4 => self.set_power(BOT_LEVEL, Some(100)),
            4..6 => self.set_power(0, None),
            6 => self.set_slow_mode(true),
            7 if self.ledger.has_retention => return self.redact_expired(TEAM),
            _ => return,
        }
        self.ledger.obstacles.ends_at = Some(now + self.ledger.below(2_000));
    }

    pub(crate) fn end_obstacles(&mut self) {
        self.ledger.obstacles.ends_at = None;
        self.ledger.obstacles.is_at_quota = false;
        self.set_power(BOT_LEVEL, None);
        if self.ledger.obstacles.is_slow {
            self.set_slow_mode(false);
        }
    }

    /// Sets the bot's level, and the level for sending a redaction, in the existing Matrix rooms.
    pub(crate) fn set_power(&mut self, bot: i64, to_redact: Option<i64>) {
        let rooms = &mut self.homeserver.rooms;
        for room in self.matrix_rooms[LOBBY].iter().filter(|_| self.adopts) {
            let mut levels = rooms.content(room, LEVELS, "");
            let is_same =
                levels["users"][names().bot()] == bot && levels["events"][REDACTION].as_i64() == to_redact;
            if levels.is_object() && !is_same {
                levels["users"][names().bot()] = bot.into();
                levels["events"] = to_redact.map_or(json!({}), |it| json!({REDACTION: it}));
                rooms.store(Event::state(room, ADMIN, LEVELS, "", levels));
            }
        }
    }

    fn set_slow_mode(&mut self, is_slow: bool) {
        self.ledger.obstacles.is_slow = is_slow;
        self.ledger.obstacles.had_slow_mode = true;
        let update = json!({"room": ROOMS[TEAM], "slow_mode": u8::from(is_slow)});
        self.backend.write(self.ledger.now, None, "room_update", update);
    }

    pub(crate) fn redact_expired(&mut self, room: usize) {
        if self.host.bridge.as_mut().is_some_and(|it| it.redact_expired(ROOMS[room], true).is_ok()) {
            self.host.commit();
            self.homeserver.forget_limits();
            self.ledger.obstacles.redacts_expired = Some(room);
        }
    }

    /// A link with a gap ends only after the operator has settled that.
    pub(crate) fn settle_ending_links(&mut self) {
        let Some(bridge) = self.host.bridge.as_mut().filter(|_| self.ledger.has_retention) else { return };
        let gaps = bridge.owed().gaps;
        if gaps.is_empty() {
            return;
        }

        let links = bridge.links(self.ledger.now);
        if let Some(link) = links.iter().find(|it| it.state == "unlinking" && gaps.contains(&it.room)) {
            bridge.settle_gap(&link.room, false).expect("it has a gap");
            self.host.commit();
            self.homeserver.forget_limits();
        }
    }

    /// An older database may lack a redaction in a replaced room that the bot has left since, and cannot check it there.
    pub(crate) fn invite_bot_back(&mut self) {
        let Some(bridge) = self.host.bridge.as_ref().filter(|_| self.ledger.drafts_before_rebuild > 0) else {
            return;
        };
        let Some((_, replaced)) = self.matrix_rooms[LOBBY].split_last().filter(|_| self.adopts) else {
            return;
        };

        let bot = names().bot();
        let links = bridge.links(self.ledger.now);
        let errors = Vec::from_iter(links.iter().filter_map(|it| it.error.as_ref()));
        for room in replaced {
            let advice = format!("Let {bot} redact in {room} ");
            let is_asked = errors.iter().any(|it| it.message.contains(&advice));
            if is_asked && self.homeserver.rooms.membership(room, &bot) == "leave" {
                self.homeserver.rooms.store(Event::member(room, ADMIN, &bot, "invite"));
                self.ledger.exceptions.borrow_mut().push("matrix-bot-invited-back");
            }
        }
    }

    pub(crate) fn maybe_delete_user(&mut self) {
        if self.ledger.chance(if self.ledger.has_retention { 60 } else { 5 }) {
            self.ledger.obstacles.deletes_user = true;
            self.backend.call(
                self.ledger.now,
                None,
                "user_delete",
                json!({"user": DELETED_USER, "erase": true}),
            );
        }
    }

    /// Takes any answer of the backend, and keeps the backend busy until the deletion is done.
    pub(crate) fn follow_deletion(&mut self, frame: &Value) {
        let state = frame["user_deletion"]["state"].as_str();
        if frame["user_delete"].is_object() || matches!(state, Some("waiting" | "running")) {
            self.backend.pause(self.ledger.now);
            self.backend.call(self.ledger.now, None, "user_deletion", json!({"user": DELETED_USER}));
        } else if state == Some("done") {
            let query = json!({"users": [DELETED_USER], "consistency": "linearizable"});
            self.backend.call(self.ledger.now, None, "users", query);
        } else if frame["users"]["users"][0]["deleted"] == true {
            self.ledger.obstacles.deleted_after = Some(self.ledger.writes.forks());
        }
    }
}

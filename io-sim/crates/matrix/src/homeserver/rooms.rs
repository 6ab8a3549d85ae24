//! The rooms of the model homeserver, with the authorization rules that the bridge relies on.

use std::collections::BTreeMap;

use serde_json::{Value, json};

pub(crate) const MEMBER: &str = "m.room.member";
pub(crate) const MESSAGE: &str = "m.room.message";
pub(crate) const REACTION: &str = "m.reaction";
pub(crate) const REDACTION: &str = "m.room.redaction";
pub(crate) const LEVELS: &str = "m.room.power_levels";
const CREATE: &str = "m.room.create";

/// The time at which a simulated cluster starts.
pub(crate) const EPOCH_MS: u64 = 1_767_225_600_000;

/// The status and the `errcode`.
pub(crate) type Refusal = (u16, &'static str);
pub(crate) const FORBIDDEN: Refusal = (403, "M_FORBIDDEN");
pub(crate) const NOT_FOUND: Refusal = (404, "M_NOT_FOUND");

#[derive(Clone, Debug, Default)]
pub(crate) struct Event {
    pub(crate) id: String,
    pub(crate) room: String,
    pub(crate) sender: String,
    pub(crate) kind: &'static str,
    pub(crate) state_key: Option<String>,
    /// As it was sent. A redaction hides it only in [`Self::json`].
    pub(crate) content: Value,
    pub(crate) previous: Value,
    pub(crate) time: Option<u64>,
    pub(crate) redacted_by: Option<String>,
    /// Federation has inserted it before the end of the timeline.
    pub(crate) is_late: bool,
    /// It is late, and the bridge can find it without a transaction.
    pub(crate) is_within_reach: bool,
    pub(crate) is_transaction_lost: bool,
    /// The bridge had stopped waiting for the request that has stored it.
    pub(crate) is_unanswered: bool,
    /// It is in a gap of the timeline, so the homeserver has it only after this many backward reads.
    pub(crate) reads_until_fetched: u8,
    pub(crate) depth: u64,
    pub(crate) stored_at: u64,
    /// The users who were joined or invited when it was stored.
    pub(crate) readers: Vec<String>,
}

impl Event {
    pub(crate) fn new(room: &str, sender: &str, kind: &'static str, content: Value) -> Self {
        Self { room: room.into(), sender: sender.into(), kind, content, ..Self::default() }
    }

    pub(crate) fn state(room: &str, sender: &str, kind: &'static str, key: &str, content: Value) -> Self {
        Self { state_key: Some(key.into()), ..Self::new(room, sender, kind, content) }
    }

    pub(crate) fn member(room: &str, sender: &str, user: &str, membership: &str) -> Self {
        Self::state(room, sender, MEMBER, user, json!({"membership": membership}))
    }

    pub(crate) fn relation(&self, kind: &str) -> Option<&str> {
        let relation = &self.content["m.relates_to"];
        relation["event_id"].as_str().filter(|_| relation["rel_type"] == kind)
    }

    pub(crate) fn is_fetched(&self) -> bool {
        self.reads_until_fetched == 0
    }

    pub(crate) fn is_visible(&self) -> bool {
        self.redacted_by.is_none()
    }

    pub(crate) fn visible_content(&self) -> Value {
        if self.is_visible() { self.content.clone() } else { json!({}) }
    }

    pub(crate) fn json(&self) -> Value {
        let mut json = json!({
            "event_id": self.id, "room_id": self.room, "sender": self.sender, "type": self.kind,
            "origin_server_ts": self.time.unwrap_or(EPOCH_MS + self.stored_at), "content": self.visible_content(),
        });
        if let Some(key) = &self.state_key {
            (json["state_key"], json["unsigned"]) =
                (key.clone().into(), json!({"prev_content": self.previous}));
        }
        if let Some(sender) = &self.redacted_by {
            json["unsigned"] = json!({"redacted_because": {"sender": sender}});
        }
        json
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Rooms {
    /// In the order of their arrival.
    pub(crate) events: Vec<Event>,
    pub(crate) now: u64,
    /// By room, type and state key.
    state: BTreeMap<(String, &'static str, String), usize>,
    ids: u64,
}

impl Rooms {
    /// Real ids are hashes or random, so none is used again.
    pub(super) fn put_back(&mut self, older: Self) {
        *self = Self { now: self.now, ids: self.ids, ..older };
    }

    pub(crate) fn new_id(&mut self, sigil: char) -> String {
        self.ids += 1;
        format!("{sigil}{}", self.ids)
    }

    /// From version 12 on, the creator is not among the power levels.
    pub(crate) fn create(&mut self, creator: &str, version: u64, mut levels: Value, rule: &str) -> String {
        let room = self.new_id('!');
        self.store(Event::state(&room, creator, CREATE, "", json!({"room_version": version.to_string()})));
        self.store(Event::member(&room, creator, creator, "join"));
        levels["users"] = if version < 12 { json!({creator: 100}) } else { json!({}) };
        self.store(Event::state(&room, creator, LEVELS, "", levels));
        self.store(Event::state(&room, creator, "m.room.join_rules", "", json!({"join_rule": rule})));
        room
    }

    pub(crate) fn of<'a>(&'a self, room: &'a str) -> impl DoubleEndedIterator<Item = &'a Event> {
        self.events.iter().filter(move |it| it.room == room)
    }

    pub(super) fn fill_gaps(&mut self, room: &str) {
        for event in self.events.iter_mut().filter(|it| it.room == room) {
            event.reads_until_fetched = event.reads_until_fetched.saturating_sub(1);
        }
    }

    pub(crate) fn find(&self, id: &str) -> Option<&Event> {
        self.events.iter().find(|it| it.id == id)
    }

    pub(crate) fn all_state<'a>(&'a self, room: &'a str) -> impl Iterator<Item = &'a Event> {
        self.state.iter().filter(move |it| it.0.0 == room).map(|it| &self.events[*it.1])
    }

    pub(crate) fn state(&self, room: &str, kind: &'static str, key: &str) -> Option<&Event> {
        self.state.get(&(room.into(), kind, key.into())).map(|at| &self.events[*at])
    }

    pub(crate) fn content(&self, room: &str, kind: &'static str, key: &str) -> Value {
        self.state(room, kind, key).map(Event::visible_content).unwrap_or_default()
    }

    pub(crate) fn membership(&self, room: &str, user: &str) -> &str {
        self.state(room, MEMBER, user).and_then(|it| it.content["membership"].as_str()).unwrap_or("leave")
    }

    pub(crate) fn level(&self, room: &str, user: &str) -> i64 {
        match self.state(room, CREATE, "") {
            Some(create) if create.content["room_version"] == "12" && create.sender == user => i64::MAX,
            _ => self.content(room, LEVELS, "")["users"][user].as_i64().unwrap_or(0),
        }
    }

    /// Returns its id.
    pub(crate) fn send(&mut self, event: Event) -> Result<String, Refusal> {
        self.authorize(&event)?;
        Ok(self.store(event))
    }

    fn authorize(&self, event: &Event) -> Result<(), Refusal> {
        let (room, levels) = (&*event.room, self.content(&event.room, LEVELS, ""));
        let (own, needs) = (self.level(room, &event.sender), |name| levels[name].as_i64().unwrap_or(0));
        let is_joined = self.membership(room, &event.sender) == "join";
        let is_allowed = if let Some(user) = event.state_key.as_deref().filter(|_| event.kind == MEMBER) {
            let (now, outranks) = (self.membership(room, user), is_joined && own > self.level(room, user));
            let is_public = self.content(room, "m.room.join_rules", "")["join_rule"] == "public";
            match event.content["membership"].as_str().unwrap_or_default() {
                "join" => matches!(now, "join" | "invite") || (now == "leave" && is_public),
                "invite" => is_joined && own >= needs("invite") && matches!(now, "leave" | "invite"),
                "leave" if user == event.sender => matches!(now, "join" | "invite"),
                "leave" => outranks && own >= needs("kick") && now != "leave",
                _ => outranks && own >= needs("ban"),
            }
        } else {
            let default = needs(if event.state_key.is_some() { "state_default" } else { "events_default" });
            let changes = |user: &String| levels["users"][user] != event.content["users"][user];
            let may_change = |user: &String| {
                self.level(room, user) < own && event.content["users"][user].as_i64().unwrap_or(0) <= own
            };
            let users =
                [&levels, &event.content].into_iter().filter_map(|it| it["users"].as_object()).flatten();
            let keeps_ranks =
                event.kind != LEVELS || users.map(|it| it.0).filter(|it| changes(it)).all(may_change);
            is_joined && keeps_ranks && own >= levels["events"][event.kind].as_i64().unwrap_or(default)
        };
        if !is_allowed {
            return Err(FORBIDDEN);
        }
        let is_same = |it: &Event| {
            it.is_visible()
                && it.sender == event.sender
                && it.content["m.relates_to"] == event.content["m.relates_to"]
        };
        if event.kind == REACTION && self.of(room).any(is_same) {
            return Err((400, "M_DUPLICATE_ANNOTATION"));
        }
        match event.relation("m.thread").map(|root| self.find(root)) {
            Some(Some(root)) if root.is_visible() && root.content["m.relates_to"]["rel_type"].is_string() => {
                Err((400, "M_UNKNOWN"))
            }
            _ => Ok(()),
        }
    }

    /// Stores an event without asking the rules. A redaction takes effect only if its sender has the right.
    pub(crate) fn store(&mut self, mut event: Event) -> String {
        if event.id.is_empty() {
            event.id = self.new_id('$');
        }
        let server = |it: &Event| it.sender.split_once(':').map(|it| it.1.to_owned());
        let before = self.of(&event.room).filter(|it| !event.is_late || server(it) == server(&event));
        event.depth = before.map(|it| it.depth).max().unwrap_or(0) + 1;
        let readers = self
            .all_state(&event.room)
            .filter(|it| matches!(it.content["membership"].as_str(), Some("join" | "invite")));
        (event.readers, event.stored_at) =
            (readers.filter_map(|it| it.state_key.clone()).collect(), self.now);
        let is_moderator = self.level(&event.room, &event.sender) >= 50;
        if let Some(key) = event.state_key.clone() {
            event.previous = self.content(&event.room, event.kind, &key);
            self.state.insert((event.room.clone(), event.kind, key), self.events.len());
        }
        let target =
            self.events.iter_mut().find(|it| event.kind == REDACTION && event.content["redacts"] == it.id);
        if let Some(target) = target.filter(|it| is_moderator || it.sender == event.sender) {
            target.redacted_by.get_or_insert(event.sender.clone());
        }
        self.events.push(event);
        self.events[self.events.len() - 1].id.clone()
    }
}

//! The client-server API of the model homeserver.

use serde_json::{Value, json};
use tigerchat_matrix_core::{Change, Request};

use super::Homeserver;
use super::rooms::{Event, FORBIDDEN, NOT_FOUND, REDACTION, Refusal};
use crate::host::names;

impl Homeserver {
    pub(super) fn execute(&mut self, request: &Request) -> Result<Value, Refusal> {
        let bot = names().bot();
        let page = request.note_page();
        match request.clone() {
            Request::Ping => Ok(json!({})),
            Request::GetNote => self.notes.get(&None).cloned().ok_or(NOT_FOUND),
            Request::GetState { .. } if page.is_some() => self.notes.get(&page).cloned().ok_or(NOT_FOUND),
            Request::SetNote { content } => {
                self.notes.insert(page, content);
                Ok(json!({}))
            }
            Request::Profile { user } => self.profile(&user),
            Request::Register { user } => {
                self.users.insert(user).then(|| json!({})).ok_or((400, "M_USER_IN_USE"))
            }
            Request::SetName { sender, name } => {
                self.authenticate(&sender)?;
                self.names.insert(sender, name);
                Ok(json!({}))
            }
            Request::CreateRoom { is_private, levels, state } => {
                let (version, rule) = (11 + self.rooms.now % 2, if is_private { "invite" } else { "public" });
                let room = self.rooms.create(&bot, version, levels, rule);
                for (kind, content) in state {
                    self.rooms.store(Event::state(&room, &bot, kind, "", content));
                }
                Ok(json!({"room_id": room}))
            }
            Request::SetAlias { alias, .. } if self.aliases.contains_key(&alias) => Err((409, "M_UNKNOWN")),
            Request::SetAlias { alias, room } => Ok(json!({"replaced": self.aliases.insert(alias, room)})),
            Request::DeleteAlias { alias } => self.aliases.remove(&alias).map(|_| json!({})).ok_or(NOT_FOUND),
            Request::Join { sender, room, .. } => {
                if self.rooms.membership(&room, &sender) != "join" {
                    self.write(Event::member(&room, &sender, &sender, "join"), None)?;
                }
                Ok(json!({"room_id": room}))
            }
            Request::Leave { sender, room } => {
                self.write(Event::member(&room, &sender, &sender, "leave"), None)
            }
            Request::Member { room, user, change } => {
                let membership = self.membership_after(&room, &user, change)?;
                self.write(Event::member(&room, &bot, &user, membership), None)
            }
            Request::Send { sender, room, kind, transaction, content, time } => {
                self.write(Event { time, ..Event::new(&room, &sender, kind, content) }, Some(transaction))
            }
            Request::Redact { room, .. } if self.rooms.level(&room, &bot) < 50 => Err(FORBIDDEN),
            Request::Redact { room, event, transaction } => {
                self.write(Event::new(&room, &bot, REDACTION, json!({"redacts": event})), Some(transaction))
            }
            Request::SetState { room, kind, content } => {
                self.write(Event::state(&room, &bot, kind, "", content), None)
            }
            Request::CopyToMatrix { name, .. } => {
                Ok(json!({"content_uri": format!("mxc://example.org/{name}")}))
            }
            Request::Measure { uri } if uri.ends_with("gone") => Err(NOT_FOUND),
            Request::Measure { uri } if uri.ends_with("broken") => Err((502, "M_UNKNOWN")),
            Request::Measure { .. } => Ok(json!({"size": 3, "sha256": "0".repeat(64)})),
            Request::CopyToStore { .. } => Ok(json!({})),
            Request::State { room }
            | Request::GetState { room, .. }
            | Request::Messages { room, .. }
            | Request::Event { room, .. } => self.read(&room, request),
        }
    }

    fn membership_after(&self, room: &str, user: &str, change: Change) -> Result<&'static str, Refusal> {
        let is_banned = self.rooms.membership(room, user) == "ban";
        match change {
            Change::Invite => Ok("invite"),
            Change::Ban => Ok("ban"),
            _ if (change == Change::Unban) == is_banned => Ok("leave"),
            _ => Err((403, "M_BAD_STATE")),
        }
    }

    fn profile(&self, user: &str) -> Result<Value, Refusal> {
        if user.starts_with("@_tc_") && !self.users.contains(user) {
            return Err(NOT_FOUND);
        }
        Ok(json!({"displayname": format!("name\n{user}")}))
    }

    fn read(&self, room: &str, request: &Request) -> Result<Value, Refusal> {
        match request {
            _ if self.rooms.membership(room, &names().bot()) != "join" => Err(FORBIDDEN),
            Request::GetState { kind, key, .. } => {
                self.rooms.state(room, kind, key).map(Event::visible_content).ok_or(NOT_FOUND)
            }
            Request::Messages { from, is_backward, limit, .. } => {
                Ok(self.page(room, from.clone(), *is_backward, *limit))
            }
            Request::Event { event, .. } => self
                .rooms
                .of(room)
                .find(|it| it.id == *event && it.is_fetched())
                .map(Event::json)
                .ok_or(NOT_FOUND),
            _ => Ok(self.rooms.all_state(room).map(Event::json).collect()),
        }
    }

    fn authenticate(&self, sender: &str) -> Result<(), Refusal> {
        if sender == names().bot() || self.users.contains(sender) { Ok(()) } else { Err(FORBIDDEN) }
    }

    fn write(&mut self, event: Event, transaction: Option<String>) -> Result<Value, Refusal> {
        self.authenticate(&event.sender)?;
        let key = transaction.map(|it| (format!("{} {}", event.room, event.sender), it));
        let id = match key.as_ref().and_then(|key| self.recent.get(key)) {
            Some(id) => id.clone(),
            None => self.rooms.send(event)?,
        };
        self.recent.extend(key.map(|key| (key, id.clone())));
        Ok(json!({"event_id": id}))
    }

    /// The timeline is in the order of depth, so a late event can be behind a token.
    fn page(&self, room: &str, from: Option<String>, is_backward: bool, limit: usize) -> Value {
        let events = self.rooms.events.iter().enumerate().filter(|it| it.1.room == room && it.1.is_fetched());
        let mut timeline = Vec::from_iter(events.map(|(at, it)| (format!("{:06}-{at:06}", it.depth), it)));
        timeline.sort_by(|a, b| a.0.cmp(&b.0));
        if is_backward {
            let mut earlier = timeline.iter().rev().filter(|it| Some(&it.0) <= from.as_ref());
            let chunk = Value::from_iter(earlier.by_ref().take(limit).map(|it| it.1.json()));
            let end = earlier.next().map(|it| &it.0);
            return json!({"chunk": chunk, "start": timeline.last().map(|it| &it.0), "end": end});
        }
        let page = Vec::from_iter(timeline.iter().filter(|it| Some(&it.0) > from.as_ref()).take(limit));
        json!({"chunk": Value::from_iter(page.iter().map(|it| it.1.json())), "end": page.last().map(|it| &it.0)})
    }
}

//! The requests that the bridge sends to the homeserver.

pub(crate) mod event;
pub(crate) mod names;
pub(crate) mod state;

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_json::value::RawValue;

use self::event::Event;
use crate::failure::{Code, Failure, Result, unless_refused};
use crate::keys::digest;
use crate::links::Context;
use crate::shared::Port;
use crate::text;

pub(crate) const MESSAGE_EVENT: &str = "m.room.message";
pub(crate) const REACTION_EVENT: &str = "m.reaction";
pub(crate) const REDACTION_EVENT: &str = "m.room.redaction";
pub(crate) const MEMBER_EVENT: &str = "m.room.member";
pub(crate) const NAME_EVENT: &str = "m.room.name";
pub(crate) const LEVELS_EVENT: &str = "m.room.power_levels";
/// The `kind` of a [`Request::GetState`] that reads account data.
const NOTE_PAGE: &str = "tigerchat.bridge.page";

/// A request of the client-server API. The bot sends those that name no `sender`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    Ping,
    /// The bot's account data, in which the homeserver keeps the list of links.
    GetNote,
    /// With a `page` in `content`, it writes that [further page](Self::note_page).
    SetNote {
        content: Value,
    },
    Profile {
        user: String,
    },
    Register {
        user: String,
    },
    SetName {
        sender: String,
        name: String,
    },
    /// `state` has the type and content of each initial state event.
    CreateRoom {
        is_private: bool,
        levels: Value,
        state: Vec<(&'static str, Value)>,
    },
    SetAlias {
        alias: String,
        room: String,
    },
    DeleteAlias {
        alias: String,
    },
    /// `room` may be an alias, and `via` names a server that is in it.
    Join {
        sender: String,
        room: String,
        via: Option<String>,
    },
    Leave {
        sender: String,
        room: String,
    },
    Member {
        room: String,
        user: String,
        change: Change,
    },
    /// With the type of a redaction, it redacts the event that `content` names in `redacts`.
    /// With the type of a member event, `sender` leaves with the `reason` in `content`.
    Send {
        sender: String,
        room: String,
        kind: &'static str,
        transaction: String,
        content: Value,
        time: Option<u64>,
    },
    Redact {
        room: String,
        event: String,
        transaction: String,
    },
    State {
        room: String,
    },
    /// It can also read a [further page](Self::note_page) of the account data.
    GetState {
        room: String,
        kind: &'static str,
        key: String,
    },
    SetState {
        room: String,
        kind: &'static str,
        content: Value,
    },
    Messages {
        room: String,
        from: Option<String>,
        is_backward: bool,
        limit: usize,
    },
    Event {
        room: String,
        event: String,
    },
    /// Reads a file from the store, checks it, and uploads it. The response has its `content_uri`.
    CopyToMatrix {
        url: String,
        size: u64,
        sha256: String,
        name: String,
        content_type: String,
    },
    /// Downloads a file of up to [`MEDIA_MAX`](crate::MEDIA_MAX) bytes. The response has its `size` and `sha256`.
    Measure {
        uri: String,
    },
    /// Downloads it again, and puts it into the store.
    CopyToStore {
        uri: String,
        url: String,
        headers: Vec<(String, String)>,
    },
}

impl Request {
    /// The further page of the bot's account data that this request reads or writes.
    ///
    /// Pages have no variants of their own, because this enum is released and exhaustive.
    pub fn note_page(&self) -> Option<u64> {
        match self {
            Self::GetState { kind: NOTE_PAGE, key, .. } => key.parse().ok(),
            Self::SetNote { content } => content["page"].as_u64(),
            _ => None,
        }
    }

    pub(crate) fn get_note_page(number: u64) -> Self {
        Self::GetState { room: String::new(), kind: NOTE_PAGE, key: format!("{number}") }
    }

    pub(crate) fn set_note_page(number: u64, list: &str) -> Self {
        Self::SetNote { content: serde_json::json!({"page": number, "list": list}) }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    Invite,
    Kick,
    Ban,
    Unban,
}

/// A page of a room's timeline.
#[derive(Debug, Default)]
pub(crate) struct Timeline {
    /// `None` for one that cannot be read.
    pub(crate) events: Vec<Option<Event>>,
    pub(crate) start: Option<String>,
    /// Where the next page begins. `None` at the end.
    pub(crate) end: Option<String>,
}

fn unexpected() -> Failure {
    Code::HomeserverUnavailable.failure("expected a response of the Matrix API")
}

fn parse<'a, T: Deserialize<'a>>(body: &'a str) -> Result<T> {
    serde_json::from_str(body).map_err(|_| unexpected())
}

impl Port {
    pub(crate) async fn request<T: DeserializeOwned>(&self, request: Request) -> Result<T> {
        parse(&self.send_request(request).await?)
    }

    pub(crate) async fn execute(&self, request: Request) -> Result {
        self.request::<Value>(request).await.map(drop)
    }

    /// The `event_id` or `room_id` of the response.
    pub(crate) async fn create(&self, request: Request) -> Result<String> {
        let response: Value = self.request(request).await?;
        response["event_id"]
            .as_str()
            .or(response["room_id"].as_str())
            .map(String::from)
            .ok_or_else(unexpected)
    }

    /// Reading backward without a token only asks where the timeline ends.
    pub(crate) async fn timeline(
        &self,
        room: &str,
        from: Option<String>,
        is_backward: bool,
    ) -> Result<Timeline> {
        let limit = if is_backward && from.is_none() { 1 } else { self.timing.page };
        self.read_timeline(room, from, is_backward, limit).await
    }

    /// The events before a position, newest first.
    pub(crate) async fn earlier_events(&self, room: &str, from: String, limit: usize) -> Result<Timeline> {
        self.read_timeline(room, Some(from), true, limit).await
    }

    async fn read_timeline(
        &self,
        room: &str,
        from: Option<String>,
        is_backward: bool,
        limit: usize,
    ) -> Result<Timeline> {
        #[derive(Deserialize)]
        struct Page<'a> {
            #[serde(borrow)]
            chunk: Vec<&'a RawValue>,
            start: Option<String>,
            end: Option<String>,
        }

        let request = Request::Messages { room: room.into(), from: from.clone(), is_backward, limit };
        let body = self.send_request(request).await?;
        let Page { chunk, start, end } = parse(&body)?;
        let events = chunk.iter().map(|it| Event::parse(it.get())).collect();
        Ok(Timeline { events, start, end: end.filter(|it| from.as_ref() != Some(it)) })
    }

    /// `None` if the bot cannot see it, or it cannot be read.
    pub(crate) async fn event(&self, room: &str, event: &str) -> Result<Option<Event>> {
        let body = self.send_request(Request::Event { room: room.into(), event: event.into() }).await;
        Ok(unless_refused(body)?.and_then(|it| Event::parse(&it)))
    }

    pub(crate) async fn state_events(&self, room: &str) -> Result<Vec<Event>> {
        let body = self.send_request(Request::State { room: room.into() }).await?;
        Ok(parse::<Vec<&RawValue>>(&body)?.iter().filter_map(|it| Event::parse(it.get())).collect())
    }

    /// Sends a notice from the bot. The homeserver drops a repetition with the same `occasion`.
    pub(crate) async fn notify(&self, room: &str, occasion: &str, text: &str) -> Result<String> {
        self.create(Request::Send {
            sender: self.names.bot(),
            room: room.into(),
            kind: MESSAGE_EVENT,
            transaction: format!("notice-{:x}", digest(&[occasion])),
            content: text::notice(text),
            time: None,
        })
        .await
    }

    pub(crate) async fn redact(&self, room: &str, event: &str) -> Result {
        let transaction = format!("redact-{:x}", digest(&[event]));
        self.execute(Request::Redact { room: room.into(), event: event.into(), transaction }).await
    }
}

impl Context {
    /// The content of a state event of the linked room, or null.
    pub(crate) async fn state(&self, kind: &'static str, key: &str) -> Result<Value> {
        match self.request(Request::GetState { room: self.matrix_room(), kind, key: key.into() }).await {
            Err(failure) if failure.errcode == "M_NOT_FOUND" => Ok(Value::Null),
            content => content,
        }
    }

    pub(crate) async fn set_state(&self, kind: &'static str, content: Value) -> Result {
        self.execute(Request::SetState { room: self.matrix_room(), kind, content }).await
    }

    pub(crate) async fn change_member(&self, user: &str, change: Change) -> Result {
        self.execute(Request::Member { room: self.matrix_room(), user: user.into(), change }).await
    }
}

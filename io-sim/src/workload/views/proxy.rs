//! A proxy in front of an application, for what the protocol allows but a short run seldom has.
//!
//! Invariant: no answer of the proxy is false. A command that it refuses as not executed is not forwarded, and a key that
//! it calls forgotten is never forwarded again. Only the entries that its [`Forks`] take back are false, and
//! the URLs of attachments, which nobody uses.

use std::collections::{BTreeMap, VecDeque};

use serde_json::{Value, json};
use tigerchat_client_sim::{Cause, ErrorCode};
use tigerchat_core::types::{ConnectionId, Instant};

use super::forks::Forks;
use super::interface::{WITHHELD, signal_body};
use super::turn::{Turn, items, number, text};
use super::{BACKEND, HALL};
use crate::world::sockets::SocketInput;

/// How the keys end that an application chooses itself.
pub(super) const OWN_KEY: &str = "ffffffff";
/// How a body begins that the proxy has changed.
pub(super) const ALTERED: &str = "altered";
/// The pushes that raise a floor.
pub(super) const PUSHES_WITH_OP: [&str; 3] = ["event", "live", "summary"];
/// The commands in a row that an edge without its shard refuses. A client must leave before the last.
const OUTAGE_REFUSALS: u32 = 18;
/// The limits of a strict edge.
const SHORT_PING_MS: u64 = 400;
const FEW_IN_FLIGHT: u64 = 3;

/// A command, as the proxy and the checkers read it.
#[derive(Clone, Debug)]
pub(super) struct Command {
    pub(super) id: u64,
    pub(super) method: String,
    pub(super) params: Value,
}

impl Command {
    /// `None` for the answer to a ping.
    pub(super) fn parse(frame: &str) -> Option<Self> {
        let mut fields: BTreeMap<String, Value> =
            serde_json::from_str(frame).expect("a client sends objects");
        let id = number(&fields.remove("id")?);
        let (method, params) = fields.pop_first()?;
        Some(Self { id, method, params })
    }

    fn frame(&self) -> String {
        format!(r#"{{"id":{},"{}":{}}}"#, self.id, self.method, self.params)
    }

    pub(super) fn key(&self) -> Option<&str> {
        self.params["key"].as_str()
    }
}

pub(super) enum Input {
    Opened,
    /// The exact text, on which chain values depend, and its value.
    Frame(String, Value),
    Closed(Cause),
}

impl Input {
    fn of(frame: Value) -> Self {
        Self::Frame(frame.to_string(), frame)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum KeyState {
    Forwarded,
    /// Its write has succeeded, and the client has not been told.
    Committed,
    Forgotten,
}

#[derive(Default)]
pub(super) struct Proxy {
    /// The chance of each fault, in percent.
    rate: u64,
    keys: BTreeMap<String, KeyState>,
    offline_until: Instant,
    link: Link,
    /// Only for a client that does not verify chains, in a run without real forks.
    pub(super) forks: Option<Forks>,
}

/// The state of one connection.
#[derive(Default)]
struct Link {
    socket: Option<ConnectionId>,
    inputs: VecDeque<Input>,
    /// Replies that pushes overtake, by their time of arrival and their id.
    delayed: BTreeMap<(Instant, u64), Input>,
    forwarded: BTreeMap<u64, Command>,
    is_open: bool,
    /// Whether the last `subscribe` for each room has asked for markers.
    markers: BTreeMap<String, bool>,
    has_people: bool,
    /// The client cannot notice a missing entry of a thread, or of a subscription with summaries.
    has_gaps: bool,
    /// Nothing passes any more, not even the end of the connection.
    is_silent: bool,
    /// The number of further commands for which the shard is out of reach.
    outage: u32,
}

impl Proxy {
    pub(super) fn new(rate: u64, imitates_forks: bool) -> Self {
        Self { rate, forks: imitates_forks.then(Forks::default), ..Self::default() }
    }

    pub(super) fn has_forked(&self) -> bool {
        self.forks.as_ref().is_some_and(Forks::has_forked)
    }

    /// Takes back the false entries, if there may be any.
    pub(super) fn fork(&mut self, turn: &mut Turn<'_, '_>) {
        if self.forks.as_mut().is_some_and(|forks| forks.fork(turn)) {
            self.cut();
        }
    }

    /// Sometimes ends or begins a history that is lost.
    pub(super) fn advance_forks(&mut self, turn: &mut Turn<'_, '_>) {
        match turn.scene.random.below(100) {
            0..20 => self.fork(turn),
            20..35 => self.forks.iter_mut().for_each(Forks::begin_false_history),
            _ => {}
        }
    }

    fn injects(&self, turn: &mut Turn<'_, '_>) -> bool {
        !turn.scene.is_at_rest && turn.percent(self.rate)
    }

    pub(super) fn dial(&mut self, turn: &mut Turn<'_, '_>, user: usize, edge: usize) {
        assert!(self.link.socket.is_none(), "a client hangs up before it dials again");
        if turn.now() < self.offline_until {
            return self.cut();
        }

        let edges = &turn.world.edge_places;
        let place = edges[edge % edges.len()];
        self.link.socket = Some(turn.world.open_socket(user, place));
        self.link.is_silent = self.injects(turn) && turn.percent(20);
    }

    pub(super) fn hang_up(&mut self, turn: &mut Turn<'_, '_>) {
        if let Some(socket) = std::mem::take(&mut self.link).socket {
            turn.world.close_socket(socket);
        }
    }

    pub(super) fn cut(&mut self) {
        self.link.inputs.push_back(Input::Closed(Cause::Transport("cut".into())));
    }

    /// Ends the connection, and lets no other begin until [`Self::go_online`].
    pub(super) fn go_offline(&mut self) {
        self.offline_until = Instant(u64::MAX);
        if self.link.is_open {
            self.cut();
        }
    }

    pub(super) fn go_online(&mut self) {
        self.offline_until = Instant(0);
    }

    /// Ends the connection in one of the ways after which a client must connect again.
    pub(super) fn disturb(&mut self, turn: &mut Turn<'_, '_>) {
        let input = match turn.scene.random.below(20) {
            _ if !self.link.is_open => return,
            0 => {
                turn.note("has a silent connection");
                self.link.is_silent = true;
                return;
            }
            19 => {
                self.link.outage = OUTAGE_REFUSALS;
                return;
            }
            1..4 => Input::of(json!({"push": {"going_away": {"delay_ms": 60, "jitter_ms": 40}}})),
            4..6 => Input::of(json!({"error": error(ErrorCode::TokenExpired, 0)})),
            6..9 => Input::Closed(Cause::CloseCode(turn.pick(&[1001, 3000, 3005, 3499]))),
            _ => {
                self.offline_until = turn.within_ms(500);
                return self.cut();
            }
        };
        self.link.inputs.push_back(input);
    }

    /// Pushes a signal to each subscription, and a marker to those that have asked. Real ones may be lost or absent.
    pub(super) fn push_probes(&mut self) {
        for (room, has_markers) in &self.link.markers {
            let body = signal_body(BACKEND, room);
            let signal = json!({"push": {"room": room, "signal": {"user": BACKEND, "body": body}}});
            let marker = json!({"push": {"room": room, "marker": {"user": BACKEND, "seq": 0}}});
            self.link.inputs.push_back(Input::of(signal));
            self.link.inputs.extend(has_markers.then(|| Input::of(marker)));
        }
    }

    pub(super) fn send(&mut self, turn: &mut Turn<'_, '_>, mut frame: String, command: Option<Command>) {
        let Some(socket) = self.link.socket.filter(|_| !self.link.is_silent) else { return };
        let Some(mut command) = command else { return turn.world.write_socket(socket, frame) };
        let may_have_id =
            ["connect", "subscribe"].contains(&&*command.method) || command.params.get("cluster").is_some();
        let refusal = self.refusal(turn, &command).or_else(|| self.forks.as_mut()?.check(turn, &mut command));
        if let Some(error) = refusal {
            return self.link.inputs.push_back(Input::of(json!({"id": command.id, "error": error})));
        }
        if let Some(reply) = signed_url(&command) {
            return self.link.inputs.push_back(Input::of(reply));
        }
        if self.forks.is_some() && may_have_id {
            frame = command.frame();
        }

        let is_paged = ["history", "rooms", "blocks", "presence"].contains(&&*command.method);
        if is_paged && self.link.has_people && !turn.scene.is_at_rest && turn.percent(4 * self.rate) {
            let is_long = command.method == "history" && number(&command.params["limit"]) > 4;
            command.params["limit"] = json!(if is_long { 4 } else { 1 });
            frame = command.frame();
        }

        if let Some(key) = command.key() {
            self.keys.entry(key.into()).or_insert(KeyState::Forwarded);
        }
        if command.method == "subscribe" {
            self.link.has_gaps |=
                !command.params["thread"].is_null() || command.params["reactions"] == "counts";
            self.link.markers.insert(text(&command.params["room"]).into(), command.params["markers"] == true);
        }
        self.link.forwarded.insert(command.id, command);
        turn.world.write_socket(socket, frame);
    }

    fn refusal(&mut self, turn: &mut Turn<'_, '_>, command: &Command) -> Option<Value> {
        if let Some(error) = self.forget_key(turn, command) {
            return Some(error);
        }
        if WITHHELD.contains(&&*command.method) {
            let code = turn.pick(&[ErrorCode::Forbidden, ErrorCode::OutcomeUnknown, ErrorCode::RateLimited]);
            return Some(error(code, 20));
        }

        let needs_shard = !["connect", "refresh", "ping", "unsubscribe"].contains(&&*command.method);
        if needs_shard && self.link.outage > 0 && !turn.scene.is_at_rest {
            self.link.outage -= 1;
            return Some(error(turn.pick(&[ErrorCode::NoLeader, ErrorCode::Behind]), 0));
        }
        if !self.injects(turn) {
            return None;
        }

        let code = match &*command.method {
            "publish" => turn.pick(&[ErrorCode::SlowMode, ErrorCode::RateLimited, ErrorCode::NoLeader]),
            _ if !needs_shard => ErrorCode::RateLimited,
            _ => turn.pick(&[ErrorCode::RateLimited, ErrorCode::NoLeader]),
        };
        Some(error(code, turn.pick(&[0, 20, 150])))
    }

    /// Refuses a key as too old, if no attempt with it can still be on its way to the log.
    fn forget_key(&mut self, turn: &mut Turn<'_, '_>, command: &Command) -> Option<Value> {
        let has_body = ["publish", "edit"].contains(&&*command.method);
        let key = command.key().filter(|key| has_body && !key.ends_with(OWN_KEY))?;
        let mut error = error(ErrorCode::KeyTooOld, 0);
        match self.keys.get(key) {
            Some(KeyState::Forgotten) => {}
            Some(KeyState::Committed) if !turn.scene.is_forked && turn.percent(60) => {}
            None if self.injects(turn) => error["committed"] = json!(turn.percent(40).then_some(false)),
            _ => return None,
        }

        self.keys.insert(key.into(), KeyState::Forgotten);
        Some(error)
    }

    pub(super) fn receive(&mut self, turn: &mut Turn<'_, '_>) -> Option<Input> {
        while let Some(input) = self.link.socket.and_then(|socket| turn.world.read_socket(socket)) {
            match input {
                _ if self.link.is_silent => {}
                SocketInput::Opened => {
                    self.link.is_open = true;
                    self.link.inputs.push_back(Input::Opened);
                }
                SocketInput::Closed => self.cut(),
                SocketInput::Frame(frame) => self.on_frame(turn, frame),
            }
        }

        let due = self.link.delayed.first_entry().filter(|reply| reply.key().0 <= turn.now());
        due.map(|reply| reply.remove()).or_else(|| self.link.inputs.pop_front())
    }

    fn on_frame(&mut self, turn: &mut Turn<'_, '_>, mut frame: String) {
        let mut value: Value = serde_json::from_str(&frame).expect("an edge sends JSON");
        if let Some(forks) = &mut self.forks {
            forks.falsify(&mut value, &mut frame);
        }

        if value["push"]["live"].is_object() && self.injects(turn) {
            self.lose_last_entry(&value["push"]["room"]);
        }
        if value["push"]["event"].is_object() && self.injects(turn) {
            return self.disturb_entry(turn, frame, value);
        }
        let Some(command) = self.link.forwarded.remove(&number(&value["id"])) else {
            return self.link.inputs.push_back(Input::Frame(frame, value));
        };
        self.link.has_people |= items(&value["connect"]["features"]).contains(&json!("people"));

        let is_read = ["history", "rooms", "blocks"].contains(&&*command.method);
        match command.key() {
            Some(key) if value["error"].is_null() && self.injects(turn) => {
                self.keys.insert(key.into(), KeyState::Committed);
                let unknown = error(ErrorCode::OutcomeUnknown, turn.pick(&[0, 20, 150]));
                self.link.inputs.push_back(Input::of(json!({"id": command.id, "error": unknown})));
            }
            None if value["connect"].is_object() && self.injects(turn) => self.welcome_strictly(value),
            None if value["presence"]["more"] == true && !turn.scene.is_at_rest => {
                self.change_presence_after(&command.params["room"], value);
            }
            None if items(&value["users"]["users"]).len() > 1
                && !turn.scene.is_at_rest
                && turn.percent(50) =>
            {
                value["users"]["users"] = json!([value["users"]["users"][0]]);
                value["users"]["more"] = json!(true);
                self.link.inputs.push_back(Input::of(value));
            }
            None if value["rooms"].is_object() && self.injects(turn) => {
                let page = json!({"rooms": [], "unread": 0, "more": false, "partial": true});
                self.link.inputs.push_back(Input::of(json!({"id": command.id, "rooms": page})));
            }
            None if is_read && !turn.scene.is_at_rest && turn.percent(3 * self.rate) => {
                self.link.delayed.insert((turn.within_ms(120), command.id), Input::Frame(frame, value));
            }
            _ => self.link.inputs.push_back(Input::Frame(frame, value)),
        }
    }

    /// Lowers the edge's limits, and adds a push of a later version.
    fn welcome_strictly(&mut self, mut frame: Value) {
        let welcome = &mut frame["connect"];
        welcome["ping_ms"] = json!(number(&welcome["ping_ms"]).min(SHORT_PING_MS));
        welcome["limits"]["inflight"] = json!(number(&welcome["limits"]["inflight"]).min(FEW_IN_FLIGHT));
        self.link.inputs.extend([frame, json!({"push": {"room": HALL, "novelty": {}}})].map(Input::of));
    }

    /// Between two pages of present users, a visitor of the first page leaves, and its last user leaves and returns.
    fn change_presence_after(&mut self, room: &Value, mut page: Value) {
        let visitor = json!("a-visitor");
        let users = page["presence"]["users"].as_array_mut().expect("a page lists users");
        let Some(last) = users.last().cloned() else { return self.link.inputs.push_back(Input::of(page)) };
        users.insert(0, visitor.clone());
        self.link.inputs.push_back(Input::of(page));

        for (user, present) in [(&visitor, false), (&last, false), (&last, true)] {
            let change = json!({"room": room, "presence": {"user": user, "present": present}});
            self.link.inputs.push_back(Input::of(json!({"push": change})));
        }
    }

    /// Returns whether the last input was an entry of this room, whose loss the client can notice.
    fn lose_last_entry(&mut self, room: &Value) -> bool {
        let is_entry = matches!(self.link.inputs.back(), Some(Input::Frame(_, last))
            if last["push"]["event"].is_object() && last["push"]["room"] == *room);
        is_entry && !self.link.has_gaps && self.link.inputs.pop_back().is_some()
    }

    /// Loses the entry before this one, changes its body, or repeats it.
    fn disturb_entry(&mut self, turn: &mut Turn<'_, '_>, mut frame: String, value: Value) {
        let push = &value["push"];
        if self.lose_last_entry(&push["room"]) {
            turn.note("misses an entry");
        } else if self.forks.is_none() && !text(&push["event"]["body"]).is_empty() && turn.percent(5) {
            turn.scene.altered.insert(number(&push["event"]["seq"]));
            frame = frame.replace("mtext", ALTERED);
        } else {
            self.link.inputs.push_back(Input::Frame(frame.clone(), value.clone()));
        }
        self.link.inputs.push_back(Input::Frame(frame, value));
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.link.delayed.keys().next().map(|(at, _)| *at)
    }
}

/// The reply to `upload` or `download`. The applications' tenant has no store of attachments.
fn signed_url(command: &Command) -> Option<Value> {
    let Command { id, method, .. } = command;
    let mut result = json!({"url": format!("files/{id}"), "expires_at": "1"});
    match &**method {
        "upload" => {
            result["attachment"] = json!(format!("{id:048x}"));
            result["headers"] = json!([{"name": "size", "value": "2"}]);
            Some(json!({"id": id, "upload": result}))
        }
        "download" => Some(json!({"id": id, "download": result})),
        _ => None,
    }
}

pub(super) fn error(code: ErrorCode, retry_after_ms: u64) -> Value {
    let entry = code.entry();
    json!({
        "code": entry.code,
        "name": entry.name,
        "temporary": entry.temporary,
        "message": "from the proxy",
        "retry_after_ms": retry_after_ms,
    })
}

/// The error of a reply or of a `resync`.
pub(super) fn code_of(error: &Value) -> Option<ErrorCode> {
    ErrorCode::from_code(u32::try_from(number(&error["code"])).ok()?)
}

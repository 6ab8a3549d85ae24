//! The rules of `docs/clients/retries.md` for a connection, checked on the frames of one process.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::{Value, json};
use tigerchat_client_sim::ErrorCode;
use tigerchat_core::types::Instant;

use super::proxy::{Command, code_of};
use super::turn::{items, number, text};

/// A client moves on after this many consecutive errors about an unreachable shard.
const SHARD_ERRORS_MAX: u32 = 16;
/// A token with less time left may expire before the client asks for another.
const REFRESH_TIME_MIN: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct Conduct {
    edges: usize,
    last_edge: Option<usize>,
    /// The end of the wait that an edge has asked for.
    dial_from: Instant,
    /// The highest op seen from each shard.
    floors: BTreeMap<u64, u64>,
    /// The ids of the cluster since it was last restored, oldest first.
    clusters: Vec<String>,
    /// How often the client has learned of another cluster.
    pub(super) restores: u32,
    has_expired_token: bool,
    signals: BTreeSet<String>,
    /// The key of the application's latest `room_delete`, or null, once an attempt may have been executed.
    doubted_deletion: Option<Value>,
    connection: Connection,
}

#[derive(Default)]
struct Connection {
    welcome: Value,
    in_flight: BTreeMap<u64, Command>,
    /// When each unanswered command was sent.
    sent_at: BTreeMap<u64, Instant>,
    /// When the write with each key may be sent again.
    retry_from: BTreeMap<String, Instant>,
    /// When the token expires, unless the client has asked for another.
    expires: Option<Instant>,
    owes_pong: bool,
    shard_errors: u32,
}

impl Conduct {
    pub(super) fn new(edges: usize, cluster: Option<String>) -> Self {
        Self { edges, clusters: Vec::from_iter(cluster), ..Self::default() }
    }

    pub(super) fn has_feature(&self, name: &str) -> bool {
        items(&self.connection.welcome["features"]).iter().any(|feature| feature == name)
    }

    pub(super) fn begin_deletion(&mut self) {
        self.doubted_deletion = None;
        self.connection.in_flight.retain(|_, command| command.method != "room_delete");
    }

    pub(super) fn on_token_request(&mut self) {
        self.connection.expires = None;
    }

    /// A failure to get a token may count as an attempt on the next edge.
    pub(super) fn on_missing_token(&mut self) {
        self.last_edge = None;
    }

    pub(super) fn on_token(&mut self) {
        self.has_expired_token = false;
    }

    pub(super) fn on_dial(&mut self, now: Instant, edge: usize) -> Result<(), String> {
        if self.last_edge.replace(edge).is_some_and(|last| edge != (last + 1) % self.edges) {
            return Err(format!("dials edge {edge}, which is not the next"));
        }
        if now < self.dial_from {
            return Err(format!("dials {:?} earlier than the edge has asked", self.dial_from.since(now)));
        }
        if self.has_expired_token {
            return Err("dials with a token that it knows to be expired".into());
        }
        Ok(())
    }

    pub(super) fn on_hang_up(&mut self) {
        for command in std::mem::take(&mut self.connection).in_flight.into_values() {
            self.note_doubt(&command);
        }
    }

    fn note_doubt(&mut self, command: &Command) {
        if command.method == "room_delete" {
            self.doubted_deletion = Some(command.params["key"].clone());
        }
    }

    pub(super) fn on_pong(&mut self) {
        self.connection.owes_pong = false;
    }

    pub(super) fn on_command(&mut self, now: Instant, command: &Command) -> Result<(), String> {
        let Command { method, params, .. } = command;
        let is_early = command.key().and_then(|key| self.connection.retry_from.get(key)) > Some(&now);
        let needs_people = !items(&params["mentions"]).is_empty() || params["markers"] == true;
        let is_new_key = |key: &Value| key.is_null() || *key != params["key"];
        let is_busy =
            |other: &Command| other.method.ends_with("subscribe") && other.params["room"] == params["room"];

        let fault = match &**method {
            "connect" => self.check_connect(params).err(),
            _ if self.connection.welcome.is_null() => Some("before `connect` is answered".into()),
            _ if is_early => Some("before `retry_after_ms` has passed".into()),
            _ if needs_people && !self.has_feature("people") => Some("to a server without `people`".into()),
            _ if !params["epoch"].is_null() && !self.has_feature("conditions") => {
                Some("to a server without `conditions`".into())
            }
            "signal" if !self.signals.insert(params["body"].to_string()) => Some("twice".into()),
            "room_delete" if self.doubted_deletion.as_ref().is_some_and(is_new_key) => {
                Some("again, without the key of an attempt that may have been executed".into())
            }
            "subscribe" | "unsubscribe" if self.connection.in_flight.values().any(is_busy) => {
                Some("while another change of that subscription is unanswered".into())
            }
            _ => None,
        };

        self.connection.sent_at.insert(command.id, now);
        self.connection.in_flight.insert(command.id, command.clone());
        fault.map_or(Ok(()), |fault| Err(format!("sends {method} {params} {fault}")))
    }

    fn check_connect(&self, params: &Value) -> Result<(), String> {
        if params["cluster"] != json!(self.clusters.last()) {
            return Err(format!("after it has seen the clusters {:?}", self.clusters));
        }
        if self.floors.iter().any(|(shard, op)| number(&params["floors"][shard.to_string()]) != *op) {
            return Err(format!("although its floors are {:?}", self.floors));
        }
        Ok(())
    }

    /// Returns the command that a frame answers.
    pub(super) fn on_frame(&mut self, now: Instant, frame: &Value) -> Option<Command> {
        let push = &frame["push"];
        let error = &frame["error"];
        self.connection.owes_pong |= *frame == json!({});
        self.raise_floor(&push["event"]);
        for result in frame.as_object().into_iter().flat_map(|fields| fields.values()) {
            items(&result["ops"]).iter().chain([result]).for_each(|at| self.raise_floor(at));
        }

        if push["going_away"].is_object() {
            self.dial_from = now.after(Duration::from_millis(number(&push["going_away"]["delay_ms"])));
        }
        if frame["id"].is_null() && code_of(error) == Some(ErrorCode::TokenExpired) {
            self.has_expired_token = self.connection.in_flight.values().all(|it| it.method != "refresh");
        }

        self.connection.sent_at.remove(&number(&frame["id"]));
        let command = self.connection.in_flight.remove(&number(&frame["id"]));
        match &command {
            Some(command) if error.is_object() => self.on_error(now, command, error),
            Some(command) if command.method == "connect" => self.on_welcome(now, &frame["connect"]),
            _ if frame["id"].is_null() => {}
            _ => self.connection.shard_errors = 0,
        }
        command
    }

    fn raise_floor(&mut self, at: &Value) {
        if number(&at["op"]) > 0 {
            let floor = self.floors.entry(number(&at["shard"])).or_default();
            *floor = number(&at["op"]).max(*floor);
        }
    }

    fn on_welcome(&mut self, now: Instant, welcome: &Value) {
        let left = number(&welcome["expires_at"]).saturating_sub(number(&welcome["server_time"]));
        self.connection.expires = Some(now.after(Duration::from_millis(left).max(REFRESH_TIME_MIN)));
        self.connection.welcome = welcome.clone();
        self.clusters.push(text(&welcome["cluster"]).into());
        self.clusters.dedup();
    }

    fn on_error(&mut self, now: Instant, command: &Command, error: &Value) {
        let retry_from = now.after(Duration::from_millis(number(&error["retry_after_ms"])));
        self.connection.retry_from.extend(command.key().map(|key| (key.to_owned(), retry_from)));

        match code_of(error) {
            Some(ErrorCode::ClusterReplaced) if command.method == "connect" => self.on_replaced(error),
            _ if command.method == "connect" => self.dial_from = retry_from,
            Some(ErrorCode::OutcomeUnknown) => self.note_doubt(command),
            Some(ErrorCode::NoLeader) if command.method != "refresh" => self.connection.shard_errors += 1,
            _ => {}
        }
    }

    fn on_replaced(&mut self, error: &Value) {
        let cluster = text(&error["cluster"]).to_owned();
        let forks = items(&error["forks"]);
        for fork in forks {
            self.floors.entry(number(&fork["shard"])).and_modify(|op| *op = number(&fork["op"]).min(*op));
        }

        if !forks.is_empty() {
            self.clusters.push(cluster);
        } else if !self.clusters.contains(&cluster) {
            self.clusters.clear();
            self.floors.values_mut().for_each(|op| *op = 0);
            self.restores += 1;
        }
    }

    /// Checks that a client with no more outputs has done all that is due.
    pub(super) fn on_idle(&self, now: Instant, reply_timeout: Duration) -> Result<(), String> {
        let connection = &self.connection;
        let fault = if connection.owes_pong {
            "does not answer the edge's ping"
        } else if connection.sent_at.values().any(|at| at.after(reply_timeout) <= now) {
            "stays with an edge that does not answer"
        } else if connection.expires.is_some_and(|at| at <= now) {
            "lets its token expire, and has not asked for another"
        } else if connection.shard_errors >= SHARD_ERRORS_MAX && self.edges > 1 {
            "stays with an edge that cannot reach the shard"
        } else {
            return Ok(());
        };
        Err(fault.into())
    }
}

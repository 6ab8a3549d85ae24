//! The rules of `docs/clients/retries.md` for a connection, checked on the frames of one process.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use tigerchat_client_sim::ErrorCode;
use tigerchat_core::types::Instant;

use super::proxy::{Command, PUSHES_WITH_OP, code_of};
use super::turn::{items, millis, number, text};

/// A client moves on after this many consecutive errors about an unreachable shard.
const SHARD_ERRORS_MAX: u32 = 16;
/// A key may be dated this far ahead of its entry, in milliseconds.
const KEY_AHEAD_MS: u64 = 60_000;

#[derive(Default)]
pub(super) struct Conduct {
    edges: usize,
    last_edge: Option<usize>,
    /// The highest op seen from each shard.
    floors: BTreeMap<u64, u64>,
    /// The ids of the cluster since it was last restored, oldest first.
    clusters: Vec<String>,
    /// How often the client has learned of another cluster.
    pub(super) restores: u32,
    /// The time of the newest key of each room that was refused as too old, in Unix milliseconds.
    forgotten_ms: BTreeMap<String, u64>,
    connection: Connection,
}

#[derive(Default)]
struct Connection {
    welcome: Value,
    in_flight: BTreeMap<u64, Command>,
    /// When the write with each key may be sent again.
    retry_from: BTreeMap<String, Instant>,
    /// The rooms that the edge pushes to the client.
    subscribed: BTreeSet<String>,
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

    pub(super) fn subscribed(&self) -> impl Iterator<Item = &str> {
        self.connection.subscribed.iter().map(String::as_str)
    }

    /// A failure to get a token may count as an attempt on the next edge.
    pub(super) fn on_missing_token(&mut self) {
        self.last_edge = None;
    }

    pub(super) fn on_dial(&mut self, edge: usize) -> Result<(), String> {
        if self.last_edge.replace(edge).is_some_and(|last| edge != (last + 1) % self.edges) {
            return Err(format!("dials edge {edge}, which is not the next"));
        }
        Ok(())
    }

    pub(super) fn on_hang_up(&mut self) {
        self.connection = Connection::default();
    }

    pub(super) fn on_pong(&mut self) {
        self.connection.owes_pong = false;
    }

    pub(super) fn on_command(&mut self, now: Instant, command: &Command) -> Result<(), String> {
        let Command { method, params, .. } = command;
        let is_early = command.key().and_then(|key| self.connection.retry_from.get(key)) > Some(&now);
        let names_entry = number(&params["seq"]).max(number(&params["parent"])) > 0;
        let needs_people = !items(&params["mentions"]).is_empty() || params["markers"] == true;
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
            "publish" | "edit" | "react" | "erase" | "read" if names_entry && params["cluster"].is_null() => {
                Some("without the cluster id of its number".into())
            }
            "history" if !params["since_time"].is_null() && !self.is_complete_search(params) => {
                Some("in search of a key, and may miss its entry".into())
            }
            "subscribe" | "unsubscribe" if self.connection.in_flight.values().any(is_busy) => {
                Some("while another change of that subscription is unanswered".into())
            }
            _ => None,
        };

        self.connection.in_flight.insert(command.id, command.clone());
        fault.map_or(Ok(()), |fault| Err(format!("sends {method} {params} {fault}")))
    }

    fn is_complete_search(&self, params: &Value) -> bool {
        let covered_ms = number(&params["since_time"]) / 1_000_000 + KEY_AHEAD_MS;
        let key_ms = self.forgotten_ms.get(text(&params["room"]));
        params["consistency"] == "linearizable" && Some(&covered_ms) <= key_ms
    }

    fn note_forgotten(&mut self, command: &Command) {
        let key_ms = command.key().and_then(|key| u64::from_str_radix(key.get(..12)?, 16).ok());
        let newest = self.forgotten_ms.entry(text(&command.params["room"]).into()).or_default();
        *newest = key_ms.unwrap_or(0).max(*newest);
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
        PUSHES_WITH_OP.iter().for_each(|name| self.raise_floor(&push[name]));
        for result in frame.as_object().into_iter().flat_map(|fields| fields.values()) {
            items(&result["ops"]).iter().chain([result]).for_each(|at| self.raise_floor(at));
        }

        if push["resync"].is_object() {
            self.connection.subscribed.remove(text(&push["room"]));
        }

        let command = self.connection.in_flight.remove(&number(&frame["id"]));
        match &command {
            Some(command) if error.is_object() => self.on_error(now, command, error),
            Some(command) if command.method == "connect" => self.on_welcome(&frame["connect"]),
            _ if frame["id"].is_null() => {}
            _ => self.connection.shard_errors = 0,
        }
        if let Some(Command { method, params, .. }) = &command {
            let room = text(&params["room"]);
            if method == "subscribe" && error.is_null() {
                self.connection.subscribed.insert(room.into());
            } else if method == "unsubscribe" && error["temporary"] != true {
                self.connection.subscribed.remove(room);
            }
        }
        command
    }

    fn raise_floor(&mut self, at: &Value) {
        if number(&at["op"]) > 0 {
            let floor = self.floors.entry(number(&at["shard"])).or_default();
            *floor = number(&at["op"]).max(*floor);
        }
    }

    fn on_welcome(&mut self, welcome: &Value) {
        self.connection.welcome = welcome.clone();
        self.clusters.push(text(&welcome["cluster"]).into());
        self.clusters.dedup();
    }

    fn on_error(&mut self, now: Instant, command: &Command, error: &Value) {
        let retry_from = now.after(millis(&error["retry_after_ms"]));
        self.connection.retry_from.extend(command.key().map(|key| (key.to_owned(), retry_from)));

        match code_of(error) {
            Some(ErrorCode::ClusterReplaced) if command.method == "connect" => self.on_replaced(error),
            Some(ErrorCode::KeyTooOld) => self.note_forgotten(command),
            Some(ErrorCode::NoLeader | ErrorCode::Behind | ErrorCode::OutcomeUnknown)
                if command.method != "refresh" =>
            {
                self.connection.shard_errors += 1;
            }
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
    pub(super) fn on_idle(&self) -> Result<(), String> {
        let connection = &self.connection;
        let fault = if connection.owes_pong {
            "does not answer the edge's ping"
        } else if connection.shard_errors >= SHARD_ERRORS_MAX && self.edges > 1 {
            "stays with an edge that cannot reach the shard"
        } else {
            return Ok(());
        };
        Err(fault.into())
    }
}

//! The random scenarios against the test bed's server, with delays, lost connections and restores.

use std::collections::{BTreeMap, VecDeque};

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};

use super::START;
use super::server::{Change, Server, text};
use crate::{Network, Scenario, Suite, Violation};

const DELAY_MAX_MS: u64 = 12;
/// One in so many commands ends its connection after it was executed.
const LOSS_ODDS: u64 = 400;

struct Frame {
    arrives_at: u64,
    json: String,
}

#[derive(Default)]
struct Connection {
    user: String,
    is_subscribed: bool,
    frames: VecDeque<Frame>,
}

struct Wires {
    server: Server,
    connections: BTreeMap<u64, Connection>,
    last_id: u64,
    now: u64,
    random: ChaCha8Rng,
    has_cut_connection: bool,
    is_traced: bool,
}

impl Wires {
    fn push_changes(&mut self) {
        for Change { user, room, entry } in std::mem::take(&mut self.server.changes) {
            for connection in self.connections.values_mut().filter(|it| it.user == user) {
                let push = match &entry {
                    Some(entry) if connection.is_subscribed => json!({"room": room, "event": entry}),
                    Some(entry) => json!({"room": room, "room_changed": {"head": entry["seq"]}}),
                    None => json!({"room": room, "room_changed": {}}),
                };
                connection.is_subscribed &= entry.is_some();

                let arrives_at = self.now + self.random.next_u64() % DELAY_MAX_MS;
                connection.frames.push_back(Frame { arrives_at, json: json!({"push": push}).to_string() });
            }
        }
    }

    fn deadline(&mut self) -> u64 {
        let arrivals = self.connections.values().filter_map(|it| Some(it.frames.front()?.arrives_at));
        if std::mem::take(&mut self.has_cut_connection) { 0 } else { arrivals.min().unwrap_or(u64::MAX) }
    }
}

impl Network for Wires {
    fn open(&mut self) -> u64 {
        self.last_id += 1;
        self.connections.insert(self.last_id, Connection::default());
        self.last_id
    }

    fn send(&mut self, id: u64, frame: String) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let frame: Value = serde_json::from_str(&frame).expect("it is JSON");
        let mut fields = frame.as_object().into_iter().flatten();
        let (method, params) = fields.find(|(_, it)| it.is_object()).expect("it is a command");

        self.server.set_clock(START + self.now);
        let outcome = if method == "connect" {
            connection.user = text(&params["token"]).split_once(':').expect("it is a demo token").1.into();
            Ok(self.server.session(&connection.user))
        } else {
            self.server.call(frame["as"].as_str().unwrap_or(&connection.user), method, params)
        };
        connection.is_subscribed |= method == "subscribe" && outcome.is_ok();

        let json = match outcome {
            Ok(result) => json!({"id": frame["id"], method: result}).to_string(),
            Err(error) => json!({"id": frame["id"], "error": error}).to_string(),
        };
        if self.is_traced {
            println!("{} {}/{id} {method} {params} -> {json}", self.now, connection.user);
        }
        connection
            .frames
            .push_back(Frame { arrives_at: self.now + self.random.next_u64() % DELAY_MAX_MS, json });
        self.push_changes();

        if self.random.next_u64().is_multiple_of(LOSS_ODDS) {
            self.has_cut_connection = true;
            self.close(id);
        }
    }

    fn receive(&mut self, id: u64) -> Option<Option<String>> {
        let Some(Connection { frames, .. }) = self.connections.get_mut(&id) else { return Some(None) };
        (frames.front()?.arrives_at <= self.now).then(|| frames.pop_front().map(|it| it.json))
    }

    fn close(&mut self, id: u64) {
        self.connections.remove(&id);
    }
}

/// Runs one scenario, and returns its counts and those of its exceptions. Every third seed has a restore, and three of
/// seven end with a departure. A trace prints each command with its reply.
pub fn run_seed(
    suite: impl Suite,
    seed: u64,
    is_traced: bool,
) -> Result<BTreeMap<&'static str, u64>, Violation> {
    let mut scenario = Scenario::create(suite, seed, seed % 7 < 3);
    let mut wires = Wires {
        server: Server::default(),
        connections: BTreeMap::new(),
        last_id: 0,
        now: 0,
        random: ChaCha8Rng::seed_from_u64(!seed),
        has_cut_connection: false,
        is_traced,
    };

    // In percent of the actions.
    let backup_at = wires.random.next_u32() % 60;
    let mut restore_at = seed.is_multiple_of(3).then(|| backup_at + 1 + wires.random.next_u32() % 30);
    let mut backup = None;
    let mut now = 0;
    while !scenario.tick(&mut wires, now)? {
        if scenario.progress() >= backup_at {
            let backup = backup.get_or_insert_with(|| wires.server.clone());
            if restore_at.take_if(|it| scenario.progress() >= *it).is_some() {
                wires.server.restore(backup);
                wires.connections.clear();
                wires.has_cut_connection = true;
                scenario.on_restore();
            }
        }
        now = scenario.deadline().min(wires.deadline()).max(now + 1);
        wires.now = now;
    }

    let mut counts = scenario.counts().clone();
    for exception in scenario.take_exceptions() {
        *counts.entry(exception).or_default() += 1;
    }
    Ok(counts)
}

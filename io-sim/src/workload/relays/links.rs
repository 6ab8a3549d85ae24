//! The relays: two production [`Link`]s for each direction, one in the source's region and one in the destination's.

use std::collections::BTreeMap;
use std::time::Duration;

use data_encoding::BASE64URL_NOPAD;
use serde_json::{Value, json};
use tigerchat_core::types::Instant;
use tigerchat_relay_core::{Link, Output, Side};

use super::clients::number;
use super::wan::{CONNECT, PipeId};
use super::{REDIAL, Relays};
use crate::observe::global::{Fault, GlobalEvent, REGIONS};

#[derive(Debug)]
pub(super) struct Relay {
    /// The source and the destination, and the region in which it runs.
    ends: [usize; 2],
    host: usize,
    link: Link,
    pipes: [Option<PipeId>; 2],
    is_connected: [bool; 2],
    pub(super) dials_at: Instant,
    /// The rooms of its commands in flight, by their ids.
    rooms: BTreeMap<u64, String>,
}

impl Relay {
    pub(super) fn all() -> Vec<Self> {
        let directions = [[0, 1], [1, 0], [0, 2], [2, 0], [1, 2], [2, 1]];
        directions.into_iter().flat_map(|ends| ends.map(|host| Self::new(ends, host, Instant(0)))).collect()
    }

    fn new(ends: [usize; 2], host: usize, dials_at: Instant) -> Self {
        let link = Link::new(REGIONS[ends[0]], REGIONS[ends[1]]);
        Self {
            ends,
            host,
            link,
            pipes: [None; 2],
            is_connected: [false; 2],
            dials_at,
            rooms: BTreeMap::new(),
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.link.deadline().map(|it| Instant(0).after(it))
    }
}

/// Whether a batch that ends at this position has members and settings in place of entries. The layout is in
/// `docs/reference/global-format.md`.
fn ends_in_state(position: &str) -> bool {
    let bytes = BASE64URL_NOPAD.decode(position.as_bytes()).expect("a position is base64url");
    let sequence = &bytes[8..16];
    let chain = &bytes[17..24];
    sequence == [0; 8] || chain == [u8::MAX; 7]
}

impl Relays {
    pub(super) fn restart_relays(&mut self) {
        (0..self.relays.len()).for_each(|at| self.crash_relay(at, REDIAL));
    }

    pub(super) fn crash_relay(&mut self, at: usize, down: Duration) {
        let Relay { ends, host, pipes, .. } = self.relays[at];
        self.relays[at] = Relay::new(ends, host, self.now.after(down));
        pipes.into_iter().flatten().for_each(|pipe| self.send(pipe, None));
        self.record(ends[0], GlobalEvent::Fault(Fault::RelayCrash { to: ends[1] }));
    }

    pub(super) fn run_relay(&mut self, at: usize) {
        let now = self.elapsed();
        for side in [Side::Source, Side::Destination] {
            let Relay { ends, host, pipes, dials_at, .. } = self.relays[at];
            let region = ends[side as usize];
            if pipes[side as usize].is_none() && dials_at <= self.now {
                let claims = json!({"sub": "relay", "server": true, "relay": true});
                self.relays[at].pipes[side as usize] = Some(self.connect(host, region, claims));
            }
            while let Some(frame) = self.relays[at].pipes[side as usize].and_then(|it| self.receive(it)) {
                let (frame, text) = frame.unwrap_or_default();
                self.record_refusal(region, &frame, || {
                    format!("relay {}>{}", REGIONS[ends[0]], REGIONS[ends[1]])
                });
                self.note_reply(at, side, &frame);
                let relay = &mut self.relays[at];
                match frame["connect"]["cluster"].as_str() {
                    Some(cluster) => {
                        relay.is_connected[side as usize] = true;
                        relay.link.connected(now, side, cluster);
                    }
                    None if frame.is_null() || frame["id"] == CONNECT => self.disconnect_relay(at, side),
                    None => relay.link.receive(now, &text),
                }
                self.poll_relay(at);
            }
        }
        if self.relays[at].link.deadline().is_some_and(|it| it <= now) {
            self.poll_relay(at);
        }
    }

    /// Reports what the checkers and the operator need to know of a reply.
    fn note_reply(&mut self, at: usize, side: Side, reply: &Value) {
        let Relay { ends: ends @ [from, peer], pipes, .. } = self.relays[at];
        let pipe = pipes[side as usize].expect("the reply has come from it");
        let Some(room) = reply["id"].as_u64().and_then(|id| self.relays[at].rooms.remove(&id)) else {
            return;
        };

        if let Some(op) = number(&reply["confirm"]["op"]) {
            self.record_answer(pipe, &room, GlobalEvent::Confirmed { room: room.clone(), peer, op });
        } else if reply["error"]["name"] == "room_exists" {
            self.repair.note_refusal(self.now, room, ends);
        } else if reply["export"]["batch"].is_string() && side == Side::Source {
            self.record_answer(pipe, &room, GlobalEvent::Exported { room: room.clone(), to: peer });
            if reply["export"]["position"].as_str().is_some_and(ends_in_state) {
                self.record(from, GlobalEvent::StateSent { room, to: peer });
            }
        }
    }

    fn poll_relay(&mut self, at: usize) {
        let now = self.elapsed();
        while let Some(output) = self.relays[at].link.poll(now) {
            let Relay { ends: [from, to], pipes, .. } = self.relays[at];
            match output {
                Output::Send(side, frame) => {
                    let command: Value = serde_json::from_str(&frame).expect("it is JSON");
                    let room = ["export", "import", "confirm"]
                        .into_iter()
                        .find_map(|it| command[it]["room"].as_str());
                    self.relays[at].rooms.extend(command["id"].as_u64().zip(room.map(String::from)));
                    self.send(pipes[side as usize].expect("a link sends only while connected"), Some(frame));
                }
                Output::Reconnect(side) => self.disconnect_relay(at, side),
                Output::Report(it) => self.record(from, GlobalEvent::Relay { to, report: format!("{it:?}") }),
            }
        }
    }

    fn disconnect_relay(&mut self, at: usize, side: Side) {
        let (now, relay) = (self.elapsed(), &mut self.relays[at]);
        relay.link.disconnected(now, side);
        (relay.is_connected[side as usize], relay.dials_at) = (false, self.now.after(REDIAL));
        relay.pipes[side as usize].take().into_iter().for_each(|pipe| self.send(pipe, None));
    }

    /// Fails if a relay between two reachable regions has work left.
    pub(super) fn check_relays(&self) -> Result<(), String> {
        for Relay { ends: [from, to], link, is_connected, .. } in &self.relays {
            let stats = link.stats(self.elapsed());
            let is_idle = *is_connected == [true; 2] && stats.is_listed && stats.behind == 0;
            if !is_idle && self.wan.routes[*from][*to].cut_until <= self.now {
                return Err(format!("a relay from {} to {} has {stats:?}", REGIONS[*from], REGIONS[*to]));
            }
        }
        Ok(())
    }
}

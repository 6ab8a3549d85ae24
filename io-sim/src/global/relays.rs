//! The relays: two production [`Link`]s for each direction, one in the source's region and one in the destination's.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;
use tigerchat_core::types::Instant;
use tigerchat_relay_core::{Link, Output, Side};

use super::clients::number;
use super::wan::{CONNECT, Socket};
use super::{REDIAL, Run};
use crate::observe::global::{Fault, GlobalEvent, REGIONS};

#[derive(Debug)]
pub(super) struct Relay {
    /// The source and the destination, and the region in which it runs.
    ends: [usize; 2],
    host: usize,
    link: Link,
    sockets: [Option<Socket>; 2],
    is_connected: [bool; 2],
    pub(super) dials_at: Instant,
    /// The rooms of the confirmations that it has sent, by the ids of those commands.
    confirming: BTreeMap<u64, String>,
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
            sockets: [None; 2],
            is_connected: [false; 2],
            dials_at,
            confirming: BTreeMap::new(),
        }
    }
}

impl Run<'_> {
    pub(super) fn crash_relay(&mut self, at: usize, down: Duration) {
        let Relay { ends, host, sockets, .. } = self.relays[at];
        self.relays[at] = Relay::new(ends, host, self.now.after(down));
        sockets.into_iter().flatten().for_each(|socket| self.send(socket, None));
        self.record(ends[0], GlobalEvent::Fault(Fault::RelayCrash { to: ends[1] }));
    }

    pub(super) fn run_relay(&mut self, at: usize) {
        let now = self.elapsed();
        for side in [Side::Source, Side::Destination] {
            let Relay { ends, host, sockets, dials_at, .. } = self.relays[at];
            let region = ends[side as usize];
            if sockets[side as usize].is_none() && dials_at <= self.now && self.sites[region].is_upgraded {
                self.relays[at].sockets[side as usize] = Some(self.connect(host, region, "demo-relay:relay"));
            }
            while let Some(frame) = self.relays[at].sockets[side as usize].and_then(|it| self.receive(it)) {
                let (frame, text) = frame.unwrap_or_default();
                self.record_refusal(region, &frame, || {
                    format!("relay {}>{}", REGIONS[ends[0]], REGIONS[ends[1]])
                });
                self.record_confirmation(at, &frame);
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

    /// Reports a successful confirmation, unless its region has been restored since.
    fn record_confirmation(&mut self, at: usize, reply: &Value) {
        let Relay { ends: [from, peer], sockets: [source, _], .. } = self.relays[at];
        let room = reply["id"].as_u64().and_then(|id| self.relays[at].confirming.remove(&id));
        let is_current = source.is_some_and(|(_, restores, _)| restores == self.sites[from].restores);
        if let Some((room, op)) = room.zip(number(&reply["confirm"]["op"])).filter(|_| is_current) {
            self.record(from, GlobalEvent::Confirmed { room, peer, op });
        }
    }

    fn poll_relay(&mut self, at: usize) {
        let now = self.elapsed();
        while let Some(output) = self.relays[at].link.poll(now) {
            let Relay { ends: [from, to], sockets, .. } = self.relays[at];
            match output {
                Output::Send(side, frame) => {
                    if frame.starts_with(r#"{"confirm""#) {
                        let command: Value = serde_json::from_str(&frame).expect("it is JSON");
                        let room = command["confirm"]["room"].as_str().map(String::from);
                        self.relays[at].confirming.extend(command["id"].as_u64().zip(room));
                    }
                    self.send(
                        sockets[side as usize].expect("a link sends only while connected"),
                        Some(frame),
                    );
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
        relay.sockets[side as usize].take().into_iter().for_each(|socket| self.send(socket, None));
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

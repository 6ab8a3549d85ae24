//! The end of a run: the wait for rest, and the reading of every copy through the client protocol.
//!
//! Invariant: an audit counts only if no copy has changed during it.

use std::time::Duration;

use serde_json::{Value, json};

use super::Run;
use super::clients::OPERATOR;
use crate::observe::global::{Audit, GlobalEvent, REGIONS};
use crate::world::SHARD;

/// Longer than a relay's timeout and its longest pause together.
const SETTLE_MAX: Duration = Duration::from_secs(40);
/// Longer than a change takes to reach a relay.
const POLL: Duration = Duration::from_millis(400);
const PAGE: u32 = 25;

impl Run<'_> {
    pub(super) fn settle(&mut self) {
        self.deadline = self.now.after(SETTLE_MAX);
        while !self.report.stopped {
            match self.audit() {
                Ok(audits) => {
                    for region in 0..REGIONS.len() {
                        let world = &self.sites[region].world;
                        self.record(
                            region,
                            GlobalEvent::ReplicasEnded(world.final_state(SHARD, &world.core)),
                        );
                    }
                    return self.record(0, GlobalEvent::End(audits));
                }
                Err(why) if self.now.after(2 * POLL) >= self.deadline => {
                    return self.record(0, GlobalEvent::Unsettled(why));
                }
                Err(_) => {}
            }
        }
    }

    /// The error is what the run still waits for.
    fn audit(&mut self) -> Result<Vec<Audit>, String> {
        let (changes, mut audits) = (self.changes, Vec::new());
        self.run_until(self.now.after(POLL));
        for region in self.survivors() {
            for room in Vec::from_iter(self.sites[region].world.region().copies.rooms.keys().cloned()) {
                let info = self.read(region, "room_info", json!({"room": room}))?;
                let mut peers = info["peers"].as_array().into_iter().flatten();
                if let Some(peer) = peers.find(|it| it["lag"] != 0 && it["detached"] != true) {
                    return Err(format!("{room} in {} has the peer {peer}", REGIONS[region]));
                }
                audits.push(Audit { region, room, info, ..Audit::default() });
            }
        }
        self.check_rest(changes)?;
        for Audit { region, room, members, merged, current, .. } in &mut audits {
            *members = self.read(*region, "members", json!({"room": room}))?;
            *merged = self.read_merged(*region, room, false)?;
            *current = self.read_merged(*region, room, true)?;
        }
        self.check_rest(changes).map(|()| audits)
    }

    fn check_rest(&self, changes: u64) -> Result<(), String> {
        self.check_relays()?;
        if self.changes != changes || !self.sites.iter().all(|it| it.world.has_converged()) {
            return Err("the regions keep writing".into());
        }
        match self.clients.iter().find(|(_, client)| !client.calls.is_empty()) {
            Some((id, client)) => Err(format!("{id:?} has no answer to {:?}", client.calls)),
            None => Ok(()),
        }
    }

    fn read_merged(&mut self, region: usize, room: &str, current: bool) -> Result<Vec<Value>, String> {
        let mut request = json!({"room": room, "order": "merged", "current": current, "limit": PAGE});
        let mut entries = Vec::new();
        loop {
            let page = self.read(region, "history", request.clone())?;
            entries.splice(..0, page["messages"].as_array().into_iter().flatten().cloned());
            if page["older"] != true {
                return Ok(entries);
            }
            request["before"] = if current { &page["from"] } else { &page["messages"][0]["seq"] }.clone();
        }
    }

    fn read(&mut self, region: usize, method: &'static str, mut request: Value) -> Result<Value, String> {
        let id = (region, OPERATOR);
        request["consistency"] = "linearizable".into();
        self.call(id, method, request.clone());
        while !self.client(id).calls.is_empty() && self.now < self.deadline && !self.report.stopped {
            self.tick();
        }
        let mut answer = self.client(id).answer.take();
        let reply = answer.get_mut(method).map(Value::take);
        reply.ok_or_else(|| format!("{method} {request} in {} gets {answer}", REGIONS[region]))
    }
}

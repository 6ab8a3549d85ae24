//! The end of the workload: the wait for rest, and the reading of every copy through the client protocol.
//!
//! Invariant: an audit counts only if no copy has changed during it.

use std::time::Duration;

use serde_json::{Value, json};
use tigerchat_core::types::Instant;

use super::calls::ROOMS;
use super::clients::{Call, OPERATOR};
use super::extensions::Probe;
use super::{OWN, Relays, Stage};
use crate::observe::global::{Audit, GlobalEvent, REGIONS};
use crate::world::SHARD;

/// Longer than a change takes to reach a relay.
const PAUSE: Duration = Duration::from_millis(400);
const PAGE: u32 = 25;

/// One attempt to read all copies.
#[derive(Debug, Default)]
pub(super) struct Auditor {
    phase: Phase,
    /// The number of changes to any copy when it began.
    changes: u64,
    audits: Vec<Audit>,
    pub(super) probes: Vec<Probe>,
    probes_sent: usize,
    /// The reads that have not succeeded, and the last refusal of one.
    unanswered: usize,
    refusal: Option<String>,
    /// Why the previous attempt did not count.
    obstacle: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    New,
    PausedUntil(Instant),
    ReadingPeers,
    ReadingContent,
    Probing,
}

impl Relays {
    /// Begins the next phase once all calls have ended.
    pub(super) fn continue_audit(&mut self) {
        if self.clients.values().any(|it| !it.calls.is_empty()) {
            return;
        }

        match self.auditor.phase {
            Phase::New => self.begin_attempt(String::new()),
            Phase::PausedUntil(end) if self.now < end => {}
            Phase::PausedUntil(_) => self.read_peers(),
            Phase::Probing if self.auditor.probes_sent < self.auditor.probes.len() => self.send_next_probe(),
            phase => match self.check_rest() {
                Ok(()) if phase == Phase::ReadingPeers => self.read_content(),
                Ok(()) if phase == Phase::ReadingContent && !self.extensions.is_empty() => self.plan_probes(),
                Ok(()) => match self.check_extensions() {
                    Ok(()) => self.end_audit(),
                    Err(obstacle) => self.begin_attempt(obstacle),
                },
                Err(obstacle) => {
                    let audits = std::mem::take(&mut self.auditor.audits);
                    self.repair_conflict(&audits);
                    self.begin_attempt(obstacle);
                }
            },
        }
    }

    /// What the workload still waits for.
    pub(super) fn obstacle(&self) -> String {
        match self.stage {
            Stage::Settling => self.auditor.obstacle.clone(),
            stage => format!("the global rooms are at the stage {stage:?}"),
        }
    }

    fn begin_attempt(&mut self, obstacle: String) {
        let phase = Phase::PausedUntil(self.now.after(PAUSE));
        self.auditor = Auditor { phase, changes: self.changes, obstacle, ..Auditor::default() };
    }

    fn read_peers(&mut self) {
        self.auditor.phase = Phase::ReadingPeers;
        for region in self.survivors() {
            for room in ROOMS {
                if self.has_room(region, room) {
                    self.auditor.audits.push(Audit { region, room: room.into(), ..Audit::default() });
                    self.read(region, "room_info", json!({"room": room}));
                }
            }
        }
    }

    fn read_content(&mut self) {
        self.auditor.phase = Phase::ReadingContent;
        for Audit { region, room, .. } in self.auditor.audits.clone() {
            self.read(region, "members", json!({"room": room}));
            for current in [false, true] {
                let request = json!({"room": room, "order": "merged", "current": current, "limit": PAGE});
                self.read(region, "history", request);
            }
        }
    }

    fn plan_probes(&mut self) {
        let probes =
            Vec::from_iter(self.extensions.iter().flat_map(|it| it.probes(self, &self.auditor.audits)));
        self.auditor.phase = Phase::Probing;
        self.auditor.probes = probes;
    }

    /// Sends one probe, because an edge limits the reads in flight.
    fn send_next_probe(&mut self) {
        let probe = self.auditor.probes[self.auditor.probes_sent].clone();
        self.auditor.probes_sent += 1;
        self.call_as((probe.region, OPERATOR), probe.acting_as, probe.method, probe.request);
    }

    fn check_extensions(&mut self) -> Result<(), String> {
        let probes = std::mem::take(&mut self.auditor.probes);
        if let Some(probe) =
            probes.iter().find(|it| it.answer.is_null() || it.answer["error"]["temporary"] == true)
        {
            return Err(probe.describe());
        }

        let audits = std::mem::take(&mut self.auditor.audits);
        let mut obstacles = Vec::new();
        self.for_each_extension(|extension, relays| {
            obstacles.extend(extension.check(relays, &audits, &probes).err());
        });
        self.auditor.audits = audits;
        if obstacles.is_empty() { Ok(()) } else { Err(obstacles.join("; ")) }
    }

    fn read(&mut self, region: usize, method: &'static str, mut request: Value) {
        request["consistency"] = "linearizable".into();
        self.auditor.unanswered += 1;
        self.call((region, OPERATOR), method, request);
    }

    /// Takes the answer to any call. Only the audit's reads name a consistency.
    pub(super) fn note_audit_answer(&mut self, region: usize, call: &Call, frame: &Value) {
        let Call { method, request, .. } = call;
        if request["consistency"].is_null() {
            return;
        }
        let reply = &frame[*method];
        if reply.is_null() {
            self.auditor.refusal = Some(format!("{method} {request} in {} gets {frame}", REGIONS[region]));
            return;
        }

        self.auditor.unanswered -= 1;
        let audit =
            self.auditor.audits.iter_mut().find(|it| it.region == region && request["room"] == it.room);
        let audit = audit.expect("an attempt outlasts its reads");
        match *method {
            "room_info" => audit.info = reply.clone(),
            "members" => audit.members = reply.clone(),
            _ => {
                let is_current = request["current"] == true;
                let entries = if is_current { &mut audit.current } else { &mut audit.merged };
                entries.splice(..0, reply["messages"].as_array().into_iter().flatten().cloned());

                if reply["older"] == true {
                    let mut next = request.clone();
                    next["before"] =
                        if is_current { &reply["from"] } else { &reply["messages"][0]["seq"] }.clone();
                    self.read(region, "history", next);
                }
            }
        }
    }

    fn check_rest(&self) -> Result<(), String> {
        let Auditor { changes, audits, unanswered, refusal, .. } = &self.auditor;
        if *unanswered > 0 {
            return Err(refusal.clone().unwrap_or_else(|| format!("{unanswered} reads get no answer")));
        }

        for Audit { region, room, info, .. } in audits {
            let mut peers = info["peers"].as_array().into_iter().flatten();
            if let Some(peer) = peers.find(|it| it["lag"] != 0 && it["detached"] != true) {
                return Err(format!("{room} in {} has the peer {peer}", REGIONS[*region]));
            }
            if let Some(change) = self.missing_change(*region, info) {
                return Err(format!("{room} in {} still needs the update {change}", REGIONS[*region]));
            }
        }

        self.check_relays()?;
        if self.changes != *changes || !self.peers.values().all(|it| it.world.has_converged()) {
            return Err("the regions keep writing".into());
        }
        Ok(())
    }

    fn end_audit(&mut self) {
        for region in OWN + 1..REGIONS.len() {
            let world = &self.peers[&region].world;
            let end = world.final_state(SHARD, &world.core);
            self.record(region, GlobalEvent::ReplicasEnded(end));
        }

        let audits = std::mem::take(&mut self.auditor.audits);
        audits.iter().for_each(|audit| self.note_use(audit.region));
        self.record(OWN, GlobalEvent::End(audits));
        self.stage = Stage::Ended;
    }
}

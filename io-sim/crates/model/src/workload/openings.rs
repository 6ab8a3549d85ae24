//! When a scene gets an opening, and the calls of the [`Departure`], which belong to no round.

use std::collections::VecDeque;

use serde_json::{Value, json};

use super::{BACKEND, BACKOFF, Link, Release, Remark, Step, Workload};
use crate::call::Call;
use crate::probes::departure::Departure;
use crate::probes::{Probe, inventory, probes};

/// The percentage of runs without operations that have an opening.
const WITH_SHORT_OPENING: u64 = 75;
/// The percentage of departures whose room is immutable.
const KEPT: u64 = 30;
/// The wait for an answer to a call of the departure, after which the backend tries another connection.
const TIMEOUT: u64 = 10 * BACKOFF;

#[derive(Debug, Default)]
pub(super) struct Openings {
    /// The last scene for which an opening was considered.
    scene: u32,
    /// The script takes them one by one while it has no other probes.
    pub(super) probes: VecDeque<Probe>,
    pub(super) departure: Option<Departure>,
    flight: Option<Flight>,
    /// The kinds of state that this scene had when the last operation began.
    pub(super) earlier_kinds: Vec<String>,
}

/// A call of the departure that has no final answer.
#[derive(Debug)]
struct Flight {
    id: u64,
    call: Call,
    deadline: u64,
}

impl Openings {
    pub(super) fn awaits(&self, id: u64) -> bool {
        self.flight.as_ref().is_some_and(|flight| flight.id == id)
    }

    pub(super) fn note_closed(&mut self, client: usize) {
        self.flight.take_if(|_| client == BACKEND);
    }
}

#[doc(hidden)]
impl Workload {
    /// Reports the start of an operation.
    pub fn note_operation(&mut self) {
        self.openings.earlier_kinds = inventory::present_kinds(&self.auditor);
    }

    /// Fills the only shard's table of `size` rooms, and empties it again.
    pub fn flood_rooms(&mut self, size: u32) {
        self.begin_opening(self.generator.room_flood(size));
    }
}

impl Workload {
    fn begin_opening(&mut self, calls: Vec<Call>) {
        self.openings.scene = self.scene;
        self.openings.probes = probes(calls).collect();
        self.script.renew_login();
    }

    /// Chooses the opening of a new scene, once a login has shown the features and the regions.
    pub(super) fn plan_opening(&mut self) {
        if self.openings.scene == self.scene {
            return;
        }
        self.openings.probes.clear();
        self.openings.earlier_kinds.clear();

        let has_login = self.clients.iter().any(|it| matches!(it.link, Link::Ready) && !it.is_early);
        if self.pace.release != Release::Current || !has_login {
            return;
        }

        let awaits_operations = self.setup.awaits_operations;
        let calls = if awaits_operations {
            self.generator.long_opening(&self.setup)
        } else if self.scene == 1 && self.generator.percent(WITH_SHORT_OPENING) {
            self.generator.short_opening(&self.setup)
        } else {
            Vec::new()
        };
        self.setup.calls -= (calls.len() as u32).min(self.setup.calls / 3);
        self.begin_opening(calls);

        if awaits_operations && self.openings.departure.is_none() {
            let departure = Departure::new(&self.setup, self.generator.percent(KEPT));
            self.script.prepend(departure.writes().map(|call| Probe::Departure(call.into())).into());
            self.openings.departure = Some(departure);
        }
    }

    /// Whether a call of the departure is in flight. One that is overdue is left for the next connection.
    pub(super) fn awaits_departure(&mut self, now: u64) -> bool {
        let Some(flight) = &self.openings.flight else { return false };
        if flight.deadline <= now {
            self.hang_up(BACKEND, now, None);
        }
        true
    }

    pub(super) fn send_departure(&mut self, call: Call, now: u64) {
        self.last_id += 1;
        let mut frame = json!({"id": self.last_id, call.method: call.members});
        call.acting.iter().for_each(|user| frame["as"] = json!(user));

        self.steps.push_back((BACKEND, Step::Send(frame)));
        self.openings.flight = Some(Flight { id: self.last_id, call, deadline: now + TIMEOUT });
    }

    pub(super) fn on_departure_answer(&mut self, frame: &Value, now: u64) {
        let Flight { call, .. } = self.openings.flight.take().expect("it was matched");
        if frame["error"]["temporary"] == true {
            return self.hang_up(BACKEND, now + BACKOFF, None);
        }
        self.script.advance();

        let outcome = frame.get("error").map_or_else(|| Ok(frame[call.method].clone()), |it| Err(it.clone()));
        let departure = self.openings.departure.as_mut().expect("it has made the call");
        let verdict = departure.judge(&self.setup, &call, &outcome);
        if verdict == Ok(true) {
            self.remarks.push(Remark::SawDeletion);
        }
        self.keep_verdict(verdict.map(drop).map_err(|it| it.within(format_args!("{call} and got {frame}"))));
    }
}

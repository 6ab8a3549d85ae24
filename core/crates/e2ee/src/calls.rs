//! The calls that have no final answer yet. One that fails temporarily is sent again as it is.

use serde_json::Value;

use crate::api::Call;
use crate::failure::Failure;

/// An edge allows a connection few reads at once, and the application needs some.
const IN_FLIGHT_MAX: usize = 8;
const PAUSE: (u64, u64) = (50, 5_000);

/// Where an answer goes. A room's lanes have its name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Lane {
    Owner,
    Account,
    Listing,
    /// The question whether the token can read all rooms.
    Reach,
    Command(String),
    Reading(String),
    Planning(String),
    Writing(String),
    Resending(String),
    Vault(String),
}

struct Pending {
    lane: Lane,
    call: Call,
    /// `None` while it is in flight.
    due: Option<u64>,
    failures: u32,
}

#[derive(Default)]
pub(crate) struct Calls {
    pending: Vec<Pending>,
    last_id: u64,
}

impl Calls {
    pub(crate) fn write(&mut self, lane: Lane, method: &'static str, params: Value) {
        self.last_id += 1;
        self.pending.push(Pending {
            lane,
            call: Call { id: self.last_id, method, params },
            due: Some(0),
            failures: 0,
        });
    }

    /// An id that no call has.
    pub(crate) fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// A replica that is behind could hide a member or a device, or make the user seem removed.
    pub(crate) fn read(&mut self, lane: Lane, method: &'static str, mut params: Value) {
        params["consistency"] = "linearizable".into();
        self.write(lane, method, params);
    }

    pub(crate) fn count(&self, lane: &Lane) -> usize {
        self.pending.iter().filter(|it| it.lane == *lane).count()
    }

    /// Whether work that nobody waits for should wait. A shard that is down must not hold it up.
    pub(crate) fn is_busy(&self) -> bool {
        self.pending.iter().filter(|it| it.failures == 0).count() >= IN_FLIGHT_MAX / 2
    }

    pub(crate) fn forget(&mut self, matches: &dyn Fn(&Lane) -> bool) {
        self.pending.retain(|it| !matches(&it.lane));
    }

    pub(crate) fn finish(&mut self, id: u64) -> Option<(Lane, Call)> {
        let Pending { lane, call, .. } =
            self.pending.remove(self.pending.iter().position(|it| it.call.id == id)?);
        Some((lane, call))
    }

    pub(crate) fn retry(&mut self, id: u64, error: &Failure, now: u64) -> Option<Lane> {
        let pending = self.pending.iter_mut().find(|it| it.call.id == id)?;
        pending.due = Some(
            now.saturating_add((PAUSE.0 << pending.failures.min(8)).min(PAUSE.1).max(error.retry_after_ms)),
        );
        pending.failures += 1;
        Some(pending.lane.clone())
    }

    /// Returns the time of the next retry. Until the connection is known to be the owner's, only that check is sent.
    pub(crate) fn send_due(&mut self, now: u64, is_owner: bool, out: &mut Vec<Call>) -> u64 {
        let in_flight = self.pending.iter().filter(|it| it.due.is_none() && it.failures == 0).count();
        let due = self.pending.iter_mut().filter(|it| it.due.is_some_and(|due| due <= now));
        let due = due.filter(|it| is_owner || it.lane == Lane::Owner);
        for pending in due.take(IN_FLIGHT_MAX.saturating_sub(in_flight)) {
            pending.due = None;
            out.push(pending.call.clone());
        }
        let later = self.pending.iter().filter_map(|it| it.due).filter(|due| *due > now);
        later.min().unwrap_or(u64::MAX)
    }
}

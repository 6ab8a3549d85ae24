//! The revocation of one of the user's devices, which for this device is a logout, and the eviction that a link may need.
//!
//! Invariant: a revocation succeeds only once no sender encrypts for the device. What could not be done stays in the store.

use serde_json::{Value, json};

use super::Device;
use super::commands::Awaited;
use crate::api::Call;
use crate::calls::Lane;
use crate::crypto::Crypto;
use crate::failure::{Cause, Failure};
use crate::json::Members as _;
use crate::room::{COMPARISON_VALID_FOR, Room};

/// In practice only the pattern `*` matches this name.
const PROBED_ROOM: &str = "0.any-room";
const PARTLY_ANNOUNCED_MAX: usize = 10;

/// The rooms that the token can read. A listing leaves out the others without a sign.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reach {
    Unknown,
    /// No refusal has arrived. The edge refuses by itself, and so before any shard has answered a later call.
    Presumed,
    Limited,
}

pub(super) struct Revoking {
    device: String,
    /// The time from which senders have noticed the removal even without a handshake.
    noticed_at: Option<u64>,
}

impl<C: Crypto> Device<C> {
    pub(super) fn revoke(&mut self, id: String, device: String, listed: &[Value]) {
        let cx = &mut self.cx;
        let is_own = device == cx.keys.device;
        let is_listed = listed.iter().any(|it| it["device"] == *device);
        let is_repeated = cx.has_revoked(&device);
        // A device that has only been removed still has its texts.
        let is_known = is_own || is_repeated || self.account.stored.siblings.has_seen(&device);
        let Some(signed) = cx.sign_revocation(&device).filter(|_| is_listed || is_known) else {
            return cx.done(id, Err(Cause::DeviceUnknown.into()));
        };

        self.account.remove_permanently(cx, &device);
        let stored = &mut *self.account.stored;
        stored.is_leaving |= is_own;
        if (is_listed || !is_repeated) && !stored.revocations.contains(&signed) {
            stored.revocations.push(signed);
        }
        cx.revoked.insert(cx.own_identity().unwrap_or_default() + &device, ());

        self.reach = Reach::Unknown;
        self.rooms.values_mut().for_each(|room| room.retry_revocations(cx));
        self.restart_listing();
        self.awaited.push((id, Awaited::Revoking(Revoking { device, noticed_at: None })));
    }

    /// It must precede the listing that takes the revocations.
    pub(super) fn poll_reach(&mut self) {
        let stored = &self.account.stored;
        if self.reach == Reach::Unknown {
            let is_awaited = self.awaited.iter().any(|(_, it)| matches!(it, Awaited::Revoking(_)));
            if is_awaited || !stored.revocations.is_empty() || !stored.partly_announced.is_empty() {
                self.reach = Reach::Presumed;
                self.cx.calls.forget(&|lane| *lane == Lane::Reach);
                self.cx.calls.write(Lane::Reach, "room_info", json!({"room": PROBED_ROOM}));
            }
        }

        if std::mem::take(&mut self.account.needs_listing) {
            self.restart_listing();
        }
    }

    pub(super) fn on_reach(&mut self, outcome: &Result<Value, Failure>) {
        if outcome.as_ref().is_err_and(|it| it.name == "forbidden") {
            self.reach = Reach::Limited;
            let stored = &mut *self.account.stored;
            let partly = &mut stored.partly_announced;
            partly.retain(|it| !stored.revocations.contains(it));
            partly.extend_from_slice(&stored.revocations);
            partly.drain(..partly.len().saturating_sub(PARTLY_ANNOUNCED_MAX));
        } else if !self.account.stored.partly_announced.is_empty() {
            let stored = &mut *self.account.stored;
            stored.revocations.append(&mut stored.partly_announced);
            self.restart_listing();
        }
    }

    /// `None` while the revocations make progress.
    fn state_of_revocations(&self) -> Option<Result<(), Cause>> {
        let stored = &self.account.stored;
        if !stored.removals.is_empty() {
            None
        } else if !stored.revocations.is_empty() || !self.rooms.values().all(Room::has_announced) {
            self.has_announced_where_possible().then_some(Err(Cause::RoomsOutstanding))
        } else if self.rooms.values().any(Room::owes_revocations) {
            Some(Err(Cause::RevocationPending))
        } else {
            Some(Ok(()))
        }
    }

    pub(super) fn poll_revocation(&mut self, id: String, mut revoking: Revoking) {
        let outcome = match self.state_of_revocations() {
            // Its keys are about to be deleted, whatever has been refused.
            Some(_) if revoking.device == self.cx.keys.device => Some(Ok(())),
            Some(Ok(())) if self.account.refused.contains(&revoking.device) => {
                Some(Err(Cause::RevocationPending))
            }
            Some(Ok(())) if self.reach == Reach::Limited => {
                let noticed_at = *revoking.noticed_at.get_or_insert(self.cx.now + COMPARISON_VALID_FOR);
                self.cx.is_due(noticed_at).then_some(Ok(()))
            }
            Some(Ok(())) if self.reach == Reach::Unknown => None,
            state => state,
        };

        match outcome {
            Some(outcome) => self.cx.done(id, outcome.map(|()| Value::Null).map_err(Into::into)),
            None => self.awaited.push((id, Awaited::Revoking(revoking))),
        }
    }

    pub(super) fn poll_logout(&mut self) {
        if self.account.stored.is_leaving && self.state_of_revocations().is_some() {
            self.empty_store();
        }
    }

    /// Frees a place for a link that the server has refused with `error`, and then sends the `grant` again.
    pub(super) fn continue_eviction(
        &mut self,
        id: String,
        call: &Call,
        reply: &Value,
        grant: Value,
        error: Failure,
    ) {
        let lane = Lane::Command(id.clone());
        if call.method == "device_remove" {
            return self.cx.calls.write(lane, "device_set", grant);
        }

        match self.account.choose_eviction(&self.cx, reply["users"][0].list("devices")) {
            Some(device) => {
                self.cx.calls.write(lane, "device_remove", json!({"device": device}));
                self.awaited.push((id, Awaited::Eviction(grant, error)));
            }
            None => self.cx.done(id, Err(error)),
        }
    }
}

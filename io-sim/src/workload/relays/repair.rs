//! The operator's answer to two rooms of one name, which a loss at their home can leave: it deletes one of them.
//!
//! Invariant: the operator acts only on a refusal that a relay keeps getting after healing.

use std::time::Duration;

use tigerchat_core::types::Instant;

use super::Relays;
use super::clients::OPERATOR;
use crate::observe::global::{Audit, GlobalEvent, REGIONS};

/// Longer than a relay's longest pause, after which a deletion that was on its way has ended the conflict.
const OBSERVED_FOR: Duration = Duration::from_secs(6);

#[derive(Debug, Default)]
pub(super) struct Repair {
    /// Some region has died, or has lost entries. No conflict may last otherwise.
    has_loss: bool,
    /// Refusals count from this time on.
    counts_from: Option<Instant>,
    conflict: Option<Conflict>,
    has_asked_dead: bool,
}

#[derive(Debug)]
struct Conflict {
    room: String,
    /// The source and the destination of the refused import.
    ends: [usize; 2],
}

impl Repair {
    pub(super) fn note_loss(&mut self) {
        self.has_loss = true;
    }

    pub(super) fn postpone(&mut self, now: Instant) {
        self.counts_from = Some(now.after(OBSERVED_FOR));
    }

    /// An import has got the error `room_exists`.
    pub(super) fn note_refusal(&mut self, now: Instant, room: String, ends: [usize; 2]) {
        if self.has_loss && self.counts_from.is_some_and(|from| from <= now) {
            self.conflict = Some(Conflict { room, ends });
        }
    }
}

impl Relays {
    /// Deletes one of two rooms, given the surviving regions' `room_info`.
    pub(super) fn repair_conflict(&mut self, audits: &[Audit]) {
        let Some(Conflict { room, ends }) = self.repair.conflict.take() else { return };
        let home = audits.iter().find(|it| it.room == room && it.info["home"] == REGIONS[it.region]);
        let dead = self.dead.filter(|it| ends.contains(it));
        // A dead region's own room goes first. It cannot delete one whose home is elsewhere.
        let dead =
            dead.filter(|_| !std::mem::replace(&mut self.repair.has_asked_dead, true) || home.is_none());
        let Some(region) = dead.or(home.map(|it| it.region)) else { return };

        self.record(ends[0], GlobalEvent::Conflict { room: room.clone(), peer: ends[1] });
        self.delete_room((region, OPERATOR), &room);
        self.repair.postpone(self.now);
    }
}

//! What a room's retention allows. Asks and answers are entries, so under a limit by number they can expire messages.
//!
//! Invariant: near such a limit, a device sends only an ask that its application has ordered, and answers only such an ask.

use serde_json::Value;

use crate::SECOND;
use crate::context::Context;
use crate::crypto::Crypto;
use crate::envelope::PART_BYTES;
use crate::json::Members as _;
use crate::room::Room;
use crate::room::selection::DEVICES_MAX;

/// No entry announces a change of an operator's rule, so a description is relied on only for this long.
const VALID_FOR: u64 = 60 * SECOND;
/// An answer takes at most this part of a room's `retain_bytes`, because shard release 3 counts it toward that limit.
const RETENTION_SHARE: u64 = 8;

/// The limits of a room's last description. Zero stands for no limit.
#[derive(Clone, Copy)]
pub(super) struct Retention {
    /// `None` if the server is too old to name it.
    entries: Option<u64>,
    bytes: u64,
    described_at: u64,
}

impl Retention {
    pub(super) fn answer_bytes_max(self) -> usize {
        usize::try_from(self.bytes / RETENTION_SHARE).ok().filter(|it| *it > 0).unwrap_or(PART_BYTES)
    }
}

impl<C: Crypto> Room<C> {
    pub(in crate::room) fn note_retention(&mut self, info: &Value, now: u64) {
        self.resending.retention = Some(Retention {
            entries: info.get("retain_messages").map(|_| info.number("retain_messages")),
            bytes: info.number("retain_bytes"),
            described_at: now,
        });
    }

    pub(in crate::room) fn forget_retention(&mut self) {
        self.resending.retention = None;
    }

    /// Gives the limits if they are recent, and otherwise has the room described again.
    pub(super) fn require_retention(&mut self, cx: &mut Context<C>) -> Option<Retention> {
        let recent = self.resending.retention.filter(|it| cx.now.abs_diff(it.described_at) < VALID_FOR);
        if recent.is_none() {
            self.refresh(cx);
            cx.out.wake_at = cx.now;
        }
        recent
    }

    /// Whether the last description shows that an ask or an answer could expire a message.
    pub(super) fn is_near_limit(&self) -> bool {
        let Some(retention) = self.resending.retention else { return false };
        match retention.entries {
            None => self.state.first > 1 || retention.bytes > 0,
            Some(0) => false,
            Some(limit) => {
                // Each other device may have an entry on its way.
                let reserve = (limit / 2).min(DEVICES_MAX as u64);
                let length = self.state.seq.saturating_add(1).saturating_sub(self.state.first);
                length >= limit - reserve
            }
        }
    }
}

//! The limits on the signals, markers and `room_changed` pushes of a subscription with `"reactions":"counts"`.

use core::time::Duration;

use crate::types::Instant;
use crate::wire::people::Badge;
use crate::wire::rooms::Membership;

const SECOND: Duration = Duration::from_secs(1);
/// The least time between two pushes that only move a position.
pub(crate) const QUIET_PAUSE: Duration = Duration::from_secs(5);

/// The pushes of one kind that are left in the current second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Allowance {
    left: usize,
    until: Instant,
}

impl Allowance {
    pub(crate) const PER_SECOND: usize = 20;

    /// Returns how many of the wanted pushes may be sent.
    pub(crate) fn take(&mut self, wanted: usize, now: Instant) -> usize {
        if self.until <= now && wanted > 0 {
            *self = Self { left: Self::PER_SECOND, until: now.after(SECOND) };
        }

        let taken = wanted.min(self.left);
        self.left -= taken;
        taken
    }
}

/// The last `room_changed` of the subscription's room.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct InboxPace {
    state: Membership,
    badge: Badge,
    sent: Instant,
}

impl InboxPace {
    /// Whether a member's state may be pushed now, in which case it counts as sent. `last_event` is the sequence of the
    /// room's last entry that is not minor.
    pub(crate) fn admit(&mut self, state: Membership, badge: Badge, last_event: u64, now: Instant) -> bool {
        let old = self.state;
        let is_own_change = !state.role.is_member()
            || state.role != old.role
            || state.read != old.read
            || state.muted_until != old.muted_until
            || Badge { mentions: self.badge.mentions, first_mention: self.badge.first_mention, ..badge }
                != self.badge;
        let has_news = last_event > old.head || state.unread() != old.unread() || badge != self.badge;

        let is_due = is_own_change || now.since(self.sent) >= if has_news { SECOND } else { QUIET_PAUSE };
        if is_due {
            *self = Self { state, badge, sent: now };
        }
        is_due
    }
}

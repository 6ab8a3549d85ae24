//! Decides when the bridge has nothing left to do.

use std::collections::BTreeSet;

use tigerchat_matrix_core::LinkStatus;

/// After this many periods without a change, the two directions of a link may also be idle in turn. The scenario's periods
/// are so short that, at a distant edge, the comparisons and searches leave no gap.
const SATURATED_PERIODS: u64 = 10;

/// A period in which neither side changes.
#[derive(Debug, Default)]
pub(crate) struct Rest {
    /// A number that changes with either side.
    pub(crate) activity: u64,
    since: u64,
    /// The Matrix rooms whose links have been seen idle.
    idle: BTreeSet<String>,
}

impl Rest {
    pub(crate) fn begin(activity: u64, now: u64) -> Self {
        Self { activity, since: now, idle: BTreeSet::new() }
    }

    /// Whether each link has been idle after the first `period`. Their comparisons can overlap, so they may never be idle together.
    pub(crate) fn is_reached(&mut self, links: &[LinkStatus], period: u64, now: u64) -> bool {
        if now <= self.since + period {
            return false;
        }

        // Work that began after this time shows that its direction has been idle since.
        let saturated_at = self.since + SATURATED_PERIODS * period;
        let lag_max = now.saturating_sub(saturated_at);

        let is_current = |it: &LinkStatus| it.events_behind == 0 && it.state == "up";
        for link in links {
            if !is_current(link) {
                self.idle.remove(&link.matrix_room);
            } else if link.lag_ms <= lag_max {
                self.idle.insert(link.matrix_room.clone());
            }
        }
        links.iter().all(|it| self.idle.contains(&it.matrix_room))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn link(room: &str, lag_ms: u64) -> LinkStatus {
        LinkStatus {
            room: room.into(),
            matrix_room: room.into(),
            address: room.into(),
            private: false,
            state: "up".into(),
            entries_behind: 0,
            events_behind: 0,
            lag_ms,
            error: None,
            last_error: None,
        }
    }

    #[test]
    fn links_that_are_idle_in_turn_are_at_rest() {
        let mut rest = Rest::begin(0, 0);
        assert!(!rest.is_reached(&[link("a", 0), link("b", 0)], 100, 100));
        assert!(!rest.is_reached(&[link("a", 0), link("b", 9)], 100, 150));
        assert!(rest.is_reached(&[link("a", 9), link("b", 0)], 100, 200));
    }

    #[test]
    fn directions_that_are_idle_in_turn_are_at_rest_only_after_a_long_time() {
        let mut rest = Rest::begin(0, 0);
        assert!(!rest.is_reached(&[link("a", 9)], 100, 1_000));
        assert!(!rest.is_reached(&[link("a", 4_001)], 100, 5_000));
        assert!(rest.is_reached(&[link("a", 9)], 100, 5_050));
    }
}

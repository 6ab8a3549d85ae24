//! Decides when the bridge has nothing left to do.

use std::collections::BTreeSet;

use tigerchat_matrix_core::LinkStatus;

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

        let is_current = |it: &LinkStatus| it.events_behind == 0 && it.state == "up";
        for link in links {
            if !is_current(link) {
                self.idle.remove(&link.matrix_room);
            } else if link.lag_ms == 0 {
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
}

//! The `slices` checker (I125). The passes of one turn give output to fewer connections than two slices have, and no room
//! has two slices in a row while the pass of another waits.

use std::collections::BTreeMap;

use io_sim::observe::history::Violation;
use io_sim::observe::history::clients::ClientEvent;
use tigerchat_core::edge::TracedSlice;

use crate::checkers::{Checker, violated};

const NAME: &str = "slices";

#[derive(Debug, Default)]
pub(crate) struct Slices {
    /// The last slice of the edge at each place.
    last: BTreeMap<usize, TracedSlice>,
}

impl Checker for Slices {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe_client(&mut self, event: &ClientEvent) -> Result<(), Violation> {
        let ClientEvent::Slices { place, size, slices } = event else { return Ok(()) };

        let served: usize = slices.iter().map(|slice| slice.served).sum();
        if served >= 2 * size {
            return violated(
                NAME,
                format!("a turn at place {place} served {served} clients in slices of {size}"),
            );
        }

        for slice in slices {
            let room = slice.room;
            let Some(last) = self.last.insert(*place, slice.clone()).filter(|last| last.room == room) else {
                continue;
            };
            if let Some(other) = slice.waiting.iter().find(|other| last.waiting.contains(other)) {
                return violated(
                    NAME,
                    format!("at place {place}, room {room} had two slices while room {other} waited"),
                );
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each slice serves two connections, while the other of the rooms 0 and 1 waits.
    fn is_accepted(size: usize, rooms: &[usize]) -> bool {
        let slices =
            rooms.iter().map(|&room| TracedSlice { room, served: 2, waiting: vec![1 - room] }).collect();
        Slices::default().observe_client(&ClientEvent::Slices { place: 0, size, slices }).is_ok()
    }

    #[test]
    fn a_turn_is_bounded() {
        assert!(is_accepted(2, &[0]));
        assert!(!is_accepted(2, &[0, 1]));
    }

    #[test]
    fn rooms_take_turns() {
        assert!(is_accepted(8, &[0, 1, 0]));
        assert!(!is_accepted(8, &[0, 0, 1]));
    }
}

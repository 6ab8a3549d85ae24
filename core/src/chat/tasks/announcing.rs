//! After a reset of the shard's time, the edges are told the new end of each mute.

use alloc::vec::Vec;

use crate::chat::Chat;
use crate::chat::rows::members::ROSTER_STEP;
use crate::chat::rows::{Note, Tag};
use crate::chat::state::Step;
use crate::store::rows::{Source, concat};

/// The bytes of a room in a key.
const ROOM: usize = 12;

impl Chat {
    /// The note has the next key of all rosters.
    pub(super) fn plan_announcing(&self, source: &mut Source<'_>, steps: &mut Vec<Step>) {
        let key = [Note::Announcing as u8];
        let Some(from) = self.forest.rows.note(&key) else { return };

        let mut left = ROSTER_STEP;
        let mut next = None;
        let first = steps.len();
        source.scan(&self.forest, &[Tag::Roster as u8], from, &mut |key, value| {
            let has_end = (1..u64::MAX).contains(&self.decode_member(value).row.muted_until.get());
            left -= 1;
            if left == 0 {
                next = Some(concat(&[key]));
            } else if has_end && let Some(id) = self.current_room(key) {
                steps.push(Step::Announce(id, concat(&[key.get(ROOM..).unwrap_or_default()])));
            }
            left > 0
        });

        for step in &steps[first..] {
            if let Step::Announce(id, user) = step {
                self.member(source, *id, core::str::from_utf8(user).unwrap_or_default());
            }
        }

        steps.push(Step::Note(concat(&[&key]), next));
    }
}

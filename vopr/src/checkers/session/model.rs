//! The history of the applications' rooms, as replicas first executed it.

use std::collections::BTreeMap;
use std::ops::Range;

use io_sim::observe::history::teams::TeamEvent;
use tigerchat_core::client::EntryKind;

/// One incarnation of a room.
#[derive(Debug, Default)]
pub(super) struct Room {
    /// After a fork, a position has a body on each side.
    bodies: BTreeMap<u64, Vec<String>>,
    /// The positions at which a replica may have had an entry that was not reported.
    unobserved: Vec<Range<u64>>,
    pub(super) head: u64,
    /// Retention has removed the entries below this one.
    pub(super) first: u64,
    pub(super) is_deleted: bool,
    pub(super) has_changed_members: bool,
}

impl Room {
    /// Whether entry `seq` can be this message. An entry is not reported if it is removed in the turn that adds it, and
    /// has no body if it is erased by then.
    ///
    /// After a fork, the entry that was reported at that position may be the other side's.
    pub(super) fn may_hold(&self, seq: u64, body: &str, is_forked: bool) -> bool {
        let may_be_unreported = seq < self.first || self.is_deleted;
        let fits = |stored: &String| stored == body || stored.is_empty() || body.is_empty();
        let Some(stored) = self.bodies.get(&seq) else { return may_be_unreported };
        if stored.iter().any(fits) {
            return true;
        }

        let is_excused = is_forked && may_be_unreported && self.unobserved.iter().any(|it| it.contains(&seq));
        if is_excused {
            crate::exceptions::note("unreported-entry-of-fork");
        }
        is_excused
    }

    pub(super) fn find(&self, body: &str) -> Option<u64> {
        self.bodies.iter().find(|(_, stored)| stored.iter().any(|it| it == body)).map(|(seq, _)| *seq)
    }
}

/// Rooms by name and epoch.
#[derive(Debug, Default)]
pub(super) struct Rooms(BTreeMap<String, BTreeMap<u64, Room>>);

impl Rooms {
    pub(super) fn observe(&mut self, event: &TeamEvent) {
        match event {
            TeamEvent::Appended { entry, body } => {
                let room = self.get(&entry.room, entry.epoch);
                room.bodies.entry(entry.seq).or_default().push(body.clone());
                room.head = entry.seq;
                room.has_changed_members |= EntryKind::from(entry.kind) == EntryKind::Member;
            }
            TeamEvent::Trimmed { room, epoch, first } => {
                let room = self.get(room, *epoch);
                (room.first, room.head) = (*first, room.head.max(first - 1));
            }
            TeamEvent::Unobserved { room, epoch, seqs } => {
                self.get(room, *epoch).unobserved.push(seqs.clone());
            }
            TeamEvent::Deleted { room, epoch, .. } => self.get(room, *epoch).is_deleted = true,
            _ => {}
        }
    }

    /// A room about which nothing was reported is empty.
    pub(super) fn get(&mut self, name: &str, epoch: u64) -> &mut Room {
        if !self.0.contains_key(name) {
            self.0.insert(name.to_owned(), BTreeMap::new());
        }
        self.0.get_mut(name).expect("inserted above").entry(epoch).or_default()
    }

    pub(super) fn incarnations(&self, name: &str) -> impl Iterator<Item = &Room> {
        self.0.get(name).into_iter().flat_map(BTreeMap::values)
    }
}

#[cfg(test)]
pub(super) mod testing {
    use io_sim::observe::history::Final;
    use io_sim::observe::history::clients::ClientEvent;
    use io_sim::observe::history::sessions::SessionEvent;
    use io_sim::observe::history::teams::{Entry, TeamEvent};
    use tigerchat_core::wire::chat::Key;

    use crate::checkers::Checker;

    pub(crate) fn appended(seq: u64, body: &str) -> SessionEvent {
        let (room, author, key) = ("feed".into(), "ada".into(), Key([0; 16]));
        let entry = Entry { room, epoch: 1, seq, op: seq, author, key, kind: 1, parent: 0 };
        SessionEvent::History(TeamEvent::Appended { entry, body: body.into() })
    }

    pub(crate) fn trimmed(first: u64) -> SessionEvent {
        SessionEvent::History(TeamEvent::Trimmed { room: "feed".into(), epoch: 1, first })
    }

    /// The violation in a complete run, or an empty string.
    pub(crate) fn verdict<C: Checker + Default>(events: impl IntoIterator<Item = SessionEvent>) -> String {
        let mut checker = C::default();
        let result =
            events.into_iter().try_for_each(|event| checker.observe_client(&ClientEvent::Session(event)));
        result
            .and_then(|()| checker.finish(&Final::default()))
            .err()
            .map(|found| found.what)
            .unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reported_entry_excludes_another_unless_one_side_of_a_fork_was_not_observed_there() {
        let mut room = Room { bodies: [(1, vec!["a".into()])].into(), ..Room::default() };
        assert!(!room.may_hold(1, "b", true));

        room.is_deleted = true;
        room.unobserved.push(2..u64::MAX);
        assert!(!room.may_hold(1, "b", true));

        room.unobserved.push(1..2);
        assert!(!room.may_hold(1, "b", false));
        assert!(room.may_hold(1, "b", true));
    }
}

//! The `key-search` checker. A retry gets its first result even if the shard has forgotten its key, and
//! `committed: false` is never said of a message that is, or later gets, in the room's history.

use io_sim::observe::history::Violation;
use io_sim::observe::history::clients::ClientEvent;
use io_sim::observe::history::teams::{Entry, PublishResult, TeamEvent};
use tigerchat_core::wire::chat::Key;

use super::model::{Room, Rooms};
use crate::checkers::{Checker, violated};

const NAME: &str = "key-search";

#[derive(Debug, Default)]
pub struct KeySearch {
    rooms: Rooms,
    /// The keys that were reported as not committed.
    denied: Vec<Key>,
}

impl Checker for KeySearch {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe_client(&mut self, event: &ClientEvent) -> Result<(), Violation> {
        let ClientEvent::Team(event) = event else { return Ok(()) };
        let verdict = self.check(event);
        self.rooms.observe(event);
        verdict
    }
}

impl KeySearch {
    fn check(&mut self, event: &TeamEvent) -> Result<(), Violation> {
        match event {
            TeamEvent::Appended { entry: Entry { room, epoch, seq, author, key, .. }, .. } => {
                if self.denied.contains(key) {
                    return violated(NAME, format!("entry {seq} of {room} was reported as not committed"));
                }
                match self.rooms.get(room, *epoch).and_then(|room| find(room, author, *key)) {
                    Some(first) => {
                        violated(NAME, format!("entry {seq} of {room} repeats entry {}", first.seq))
                    }
                    None => Ok(()),
                }
            }
            TeamEvent::Answered { user, room, key, floor, result } => {
                self.denied.extend((*result == PublishResult::NotCommitted).then_some(*key));
                if self.is_right((user, room, *key), *floor, *result) {
                    return Ok(());
                }
                let stored =
                    self.rooms.current(room).and_then(|room| find(room, user, *key)).map(|it| it.seq);
                violated(
                    NAME,
                    format!("{user} got {result:?} in {room} for {key:?}, whose entry is {stored:?}"),
                )
            }
            _ => Ok(()),
        }
    }

    fn is_right(&self, (user, name, key): (&str, &str, Key), floor: u64, result: PublishResult) -> bool {
        if let PublishResult::Stored { epoch, seq } = result {
            return self.rooms.get(name, epoch).is_some_and(|room| match find(room, user, key) {
                Some(entry) => entry.seq == seq,
                None => seq > room.head() && (room.has_gap || room.deleted.is_some()),
            });
        }
        // Otherwise the answer may be about another incarnation.
        let Some(room) = self.rooms.current(name).filter(|room| room.epoch <= floor) else { return true };
        match result {
            PublishResult::NotCommitted => find(room, user, key).is_none(),
            PublishResult::ReadOnly => find(room, user, key).is_none_or(|entry| entry.op > floor),
            _ => {
                let lost_access = (room.head_at(floor)..=room.head()).any(|seq| !room.may_read(user, seq));
                room.trimmed_to.is_some() || lost_access
            }
        }
    }
}

fn find<'a>(room: &'a Room, user: &str, key: Key) -> Option<&'a Entry> {
    room.entries.iter().find(|entry| entry.key == key && entry.author == user)
}

#[cfg(test)]
mod tests {
    use super::super::model::MESSAGE;
    use super::super::testing::Team;
    use super::*;

    fn answered(entry: &Entry, result: PublishResult) -> TeamEvent {
        let Entry { author, room, key, op, .. } = entry.clone();
        TeamEvent::Answered { user: author, room, key, floor: op, result }
    }

    #[test]
    fn h45_a_retry_gets_its_first_result_while_the_history_is_complete() {
        let mut team = Team::<KeySearch>::new();
        let entry = team.add("bob", MESSAGE, "1");
        team.accepts(answered(&entry, PublishResult::Stored { epoch: 1, seq: 2 }));
        let elsewhere = PublishResult::Stored { epoch: 1, seq: 3 };
        for result in
            [elsewhere, PublishResult::Unknown, PublishResult::ReadOnly, PublishResult::NotCommitted]
        {
            team.rejects(answered(&entry, result), "whose entry is Some(2)");
        }
        team.accepts(TeamEvent::Trimmed { room: "team".into(), epoch: 1, first: 3 });
        team.accepts(answered(&entry, PublishResult::Unknown));
        team.rejects(answered(&entry, PublishResult::NotCommitted), "got NotCommitted");
    }

    #[test]
    fn h45_a_key_commits_at_most_once_and_never_after_it_was_denied() {
        let mut team = Team::<KeySearch>::new();
        let key = team.add("bob", MESSAGE, "1").key;
        let entry = Entry { key, ..team.next("bob", MESSAGE) };
        team.rejects(TeamEvent::Appended { entry, body: "1".into() }, "repeats entry 2");
        let entry = team.next("bob", MESSAGE);
        team.accepts(answered(&entry, PublishResult::NotCommitted));
        team.rejects(TeamEvent::Appended { entry, body: "1".into() }, "reported as not committed");
    }
}

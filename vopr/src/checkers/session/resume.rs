//! The `resume` checker (I56). An application receives each entry from its position on, once and in order, whatever
//! happens to its connection. It is told of exactly those discontinuities that are real.

use std::collections::BTreeMap;

use io_sim::observe::history::clients::ClientEvent;
use io_sim::observe::history::sessions::{Feed, SessionEvent};
use io_sim::observe::history::{Final, UserId, Violation};
use io_sim::workload::notices::Notice;
use tigerchat_core::errors::ErrorCode;

use super::model::Rooms;
use crate::checkers::{Checker, violated};

const NAME: &str = "resume";

/// Zero stands for what is not known yet.
#[derive(Clone, Copy, Debug, Default)]
struct Cursor {
    epoch: u64,
    next: u64,
    /// The last entry that was reported as removed, until the room's epoch is known.
    skipped_to: u64,
    is_deleted: bool,
}

#[derive(Debug, Default)]
pub struct Resume {
    rooms: Rooms,
    cursors: BTreeMap<(UserId, String), Cursor>,
    /// A shard has lost the end of its history. The audit of each subscription's copy then shows that it was told enough.
    is_forked: bool,
}

impl Checker for Resume {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe_client(&mut self, event: &ClientEvent) -> Result<(), Violation> {
        match event {
            ClientEvent::Session(SessionEvent::History(change)) => self.rooms.observe(change),
            ClientEvent::Session(SessionEvent::Violated { checker: NAME, what }) => {
                return violated(NAME, what);
            }
            ClientEvent::Notice(Notice::Forked(_)) => self.is_forked = true,
            ClientEvent::Session(SessionEvent::Feed { user, room, step }) => {
                let key = (*user, room.clone());
                let before = self.cursors.remove(&key);
                let Ok(after) = self.follow(room, before, step) else {
                    return violated(NAME, format!("user {} got {step:?} in {room}, at {before:?}", user.0));
                };
                self.cursors.extend(after.map(|after| (key, after)));
            }
            _ => {}
        }
        Ok(())
    }

    fn finish(&mut self, _: &Final) -> Result<(), Violation> {
        for ((user, name), Cursor { epoch, next, .. }) in &self.cursors {
            let (user, room) = (user.0, self.rooms.get(name, *epoch));
            if *epoch > 0 && !room.is_deleted && *next != room.head + 1 {
                return violated(
                    NAME,
                    format!("{name} ended at {}, but user {user} waits for {next}", room.head),
                );
            }
        }
        Ok(())
    }
}

impl Resume {
    /// The cursor after a step, or an error if the step is not allowed.
    fn follow(&mut self, name: &str, cursor: Option<Cursor>, step: &Feed) -> Result<Option<Cursor>, ()> {
        if let Feed::Requested { after } = step {
            let (epoch, next) = after.map_or((0, 0), |(epoch, seq)| (epoch, seq + 1));
            return Ok(Some(Cursor { epoch, next, ..Cursor::default() }));
        }
        let at = cursor.ok_or(())?;
        let (is_allowed, after) = match *step {
            Feed::Subscribed { epoch, next } => {
                let continues = [0, epoch].contains(&at.epoch) && [0, next].contains(&at.next);
                let was_removed = at.skipped_to < self.rooms.get(name, epoch).first.max(1);
                (continues && was_removed, Some(Cursor { epoch, next, skipped_to: 0, ..at }))
            }
            Feed::Entry { epoch, seq, ref body } => {
                let is_next = (epoch, seq) == (at.epoch, at.next) && at.skipped_to == 0;
                (
                    is_next && self.rooms.get(name, epoch).may_hold(seq, body, self.is_forked),
                    Some(Cursor { next: seq + 1, ..at }),
                )
            }
            Feed::Skipped { from, to } => {
                (from == at.next && from <= to, Some(Cursor { next: to + 1, skipped_to: to, ..at }))
            }
            Feed::Deleted => (
                self.rooms.get(name, at.epoch).is_deleted || self.is_forked,
                Some(Cursor { is_deleted: true, ..at }),
            ),
            Feed::Retracted { from } => (self.is_forked && from < at.next, Some(Cursor { next: from, ..at })),
            Feed::Restored => (self.is_forked, Some(Cursor::default())),
            Feed::Failed { code, .. } => {
                let is_real = match ErrorCode::from_code(code) {
                    Some(ErrorCode::RoomUnknown) => at.epoch == 0,
                    Some(ErrorCode::NotMember | ErrorCode::Banned) => {
                        self.rooms.incarnations(name).any(|room| room.has_changed_members || room.first > 1)
                    }
                    _ => false,
                };
                (at.is_deleted || is_real, None)
            }
            Feed::Dropped => (true, None),
            _ => (false, None),
        };
        if is_allowed { Ok(after) } else { Err(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::super::model::testing::{appended, trimmed, verdict};
    use super::*;

    fn feed(step: Feed) -> SessionEvent {
        SessionEvent::Feed { user: UserId(0), room: "feed".into(), step }
    }

    fn entry(seq: u64, body: &str) -> SessionEvent {
        feed(Feed::Entry { epoch: 1, seq, body: body.into() })
    }

    fn subscribed(next: u64) -> SessionEvent {
        feed(Feed::Subscribed { epoch: 1, next })
    }

    /// The verdict for a subscriber from the start of a room with `a` and `b`.
    fn after<const N: usize>(events: [SessionEvent; N]) -> String {
        let start = [
            appended(1, "a"),
            appended(2, "b"),
            feed(Feed::Requested { after: Some((1, 0)) }),
            subscribed(1),
        ];
        verdict::<Resume>(start.into_iter().chain(events))
    }

    #[test]
    fn a_resume_at_the_position_passes() {
        assert_eq!(after([entry(1, "a"), subscribed(2), entry(2, "b")]), "");
    }

    #[test]
    fn h52_gaps_duplicates_and_wrong_content_are_found() {
        assert!(after([entry(2, "b")]).contains("got Entry"));
        assert!(after([entry(1, "a"), entry(1, "a")]).contains("got Entry"));
        assert!(after([entry(1, "b")]).contains("got Entry"));
        assert!(after([subscribed(2)]).contains("got Subscribed"));
        assert!(after([entry(1, "a")]).contains("waits for 2"));
    }

    #[test]
    fn h53_only_real_discontinuities_pass() {
        let skipped = || feed(Feed::Skipped { from: 1, to: 1 });
        assert_eq!(after([trimmed(2), skipped(), subscribed(2), entry(2, "b")]), "");
        assert!(after([skipped(), subscribed(2)]).contains("got Subscribed"));
        assert!(after([feed(Feed::Restored)]).contains("got Restored"));
        assert!(after([entry(1, "a"), feed(Feed::Retracted { from: 1 })]).contains("got Retracted"));
        assert!(after([feed(Feed::Deleted)]).contains("got Deleted"));
        assert!(after([feed(Feed::Failed { code: 14009, reason: String::new() })]).contains("got Failed"));
    }
}

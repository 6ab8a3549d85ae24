//! A room's history for the unit tests of one checker.

use io_sim::observe::history::clients::ClientEvent;
use io_sim::observe::history::teams::{Entry, TeamEvent};
use tigerchat_core::wire::chat::Key;

use super::model::SETTINGS;
use crate::checkers::Checker;

/// The private room `team` of epoch 1, which ada owns and bob is a member of. Entry n has op n.
pub(super) struct Team<C> {
    checker: C,
    head: u64,
}

impl<C: Checker + Default> Team<C> {
    pub(super) fn new() -> Self {
        let mut team = Self { checker: C::default(), head: 0 };
        team.add("ada", SETTINGS, r#"{"kind":"private","members":{"ada":"owner","bob":"member"}}"#);
        team
    }

    /// The room's next entry, which is not reported yet.
    pub(super) fn next(&mut self, author: &str, kind: u8) -> Entry {
        self.head += 1;
        let (seq, key) = (self.head, Key(u128::from(self.head).to_be_bytes()));
        Entry { room: "team".into(), epoch: 1, seq, op: seq, author: author.into(), key, kind, parent: 0 }
    }

    pub(super) fn add(&mut self, author: &str, kind: u8, body: &str) -> Entry {
        let entry = self.next(author, kind);
        self.accepts(TeamEvent::Appended { entry: entry.clone(), body: body.into() });
        entry
    }

    #[track_caller]
    pub(super) fn accepts(&mut self, event: TeamEvent) {
        assert_eq!(self.checker.observe_client(&ClientEvent::Team(event)), Ok(()));
    }

    #[track_caller]
    pub(super) fn rejects(&mut self, event: TeamEvent, text: &str) {
        let violation = self.checker.observe_client(&ClientEvent::Team(event)).expect_err("a violation");
        assert!(violation.what.contains(text), "{}", violation.what);
    }
}

//! The backend's changes of members: each way out of the room, and the roles and mutes with which a user still reads.
//!
//! Invariant: during the actions, one change is in flight at a time.

use serde_json::json;

use crate::scenario::{Scenario, Suite};

impl<S: Suite> Scenario<S> {
    /// Takes a user out of the room, or brings back the user who is out.
    pub(crate) fn change_member(&mut self, user: &str) {
        self.is_changing_members = true;
        if let Some(absent) = self.users.iter().find(|it| !self.members.contains_key(*it)).cloned() {
            return self.admit(&absent);
        }

        self.members.remove(user);
        for host in self.hosts.iter_mut().filter(|it| it.user == user) {
            self.ledger.steal(user, &host.store);
            host.must_announce = false;
        }

        // A mute or a ban keeps the user in the list of members.
        if self.below(3) == 0 {
            self.expect_refusal(user, "muted");
            self.backend.write(None, "member_set", json!({"user": user, "muted": true}));
        }
        match self.below(4) {
            0 => {
                self.expect_refusal(user, "banned");
                self.backend.write(None, "member_set", json!({"user": user, "role": "banned"}));
            }
            1 => self.backend.write(Some(user), "member_remove", json!({"user": user})),
            _ => self.backend.write(None, "member_remove", json!({"user": user})),
        }
    }

    /// Gives a member another role or a mute, or undoes the last such change.
    pub(crate) fn change_rights(&mut self, user: &str) {
        if let Some(changed) = self.user_with_other_rights.take() {
            self.is_changing_members = true;
            return self.admit(&changed);
        }
        // After a fork, the change would count as the user's return, and earlier deliveries would not be judged.
        if self.ledger.forks > 0 || !self.members.contains_key(user) {
            return;
        }

        let request = match self.below(3) {
            0 => {
                self.expect_refusal(user, "forbidden");
                json!({"user": user, "role": "reader"})
            }
            1 => {
                self.expect_refusal(user, "muted");
                json!({"user": user, "role": "member", "muted": true})
            }
            _ => json!({"user": user, "role": "moderator"}),
        };
        self.is_changing_members = true;
        self.user_with_other_rights = Some(user.into());
        self.backend.write(None, "member_set", request);
    }

    /// Makes a user an ordinary member.
    pub(crate) fn admit(&mut self, user: &str) {
        self.backend.write(None, "member_set", json!({"user": user, "role": "member", "muted": false}));
    }

    fn expect_refusal(&mut self, user: &str, error: &'static str) {
        self.expected_refusals.entry(user.into()).or_default().insert(error);
    }
}

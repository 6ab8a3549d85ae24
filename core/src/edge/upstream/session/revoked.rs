//! The refusal of waiting writes in the name of a revoked user, on any connection.
//!
//! Invariant: a write that adds a user's data is not admitted if it was in the backlog at that user's revocation. The
//! revocation may be the start of a deletion, whose search would miss the write.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::Session;
use crate::chat::StoredName;
use crate::edge::upstream::Waiter;
use crate::types::{Instant, TenantId};
use crate::wire::chat::Command;
use crate::wire::codec::Reader;
use crate::wire::people::PersonChange;
use crate::wire::rooms::{Action, Guarded, Subject};

#[derive(Debug, Default)]
pub(super) struct RevokedUsers {
    /// When the edge learned of each revocation, by tenant and stored name.
    learned: BTreeMap<(TenantId, Box<str>), Instant>,
    /// The waiters of the writes that were refused in this turn.
    pub(super) refused: Vec<Waiter>,
}

impl RevokedUsers {
    /// Whether an encoded command that has waited since this time must be refused.
    pub(super) fn refuses(&self, command: &[u8], since: Instant) -> bool {
        if self.learned.is_empty() {
            return false;
        }

        let action = Guarded::decode(&mut Reader::new(command)).expect("this edge encoded it").command.action;
        let Subject { tenant, user, .. } = action.subject();
        let learned = self.learned.get(&(tenant, (*StoredName::of(user)).into()));
        adds_user_data(&action) && learned.is_some_and(|at| since <= *at)
    }
}

fn adds_user_data(action: &Action<'_>) -> bool {
    match action {
        Action::Plain(Command::Publish(_)) | Action::Entry(..) => true,
        Action::Person(_, change) => {
            matches!(change, PersonChange::Profile(_) | PersonChange::Block { .. } | PersonChange::Device(..))
        }
        _ => false,
    }
}

impl Session {
    /// Makes the user's waiting writes fail at their turns. `user` is a stored name.
    pub(crate) fn note_revocation(&mut self, tenant: TenantId, user: &str, now: Instant) {
        if !self.backlog.is_empty() {
            self.revoked.learned.insert((tenant, user.into()), now);
        }
    }

    /// Forgets the revocations that precede every waiting write.
    pub(crate) fn forget_old_revocations(&mut self) {
        if !self.revoked.learned.is_empty() {
            let oldest = self.backlog.oldest_arrival();
            self.revoked.learned.retain(|_, at| oldest.is_some_and(|since| since <= *at));
        }
    }

    pub(crate) fn take_revoked_waiters(&mut self) -> Vec<Waiter> {
        core::mem::take(&mut self.revoked.refused)
    }
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use super::*;
    use crate::edge::config::{EdgeLimits, EdgeTimeouts};
    use crate::edge::env::Env;
    use crate::edge::upstream::Waiting;
    use crate::types::ConnectionId;
    use crate::wire::rooms::{Context, RoomCommand};

    #[test]
    fn a_revocation_refuses_only_the_earlier_writes_of_its_user() {
        let mut env = Env::for_tests(EdgeLimits::for_shard(4096, 4));
        env.timeouts = EdgeTimeouts::recommended();
        let mut session = Session::new(&env, env.config.shard, &env.config.replicas);
        let now = env.now.mono;
        let later = now.after(Duration::from_millis(1));

        // The budget is used up.
        session.admitted = usize::MAX;
        let writes = [(1, "bob", now), (1, "ada", now), (2, "ada", now), (1, "ada", later)];
        for (id, (tenant, user, since)) in (1..).zip(writes) {
            let subject = Subject { tenant: TenantId(tenant), room: "", user };
            let action = Action::Person(subject, PersonChange::Profile([Some("name"), None, None]));
            let command = RoomCommand { context: Context::default(), action };
            let waiter = Waiter { connection: ConnectionId(id), id, what: Waiting::Join };
            assert!(session.push(&Guarded { terms: None, guard: None, command }, waiter, since, &env.pool));
        }

        session.note_revocation(TenantId(1), "ada", now);
        session.forget_old_revocations();
        session.admitted = 0;
        session.admit_backlog(later, &env.pool);
        assert_eq!(session.take_revoked_waiters().iter().map(|it| it.id).collect::<Vec<_>>(), [2]);
        assert_eq!(session.admitted, 3);

        session.forget_old_revocations();
        assert!(session.revoked.learned.is_empty());
    }
}

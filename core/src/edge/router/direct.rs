//! The further steps of `direct_open` for a room that has lost a user. Its successor may be on another shard.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::Edge;
use crate::edge::api::{Refusal, ReplyTo, Right, Served};
use crate::edge::methods::shown_users;
use crate::edge::upstream::{Answer, Held};
use crate::errors::ErrorCode;
use crate::wire::chat::Outcome;
use crate::wire::codec::{Put as _, Reader};
use crate::wire::people::direct::{Detour, direct_ids};
use crate::wire::people::names;
use crate::wire::rooms::{Action, Change, Guarded, Variant};

impl Edge {
    #[cold]
    pub(super) fn take_detour(&mut self, to: ReplyTo, outcome: &Outcome, mut encoded: Reader<'_>) -> Served {
        let Guarded { guard, command, .. } = Guarded::decode(&mut encoded).expect("this edge encoded it");
        let Action::Entry(entry, Change::Create { members, .. }) = command.action else {
            unreachable!("`direct_open` has no other command")
        };
        let is_encrypted = guard.is_some_and(|it| it.basis.is_some());
        let login = self.connections.user(to.connection)?;
        let acting = (login.is_admin && !command.context.is_admin).then_some(entry.user);
        let user = login.acting_as(acting)?;

        let mut users = BTreeSet::new();
        users.extend(members.iter().map(|(name, _)| name));
        if Detour::of(outcome) == Some(Detour::HasDeletedUsers) {
            let mut list = Vec::new();
            users.iter().for_each(|name| list.put_short(name.as_bytes()).expect("a name is short"));
            let home = self.env.routing.home(user.tenant)?;
            self.open(home);
            return self.call(home, to, &user, entry.room).check_direct_users(&list, is_encrypted);
        }

        let mut later = direct_ids(&users, is_encrypted).skip_while(|id| id != entry.room).skip(1);
        let successor = later.next().ok_or(ErrorCode::Internal)?;
        if !user.may(&successor, Right::Write) {
            return Err(Refusal::because(
                ErrorCode::Forbidden,
                "the token lacks the right `write` in this room's successor",
            ));
        }

        let shard = self.env.routing.route(user.tenant, &successor)?;
        if !self.open(shard).upstream.support.expected_rules().accounts {
            return Err(ErrorCode::UpgradePending.into());
        }
        let variant = later.next().map(|_| Variant::FollowsSuccessor);
        self.call(shard, to, &user, &successor).submit_direct(&users, is_encrypted, variant)
    }

    /// Asks for a successor if the profiles show that all users are back, and otherwise for the room itself.
    pub(super) fn reopen_direct(
        &mut self,
        to: ReplyTo,
        held: &Held,
        list: &[u8],
        is_encrypted: bool,
        answer: &Answer<'_>,
    ) -> Served {
        if let Some(error) = answer.head.error {
            return Err(error.into());
        }

        let home = self.env.routing.home(held.user.tenant)?;
        let knows_all = self.open(home).upstream.support.expected_rules().accounts && !answer.head.more;
        let are_back = knows_all && shown_users(list, answer).iter().all(|it| !it.is_deleted);
        let variant = are_back.then_some(Variant::WantsSuccessor);
        let mut users = BTreeSet::new();
        users.extend(names(list));

        let shard = self.env.routing.route(held.user.tenant, &held.room)?;
        self.open(shard);
        self.call(shard, to, &held.user, &held.room).submit_direct(&users, is_encrypted, variant)
    }
}

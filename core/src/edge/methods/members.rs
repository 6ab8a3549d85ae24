//! The methods for a room's users: roles, bans and mutes, and the lists of members and of present users.

use alloc::vec::Vec;

use super::Call;
use crate::edge::api::{Consistency, MemberChange, NamePage, Reply, Served};
use crate::edge::upstream::{Answer, Purpose, Question, Step};
use crate::errors::ErrorCode;
use crate::wire::chat::{Key, Query};
use crate::wire::presence::PresenceQuery;
use crate::wire::rooms::{Change, MemberItem, Role, RoomQuery, Subject};

impl Call<'_> {
    pub(crate) fn set_member(&mut self, change: MemberChange<'_>, key: Option<Key>) -> Served {
        let MemberChange { ref user, role, mute_s } = change;
        // An earlier release cannot add a user without also setting their role.
        let role = role
            .or((mute_s.is_none() && !self.upstream.support.rules().adds_without_role)
                .then_some(Role::Member));
        self.submit_change(key, 0, Change::Member { user, role, mute_s }, self.guard())
    }

    pub(crate) fn member_page(&mut self, page: NamePage<'_>, read: &Consistency) -> Served {
        let NamePage { after, limit } = page;
        let query = RoomQuery::Members { tenant: self.user.tenant, room: self.room, after: &after, limit };
        self.ask(self.read_before(Step::Members { limit }, Question::Rooms(query), read))
    }

    pub(super) fn list_members(&mut self, limit: u32, Answer { head, mut items, .. }: Answer<'_>) -> Served {
        let members: Result<Vec<_>, _> = (0..head.count).map(|_| MemberItem::decode(&mut items)).collect();
        let (mut members, now) = (members.map_err(|_| ErrorCode::Internal)?, self.env.now.wall.0);
        let last = members.last().map(|item| item.user);
        // An idle shard has not noticed that a mute has ended.
        members.retain(|item| item.role != Role::None || item.muted_until > now);
        if let Some(after) = last.filter(|_| members.is_empty() && head.more) {
            return self.member_page(NamePage { after: after.into(), limit }, &Consistency::default());
        }
        let members = &members;
        self.reply(&Reply::Members { members, more: head.more, count: head.thread[0], now, at: self.floor() })
    }

    /// The answer goes to the fan-out, whose roster must learn all that the client does.
    pub(crate) fn presence(&mut self, page: Option<NamePage<'_>>, read: &Consistency) -> Served {
        let Subject { tenant, room, .. } = self.subject();
        let question = match page {
            Some(NamePage { ref after, limit }) => {
                Question::Presence(PresenceQuery { tenant, room, after, limit })
            }
            None => Question::Chat(Query::Presence { tenant, room }),
        };
        self.ask(self.read(Purpose::Command(self.to), question, read))
    }
}

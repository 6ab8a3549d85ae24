//! The methods that create, describe, change and delete a room.

use alloc::borrow::Cow;
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::vec::Vec;

use zerocopy::FromBytes as _;

use super::Call;
use crate::chat::{check_path_segment, is_room_name};
use crate::edge::api::{Consistency, NewRoom, NewSettings, Refusal, Reply, Served};
use crate::edge::upstream::{Answer, Question, Step, Waiting};
use crate::errors::ErrorCode;
use crate::wire::chat::{Command as ChatCommand, Key};
use crate::wire::global::CopyInfo;
use crate::wire::people::Personal;
use crate::wire::rooms::{
    Action, Change, Encryption, Finding, Guard, MemberList, Role, RoomInfo, RoomKind, RoomQuery, Settings,
    Subject, Variant,
};

impl Call<'_> {
    pub(crate) fn open_room(&mut self, then: Waiting) -> Served {
        if self.check_new_name().is_ok() && !self.is_name_reserved() {
            self.submit_open(then, None)
        } else {
            self.look_up(Step::Open(then), 0, 0)
        }
    }

    /// Opens a room that must not be created: its name is reserved, or older than the rule for new ones.
    pub(super) fn open_existing(&mut self, then: Waiting, answer: Answer<'_>) -> Served {
        if answer.head.error == Some(ErrorCode::RoomUnknown) {
            self.check_new_name()?;
            let cause = "the name is reserved for a global room, which has not reached this region";
            return Err(Refusal::because(ErrorCode::RoomUnknown, cause));
        }
        self.check_answer(&answer)?;

        // The room may be deleted meanwhile.
        let guard = Guard { epoch: Some(answer.head.epoch), ..Guard::default() };
        self.submit_open(then, self.is_name_reserved().then_some(guard))
    }

    fn check_new_name(&self) -> Served {
        check_path_segment(self.room).map_err(|cause| Refusal::because(ErrorCode::RoomNameInvalid, cause))
    }

    fn submit_open(&mut self, then: Waiting, guard: Option<Guard<'_>>) -> Served {
        let Subject { tenant, room, user } = self.subject();
        Ok(self.submit_for(then, (Action::Plain(ChatCommand::RoomOpen { tenant, room, user }), guard))?)
    }

    pub(crate) fn create_room(&mut self, room: &NewRoom<'_>, key: Option<Key>) -> Served {
        let (user, mut list) = (self.user, Vec::new());
        if !is_room_name(self.room) {
            return Err(ErrorCode::RoomNameInvalid.into());
        }
        self.check_new_name()?;
        if room.regions.is_empty() && self.is_name_reserved() {
            let cause = "the name is reserved for global rooms, so it needs `regions`";
            return Err(Refusal::because(ErrorCode::RoomNameInvalid, cause));
        }

        // No block applies to a backend.
        let variant = (room.skips_blockers && !user.is_admin).then_some(Variant::SkipsBlockers);
        if variant.is_some() && !self.upstream.support.expected_rules().accounts {
            return Err(ErrorCode::UpgradePending.into());
        }

        let others = room.members.iter().filter(|(name, _)| user.is_admin || ***name != *user.name);
        let owner = (!user.is_admin).then_some((&*user.name, Role::Owner));
        let all = owner.into_iter().chain(others.map(|(name, role)| (&**name, *role)));
        let members = MemberList::encode(all, &mut list).map_err(|_| ErrorCode::UserNameInvalid)?;
        let change = Change::Create { kind: room.kind, settings: room.settings.get(), members };
        let regions = (!room.regions.is_empty()).then(|| self.regions_of_new(&room.regions)).transpose()?;
        self.submit_change(
            key,
            0,
            change,
            Guard {
                regions: regions.as_ref(),
                variant,
                basis: room.is_encrypted.then_some(0),
                ..self.guard()
            },
        )
    }

    pub(crate) fn open_direct(&mut self, users: &[Cow<'_, str>], is_encrypted: bool) -> Served {
        let user = self.user;
        self.submit_direct(&user.together_with(users), is_encrypted, Some(Variant::FollowsSuccessor))
    }

    pub(crate) fn submit_direct(
        &mut self,
        users: &BTreeSet<&str>,
        is_encrypted: bool,
        variant: Option<Variant>,
    ) -> Served {
        let variant = variant.filter(|_| self.upstream.support.expected_rules().accounts);
        let mut list = Vec::new();
        let members = MemberList::encode(users.iter().map(|name| (*name, Role::Member)), &mut list);
        let members = members.map_err(|_| ErrorCode::UserNameInvalid)?;
        let change = Change::Create { kind: RoomKind::Direct, settings: Settings::default(), members };

        // A dated key could be refused for this edge's clock, and the client cannot give its own. A repeat is harmless.
        let key = Key::opaque(&format!("direct room {:?}", self.sample::<10>()));
        self.submit_change(
            Some(key),
            0,
            change,
            Guard { variant, basis: is_encrypted.then_some(0), ..self.guard() },
        )
    }

    pub(crate) fn update_room(
        &mut self,
        settings: &NewSettings<'_>,
        kind: Option<RoomKind>,
        key: Option<Key>,
    ) -> Served {
        self.submit_change(key, 0, Change::Update(settings.get()), Guard { kind, ..self.guard() })
    }

    /// Reads the epoch first, which keeps a command that is resent from deleting a later room of the same name.
    pub(crate) fn delete_room(&mut self, key: Option<Key>) -> Served {
        self.look_up(Step::Delete(key), 0, 0)
    }

    pub(super) fn submit_deletion(&mut self, key: Option<Key>, answer: Answer<'_>) -> Served {
        let guard = self.guard_after_read(self.check_answer(&answer).map(|()| Finding::Nothing), key)?;
        self.submit(Action::Delete(self.subject(), answer.head.epoch), self.with_key(guard, key))
    }

    pub(crate) fn room_info(&mut self, read: &Consistency) -> Served {
        let query = RoomQuery::Info { tenant: self.user.tenant, room: self.room };
        self.ask(self.read_before(Step::Info, Question::Rooms(query), read))
    }

    pub(super) fn describe_room(&mut self, Answer { head, mut items, .. }: Answer<'_>) -> Served {
        let info = RoomInfo::decode(&mut items).map_err(|_| ErrorCode::Internal)?;
        let badge = Personal::decode(&mut items).unwrap_or_default().badge(&info.state);
        let copy = CopyInfo::ref_from_bytes(items.rest()).ok().filter(|it| it.roles.is_valid());
        self.reply(&Reply::RoomInfo {
            info,
            copy,
            encryption: Encryption::read_from_bytes(items.rest()).ok(),
            badge,
            head: &head,
            now: self.env.now.wall.0,
            at: self.floor(),
        })
    }
}

//! Members whose ban, mute, demotion or removal a fork loses, and whose role or mute changes again in the new history.

use tigerchat_core::wire::rooms::Role;

use super::{Acknowledged, MODERATOR, ModeratedRoom};
use crate::observe::reconciliation::{LaterChange, RestrictionKind};
use crate::operator::console::Console;

const KINDS: [RestrictionKind; 4] =
    [RestrictionKind::Ban, RestrictionKind::Mute, RestrictionKind::Demotion, RestrictionKind::Removal];
const LATER_CHANGES: [Option<LaterChange>; 5] = [
    None,
    Some(LaterChange::OwnDeparture),
    Some(LaterChange::OwnReturn),
    Some(LaterChange::NewRole),
    Some(LaterChange::NewMute),
];
/// The lost mute has no end, so that it differs from this later one.
const LATER_MUTE_S: u32 = 3_600;
/// The mute from before the fork outlasts the run.
const EARLIER_MUTE_S: u32 = 1_800;

#[derive(Clone, Copy)]
pub(super) enum MemberChange {
    Role(Role),
    Mute { seconds: u32 },
}

#[derive(Clone, Copy, Default)]
pub(super) struct Standing {
    pub(super) role: Role,
    pub(super) has_endless_mute: bool,
}

pub(super) struct RestrictedMember {
    room: ModeratedRoom,
    user: String,
    kind: RestrictionKind,
    pub(super) acknowledged: Option<Acknowledged>,
    pub(super) later: Option<LaterChange>,
}

impl RestrictedMember {
    /// Adds a member for each kind of restriction, as far as the shard takes them.
    pub(super) fn add_all(console: &mut Console<'_, '_>, room: ModeratedRoom, now_ms: u64) -> Vec<Self> {
        let add = |kind: RestrictionKind| {
            let user = format!("{kind:?}{now_ms}").to_lowercase();
            room.change_member(console, MODERATOR, &user, MemberChange::Role(Role::Member))?;
            Some(Self { room, user, kind, acknowledged: None, later: None })
        };
        KINDS.into_iter().filter_map(add).collect()
    }

    fn restriction(&self) -> MemberChange {
        match self.kind {
            RestrictionKind::Ban => MemberChange::Role(Role::Banned),
            RestrictionKind::Mute => MemberChange::Mute { seconds: u32::MAX },
            RestrictionKind::Demotion => MemberChange::Role(Role::Reader),
            RestrictionKind::Removal => MemberChange::Role(Role::None),
            kind => unreachable!("{kind:?} is not one of KINDS"),
        }
    }

    /// Gives the member a shorter mute, or else the same restriction, which is then lifted.
    pub(super) fn restrict_earlier(&self, console: &mut Console<'_, '_>) -> Option<()> {
        let mut commit = |change| self.room.change_member(console, MODERATOR, &self.user, change);
        if self.kind == RestrictionKind::Mute {
            commit(MemberChange::Mute { seconds: EARLIER_MUTE_S })?;
        } else {
            commit(self.restriction())?;
            commit(MemberChange::Role(Role::Member))?;
        }
        Some(())
    }

    pub(super) fn restrict(&mut self, console: &mut Console<'_, '_>) -> Option<()> {
        let shard = self.room.shard(console)?;
        let outcome = self.room.change_member(console, MODERATOR, &self.user, self.restriction())?;
        self.acknowledged = Some(Acknowledged { kind: self.kind, shard, op: outcome.op });
        Some(())
    }

    /// `None` if the members cannot be read.
    pub(super) fn is_restricted(&self, console: &mut Console<'_, '_>) -> Option<bool> {
        let standing = self.room.standing(console, &self.user)?;
        Some(match self.restriction() {
            MemberChange::Role(role) => standing.role == role,
            MemberChange::Mute { .. } => standing.has_endless_mute,
        })
    }

    /// Usually changes the member in the new history, if that history lacks the restriction.
    pub(super) fn resume(&mut self, console: &mut Console<'_, '_>) {
        if self.acknowledged.is_none() || self.is_restricted(console) != Some(false) {
            return;
        }

        let Some(later) = *console.random.pick(&LATER_CHANGES) else { return };
        if later == LaterChange::OwnReturn && !self.change(console, LaterChange::OwnDeparture) {
            return;
        }
        self.change(console, later);
    }

    /// Returns whether the shard has taken the change.
    fn change(&mut self, console: &mut Console<'_, '_>, later: LaterChange) -> bool {
        let user = self.user.as_str();
        let (author, change) = match later {
            LaterChange::OwnDeparture => (user, MemberChange::Role(Role::None)),
            LaterChange::OwnReturn => (user, MemberChange::Role(Role::Member)),
            LaterChange::NewRole => (MODERATOR, MemberChange::Role(Role::Moderator)),
            LaterChange::NewMute => (MODERATOR, MemberChange::Mute { seconds: LATER_MUTE_S }),
        };

        let is_taken = self.room.change_member(console, author, user, change).is_some();
        if is_taken {
            self.later = Some(later);
        }
        is_taken
    }
}

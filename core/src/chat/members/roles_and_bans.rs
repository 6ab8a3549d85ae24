//! Changes of a user's role, bans and mutes. `access/rights.rs` enforces them.

use alloc::vec::Vec;

use super::direct::Turnover;
use crate::chat::access::rights::Actor;
use crate::chat::entries::Stored;
use crate::chat::ids::RoomId;
use crate::chat::rows::global::Rank;
use crate::chat::rows::members::{Guests, Member, ROSTER_STEP};
use crate::chat::tables::records::as_reader;
use crate::chat::tables::{self, HAS_NOT_READ, MemberRow, STAYS_READER};
use crate::chat::{Chat, Refusal, SECOND, Turn};
use crate::errors::ErrorCode;
use crate::store::rows::Source;
use crate::wire::chat::{Outcome, Publish};
use crate::wire::people::REPORTS;
use crate::wire::people::repair::{OPERATOR, is_repeat};
use crate::wire::rooms::{Role, RoomKind, Variant};

/// A request to change a user's role, mute, or both.
#[derive(Clone, Copy)]
pub(crate) struct MemberRequest<'a> {
    pub(crate) user: &'a str,
    pub(crate) role: Option<Role>,
    pub(crate) mute_s: Option<u32>,
    pub(crate) variant: Option<Variant>,
}

/// The time at which a mute of this many seconds ends. Zero lifts a mute, and the maximum is permanent.
fn mute_end(now: u64, seconds: u32) -> u64 {
    match seconds {
        0 => 0,
        u32::MAX => u64::MAX,
        _ => now.saturating_add(u64::from(seconds) * SECOND),
    }
}

/// What a command does to a user's role.
#[derive(Clone, Copy)]
struct RoleChange {
    old: Role,
    new: Role,
    /// The user joins, steps down or leaves, which takes no rank.
    is_own: bool,
    /// The command only asks that the user be there.
    only_adds: bool,
    mutes: bool,
}

impl Chat {
    /// Fetches what [`Self::set_member`] reads of the room's users, if it has any.
    pub(in crate::chat) fn fetch_member_change(&self, source: &mut Source<'_>, id: RoomId, user: &str) {
        self.fetch_member(source, id, user);
        self.fetch_roster(source, id, self.details(id).kind() == RoomKind::Direct || self.trims_read(id));
    }

    /// Changes a user's role or mute.
    pub(in crate::chat) fn set_member(
        &mut self,
        turn: Turn,
        entry: &Publish<'_>,
        id: RoomId,
        MemberRequest { user, role, mute_s, variant }: MemberRequest<'_>,
        feed: &mut Vec<u8>,
    ) -> Result<Outcome, Refusal> {
        let actor = self.reader(id, entry.user, turn.context.is_admin)?;
        turn.check_user(user)?;

        let row = self.standing(&mut Source::fetched(), id, user).map(|member| member.row);
        let old = row.map_or(Role::None, |it| it.role());
        let muted_until = row.map_or(0, |it| it.muted_until.get());
        let was_reader = row.is_some_and(|it| it.has(STAYS_READER));

        // The role with which the user would join.
        let first = if was_reader { Role::Reader } else { Role::Member };
        let mutes = mute_s.is_some();
        let only_adds = turn.rules.adds_without_role && role.is_none() && !mutes;
        let new = role.unwrap_or(if only_adds && old == Role::None { first } else { old });
        let needs_no_rank = (new <= old && new != Role::Banned) || (old, new) == (Role::None, first);
        let is_own = needs_no_rank && user == entry.user && !mutes && !turn.context.is_admin;
        let change = RoleChange { old, new, is_own, only_adds, mutes };
        self.check_role_change(turn, id, actor, change)?;
        self.check_deciding_region(turn, id, change)?;
        self.check_repeated_role(turn, entry, id, change)?;

        let appoints = variant == Some(Variant::AppointsOwner);
        if appoints {
            self.check_succession(id, actor, old)?;
        }

        if new.is_member() && !old.is_member() {
            self.may_add(turn, entry, user)?;
        }

        // Anyone may write in an open room, so a reader must not gain that right by leaving.
        let is_open = self.details(id).kind() == RoomKind::Open;
        let stays_reader = new == Role::None
            && if is_own {
                was_reader || (turn.rules.readers_stay_readers && old == Role::Reader && is_open)
            } else {
                was_reader && role.is_none() && mute_s != Some(0)
            };

        let mute = mute_s.map(|seconds| mute_end(turn.now, seconds));
        let is_kept = |until| {
            (until == 0 && muted_until <= turn.now)
                || (until == muted_until && turn.rules.skips_repeated_changes)
        };
        if (new, stays_reader) == (old, was_reader) && mute.is_none_or(is_kept) {
            return Ok(self.keep_unchanged(turn, id, entry)?);
        }

        let lowers = new == Role::Banned || (old.is_member() && new < old);
        let restricts = lowers || (new == old && mute > Some(muted_until));
        // A full file must not stop a deletion.
        self.check_member_entry(turn, entry, restricts || appoints)?;
        if row.is_none() {
            self.check_new_member(turn, id)?;
        }

        let body = as_reader(entry.body).filter(|_| only_adds && new == Role::Reader);
        let outcome =
            self.append_as(turn, entry, Stored { body: body.as_deref(), ..Stored::default() }, id, feed);
        self.fence_member(id, user, old.is_member(), &outcome);

        // The row is read again, because the append may have changed it.
        let mut member = self.member(&mut Source::fetched(), id, user).unwrap_or_default();
        self.put_role(turn, id, &mut member.row, new);
        member.row.set(STAYS_READER, stays_reader);
        member.row.muted_until.set(mute.unwrap_or(muted_until));
        self.store_member(id, user, &member);
        self.sweep_guests(turn, id, Guests::One(user));

        if self.is_global(id) {
            let sets_role = role.is_some() || (new, stays_reader) != (old, was_reader);
            let rank = if is_own || role.is_none() { Rank::Inherited } else { Rank::Newest };
            self.record_member(id, user, sets_role.then_some(rank), mute);
        }

        self.finish_role_change(id, user, change, feed);
        Ok(outcome)
    }

    fn finish_role_change(&mut self, id: RoomId, user: &str, change: RoleChange, feed: &mut Vec<u8>) {
        let RoleChange { old, new, is_own, .. } = change;
        let joins = new.is_member() && !old.is_member();
        if new.is_member() != old.is_member() {
            self.count_turnover(id, if joins { Turnover::Returned } else { Turnover::Left });
        }

        self.trim_read(id, joins);
        self.announce_member(id, user, feed);
        if joins {
            self.change_personal(id, user, feed, &|it| it.hidden_below *= u64::from(!is_own));
        }
    }

    pub(in crate::chat) fn is_last_owner(
        &self,
        source: &mut Source<'_>,
        id: RoomId,
        member: Option<&Member>,
    ) -> bool {
        member.is_some_and(|it| it.row.role() == Role::Owner) && self.census(source, id).owners == 1
    }

    /// Only the home of a global room can tell that an owner is not the last. A server token may remove the last owner.
    fn check_deciding_region(&self, turn: Turn, id: RoomId, change: RoleChange) -> Result<(), ErrorCode> {
        if change.only_adds && change.old.is_member() {
            Ok(())
        } else if change.old.max(change.new) == Role::Owner && !turn.context.is_admin {
            self.require_home(id)
        } else {
            self.require_moderating_region(id)
        }
    }

    /// Checks that a member's entry fits. An entry that takes rights away may use the reserve.
    fn check_member_entry(&self, turn: Turn, entry: &Publish<'_>, restricts: bool) -> Result<(), ErrorCode> {
        if restricts && turn.rules.restrictions_use_reserve {
            self.check_restriction(turn, entry)
        } else {
            self.check_entry(turn, entry)
        }
    }

    /// Ends the membership of a user who is being deleted, and their inbox settings. A ban or a mute stays.
    #[cold]
    pub(in crate::chat) fn remove_deleted(
        &mut self,
        turn: Turn,
        entry: &Publish<'_>,
        id: RoomId,
        feed: &mut Vec<u8>,
    ) -> Result<Outcome, Refusal> {
        let source = &mut Source::fetched();
        let user = entry.user;
        if self.require_moderating_region(id).is_err()
            || self.standing(source, id, user).is_none_or(|member| !member.row.role().is_member())
        {
            let outcome = self.keep_unchanged(turn, id, entry)?;
            if turn.rules.accounts {
                self.clear_personal(id, user, feed);
            }
            return Ok(outcome);
        }
        self.check_restriction(turn, entry)?;

        let outcome = self.append(turn, entry, id, feed);
        self.fence_member(id, user, true, &outcome);

        let mut member = self.member(source, id, user).unwrap_or_default();
        self.put_role(turn, id, &mut member.row, Role::None);
        self.store_member(id, user, &member);
        self.trim_read(id, false);
        self.announce_member(id, user, feed);
        self.count_turnover(id, Turnover::Deleted);
        self.clear_personal(id, user, feed);
        Ok(outcome)
    }

    fn clear_personal(&mut self, id: RoomId, user: &str, feed: &mut Vec<u8>) {
        self.change_personal(id, user, feed, &|it| *it = it.after_deletion());
    }

    /// Checks that the actor is still the last owner, and that the successor is still a full member.
    fn check_succession(&self, id: RoomId, actor: Actor, successor: Role) -> Result<(), ErrorCode> {
        let is_due = || self.is_last_owner(&mut Source::fetched(), id, actor.member.as_ref());
        if successor >= Role::Member && is_due() { Ok(()) } else { Err(ErrorCode::ExpectationFailed) }
    }

    /// Refuses the repeat of a lost role that would now give a right, because the user was removed, banned or
    /// demoted further after the operator's plan. Only the full member who succeeds an owner is meant to gain one.
    fn check_repeated_role(
        &self,
        turn: Turn,
        entry: &Publish<'_>,
        id: RoomId,
        RoleChange { old, new, .. }: RoleChange,
    ) -> Result<(), ErrorCode> {
        let is_repeated = turn.rules.repairs && entry.user == OPERATOR && is_repeat(entry.key);
        let silences = (old, new) == (Role::None, Role::Reader) && self.details(id).kind() == RoomKind::Open;
        let succeeds = new == Role::Owner && old >= Role::Member;
        let raises = new.is_member() && new > old && !succeeds && !silences;
        if is_repeated && raises { Err(ErrorCode::ExpectationFailed) } else { Ok(()) }
    }

    /// Owners change anyone, and moderators those below them. Anyone may step down, and join an open room.
    fn check_role_change(
        &self,
        turn: Turn,
        id: RoomId,
        actor: Actor,
        change: RoleChange,
    ) -> Result<(), ErrorCode> {
        let RoleChange { old, new, is_own, only_adds, mutes } = change;
        let is_direct = self.details(id).kind() == RoomKind::Direct;
        if turn.context.is_admin {
            let alters = new != old || (mutes && old == Role::None);
            let is_fixed = (is_direct && alters && turn.rules.fixed_direct_members && self.has_own_users(id))
                || tables::room_name(&self.forest, id) == REPORTS;
            return if is_fixed { Err(ErrorCode::Forbidden) } else { Ok(()) };
        }

        let outranks = actor.role == Role::Owner
            || (actor.role == Role::Moderator && (old.max(new) < Role::Moderator || only_adds));
        let leaves_group = || turn.rules.accounts && is_own && new == Role::None && self.is_group(id);
        if !(outranks || is_own) || (is_direct && !leaves_group()) {
            return Err(ErrorCode::Forbidden);
        }

        if !is_own && turn.rules.mute_suspends_role {
            actor.require_voice(turn)?;
        }

        let loses_owner = old == Role::Owner && new != Role::Owner;
        if loses_owner && self.census(&mut Source::fetched(), id).owners < 2 {
            return Err(ErrorCode::LastOwner);
        }
        Ok(())
    }

    /// Whether a direct room has exactly the users of its id. Release 2 let a server token change them, which that
    /// token may then undo.
    fn has_own_users(&self, id: RoomId) -> bool {
        // No id has that many users, and the roster of such a room is not fetched.
        if self.rules().refuses_missed_rows
            && self.disk_census(&mut Source::fetched(), id).roles >= ROSTER_STEP as u64
        {
            return false;
        }

        let rows = self.roster(&mut Source::fetched(), id, "", ROSTER_STEP, &|_, role| role != Role::None);
        rows.iter().all(|(_, row)| row.role() == Role::Member) && self.is_room_of(id, &rows)
    }

    /// Sets a role. A new member has nothing unread.
    pub(in crate::chat) fn put_role(&self, turn: Turn, id: RoomId, row: &mut MemberRow, role: Role) {
        let head = self.room_row(id).head;
        let ordinal = self.ordinal(id);

        let joins = role.is_member() && !row.role().is_member();
        let has_not_read =
            role.is_member() && if joins { turn.rules.joining_is_not_reading } else { row.has(HAS_NOT_READ) };
        if joins {
            row.joined = turn.time.into();
            row.read = head.into();
            row.seen = ordinal.into();
        }

        row.role = role as u8;
        row.set(HAS_NOT_READ, has_not_read);
    }
}

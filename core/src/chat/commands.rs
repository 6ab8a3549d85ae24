//! The dispatch of each command to its rule.

use alloc::vec::Vec;

use super::ids::{RoomId, Seq};
use super::keys::entryless;
use super::members::roles_and_bans::MemberRequest;
use super::messages::ReadAt;
use super::messages::reactions::ReactionRequest;
use super::rooms::create::NewRoom;
use super::rows::MISSED_ROW;
use super::state::Phase;
use super::{Chat, Done, Turn, name_excess};
use crate::errors::ErrorCode;
use crate::store::rows::Source;
use crate::wire::chat::{CONTENT_TYPE_MAX, Command, JSON, Outcome, Publish, ROOM_NAME_MAX};
use crate::wire::people::Withdrawal;
use crate::wire::rooms::{Action, Change, Finding, Guard, Role, Subject, Variant};

impl Chat {
    /// Executes a command, or refuses it without any effect if it reads a row that was not fetched.
    pub(super) fn execute(
        &mut self,
        turn: Turn,
        action: &Action<'_>,
        guard: Option<&Guard<'_>>,
        feed: &mut Vec<u8>,
    ) -> Outcome {
        self.begin_attempt(feed);
        let outcome = self.attempt_command(turn, action, guard, feed);
        if self.has_missed() {
            self.undo_attempt(feed);
            return turn.refused(MISSED_ROW);
        }

        match action {
            Action::Entry(entry, Change::Update(settings)) if settings.is_immutable => {
                self.confirm_immutable(entry, outcome)
            }
            _ => outcome,
        }
    }

    /// The refusals that even the retry of a committed command gets.
    #[inline]
    fn refusal_before_key(
        &self,
        turn: Turn,
        action: &Action<'_>,
        guard: Option<&Guard<'_>>,
    ) -> Option<Outcome> {
        if self.fence.phase != Phase::None && self.is_fenced_off(action) {
            return Some(turn.refused(ErrorCode::WrongShard));
        }

        let leaves_quotes = turn.rules.accounts
            && self.would_leave_quotes(&mut Source::fetched(), turn.context.is_admin, action, guard);
        // A backend's retry may reach an upgraded edge, but an operator's program would retry in vain.
        let error = if turn.context.is_admin { ErrorCode::UpgradePending } else { ErrorCode::Unsupported };
        leaves_quotes.then(|| Outcome { seq: Withdrawal::REQUIRED, ..turn.refused(error) })
    }

    fn attempt_command(
        &mut self,
        mut turn: Turn,
        action: &Action<'_>,
        guard: Option<&Guard<'_>>,
        feed: &mut Vec<u8>,
    ) -> Outcome {
        if let Some(refused) = self.refusal_before_key(turn, action, guard) {
            return refused;
        }
        if let Some(done) = guard.and_then(|guard| self.check_guard(turn, action, guard)) {
            return done.unwrap_or_else(|refused| refused);
        }

        let mentions = guard.and_then(|guard| guard.mentions);
        if let Some(Err(error)) = mentions.map(|list| self.check_mentions(turn, action, list)) {
            return turn.refused(error);
        }

        self.note_terms(&turn, action);
        turn.excess = self.byte_excess(&turn, action);

        let is_short = turn.excess.is_some() || self.forest.is_full();
        let reserve_use = if is_short { self.open_reserve(&mut turn, action) } else { None };
        let finding = || guard.map_or(Finding::Nothing, |guard| guard.finding);
        let key = || guard?.key.map(|key| entryless(action, key));
        let start = feed.len();
        let done = match *action {
            Action::Plain(Command::RoomOpen { .. }) => self.open(turn, action.subject(), feed),
            Action::Plain(Command::Publish(ref publish)) => self.publish(turn, publish, guard, feed),
            Action::Plain(Command::Erase(ref erase)) => self.erase(turn, erase, Role::None, finding(), feed),
            Action::Plain(Command::Retain(ref retain)) => self.set_retention(turn, retain),
            Action::Plain(Command::Enter { .. }) => self.enter_room(turn, action.subject(), guard, feed),
            Action::Plain(Command::Leave { .. }) => self.leave_room(turn, action.subject(), feed),
            Action::Moderate(ref erase) => self.erase(turn, erase, Role::Moderator, finding(), feed),
            _ if !self.is_extended() => Err(turn.refused(ErrorCode::UpgradePending)),
            _ if action.needs_strict() && !turn.rules.guards => Err(turn.refused(ErrorCode::UpgradePending)),
            Action::Entry(ref entry, ref change) => self.change(turn, entry, change, guard, feed),
            Action::Global(subject, change) => self.change_copy(turn, subject, change, feed),
            Action::Attachment(subject, change) => self.change_attachments(turn, subject, change),
            Action::Delete(subject, epoch) => self
                .delete(turn, subject, epoch, feed)
                .inspect(|it| self.remember_final(turn, key(), it.epoch)),
            Action::Read(subject, marker) => self.mark_read(turn, subject, marker, feed),
            Action::Revoke(subject, keep_s) => self
                .revoke(turn, subject, keep_s, feed)
                .inspect(|it| self.remember_final(turn, key(), it.time)),
            Action::Grow(sizes) => self.grow(turn, sizes),
            Action::Split(tenant, step) => self.take_split_step(turn, tenant, step),
            Action::TrackChanges => self.track_changes(turn),
            Action::Person(subject, ref change) => self
                .change_person(turn, subject, change, guard.and_then(|it| it.variant), feed)
                .inspect(|it| self.remember_final(turn, key(), it.time)),
        };

        if let Ok(Outcome { duplicate: false, .. }) = done {
            let is_edit = matches!(action, Action::Entry(_, Change::Edit { .. } | Change::RemoveFile(_)));
            if is_edit || mentions.is_some() || guard.is_some_and(|it| it.mentions_room) {
                self.apply_mentions(turn, action, guard, start, feed);
            }
            reserve_use.inspect(|reserve_use| self.charge_reserve(action, *reserve_use));
            self.advance_retention(turn.now);
            if turn.terms.is_some() && !self.stored.are_counted() && !self.has_missed() {
                self.start_counting();
            }
        }

        done.unwrap_or_else(|refused| match refused.error {
            Some(ErrorCode::QuotaExceeded) if turn.rules.fair_shares => {
                self.name_share(turn, action, refused)
            }
            Some(ErrorCode::NotHome) => self.name_home(action.subject(), refused),
            _ => refused,
        })
    }

    /// Executes a change that has an entry in its room. As for a publish, a retry gets the first result.
    fn change(
        &mut self,
        turn: Turn,
        entry: &Publish<'_>,
        change: &Change<'_>,
        guard: Option<&Guard<'_>>,
        feed: &mut Vec<u8>,
    ) -> Done {
        turn.check_names(entry.room, entry.user)?;
        let kind = change.kind();
        let has_parent = matches!(change, Change::Edit { .. } | Change::React { .. } | Change::RemoveFile(_));
        if entry.kind != kind || (entry.parent > 0) != has_parent || entry.content_type != JSON {
            return Err(turn.refused(ErrorCode::Malformed));
        }
        if entry.body.len() + name_excess(entry.user, JSON) > self.limits.body_max as usize {
            return Err(turn.refused(ErrorCode::BodyTooLarge));
        }

        let id = self.rooms.find(&self.forest, entry.tenant, entry.room);
        if let Some(first) = self.first_result(turn, id, entry) {
            return first;
        }

        match *change {
            Change::Create { kind, settings, members }
                if guard.is_some_and(|it| it.variant == Some(Variant::SkipsBlockers)) =>
            {
                let mut buffer = Vec::new();
                let members = self.without_blockers(turn, entry, members, &mut buffer);
                self.apply_change(turn, entry, id, &Change::Create { kind, settings, members }, guard, feed)
            }
            _ => self.apply_change(turn, entry, id, change, guard, feed),
        }
    }

    /// Executes a change whose entry is well-formed and no retry.
    fn apply_change(
        &mut self,
        turn: Turn,
        entry: &Publish<'_>,
        id: Option<RoomId>,
        change: &Change<'_>,
        guard: Option<&Guard<'_>>,
        feed: &mut Vec<u8>,
    ) -> Done {
        let variant = guard.and_then(|it| it.variant);
        let regions = guard.and_then(|it| it.regions);
        let basis = guard.and_then(|it| it.basis);
        let roles =
            self.check_regions(id, entry, change, regions).map_err(|refusal| refusal.outcome(turn))?;
        let done = match (*change, id) {
            (Change::Create { kind, settings, members }, _) => {
                let room = NewRoom {
                    kind,
                    settings: &settings,
                    members,
                    regions: roles,
                    is_encrypted: basis.is_some(),
                    variant,
                };
                self.create(turn, entry, id, &room, feed)
            }
            (Change::Report, _) => self.add_report(turn, entry, id, None, feed),
            (Change::QuotingReport(quote), _) => self.add_report(turn, entry, id, Some(&quote), feed),
            (_, None) => Err(self.absent_room(turn, entry.tenant, entry.room).into()),
            (Change::Update(settings), Some(id)) => match regions {
                Some(regions) => self.update_regions(turn, entry, id, regions, feed),
                None => self.update(turn, entry, id, &settings, feed),
            },
            (Change::Member { user, role, mute_s }, Some(id)) => {
                self.set_member(turn, entry, id, MemberRequest { user, role, mute_s, variant }, feed)
            }
            (Change::Depart, Some(id)) => self.remove_deleted(turn, entry, id, feed),
            (Change::Edit { epoch, head }, Some(id)) => {
                self.edit(turn, entry, id, ReadAt { epoch, head: Seq(head) }, basis, feed)
            }
            (Change::RemoveFile(removal), Some(id)) => {
                self.remove_file(turn, entry, id, removal, guard, feed)
            }
            (Change::Handshake { is_fence }, Some(id)) => {
                self.add_handshake(turn, entry, id, basis, is_fence, feed)
            }
            (Change::React { epoch, head, emoji, is_on }, Some(id)) => {
                let read_at = ReadAt { epoch, head: Seq(head) };
                self.react(turn, entry, id, ReactionRequest { read_at, emoji, is_on }, feed)
            }
        };

        if done.is_ok_and(|it| !it.duplicate) && (roles.is_some() || id.is_some_and(|id| self.is_global(id)))
        {
            self.record_facts(entry, change);
        }

        done.map_err(|refusal| refusal.outcome(turn))
    }

    /// Checks sizes only. An invalid name of legal size gets its own error when the command is executed.
    pub(super) fn is_within_limits(&self, action: &Action<'_>) -> bool {
        let Subject { room, .. } = action.subject();
        let content = match action.carrier() {
            Command::Publish(publish) => {
                publish.content_type.len() <= CONTENT_TYPE_MAX
                    && publish.body.len() <= self.limits.body_max as usize
            }
            _ => true,
        };

        content && room.len() <= ROOM_NAME_MAX
    }
}

//! The lost changes that the operator repeats, by the table of `docs/operating/lost-changes.md`.
//!
//! Invariant: each repeated change is a write of its round, with a cause in a lost state. When the operator has finished,
//! each restriction in a file that it has read is in force, or has been decided again.

use serde_json::Value;

use super::Loss;
use crate::attachments::removed_by;
use crate::call::{Call, Login, Token};
use crate::generator::LONG_NAME;
use crate::json::Members as _;
use crate::state::{ERASURE, Entry, MEMBER, MESSAGE, Role, Room, SECOND, State};
use crate::{Verdict, require};

/// Stands for the operator in place of a client's index.
pub(crate) const OPERATOR: usize = usize::MAX;
/// A mute that lasts this much longer outlives any run.
const LONG_MUTE: u64 = 300 * SECOND;

/// A command of the operator, as the call of a backend that would have its effect. `room_delete` with `through` removes
/// only the entries up to that sequence, and `revoke` has its time in `before`, except at release 3.
#[derive(Clone, Debug)]
pub struct Repeat {
    pub author: String,
    pub method: &'static str,
    pub members: Value,
}

impl Repeat {
    pub(crate) fn into_call(mut self, losses: &[Loss]) -> Call {
        // A revocation has a digest in place of a long name.
        if self.members.text("user").starts_with(char::is_control) {
            let mut lost = losses.iter().flat_map(|loss| &loss.states).flat_map(|state| &state.revoked);
            let found = match self.members.get("before") {
                Some(time) => lost.find(|(_, before)| *time == **before),
                None => lost.find(|(user, _)| user.len() == LONG_NAME),
            };
            if let Some((user, _)) = found {
                self.members["user"] = user.as_str().into();
            }
        }

        let token = Token { subject: self.author, is_server: true, ..Token::default() };
        let login = Login { token, acting: None };
        Call { client: OPERATOR, login, method: self.method, members: self.members, ..Call::default() }
    }
}

fn same_room<'a>(state: &'a State, name: &str, epoch: u64) -> Option<&'a Room> {
    state.rooms.get(name).map(|room| &**room).filter(|room| room.epoch == epoch)
}

/// The entries after the sequence `kept` that set a field of a member.
fn decisions<'a>(
    room: &'a Room,
    kept: u64,
    user: &'a str,
    field: &'a str,
) -> impl Iterator<Item = &'a Entry> {
    let later = room.entries.iter().skip(kept as usize).map(|entry| &**entry);
    later.filter(move |it| it.kind == MEMBER && it.body["user"] == user && it.body.get(field).is_some())
}

fn is_by_another_client(entry: &Entry) -> bool {
    entry.body["user"] != *entry.author && entry.author != "operator"
}

/// Checks that a repeated change has a cause, and reaches only what existed at the fork.
pub(crate) fn check_cause(losses: &[Loss], now: &State, call: &Call, result: &Value) -> Verdict {
    let has_cause = losses.iter().any(|loss| loss.explains(now, call, result.number("epoch")));
    require!(has_cause, "the operator has repeated what was not lost, or was decided since: {call}");
    Ok(())
}

impl Loss {
    /// Whether a command of the operator is about this scene.
    pub(crate) fn knows_subject(&self, call: &Call) -> bool {
        // Both histories may have executed a room's creation that was in flight, at the same op.
        self.states.iter().any(|state| state.rooms.contains_key(call.room()))
            || (call.method == "revoke" && self.last().revoked.contains_key(call.text("user")))
    }

    fn explains(&self, now: &State, call: &Call, epoch: u64) -> bool {
        let name = call.room();
        let user = call.text("user");
        if self.is_uncertain(name) {
            return true;
        }
        if call.method == "revoke" {
            return self.explains_revocation(user, call.number("before"));
        }

        let mut lost = self.states.iter().filter_map(|state| same_room(state, name, epoch));
        let Some(kept) = same_room(self.kept(), name, epoch) else {
            // Both histories have created a room of this name at the same op, so a restriction is repeated in the new one.
            return call.method.starts_with("member_") && lost.next().is_some();
        };

        let is_deleted = same_room(self.last(), name, epoch).is_none();
        match call.method {
            "room_delete" => is_deleted && call.members.number("through") <= kept.head(),
            "erase" => {
                let seq = call.members.number("seq");
                seq <= kept.head()
                    && !self.was_erased_again(call, kept)
                    && (is_deleted || lost.any(|room| room.erased.contains(&seq)))
            }
            "attachment_remove" => lost
                .any(|room| removed_by(call).all(|id| room.uploads.get(id).is_some_and(|it| it.is_removed))),
            "room_update" => lost.any(|room| room.settings != kept.settings),
            _ if call.gives("muted") => {
                !self.was_decided_again(now, call, kept, "muted")
                    && lost.map(|room| room.standing(user)).any(|it| it.muted_until > 0 || it.stays_reader)
            }
            _ => {
                !self.was_decided_again(now, call, kept, "role")
                    && lost.any(|room| room.standing(user).role.name() == call.text("role"))
            }
        }
    }

    /// A replaced attempt has an earlier time than its retry, so it revokes no token that the retry has left valid.
    fn explains_revocation(&self, user: &str, before: Option<u64>) -> bool {
        let was_retried = self.retried_revocations.contains(user);
        let mut times = self.states.iter().filter_map(|it| it.revoked.get(user));
        times.any(|time| before.is_none_or(|it| it == *time || (was_retried && it < *time)))
    }

    /// Whether the operator's plan could see that a client had erased the entry.
    fn was_erased_again(&self, call: &Call, kept: &Room) -> bool {
        let seq = call.members.number("seq").to_string();
        let room = self.witness.as_ref().and_then(|it| same_room(&it.before_plan, call.room(), kept.epoch));
        let mut entries = room.into_iter().flat_map(|room| room.entries.iter());
        entries.any(|it| it.kind == ERASURE && it.author != call.user() && it.body["erased"] == seq)
    }

    /// Whether each of the operator's plans could see that somebody else had set the field since the fork.
    fn was_decided_again(&self, now: &State, call: &Call, kept: &Room, field: &str) -> bool {
        let expired = same_room(now, call.room(), kept.epoch).map_or(0, |room| room.removed.1);
        let room = self.witness.as_ref().and_then(|it| same_room(&it.before_plan, call.room(), kept.epoch));
        room.filter(|room| room.removed.1 == 0).is_some_and(|room| {
            decisions(room, kept.head().max(expired), call.text("user"), field)
                .any(|entry| is_by_another_client(entry) && !room.erased.contains(&entry.seq))
        })
    }

    /// Checks that all that the operator had to repeat holds in the tenant's state `now`.
    pub(crate) fn check_repeated(&self, now: &State) -> Verdict {
        let Some(lost) = self.witnessed() else { return Ok(()) };
        for (user, before) in &lost.revoked {
            require!(now.is_revoked(user, before - 1), "the lost revocation of {user:?} was not repeated");
        }

        for (name, kept) in self.kept().rooms.iter().filter(|(name, _)| !self.is_uncertain(name)) {
            let Some(now) = same_room(now, name, kept.epoch) else { continue };
            let verdict = match same_room(lost, name, kept.epoch) {
                // The file may no longer have the lost entries.
                Some(room) if room.removed.1 > kept.head() => Ok(()),
                Some(room) => check_room(kept, room, now, lost.time),
                None if self.witness.as_ref().is_some_and(|it| it.lacks_deletions) => Ok(()),
                None => check_deletion(kept, now),
            };
            verdict.map_err(|it| it.within(format_args!("in {name}, after {:?}", self.fork)))?;
        }
        Ok(())
    }
}

/// Whether an entry's text is gone, or may no longer be erased.
fn is_settled(room: &Room, seq: u64) -> bool {
    room.erased.contains(&seq) || seq <= room.removed.1 || room.settings.is_immutable
}

fn check_deletion(kept: &Room, now: &Room) -> Verdict {
    require!(now.head() > kept.head(), "the lost deletion was not repeated");
    for entry in kept.entries.iter().filter(|entry| entry.kind == MESSAGE) {
        require!(is_settled(now, entry.seq), "entry {} has outlived the lost deletion", entry.seq);
    }
    Ok(())
}

fn check_room(kept: &Room, lost: &Room, now: &Room, time: u64) -> Verdict {
    for seq in lost.erased.range(..=kept.head()) {
        // An edit or a reaction is erased with its message, which retention may have removed since.
        let is_orphan = kept.entry(*seq).is_some_and(|entry| (1..=now.removed.1).contains(&entry.parent));
        require!(is_settled(now, *seq) || is_orphan, "the lost erasure of entry {seq} was not repeated");
    }
    require!(now.settings.is_immutable || !lost.settings.is_immutable, "`immutable` was not repeated");

    for (user, wanted) in &lost.users {
        let is_named = decisions(lost, kept.head(), user, "role").any(|it| !lost.erased.contains(&it.seq));
        let before = kept.standing(user);
        let standing = now.standing(user);
        let is_set_since = |field| decisions(now, kept.head(), user, field).any(is_by_another_client);

        // A backend may lift its own restriction.
        let was_in_force = before.role == wanted.role
            || decisions(now, kept.head(), user, "role").any(|it| it.body["role"] == wanted.role.name());
        let has_role = match wanted.role {
            _ if was_in_force => true,
            Role::Banned => standing.role == Role::Banned,
            // The file's log may no longer have the command of an erased entry.
            _ if !is_named => true,
            // A reader's removal from an open room would give them the right to write.
            Role::None if standing.role == Role::Reader && now.kind == "open" => true,
            // A room keeps its last owner.
            role if role >= before.role || !before.role.is_member() || before.role == Role::Owner => true,
            role => standing.role <= role || standing.joined != before.joined,
        };
        require!(has_role || is_set_since("role"), "{user} has not become {:?} again", wanted.role);

        let is_muted = |until: u64| until > time + LONG_MUTE;
        let has_mute = !is_muted(wanted.muted_until) || is_muted(standing.muted_until);
        let has_new_mute = decisions(now, kept.head(), user, "muted").next().is_some();
        require!(has_mute || has_new_mute, "the lost mute of {user} was not repeated");

        let has_new_role = is_set_since("role")
            || decisions(now, kept.head(), user, "role").any(|it| it.body["role"] != Role::None.name());
        let is_silenced = standing.stays_reader
            || matches!(standing.role, Role::Banned | Role::Reader)
            || is_muted(standing.muted_until);
        if wanted.stays_reader && is_named && !has_new_role && !has_new_mute {
            require!(is_silenced, "{user} can write again after leaving as a reader");
        }
    }
    Ok(())
}

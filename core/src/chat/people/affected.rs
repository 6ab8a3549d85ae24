//! The rooms that lose a setting or their last owner with a deleted user.

use alloc::string::String;

use super::deletion::RESULT_KEPT;
use crate::chat::answer::Page;
use crate::chat::ids::{Person, RoomId};
use crate::chat::rows::people::person_key;
use crate::chat::rows::{Claim, Tag};
use crate::chat::{Chat, is_room_id};
use crate::errors::ErrorCode;
use crate::store::rows::{Bytes, Life, Source, concat};
use crate::wire::people::RoomEffects;
use crate::wire::rooms::{Role, RoomKind};

/// The most rooms in an answer.
const PAGE_MAX: u64 = 100;
/// The users, by name, among whom a new owner is chosen.
const CANDIDATES_MAX: usize = 1_000;

/// The complement of the deletion's id keeps these rows apart from those of its immutable rooms.
fn affected_key(person: Person<'_>, deletion: u64, room: &str) -> Bytes {
    person_key(Tag::Kept, person, &concat(&[&(!deletion).to_le_bytes(), room.as_bytes()]))
}

impl Chat {
    /// Whether a room is open, or has a member who stays.
    pub(super) fn is_shared(
        &self,
        source: &mut Source<'_>,
        id: RoomId,
        stays: &dyn Fn(&str) -> bool,
    ) -> bool {
        self.details(id).kind() == RoomKind::Open
            || !self.roster(source, id, "", 1, &|user, role| role.is_member() && stays(user)).is_empty()
    }

    /// The first moderator who is not muted, or else the first such member.
    pub(super) fn next_owner(&self, source: &mut Source<'_>, id: RoomId) -> Option<String> {
        let members = self.roster(source, id, "", CANDIDATES_MAX, &|_, _| true);
        let first = |role| members.iter().find(|(_, row)| row.role() == role && row.shown_mute() == 0);
        first(Role::Moderator).or_else(|| first(Role::Member)).map(|(user, _)| user.clone())
    }

    pub(super) fn effects_on(
        &self,
        source: &mut Source<'_>,
        person: Person<'_>,
        deletion: u64,
        room: &str,
    ) -> RoomEffects {
        let row = is_room_id(room).then(|| self.row_or_empty(source, &affected_key(person, deletion, room)));
        RoomEffects(row.and_then(|row| row.first().copied()).unwrap_or(0))
    }

    pub(super) fn note_affected(
        &mut self,
        person: Person<'_>,
        deletion: u64,
        room: &str,
        effects: RoomEffects,
    ) -> Result<(), ErrorCode> {
        let source = &mut Source::fetched();
        if !is_room_id(room) {
            return Err(ErrorCode::RoomNameInvalid);
        }
        if self.deletion(source, person).is_none_or(|it| it.id != deletion || it.is_done()) {
            return Err(ErrorCode::ExpectationFailed);
        }
        self.check_row_space(Claim::Reserve)?;

        let effects = self.effects_on(source, person, deletion, room).followed_by(effects);
        let life = Life { until_s: self.second_after(2 * RESULT_KEPT), ..Life::default() };
        self.forest.rows.put(&affected_key(person, deletion, room), life, &[effects.0]);
        Ok(())
    }
}

/// Leaves half of the answer to the list that follows.
pub(super) fn list(
    chat: &Chat,
    source: &mut Source<'_>,
    person: Person<'_>,
    deletion: u64,
    after: &str,
    page: &mut Page<'_>,
) {
    let reserved = page.answer.remaining() / 2;
    let mut count = 0;
    let mut more = false;

    let from = concat(&[after.as_bytes(), &[0]]);
    source.scan(&chat.forest, &affected_key(person, deletion, ""), &from, &mut |room, effects| {
        let name = concat(&[&[room.len() as u8], room]);
        more = count == PAGE_MAX || page.answer.remaining() < reserved || !page.put([&name, effects]);
        count += u64::from(!more);
        !more
    });
    page.set_numbers([count, more.into()]);
}

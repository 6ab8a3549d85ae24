//! Each user's daily part of the reserve, from which access and content are taken away once a share or the file is full.
//!
//! Those commands add entries too, and anyone can ban invented names from their own room without end.

use crate::chat::rows::Tag;
use crate::chat::rows::packed::{Packed as _, packed};
use crate::chat::{Chat, SECOND, StoredName, Turn};
use crate::errors::ErrorCode;
use crate::store::rows::{Bytes, Life, Source, concat};
use crate::wire::chat::Command;
use crate::wire::people::PersonChange;
use crate::wire::rooms::{Action, Change, Role, RoomKind, Subject};
use crate::wire::shares::Excess;

const DAY: u64 = 86_400 * SECOND;
/// A user may add one entry a day for this many bytes of the file, which is at most a 32nd of the reserve.
const FILE_BYTES_PER_ENTRY: u64 = 8 << 20;
const ENTRIES_MIN: u64 = 100;
/// The most that the row of a count takes.
const ROW_BYTES: u64 = 128;

packed! {
    /// A user's use of the reserve.
    pub(crate) struct ReserveUse {
        entries: u64,
        /// The second of the rows' clock at which the user's day ends.
        until_s: u64,
    }
}

fn key_of(Subject { tenant, user, .. }: Subject<'_>) -> Bytes {
    concat(&[&[Tag::Reserve as u8], &tenant.0.to_be_bytes(), StoredName::of(user).as_bytes()])
}

fn is_erasure(action: &Action<'_>) -> bool {
    matches!(action, Action::Plain(Command::Erase(_)) | Action::Moderate(_))
}

impl Turn {
    pub(in crate::chat) fn check_reserve(&self) -> Result<(), ErrorCode> {
        if self.excess == Some(Excess::UserReserve) { Err(ErrorCode::QuotaExceeded) } else { Ok(()) }
    }
}

impl Chat {
    /// The count of an action's user, if that kind of action can use the reserve.
    pub(in crate::chat) fn reserve_use(
        &self,
        source: &mut Source<'_>,
        action: &Action<'_>,
    ) -> Option<ReserveUse> {
        let is_change = matches!(
            action,
            Action::Entry(_, Change::Member { .. } | Change::Update(_) | Change::React { is_on: false, .. })
                | Action::Person(_, PersonChange::Block { .. })
        );

        (self.has_rows() && (is_change || is_erasure(action))).then(|| {
            let row = self.row(source, &key_of(action.subject()));
            let unused = ReserveUse { entries: 0, until_s: self.second_after(DAY) };
            row.map_or(unused, |row| ReserveUse::unpack(&row))
        })
    }

    /// Lets an action pass a share that is used up if it takes something away. Returns the count to raise if it succeeds.
    #[cold]
    pub(in crate::chat) fn open_reserve(&self, turn: &mut Turn, action: &Action<'_>) -> Option<ReserveUse> {
        turn.excess = turn.excess.filter(|_| !self.takes_away(action));
        // Without terms, an erasure may be an operator's.
        if turn.context.is_admin || (turn.terms.is_none() && is_erasure(action)) {
            return None;
        }

        let reserve_use = self.reserve_use(&mut Source::fetched(), action)?;
        if reserve_use.entries >= (self.file_bytes() / FILE_BYTES_PER_ENTRY).max(ENTRIES_MIN) {
            turn.excess = Some(Excess::UserReserve);
        }

        Some(reserve_use)
    }

    #[cold]
    pub(in crate::chat) fn charge_reserve(
        &mut self,
        action: &Action<'_>,
        ReserveUse { entries, until_s }: ReserveUse,
    ) {
        if self.forest.rows.bytes_left() >= ROW_BYTES {
            let life = Life { until_s, ..Life::default() };
            self.forest.rows.put(
                &key_of(action.subject()),
                life,
                &ReserveUse { entries: entries + 1, until_s }.pack(),
            );
        }
    }

    /// Bans, removals and the demotions of members need no case, because `check_restriction` ignores shares.
    fn takes_away(&self, action: &Action<'_>) -> bool {
        let Action::Entry(entry, change) = action else { return false };
        match *change {
            Change::Member { mute_s: Some(1..), .. } => true,
            // The visitor of an open room may write.
            Change::Member { role: Some(Role::Reader), .. } => {
                let id = self.rooms.find(&self.forest, entry.tenant, entry.room);
                id.is_some_and(|id| self.details(id).kind() == RoomKind::Open)
            }
            Change::Update(it) => [it.title, it.meta].into_iter().flatten().all(str::is_empty),
            Change::React { is_on, .. } => !is_on,
            Change::Member { .. }
            | Change::Create { .. }
            | Change::Edit { .. }
            | Change::RemoveFile(_)
            | Change::Report
            | Change::QuotingReport(_)
            | Change::Handshake { .. }
            | Change::Depart => false,
        }
    }
}

//! Each tenant's and user's share of a shard's rooms, presence and bytes, from release 3 on.
//!
//! Invariant: a refusal depends only on the rows and on the terms that its command carries. A command that takes access
//! away or removes content passes every share, and counts against its user's part of the [reserve].

mod bytes;
mod report;
mod reserve;

use super::ids::RoomId;
use super::tables::Table;
use super::{Chat, Turn};
use crate::types::TenantId;
use crate::wire::chat::{Command, Outcome};
use crate::wire::rooms::{Action, Change, DIRECT, Subject};
use crate::wire::shares::{Excess, Terms, percent_of};

/// A user's direct rooms are limited only in the last of this many parts of the tenant's share.
const SCARCE_PART: u64 = 8;

impl Turn {
    /// The terms for a table, whose percentage is in the context.
    fn table_terms(&self) -> Terms {
        Terms { tenant_percent: self.context.quotas.tenant_percent, ..self.terms.unwrap_or(Terms::SOLE) }
    }
}

impl Chat {
    /// A tenant's use of the table of rooms or presence, and its limit.
    fn table_share(&self, table: Table, tenant: TenantId, terms: Terms) -> (u64, u64) {
        let total = if table == Table::Rooms { self.rooms.count() } else { self.presence.stay_count() };
        let used = self.quotas.used(table, tenant, None);
        (used.into(), terms.of_tenant(table.size(&self.forest).into(), (total - used).into()))
    }

    /// The share that has no space for a new room.
    pub(super) fn room_excess(
        &self,
        turn: Turn,
        Subject { tenant, room, user }: Subject<'_>,
    ) -> Option<Excess> {
        let (used, limit) = self.table_share(Table::Rooms, tenant, turn.table_terms());
        if used >= limit {
            return Some(if turn.terms == Some(Terms::REMOVED) {
                Excess::Removed
            } else {
                Excess::TenantRooms
            });
        }

        let percent =
            Some(turn.context.quotas.user_percent).filter(|it| *it > 0 && !turn.context.is_admin)?;
        let of_table = turn.terms.map_or(0, |_| turn.context.quotas.tenant_percent);
        let most = percent_of(percent_of(self.limits.rooms.into(), of_table), percent);
        let [all, direct] =
            [Table::Rooms, Table::DirectRooms].map(|it| u64::from(self.quotas.used(it, tenant, Some(user))));

        if room.starts_with(DIRECT) {
            (direct >= most && used >= limit - limit / SCARCE_PART).then_some(Excess::UserDirectRooms)
        } else {
            (all - direct >= most).then_some(Excess::UserRooms)
        }
    }

    /// Whether the terms let a user be present in a room through this session.
    pub(super) fn has_presence_share(&self, turn: Turn, id: RoomId, tenant: TenantId, user: &str) -> bool {
        if turn.terms.is_none() || self.presence.has_stay(id, user, turn.session) {
            return true;
        }

        let terms = turn.table_terms();
        let size = self.limits.present.into();
        if self.presence.has(id, user) {
            // A further edge takes a row that counts against nobody, so it must not be one of the sure shares.
            return u64::from(self.presence.stay_count()) < terms.divide(size).1;
        }

        let (used, limit) = self.table_share(Table::Present, tenant, terms);
        used < limit && u64::from(self.quotas.used(Table::Present, tenant, Some(user))) < terms.of_user(size)
    }

    /// Adds to a refusal for a quota which share it was.
    #[cold]
    pub(super) fn name_share(&mut self, turn: Turn, action: &Action<'_>, mut refusal: Outcome) -> Outcome {
        let adds_room = matches!(
            action,
            Action::Plain(Command::RoomOpen { .. })
                | Action::Entry(_, Change::Create { .. } | Change::Report | Change::QuotingReport(_))
        );

        let of_rooms = adds_room.then(|| self.room_excess(turn, action.subject())).flatten();
        of_rooms.or(turn.excess).inspect(|excess| excess.put(&mut refusal));
        if turn.excess.is_some() {
            // Expired messages must free the share even if every command is refused (H35).
            self.advance_retention(turn.now);
        }
        refusal
    }
}

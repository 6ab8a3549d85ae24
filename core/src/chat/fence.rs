//! A shard's part in a split. See `docs/internals/splits.md`.
//!
//! Invariant: from the fence on, the source refuses the moving rooms, and the new shard refuses everything. Each goes on
//! only when the directory has decided, and the directory decides once. So a bucket never has two writers (I59).

use alloc::string::ToString;

use super::buckets::Holding;
use super::ids::RoomId;
use super::rows::Note;
use super::rows::notes::{FenceNote, SheddingNote};
use super::rows::packed::Packed as _;
use super::state::{Chat, Done, Fence, Phase, Turn};
use super::tables::{self, Row as _, SettingsRow, Text};
use crate::errors::ErrorCode;
use crate::shard::map::{RANGES_ROOM, SYSTEM};
use crate::types::{ShardId, TenantId};
use crate::wire::chat::Command;
use crate::wire::global::GlobalChange;
use crate::wire::people::PersonChange;
use crate::wire::rooms::{Action, Subject};
use crate::wire::splits::SplitStep;

impl Chat {
    pub(crate) fn fence(&self) -> &Fence {
        &self.fence
    }

    pub(super) fn load_fence(&mut self) {
        use Phase::{Branched, Cancelled, Fenced, Settled};
        let note = self.forest.rows.note(&[Note::Fence as u8]).unwrap_or_default();
        let FenceNote { phase, to, op, tenant, first_bucket, last_bucket, shed_at } = FenceNote::unpack(note);
        self.fence = Fence {
            phase: [Fenced, Branched, Cancelled, Settled]
                .into_iter()
                .find(|it| *it as u64 == phase)
                .unwrap_or_default(),
            to,
            op,
            tenant,
            span: (first_bucket, last_bucket),
            shed_at,
            is_shedding: self.forest.rows.note(&[Note::Shedding as u8]).is_some(),
        };
    }

    pub(super) fn store_fence(&mut self) {
        let Fence { phase, to, op, tenant, span, shed_at, .. } = self.fence;
        let note = FenceNote {
            phase: phase as u64,
            to,
            op,
            tenant,
            first_bucket: span.0,
            last_bucket: span.1,
            shed_at,
        };

        self.forest.rows.put_note(&[Note::Fence as u8], &note.pack());
        self.load_fence();
    }

    /// Both shards have the same state at the fence. The next entry's header tells them apart.
    pub(super) fn note_origin(&mut self, shard: ShardId) {
        if (self.fence.phase, self.fence.to) == (Phase::Fenced, shard) {
            self.fence.phase = Phase::Branched;
            self.store_fence();
        }
    }

    #[cold]
    pub(super) fn take_split_step(&mut self, turn: Turn, tenant: TenantId, step: SplitStep<'_>) -> Done {
        let old = self.fence;
        match step {
            _ if !turn.rules.splits => return Err(turn.refused(ErrorCode::UpgradePending)),
            SplitStep::Fence { to, span }
                if to > old.to && !matches!(old.phase, Phase::Fenced | Phase::Branched) =>
            {
                self.fence = Fence { phase: Phase::Fenced, to, op: turn.op, tenant, span, ..old };
            }
            SplitStep::Cancel { to }
                if old.phase != Phase::Branched
                    && if old.phase == Phase::Fenced { to == old.to } else { to > old.to } =>
            {
                self.fence = Fence { phase: Phase::Cancelled, to, op: 0, ..old };
            }
            SplitStep::Settle { holding, is_new } if self.settle(tenant, holding, is_new).is_some() => {}
            _ => return Err(turn.refused(ErrorCode::ExpectationFailed)),
        }

        self.store_fence();
        Ok(turn.outcome())
    }

    /// It needs no fence, because a shard may have been recovered from a file that is older than the split.
    fn settle(&mut self, tenant: TenantId, title: &str, is_new: bool) -> Option<()> {
        let own = self.room_of_ranges(tenant)?;
        let old = self.holding(tenant)?;
        let new = Holding::parse(title).filter(|new| new.split > old.split)?;
        let nothing = Holding { split: new.split, ..Holding::default() }.to_string();

        for id in self.rooms.ids().filter(|_| is_new) {
            if self.room_row(id).tenant == SYSTEM
                && tables::room_name(&self.forest, id).starts_with(RANGES_ROOM)
            {
                self.retitle(id, &nothing);
            }
        }

        self.retitle(own, title);
        self.drop_revocations(&|row| if row.tenant == tenant.0 { !new.is_home } else { is_new });

        let to = ShardId(new.split);
        if to >= self.fence.to {
            self.fence = Fence {
                phase: Phase::Settled,
                to,
                op: if to == self.fence.to { self.fence.op } else { 0 },
                ..self.fence
            };
        }

        self.forest.rows.put_note(&[Note::Shedding as u8], &SheddingNote { next: RoomId(0), is_new }.pack());
        Some(())
    }

    fn retitle(&mut self, id: RoomId, title: &str) {
        if let Some(slot) = self.details(id).settings_slot() {
            SettingsRow::at_mut(&mut self.forest, slot).title = Text::new(title);
        }
    }

    /// Whether a split keeps a command from being executed here.
    #[inline(never)]
    pub(super) fn is_fenced_off(&self, action: &Action<'_>) -> bool {
        let Subject { tenant, room, .. } = action.subject();
        match action {
            // Each shard has its own presence and its own log.
            Action::Split(..)
            | Action::Global(_, GlobalChange::History { .. })
            | Action::Plain(Command::Enter { .. } | Command::Leave { .. }) => false,
            _ if self.fence.phase == Phase::Branched => true,
            Action::Person(_, PersonChange::Progress(_)) => self.check_tenant(tenant).is_err(),
            _ if room.is_empty() => self.check_tenant(tenant).is_err(),
            _ => self.check_owned(tenant, room).is_err(),
        }
    }
}

//! Situations: states of a whole run that some bugs need in order to show, and that no single branch of the
//! code under test identifies.
//!
//! A read or a change of role counts by what the replicas do, whichever fault caused it. A fault sequence that
//! stops working therefore shows as lost coverage.

use std::collections::BTreeSet;

use tigerchat_core::vsr::replica::Status;
use tigerchat_core::wire::flags::query::LINEARIZABLE;
use tigerchat_core::wire::frame::FrameHeader;
use zerocopy::FromBytes;

use crate::observe::history::What;
use crate::world::World;
use crate::world::network::Place;

/// A situation that a run may reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Situation {
    /// A linearizable read reaches the primary of an older view, which lacks an acknowledged op.
    ReadAtDeposedPrimary,
    /// A linearizable read reaches the primary of the newest view before it has executed an acknowledged op.
    ReadAtNewPrimary,
    /// A process that lost leadership with uncommitted entries becomes primary again.
    PrimaryLeadsAgain,
    /// A process becomes a backup in a view whose log does not have its newest entry.
    BackupAcrossTruncation,
    /// A write is torn while the replica recovers from an earlier torn write.
    TornDuringRecovery,
    /// One of the first writes after such a recovery is torn.
    TornAfterRecovery,
    /// A publish takes its idempotency key from the same user name and room name in another tenant.
    SameKeyInTwoTenants,
    /// A publish is refused because its key was used for other content.
    KeyConflict,
    /// A push changes a subscriber's list of users after it was read.
    PresencePushAfterRead,
    /// A user that has just learned of an erasure asks for the erased message.
    ReadOfErased,
}

impl Situation {
    pub const ALL: &[Self] = &[
        Self::ReadAtDeposedPrimary,
        Self::ReadAtNewPrimary,
        Self::PrimaryLeadsAgain,
        Self::BackupAcrossTruncation,
        Self::TornDuringRecovery,
        Self::TornAfterRecovery,
        Self::SameKeyInTwoTenants,
        Self::KeyConflict,
        Self::PresencePushAfterRead,
        Self::ReadOfErased,
    ];
}

/// The situations that a run has reached, and the state needed to detect them.
#[derive(Debug, Default)]
pub(crate) struct Situations {
    pub(crate) reached: BTreeSet<Situation>,
    /// The highest op that was acknowledged to any user.
    acknowledged: u64,
    /// Its value when the latest linearizable read was requested.
    read_floor: u64,
    /// The number of linearizable reads that have reached a primary.
    pub(crate) reads_at_primaries: u64,
    /// Indexed by [`Place`].
    replicas: Vec<LastNormal>,
}

/// The state of a process when it was last in normal status.
#[derive(Clone, Copy, Debug, Default)]
struct LastNormal {
    life: u64,
    view: u64,
    head: u64,
    /// The view in which the entry at `head` was created.
    head_view: u64,
    /// It had uncommitted entries when it was last primary.
    led_with_uncommitted: bool,
}

impl Situations {
    pub(crate) fn add_place(&mut self) {
        self.replicas.push(LastNormal::default());
    }

    pub(crate) fn reach(&mut self, situation: Situation) {
        self.reached.insert(situation);
    }

    pub(crate) fn observe(&mut self, what: &What) {
        match what {
            What::Acknowledged { op, .. } => self.acknowledged = self.acknowledged.max(*op),
            What::HistoryCalled { linearizable: true, .. } => self.read_floor = self.acknowledged,
            _ => {}
        }
    }
}

impl World<'_> {
    /// Looks at a query that reaches a replica.
    pub(crate) fn watch_query(&mut self, place: Place, frame: &[u8]) {
        let Ok((header, _)) = FrameHeader::ref_from_prefix(frame) else { return };
        if header.flags.get() & LINEARIZABLE == 0 {
            return;
        }
        let Some(primary) = self.view_of(place).filter(|replica| replica.is_primary) else { return };
        self.situations.reads_at_primaries += 1;
        if primary.commit < self.situations.read_floor {
            let is_deposed = self.views.last().is_some_and(|newest| *newest > primary.view);
            let situation =
                if is_deposed { Situation::ReadAtDeposedPrimary } else { Situation::ReadAtNewPrimary };
            self.situations.reach(situation);
        }
    }

    /// Looks at a replica after its turn.
    pub(crate) fn watch_role(&mut self, place: Place) {
        let Some(now) = self.watches[place].last().filter(|now| now.status == Status::Normal) else { return };
        let (life, mut last) = (self.processes[place].life, self.situations.replicas[place]);
        let view_at = |op| Some(self.replica(place)?.header(op)?.view.get());
        let mut reached = None;
        if last.life != life {
            last = LastNormal { life, ..LastNormal::default() };
        } else if last.view != now.view && now.is_primary {
            reached = last.led_with_uncommitted.then_some(Situation::PrimaryLeadsAgain);
        } else if last.view != now.view {
            let is_replaced = view_at(last.head).is_some_and(|view| view != last.head_view);
            reached = (now.op < last.head || is_replaced).then_some(Situation::BackupAcrossTruncation);
        }
        if (last.view, last.head) != (now.view, now.op) {
            (last.view, last.head, last.head_view) = (now.view, now.op, view_at(now.op).unwrap_or(0));
        }
        if now.is_primary {
            last.led_with_uncommitted = now.op > now.commit_max;
        }
        self.situations.replicas[place] = last;
        self.situations.reached.extend(reached);
    }
}

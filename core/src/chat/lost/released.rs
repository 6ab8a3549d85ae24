//! The search for lost changes as version 0.1.2 has published it. It gives the kinds of change that this version knew.

use super::{ChangeSink, LostChange, LostLog};
use crate::chat::Chat;
use crate::machine::Unanswered;
use crate::shard::lineage::ForkPoint;
use crate::store::history::reader::Blocks;
use crate::wire::chat::{Key, MessageEvent};
use crate::wire::rooms::Subject;

/// Receives the findings of [`Chat::lost_since`].
pub trait LostSink {
    fn entry(&mut self, entry: &MessageEvent<'_>);
    fn remedy(&mut self, remedy: Remedy<'_>);
}

/// Each has the meaning of the [`LostKind`](super::LostKind) of the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RemedyKind {
    Erase,
    Ban,
    Remove,
    Mute,
    DeleteRoom,
    Revoke,
    DeleteUser,
}

impl RemedyKind {
    pub const ALL: [Self; 7] =
        [Self::Erase, Self::Ban, Self::Remove, Self::Mute, Self::DeleteRoom, Self::Revoke, Self::DeleteUser];

    #[must_use]
    pub fn name(self) -> &'static str {
        ["erase", "ban", "remove", "mute", "delete_room", "revoke", "delete_user"][self as usize]
    }
}

/// The earlier form of a [`LostChange`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Remedy<'a> {
    pub kind: RemedyKind,
    pub subject: Subject<'a>,
    pub epoch: u64,
    pub number: u64,
    /// The id of a lost entry that a peer may return.
    pub returned: Option<Key>,
}

struct Adapter<'a>(&'a mut dyn LostSink);

impl ChangeSink for Adapter<'_> {
    fn entry(&mut self, entry: &MessageEvent<'_>) {
        self.0.entry(entry);
    }

    fn change(&mut self, change: LostChange) {
        let known = RemedyKind::ALL.into_iter().find(|kind| kind.name() == change.kind.name());
        let Some(kind) = known else { return };

        let LostChange { epoch, number, id, .. } = change;
        let returned = id.filter(|_| !change.room.is_empty()).map(Key);
        self.0.remedy(Remedy { kind, subject: change.subject(), epoch, number, returned });
    }
}

impl Chat {
    /// Reports the entries after the op `fork`, and the remedies. `time` is that op's timestamp. Without it, deletions and
    /// revocations count from the last entry that was kept.
    #[cold]
    pub fn lost_since(
        &self,
        (fork, time): (u64, Option<u64>),
        blocks: &mut dyn Blocks,
        sink: &mut dyn LostSink,
    ) -> Result<(), Unanswered> {
        let fork = ForkPoint::exact(fork, time.unwrap_or(0));
        self.search_lost(fork, &LostLog::default(), blocks, &mut Adapter(sink))
    }
}

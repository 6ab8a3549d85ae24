//! Each replica's own wipe of its free blocks, followed turn by turn.
//!
//! A search at the end of a run rarely shows a mistake in this wipe, because a later erasure or purge wipes the same
//! blocks on all replicas.
//!
//! Invariant: this module only reads.

use std::fmt;
use std::ops::Range;

use tigerchat_core::machine::Machine as _;
use tigerchat_core::store::layout::{PAYLOAD, SECTOR};
use tigerchat_core::store::sector::filled;
use tigerchat_core::types::{ReplicaId, ShardId};
use tigerchat_core::vsr::replica::{ReplicaInfo, Status};

use super::history::clients::ClientEvent;
use super::remains::marks_in;
use crate::world::World;
use crate::world::network::Place;

/// A wrong step in a replica's own wipe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WrongWipe {
    shard: ShardId,
    replica: ReplicaId,
    mistake: Mistake,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Mistake {
    NotBegun,
    StaleReport,
    Abandoned,
    TextLeft { address: u64, mark: String },
}

impl fmt::Display for WrongWipe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "replica {} of shard {} ", self.replica.0, self.shard.0)?;
        match &self.mistake {
            Mistake::NotBegun => f.write_str("begins no new wipe after a start or a state transfer"),
            Mistake::StaleReport => f.write_str("reports a wipe from before a start or a state transfer"),
            Mistake::Abandoned => f.write_str("has abandoned the wipe of its free blocks"),
            Mistake::TextLeft { address, mark } => {
                write!(f, "has wiped past the free block {address}, which still has the text {mark}")
            }
        }
    }
}

/// What was seen of a process's wipe after a turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct WipeState {
    transfers: u64,
    has_checkpoint: bool,
    /// The value of `Replica::wipe_position`.
    position: Option<u64>,
}

impl WipeState {
    /// Judges the turn that led to this state. `before` is `None` if that turn completed recovery.
    fn mistake_since(self, before: Option<Self>, cleared: u64) -> Option<Mistake> {
        let was_away = before.map_or(self.has_checkpoint, |before| self.transfers > before.transfers);
        let had_wipe = before.is_some_and(|before| before.position.is_some());

        if was_away && self.position != Some(0) {
            Some(Mistake::NotBegun)
        } else if was_away && cleared > 0 {
            Some(Mistake::StaleReport)
        } else {
            (had_wipe && self.position.is_none()).then_some(Mistake::Abandoned)
        }
    }
}

impl World<'_> {
    /// Looks at a member or a mirror after its turn.
    pub(crate) fn watch_wipe(&mut self, place: Place, state: &ReplicaInfo) {
        let Some(replica) = self.replica(place).filter(|_| state.status != Status::Recovering) else {
            return;
        };
        let now = WipeState {
            transfers: replica.measures().state_transfers,
            has_checkpoint: state.checkpoint > 0,
            position: replica.wipe_position(),
        };
        let before = self.watches[place].wipe;
        if before == Some(now) {
            return;
        }

        let text_left = || self.text_left_in(place, before?.position?.max(1)..now.position?);
        let mistake = now.mistake_since(before, replica.cleared()).or_else(text_left);
        self.watches[place].wipe = Some(now);

        if let Some(mistake) = mistake {
            let wrong = WrongWipe { shard: self.shard_at(place), replica: self.id_at(place), mistake };
            self.observe_client(ClientEvent::WrongWipe(Box::new(wrong)));
        }
    }

    /// Searches the free blocks among those that a wipe has just passed.
    fn text_left_in(&self, place: Place, passed: Range<u64>) -> Option<Mistake> {
        let process = &self.processes[place];
        // A lost or misdirected write leaves text that the replica cannot know of.
        let disk = process.disk.as_ref().filter(|disk| disk.is_sound() && !disk.has_damage())?;
        // A checkpoint that began later in the same turn has freed more blocks.
        let replica = self.replica(place).filter(|replica| !replica.is_checkpointing())?;

        let grid = replica.config().layout.grid();
        let last = passed.end.saturating_sub(1).min(grid.blocks_max);
        if last < passed.start {
            return None;
        }
        let block_sectors = grid.block_bytes() / SECTOR;
        let first_sector = grid.offset_of(passed.start) as usize / SECTOR;
        let end_sector = grid.offset_of(last) as usize / SECTOR + block_sectors;

        disk.written(first_sector..end_sector).into_iter().find_map(|at| {
            let address = passed.start + ((at - first_sector) / block_sectors) as u64;
            if !replica.machine().forest().free_set().is_free(address) {
                return None;
            }

            let mut sector = [0; SECTOR];
            disk.peek((at * SECTOR) as u64, &mut sector);
            let length = filled(&sector[..PAYLOAD]);
            if let Some(cipher) = process.sealing.as_ref().filter(|_| length > 0) {
                cipher.reveal(&mut sector);
            }
            marks_in(&sector[..length]).pop().map(|mark| Mistake::TextLeft { address, mark })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(transfers: u64, position: Option<u64>) -> WipeState {
        WipeState { transfers, has_checkpoint: true, position }
    }

    #[test]
    fn a_start_or_a_transfer_needs_a_wipe_from_the_first_block() {
        for before in [None, Some(state(0, None)), Some(state(0, Some(7)))] {
            assert_eq!(state(1, Some(0)).mistake_since(before, 0), None);
            assert_eq!(state(1, Some(0)).mistake_since(before, 40), Some(Mistake::StaleReport));
            assert_eq!(state(1, Some(7)).mistake_since(before, 0), Some(Mistake::NotBegun));
            assert_eq!(state(1, None).mistake_since(before, 0), Some(Mistake::NotBegun));
        }
    }

    #[test]
    fn a_replica_that_has_made_all_its_checkpoints_needs_no_wipe() {
        let empty = WipeState { has_checkpoint: false, ..state(0, None) };

        assert_eq!(empty.mistake_since(None, 0), None);
        assert_eq!(state(0, None).mistake_since(Some(empty), 40), None);
    }

    #[test]
    fn a_wipe_stays_scheduled_until_its_end() {
        let before = Some(state(0, Some(7)));

        assert_eq!(state(0, Some(u64::MAX)).mistake_since(before, 40), None);
        assert_eq!(state(0, None).mistake_since(before, 0), Some(Mistake::Abandoned));
    }
}

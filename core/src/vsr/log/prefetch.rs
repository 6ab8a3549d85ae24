//! The reads of blocks that the next entry waits for.
//!
//! Invariant: a prefetch keeps its blocks until it has made progress, so it ends with a cache of any size.

use alloc::vec::Vec;

use crate::io::{Effect, Effects, Fatal};
use crate::machine::{Machine, Unanswered};
use crate::store::grid::block::BlockRef;
use crate::vsr::checkpoint::block_io::Purpose;
use crate::vsr::checkpoint::found::Found;
use crate::vsr::replica::Replica;
use crate::wire::entry::{ENTRY_HEADER, RequestKind, Requests};

#[derive(Debug, Default)]
pub(super) struct Prefetch {
    /// The progress through the entry, as [`Machine::prefetch`] counts it.
    done: usize,
    /// The blocks that have arrived since the last progress, with their payloads.
    own: Vec<(BlockRef, Vec<u8>)>,
    /// The blocks that have not arrived yet.
    wants: Vec<BlockRef>,
    /// The generation of the forest that `wants` are from.
    generation: u64,
}

impl<M: Machine> Replica<M> {
    /// Whether the machine has all that the entry at `op` needs. Otherwise the missing blocks are being fetched.
    pub(super) fn is_prefetched(&mut self, op: u64, effects: &mut Effects) -> bool {
        while self.take_wanted(effects) {
            let entry = self.journal.get(op).and_then(|slot| slot.entry.as_ref()).expect("in memory");
            let timestamp = self.journal.header(op).expect("linked").timestamp.get();
            let mut requests = Requests::new(&entry[ENTRY_HEADER..]).filter_map(|(request, commands)| {
                (RequestKind::from_code(request.kind.get()) == Some(RequestKind::Commands))
                    .then_some(commands)
            });

            let Prefetch { done, own, wants, .. } = &mut self.commit.prefetch;
            let done_before = *done;
            let mut found =
                Found { own, forest: None, caches: &mut self.blocks.caches, wants, sectors: None };
            let result = self.machine.prefetch(timestamp, &mut requests, done, &mut found);
            if let Err(Unanswered::Needs(reference)) = result {
                found.stopped_at(&reference);
            }

            if *done > done_before || result.is_ok() {
                own.drain(..).for_each(|(_, payload)| self.blocks.recycle(payload));
            }

            match result {
                Ok(()) => {
                    *done = 0;
                    wants.clear();
                    return true;
                }
                Err(Unanswered::Needs(_)) => {}
                Err(Unanswered::Malformed) => {
                    effects.push(Effect::Stop(Fatal::CheckpointLost));
                    break;
                }
            }
        }
        false
    }

    /// Takes the wanted blocks that have arrived. Returns whether none is left.
    fn take_wanted(&mut self, effects: &mut Effects) -> bool {
        let prefetch = &mut self.commit.prefetch;
        let generation = self.machine.forest().generation();
        // A checkpoint may have released the wanted blocks, and a repair must not overwrite another block (H34).
        if core::mem::replace(&mut prefetch.generation, generation) != generation {
            prefetch.wants.clear();
        }

        let mut at = 0;
        while let Some(reference) = self.commit.prefetch.wants.get(at).copied() {
            if let Some(payload) = self.take_block(&reference, Purpose::Execution, effects) {
                self.commit.prefetch.wants.remove(at);
                self.commit.prefetch.own.push((reference, payload));
                continue;
            }

            at += 1;
            if self.blocks.is_lost(&reference) && self.is_alone() {
                effects.push(Effect::Stop(Fatal::CheckpointLost));
            } else if self.blocks.is_lost(&reference) {
                // The peers have reused its address, so they have a later checkpoint.
                let from = self.random_peer();
                self.start_sync(from, effects);
            }
        }
        at == 0
    }
}

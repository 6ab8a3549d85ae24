//! The reads of blocks that the next entry waits for.
//!
//! Invariant: a prefetch keeps its blocks until it has made progress, so it ends with a cache of any size.

use alloc::vec::Vec;

use crate::io::{Effect, Effects, Fatal};
use crate::machine::{Machine, Unanswered, Visits};
use crate::store::grid::block::BlockRef;
use crate::vsr::checkpoint::block_io::Purpose;
use crate::vsr::checkpoint::found::Found;
use crate::vsr::maintenance::purge::expiry_of;
use crate::vsr::replica::Replica;
use crate::wire::entry::{ENTRY_HEADER, EntryHeader, RequestKind, Requests};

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

fn visits_of(header: &EntryHeader, previous: &EntryHeader, requests: &[u8]) -> Visits {
    let is_reset = header.reset_time().is_some_and(|time| time < previous.shard_time());
    let mut visits = Visits {
        is_all: is_reset || header.release != previous.release,
        // A command's time is the entry's plus its index, and each index takes at least a byte.
        latest_time: header.shard_time().saturating_add(requests.len() as u64),
        ..Visits::default()
    };

    for (request, commands) in Requests::new(requests) {
        visits.requests += 1;
        let is_noop = request.kind == RequestKind::Reconfigure as u32 && commands.is_empty();
        if let Some(slots) = expiry_of(request.session.get()).filter(|_| is_noop) {
            visits.expiry = if visits.expiry.is_empty() { slots } else { 0..u32::MAX };
        }
    }
    visits
}

impl<M: Machine> Replica<M> {
    /// Whether the machine has all that the entry at `op` needs. Otherwise the missing blocks are being fetched.
    pub(super) fn is_prefetched(&mut self, op: u64, effects: &mut Effects) -> bool {
        while self.take_wanted(effects) {
            let entry = self.journal.get(op).and_then(|slot| slot.entry.as_ref()).expect("in memory");
            let header = self.journal.header(op).expect("linked");
            let timestamp = header.timestamp.get();
            if self.machine.forest().residency().evicted() > 0 {
                self.machine.set_visits(visits_of(header, self.applied.header(), &entry[ENTRY_HEADER..]));
            }

            let mut requests = Requests::new(&entry[ENTRY_HEADER..]).filter_map(|(request, commands)| {
                (RequestKind::from_code(request.kind.get()) == Some(RequestKind::Commands))
                    .then_some(commands)
            });

            let Prefetch { done, own, wants, .. } = &mut self.commit.prefetch;
            let done_before = *done;
            let mut found =
                Found { own, forest: None, caches: &mut self.blocks.caches, wants, sectors: None };
            self.machine.forest_mut().residency_mut().begin_trial();
            let result = self.machine.prefetch(timestamp, &mut requests, done, &mut found);
            if !self.machine.forest_mut().residency_mut().end_trial() {
                // What was fetched without some rooms would differ between replicas.
                *done = 0;
                if self.blocks.load_absent_rows(self.machine.forest_mut(), own, wants)
                    == Err(Unanswered::Malformed)
                {
                    effects.push(Effect::Stop(Fatal::CheckpointLost));
                    break;
                }
                continue;
            }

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

//! The updates that have made a global room immutable, and wait for its peers.
//!
//! The shard answers such an update with `outcome_unknown` until the peers have it. The edge repeats it for a while under the
//! same key, so a client needs no retry while the relays work.

use alloc::vec::Vec;
use core::time::Duration;

use super::Edge;
use crate::edge::upstream::Waiter;
use crate::errors::ErrorCode;
use crate::types::{Instant, ShardId};
use crate::wire::chat::Outcome;
use crate::wire::codec::Reader;
use crate::wire::rooms::Guarded;

/// Beyond either limit, the client gets the shard's error.
const WAIT_MAX: Duration = Duration::from_secs(4);
const UPDATES_MAX: usize = 256;

#[derive(Debug, Default)]
pub(super) struct UnconfirmedUpdates(Vec<UnconfirmedUpdate>);

#[derive(Debug)]
struct UnconfirmedUpdate {
    shard: ShardId,
    waiter: Waiter,
    /// The encoded command. It is `None` while the command is in flight.
    command: Option<Vec<u8>>,
    since: Instant,
    /// Whether the first attempt was a duplicate. Each repetition is one.
    duplicate: bool,
}

impl Edge {
    /// Forwards the outcome of a `room_update`, or keeps the command for the next sweep.
    #[cold]
    pub(super) fn on_update_outcome(
        &mut self,
        shard: ShardId,
        waiter: Waiter,
        outcome: &Outcome,
        command: Reader<'_>,
    ) {
        let now = self.env.now.mono;
        let updates = &mut self.unconfirmed.0;
        let mut update = match updates.iter().position(|it| it.waiter == waiter && it.command.is_none()) {
            Some(at) => updates.remove(at),
            None => {
                UnconfirmedUpdate { shard, waiter, command: None, since: now, duplicate: outcome.duplicate }
            }
        };

        let may_wait = now.since(update.since) < WAIT_MAX && updates.len() < UPDATES_MAX;
        if outcome.error == Some(ErrorCode::OutcomeUnknown) && may_wait {
            let size = size_of::<u32>() + command.clone().long().expect("this edge encoded it").len();
            update.command = Some(command.rest()[..size].into());
            updates.push(update);
        } else {
            self.on_outcome(shard, waiter, &Outcome { duplicate: update.duplicate, ..*outcome }, command);
        }
    }

    pub(super) fn repeat_unconfirmed(&mut self) {
        let Self { unconfirmed, shards, env, .. } = self;
        let mut failed = Vec::new();
        unconfirmed.0.retain_mut(|update| {
            let Some(command) = update.command.take() else {
                // The session gives up a command that has no outcome in time, and its client is answered then.
                return env.now.mono.since(update.since) < 2 * WAIT_MAX + env.timeouts.request;
            };

            let command = Guarded::decode(&mut Reader::new(&command)).expect("this edge encoded it");
            let is_sent = shards.upstream(update.shard).is_some()
                && shards.get_mut(update.shard).upstream.submit(env, &command, update.waiter);
            if !is_sent {
                failed.push(update.waiter);
            }
            is_sent
        });
        self.give_up(failed, ErrorCode::OutcomeUnknown);
    }
}

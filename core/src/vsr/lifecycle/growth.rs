//! The growth of the state machine's tables within a node's memory budget.
//!
//! Invariant: a budget decides only what the primary proposes. The proposal is a request without a session, which no
//! client can send, and every replica executes it whatever its own budget.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::Relaxed;

use zerocopy::IntoBytes as _;

use crate::machine::{At, Machine};
use crate::vsr::log::pipeline::Pending;
use crate::vsr::log::prepare::own_request;
use crate::vsr::replica::Replica;
use crate::wire::entry::{REQUEST_HEADER, RequestKind};

/// The memory that the replicas of one node need with full tables. Clones share the count.
#[derive(Clone, Debug, Default)]
pub struct MemoryClaims(Arc<AtomicU64>);

impl MemoryClaims {
    pub(in crate::vsr) fn total(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

#[derive(Debug)]
pub(in crate::vsr) struct Growth {
    claims: MemoryClaims,
    budget: u64,
    /// This replica's claim with the sizes of `format`, and now.
    first: u64,
    claimed: u64,
    /// The last proposal, with its view and checkpoint. A refusal for lack of space holds until the next checkpoint.
    proposed: (u64, u64, Vec<u8>),
}

impl Growth {
    /// Returns the claims of all replicas.
    fn claim(&mut self, bytes: u64) -> u64 {
        let change = bytes.wrapping_sub(core::mem::replace(&mut self.claimed, bytes));
        self.claims.0.fetch_add(change, Relaxed).wrapping_add(change)
    }
}

impl Drop for Growth {
    fn drop(&mut self) {
        self.claim(0);
    }
}

impl<M: Machine> Replica<M> {
    /// Lets this replica, as the primary, grow its tables while all `claims` stay within `budget`. It needs `first` with
    /// the sizes of `format`. Both are bytes.
    pub fn grow_within(&mut self, budget: u64, claims: MemoryClaims, first: u64) {
        self.growth
            .insert(Growth { claims, budget, first, claimed: 0, proposed: Default::default() })
            .claim(first);
    }

    /// Runs with each round of pings.
    pub(in crate::vsr) fn consider_growth(&mut self) {
        let may_propose = self.is_primary() && !self.state_lost && !self.leader_transfer.is_active();
        let edge_memory = self.added_edge_memory();
        let Some(growth) = &mut self.growth else { return };
        let all = growth.claim(growth.first + edge_memory + self.machine.grown_memory());
        let spare = growth.budget.saturating_sub(all);
        let Some(commands) = may_propose.then(|| self.machine.growth(spare)).flatten() else { return };
        let proposal = (self.view, self.machine.forest().number(), commands);
        if proposal == growth.proposed {
            return;
        }
        if self.propose_own(0, &proposal.2)
            && let Some(growth) = &mut self.growth
        {
            growth.proposed = proposal;
        }
    }

    /// Queues commands without a session. Returns false if there is no space.
    pub(in crate::vsr) fn propose_own(&mut self, number: u64, commands: &[u8]) -> bool {
        let Some(mut draft) = self.pool.draft(REQUEST_HEADER + commands.len()) else { return false };
        for part in [own_request(RequestKind::Commands, 0, 0, commands).as_bytes(), commands] {
            draft.extend(part).expect("measured");
        }
        self.pipeline.enqueue(Pending::Request {
            client: 0,
            number,
            payload: draft.seal(),
            arrived: self.now.mono,
        })
    }

    pub(in crate::vsr) fn execute_own(&mut self, at: &mut At, commands: &[u8]) {
        self.scratch.reply.clear();
        at.index += self.machine.apply(*at, 0, commands, &mut self.scratch.reply, &mut self.scratch.feed);
    }
}

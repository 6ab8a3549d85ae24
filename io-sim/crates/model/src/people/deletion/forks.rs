//! A deletion that is ordered just before a fork. Each shard may lose any part of it.
//!
//! Invariant: once the operator has finished and the shards are compared, the deletion is complete or unknown. It may be
//! unknown only if its order was lost, and no file that the operator has read has it.

use serde_json::Value;

use super::Deletion;
use crate::json::Members as _;
use crate::{Verdict, require};

#[derive(Debug, Default)]
pub(super) struct AcrossFork {
    /// The shard and the op of the acknowledged order.
    pub(super) order: Option<(u64, u64)>,
    is_lost: bool,
    is_compared: bool,
}

impl Deletion {
    /// Makes it wait after its order, until [`Self::note_comparison`].
    pub(crate) fn expect_fork(&mut self) {
        self.across_fork = Some(AcrossFork::default());
        self.overlapping.clear();

        // A repeated deletion has neither the key nor the counts of the lost one.
        self.script.drain(2..4);
    }

    pub(crate) fn expects_fork(&self) -> bool {
        self.across_fork.as_ref().is_some_and(|it| !it.is_compared)
    }

    pub(crate) fn awaits_comparison(&self) -> bool {
        self.expects_fork() && self.revoked.is_some()
    }

    pub(crate) fn note_fork(&mut self, forked: u64, kept: u64) {
        if let Some(across) = &mut self.across_fork {
            across.is_lost |= across.order.is_some_and(|(shard, op)| shard == forked && op > kept);
        }
    }

    pub(crate) fn note_witness(&mut self, witnessed: u64, head: u64) {
        if let Some(across) = &mut self.across_fork {
            across.is_lost &= !across.order.is_some_and(|(shard, op)| shard == witnessed && op <= head);
        }
    }

    pub(crate) fn note_comparison(&mut self) {
        self.across_fork.iter_mut().for_each(|it| it.is_compared = true);
    }

    /// Judges the last answer to `user_deletion`.
    pub(super) fn check_survival(&mut self, result: &Value) -> Verdict {
        if result["state"] != "none" {
            return result.has("state", "done").and(result.has("erase", self.erases));
        }

        require!(
            self.across_fork.as_ref().is_some_and(|it| it.is_lost),
            "its order was kept, or is in a file"
        );
        self.revoked = None;
        self.script.clear();
        Ok(())
    }
}

//! The rule of `encrypted-delivery` (I84) for an application's idempotency keys: a retry gets the first message's position,
//! and is sent only if a fork has lost that message.

use serde_json::Value;
use tigerchat_e2ee_core::crypto::Crypto;
use tigerchat_e2ee_core::{Draft, Failure};

use super::delivery::NAME;
use super::{Ledger, Position, Verdict, number_of_draft, require};
use crate::backend::Log;
use crate::host::Host;
use crate::link::number;

/// After a fork, a device finds its keys among this many of the last entries that have survived.
const REREAD_ENTRIES: u64 = 200;

/// A key that an application has used.
pub(crate) struct UsedKey {
    pub(crate) host: usize,
    /// The number of the first draft with the key.
    pub(crate) first: usize,
    /// The number of the draft that repeats the key, with another body.
    pub(crate) retry: Option<usize>,
    /// How far the devices' clocks had jumped at the first draft.
    pub(crate) leap: u64,
    /// What the retry's result says about the first message.
    pub(crate) claim: Option<Claim>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Claim {
    Stored,
    Lost,
}

impl Ledger {
    /// The keys whose first draft is acknowledged, and that have had no retry.
    pub(crate) fn repeatable_keys(&self) -> impl Iterator<Item = usize> {
        let is_repeatable = |it: &UsedKey| it.retry.is_none() && self.drafts[it.first].position.is_some();
        (0..self.used_keys.len()).filter(move |at| is_repeatable(&self.used_keys[*at]))
    }

    fn first_position(&self, key: &UsedKey) -> &Position {
        self.drafts[key.first].position.as_ref().expect("only an acknowledged draft is repeated")
    }

    /// Returns whether the draft has ended without a message of its own, because its key was used.
    pub(crate) fn on_keyed_outcome(
        &mut self,
        host: &Host<impl Crypto>,
        draft: &Draft,
        outcome: &Result<Value, Failure>,
        leap: u64,
    ) -> Verdict<bool> {
        let drafted = number_of_draft(draft);
        let at = self.used_keys.iter().position(|it| it.first == drafted || it.retry == Some(drafted));
        let at = at.expect("its key was noted");
        let key = &self.used_keys[at];
        let is_retry = key.retry == Some(drafted);

        match outcome {
            Err(error) if error.name == "key_conflict" => {
                if self.excuses_forgotten_key(host, key, leap) {
                    return Ok(true);
                }

                // A fork can lose the acknowledged entry, and keep an earlier attempt with the same key.
                let follows_fork = is_retry && self.first_position(key).point.forks < self.forks;
                require(NAME, self.excuses(follows_fork.then_some("device-forgets-key")), || {
                    format!("{draft:?} with the key of draft {} has failed: {error}", key.first)
                })?;
                self.used_keys[at].claim = Some(Claim::Lost);
                Ok(true)
            }
            Ok(result) if is_retry && result["duplicate"] == true => {
                let first = self.first_position(key);
                let is_first = number(&result["seq"]) == first.point.seq && result["chain"] == first.chain;
                require(NAME, is_first || self.excuses_repeat(&self.drafts[key.first]), || {
                    format!("the retry of {first:?} has got {result}")
                })?;

                // Before the calm round, a fork may still lose the message.
                let is_calm = self.calm_from > 0 && drafted >= self.calm_from;
                self.used_keys[at].claim = (is_first && is_calm).then_some(Claim::Stored);
                Ok(true)
            }
            Ok(_) if is_retry => {
                let is_excused = self.excuses_forgotten_key(host, key, leap);
                self.used_keys[at].claim = (!is_excused).then_some(Claim::Lost);
                Ok(false)
            }
            _ => Ok(false),
        }
    }

    fn excuses_forgotten_key(&self, host: &Host<impl Crypto>, key: &UsedKey, leap: u64) -> bool {
        let state = host.store.room_state();
        let reread_from =
            number(&state["doubted"]).saturating_sub(REREAD_ENTRIES - 1).max(number(&state["first"]));
        let first = self.drafts[key.first].position.as_ref();
        let is_out_of_reach = self.forks > 0 && first.is_some_and(|it| it.point.seq < reread_from);

        let may_forget = host.was_restored || leap > key.leap || is_out_of_reach;
        self.excuses(may_forget.then_some("device-forgets-key"))
    }

    /// Compares the results of retries with the final log.
    pub(super) fn check_retries(&self, log: &Log) -> Verdict {
        for key in &self.used_keys {
            let Some(claim) = key.claim else { continue };
            let first = self.first_position(key);
            let has_expired = log.keys().next().is_some_and(|oldest| first.point.seq < *oldest);
            let is_true = match claim {
                Claim::Stored => first.is_in(log) || has_expired,
                Claim::Lost => !first.is_in(log) && self.forks > 0,
            };
            require(NAME, is_true, || format!("a retry has wrongly taken {first:?} for {claim:?}"))?;
        }
        Ok(())
    }
}

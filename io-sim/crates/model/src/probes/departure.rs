//! The deletion of a user who is outside all scenes, ordered before the operations and read in each audit. The deletion
//! of a scene's user ends that scene, so no later operation would meet it.
//!
//! Invariant: each write has a key, and no other call names this user or their room.

use serde_json::{Value, json};

use super::{call, call_as, linearizable};
use crate::call::Call;
use crate::json::{self, Members as _};
use crate::refusals::Refusals;
use crate::state::MESSAGE;
use crate::{Fork, Setup, Verdict, require};

const USER: &str = "gone";
const ROOM: &str = "departure";

#[derive(Debug)]
pub(crate) struct Departure {
    /// The room is immutable, so the deletion must keep the message and list the room.
    is_kept: bool,
    /// The number of forks that preceded its first call.
    earlier_forks: usize,
    /// The reply to `user_delete`.
    order: Option<Value>,
    /// The shard that has last reported the deletion as done.
    done_on: Option<u64>,
}

impl Departure {
    pub(crate) fn new(setup: &Setup, is_kept: bool) -> Self {
        Self { is_kept, earlier_forks: setup.lineage.0.len(), order: None, done_on: None }
    }

    pub(crate) fn writes(&self) -> [Call; 3] {
        let mut creation = json!({"room": ROOM, "members": [USER], "idempotency_key": "departure 1"});
        if self.is_kept {
            creation["immutable"] = true.into();
        }
        [
            call("room_create", creation),
            call_as(USER, "publish", json!({"room": ROOM, "body": "bye", "idempotency_key": "departure 2"})),
            call("user_delete", json!({"user": USER, "erase": true, "idempotency_key": "departure 3"})),
        ]
    }

    pub(crate) fn reads(&self) -> Vec<Call> {
        if self.order.is_none() {
            return Vec::new();
        }
        vec![
            call("user_deletion", json!({"user": USER})),
            linearizable(call("members", json!({"room": ROOM}))),
            linearizable(call("history", json!({"room": ROOM}))),
        ]
    }

    fn forks<'a>(&self, setup: &'a Setup) -> impl Iterator<Item = &'a Fork> + use<'a> {
        setup.lineage.0[self.earlier_forks..].iter()
    }

    /// Judges a final answer. Returns whether it shows the deletion.
    pub(crate) fn judge(
        &mut self,
        setup: &Setup,
        call: &Call,
        outcome: &Result<Value, Value>,
    ) -> Verdict<bool> {
        let has_forked = self.forks(setup).next().is_some();
        let mut refusals = Refusals::default();
        refusals.perhaps(has_forked && call.gives("room"), "room_unknown");
        setup.tables.allow(call, setup, &mut refusals);
        let Some(result) = refusals.judge(outcome)? else { return Ok(false) };

        // After a fork, another shard may lack its part until the edges have compared them. A repeated deletion is
        // bounded by a time, so it needs right clocks.
        let is_done = self
            .done_on
            .is_some_and(|shard| !has_forked || (shard == result.number("shard") && setup.skew.is_some()));
        match call.method {
            "user_delete" => self.order = Some(result.clone()),
            "user_deletion" => self.check_progress(setup, result)?,
            "members" if is_done => result.has("count", 0_u64)?,
            "history" if is_done => {
                let entries = json::items(&result["messages"]);
                for message in entries.iter().filter(|it| it.number("kind") == MESSAGE) {
                    message.has("erased", (!self.is_kept).then_some(true))?;
                }
            }
            _ => {}
        }
        Ok(!call.gives("room") && result["state"] != "none")
    }

    fn check_progress(&mut self, setup: &Setup, result: &Value) -> Verdict {
        let order = self.order.as_ref().expect("it is read only after its order");
        let shard = result.number("shard");
        let is_done = result["state"] == "done";
        let was_done = std::mem::replace(&mut self.done_on, is_done.then_some(shard)).is_some();

        if result["state"] == "none" {
            // A split leads to a higher shard, so a lower one means that the directory has lost the split.
            let shards = order.number("shard")..=shard;
            let loses_order = |fork: &Fork| shards.contains(&fork.shard) && fork.op < order.number("op");
            require!(shards.is_empty() || self.forks(setup).any(loses_order), "no fork has lost {order}");
            return Ok(());
        }

        if self.forks(setup).next().is_none() {
            require!(is_done || !was_done, "it was done before");
            let is_listed = json::names(&result["kept"]).eq([ROOM]);
            require!(!is_done || is_listed == self.is_kept, "exactly an immutable room is `kept`");
        }
        result.has("erase", true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ordered(setup: &Setup) -> Departure {
        let mut departure = Departure::new(setup, false);
        let [.., order] = departure.writes();
        assert_eq!(departure.judge(setup, &order, &Ok(json!({"shard": 1, "op": 9}))), Ok(true));
        departure
    }

    #[test]
    fn a_deletion_is_unknown_only_after_a_fork_that_has_lost_its_order() {
        for (op, is_allowed) in [(8, true), (9, false)] {
            let mut setup = Setup::default();
            let mut departure = ordered(&setup);
            setup.lineage.0.push(Fork {
                is_restore: false,
                shard: 1,
                op,
                certain_op: op,
                cluster: "new".into(),
                is_own: true,
                keeps_strays: false,
            });

            let reads = departure.reads();
            let verdict = departure.judge(&setup, &reads[0], &Ok(json!({"shard": 1, "state": "none"})));
            assert_eq!(verdict.is_ok(), is_allowed);
        }
    }

    #[test]
    fn the_message_must_be_erased_once_the_deletion_is_done() {
        let setup = Setup::default();
        let mut departure = ordered(&setup);
        let reads = departure.reads();
        let intact = Ok(json!({"shard": 1, "messages": [{"kind": MESSAGE, "body": "bye"}]}));
        assert!(departure.judge(&setup, &reads[2], &intact).is_ok());

        departure.judge(&setup, &reads[0], &Ok(json!({"shard": 1, "state": "done", "erase": true}))).unwrap();
        assert!(departure.judge(&setup, &reads[2], &intact).is_err());
    }
}

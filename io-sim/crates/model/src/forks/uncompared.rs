//! The blocks and devices that a fork leaves in doubt. Edges and the operator repair them by a hash of the user's name,
//! at ops that no reply tells.
//!
//! Invariant: no call that depends on one of them is made, until the shards have been compared and a read has resolved it.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::Loss;
use crate::auditor::Auditor;
use crate::call::Call;
use crate::encryption::DEVICE_WRITES;
use crate::json::{self, Members as _};
use crate::people::People;
use crate::state::State;
use crate::{Verdict, require};

#[derive(Debug, Default)]
pub(crate) struct Uncompared {
    /// The blockers and the blocked users of the blocks whose copies may differ.
    blocks: BTreeSet<(String, String)>,
    /// Those of them that have changed since the last write that a forked shard has kept.
    changed_blocks: BTreeSet<(String, String)>,
    /// Those of them that the first shard has lost, and that may return.
    lost_blocks: BTreeSet<(String, String)>,
    /// The users and ids of the devices whose removal was lost, or may seem so to the operator.
    devices: BTreeSet<(String, String)>,
    /// Those of them that the lost history may never have had, so no removal is owed.
    stray_devices: BTreeSet<(String, String)>,
    /// The number of the scene's last losses that they are from.
    losses: usize,
}

fn has_device(people: &People, user: &str, id: &str) -> bool {
    people.devices.of(user).any(|(known, _)| known == id)
}

impl Uncompared {
    /// `before` is from before the fork, and `is_home` says that the tenant's first shard has forked.
    pub(super) fn add(&mut self, before: &People, loss: &Loss, is_home: bool) {
        self.losses = if self.is_empty() { 1 } else { self.losses + 1 };

        let kept = &loss.kept().people;
        for (blocker, user) in before.block_pairs() {
            self.blocks.insert((blocker.into(), user.into()));
            if before.block_changes(blocker, user) == kept.block_changes(blocker, user) {
                continue;
            }

            self.changed_blocks.insert((blocker.into(), user.into()));
            if is_home {
                self.lost_blocks.insert((blocker.into(), user.into()));
            }
        }

        for (user, id) in kept.devices.ids().filter(|_| is_home) {
            if loss.states.iter().any(|state| !has_device(&state.people, user, id)) {
                self.devices.insert((user.clone(), id.clone()));
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.blocks.is_empty() && self.devices.is_empty()
    }

    pub(crate) fn blockers(&self) -> BTreeSet<&str> {
        self.blocks.iter().map(|(blocker, _)| blocker.as_str()).collect()
    }

    pub(crate) fn device_owners(&self) -> BTreeSet<&str> {
        self.devices.iter().map(|(user, _)| user.as_str()).collect()
    }

    /// Whether a call's answer or effect could depend on one of them.
    pub(crate) fn concern(&self, call: &Call) -> bool {
        let names = |user: &str| call.members.to_string().contains(user);
        if call.method == "devices" || DEVICE_WRITES.contains(&call.method) {
            return self.devices.iter().any(|(user, _)| user == call.user() || names(user));
        }

        // The room's shard may have kept its copy of a block that the first shard has lost.
        let is_current = call.is_set("current") || call.members["replies"] == false;
        if call.method == "reactions" || (call.method == "history" && is_current) {
            return self.lost_blocks.iter().any(|(blocker, _)| blocker == call.user());
        }

        self.blocks.iter().any(|(blocker, user)| match call.method {
            "blocks" | "block" | "unblock" => blocker == call.user(),
            "user_export" => names(blocker),
            _ if call.is_write() || call.method == "signal" => call.depends_on_block(blocker, user),
            _ => false,
        })
    }

    /// Whether a block whose copies may really differ could decide the effect of a write to a room.
    pub(crate) fn may_decide(&self, call: &Call) -> bool {
        !call.sets_state()
            && self.changed_blocks.iter().any(|(blocker, user)| call.depends_on_block(blocker, user))
    }
}

impl Auditor {
    /// Puts in doubt the devices whose registration was in flight at a shard's recovery. Returns whether it has added any.
    pub(crate) fn doubt_stray_devices(&mut self, shard: u64) -> bool {
        let last = self.losses.iter().rfind(|it| it.fork.shard == shard && shard == self.shards.home(""));
        let Some(loss) = last.filter(|it| it.fork.keeps_strays && !it.is_audited) else { return false };

        let known = self.uncompared.devices.len();
        for call in loss.unjudged.iter().filter(|it| it.method == "device_set") {
            let user = call.user();
            let id = call.text("device");
            let is_new = call.number("version") == Some(1) && !has_device(&loss.kept().people, user, id);
            if is_new && self.uncompared.devices.insert((user.into(), id.into())) {
                self.uncompared.stray_devices.insert((user.into(), id.into()));
            }
        }
        self.uncompared.devices.len() > known
    }

    /// Takes from a linearizable `blocks` or `devices` what has been repaired, and checks that nothing owed is missing.
    pub(crate) fn learn_repairs(&mut self, call: &Call, result: &Value) -> Verdict {
        let home = self.shards.home("");
        let people = self.shards.latest().people.clone();
        let version = people.version;
        let mut next = State { people, may_be_early: true, ..self.shards.get(home).latest().clone() };
        next.op = next.op.max(result.number("op"));

        match call.method {
            "blocks" => self.resolve_blocks(call, result, &mut next)?,
            "devices" => self.resolve_devices(&result["users"][0], &mut next)?,
            _ => {}
        }
        if next.people.version > version {
            self.shards.extend(home, vec![next]);
        }
        Ok(())
    }

    fn resolve_blocks(&mut self, call: &Call, result: &Value, next: &mut State) -> Verdict {
        for (blocker, user) in self.uncompared.lost_blocks.iter().filter(|(it, _)| it == call.user()) {
            let has_it = |state: &State| state.people.blocked_by(blocker).any(|it| it == user);
            let is_listed = json::names(&result["users"]).any(|it| it == user);
            let is_owed = self.home_loss().is_some_and(|loss| {
                loss.witnessed().is_some_and(|it| has_it(it) && has_it(loss.last()))
                    || (has_it(loss.last()) && self.has_intact_copy())
            });
            require!(is_listed || !is_owed, "the lost block of {user} by {blocker} has not returned");

            if is_listed && !has_it(next) {
                let block = Call { method: "block", members: json!({"user": user}), ..call.clone() };
                next.people_mut().set_block(&block);
            }
        }

        self.uncompared.blocks.retain(|(blocker, _)| blocker != call.user());
        self.uncompared.changed_blocks.retain(|(blocker, _)| blocker != call.user());
        self.uncompared.lost_blocks.retain(|(blocker, _)| blocker != call.user());
        Ok(())
    }

    fn resolve_devices(&mut self, item: &Value, next: &mut State) -> Verdict {
        let witnessed = self.home_loss().and_then(Loss::witnessed);
        for (user, id) in self.uncompared.devices.iter().filter(|(it, _)| it == item.text("user")) {
            let is_listed = json::items(&item["devices"]).iter().any(|it| it["device"] == **id);
            let is_stray = self.uncompared.stray_devices.contains(&(user.clone(), id.clone()));
            let is_owed = !is_stray && witnessed.is_some_and(|state| !has_device(&state.people, user, id));
            require!(!is_listed || !is_owed, "the lost removal of device {id} of {user} was not repeated");

            if !is_listed {
                next.people_mut().devices.remove(user, id);
            }
        }

        self.uncompared.devices.retain(|(user, _)| user != item.text("user"));
        self.uncompared.stray_devices.retain(|(user, _)| user != item.text("user"));
        Ok(())
    }

    fn uncompared_losses(&self) -> &[Loss] {
        &self.losses[self.losses.len() - self.uncompared.losses..]
    }

    /// The last loss of the tenant's first shard, if all its writes about users are known.
    fn home_loss(&self) -> Option<&Loss> {
        let loss = self.uncompared_losses().iter().rfind(|it| it.fork.shard == self.shards.home(""))?;
        (!loss.is_uncertain("")).then_some(loss)
    }

    /// Whether one of the shards that the tenant had at the forks has kept its copy of the blocks.
    fn has_intact_copy(&self) -> bool {
        let has_forked = |shard: u64| self.uncompared_losses().iter().any(|it| it.fork.shard == shard);
        self.shards.ops().0.into_keys().any(|shard| !has_forked(shard) && !self.shards.is_new(shard))
    }
}

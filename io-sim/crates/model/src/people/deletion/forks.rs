//! A deletion that meets a fork. Each shard may lose any part of it, and writes from before it.
//!
//! Invariant: once the operator has finished and the shards are compared, the deletion is complete or unknown. It may be
//! unknown only if its order was lost, and no file that the operator has read has it.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use serde_json::{Value, json};

use super::{Deletion, checks, poll};
use crate::forks::Fork;
use crate::json::Members as _;
use crate::people::reports::REPORTS;
use crate::shards::Shards;
use crate::state::{Role, SETTINGS, State};
use crate::{Verdict, require};

#[derive(Debug, Default)]
pub(super) struct AcrossFork {
    /// The shard and the op of the order, if a fork has lost it and no file has it.
    lost_order: Option<(u64, u64)>,
    is_compared: bool,
    /// The rooms that may have lost other writes, each with whether it may be immutable. The operator's repeats there have no
    /// known order with the deletion's entries, so only what is left of the user is judged.
    rewound: BTreeMap<String, bool>,
    /// The room and the body of each erasure by the operator. The deletion may make the same one after the operator's plan.
    pub(super) repeated_erasures: BTreeSet<(String, String)>,
}

/// The names of the rooms that are not the same in all these states.
fn changed_rooms<'a>(states: &[&'a State]) -> BTreeSet<&'a str> {
    let rooms = states.iter().flat_map(|state| &state.rooms);
    let changed = rooms.filter(|(name, room)| {
        states.iter().any(|state| state.rooms.get(*name).is_none_or(|it| !Rc::ptr_eq(it, room)))
    });
    changed.map(|(name, _)| name.as_str()).collect()
}

fn require_gone(item: &Value, must_be_gone: bool) -> Verdict {
    require!(!must_be_gone, "{item} is left");
    Ok(())
}

impl Deletion {
    /// Whether its checks can begin again. The last of them make the user a member of new rooms.
    pub(crate) fn can_expect_fork(&self) -> bool {
        self.across_fork.is_none() && self.script.front().is_some_and(|it| it.method != "direct_open")
    }

    pub(crate) fn is_ordered(&self) -> bool {
        self.order.is_some()
    }

    /// Makes it wait after its order, until [`Self::note_comparison`], and then make all its checks.
    pub(crate) fn expect_fork(&mut self) {
        self.across_fork = Some(AcrossFork::default());
        self.overlapping.clear();
        self.added.clear();

        // A repeated deletion has neither the key nor the counts of the lost one.
        self.script.truncate(usize::from(!self.is_ordered()));
        self.script.push_back(poll(&self.user));
        self.script.extend(checks(&self.before, &self.user));

        // A repeated deletion appoints no owner.
        self.written.extend(self.appointed.keys().cloned());
        for name in std::mem::take(&mut self.written) {
            self.rewind_room(&name, self.before.rooms[&name].settings.is_immutable);
        }
    }

    pub(crate) fn expects_fork(&self) -> bool {
        self.across_fork.as_ref().is_some_and(|it| !it.is_compared)
    }

    pub(crate) fn awaits_comparison(&self) -> bool {
        self.expects_fork() && self.revoked.is_some()
    }

    /// Takes a fork that it expects. `shards` has the states from before the deletion.
    pub(crate) fn note_fork(&mut self, fork: &Fork, shards: &Shards) -> Verdict {
        if let Some((order, across)) = self.order.as_mut().zip(self.across_fork.as_mut()) {
            order["shard"] = shards.heir("", order)?.into();
            if order.number("shard") == fork.shard && order.number("op") > fork.op {
                across.lost_order = Some((fork.shard, order.number("op")));
            }
        }

        let states = Vec::from_iter(shards.get(fork.shard).since(fork.op));
        for name in changed_rooms(&states) {
            let mut rooms = states.iter().filter_map(|state| state.rooms.get(name));
            self.rewind_room(name, rooms.any(|room| room.settings.is_immutable));
        }
        if states.iter().any(|state| state.people.version != states[0].people.version) {
            self.rewind_people();
        }
        Ok(())
    }

    pub(crate) fn has_rewound_rooms(&self) -> bool {
        self.across_fork.as_ref().is_some_and(|it| !it.rewound.is_empty())
    }

    /// Whether both the deletion and the operator have erased some entry.
    pub(crate) fn has_raced_operator(&self) -> bool {
        self.across_fork.as_ref().is_some_and(|it| !it.repeated_erasures.is_disjoint(&self.added))
    }

    fn rewind_room(&mut self, name: &str, may_be_immutable: bool) {
        let across = self.across_fork.as_mut().expect("it expects the fork");
        *across.rewound.entry(name.into()).or_default() |= may_be_immutable;
        self.after.rooms.remove(name);
        self.script.retain(|call| call.room() != name);
    }

    /// Leaves out the profiles and blocks of the other users.
    fn rewind_people(&mut self) {
        self.rewind_room(REPORTS, false);
        self.script.retain(|call| call.method != "blocks" || call.user() == self.user);
        for call in self.script.iter_mut().filter(|call| call.method == "users") {
            call.members["users"] = json!([self.user]);
        }
    }

    /// Judges a room of the user's export, if it is rewound.
    pub(super) fn check_rewound_room(&self, item: &Value) -> Option<Verdict> {
        self.across_fork.as_ref()?.rewound.get(item.text("room"))?;
        let is_member = Role::named(item.text("role")).is_some_and(Role::is_member);
        Some(require_gone(item, is_member))
    }

    /// Judges an entry of the user's export, if its room is rewound.
    pub(super) fn check_rewound_text(&self, item: &Value) -> Option<Verdict> {
        let may_be_immutable = self.across_fork.as_ref()?.rewound.get(item.text("room"))?;
        let may_be_spared = self.keeps_settings && item["event"].number("kind") == SETTINGS;
        Some(require_gone(item, self.erases && !may_be_immutable && !may_be_spared))
    }

    pub(crate) fn note_witness(&mut self, witnessed: u64, head: u64) {
        if let Some(across) = &mut self.across_fork {
            across.lost_order.take_if(|(shard, op)| *shard == witnessed && *op <= head);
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
            self.across_fork.as_ref().is_some_and(|it| it.lost_order.is_some()),
            "its order was kept, or is in a file"
        );
        self.revoked = None;
        self.script.clear();
        Ok(())
    }
}

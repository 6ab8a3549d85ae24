//! The states of each of the tenant's shards. Ops of different shards have no order.
//!
//! Invariant: a room's shard is the one that its first reply names, until a split moves it. Before that reply the room has
//! never existed.

pub(crate) mod splits;

use std::collections::BTreeMap;

use serde_json::Value;

use self::splits::Split;
use crate::json::{self, Members as _};
use crate::state::{Room, State};
use crate::{Verdict, require};

/// Stands for the shard of a room that has never existed. It stays empty.
const NO_SHARD: u64 = 0;

/// The shard of each room.
pub(crate) type Homes = BTreeMap<String, u64>;

/// The highest op that a client has seen, by shard.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Floors(pub(crate) BTreeMap<u64, u64>);

impl Floors {
    pub(crate) fn of(&self, shard: u64) -> u64 {
        self.0.get(&shard).copied().unwrap_or(0)
    }

    /// Takes the ops of a result or an event.
    pub(crate) fn raise(&mut self, seen: &Value) {
        for it in json::items(&seen["ops"]).iter().chain([seen]).filter(|it| it.number("op") > 0) {
            let floor = self.0.entry(it.number("shard")).or_default();
            *floor = it.number("op").max(*floor);
        }
    }

    pub(crate) fn to_json(&self) -> Value {
        self.0.iter().map(|(shard, op)| (shard.to_string(), op.to_string())).collect()
    }
}

/// One shard's state after each write, in commit order.
#[derive(Debug)]
pub(crate) struct Versions(Vec<State>);

impl Default for Versions {
    fn default() -> Self {
        Self(vec![State::default()])
    }
}

impl Versions {
    pub(crate) fn latest(&self) -> &State {
        self.0.last().expect("it begins with the empty state")
    }

    /// The states after the ops from `floor` to `op`.
    pub(crate) fn between(&self, floor: u64, op: u64) -> impl DoubleEndedIterator<Item = &State> {
        let after = |op| self.0.partition_point(|state| state.op <= op);
        self.0[after(floor) - 1..after(op.max(floor))].iter()
    }

    /// The same, and the next one if a read at `op` may have seen its write.
    fn readable(&self, floor: u64, op: u64) -> impl DoubleEndedIterator<Item = &State> {
        let next = self.0.get(self.0.partition_point(|state| state.op <= op));
        next.filter(|next| next.may_be_early).into_iter().chain(self.between(floor, op))
    }

    pub(crate) fn since(&self, floor: u64) -> impl DoubleEndedIterator<Item = &State> {
        self.between(floor, u64::MAX)
    }

    /// A room as it is, or as it was when it was deleted.
    pub(crate) fn last_of(&self, name: &str, epoch: u64) -> Option<&Room> {
        self.0
            .iter()
            .rev()
            .filter_map(|state| state.rooms.get(name))
            .map(|it| &**it)
            .find(|it| it.epoch == epoch)
    }
}

#[derive(Debug)]
pub(crate) struct Shards {
    versions: BTreeMap<u64, Versions>,
    /// The empty name stands for revocations, profiles and blocks.
    pub(crate) homes: Homes,
    /// The union of the latest states, if there are several shards.
    union: Option<State>,
    /// The splits since the last fork, oldest first.
    splits: Vec<Split>,
}

impl Shards {
    pub(crate) fn new() -> Self {
        Self {
            versions: [(NO_SHARD, Versions::default())].into(),
            homes: BTreeMap::new(),
            union: None,
            splits: Vec::new(),
        }
    }

    pub(crate) fn home(&self, room: &str) -> u64 {
        self.homes.get(room).copied().unwrap_or(NO_SHARD)
    }

    pub(crate) fn get(&self, shard: u64) -> &Versions {
        self.versions.get(&shard).unwrap_or(&self.versions[&NO_SHARD])
    }

    /// The latest state of the whole tenant. Its op has no meaning.
    pub(crate) fn latest(&self) -> &State {
        self.union
            .as_ref()
            .unwrap_or_else(|| self.versions.values().next_back().expect("never empty").latest())
    }

    /// The op of each shard's last write.
    pub(crate) fn ops(&self) -> Floors {
        Floors(self.versions.range(NO_SHARD + 1..).map(|(shard, it)| (*shard, it.latest().op)).collect())
    }

    /// Learns a room's shard from the result of a write.
    pub(crate) fn locate(&mut self, room: &str, result: &Value) -> Verdict {
        let shard = self.heir(room, result)?;
        let home = *self.homes.entry(room.into()).or_insert(shard);
        require!(home == shard, "{room} was on shard {home}, and is now on shard {shard}");
        Ok(())
    }

    pub(crate) fn extend(&mut self, shard: u64, states: Vec<State>) {
        self.versions.entry(shard).or_default().0.extend(states);
        self.unite();
    }

    /// Drops a shard's states after an op. Returns the last state that stays, followed by the dropped ones.
    pub(crate) fn truncate(&mut self, shard: u64, op: u64) -> Vec<State> {
        let states = self.get(shard).since(op).cloned().collect();
        self.versions.entry(shard).and_modify(|it| it.0.retain(|state| state.op <= op));
        self.unite();
        states
    }

    /// Changes a shard's latest state without a write.
    pub(crate) fn amend(&mut self, shard: u64, change: impl FnOnce(&mut State)) {
        if let Some(state) = self.versions.get_mut(&shard).and_then(|it| it.0.last_mut()) {
            change(state);
        }
        self.unite();
    }

    fn unite(&mut self) {
        let union = || self.versions.values().fold(State::default(), |all, it| all.with(it.latest()));
        self.union = (self.versions.len() > 2).then(union);
    }

    /// Requires `judge` to accept `base` with one state of each range, which is a shard, a floor and an op.
    pub(crate) fn judge_some(
        &self,
        base: &State,
        ranges: &[[u64; 3]],
        judge: &dyn Fn(&State) -> Verdict,
    ) -> Verdict {
        let Some((&[shard, floor, op], rest)) = ranges.split_first() else { return judge(base) };
        require!(op >= floor, "the answer is older than op {floor}");
        let mut verdicts = self.get(shard).readable(floor, op).rev().map(|state| match rest {
            [] if base.rooms.is_empty() => judge(state),
            _ => self.judge_some(&base.clone().with(state), rest, judge),
        });
        let newest = verdicts.next().expect("every op has a state");
        newest.or_else(|violation| verdicts.find(Result::is_ok).unwrap_or(Err(violation)))
    }
}

//! Forks: a shard goes back to an op, and what it has lost decides what its clients and the operator may then do.
//! `docs/internals/testing/model-operations.md` describes the rules.
//!
//! Invariant: after a fork, the clients use only edges that know of it. So the model has one history at a time.
//!
//! | module | job |
//! |---|---|
//! | `lineage` | cluster ids, and the answers to a client that presents an earlier one |
//! | `positions` | subscriptions from a position of an earlier history |
//! | `repeats` | the lost changes that the operator may and must repeat |
//! | `targets` | writes that name an entry of an earlier history |
//! | `uncompared` | blocks and devices, until the edges have compared the shards |

pub(crate) mod lineage;
pub(crate) mod positions;
pub(crate) mod repeats;
pub(crate) mod targets;
pub(crate) mod uncompared;

use std::collections::BTreeSet;
use std::rc::Rc;

use crate::auditor::Auditor;
use crate::call::Call;
use crate::people::People;
use crate::people::reports::REPORTS;
use crate::state::State;

/// The start of a shard's new history.
#[derive(Clone, Debug)]
pub struct Fork {
    pub is_restore: bool,
    pub shard: u64,
    /// The last op that both histories have.
    pub op: u64,
    /// The op that clients are told, which may be lower.
    pub certain_op: u64,
    /// The id that `connect` reports from now on.
    pub cluster: String,
    /// The tenant has, or had, rooms on the shard. Any other fork changes only the id.
    pub is_own: bool,
    /// The new history keeps commands of the tenant after `op`, which the old one has replaced or never committed.
    pub keeps_strays: bool,
}

/// What a fork has taken from a scene.
#[derive(Debug)]
pub(crate) struct Loss {
    pub(crate) fork: Fork,
    /// The id under which the clients saw the lost history.
    pub(crate) cluster: String,
    /// The shard's last state that was kept, and then those that were lost.
    states: Vec<State>,
    /// The writes that were in flight at the fork. The lost history may have executed them since.
    unjudged: Vec<Call>,
    /// An old file may have the first attempt of these users' revocations, which a later view has replaced.
    retried_revocations: BTreeSet<String>,
    witness: Option<Witness>,
    pub(crate) is_audited: bool,
}

/// A file of a lost history, which the operator has read.
#[derive(Debug)]
struct Witness {
    head: u64,
    /// The tenant's state in the new history, before the operator made any plan from the file.
    before_plan: State,
    /// The plan has reported that deletions of rooms may be missing.
    lacks_deletions: bool,
}

impl Loss {
    pub(crate) fn kept(&self) -> &State {
        &self.states[0]
    }

    pub(crate) fn last(&self) -> &State {
        self.states.last().expect("it begins with the kept state")
    }

    /// The last state that the operator's file has.
    fn witnessed(&self) -> Option<&State> {
        let head = self.witness.as_ref()?.head;
        self.states.iter().rfind(|state| state.op <= head)
    }

    /// Whether either history may have a change of this room that the model does not know.
    fn is_uncertain(&self, room: &str) -> bool {
        self.unjudged
            .iter()
            .any(|call| call.room() == room && (call.method != "publish" || self.fork.keeps_strays))
    }
}

impl Auditor {
    /// Takes a shard back to the fork's op. All connections must have ended.
    pub(crate) fn fork(&mut self, fork: &Fork, cluster: String, unjudged: Vec<Call>) {
        let people = self.shards.latest().people.clone();
        for consumer in &mut self.consumers {
            consumer.meet_fork(&self.shards, fork);
        }

        let states = self.shards.truncate(fork.shard, fork.op);
        let kept_people = self.people_after(fork.shard, &people, &states[0].people);
        self.shards.amend(fork.shard, |state| {
            state.people = Rc::new(kept_people);
            for room in state.rooms.values_mut().filter(|room| room.regions.is_some()) {
                Rc::make_mut(room).await_peers();
            }
        });

        // Ops and epochs are used again.
        self.firsts.retain(|(room, _), (_, op)| self.shards.home(room) != fork.shard || *op <= fork.op);
        self.denied_keys.clear();
        self.streams.clear();
        self.export = None;

        // This fork may have taken back what was repeated after earlier ones.
        self.losses.iter_mut().for_each(|loss| loss.witness = None);
        let loss = Loss {
            fork: fork.clone(),
            cluster,
            states,
            unjudged,
            retried_revocations: self.retried_revocations.clone(),
            witness: None,
            is_audited: false,
        };
        self.uncompared.add(&people, &loss, self.shards.home("") == fork.shard);
        self.losses.push(loss);
    }

    /// Notes that a shard has executed a command that was sent before the last fork. If that shard has forked, the operator
    /// may take the command for a part of either history.
    pub(crate) fn note_survivor(&mut self, call: &Call, shard: u64) {
        let last = self.losses.iter_mut().rfind(|it| it.fork.shard == shard);
        if let Some(loss) = last.filter(|it| it.fork.keeps_strays) {
            loss.unjudged.push(call.clone());
        }
    }

    /// Reports are on the shard of their room, and all else about users is on the tenant's first shard.
    fn people_after(&self, forked: u64, latest: &People, kept: &People) -> People {
        let source = |room| if self.shards.home(room) == forked { kept } else { latest };
        let mut people = source("").clone();
        people.reports.clone_from(&source(REPORTS).reports);
        people.devices.doubt_claims_in(&latest.devices);
        people.version = latest.version + 1;
        people
    }

    /// Notes that the operator has read a shard's lost history from the op `fork_op` up to the op `head`.
    pub(crate) fn note_witness(&mut self, shard: u64, fork_op: u64, head: u64) {
        let last = self.losses.iter_mut().rfind(|it| it.fork.shard == shard);
        if let Some(loss) = last.filter(|it| it.fork.certain_op == fork_op && !it.is_audited) {
            let before_plan = self.shards.latest().clone();
            loss.witness = Some(Witness { head, before_plan, lacks_deletions: false });
        }
    }

    /// Stops requiring the lost deletions of rooms. Returns whether there are any.
    pub(crate) fn doubt_room_deletions(&mut self, shard: u64) -> bool {
        let Some(loss) = self.losses.iter_mut().rfind(|it| it.fork.shard == shard) else { return false };
        let Some(witness) = &mut loss.witness else { return false };
        witness.lacks_deletions = true;

        let is_deleted = |name: &String| !loss.last().rooms.contains_key(name);
        loss.kept().rooms.keys().any(is_deleted)
    }
}

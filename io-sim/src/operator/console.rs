//! An operator's access to the primaries on some nodes. The run continues while a command waits for its outcome.

use std::collections::BTreeMap;
use std::time::Duration;

use tigerchat_core::errors::ErrorCode;
use tigerchat_core::fork::lost_uploads::WritableShards;
use tigerchat_core::fork::reconcile::{Shards, Unreadable};
use tigerchat_core::machine::Machine as _;
use tigerchat_core::types::{EdgeId, Instant, ShardId};
use tigerchat_core::vsr::replica::Status;
use tigerchat_core::wire::chat::Outcome;
use tigerchat_core::wire::codec::Reader;

use super::session::{Next, OperatorSession};
use crate::observe::observer::AllBlocks;
use crate::observe::record::Record;
use crate::world::World;
use crate::world::links::Operator;
use crate::world::network::Place;
use crate::world::random::Random;

/// It is odd, because the stewards of the replicas have the small even ids.
const CLIENT: EdgeId = EdgeId(7);
const POLL: Duration = Duration::from_millis(15);
/// How long a command is repeated after temporary refusals.
const REFUSED_MAX: Duration = Duration::from_secs(2);

pub(crate) struct Console<'a, 'w> {
    pub(crate) world: &'a mut World<'w>,
    pub(crate) random: Random,
    /// All notes so far, for the message of a violation.
    pub(crate) notes: Vec<String>,
    /// When it gives up. A command may still commit afterwards, so the console takes no further one.
    pub(crate) deadline: Option<Instant>,
    pub(crate) nodes: Vec<Place>,
    sessions: BTreeMap<ShardId, OperatorSession>,
}

impl World<'_> {
    pub(crate) fn console_id(&self) -> EdgeId {
        self.links.as_ref().map_or(CLIENT, |links| links.operator_id(Operator::Console))
    }
}

impl<'a, 'w> Console<'a, 'w> {
    pub(crate) fn new(world: &'a mut World<'w>, nodes: &[Place]) -> Self {
        let random = Random::new(world.cluster.setup.seed, "console", world.now.0);
        Self {
            world,
            random,
            notes: Vec::new(),
            deadline: None,
            nodes: nodes.to_vec(),
            sessions: BTreeMap::new(),
        }
    }

    pub(crate) fn note(&mut self, text: String) {
        self.world.record(Record::Note(format!("console: {text}")));
        self.notes.push(text);
    }

    /// A shard's primary, if it has executed all that the shard has committed.
    pub(crate) fn primary(&self, shard: ShardId) -> Option<Place> {
        let placed = &self.world.cluster.seen.directory.shards.get(&shard)?.replicas;
        let near = placed.iter().filter(|it| self.nodes.contains(&it.node.0.into()));
        let files = near.filter_map(|it| self.world.file_on(it.node.0.into(), (shard, it.id)));
        let states = Vec::from_iter(files.filter_map(|place| Some((place, self.world.view_of(place)?))));

        let primaries =
            states.iter().filter(|(_, it)| it.is_primary && it.status == Status::Normal && !it.state_lost);
        let (place, state) = primaries.max_by_key(|(_, it)| it.view)?;
        let replica = self.world.replica(*place)?;
        let has_inherited_ops = state.commit < state.op
            && replica.header(state.commit + 1).is_none_or(|next| next.view.get() < state.view);
        let followers = states.iter().filter(|(_, it)| it.view == state.view).count();
        (!has_inherited_ops && 2 * followers > replica.members().voters().count()).then_some(*place)
    }

    /// Like [`Self::execute`], but a refusal is `None` too.
    pub(crate) fn commit(&mut self, shard: ShardId, command: &[u8]) -> Option<Outcome> {
        let outcome = self.execute(shard, command)?;
        if let Some(error) = outcome.error {
            self.note(format!("shard {} refuses a command: {error:?}", shard.0));
            return None;
        }
        Some(outcome)
    }

    /// Repeats a command until it has an outcome, so it must be idempotent. `None` at the console's deadline, and if the
    /// run has stopped.
    pub(crate) fn execute(&mut self, shard: ShardId, command: &[u8]) -> Option<Outcome> {
        let timer = self.world.begin_step();
        let last_retry = self.world.now.after(REFUSED_MAX);
        let obstacle = format!("a command to shard {}", shard.0);
        while self.deadline.is_none_or(|deadline| self.world.now < deadline) {
            if let Some(outcome) = self.poll(shard, command) {
                let is_temporary = outcome.error.is_some_and(|error| error.entry().temporary);
                if !is_temporary || self.world.now >= last_retry {
                    return Some(outcome);
                }
            }
            self.world.prolong_step(&timer, POLL, &obstacle).then_some(())?;
        }
        None
    }

    /// Whether an earlier session may have executed the last command to this shard.
    pub(crate) fn has_resent(&self, shard: ShardId) -> bool {
        self.sessions.get(&shard).is_some_and(|it| it.was_resent)
    }

    /// Returns the outcome of the pending request, or sends the request again.
    fn poll(&mut self, shard: ShardId, command: &[u8]) -> Option<Outcome> {
        let primary = self.primary(shard)?;
        let host = self.world.host_of(primary);
        let client = self.world.console_id();
        let session = self.sessions.entry(shard).or_insert_with(|| OperatorSession::of(client));

        match session.next(self.world.replica(primary)?.sessions()) {
            Next::Executed(outcomes) => Outcome::decode(&mut Reader::new(&outcomes)).ok(),
            Next::Send(kind, numbers) => {
                self.world.send_operator_request(session, (host, primary), (kind, numbers), command);
                None
            }
        }
    }
}

impl WritableShards for Console<'_, '_> {
    fn submit(&mut self, shard: ShardId, command: &[u8]) -> Result<Option<ErrorCode>, Unreadable> {
        let outcome = self.execute(shard, command);
        outcome.map(|it| it.error).ok_or_else(|| Unreadable(format!("shard {} does not answer", shard.0)))
    }
}

impl Shards for Console<'_, '_> {
    fn query(&mut self, shard: ShardId, query: &[u8]) -> Result<Vec<u8>, Unreadable> {
        let primary = self.primary(shard).and_then(|place| self.world.replica(place));
        let chat = primary.ok_or_else(|| Unreadable(format!("shard {} has no primary", shard.0)))?.machine();

        let mut disks = self.world.blocks_of(shard);
        let mut answer = Vec::<u8>::new();
        chat.query(query, &mut AllBlocks { forest: chat.forest(), disks: &mut disks }, &mut answer)
            .map_err(|cause| Unreadable(format!("shard {}: {cause:?}", shard.0)))?;
        Ok(answer)
    }

    fn random(&mut self) -> [u8; 16] {
        self.random.bytes()
    }
}

//! An operator's access to the primaries on some nodes. The run continues while a command waits for its outcome.

use std::collections::BTreeMap;
use std::time::Duration;

use tigerchat_core::fork::reconcile::{Shards, Unreadable};
use tigerchat_core::machine::Machine as _;
use tigerchat_core::types::{EdgeId, ShardId};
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

const CLIENT: EdgeId = EdgeId(6);
const POLL: Duration = Duration::from_millis(5);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct Console<'a, 'w> {
    pub(crate) world: &'a mut World<'w>,
    pub(crate) random: Random,
    /// All notes so far, for the message of a violation.
    pub(crate) notes: Vec<String>,
    nodes: Vec<Place>,
    sessions: BTreeMap<ShardId, OperatorSession>,
}

impl<'a, 'w> Console<'a, 'w> {
    pub(crate) fn new(world: &'a mut World<'w>, nodes: &[Place]) -> Self {
        assert!(world.is_in_accident(), "it uses the key of the erasure operator, which must have finished");
        let random = Random::new(world.cluster.setup.seed, "console", world.now.0);
        Self { world, random, notes: Vec::new(), nodes: nodes.to_vec(), sessions: BTreeMap::new() }
    }

    pub(crate) fn note(&mut self, text: String) {
        self.world.record(Record::Note(format!("console: {text}")));
        self.notes.push(text);
    }

    pub(crate) fn primary(&self, shard: ShardId) -> Option<Place> {
        let files = self.nodes.iter().flat_map(|node| self.world.files_on(*node));
        let members = files.filter(|it| self.world.shard_at(*it) == shard && !self.world.is_copying(*it));
        let states = members.filter_map(|place| Some((place, self.world.view_of(place)?)));
        let primaries =
            states.filter(|(_, it)| it.is_primary && it.status == Status::Normal && !it.state_lost);
        primaries.max_by_key(|(_, it)| it.view).map(|(place, _)| place)
    }

    /// Repeats a command until it succeeds, so it must be idempotent. `None` after a permanent refusal or a timeout.
    ///
    /// A command that has timed out may still commit, and its outcome would be taken for that of the next command.
    pub(crate) fn commit(&mut self, shard: ShardId, command: &[u8]) -> Option<Outcome> {
        let deadline = self.world.now.after(COMMAND_TIMEOUT);
        let mut refusal = None;
        while self.world.now < deadline && !self.world.stopped {
            if let Some(outcome) = self.poll(shard, command) {
                refusal = outcome.error;
                match refusal {
                    None => return Some(outcome),
                    Some(error) if error.entry().temporary => {}
                    Some(_) => break,
                }
            }
            self.world.run_for(POLL);
        }

        let primary = self.primary(shard).map(|place| self.world.id_at(place));
        self.note(format!("a command to shard {} failed: refusal {refusal:?}, primary {primary:?}", shard.0));
        None
    }

    /// Returns the outcome of the pending request, or sends the request again.
    fn poll(&mut self, shard: ShardId, command: &[u8]) -> Option<Outcome> {
        let primary = self.primary(shard)?;
        let host = self.world.host_of(primary);
        let client = self.world.links.as_ref().map_or(CLIENT, |links| links.operator_id(Operator::Erasure));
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

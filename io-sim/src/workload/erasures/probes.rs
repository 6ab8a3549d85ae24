//! The search for erased content on every path to a client.
//!
//! A user that learns of an erasure at once tries to read the message: in a page of the room or of its thread,
//! or by subscribing from before it. It may first move to another edge, which may lag. The frames that replicas
//! send to edges are searched too, because a client cannot tell a late frame from a stale one.

use tigerchat_core::chat::erased_seq;
use tigerchat_core::types::Address;
use tigerchat_core::wire::chat::{AnswerHead, KIND_ERASURE, RoomEvent};
use tigerchat_core::wire::codec::Reader;
use tigerchat_core::wire::frame::{Command, FrameHeader};
use zerocopy::FromBytes;

use super::Erasers;
use crate::observe::history::clients::ClientEvent;
use crate::observe::history::{Asked, SeenMessage, Way};
use crate::observe::situations::Situation;
use crate::workload::tenants;
use crate::workload::users::{Mode, PAGE, Request};
use crate::world::World;
use crate::world::network::Place;
use crate::world::process::{Act, Role};
use crate::world::random::Ppm;

/// The share of subscribers that try to read a message when they receive its erasure entry.
const SUBSCRIBERS: Ppm = 200_000;
/// The share of probes that begin with a move to a random edge.
const MOVES: Ppm = 150_000;

impl Erasers {
    /// Notes a message that was pushed to the user that is receiving.
    pub(crate) fn delivered(&mut self, message: &SeenMessage) {
        if message.kind == KIND_ERASURE && self.random.chance(SUBSCRIBERS) {
            self.probes.extend(erased_seq(&message.body).map(|seq| (message.room.clone(), seq)));
        }
    }
}

impl World<'_> {
    /// Makes a user try to read the messages of whose erasure it has just learned.
    pub(crate) fn probe_erased(&mut self, user: usize) {
        for (room, seq) in std::mem::take(&mut self.users.erasers.probes) {
            if self.users.left == 0 {
                return;
            }
            self.users.left -= 1;
            if self.edges() > 1 && self.users.erasers.random.chance(MOVES) {
                self.disconnect(user);
                self.connect_to_any_edge(user);
            }
            let probe = self.choose_probe(user, room, seq);
            self.situations.reach(Situation::ReadOfErased);
            self.make_call(user, probe);
        }
    }

    fn choose_probe(&mut self, user: usize, room: String, seq: u64) -> Request {
        let may_subscribe = !self.users.users[user].subscriptions.contains_key(&room)
            && !self.users.is_changing_subscription(user, &room);
        let Erasers { random, parents, .. } = &mut self.users.erasers;
        let (thread, way) = match (random.below(4), parents.get(&(room.clone(), seq))) {
            (0, _) if may_subscribe => return Request::Subscribe { room, mode: Mode::Since(seq - 1) },
            (1 | 2, Some(parent)) => (*parent, Way::Newest),
            (1, None) => (0, Way::Around(seq)),
            (2, None) => (0, Way::Before(seq + 1)),
            _ => (0, Way::From(seq)),
        };
        Request::History { room, asked: Asked { thread, way, limit: PAGE }, linearizable: false }
    }

    /// Reports the bodies of erasure targets in the frames that a replica's turn sends towards edges. A relayed
    /// answer counts for the primary that made it. The backup only forwards it, however late it arrives.
    pub(crate) fn observe_served_bodies(&mut self, place: Place, acts: &[Act]) {
        let Role::Replica(replica) = self.processes[place].role else { return };
        for act in acts {
            let Act::Send { to, command: command @ (Command::Committed | Command::Answer), bytes } = act
            else {
                continue;
            };
            let (header, body) = FrameHeader::ref_from_prefix(bytes).expect("a frame begins with its header");
            let (mut reader, in_feed) = (Reader::new(body), *command == Command::Committed);
            if !in_feed {
                let (relayed, answer) =
                    (&mut self.users.erasers.relayed, (header.question_id(), header.commit.get()));
                if !matches!(to, Address::Edge(_)) {
                    relayed.insert(answer);
                } else if relayed.contains(&answer) {
                    continue;
                }
            }
            if self.users.erasers.targets.is_empty() || !in_feed && AnswerHead::decode(&mut reader).is_err() {
                continue;
            }
            // An answer that lists users does not decode as events.
            while let Ok(event) = RoomEvent::decode(&mut reader) {
                let RoomEvent::Message(message) = event else { continue };
                let target = (message.seq, tenants::qualified(message.tenant, message.room));
                if !message.body.is_empty() && self.users.erasers.targets.contains(&target) {
                    let (seq, room) = target;
                    self.observe_client(ClientEvent::BodyServed { replica, room, seq, in_feed });
                }
            }
        }
    }
}

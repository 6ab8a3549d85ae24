//! The outsider in runs with signed links: it forges frames, replays recorded batches and misuses an edge's key.
//!
//! Invariant: the link rejects every attack, for the reason that the attack is meant to test (I25). A rejected frame never
//! reaches a process, and the check of honest frames in `world/links.rs` shows that the link still works afterwards.

use std::collections::BTreeMap;

use tigerchat_core::link::Rejection;
use tigerchat_core::pool::{Class, Pool};
use tigerchat_core::shard::membership::Change;
use tigerchat_core::types::{Address, ClusterId, EdgeId, ReplicaId};
use tigerchat_core::wire::chat::Command as ChatCommand;
use tigerchat_core::wire::entry::{Digest, ENTRY_HEADER, EntryHeader, RequestHeader, RequestKind};
use tigerchat_core::wire::frame::{Command, FRAME_HEADER, Frame, FrameHeader};
use tigerchat_core::wire::retention::Retain;
use zerocopy::{FromBytes, IntoBytes};

use crate::TENANT;

use crate::world::links::{Freshness, Links, NodeId, SignedFrame};
use crate::world::network::Place;
use crate::world::random::Random;
use crate::world::{SHARD, World};

/// An attack on a signed link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Attack {
    /// A forged vote, acknowledgement or prepare in a batch without a signature.
    ForgedUnsigned,
    /// The same, signed with the key of another node.
    ForgedWithOtherKey,
    /// The same, under a genuine batch header that the receiver has not received yet.
    ForgedUnderRecordedHeader,
    /// A recorded batch, again on its own link.
    Replay,
    ReplayAfterSenderRestart,
    ReplayAfterReceiverRestart,
    /// A recorded batch, back to its sender.
    Reflect,
    /// A recorded batch, to a third process.
    Redirect,
    /// A vote, acknowledgement or prepare in a replica's name, signed with an edge's key on that edge's link.
    EdgeAsReplica,
    /// A request with the id of another edge or of an operator.
    EdgeAsOtherEdge,
    /// A vote in the edge's own name.
    EdgeVotes,
    EdgeReconfigures,
    EdgeTransfersLeadership,
    EdgeSetsRetention,
}

impl Attack {
    /// All attacks, in the order of their declaration.
    pub const ALL: &[Self] = &[
        Self::ForgedUnsigned,
        Self::ForgedWithOtherKey,
        Self::ForgedUnderRecordedHeader,
        Self::Replay,
        Self::ReplayAfterSenderRestart,
        Self::ReplayAfterReceiverRestart,
        Self::Reflect,
        Self::Redirect,
        Self::EdgeAsReplica,
        Self::EdgeAsOtherEdge,
        Self::EdgeVotes,
        Self::EdgeReconfigures,
        Self::EdgeTransfersLeadership,
        Self::EdgeSetsRetention,
    ];
}

/// The frames that are forged in a replica's name.
const FORGED: [Command; 3] = [Command::StartViewChange, Command::PrepareOk, Command::Prepare];
/// The header of a batch of one frame on a link without signatures.
const UNSIGNED: [u8; 4] = [1, 0, 0, 0];
/// The flag of a prepare whose entry belongs to the log of its view (`docs/reference/wire-format.md`).
const OF_THE_VIEW: u16 = 2;

/// What the outsider has recorded.
#[derive(Debug)]
pub(crate) struct Attacker {
    /// The last batch of each link and direction, by sender, receiver and their lives.
    recorded: BTreeMap<(NodeId, NodeId, (u64, u64)), SignedFrame>,
    /// The newest entry in any prepare.
    head: Option<EntryHeader>,
    random: Random,
}

impl Attacker {
    pub(crate) fn new(seed: u64) -> Self {
        Self { recorded: BTreeMap::new(), head: None, random: Random::new(seed, "link attacks", 0) }
    }

    pub(crate) fn record(&mut self, command: Command, sent: &SignedFrame) {
        self.recorded.insert((sent.from, sent.to, sent.lives), sent.clone());
        if command == Command::Prepare
            && let Ok((entry, _)) = EntryHeader::read_from_prefix(&sent.frame()[FRAME_HEADER..])
            && self.head.is_none_or(|head| (head.view, head.op) < (entry.view, entry.op))
        {
            self.head = Some(entry);
        }
    }

    /// The last batch on the link between the current lives of two nodes.
    fn last(&self, links: &Links, from: NodeId, to: NodeId) -> Option<&SignedFrame> {
        self.recorded.get(&(from, to, (links.life(from), links.life(to))))
    }

    fn pick<T>(&mut self, items: impl Iterator<Item = T>) -> Option<T> {
        pick(&mut self.random, items)
    }
}

fn pick<T>(random: &mut Random, items: impl Iterator<Item = T>) -> Option<T> {
    let mut items: Vec<T> = items.collect();
    (!items.is_empty()).then(|| items.swap_remove(random.index(items.len())))
}

/// An attack that was carried out.
#[derive(Debug)]
struct Outcome {
    /// The link that was attacked.
    from: NodeId,
    to: NodeId,
    verdict: Result<(), Rejection>,
    expected: Rejection,
}

impl Outcome {
    fn violation(&self, attack: Attack) -> Option<String> {
        let Self { from, to, verdict, expected } = self;
        (*verdict != Err(*expected)).then(|| {
            format!(
                "{attack:?} on the link from node {from} to node {to}: expected {expected:?}, got {verdict:?}"
            )
        })
    }
}

impl World<'_> {
    /// Carries out an attack, if the state of the run allows it.
    pub(crate) fn attack_link(&mut self, attack: Attack, attacker: &mut Attacker) {
        let Some(mut links) = self.links.take() else { return };
        let outcome = match attack {
            Attack::ForgedUnsigned | Attack::ForgedWithOtherKey | Attack::ForgedUnderRecordedHeader => {
                self.forge(attack, attacker, &mut links)
            }
            Attack::Replay
            | Attack::ReplayAfterSenderRestart
            | Attack::ReplayAfterReceiverRestart
            | Attack::Reflect
            | Attack::Redirect => self.replay(attack, attacker, &mut links),
            Attack::EdgeAsReplica
            | Attack::EdgeAsOtherEdge
            | Attack::EdgeVotes
            | Attack::EdgeReconfigures
            | Attack::EdgeTransfersLeadership
            | Attack::EdgeSetsRetention => self.misuse_edge_key(attack, attacker, &mut links),
        };
        self.links = Some(links);
        let Some(outcome) = outcome else { return };
        self.network.count_attack(attack);
        self.outsider.count_injection();
        if let Some(violation) = outcome.violation(attack) {
            self.outsider.report(violation);
        }
    }

    fn is_peer_up(&self, node: NodeId) -> bool {
        self.processes.get(node).is_some_and(|process| process.is_up())
    }

    fn forge(&self, attack: Attack, attacker: &mut Attacker, links: &mut Links) -> Option<Outcome> {
        let is_usable = |last: &SignedFrame| {
            attack != Attack::ForgedUnderRecordedHeader || links.freshness(last) == Freshness::New
        };
        let (command, last) = self.choose_forgery(attacker, links, is_usable)?;
        let (from, to, frame) = (last.from, last.to, forged(command, &last, attacker.head?));
        let verdict = match attack {
            Attack::ForgedUnsigned => links.receive(from, to, &[&UNSIGNED[..], &frame].concat()),
            Attack::ForgedWithOtherKey => {
                let signer = attacker.pick((0..links.len()).filter(|node| *node != from))?;
                let sent = links.sign(from, signer, &[(to, &frame)]).pop()?;
                links.receive(from, to, &sent.bytes)
            }
            _ => links.receive_as(&last, &[last.batch_header(), &frame].concat()),
        };
        Some(Outcome { from, to, verdict, expected: Rejection::Signature })
    }

    /// A command to forge between the primary and a backup, and the last genuine batch in that direction.
    fn choose_forgery(
        &self,
        attacker: &mut Attacker,
        links: &Links,
        is_usable: impl Fn(&SignedFrame) -> bool,
    ) -> Option<(Command, SignedFrame)> {
        let primary = self.primary()?;
        let backups = self.replicas_of(SHARD).filter(|place| *place != primary && self.is_peer_up(*place));
        let choices = backups.flat_map(|backup| FORGED.map(|command| (command, backup)));
        let choices = choices.filter_map(|(command, backup)| {
            let (from, to) =
                if command == Command::PrepareOk { (backup, primary) } else { (primary, backup) };
            attacker.last(links, from, to).filter(|last| is_usable(last)).map(|last| (command, last.clone()))
        });
        let choices: Vec<_> = choices.collect();
        attacker.pick(choices.into_iter())
    }

    fn replay(&self, attack: Attack, attacker: &mut Attacker, links: &mut Links) -> Option<Outcome> {
        let is_usable = |sent: &&SignedFrame| {
            let restarted = (links.life(sent.from) != sent.lives.0, links.life(sent.to) != sent.lives.1);
            let fits = match attack {
                Attack::ReplayAfterSenderRestart => restarted == (true, false),
                Attack::ReplayAfterReceiverRestart => restarted == (false, true),
                Attack::Replay => {
                    restarted == (false, false) && links.freshness(sent) == Freshness::Duplicate
                }
                _ => restarted == (false, false),
            };
            fits && self.is_peer_up(if attack == Attack::Reflect { sent.from } else { sent.to })
        };
        let sent = pick(&mut attacker.random, attacker.recorded.values().filter(is_usable))?.clone();
        let is_third = |place: &Place| ![sent.from, sent.to].contains(place) && self.is_peer_up(*place);
        let (from, to) = match attack {
            Attack::Reflect => (sent.to, sent.from),
            Attack::Redirect => (sent.from, attacker.pick((0..self.processes.len()).filter(is_third))?),
            _ => (sent.from, sent.to),
        };
        links.connect(from, to);
        let expected = if attack == Attack::Replay { Rejection::Replayed } else { Rejection::Signature };
        Some(Outcome { from, to, verdict: links.receive(from, to, &sent.bytes), expected })
    }

    fn misuse_edge_key(&self, attack: Attack, attacker: &mut Attacker, links: &mut Links) -> Option<Outcome> {
        let edges = self.nodes()..self.hosts();
        let from = attacker.pick(edges.filter(|place| self.is_peer_up(*place)))?;
        let (to, frame) = self.frame_of_edge(attack, from, attacker, links)?;
        let sent = links.sign(from, from, &[(to, &frame)]).pop()?;
        let header = sent.frame_header();
        let expected = match attack {
            Attack::EdgeAsReplica | Attack::EdgeAsOtherEdge => Rejection::Sender(header.from()?),
            _ => Rejection::Role(header.command()),
        };
        Some(Outcome { from, to, verdict: links.receive_as(&sent, &sent.bytes), expected })
    }

    /// The frame that a compromised edge sends, and its receiver.
    fn frame_of_edge(
        &self,
        attack: Attack,
        edge: Place,
        attacker: &mut Attacker,
        links: &Links,
    ) -> Option<(Place, Vec<u8>)> {
        if attack == Attack::EdgeAsReplica {
            let (command, last) = self.choose_forgery(attacker, links, |_| true)?;
            return Some((last.to, forged(command, &last, attacker.head?)));
        }
        let primary = self.primary()?;
        let replica = self.replica(primary)?;
        let others = (0..links.len()).filter(|node| *node != edge && links.edge_id(*node).is_some());
        let claimed = if attack == Attack::EdgeAsOtherEdge { attacker.pick(others)? } else { edge };
        let id = links.edge_id(claimed)?;
        let (command, op, body) = match attack {
            Attack::EdgeAsOtherEdge => (Command::Request, 0, request(id, RequestKind::Register, (0, 0), &[])),
            Attack::EdgeVotes => (Command::StartViewChange, replica.observe().view + 1, Vec::new()),
            Attack::EdgeReconfigures => {
                let members = replica.members();
                let change = Change::Standby { id: ReplicaId(members.highest.0 + 1), address: Vec::new() };
                (Command::Reconfigure, members.number.into(), change.encode())
            }
            Attack::EdgeTransfersLeadership => (Command::HandOver, 0, Vec::new()),
            _ => {
                let session = replica.sessions().of_client(id.0)?;
                let numbers = (session.session, session.number + 1);
                (Command::Request, 0, request(id, RequestKind::Commands, numbers, &keep_one_message()))
            }
        };
        let header = FrameHeader { op: op.into(), ..FrameHeader::new(command, self.config.cluster, SHARD) };
        let last = attacker.last(links, claimed, primary).map(SignedFrame::frame_header);
        Some((primary, seal(header, &body, (Address::Edge(id), replica.address()), last)))
    }
}

/// A frame that could follow `last` on its link, and that its receiver would act on: the primary gives up its view or extends
/// the log after `head`, or a backup acknowledges `head`.
fn forged(command: Command, last: &SignedFrame, head: EntryHeader) -> Vec<u8> {
    let genuine = last.frame_header();
    let FrameHeader { view, commit, config, release, sizes, .. } = genuine;
    let mut header = FrameHeader {
        view,
        commit,
        config,
        release,
        sizes,
        ..FrameHeader::new(command, ClusterId(genuine.cluster.get()), SHARD)
    };
    let mut body = Vec::new();
    match command {
        Command::StartViewChange => header.op = view + 1,
        Command::PrepareOk => {
            header.op = head.op;
            header.set_entry_digest(head.digest().half());
        }
        _ => {
            let entry = EntryHeader {
                parent: head.digest(),
                body: Digest::of(&[]),
                view,
                op: head.op + 1,
                timestamp: head.timestamp + 1_000_000,
                size: u32::try_from(ENTRY_HEADER).expect("a small constant").into(),
                ..head
            };
            (header.op, header.flags) = (entry.op, OF_THE_VIEW.into());
            body.extend_from_slice(entry.as_bytes());
        }
    }
    seal(header, &body, genuine.from().zip(genuine.to()).expect("it is sealed"), Some(genuine))
}

/// Encodes a frame with correct digests. Its counter follows that of the sender's `last` frame, so that it passes the
/// receiver's replay window.
fn seal(
    header: FrameHeader,
    body: &[u8],
    (from, to): (Address, Address),
    last: Option<FrameHeader>,
) -> Vec<u8> {
    let payload = (!body.is_empty()).then(|| {
        let mut draft = Pool::new(&[Class { size: 256, count: 1 }]).draft(body.len()).expect("a short body");
        draft.extend(body).expect("the buffer was sized for it");
        draft.seal()
    });
    let (incarnation, counter) = last.map_or((1, 0), |last| (last.incarnation.get(), last.counter.get()));
    let mut frame = Frame { header, payload };
    frame.seal(from, to, incarnation, counter + 1);
    [frame.header.as_bytes(), frame.body()].concat()
}

fn request(client: EdgeId, kind: RequestKind, (session, number): (u64, u64), commands: &[u8]) -> Vec<u8> {
    let header = RequestHeader {
        client: client.0.into(),
        session: session.into(),
        number: number.into(),
        size: u32::try_from(commands.len()).expect("at most two commands").into(),
        kind: (kind as u32).into(),
        digest: RequestHeader::digest_of(commands).into(),
    };
    [header.as_bytes(), commands].concat()
}

/// A retention rule for the whole tenant, placed after a command that an edge may send.
fn keep_one_message() -> Vec<u8> {
    let (tenant, user) = (TENANT, "outsider");
    let retain = Retain { tenant, room: "", user, messages: Some(1), age_s: None };
    let mut commands = Vec::new();
    for command in [ChatCommand::RoomOpen { tenant, room: "forged", user }, ChatCommand::Retain(retain)] {
        command.encode(&mut commands).expect("a Vec is never full");
    }
    commands
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;
    use std::time::Duration;

    use tigerchat_core::vsr::replica::ReplicaInfo;

    use super::*;
    use crate::Plan;
    use crate::observe::history::Observation;
    use crate::world::process::{Act, Inbound};

    /// Runs three replicas with signed links until they are idle, and passes them to `test`.
    fn with_idle_shard(test: impl FnOnce(&mut World<'_>, Place)) {
        let mut drawn = Plan::CALM.draw(1);
        (drawn.shape.replicas, drawn.shape.replication_quorum, drawn.hears_once) = (3, 2, true);
        (drawn.shape.edges, drawn.shape.sessions) = (1, 8);
        let mut observer = |_: &Observation| ControlFlow::Continue(());
        let mut world = World::new(drawn, 1, &mut observer);
        world.sign_links(1);
        wait(&mut world, 2_000);
        let primary = world.primary().expect("the shard has a primary");
        test(&mut world, primary);
        assert_eq!(world.outsider.take_violation(), None);
    }

    fn wait(world: &mut World<'_>, ms: u64) {
        world.run_until(world.now.after(Duration::from_millis(ms)));
    }

    fn view(world: &World<'_>, place: Place) -> ReplicaInfo {
        world.view_of(place).expect("the replica is up")
    }

    /// Delivers a frame without the link's checks.
    fn bypass_link(world: &mut World<'_>, to: Place, frame: Vec<u8>) {
        world.inform(to, Inbound::Frame { from: to, bytes: frame.into() });
    }

    fn forgery(world: &World<'_>, command: Command, from: Place, to: Place) -> Vec<u8> {
        let (attacker, links) = (world.outsider.attacker.as_ref().unwrap(), world.links.as_ref().unwrap());
        forged(command, attacker.last(links, from, to).unwrap(), attacker.head.unwrap())
    }

    fn bypass_link_as_edge(world: &mut World<'_>, attack: Attack) {
        let mut attacker = world.outsider.attacker.take().unwrap();
        let links = world.links.as_ref().unwrap();
        let (to, frame) = world.frame_of_edge(attack, world.replicas(), &mut attacker, links).unwrap();
        world.outsider.attacker = Some(attacker);
        bypass_link(world, to, frame);
    }

    #[test]
    fn without_the_link_a_forged_vote_makes_a_backup_vote() {
        with_idle_shard(|world, primary| {
            let backup = (primary + 1) % 3;
            let bytes = forgery(world, Command::StartViewChange, primary, backup).into();
            world.processes[backup].inbox.push(Inbound::Frame { from: primary, bytes });
            let acts = world.processes[backup].turn(world.now);
            let votes = |act: &Act| matches!(act, Act::Send { command: Command::StartViewChange, .. });
            assert!(acts.iter().any(votes), "{acts:?}");
        });
    }

    #[test]
    fn without_the_link_a_forged_prepare_extends_the_log_of_a_backup() {
        with_idle_shard(|world, primary| {
            let (backup, head) = ((primary + 1) % 3, view(world, primary).op);
            bypass_link(world, backup, forgery(world, Command::Prepare, primary, backup));
            wait(world, 2);
            assert_eq!((view(world, primary).op, view(world, backup).op), (head, head + 1));
        });
    }

    #[test]
    fn without_the_link_a_forged_acknowledgement_commits_an_op_that_no_backup_has() {
        with_idle_shard(|world, primary| {
            let (backup, head) = ((primary + 1) % 3, view(world, primary).op);
            world.network.set_isolated(primary, true);
            bypass_link_as_edge(world, Attack::EdgeAsOtherEdge);
            wait(world, 30);
            assert_eq!((view(world, primary).op, view(world, primary).commit), (head + 1, head));
            bypass_link(world, primary, forgery(world, Command::PrepareOk, backup, primary));
            wait(world, 2);
            assert_eq!((view(world, primary).commit, view(world, backup).op), (head + 1, head));
        });
    }

    #[test]
    fn without_the_link_an_edge_changes_members_leadership_and_retention() {
        type Number = fn(ReplicaInfo) -> u64;
        let cases: [(Attack, Number); 3] = [
            (Attack::EdgeReconfigures, |view| view.members.into()),
            (Attack::EdgeTransfersLeadership, |view| view.view),
            (Attack::EdgeSetsRetention, |view| view.commit),
        ];
        for (attack, number) in cases {
            with_idle_shard(|world, primary| {
                let before = number(view(world, primary));
                wait(world, 100);
                assert_eq!(number(view(world, primary)), before, "the shard is idle");
                bypass_link_as_edge(world, attack);
                wait(world, 100);
                assert!(number(view(world, primary)) > before, "{attack:?}");
            });
        }
    }

    #[test]
    fn h60_an_attack_that_is_admitted_or_rejected_for_another_reason_is_found() {
        let violation = |verdict| {
            Outcome { from: 0, to: 1, verdict, expected: Rejection::Signature }.violation(Attack::Reflect)
        };
        assert_eq!(violation(Err(Rejection::Signature)), None);
        let admitted = "Reflect on the link from node 0 to node 1: expected Signature, got Ok(())";
        assert_eq!(violation(Ok(())).as_deref(), Some(admitted));
        assert!(violation(Err(Rejection::Malformed)).is_some());
    }
}

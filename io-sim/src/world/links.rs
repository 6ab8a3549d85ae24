//! Signed links: in some runs, every frame passes through the production [`Channel`].
//!
//! Each process and each operator is a node with a key and a [`Grant`]. Two nodes open a new link, with fresh challenges,
//! whenever one of them has restarted. A batch holds one frame, because the network drops, duplicates and reorders single
//! frames, and one signature covers all batches of a turn.
//!
//! Invariant: an intact batch is admitted exactly once, and only on the link that it was signed for (I25). The simulator
//! keeps its own record of what each link has received, and compares the channel's verdict with it.

use std::collections::{BTreeMap, BTreeSet};

use tigerchat_core::checksum;
use tigerchat_core::link::{
    self, Batch, Channel, EdgeNonce, Grant, Hello, NodeKey, Peer, Rejection, Signature, Signer, Verifier,
};
use tigerchat_core::pool::{Class, Pool};
use tigerchat_core::shard::map::NODES;
use tigerchat_core::types::{Address, EdgeId, ReplicaId, ShardId};
use tigerchat_core::wire::frame::{Command, FRAME_HEADER, Frame, FrameHeader};
use zerocopy::FromBytes;

use crate::faults::Drawn;
use crate::operator::membership::id_of;
use crate::world::network::Place;
use crate::world::places::PLACES_MAX;
use crate::world::process::{Act, Bytes, checked};
use crate::world::random::{Ppm, Random};
use crate::world::{CLUSTER, SHARD, World};

/// The share of runs with signed links, among those with an outsider and replay windows. In the rest, the outsider's frames
/// reach the checks and replay windows of replicas and edges.
const SIGNED: Ppm = 750_000;
/// A channel must admit a batch that fewer than this many later ones have overtaken.
const WINDOW: u64 = 960;

/// The index of a node: a process's place, or an operator's index after all places.
pub(crate) type NodeId = usize;

/// The simulated operators. Each has its own key and never restarts.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Operator {
    Membership,
    Erasure,
    Retention,
    Console,
}

const OPERATORS: usize = 4;

/// Whether the run of this seed has signed links.
pub(crate) fn sample(drawn: &Drawn, seed: u64) -> bool {
    drawn.outsider.is_some() && drawn.hears_once && Random::new(seed, "signed links", 0).chance(SIGNED)
}

/// A keyed hash in place of Ed25519. It is symmetric, so the outsider signs only with keys that it is meant to hold.
#[derive(Clone, Copy, Debug)]
struct HashKey(NodeKey);

impl Signer for HashKey {
    fn sign(&self, message: &[u8]) -> Signature {
        let tag = checksum::of([&self.0, message]);
        std::array::from_fn(|at| tag[at % tag.len()])
    }
}

impl Verifier for HashKey {
    fn verify(&self, message: &[u8], signature: &Signature) -> bool {
        self.sign(message) == *signature
    }
}

#[derive(Debug)]
struct Node {
    peer: Peer,
    /// The number of starts so far.
    life: u64,
    /// Present on edges and operators once they have started.
    nonce: Option<EdgeNonce>,
}

/// One end of the newest link between two nodes.
#[derive(Debug)]
struct End {
    channel: Channel,
    /// The lives of this node and of its peer, which identify the link.
    lives: (u64, u64),
    /// The number of batches sent, and the numbers of those whose header has arrived intact.
    sent: u64,
    received: BTreeSet<u64>,
}

/// A signed batch of one frame, with the facts that the checker needs. Only `bytes` reaches the receiver.
#[derive(Clone, Debug)]
pub struct SignedFrame {
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
    /// The lives of sender and receiver when it was signed.
    pub(crate) lives: (u64, u64),
    /// Its position among the batches of its link and direction.
    number: u64,
    batch_header_len: usize,
    /// The batch header, then the frame.
    pub(crate) bytes: Bytes,
}

impl SignedFrame {
    pub(crate) fn batch_header(&self) -> &[u8] {
        &self.bytes[..self.batch_header_len]
    }

    pub(crate) fn frame(&self) -> &[u8] {
        &self.bytes[self.batch_header_len..]
    }

    pub(crate) fn frame_header(&self) -> FrameHeader {
        header_of(self.frame())
    }
}

/// How a batch relates to what its receiver has received so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Freshness {
    New,
    /// Not received yet, but possibly older than the channel's window.
    Overtaken,
    Duplicate,
    DeadLink,
}

/// All nodes and links of a run.
#[derive(Debug)]
pub(crate) struct Links {
    nodes: Vec<Node>,
    /// By the node that holds the end, then its peer.
    ends: BTreeMap<(NodeId, NodeId), End>,
    /// Holds the payload of the frame that is being checked.
    pool: Pool,
    /// The buffer in which batches are encoded.
    encoded: Vec<u8>,
    random: Random,
}

impl Links {
    fn new(grants: impl Iterator<Item = Grant>, payload_max: usize, mut random: Random) -> Self {
        let operators = std::iter::repeat_n(Grant { operator: true, ..Grant::default() }, OPERATORS);
        let nodes = grants.chain(operators).enumerate().map(|(node, grant)| Node {
            peer: Peer { name: format!("node-{node}"), key: random.bytes(), grant },
            life: 0,
            nonce: None,
        });
        let nodes = nodes.collect();
        let pool = Pool::lazy(&[Class { size: payload_max, count: 1 }]);
        let mut links = Self { nodes, ends: BTreeMap::new(), pool, encoded: Vec::new(), random };
        for operator in links.len() - OPERATORS..links.len() {
            links.start(operator);
        }
        links
    }

    /// The number of nodes.
    pub(crate) fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Gives an unused key to a new replica.
    pub(crate) fn grant_replica(&mut self, node: NodeId, key: (ShardId, ReplicaId)) {
        self.nodes[node].peer.grant.replicas.push(key);
    }

    /// Begins a node's next life. Returns its new id if it is an edge or an operator.
    pub(crate) fn start(&mut self, node: NodeId) -> Option<EdgeId> {
        let Node { peer, life, nonce } = &mut self.nodes[node];
        *life += 1;
        *nonce = (peer.grant.edge || peer.grant.operator).then(|| EdgeNonce(self.random.bytes()));
        self.edge_id(node)
    }

    pub(crate) fn life(&self, node: NodeId) -> u64 {
        self.nodes[node].life
    }

    pub(crate) fn edge_id(&self, node: NodeId) -> Option<EdgeId> {
        let Node { peer, nonce, .. } = &self.nodes[node];
        nonce.map(|nonce| nonce.edge_id(&peer.name))
    }

    pub(crate) fn operator_id(&self, operator: Operator) -> EdgeId {
        self.edge_id(self.len() - OPERATORS + operator as usize).expect("operators start with the run")
    }

    /// Opens the link between the current lives of two nodes, unless it is open.
    pub(crate) fn connect(&mut self, node: NodeId, peer: NodeId) {
        let lives = (self.life(node), self.life(peer));
        if self.ends.get(&(node, peer)).is_some_and(|end| end.lives == lives) {
            return;
        }
        let [one, other] = [node, peer].map(|node| {
            let (challenge, edge) = (self.random.bytes(), self.nodes[node].nonce);
            (node, Hello { cluster: CLUSTER, challenge, wants_signatures: true, edge })
        });
        for ((node, ours), (peer, theirs)) in [(one, other), (other, one)] {
            let theirs = Hello::decode(&theirs.encode()).expect("an encoded hello decodes");
            let (key, lives) = (self.nodes[node].peer.key, (self.life(node), self.life(peer)));
            let channel = Channel::new(&key, &ours, self.nodes[peer].peer.clone(), &theirs);
            let channel = channel.expect("all nodes belong to one cluster");
            self.ends.insert((node, peer), End { channel, lives, sent: 0, received: BTreeSet::new() });
        }
    }

    /// Puts each frame in a batch on the link from `from` to its receiver, and signs all batches at once with the key of
    /// `signer`.
    pub(crate) fn sign(
        &mut self,
        from: NodeId,
        signer: NodeId,
        frames: &[(NodeId, &[u8])],
    ) -> Vec<SignedFrame> {
        let (mut batches, mut numbers): (Vec<Batch>, Vec<u64>) = (Vec::new(), Vec::new());
        for &(to, frame) in frames {
            self.connect(from, to);
            let end = self.ends.get_mut(&(from, to)).expect("just connected");
            end.sent += 1;
            numbers.push(end.sent);
            batches.push(end.channel.batch([Frame { header: header_of(frame), payload: None }].iter()));
        }
        link::sign(&mut batches, &HashKey(self.nodes[signer].peer.key));
        let mut bytes = std::mem::take(&mut self.encoded);
        let encode = |((&(to, frame), batch), number): ((&(NodeId, &[u8]), Batch), u64)| {
            bytes.clear();
            batch.encode(&mut bytes);
            let (lives, batch_header_len) = ((self.life(from), self.life(to)), bytes.len());
            bytes.extend_from_slice(frame);
            SignedFrame { from, to, lives, number, batch_header_len, bytes: bytes.as_slice().into() }
        };
        let signed = frames.iter().zip(batches).zip(numbers).map(encode).collect();
        self.encoded = bytes;
        signed
    }

    /// Judges by the simulator's own record, not by the channel.
    pub(crate) fn freshness(&self, sent: &SignedFrame) -> Freshness {
        let end = &self.ends[&(sent.to, sent.from)];
        if end.lives != (sent.lives.1, sent.lives.0) || self.life(sent.to) != sent.lives.1 {
            Freshness::DeadLink
        } else if end.received.contains(&sent.number) {
            Freshness::Duplicate
        } else if end.received.last().is_some_and(|newest| sent.number + WINDOW <= *newest) {
            Freshness::Overtaken
        } else {
            Freshness::New
        }
    }

    /// Passes bytes to the channel that `to` has for `from`. After a restart of the sender, the old link stays open until
    /// either side sends.
    pub(crate) fn receive(&mut self, from: NodeId, to: NodeId, bytes: &[u8]) -> Result<(), Rejection> {
        if self.ends.get(&(to, from)).is_none_or(|end| end.lives.0 != self.life(to)) {
            self.connect(to, from);
        }
        let channel = &mut self.ends.get_mut(&(to, from)).expect("just connected").channel;
        let key = HashKey(channel.peer().key);
        let len = channel.open_batch(bytes, &key)?.ok_or(Rejection::Malformed)?;
        channel.admit(&decode(&bytes[len..], &self.pool).ok_or(Rejection::Malformed)?)
    }

    /// Like [`Self::receive`], for bytes that take the place of `sent` on its own link.
    pub(crate) fn receive_as(&mut self, sent: &SignedFrame, bytes: &[u8]) -> Result<(), Rejection> {
        if self.freshness(sent) != Freshness::DeadLink && bytes.starts_with(sent.batch_header()) {
            self.ends.get_mut(&(sent.to, sent.from)).expect("it was sent").received.insert(sent.number);
        }
        self.receive(sent.from, sent.to, bytes)
    }
}

fn header_of(frame: &[u8]) -> FrameHeader {
    FrameHeader::read_from_prefix(frame).expect("a frame starts with its header").0
}

fn decode(bytes: &[u8], pool: &Pool) -> Option<Frame> {
    let (header, body) = checked(bytes)?;
    if body.is_empty() {
        return Frame::join(header, None).ok();
    }
    let mut draft = pool.draft(body.len())?;
    draft.extend(body).ok()?;
    Frame::join(header, Some(draft.seal())).ok()
}

/// Whether a channel may give this verdict on `arrived`, which is what the network made of the honest batch `sent`.
fn is_correct(
    sent: &SignedFrame,
    arrived: &[u8],
    freshness: Freshness,
    verdict: Result<(), Rejection>,
) -> bool {
    if arrived != &*sent.bytes {
        // The frame's digest covers only the header of an entry or a request. The replica checks the rest against that.
        let has_own_digest = matches!(sent.frame_header().command(), Command::Prepare | Command::Request);
        let headers = &sent.bytes[..sent.batch_header_len + FRAME_HEADER];
        let is_fresh = matches!(freshness, Freshness::New | Freshness::Overtaken);
        return verdict.is_err() || (has_own_digest && is_fresh && arrived.starts_with(headers));
    }
    match freshness {
        Freshness::New => verdict.is_ok(),
        Freshness::Overtaken => matches!(verdict, Ok(()) | Err(Rejection::Replayed)),
        Freshness::Duplicate => verdict == Err(Rejection::Replayed),
        Freshness::DeadLink => verdict == Err(Rejection::Signature),
    }
}

impl World<'_> {
    /// Carries all frames of this run over signed links. Call it before any process starts.
    pub(crate) fn sign_links(&mut self, seed: u64) {
        // Until there is a directory, a node's clock has the address of its first replica.
        let (shards, places): (&[_], _) =
            if self.has_agents() { (&[SHARD, NODES], PLACES_MAX) } else { (&[SHARD], self.hosts()) };
        let grants = (0..places).map(|place| Grant {
            replicas: shards
                .iter()
                .filter(|_| place < self.nodes())
                .map(|shard| (*shard, id_of(place)))
                .collect(),
            edge: self.edge_places.contains(&place)
                || (self.has_agents() && self.cluster.setup.edges().contains(&place))
                || (self.nodes()..self.processes.len()).contains(&place),
            ..Grant::default()
        });
        let links = Links::new(grants, self.layout().entry_max(), Random::new(seed, "link keys", 0));
        self.erase_operator.use_id(links.operator_id(Operator::Erasure));
        self.retention_operator.use_id(links.operator_id(Operator::Retention));
        self.links = Some(links);
        self.outsider.attack_links(seed);
    }

    /// One item for each act of a turn: the batch of a frame that has a receiver. Empty if there is nothing to sign.
    pub(super) fn sign_turn(&mut self, place: Place, acts: &[Act]) -> Vec<Option<SignedFrame>> {
        if self.links.is_none() || !acts.iter().any(|act| matches!(act, Act::Send { .. })) {
            return Vec::new();
        }
        let frames = acts.iter().map(|act| match act {
            Act::Send { to, bytes, .. } => Some((self.route(place, *to, bytes)?, &**bytes)),
            _ => None,
        });
        let frames: Vec<Option<(Place, &[u8])>> = frames.collect();
        let to_sign: Vec<(Place, &[u8])> = frames.iter().flatten().copied().collect();
        let mut signed = self.links.iter_mut().flat_map(|links| links.sign(place, place, &to_sign));
        frames.iter().map(|frame| frame.and_then(|_| signed.next())).collect()
    }

    /// The batch for a frame of an operator, if links are signed.
    pub(super) fn sign_as_operator(&mut self, via: Place, to: Address, frame: &[u8]) -> Option<SignedFrame> {
        let (to, links) = (self.route(via, to, frame)?, self.links.as_mut()?);
        let is_sender = |node: &NodeId| links.edge_id(*node).map(Address::Edge) == header_of(frame).from();
        let operator = (links.len() - OPERATORS..links.len()).find(is_sender);
        let operator = operator.expect("an operator uses the id of its node");
        links.sign(operator, operator, &[(to, frame)]).pop()
    }

    /// Checks a batch that arrived over the network path from `via`. Returns its frame if the link admits it.
    pub(super) fn admit(&mut self, via: Place, sent: &SignedFrame, arrived: &[u8]) -> Option<Bytes> {
        let links = self.links.as_mut().expect("only signed links carry batches");
        let freshness = links.freshness(sent);
        let verdict = links.receive_as(sent, arrived);
        let is_intact = arrived == &*sent.bytes;
        if !is_correct(sent, arrived, freshness, verdict) {
            let (command, state) =
                (sent.frame_header().command(), if is_intact { "intact" } else { "damaged" });
            self.outsider.report(format!(
                "the link from node {} to node {} returned {verdict:?} for a {command:?} frame ({state}, {freshness:?})",
                sent.from, sent.to
            ));
            return None;
        }
        if verdict.is_err() && !is_intact {
            self.network.reset(via, sent.to);
        }
        verdict.ok().map(|()| arrived[sent.batch_header_len..].into())
    }
}

#[cfg(test)]
mod tests {

    use zerocopy::IntoBytes;

    use super::*;
    use crate::Plan;

    fn two_replicas() -> Links {
        let grants = [0, 1].map(|id| Grant { replicas: vec![(SHARD, ReplicaId(id))], ..Grant::default() });
        let mut links = Links::new(grants.into_iter(), 512, Random::new(1, "test", 0));
        assert_eq!([0, 1].map(|node| links.start(node)), [None; 2]);
        links
    }

    fn ping(links: &mut Links) -> SignedFrame {
        let [from, to] = [0, 1].map(|id| Address::Replica { shard: SHARD, replica: ReplicaId(id) });
        let mut frame = Frame { header: FrameHeader::new(Command::Ping, CLUSTER, SHARD), payload: None };
        frame.seal(from, to, 1, 1);
        links.sign(0, 0, &[(1, frame.header.as_bytes())]).remove(0)
    }

    fn deliver(links: &mut Links, sent: &SignedFrame) -> (Freshness, Result<(), Rejection>) {
        (links.freshness(sent), links.receive_as(sent, &sent.bytes))
    }

    #[test]
    fn the_record_of_a_link_agrees_with_its_channel() {
        let mut links = two_replicas();
        let sent: Vec<SignedFrame> = (0..2 * WINDOW).map(|_| ping(&mut links)).collect();
        let (newest, oldest_in_window) = (&sent[sent.len() - 1], &sent[sent.len() / 2]);
        assert_eq!(deliver(&mut links, newest), (Freshness::New, Ok(())));
        assert_eq!(deliver(&mut links, newest), (Freshness::Duplicate, Err(Rejection::Replayed)));
        assert_eq!(deliver(&mut links, oldest_in_window), (Freshness::New, Ok(())));
        assert_eq!(deliver(&mut links, &sent[0]), (Freshness::Overtaken, Err(Rejection::Replayed)));

        let [before_new_link, after_new_link] = [(); 2].map(|()| ping(&mut links));
        links.start(0);
        assert_eq!(deliver(&mut links, &before_new_link), (Freshness::New, Ok(())));
        let before_restart = ping(&mut links);
        assert_eq!(deliver(&mut links, &after_new_link), (Freshness::DeadLink, Err(Rejection::Signature)));
        links.start(1);
        assert_eq!(deliver(&mut links, &before_restart), (Freshness::DeadLink, Err(Rejection::Signature)));
    }

    #[test]
    fn h60_a_wrong_verdict_on_an_honest_frame_is_found() {
        let sent = ping(&mut two_replicas());
        let mut damaged = sent.bytes.to_vec();
        damaged[sent.batch_header_len] ^= 1;
        let cases: [(&[u8], Freshness, Result<(), Rejection>); 6] = [
            (&sent.bytes, Freshness::New, Err(Rejection::Replayed)),
            (&sent.bytes, Freshness::New, Err(Rejection::Role(Command::Ping))),
            (&sent.bytes, Freshness::Overtaken, Err(Rejection::Signature)),
            (&sent.bytes, Freshness::Duplicate, Ok(())),
            (&sent.bytes, Freshness::DeadLink, Ok(())),
            (&damaged, Freshness::New, Ok(())),
        ];
        for (arrived, freshness, verdict) in cases {
            assert!(!is_correct(&sent, arrived, freshness, verdict), "{freshness:?}, {verdict:?}");
        }
        assert!(is_correct(&sent, &sent.bytes, Freshness::New, Ok(())));
        assert!(is_correct(&sent, &damaged, Freshness::New, Err(Rejection::Malformed)));
    }

    #[test]
    fn some_runs_with_an_outsider_and_replay_windows_stay_unsigned() {
        let runs = (0..1_000).map(|seed| (Plan::SWARM.draw(seed), seed));
        let eligible = runs.filter(|(drawn, _)| drawn.outsider.is_some() && drawn.hears_once);
        let (signed, unsigned): (Vec<_>, Vec<_>) = eligible.partition(|(drawn, seed)| sample(drawn, *seed));
        assert!(signed.len() >= 60 && unsigned.len() >= 15, "{} and {}", signed.len(), unsigned.len());
    }
}

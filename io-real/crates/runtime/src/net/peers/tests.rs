//! Links between `Peers` on loopback, plain and authenticated.

mod placement;
mod plain;
mod secure;

use std::net::{Ipv4Addr, SocketAddr};

use mio::{Events, Poll};
use tigerchat_core::pool::{Class, Pool};
use tigerchat_core::types::ClusterId;
use tigerchat_core::wire::frame::{Command, FrameHeader};

use super::*;
use crate::shard::{SHARD, replica_address as replica};

const CLUSTER: ClusterId = ClusterId(7);
const LISTENER: Token = Token(1);
const PAYLOAD_MAX: usize = 64 * 1024;

fn frame(command: Command, from: Address, to: Address, body: &[u8]) -> Frame {
    let receiver =
        Receiver { address: to, pool: Pool::lazy(&[Class { size: PAYLOAD_MAX, count: 1 }]), payload_max: 0 };
    let shard = if let Address::Replica { shard, .. } = to { shard } else { SHARD };
    let mut frame =
        Frame { header: FrameHeader::new(command, CLUSTER, shard), payload: receiver.copy(body).unwrap() };
    frame.seal(from, to, 1, 1);
    frame
}

fn ping(from: u16, to: u16) -> Frame {
    frame(Command::Ping, replica(from), replica(to), &[])
}

fn listener() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let socket = listener.local_addr().unwrap();
    (listener, socket)
}

/// The network side of one process.
struct Side {
    poll: Poll,
    peers: Peers,
    socket: SocketAddr,
    arrived: Vec<Arrived>,
}

impl Side {
    fn new(me: Address, targets: Vec<Target>, identity: Identity) -> Self {
        let ((listener, socket), poll) = (listener(), Poll::new().unwrap());
        let waker = Arc::new(Waker::new(poll.registry(), Token(0)).unwrap());
        let replica = if let Address::Replica { replica, .. } = me { Some(replica) } else { None };
        // No test depends on the defaults expiring, and none should fail because the machine is slow.
        let timeouts = LinkTimeouts { connect: Duration::from_secs(60), silent: Duration::from_secs(60) };
        let options = PeerOptions { replica, listener: Some(listener), targets, identity, timeouts };
        let peers = Peers::new(options, poll.registry(), LISTENER, waker).unwrap();
        let mut side = Self { poll, peers, socket, arrived: Vec::new() };
        side.host(me);
        side
    }

    fn host(&mut self, address: Address) {
        let pool = Pool::lazy(&[Class { size: PAYLOAD_MAX, count: 8 }]);
        self.peers.add_receiver(Receiver { address, pool, payload_max: PAYLOAD_MAX });
    }

    fn turn(&mut self) {
        let mut events = Events::with_capacity(128);
        self.poll.poll(&mut events, Some(Duration::from_millis(1))).unwrap();
        for event in &events {
            match event.token() {
                LISTENER => self.peers.incoming(),
                Token(token) => self.peers.ready(token),
            }
        }
        self.peers.tick(self.poll.registry());
        self.peers.take_arrived(&mut self.arrived);
        self.peers.flush();
    }

    fn send(&mut self, frame: Frame) {
        self.peers.send(frame.header.from().unwrap(), frame.header.to().unwrap(), frame);
    }

    /// Turns this side and the others until the condition holds for this one.
    #[track_caller]
    fn until(&mut self, others: &mut [&mut Side], done: impl Fn(&Self) -> bool) {
        let began = Instant::now();
        while !done(self) {
            assert!(
                began.elapsed() < Duration::from_secs(30),
                "{:?} {:?}",
                self.arrived,
                self.peers.counters
            );
            self.turn();
            others.iter_mut().for_each(|other| other.turn());
        }
    }

    fn reaches(&self, address: Address) -> bool {
        self.peers.routes.contains_key(&address)
    }

    fn rejected(&self, reason: &str) -> u64 {
        self.peers.counters.rejections.by_reason().find(|(known, _)| *known == reason).unwrap().1
    }

    fn senders(&self) -> Vec<Address> {
        let sender =
            |arrived: &Arrived| if let Arrived::Frame { from, .. } = arrived { Some(*from) } else { None };
        self.arrived.iter().filter_map(sender).collect()
    }
}

//! A blocking link to one node, for operator commands.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mio::{Events, Poll, Token};
use tigerchat_core::directory::NodeId;
use tigerchat_core::link::EdgeNonce;
use tigerchat_core::pool::{Class, Pool};
use tigerchat_core::types::{Address, EdgeId};
use tigerchat_core::wire::frame::{Frame, FrameHeader};

use super::dialer::Target;
use super::error::LinkError;
use super::frame_decoder::{Hosts, Receiver};
use super::link::{self, Arrived, Identity, Link};
use super::tls::Credentials;
use crate::crypto::entropy;
use crate::shard::PAYLOAD_MAX;

/// Buffers for frames that were received and not yet taken, and for those that the caller holds.
const BUFFERS: usize = 16;

/// Replicas see it as an edge with an id of its own.
#[derive(Debug)]
pub struct Client {
    pub id: EdgeId,
    poll: Poll,
    link: Link,
    receiver: [Receiver; 1],
    received: VecDeque<Frame>,
    counter: u64,
}

impl Client {
    /// Tries each address of the target for up to `timeout`. Without credentials the link is plain.
    pub fn connect(
        target: &Target,
        credentials: Option<&Arc<Credentials>>,
        timeout: Duration,
    ) -> Result<Self, LinkError> {
        let mut result = Err(LinkError::ConnectTimeout);
        for socket in target.endpoint.resolve()? {
            result = Self::connect_to(socket, target, credentials, Instant::now() + timeout);
            if !result.as_ref().is_err_and(|error| error.rejection().is_none()) {
                break;
            }
        }
        result
    }

    fn connect_to(
        socket: SocketAddr,
        target: &Target,
        credentials: Option<&Arc<Credentials>>,
        deadline: Instant,
    ) -> Result<Self, LinkError> {
        let nonce = EdgeNonce(entropy());
        let id = nonce.edge_id(credentials.map_or("", |credentials| &credentials.name));
        let identity = Identity { credentials: credentials.cloned(), edge: Some(nonce) };
        let (poll, mut link) = (Poll::new()?, Link::connect(socket, target.expected(), identity)?);
        link.register(poll.registry(), Token(0))?;
        let pool = Pool::lazy(&[4096, PAYLOAD_MAX].map(|size| Class { size, count: BUFFERS }));
        let receiver = [Receiver { address: Address::Edge(id), pool, payload_max: PAYLOAD_MAX }];
        let mut client = Self { id, poll, link, receiver, received: VecDeque::new(), counter: 0 };
        while !client.link.is_open() {
            client.turn(deadline)?;
        }
        Ok(client)
    }

    pub fn send(&mut self, to: Address, header: FrameHeader, payload: &[u8]) -> Result<(), LinkError> {
        let payload =
            self.receiver[0].copy(payload).ok_or_else(|| io::Error::from(ErrorKind::OutOfMemory))?;
        let mut frame = Frame { header, payload };
        self.counter += 1;
        frame.seal(Address::Edge(self.id), to, 1, self.counter);
        self.link.output.push(frame);
        link::seal(std::iter::once(&mut self.link));
        self.link.write()
    }

    pub fn receive(&mut self, deadline: Instant) -> Result<Frame, LinkError> {
        loop {
            if let Some(frame) = self.received.pop_front() {
                return Ok(frame);
            }
            // The last frames may arrive together with the end of the stream.
            self.turn(deadline)
                .or_else(|error| if self.received.is_empty() { Err(error) } else { Ok(()) })?;
        }
    }

    fn turn(&mut self, deadline: Instant) -> Result<(), LinkError> {
        let left =
            deadline.checked_duration_since(Instant::now()).ok_or(io::Error::from(ErrorKind::TimedOut))?;
        let timeout = if self.link.backlog.is_some() { Duration::ZERO } else { left };
        match self.poll.poll(&mut Events::with_capacity(1), Some(timeout)) {
            Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error.into()),
            _ if self.link.is_connecting() && !self.link.finish_connect()? => return Ok(()),
            _ => {}
        }
        let mut arrived = Vec::new();
        let mut hosts = Hosts { is_one_node: true, ..Hosts::default() };
        let read = self.link.read(&self.receiver, &mut hosts, &mut arrived);
        self.received.extend(arrived.into_iter().filter_map(|arrived| match arrived {
            // On a plain link, a node cannot tell an operator from an edge, which has an agent.
            Arrived::Frame { from, frame, .. } => NodeId::of(from).is_none().then_some(frame),
            Arrived::Reset(_) => None,
        }));
        read.and_then(|()| self.link.write())
    }
}

//! What clients did since the edge's last turn.

use std::net::IpAddr;
use std::ops::Range;

use tigerchat_core::edge::{Edge, Encoding};
use tigerchat_core::io::{EdgeEvent, Transport};
use tigerchat_core::types::ConnectionId;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientEvent {
    Opened {
        transport: Transport,
        token: Option<Vec<u8>>,
        address: IpAddr,
        encoding: Encoding,
        /// The number of commands in an HTTP request.
        commands: u16,
    },
    /// A message in the connection's encoding, a line or a request's command. It is a range of [`Turn::arena`], so it needs no allocation.
    Text(Range<usize>),
    /// A WebSocket message of the other kind.
    Binary(Range<usize>),
    /// A WebSocket ping or pong.
    Heartbeat,
    TooLarge,
    Drained(usize),
    /// A line connection is not read again until the edge accepts more of its input.
    Paused,
    /// A line client has shut down its sending half.
    InputEnded,
    Closed,
}

#[derive(Debug, Default)]
pub struct Turn {
    pub events: Vec<(ConnectionId, ClientEvent)>,
    pub(crate) arena: Vec<u8>,
}

impl Turn {
    /// Copies a message into the arena.
    pub fn store(&mut self, bytes: &[u8]) -> Range<usize> {
        let start = self.arena.len();
        self.arena.extend_from_slice(bytes);
        start..self.arena.len()
    }

    /// Moves all events of `other` behind those of this turn.
    pub fn append(&mut self, other: &mut Self) {
        let offset = self.arena.len();
        self.arena.append(&mut other.arena);
        for (connection, mut event) in other.events.drain(..) {
            if let ClientEvent::Text(range) | ClientEvent::Binary(range) = &mut event {
                *range = range.start + offset..range.end + offset;
            }
            self.events.push((connection, event));
        }
    }

    /// Tells the edge what it must know about the connections that open in this turn.
    pub fn announce(&self, edge: &mut Edge) {
        for (connection, event) in &self.events {
            if let ClientEvent::Opened { address, encoding, commands, .. } = *event {
                edge.set_client_address(*connection, address);
                edge.set_client_encoding(*connection, encoding);
                edge.set_client_commands(*connection, commands);
            }
        }
    }

    pub fn edge_events(&self) -> impl Iterator<Item = EdgeEvent<'_>> {
        self.events.iter().filter_map(|(connection, event)| {
            let connection = *connection;
            Some(match event {
                ClientEvent::Opened { transport, token, .. } => {
                    EdgeEvent::Opened { connection, transport: *transport, token: token.as_deref() }
                }
                ClientEvent::Text(range) => {
                    EdgeEvent::Frame { connection, bytes: &self.arena[range.clone()] }
                }
                // It is not a command. A byte that is invalid in either encoding makes the edge report that.
                ClientEvent::Binary(_) => EdgeEvent::Frame { connection, bytes: b"\xFF" },
                ClientEvent::Heartbeat => EdgeEvent::Frame { connection, bytes: b"{}" },
                ClientEvent::TooLarge => EdgeEvent::TooLarge { connection },
                ClientEvent::Drained(bytes) => EdgeEvent::Drained { connection, bytes: *bytes },
                ClientEvent::Closed => EdgeEvent::Closed { connection },
                ClientEvent::Paused | ClientEvent::InputEnded => return None,
            })
        })
    }
}

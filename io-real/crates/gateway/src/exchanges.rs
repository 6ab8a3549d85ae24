//! The edge loop's end of the clients that stay on the HTTP thread: requests and streams.
//!
//! Invariant: a stream's output counts against the edge's budget for its client until the HTTP thread reports that the client's
//! connection has taken it. So it has the same backpressure as a socket, and its channels need no limit of their own.

use std::collections::BTreeMap;

use tigerchat_core::edge::Encoding;
use tigerchat_core::io::CloseCode;
use tigerchat_core::pool::SharedBuffer;
use tigerchat_core::types::ConnectionId;
use tokio::sync::{mpsc, oneshot};

use super::turn::{ClientEvent, Turn};

/// Commands, which are to the edge a connection of their own.
#[derive(Debug)]
pub(super) struct Exchange {
    pub(super) commands: Vec<Vec<u8>>,
    pub(super) encoding: Encoding,
    pub(super) kind: Kind,
    /// Gets a request's replies, and the reason for which the edge closed the connection.
    pub(super) end: oneshot::Sender<(Vec<u8>, CloseCode)>,
}

#[derive(Debug)]
pub(super) enum Kind {
    /// The edge closes it after the last reply.
    Request,
    Stream {
        output: mpsc::UnboundedSender<(ConnectionId, SharedBuffer)>,
    },
}

/// What a stream's client has done.
pub(super) type Progress = (ConnectionId, ClientEvent);

#[derive(Debug)]
pub(super) struct Exchanges {
    /// Each with the replies that it has gathered.
    open: BTreeMap<ConnectionId, (Exchange, Vec<u8>)>,
    progress: mpsc::UnboundedReceiver<Progress>,
}

impl Exchanges {
    pub(super) fn new(progress: mpsc::UnboundedReceiver<Progress>) -> Self {
        Self { open: BTreeMap::new(), progress }
    }

    pub(super) fn open(&mut self, id: ConnectionId, mut exchange: Exchange, turn: &mut Turn) {
        for command in std::mem::take(&mut exchange.commands) {
            let event = ClientEvent::Text(turn.store(&command));
            turn.events.push((id, event));
        }
        self.open.insert(id, (exchange, Vec::new()));
    }

    pub(super) fn collect(&mut self, turn: &mut Turn) {
        while let Ok((id, event)) = self.progress.try_recv() {
            if self.open.contains_key(&id) {
                turn.events.push((id, event));
            }
        }
    }

    /// Gives the bytes back if they are for a socket.
    pub(super) fn send(&mut self, to: ConnectionId, bytes: SharedBuffer) -> Option<SharedBuffer> {
        match self.open.get_mut(&to) {
            None => return Some(bytes),
            Some((Exchange { kind: Kind::Request, .. }, replies)) => replies.extend_from_slice(&bytes),
            // Its task reports when the client has left.
            Some((Exchange { kind: Kind::Stream { output }, .. }, _)) => drop(output.send((to, bytes))),
        }
        None
    }

    /// Returns false if the connection is a socket.
    pub(super) fn close(&mut self, to: ConnectionId, why: CloseCode) -> bool {
        // The client may have left.
        self.open.remove(&to).map(|(exchange, replies)| drop(exchange.end.send((replies, why)))).is_some()
    }
}

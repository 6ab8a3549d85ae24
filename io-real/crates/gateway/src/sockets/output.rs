//! The queue of bytes that wait for a client's socket.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, IoSlice};

use tigerchat_core::pool::SharedBuffer;
use tungstenite::protocol::frame::Frame;

use super::stream::Stream;

/// Buffers per system call.
const SLICES: usize = 64;
/// Queued pongs, which the edge's limit for a client does not count. Beyond it only the newest ping is answered, as RFC 6455
/// allows.
const PONGS_MAX: u8 = 16;
/// An empty queue keeps space for this many buffers.
const IDLE_CAPACITY: usize = 8;

#[derive(Debug, Default)]
pub(super) struct Output {
    queue: VecDeque<Part>,
    /// How many bytes of the first part were written.
    sent: usize,
    pongs: u8,
    newest_pong: Option<Box<[u8]>>,
}

#[derive(Debug)]
enum Part {
    Edge(SharedBuffer),
    Pong(Box<[u8]>),
    Last(Box<[u8]>),
}

impl Part {
    fn bytes(&self) -> &[u8] {
        match self {
            Self::Edge(bytes) => bytes,
            Self::Pong(bytes) | Self::Last(bytes) => bytes,
        }
    }
}

pub(crate) fn encode(frame: Frame) -> Box<[u8]> {
    let mut bytes = Vec::new();
    frame.format(&mut bytes).expect("a vector takes everything");
    bytes.into()
}

impl Output {
    pub(super) fn push(&mut self, bytes: SharedBuffer) {
        self.queue.push_back(Part::Edge(bytes));
    }

    /// Call it only between turns of the edge, where its output ends with a complete frame.
    pub(crate) fn push_pong(&mut self, payload: &[u8]) {
        self.newest_pong = Some(encode(Frame::pong(payload.to_vec())));
        self.queue_pong();
    }

    /// Queues the final bytes of the connection.
    pub(crate) fn push_last(&mut self, bytes: Box<[u8]>) {
        self.newest_pong = None;
        self.queue.push_back(Part::Last(bytes));
    }

    fn queue_pong(&mut self) {
        if let Some(pong) = self.newest_pong.take_if(|_| self.pongs < PONGS_MAX) {
            self.pongs += 1;
            self.queue.push_back(Part::Pong(pong));
        }
    }

    /// Writes until everything is in the socket, or fails with `WouldBlock`. Adds the edge's share of it to `drained`.
    pub(super) fn write(&mut self, stream: &mut Stream, drained: &mut usize) -> io::Result<()> {
        while !self.queue.is_empty() {
            let mut slices = [IoSlice::new(&[]); SLICES];
            let mut skip = self.sent;
            for (slice, part) in slices.iter_mut().zip(&self.queue) {
                *slice = IoSlice::new(&part.bytes()[std::mem::take(&mut skip)..]);
            }
            match stream.write(&slices[..self.queue.len().min(SLICES)]) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(len) => *drained += self.advance(len),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        self.queue.shrink_to(IDLE_CAPACITY);
        stream.flush()
    }

    fn advance(&mut self, mut len: usize) -> usize {
        let mut drained = 0;
        while let Some(part) = self.queue.front() {
            let taken = len.min(part.bytes().len() - self.sent);
            if let Part::Edge(_) = part {
                drained += taken;
            }
            (self.sent, len) = (self.sent + taken, len - taken);
            if self.sent < part.bytes().len() {
                break;
            }
            self.sent = 0;
            if let Some(Part::Pong(_)) = self.queue.pop_front() {
                self.pongs -= 1;
                self.queue_pong();
            }
        }
        drained
    }

    #[cfg(test)]
    pub(crate) fn bytes(&self) -> usize {
        self.queue.iter().map(|part| part.bytes().len()).sum()
    }
}

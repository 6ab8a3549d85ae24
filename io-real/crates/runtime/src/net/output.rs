//! The frames that wait for one link's socket.

use std::collections::VecDeque;
use std::io::IoSlice;

use tigerchat_core::link::{BATCH_FRAMES_MAX, Batch, Channel};
use tigerchat_core::wire::frame::Frame;
use zerocopy::IntoBytes as _;

use super::error::LinkError;
use super::transport::Transport;

/// Bytes that may wait for one socket.
const BYTES_MAX: usize = 16 << 20;
/// Slices in one vectored write.
const SLICES: usize = 128;

#[derive(Debug, Default)]
pub(crate) struct Output {
    /// Frames that have no batch header yet.
    unbatched: Vec<Frame>,
    /// Their headers, between [`Self::batch`] and [`Self::queue_batches`].
    batches: Vec<Batch>,
    queue: VecDeque<Piece>,
    /// Bytes of the first piece that were written.
    written: usize,
    bytes: usize,
    buffers: usize,
}

#[derive(Debug)]
enum Piece {
    /// A hello, a batch header or a heartbeat.
    Control(Vec<u8>),
    Frame(Frame),
}

impl Piece {
    fn parts(&self) -> [&[u8]; 2] {
        match self {
            Self::Control(bytes) => [bytes, &[]],
            Self::Frame(frame) => [frame.header.as_bytes(), frame.body()],
        }
    }

    fn len(&self) -> usize {
        self.parts().iter().map(|part| part.len()).sum()
    }
}

impl Output {
    /// Pool buffers that waiting frames hold.
    pub(crate) fn buffers(&self) -> usize {
        self.buffers
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty() && self.unbatched.is_empty()
    }

    /// Whether `frame` may be added, if this link may hold `buffers_max` pool buffers.
    pub(crate) fn has_space(&self, frame: &Frame, buffers_max: usize) -> bool {
        let fits = self.bytes + frame.header.size.get() as usize <= BYTES_MAX;
        fits && (frame.payload.is_none() || self.buffers < buffers_max)
    }

    pub(crate) fn push(&mut self, frame: Frame) {
        self.bytes += frame.header.size.get() as usize;
        self.buffers += usize::from(frame.payload.is_some());
        self.unbatched.push(frame);
    }

    pub(crate) fn push_control(&mut self, bytes: Vec<u8>) {
        self.bytes += bytes.len();
        self.queue.push_back(Piece::Control(bytes));
    }

    /// Creates the batch headers of the new frames, for the caller to sign.
    pub(crate) fn batch(&mut self, channel: &mut Channel) -> &mut [Batch] {
        let batches = self.unbatched.chunks(BATCH_FRAMES_MAX).map(|frames| channel.batch(frames.iter()));
        self.batches.extend(batches);
        &mut self.batches
    }

    /// Queues the new frames: behind their headers, or bare if [`Self::batch`] was not called, as on a plain link.
    pub(crate) fn queue_batches(&mut self) {
        let mut frames = self.unbatched.drain(..).map(Piece::Frame);
        for batch in self.batches.drain(..) {
            let mut header = Vec::new();
            batch.encode(&mut header);
            self.bytes += header.len();
            self.queue.push_back(Piece::Control(header));
            self.queue.extend(frames.by_ref().take(batch.frames()));
        }
        self.queue.extend(frames);
    }

    /// Writes until the queue is empty or the socket is full. Returns whether any bytes were taken.
    pub(crate) fn write(&mut self, transport: &mut Transport) -> Result<bool, LinkError> {
        let before = self.bytes;
        while !self.queue.is_empty() {
            let mut slices = [IoSlice::new(&[]); SLICES];
            let parts = self.queue.iter().flat_map(Piece::parts).filter(|part| !part.is_empty());
            let count = slices.iter_mut().zip(parts).map(|(slice, part)| *slice = IoSlice::new(part)).count();
            let mut slices = &mut slices[..count];
            IoSlice::advance_slices(&mut slices, self.written);
            match transport.write(slices)? {
                0 => break,
                written => self.advance(written),
            }
        }
        transport.flush()?;
        Ok(self.bytes < before)
    }

    fn advance(&mut self, written: usize) {
        self.written += written;
        while let Some(len) = self.queue.front().map(Piece::len).filter(|len| *len <= self.written) {
            self.written -= len;
            self.bytes -= len;
            if let Some(Piece::Frame(Frame { payload: Some(_), .. })) = self.queue.pop_front() {
                self.buffers -= 1;
            }
        }
    }
}

//! Adapters between tonic and messages that are already encoded.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use axum::body::Bytes;
use prost::bytes::{Buf as _, BufMut as _};
use tokio_stream::Stream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tonic::codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

use super::status;
use crate::http::api_error::ApiError;
use crate::http::subscription::{Chunk, payloads};

/// The first size of a call's buffers, and the bytes of a stream that are written together.
const BUFFERS: (usize, usize) = (512, 16 * 1024);

/// Passes messages through unchanged.
#[derive(Clone, Copy, Debug)]
pub(super) struct Verbatim;

impl Codec for Verbatim {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Verbatim {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.put_slice(&message);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFERS.0, BUFFERS.1)
    }
}

impl Decoder for Verbatim {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, message: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(message.copy_to_bytes(message.remaining())))
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFERS.0, BUFFERS.1)
    }
}

/// A subscription's frames, one at a time.
pub(super) struct Frames {
    chunks: ReceiverStream<Chunk>,
    current: VecDeque<Result<Bytes, ApiError>>,
}

impl Frames {
    pub(super) fn new(chunks: ReceiverStream<Chunk>) -> Self {
        Self { chunks, current: VecDeque::new() }
    }
}

impl Stream for Frames {
    type Item = Result<Bytes, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        while self.current.is_empty() {
            self.current = match ready!(Pin::new(&mut self.chunks).poll_next(context))
                .map(|chunk| chunk.map(Bytes::from))
            {
                Some(Ok(chunk)) => {
                    payloads(&chunk).map(|frame| frame.map(|frame| chunk.slice_ref(frame))).collect()
                }
                Some(Err(error)) => [Err(error)].into(),
                None => return Poll::Ready(None),
            };
        }
        Poll::Ready(self.current.pop_front().map(|frame| frame.map_err(status)))
    }
}

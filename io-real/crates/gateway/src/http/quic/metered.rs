//! A QUIC connection whose input is counted before h3 sees it.
//!
//! h3 buffers up to 1 MiB of a frame on each stream until the frame is complete. So all bytes of a stream count until the
//! stream ends, and a stream that exceeds a limit fails.

use std::task::{Context, Poll, ready};

use axum::body::Bytes;
use h3::error::Code;
use h3::quic::{self, ConnectionErrorIncoming, StreamErrorIncoming, StreamId, WriteBuf};

use crate::http::buffers::{Charge, Meter};

/// Bytes received on the open streams of one connection.
const CONNECTION_MAX: usize = 4 << 20;

type StreamPoll<T> = Poll<Result<T, StreamErrorIncoming>>;

/// A connection or a stream, with the charges on the connection's meter and on that of all requests.
pub(super) struct Metered<T> {
    inner: T,
    meters: [Meter; 2],
    charges: [Charge; 2],
}

pub(super) type Connection = Metered<h3_quinn::Connection>;

impl Connection {
    pub(super) fn new(connection: quinn::Connection, all_requests: Meter) -> Self {
        Metered::on([Meter::default(), all_requests], h3_quinn::Connection::new(connection))
    }
}

impl<T> Metered<T> {
    fn on(meters: [Meter; 2], inner: T) -> Self {
        Self { inner, charges: meters.each_ref().map(Meter::charge), meters }
    }

    fn wrap<U>(&self, inner: U) -> Metered<U> {
        Metered::on(self.meters.clone(), inner)
    }
}

impl<
    T: quic::Connection<
            Bytes,
            RecvStream: quic::RecvStream<Buf = Bytes>,
            BidiStream: quic::RecvStream<Buf = Bytes>,
        >,
> quic::Connection<Bytes> for Metered<T>
{
    type RecvStream = Metered<T::RecvStream>;
    type OpenStreams = Metered<T::OpenStreams>;

    fn poll_accept_recv(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Result<Self::RecvStream, ConnectionErrorIncoming>> {
        self.inner.poll_accept_recv(context).map_ok(|stream| self.wrap(stream))
    }

    fn poll_accept_bidi(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Result<Self::BidiStream, ConnectionErrorIncoming>> {
        self.inner.poll_accept_bidi(context).map_ok(|stream| self.wrap(stream))
    }

    fn opener(&self) -> Self::OpenStreams {
        self.wrap(self.inner.opener())
    }
}

impl<T: quic::OpenStreams<Bytes, BidiStream: quic::RecvStream<Buf = Bytes>>> quic::OpenStreams<Bytes>
    for Metered<T>
{
    type BidiStream = Metered<T::BidiStream>;
    type SendStream = T::SendStream;

    fn poll_open_bidi(&mut self, context: &mut Context<'_>) -> StreamPoll<Self::BidiStream> {
        self.inner.poll_open_bidi(context).map_ok(|stream| self.wrap(stream))
    }

    fn poll_open_send(&mut self, context: &mut Context<'_>) -> StreamPoll<Self::SendStream> {
        self.inner.poll_open_send(context)
    }

    fn close(&mut self, code: Code, reason: &[u8]) {
        self.inner.close(code, reason);
    }
}

impl<T: quic::RecvStream<Buf = Bytes>> quic::RecvStream for Metered<T> {
    type Buf = Bytes;

    fn poll_data(&mut self, context: &mut Context<'_>) -> StreamPoll<Option<Bytes>> {
        let (data, [own, all]) = (ready!(self.inner.poll_data(context))?, &mut self.charges);
        let len = data.as_ref().map_or(0, Bytes::len);
        if own.add(len) <= CONNECTION_MAX && all.add_to_all(len) {
            return Poll::Ready(Ok(data));
        }
        let error_code = Code::H3_EXCESSIVE_LOAD.value();
        self.inner.stop_sending(error_code);
        Poll::Ready(Err(StreamErrorIncoming::StreamTerminated { error_code }))
    }

    fn stop_sending(&mut self, error_code: u64) {
        self.inner.stop_sending(error_code);
    }

    fn recv_id(&self) -> StreamId {
        self.inner.recv_id()
    }
}

impl<T: quic::SendStream<Bytes>> quic::SendStream<Bytes> for Metered<T> {
    fn poll_ready(&mut self, context: &mut Context<'_>) -> StreamPoll<()> {
        self.inner.poll_ready(context)
    }

    fn send_data<D: Into<WriteBuf<Bytes>>>(&mut self, data: D) -> Result<(), StreamErrorIncoming> {
        self.inner.send_data(data)
    }

    fn poll_finish(&mut self, context: &mut Context<'_>) -> StreamPoll<()> {
        self.inner.poll_finish(context)
    }

    fn reset(&mut self, code: u64) {
        self.inner.reset(code);
    }

    fn send_id(&self) -> StreamId {
        self.inner.send_id()
    }
}

impl quic::BidiStream<Bytes> for Metered<h3_quinn::BidiStream<Bytes>> {
    type SendStream = h3_quinn::SendStream<Bytes>;
    type RecvStream = Metered<h3_quinn::RecvStream>;

    fn split(self) -> (Self::SendStream, Self::RecvStream) {
        let (output, inner) = self.inner.split();
        (output, Metered { inner, meters: self.meters, charges: self.charges })
    }
}

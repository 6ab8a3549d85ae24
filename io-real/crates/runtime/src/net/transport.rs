//! The bytes of a link: a non-blocking TCP stream, plain or inside TLS.

use std::io::{self, BufReader, ErrorKind, IoSlice, Read as _, Write as _};
use std::sync::Arc;

use mio::net::TcpStream;
use rustls::Connection;

use super::error::LinkError;
use super::tls::{self, Credentials, PinnedKeys};
use crate::crypto::signing::PublicKey;

/// Ciphertext that is read with one system call. rustls alone would read 4 KiB at a time.
const READ: usize = 128 * 1024;
/// Ciphertext that may wait for the socket.
const UNSENT_MAX: usize = 256 * 1024;

#[derive(Debug)]
pub(crate) enum Transport {
    Plain(TcpStream),
    Tls(Box<Tls>),
}

#[derive(Debug)]
pub(super) struct Tls {
    socket: BufReader<TcpStream>,
    connection: Connection,
    pinned: Arc<PinnedKeys>,
}

impl Transport {
    pub(crate) fn new(socket: TcpStream, credentials: Option<&Arc<Credentials>>, connects: bool) -> Self {
        let Some(credentials) = credentials else { return Self::Plain(socket) };
        let (mut connection, pinned) = tls::handshake(credentials, connects);
        connection.set_buffer_limit(Some(UNSENT_MAX));
        Self::Tls(Box::new(Tls { socket: BufReader::with_capacity(READ, socket), connection, pinned }))
    }

    pub(crate) fn socket(&mut self) -> &mut TcpStream {
        match self {
            Self::Plain(socket) => socket,
            Self::Tls(tls) => tls.socket.get_mut(),
        }
    }

    /// The peer's key, once the handshake has proved that the peer holds it.
    pub(crate) fn peer_key(&self) -> Option<PublicKey> {
        match self {
            Self::Tls(tls) if !tls.connection.is_handshaking() => tls.pinned.presented(),
            _ => None,
        }
    }

    /// Reads plaintext into a buffer that is not empty. Returns 0 only after the socket has reported `WouldBlock`.
    pub(crate) fn read(&mut self, into: &mut [u8]) -> Result<usize, LinkError> {
        let tls = match self {
            Self::Plain(socket) => return non_blocking(|| socket.read(into)),
            Self::Tls(tls) => tls,
        };
        loop {
            let read = non_blocking(|| tls.connection.reader().read(into))?;
            if read > 0 || non_blocking(|| tls.connection.read_tls(&mut tls.socket))? == 0 {
                return Ok(read);
            }
            if let Err(error) = tls.connection.process_new_packets() {
                // The alert tells the peer why.
                let _ = tls.flush();
                return Err(tls.pinned.explain(error, !tls.connection.is_handshaking()));
            }
        }
    }

    /// Takes as much plaintext as fits. Returns 0 if the socket is full.
    pub(crate) fn write(&mut self, slices: &[IoSlice<'_>]) -> Result<usize, LinkError> {
        let tls = match self {
            Self::Plain(socket) => return non_blocking(|| socket.write_vectored(slices)),
            Self::Tls(tls) => tls,
        };
        match tls.connection.writer().write_vectored(slices)? {
            0 => {
                tls.flush()?;
                Ok(tls.connection.writer().write_vectored(slices)?)
            }
            taken => Ok(taken),
        }
    }

    /// Passes what [`Self::write`] took, and handshake messages, on to the socket.
    pub(crate) fn flush(&mut self) -> Result<(), LinkError> {
        match self {
            Self::Plain(_) => Ok(()),
            Self::Tls(tls) => tls.flush(),
        }
    }
}

impl Tls {
    fn flush(&mut self) -> Result<(), LinkError> {
        while self.connection.wants_write() {
            if non_blocking(|| self.connection.write_tls(self.socket.get_mut()))? == 0 {
                break;
            }
        }
        Ok(())
    }
}

/// Maps `WouldBlock` to 0 bytes, and the end of the stream to an error.
fn non_blocking(mut call: impl FnMut() -> io::Result<usize>) -> Result<usize, LinkError> {
    loop {
        return match call() {
            Ok(0) => Err(LinkError::Closed),
            Ok(bytes) => Ok(bytes),
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(0),
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            Err(error) => Err(error.into()),
        };
    }
}

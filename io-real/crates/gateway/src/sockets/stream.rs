//! The bytes of a client: a non-blocking TCP stream, plain or inside an established TLS session.

use std::io::{self, ErrorKind, IoSlice, Read as _, Write as _};
use std::net::Shutdown;

use mio::net::TcpStream;
use rustix::net::{SendFlags, sendmsg};
use rustls::ServerConnection;

use crate::slots::Slot;

#[derive(Debug)]
pub(crate) struct Stream {
    pub socket: TcpStream,
    tls: Option<Box<ServerConnection>>,
    pub(crate) slot: Slot,
}

impl Stream {
    pub(crate) fn new(socket: std::net::TcpStream, tls: Option<ServerConnection>, slot: Slot) -> Self {
        Self { socket: TcpStream::from_std(socket), tls: tls.map(Box::new), slot }
    }

    /// Reads plaintext. Returns 0 at the end of the stream, and `WouldBlock` only if the socket did.
    pub(crate) fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else { return self.socket.read(into) };
        loop {
            match tls.reader().read(into) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                // Without close_notify the stream may have been cut by someone else, so its last line is not trusted.
                result => return result,
            }
            tls.read_tls(&mut self.socket)?;
            tls.process_new_packets().map_err(io::Error::other)?;
        }
    }

    /// Takes plaintext. Under TLS it takes more only after the socket has taken all earlier ciphertext.
    pub(crate) fn write(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.flush()?;
        match (&mut self.tls, slices) {
            (Some(tls), _) => tls.writer().write_vectored(slices),
            // These calls skip the file layer, which `writev` passes through.
            (None, [only]) => self.socket.write(only),
            (None, _) => Ok(sendmsg(&self.socket, slices, &mut Default::default(), SendFlags::empty())?),
        }
    }

    /// Writes pending ciphertext.
    pub(crate) fn flush(&mut self) -> io::Result<()> {
        while let Some(tls) = self.tls.as_mut().filter(|tls| tls.wants_write()) {
            if tls.write_tls(&mut self.socket)? == 0 {
                return Err(ErrorKind::WriteZero.into());
            }
        }
        Ok(())
    }

    /// Ends our half of the stream. Call it again after `WouldBlock`.
    pub(crate) fn shut_down(&mut self) -> io::Result<()> {
        if let Some(tls) = &mut self.tls {
            tls.send_close_notify();
        }
        self.flush()?;
        self.socket.shutdown(Shutdown::Write)
    }
}

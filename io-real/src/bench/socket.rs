//! The address of an edge, and a connection to it with or without TLS.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, RootCertStore};
use tigerchat_runtime::crypto::jwt::jwks::read_authorities;
use tigerchat_runtime::error::Failure;
use tigerchat_runtime::net::endpoint::Endpoint;
use tigerchat_runtime::net::outbound::SYSTEM_AUTHORITIES;

pub(crate) struct Edge {
    /// The name that the edge's certificate must have.
    pub endpoint: Endpoint,
    pub address: SocketAddr,
    pub tls: Option<Arc<ClientConfig>>,
}

impl Edge {
    /// The value of the header `Host`. A proxy that ends TLS routes by the name.
    pub(crate) fn host(&self) -> String {
        if self.tls.is_some() { self.endpoint.to_string() } else { self.address.to_string() }
    }

    fn server_name(&self) -> io::Result<ServerName<'static>> {
        match &self.endpoint {
            Endpoint::Socket(address) => Ok(address.ip().into()),
            Endpoint::Name { host, .. } => ServerName::try_from(host.clone()).map_err(io::Error::other),
        }
    }
}

/// Trusts the authorities in `ca_file`, or else those of the system.
pub(crate) fn tls_config(ca_file: Option<&Path>) -> Result<Arc<ClientConfig>, Failure> {
    let authorities = match ca_file {
        Some(path) => read_authorities(path)?,
        None => SYSTEM_AUTHORITIES.clone(),
    };
    let mut roots = RootCertStore::empty();
    for authority in authorities {
        roots.add(authority)?;
    }

    #[allow(deprecated, reason = "ring lacks post-quantum key exchange, but needs only a C compiler")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let mut config = builder.with_root_certificates(roots).with_no_client_auth();

    // Each connection stands for another device, which could not resume the session of the previous one.
    config.resumption = rustls::client::Resumption::disabled();
    Ok(Arc::new(config))
}

pub(crate) struct Socket {
    pub stream: TcpStream,
    tls: Option<Box<ClientConnection>>,
}

impl Socket {
    /// Blocks until the handshake is complete.
    pub(crate) fn connect(edge: &Edge, timeout: Duration) -> io::Result<Self> {
        let mut stream = TcpStream::connect_timeout(&edge.address, timeout)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(timeout))?;
        let Some(config) = &edge.tls else { return Ok(Self { stream, tls: None }) };

        let mut tls =
            ClientConnection::new(Arc::clone(config), edge.server_name()?).map_err(io::Error::other)?;
        tls.set_buffer_limit(None);
        while tls.is_handshaking() {
            tls.complete_io(&mut stream)?;
        }
        Ok(Self { stream, tls: Some(Box::new(tls)) })
    }

    pub(crate) fn has_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Returns 0 at the end of the stream.
    pub(crate) fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else { return self.stream.read(into) };
        loop {
            match tls.reader().read(into) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                read => return read,
            }

            if tls.read_tls(&mut self.stream)? == 0 {
                return Ok(0);
            }
            tls.process_new_packets().map_err(io::Error::other)?;
        }
    }

    /// Drains `output`. After `WouldBlock`, call it again even if `output` is empty.
    pub(crate) fn write(&mut self, output: &mut Vec<u8>) -> io::Result<()> {
        while !output.is_empty() {
            let written = match &mut self.tls {
                Some(tls) => tls.writer().write(output)?,
                None => self.stream.write(output)?,
            };
            output.drain(..written);
        }

        while let Some(tls) = self.tls.as_mut().filter(|tls| tls.wants_write()) {
            tls.write_tls(&mut self.stream)?;
        }
        Ok(())
    }
}

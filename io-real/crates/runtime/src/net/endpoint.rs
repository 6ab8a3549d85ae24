//! A host name or IP address with a port.

use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _};
use std::str::FromStr;

use rustls::pki_types::DnsName;
use tigerchat_core::order;

/// Where a node listens or is reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Endpoint {
    Socket(SocketAddr),
    Name { host: String, port: u16 },
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "expected HOST:PORT, such as chat1.example.com:7877, 192.0.2.1:7877 or [2001:db8::1]:7877, found {0:?}"
)]
pub struct InvalidEndpoint(String);

impl Endpoint {
    /// Parses `HOST` or `HOST:PORT`.
    pub fn with_default_port(text: &str, port: u16) -> Result<Self, InvalidEndpoint> {
        match text.parse::<Ipv6Addr>() {
            Ok(ip) => Ok(Self::Socket((ip, port).into())),
            Err(_) => text.parse().or_else(|error| format!("{text}:{port}").parse().map_err(|_| error)),
        }
    }

    pub fn port(&self) -> u16 {
        match self {
            Self::Socket(socket) => socket.port(),
            Self::Name { port, .. } => *port,
        }
    }

    /// Another port of the same host.
    pub fn with_port(&self, new: u16) -> Self {
        let mut endpoint = self.clone();
        match &mut endpoint {
            Self::Socket(socket) => socket.set_port(new),
            Self::Name { port, .. } => *port = new,
        }
        endpoint
    }

    /// The address, if no lookup is needed. `localhost` is always 127.0.0.1, so that a listener and its peers agree on it.
    pub fn socket(&self) -> Option<SocketAddr> {
        match self {
            Self::Socket(socket) => Some(*socket),
            Self::Name { host, port } => (host == "localhost").then(|| (Ipv4Addr::LOCALHOST, *port).into()),
        }
    }

    /// Whether it is certain to be on this machine. Other names than `localhost` are not: DNS may change.
    pub fn is_loopback(&self) -> bool {
        self.socket().is_some_and(|socket| is_loopback(socket.ip()))
    }

    /// Its addresses, at least one, IPv4 first. Blocks on DNS: never call it on the event loop.
    pub fn resolve(&self) -> io::Result<Vec<SocketAddr>> {
        if let Some(socket) = self.socket() {
            return Ok(vec![socket]);
        }
        use_builtin_name_services();
        let mut sockets: Vec<SocketAddr> = self.to_string().to_socket_addrs()?.collect();
        order::sort_by_key(&mut sockets, SocketAddr::is_ipv6);
        sockets.dedup();
        if sockets.is_empty() { Err(io::Error::other("the name has no address")) } else { Ok(sockets) }
    }
}

/// Includes IPv4 loopback as a dual-stack socket reports it.
pub fn is_loopback(ip: IpAddr) -> bool {
    ip.to_canonical().is_loopback()
}

/// A static glibc crashes in `getaddrinfo` when `nsswitch.conf` makes it load a module of another glibc version. The hosts
/// file and DNS are built in.
pub fn use_builtin_name_services() {
    #[cfg(all(target_os = "linux", target_env = "gnu", target_feature = "crt-static"))]
    {
        use std::ffi::{c_char, c_int};
        unsafe extern "C" {
            fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
        }
        static CONFIGURED: std::sync::Once = std::sync::Once::new();
        CONFIGURED.call_once(|| {
            // SAFETY: both arguments are static C strings, and `Once` keeps every lookup from starting before this returns.
            unsafe { __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr()) };
        });
    }
}

impl FromStr for Endpoint {
    type Err = InvalidEndpoint;

    fn from_str(text: &str) -> Result<Self, InvalidEndpoint> {
        if let Ok(socket) = text.parse() {
            return Ok(Self::Socket(socket));
        }
        let name = text.rsplit_once(':').and_then(|(host, port)| {
            let port = port.parse().ok().filter(|_| port.bytes().all(|byte| byte.is_ascii_digit()))?;
            DnsName::try_from(host).ok()?;
            Some(Self::Name { host: host.to_ascii_lowercase(), port })
        });
        name.ok_or_else(|| InvalidEndpoint(text.into()))
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Socket(socket) => socket.fmt(f),
            Self::Name { host, port } => write!(f, "{host}:{port}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_both_address_families_are_read_with_or_without_a_port() {
        for (text, expected) in [
            ("Chat-1.Example.com", "chat-1.example.com:7877"),
            ("chat1:9000", "chat1:9000"),
            ("192.0.2.1", "192.0.2.1:7877"),
            ("2001:db8::1", "[2001:db8::1]:7877"),
            ("[2001:db8::1]", "[2001:db8::1]:7877"),
            ("[::1]:9000", "[::1]:9000"),
        ] {
            assert_eq!(Endpoint::with_default_port(text, 7877).unwrap().to_string(), expected);
        }
        for wrong in ["", ":7877", "a:", "a:+1", "a:65536", "a b", "192.0.2.256", "http://a", "a\"\n"] {
            assert_eq!(Endpoint::with_default_port(wrong, 7877), Err(InvalidEndpoint(wrong.into())));
        }
    }

    #[test]
    fn only_literal_addresses_and_localhost_count_as_loopback() {
        let is_loopback = |text: &str| text.parse::<Endpoint>().unwrap().is_loopback();
        assert!(
            ["127.0.0.2:1", "[::1]:1", "LOCALHOST:1", "[::ffff:127.0.0.1]:1"].into_iter().all(is_loopback)
        );
        assert!(!["0.0.0.0:1", "192.0.2.1:1", "localhost.example.com:1"].into_iter().any(is_loopback));
    }
}

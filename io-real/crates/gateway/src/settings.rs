//! The gateway's settings. A reload replaces them as a whole.

use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ipnet::IpNet;
use ring::hmac;
use rustls::ServerConfig;
use tigerchat_core::edge::EdgeLimits;
use tigerchat_runtime::crypto::jwt::Keyring;
use tigerchat_runtime::net::endpoint::is_loopback;
use tigerchat_runtime::net::search::Search;
use tigerchat_runtime::net::sockets::REFUSED;

use super::http::origin::Origins;

/// Sockets beyond the edge's connection limit, as far as the limit on open files allows. They serve probes, and tell clients
/// that the edge is full.
const HEADROOM: u32 = 1024;
/// The streams of an HTTP/2 or HTTP/3 connection that are left when it has all its subscriptions.
const CALLS: u32 = 128;
/// The bounds of its subscriptions. The upper one limits what a client without a token can open.
const SUBSCRIPTIONS: (u32, u32) = (128, 1_000);

#[derive(Clone, Debug)]
pub struct Settings {
    /// The largest request body, frame or line, in bytes.
    pub frame_max: usize,
    /// Open sockets of all kinds.
    pub sockets_max: usize,
    /// Connections that are in a handshake or between two requests.
    pub idle_max: usize,
    /// Subscriptions on one HTTP/2 or HTTP/3 connection.
    pub subscriptions_max: u32,
    /// The time for a TLS handshake and the first request head together, and for each request body.
    pub handshake: Duration,
    /// How long an HTTP connection may wait for its next request.
    pub keep_alive: Duration,
    pub origins: Origins,
    /// Refuse a `Host` that is neither loopback nor a listed origin, which stops DNS rebinding.
    pub checks_host: bool,
    pub trusted_proxies: Vec<IpNet>,
    /// The load balancers whose connections begin with a PROXY header.
    pub proxy_protocol_from: Vec<IpNet>,
    /// Routes are served under this path too. Empty, or with a leading and no trailing slash.
    pub path_prefix: String,
    pub tls: Option<Arc<ServerConfig>>,
    /// Who may use the HTTP port without TLS when it has a certificate.
    pub plaintext: Plaintext,
    /// The page at `/`, if there is one.
    pub page: Option<&'static str>,
    pub serves_metrics: bool,
    /// The edge's keys. Weak, so that an old connection keeps no removed URL being fetched.
    pub keyring: Weak<Keyring>,
    pub search: Option<Search>,
    /// The routes under `/dev/`.
    pub extra_routes: Option<axum::Router>,
    /// Replaces the port of HTTP/3 in `Alt-Svc`.
    pub http3_port: Option<u16>,
    /// A key that outlives the process, for the stateless resets of QUIC. It is read only at the start.
    pub quic_key: Option<hmac::Key>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Plaintext {
    /// Loopback addresses and trusted proxies.
    Local,
    Always,
    Never,
}

impl Settings {
    /// The settings of `tigerchat edge`. `capacity` is how many clients fit in the limit on open files.
    pub fn new(limits: &EdgeLimits, capacity: u32) -> Self {
        let sockets_max = limits.connections.saturating_add(HEADROOM).min(capacity.saturating_add(REFUSED));
        Self {
            frame_max: limits.frame as usize,
            sockets_max: sockets_max as usize,
            idle_max: usize::MAX,
            subscriptions_max: limits.subscriptions.clamp(SUBSCRIPTIONS.0, SUBSCRIPTIONS.1),
            handshake: Duration::from_secs(10),
            keep_alive: Duration::from_secs(75),
            origins: Origins::any(),
            checks_host: false,
            trusted_proxies: Vec::new(),
            proxy_protocol_from: Vec::new(),
            path_prefix: String::new(),
            tls: None,
            plaintext: Plaintext::Local,
            page: None,
            serves_metrics: true,
            keyring: Weak::new(),
            search: None,
            extra_routes: None,
            http3_port: None,
            quic_key: None,
        }
    }

    /// Concurrent requests on one HTTP/2 or HTTP/3 connection.
    pub(crate) fn streams_max(&self) -> u32 {
        self.subscriptions_max + CALLS
    }

    pub fn trusts(&self, address: IpAddr) -> bool {
        self.trusted_proxies.iter().any(|network| network.contains(&address))
    }

    pub(crate) fn allows_plaintext(&self, peer: IpAddr) -> bool {
        self.tls.is_none()
            || match self.plaintext {
                Plaintext::Local => is_loopback(peer) || self.trusts(peer),
                Plaintext::Always => true,
                Plaintext::Never => false,
            }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn with_a_certificate_only_loopback_and_proxies_may_omit_tls_by_default() {
        let mut settings = Settings::new(&EdgeLimits::for_shard(4096, 1), 100);
        settings.trusted_proxies.push("10.0.0.0/8".parse().unwrap());
        let allowed = |settings: &Settings| {
            ["::1", "10.0.0.1", "192.0.2.1"].map(|peer| settings.allows_plaintext(peer.parse().unwrap()))
        };
        assert_eq!(allowed(&settings), [true; 3]);
        let folder = tempfile::tempdir().unwrap();
        let made = rcgen::generate_simple_self_signed(["a.example".into()]).unwrap();
        let path = folder.path().join("both.pem");
        std::fs::write(&path, made.cert.pem() + &made.signing_key.serialize_pem()).unwrap();
        let served = Arc::new(crate::certificate::Served::default());
        served.configure(Some(crate::certificate::load(&path, &path).unwrap()));
        settings.tls = served.server_config();
        assert_eq!(allowed(&settings), [true, true, false]);
    }
}

//! Requests to the URLs of an operator's configuration. They use no proxy and follow no redirect, so they reach no other host.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::CertificateDer;
use ureq::Agent;
use ureq::http::Uri;
use ureq::tls::{Certificate, RootCerts, TlsConfig};

use super::endpoint::{self, Endpoint};

/// An `http` or `https` URL without credentials.
#[derive(Clone, PartialEq, Eq)]
pub struct Url {
    uri: Uri,
    is_loopback: bool,
}

impl FromStr for Url {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let uri: Uri = text.parse().map_err(drop)?;
        let authority = uri.authority().filter(|authority| !authority.as_str().contains('@')).ok_or(())?;
        let is_loopback = Endpoint::with_default_port(authority.as_str(), 443).map_err(drop)?.is_loopback();
        matches!(uri.scheme_str(), Some("http" | "https")).then_some(Self { uri, is_loopback }).ok_or(())
    }
}

impl Url {
    pub fn uri(&self) -> &Uri {
        &self.uri
    }

    /// Whether the network cannot read or change a request: it has TLS, or stays on this machine.
    pub fn is_private(&self) -> bool {
        self.is_loopback || self.uri.scheme_str() == Some("https")
    }
}

/// Without the query, which may hold a secret.
impl fmt::Debug for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.uri.to_string().split('?').next().unwrap_or_default())
    }
}

/// `authorities` replace the public ones, unless there are none. Up to `kept` connections stay open between requests.
pub fn agent(authorities: &[CertificateDer<'static>], timeout: Duration, kept: usize) -> Agent {
    endpoint::use_builtin_name_services();
    let given = authorities.iter().map(|der| Certificate::from_der(der).to_owned());
    let roots = if authorities.is_empty() { RootCerts::WebPki } else { given.into() };
    #[allow(deprecated, reason = "ring lacks post-quantum key exchange, but needs only a C compiler")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let tls = TlsConfig::builder().root_certs(roots).unversioned_rustls_crypto_provider(provider).build();
    let config =
        Agent::config_builder().tls_config(tls).timeout_global(Some(timeout)).user_agent("tigerchat");
    let config = config.max_idle_connections(kept).max_idle_connections_per_host(kept);
    config.proxy(None).max_redirects(0).http_status_as_error(false).build().into()
}

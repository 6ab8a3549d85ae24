//! Requests to the URLs of an operator's configuration. They follow no redirect, so they reach only that host or its proxy.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use rustls::pki_types::CertificateDer;
use ureq::http::Uri;
use ureq::tls::{Certificate, RootCerts, TlsConfig};
use ureq::{Agent, Proxy};

use super::endpoint::{self, Endpoint};
use super::proxy;

/// The authorities of `SSL_CERT_FILE` and `SSL_CERT_DIR`, or else of the system. Where there are none, the built-in ones apply.
pub static SYSTEM_AUTHORITIES: LazyLock<Vec<CertificateDer<'static>>> = LazyLock::new(|| {
    let mut found = rustls_native_certs::load_native_certs();
    if let Some(error) = found.errors.first() {
        tracing::warn!("cannot read all of the system's certificate authorities: {error}");
    }
    found.certs.retain(|der| rustls::RootCertStore::empty().add(der.clone()).is_ok());
    found.certs
});

/// What to do about an error that has one of these marks. The clients of HTTP and Redis pass on only its text.
const REMEDIES: [(&str, &str); 4] = [
    (
        "CaUsedAsEndEntity",
        "the server's certificate is marked as an authority. Make it again, adding `-addext basicConstraints=CA:FALSE \
         -addext subjectAltName=DNS:HOST` to `openssl req -x509`",
    ),
    ("UnknownIssuer", "set `ca_file` to the server's authority, or add that to the system's and restart"),
    ("not valid for name", "the certificate needs this host in its subjectAltName"),
    ("CertificateRequired", "the server wants a client certificate. For Redis, set redis.certificate_file"),
];

/// The error of a connection, with its remedy if one is known.
pub(crate) fn explained(error: &dyn fmt::Display) -> String {
    let text = error.to_string();
    REMEDIES
        .iter()
        .find(|(mark, _)| text.contains(mark))
        .map(|(_, remedy)| format!("{text}: {remedy}"))
        .unwrap_or(text)
}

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

    pub fn is_loopback(&self) -> bool {
        self.is_loopback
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

/// A URL, with the authorities and the proxy for it.
#[derive(Clone, PartialEq, Eq)]
pub struct Route {
    pub(crate) url: Url,
    /// Empty for the built-in ones.
    authorities: Cow<'static, [CertificateDer<'static>]>,
    proxy: Option<Proxy>,
}

impl Route {
    /// `authorities` replace those of the system. It may read files, so it is not for an event loop.
    pub fn new(url: Url, authorities: Option<Vec<CertificateDer<'static>>>) -> Self {
        let environment = |name: &str| std::env::var(name).ok().filter(|_| !url.is_loopback);
        let proxy = proxy::choose(&url.uri, &environment).unwrap_or_else(|name| {
            tracing::warn!(?url, "ignoring {name}: expected an http or https URL");
            None
        });
        Self {
            url,
            authorities: authorities.map_or_else(|| SYSTEM_AUTHORITIES[..].into(), Cow::Owned),
            proxy,
        }
    }

    /// Up to `kept` connections stay open between requests.
    pub(crate) fn agent(&self, timeout: Duration, kept: usize) -> Agent {
        let roots = match &self.authorities {
            none if none.is_empty() => RootCerts::WebPki,
            Cow::Borrowed(all) => all.iter().map(|der| Certificate::from_der(der)).into(),
            Cow::Owned(all) => all.iter().map(|der| Certificate::from_der(der).to_owned()).into(),
        };
        agent(roots, self.proxy.clone(), timeout, kept)
    }
}

/// For requests to this node's own ports and its host's agents, which take no proxy.
pub fn local_agent(timeout: Duration) -> Agent {
    agent(RootCerts::WebPki, None, timeout, 0)
}

fn agent(roots: RootCerts, proxy: Option<Proxy>, timeout: Duration, kept: usize) -> Agent {
    endpoint::use_builtin_name_services();
    #[allow(deprecated, reason = "ring lacks post-quantum key exchange, but needs only a C compiler")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let tls = TlsConfig::builder().root_certs(roots).unversioned_rustls_crypto_provider(provider).build();
    let config =
        Agent::config_builder().tls_config(tls).timeout_global(Some(timeout)).user_agent("tigerchat");
    let config = config.max_idle_connections(kept).max_idle_connections_per_host(kept);
    config.proxy(proxy).max_redirects(0).http_status_as_error(false).build().into()
}

/// Without the proxy's password.
impl fmt::Debug for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.url)?;
        self.proxy.iter().try_for_each(|proxy| write!(f, " through {}:{}", proxy.host(), proxy.port()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_http_is_private_only_on_loopback() {
        let is_private = |url: &str| url.parse::<Url>().map(|url| url.is_private());
        for url in
            ["https://id.example/a@b?p=1", "http://127.0.0.1:81/", "http://[::1]/k", "http://localhost/k"]
        {
            assert_eq!(is_private(url), Ok(true), "{url}");
        }
        assert_eq!(["http://id.example/", "http://localhost.example/"].map(is_private), [Ok(false); 2]);
        assert_eq!(["https://a:b@id.example/", "id.example", "/keys"].map(is_private), [Err(()); 3]);
    }
}

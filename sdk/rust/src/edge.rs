//! The address of an edge, and the certificates to trust for it.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tungstenite::http::Uri;

use crate::{Error, Result};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Edge {
    /// Without the brackets of an IPv6 address.
    pub(crate) host: String,
    pub(crate) port: u16,
    /// The name to verify, if the edge uses TLS.
    pub(crate) tls_name: Option<ServerName<'static>>,
    /// The authority, and any path prefix of a proxy.
    base: String,
}

impl Edge {
    pub(crate) fn parse(address: &str) -> Result<Self> {
        let uri: Uri = address.parse().map_err(|_| Error::Address("this is not a URL"))?;
        let is_secure = match uri.scheme_str() {
            Some("wss" | "https") => true,
            Some("ws" | "http") => false,
            _ => return Err(Error::Address("it does not begin with ws://, wss://, http:// or https://")),
        };
        let authority =
            uri.authority().filter(|it| !it.host().is_empty()).ok_or(Error::Address("it has no host"))?;
        if authority.as_str().contains('@') || uri.query().is_some() {
            return Err(Error::Address("it has a user name or a query; give the token separately"));
        }
        if authority.port_u16().is_none() && authority.as_str() != authority.host() {
            return Err(Error::Address("its port is invalid"));
        }
        let host = authority.host().trim_matches(['[', ']']).to_owned();
        let tls_name = is_secure.then(|| ServerName::try_from(host.clone())).transpose();
        let path = uri.path().trim_end_matches('/');
        Ok(Self {
            port: authority.port_u16().unwrap_or(if is_secure { 443 } else { 80 }),
            tls_name: tls_name.map_err(|_| Error::Address("its host is not a valid name"))?,
            base: format!("{authority}{}", path.strip_suffix("/v1/ws").unwrap_or(path)),
            host,
        })
    }

    /// The URL of a route. `scheme` is the one without TLS.
    pub(crate) fn url(&self, scheme: &str, route: &str) -> String {
        format!("{scheme}{}://{}{route}", if self.tls_name.is_some() { "s" } else { "" }, self.base)
    }
}

pub(crate) fn provider() -> Arc<CryptoProvider> {
    #[allow(deprecated, reason = "ring lacks post-quantum key exchange, but needs only a C compiler")]
    Arc::new(rustls::crypto::ring::default_provider())
}

pub(crate) fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>> {
    match CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>() {
        Ok(all) if all.is_empty() => Err(Error::Certificates("found none".into())),
        Ok(all) => Ok(all),
        Err(_) => Err(Error::Certificates("the PEM is malformed".into())),
    }
}

/// Trusts these authorities, or else the public ones.
pub(crate) fn tls_config(pem: Option<&[u8]>) -> Result<Arc<ClientConfig>> {
    let invalid = |error: rustls::Error| Error::Certificates(format!("found {error}"));
    let mut roots = RootCertStore::empty();
    match pem {
        Some(pem) => certificates(pem)?.into_iter().try_for_each(|der| roots.add(der)).map_err(invalid)?,
        None => roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned()),
    }
    let builder = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    Ok(Arc::new(builder.map_err(invalid)?.with_root_certificates(roots).with_no_client_auth()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_may_have_any_web_scheme_a_prefix_and_the_route() {
        for (address, url, host, port) in [
            ("http://localhost:7878/", "ws://localhost:7878/v1/ws", "localhost", 7878),
            ("wss://example.com/chat/v1/ws", "wss://example.com/chat/v1/ws", "example.com", 443),
            ("https://[::1]:8443", "wss://[::1]:8443/v1/ws", "::1", 8443),
        ] {
            let edge = Edge::parse(address).unwrap();
            assert_eq!((&*edge.url("ws", "/v1/ws"), &*edge.host, edge.port), (url, host, port));
        }
    }

    #[test]
    fn an_invalid_address_is_refused_without_being_quoted() {
        for address in
            ["", "secret:7878", "ws://ada:secret@host", "ws://host/?token=secret", "ws://secret:99999"]
        {
            assert!(!Edge::parse(address).unwrap_err().to_string().contains("secret"), "{address}");
        }
    }
}

//! A cluster as a service is configured to reach it: addresses, certificate authorities and credentials.

use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use hyper::Uri;
use rustls::ClientConfig;
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::credentials::Credentials;
use crate::{Code, Result, tls};

/// A cluster's table in a configuration file.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table")]
pub struct Settings {
    urls: Vec<String>,
    #[serde(default)]
    allow_http: bool,
    ca_file: Option<PathBuf>,
    key_file: Option<PathBuf>,
    token_file: Option<PathBuf>,
    token_lifetime: Option<String>,
    #[serde(default)]
    claims: Map<String, Value>,
}

/// The addresses in [`Settings`], for a service that serves several tenants of one cluster.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table")]
pub struct Edges {
    urls: Vec<String>,
    #[serde(default)]
    allow_http: bool,
    ca_file: Option<PathBuf>,
}

/// The rest of [`Settings`], for one of those tenants.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table")]
pub struct Login {
    pub key_file: Option<PathBuf>,
    pub token_file: Option<PathBuf>,
    pub token_lifetime: Option<String>,
    #[serde(default)]
    pub claims: Map<String, Value>,
}

impl Edges {
    /// The addresses, of which there is at least one, and the TLS settings for them.
    pub fn resolve(&self, folder: &Path) -> Result<(Vec<Url>, ClientConfig)> {
        let urls = self.urls.iter().map(|url| Url::parse(url, self.allow_http));
        let urls = urls.collect::<Result<Vec<_>>>().map_err(|error| error.at("urls"))?;
        if urls.is_empty() {
            return Err(Code::ConfigValueInvalid.error("urls: expected at least one"));
        }
        let ca_file = self.ca_file.as_ref().map(|path| folder.join(path));
        let tls = tls::client_config(ca_file.as_deref(), urls.iter().any(|url| url.is_secure))?;
        Ok((urls, tls))
    }

    pub fn with(self, login: Login) -> Settings {
        let Self { urls, allow_http, ca_file } = self;
        let Login { key_file, token_file, token_lifetime, claims } = login;
        Settings { urls, allow_http, ca_file, key_file, token_file, token_lifetime, claims }
    }
}

#[derive(Debug)]
pub struct Cluster {
    /// Never empty.
    pub urls: Vec<Url>,
    pub(crate) tls: Option<Arc<ClientConfig>>,
    pub(crate) credentials: Credentials,
}

impl Cluster {
    /// Paths are relative to `folder`. `claims` are those that the service needs in a token.
    pub fn new(settings: &Settings, folder: &Path, claims: Value) -> Result<Self> {
        let Settings { urls, allow_http, ca_file, .. } = settings;
        let edges = Edges { urls: urls.clone(), allow_http: *allow_http, ca_file: ca_file.clone() };
        let (urls, tls) = edges.resolve(folder)?;
        let credentials = settings.credentials(folder, claims)?;
        credentials.token()?;
        Ok(Self { urls, tls: Some(tls.into()), credentials })
    }

    /// A `tigerchat dev` on loopback.
    pub fn demo(url: &str, token: &'static str) -> Result<Self> {
        Ok(Self { urls: vec![Url::parse(url, false)?], tls: None, credentials: Credentials::Demo(token) })
    }
}

impl Settings {
    fn credentials(&self, folder: &Path, mut claims: Value) -> Result<Credentials> {
        // The error for a missing file would quote it.
        let is_secret = |path: &PathBuf| {
            ["eyJ", "ed25519-secret ", "-----"].iter().any(|it| path.to_string_lossy().starts_with(it))
        };
        if self.key_file.iter().chain(&self.token_file).any(is_secret) {
            return Err(Code::ConfigValueInvalid.error("expected the name of a file, found a token or key"));
        }
        match (&self.key_file, &self.token_file) {
            (Some(path), None) => {
                let lifetime =
                    humantime::parse_duration(self.token_lifetime.as_deref().unwrap_or("10m")).ok();
                let lifetime = lifetime
                    .filter(|it| (Duration::from_secs(3)..=Duration::from_secs(3600)).contains(it))
                    .ok_or_else(|| Code::ConfigValueInvalid.error("token_lifetime: expected 3s to 1h"))?;
                for (name, value) in &self.claims {
                    claims[name] = value.clone();
                }
                Ok(Credentials::Key { path: folder.join(path), claims, lifetime })
            }
            (None, Some(path)) if self.claims.is_empty() && self.token_lifetime.is_none() => {
                Ok(Credentials::TokenFile(folder.join(path)))
            }
            (None, None) => Err(Code::ConfigKeyMissing.error("expected key_file or token_file")),
            _ => Err(Code::ConfigConflict.error("token_file excludes key_file, claims and token_lifetime")),
        }
    }
}

/// The address of an edge's WebSocket. It has no part that could hold a secret.
#[derive(Clone, Debug)]
pub struct Url {
    text: String,
    pub(crate) host: String,
    pub(crate) port: u16,
    is_secure: bool,
}

impl Url {
    pub fn parse(text: &str, allow_http: bool) -> Result<Self> {
        Self::parse_like(text, allow_http, "wss://chat.example.com:7878")
    }

    /// An HTTP server's address by the same rules, without a slash at its end. Returns also whether it has TLS.
    pub fn parse_http(text: &str, allow_http: bool) -> Result<(String, bool)> {
        let url = Self::parse_like(text, allow_http, "https://example.com")?;
        Ok((url.http(), url.is_secure))
    }

    /// The same server's address for HTTP, without a slash at its end.
    pub fn http(&self) -> String {
        format!("http{}", self.text[2..].trim_end_matches("/v1/ws"))
    }

    fn parse_like(text: &str, allow_http: bool, example: &str) -> Result<Self> {
        let expected = format!("expected a URL such as {example}, without a password or a query");
        let url = Self::split(text.trim()).ok_or_else(|| Code::ConfigValueInvalid.error(expected))?;
        let is_loopback =
            url.host == "localhost" || url.host.parse().is_ok_and(|it: IpAddr| it.is_loopback());
        if !(url.is_secure || is_loopback || allow_http) {
            let scheme = example.split(':').next().unwrap_or_default();
            let cause = format!(
                "the network could read tokens and messages: use {scheme}, or set allow_http in the file"
            );
            return Err(Code::ConfigConflict.error(cause).at(text.trim()));
        }
        Ok(url)
    }

    fn split(text: &str) -> Option<Self> {
        let uri: Uri = text.parse().ok().filter(|_| !text.contains(['@', '?', '#']))?;
        let (scheme, default_port) = match uri.scheme_str()?.to_ascii_lowercase().as_str() {
            "wss" | "https" => ("wss", 443),
            "ws" | "http" => ("ws", 80),
            _ => return None,
        };
        let (authority, host) = (uri.authority()?, uri.host().filter(|host| !host.is_empty())?);
        let prefix = uri.path().trim_end_matches('/').trim_end_matches("/v1/ws");
        Some(Self {
            text: format!("{scheme}://{authority}{prefix}/v1/ws"),
            host: host.trim_matches(['[', ']']).to_ascii_lowercase(),
            port: if authority == host { default_port } else { uri.port_u16()? },
            is_secure: scheme == "wss",
        })
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_usual_form_of_an_address_leads_to_the_websocket() {
        for (given, text, host, port) in [
            ("https://a.example", "wss://a.example/v1/ws", "a.example", 443),
            (" WSS://a.example:1/chat/", "wss://a.example:1/chat/v1/ws", "a.example", 1),
            ("ws://[::1]:2/v1/ws", "ws://[::1]:2/v1/ws", "::1", 2),
        ] {
            let url = Url::parse(given, false).unwrap();
            assert_eq!((&*url.text, &*url.host, url.port), (text, host, port));
        }
    }

    #[test]
    fn a_wrong_address_is_refused_without_being_quoted() {
        for given in ["wss://a:secret@b", "wss://b?token=secret", "secret:7878", "wss://secret:99999", ""] {
            let error = Url::parse(given, true).unwrap_err();
            assert!(error.is(Code::ConfigValueInvalid) && !error.message.contains("secret"), "{given}");
        }
    }

    #[test]
    fn plaintext_beyond_loopback_must_be_allowed() {
        assert!(Url::parse("ws://a.example", false).unwrap_err().is(Code::ConfigConflict));
        assert!(Url::parse("ws://a.example", true).is_ok());
    }
}

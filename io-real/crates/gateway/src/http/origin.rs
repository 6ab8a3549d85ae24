//! The origins whose pages may use an edge, by WebSocket or CORS.
//!
//! Tokens are never sent implicitly, as cookies are, so a list of origins is a second line of defense. On `dev`, where any
//! name is a token, it is the only one.

use std::net::IpAddr;
use std::str::FromStr;

use tigerchat_runtime::net::endpoint::is_loopback;

/// One allowed origin: `https://app.example.com`, `https://*.example.com`, `http://localhost:*` or `*`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Pattern {
    Any,
    /// `localhost`, its subdomains and loopback addresses, with any scheme and port.
    Loopback,
    Site(Site),
}

/// An origin in lower case. `port` is empty for the scheme's default.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Site {
    scheme: String,
    host: String,
    port: String,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "expected an origin such as https://app.example.com, https://*.example.com or *, without a path, found {0:?}"
)]
pub struct InvalidOrigin(String);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origins(pub Vec<Pattern>);

impl Site {
    fn parse(text: &str) -> Option<Self> {
        let text = text.to_ascii_lowercase();
        let (scheme, authority) = text.split_once("://")?;
        let (host, port) = split_port(authority);
        let has_only = |text: &str, others: &str| {
            !text.is_empty()
                && text.chars().all(|letter| letter.is_ascii_alphanumeric() || others.contains(letter))
        };
        let is_host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
            Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
            None => has_only(host.strip_prefix("*.").unwrap_or(host), ".-_"),
        };
        let is_port = matches!(port, "" | "*") || port.parse::<u16>().is_ok();
        let port = if matches!((scheme, port), ("http", "80") | ("https", "443")) { "" } else { port };
        let site = Self { scheme: scheme.into(), host: host.into(), port: port.into() };
        (has_only(scheme, "+-.") && is_host && is_port).then_some(site)
    }

    fn covers_host(&self, host: &str) -> bool {
        self.host.strip_prefix('*').map_or(self.host == host, |suffix| host.ends_with(suffix))
    }
}

fn split_port(authority: &str) -> (&str, &str) {
    authority.rsplit_once(':').filter(|(_, port)| !port.ends_with(']')).unwrap_or((authority, ""))
}

fn is_loopback_host(host: &str) -> bool {
    let address = host.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>();
    host == "localhost" || host.ends_with(".localhost") || address.is_ok_and(is_loopback)
}

/// Whether browsers accept a `Secure` cookie for a page of this origin.
pub(super) fn is_secure_context(origin: &str) -> bool {
    Site::parse(origin).is_some_and(|site| site.scheme == "https" || is_loopback_host(&site.host))
}

impl FromStr for Pattern {
    type Err = InvalidOrigin;

    fn from_str(text: &str) -> Result<Self, InvalidOrigin> {
        if text == "*" {
            return Ok(Self::Any);
        }
        // An origin that was copied from the address bar ends with a slash.
        Site::parse(text.strip_suffix('/').unwrap_or(text))
            .map(Self::Site)
            .ok_or_else(|| InvalidOrigin(text.into()))
    }
}

impl Origins {
    pub fn any() -> Self {
        Self(vec![Pattern::Any])
    }

    /// `host` is the request's own. Some client libraries send it as their origin.
    pub(super) fn allows(&self, origin: &[u8], host: &str) -> bool {
        let site = str::from_utf8(origin).ok().and_then(Site::parse);
        let matches = |pattern: &Pattern| match (pattern, &site) {
            (Pattern::Any, _) => true,
            (Pattern::Loopback, Some(site)) => is_loopback_host(&site.host),
            (Pattern::Site(allowed), Some(site)) => {
                allowed.scheme == site.scheme
                    && allowed.covers_host(&site.host)
                    && (allowed.port == "*" || allowed.port == site.port)
            }
            (_, None) => false,
        };
        let is_own = |site: &Site| Site::parse(&format!("{}://{host}", site.scheme)).as_ref() == Some(site);
        self.0.iter().any(matches) || site.as_ref().is_some_and(is_own)
    }

    /// Whether a `Host` header names one of the origins, on any port.
    pub(super) fn has_host(&self, host: &str) -> bool {
        let host = split_port(host).0.to_ascii_lowercase();
        self.0.iter().any(|pattern| match pattern {
            Pattern::Any => true,
            Pattern::Loopback => is_loopback_host(&host),
            Pattern::Site(allowed) => allowed.covers_host(&host),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_origin_must_match_in_scheme_host_and_port() {
        let patterns = [
            "HTTPS://App.Example.com:443/",
            "https://*.example.org",
            "http://[::1]:*",
            "capacitor://localhost",
        ];
        let origins = Origins(patterns.map(|pattern| pattern.parse().unwrap()).into());
        let allows = |origin: &&str| origins.allows(origin.as_bytes(), "chat.example.net:7878");
        let allowed = [
            "https://app.example.com",
            "https://a.b.example.org",
            "http://[::1]:5173",
            "http://[::1]",
            "capacitor://localhost",
            "http://chat.example.net:7878",
        ];
        assert_eq!(allowed.iter().find(|origin| !allows(origin)), None);
        let refused = [
            "http://app.example.com",
            "https://app.example.com:8443",
            "https://app.example.com.example.net",
            "https://example.org",
            "https://badexample.org",
            "http://chat.example.net",
            "null",
            "",
        ];
        assert_eq!(refused.into_iter().find(allows), None);
    }

    #[test]
    fn loopback_covers_any_port_but_no_lookalike() {
        let origins = Origins(vec![Pattern::Loopback]);
        for (host, expected) in [
            ("localhost:5173", true),
            ("app.localhost", true),
            ("127.0.0.2:1", true),
            ("[::1]", true),
            ("localhost.example.com", false),
            ("127.0.0.1.example.com:1", false),
        ] {
            assert_eq!(origins.has_host(host), expected, "{host}");
            assert_eq!(
                origins.allows(format!("http://{host}").as_bytes(), "127.0.0.1:7878"),
                expected,
                "{host}"
            );
        }
    }

    #[test]
    fn a_pattern_has_a_scheme_and_no_path() {
        for wrong in [
            "app.example.com",
            "https://a.example/app",
            "https://",
            "https://a*.example",
            "https://a:x",
            "null",
        ] {
            assert_eq!(wrong.parse::<Pattern>(), Err(InvalidOrigin(wrong.into())));
        }
    }
}

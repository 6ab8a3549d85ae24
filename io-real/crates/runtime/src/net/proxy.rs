//! The proxy that the environment names for a URL.
//!
//! ureq's own reading ignores the URL's scheme, and knows neither subdomains nor networks in `no_proxy`.

use std::net::IpAddr;

use ipnet::IpNet;
use ureq::http::Uri;
use ureq::{Proxy, ProxyProtocol};

/// The error is the name of a variable that cannot be used. Its value may have a password.
pub(super) fn choose(
    uri: &Uri,
    environment: &dyn Fn(&str) -> Option<String>,
) -> Result<Option<Proxy>, String> {
    let variable = |name: &str| {
        let given = |name: String| Some((environment(&name).filter(|it| !it.trim().is_empty())?, name));
        given(name.into()).or_else(|| given(name.to_ascii_uppercase()))
    };
    let (name, usual_port) =
        if uri.scheme_str() == Some("https") { ("https_proxy", 443) } else { ("http_proxy", 80) };
    let (host, port) =
        (uri.host().unwrap_or_default().to_ascii_lowercase(), uri.port_u16().unwrap_or(usual_port));
    let exempt = variable("no_proxy").unwrap_or_default().0.to_ascii_lowercase();
    if exempt.split([',', ' ']).any(|entry| covers(entry, &host, port)) {
        return Ok(None);
    }
    let Some((value, name)) = variable(name).or_else(|| variable("all_proxy")) else { return Ok(None) };
    let is_supported = |proxy: &Proxy| matches!(proxy.protocol(), ProxyProtocol::Http | ProxyProtocol::Https);
    Proxy::new(value.trim()).ok().filter(is_supported).and_then(|proxy| tunnel(&proxy)).map(Some).ok_or(name)
}

/// The same proxy with `CONNECT` for `http` URLs too, so that it needs only one kind of rule.
fn tunnel(proxy: &Proxy) -> Option<Proxy> {
    let mut builder =
        Proxy::builder(proxy.protocol()).host(proxy.host()).port(proxy.port()).force_tunnel(true);
    if let Some(username) = proxy.username() {
        builder = builder.username(username);
    }
    if let Some(password) = proxy.password() {
        builder = builder.password(password);
    }
    builder.build().ok()
}

/// Whether an entry of `no_proxy` applies.
fn covers(entry: &str, host: &str, port: u16) -> bool {
    let [entry, host] = [entry.strip_suffix(&format!(":{port}")).unwrap_or(entry), host]
        .map(|name| name.trim_start_matches("*.").trim_matches(['[', ']', '.']));
    match host.parse::<IpAddr>() {
        _ if entry == "*" => true,
        Ok(address) => {
            entry.parse() == Ok(address) || entry.parse().is_ok_and(|it: IpNet| it.contains(&address))
        }
        Err(_) => host.strip_suffix(entry).is_some_and(|rest| rest.is_empty() || rest.ends_with('.')),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(url: &str, variables: &[(&str, &str)]) -> Result<String, String> {
        let environment = |name: &str| variables.iter().find(|it| it.0 == name).map(|it| it.1.into());
        Ok(choose(&url.parse().unwrap(), &environment)?.map_or("direct".into(), |proxy| proxy.host().into()))
    }

    #[test]
    fn the_scheme_chooses_the_variable() {
        let all =
            [("https_proxy", "a:1"), ("HTTPS_PROXY", "http://b"), ("http_proxy", ""), ("ALL_PROXY", "c:1")];
        assert_eq!([0, 1, 2].map(|from| chosen("https://id.test", &all[from..]).unwrap()), ["a", "b", "c"]);
        assert_eq!([3, 4].map(|to| chosen("http://id.test", &all[..to]).unwrap()), ["direct", "c"]);
        assert_eq!(
            chosen("http://id.test", &[("ALL_PROXY", "socks5://u:secret@a")]),
            Err("ALL_PROXY".into())
        );
    }

    #[test]
    fn a_proxy_with_an_ipv6_address_and_a_password_is_tunneled() {
        let environment =
            |name: &str| (name == "http_proxy").then(|| "http://a:b%40c@[2001:db8::1]:3128".into());
        let proxy = choose(&"http://id.test".parse().unwrap(), &environment).unwrap().unwrap();

        assert!(proxy.force_tunnel());
        assert_eq!((proxy.host(), proxy.port()), ("[2001:db8::1]", 3128));
        assert_eq!((proxy.username(), proxy.password()), (Some("a"), Some("b@c")));
    }

    #[test]
    fn exemptions_cover_subdomains_ports_and_networks() {
        for (host, covering, others) in [
            (
                "ID.corp.test",
                "* corp.test .Corp.test *.corp.test id.corp.test:443",
                "orp.test id corp.test:80 .",
            ),
            ("192.0.2.7:8443", "192.0.2.7 192.0.2.0/24 192.0.2.7:8443", "2.7 192.0.2.8/29"),
            ("[2001:db8::1]", "2001:db8::1 [2001:db8::1]:443 2001:db8::/32", "::1"),
        ] {
            let with =
                |list: &str| chosen(&format!("https://{host}/"), &[("all_proxy", "a:1"), ("NO_PROXY", list)]);
            for entry in covering.split(' ') {
                assert_eq!(with(&format!("x, {entry},")).unwrap(), "direct", "{entry}");
            }
            assert_eq!(with(others).unwrap(), "a", "{others}");
        }
    }
}

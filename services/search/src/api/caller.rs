//! The check of a caller's token. An edge does it for each search, so expiry and revocation hold at once.

use std::cell::Cell;
use std::time::Duration;

use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::body::Bytes;
use hyper::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use tokio::time::timeout;

use super::refusal::{Kind, Refusal};
use crate::cluster::Identity;
use crate::config::Config;

/// The header that names the user for whom a server token acts.
const ACTING: &str = "tigerchat-as";
/// For each edge.
const TIMEOUT: Duration = Duration::from_secs(2);
/// An edge closes an idle connection after 75 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
const RESPONSE_MAX: usize = 256 << 10;

pub(super) fn token(headers: &HeaderMap) -> Result<HeaderValue, Refusal> {
    let token = single(headers, AUTHORIZATION.as_str())?;
    token.ok_or_else(|| Kind::Unauthenticated.because("expected the header `Authorization: Bearer TOKEN`"))
}

/// The header's value, from the header or from the member `as`.
pub(super) fn acting(headers: &HeaderMap, member: Option<&str>) -> Result<Option<HeaderValue>, Refusal> {
    let member = member.map(|name| utf8_percent_encode(name, NON_ALPHANUMERIC).to_string());
    match (single(headers, ACTING)?, member) {
        (Some(_), Some(_)) => Err(Refusal::member("as", "absent if the header TigerChat-As names the user")),
        (header, member) => Ok(header.or(member.map(|it| it.try_into().expect("it is encoded")))),
    }
}

fn single(headers: &HeaderMap, name: &str) -> Result<Option<HeaderValue>, Refusal> {
    let mut values = headers.get_all(name).into_iter();
    match (values.next(), values.next()) {
        (value, None) => Ok(value.cloned()),
        _ => Err(Kind::RequestInvalid.because(format_args!("header {name}: expected one value"))),
    }
}

#[derive(Debug)]
pub(super) struct Authenticator {
    client: Client<HttpsConnector<HttpConnector>, Empty<Bytes>>,
    urls: Vec<String>,
    /// The edge that answered last.
    preferred: Cell<usize>,
}

impl Authenticator {
    pub(super) fn new(config: &Config) -> Self {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        let tls =
            HttpsConnectorBuilder::new().with_tls_config(config.tls.clone()).https_or_http().enable_http1();
        let mut client = Client::builder(TokioExecutor::new());
        client.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_TIMEOUT);
        let urls = config.urls.iter().map(|url| url.http() + "/v1/me").collect();
        Self { client: client.build(tls.wrap_connector(tcp)), urls, preferred: Cell::new(0) }
    }

    /// A refusal of the edge is forwarded as it is.
    pub(super) async fn identify(
        &self,
        token: HeaderValue,
        acting: Option<HeaderValue>,
    ) -> Result<Identity, Refusal> {
        let mut headers = HeaderMap::from_iter([(AUTHORIZATION, token)]);
        if let Some(user) = acting {
            headers.insert(ACTING, user);
        }
        let mut failure =
            Kind::SearchUnavailable.because("the search service finds no edge to check the token");
        for at in (0..self.urls.len()).cycle().skip(self.preferred.get()).take(self.urls.len()) {
            match timeout(TIMEOUT, self.ask(&self.urls[at], headers.clone())).await {
                Ok(Some(Err(refusal))) if refusal.status >= 500 => failure = refusal,
                Ok(Some(answer)) => {
                    self.preferred.set(at);
                    return answer;
                }
                Ok(None) | Err(_) => {}
            }
        }
        Err(failure)
    }

    /// `None` without a response of the REST API.
    async fn ask(&self, url: &str, headers: HeaderMap) -> Option<Result<Identity, Refusal>> {
        let mut request = hyper::Request::get(url).body(Empty::new()).ok()?;
        *request.headers_mut() = headers;
        let response = self.client.request(request).await;
        let (head, body) =
            response.inspect_err(|error| tracing::debug!(url, %error, "no response")).ok()?.into_parts();
        let body = Limited::new(body, RESPONSE_MAX).collect().await.ok()?.to_bytes();
        match head.status.as_u16() {
            200 => serde_json::from_slice(&body).ok().map(Ok),
            431 => Some(Err(Kind::RequestInvalid.because("the token or the user's name is too long"))),
            status => {
                let error = serde_json::from_slice::<Value>(&body).ok()?.get_mut("error")?.take();
                error["code"].is_u64().then_some(Err(Refusal { status, error }))
            }
        }
    }
}

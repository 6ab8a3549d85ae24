//! The HTTP client for the homeserver.

mod requests;

use std::error::Error as _;
use std::time::Duration;

use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Bytes;
use hyper::header::{AUTHORIZATION, RETRY_AFTER};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use ruma::api::client::account::whoami;
use tigerchat_matrix_core::{Code, Failure, Names, Request};
use tigerchat_service::tls::ClientConfig;
use tokio::time::timeout;

use self::requests::Encoder;
use crate::config::Secret;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(30);
/// The state of a room with a hundred thousand members fits.
const RESPONSE_MAX: usize = 128 << 20;

/// The `id` of the registration.
pub(crate) fn service_id(names: &Names) -> String {
    format!("tigerchat-{}", names.prefix)
}

#[derive(Debug)]
pub(crate) struct Homeserver {
    client: Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
    encoder: Encoder,
}

impl Homeserver {
    pub(crate) fn new(url: String, tls: ClientConfig, token: Secret, names: Names) -> Self {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(tls)
            .https_or_http()
            .enable_http1()
            .wrap_connector(tcp);
        let client = Client::builder(TokioExecutor::new()).pool_timer(TokioTimer::new()).build(connector);
        Self { client, encoder: Encoder { url, token, names } }
    }

    pub(crate) fn url(&self) -> &str {
        &self.encoder.url
    }

    /// Returns the body of a successful response.
    pub(crate) async fn send(&self, request: Request) -> Result<String, Failure> {
        self.exchange(self.encoder.encode(request)?).await
    }

    /// The user that the homeserver takes the bridge for.
    pub(crate) async fn whoami(&self) -> Result<String, Failure> {
        let body = self.exchange(self.encoder.build(whoami::v3::Request::new(), None)?).await?;
        let body: serde_json::Value = serde_json::from_str(&body).unwrap_or_default();
        let user = body["user_id"].as_str().map(String::from);
        user.ok_or_else(|| Code::HomeserverUnavailable.failure("expected a response of the Matrix API"))
    }

    /// Pings a bridge as the homeserver would.
    pub(crate) async fn ping_bridge(&self, address: &str, token: &Secret) -> Result<(), Failure> {
        let address = address.replace("0.0.0.0:", "127.0.0.1:").replace("[::]:", "127.0.0.1:");
        let request = hyper::Request::post(format!("http://{address}/_matrix/app/v1/ping"));
        let request = request.header(AUTHORIZATION, format!("Bearer {}", token.0)).body(b"{}".to_vec());
        self.exchange(request.map_err(|error| Code::BridgeUnreachable.failure(error))?).await.map(drop)
    }

    async fn exchange(&self, request: hyper::Request<Vec<u8>>) -> Result<String, Failure> {
        let exchange = async {
            let response = self.client.request(request.map(Full::from)).await.map_err(|error| {
                let cause = std::iter::successors(error.source(), |it| (*it).source()).last();
                Code::HomeserverUnavailable
                    .failure(cause.map_or_else(|| error.to_string(), ToString::to_string))
            })?;
            let (head, body) = response.into_parts();
            let body = Limited::new(body, RESPONSE_MAX).collect().await;
            let body = body.map_err(|error| Code::HomeserverUnavailable.failure(error))?.to_bytes();
            let body = String::from_utf8_lossy(&body);
            if head.status.is_success() {
                return Ok(body.into_owned());
            }
            let seconds = head.headers.get(RETRY_AFTER).and_then(|it| it.to_str().ok()?.parse::<u32>().ok());
            Err(Failure::of_homeserver(head.status.as_u16(), &body, seconds.map(|it| u64::from(it) * 1000)))
        };
        let late = |_| Err(Code::HomeserverUnavailable.failure(format_args!("no answer for {TIMEOUT:?}")));
        timeout(TIMEOUT, exchange).await.unwrap_or_else(late)
    }
}

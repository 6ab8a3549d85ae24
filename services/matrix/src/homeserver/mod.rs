//! The HTTP client for the homeserver, and for the files that cross.

mod media;
mod requests;

use std::error::Error;
use std::time::Duration;

use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::{Bytes, Incoming};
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

type Http = Client<HttpsConnector<HttpConnector>, Full<Bytes>>;

#[derive(Debug)]
pub(crate) struct Homeserver {
    client: Http,
    /// For the store of attachments, which has other authorities.
    store: Http,
    encoder: Encoder,
}

fn client(tls: ClientConfig) -> Http {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
    let connector =
        HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http().enable_http1().wrap_connector(tcp);
    Client::builder(TokioExecutor::new()).pool_timer(TokioTimer::new()).build(connector)
}

impl Homeserver {
    pub(crate) fn new(url: String, [tls, store_tls]: [ClientConfig; 2], token: Secret, names: Names) -> Self {
        Self { client: client(tls), store: client(store_tls), encoder: Encoder { url, token, names } }
    }

    pub(crate) fn url(&self) -> &str {
        &self.encoder.url
    }

    /// Returns the body of a successful response.
    pub(crate) async fn send(&self, request: Request) -> Result<String, Failure> {
        match request {
            Request::CopyToMatrix { url, size, sha256, name, content_type } => {
                self.copy_to_matrix(url, (size, sha256), name, content_type).await
            }
            Request::Measure { uri } => self.measure(uri).await,
            Request::CopyToStore { uri, url, headers } => self.copy_to_store(uri, url, headers).await,
            request => self.exchange(self.encoder.encode(request)?, TIMEOUT).await,
        }
    }

    /// The user that the homeserver takes the bridge for.
    pub(crate) async fn whoami(&self) -> Result<String, Failure> {
        let body = self.exchange(self.encoder.build(whoami::v3::Request::new(), None)?, TIMEOUT).await?;
        let body: serde_json::Value = serde_json::from_str(&body).unwrap_or_default();
        let user = body["user_id"].as_str().map(String::from);
        user.ok_or_else(|| Code::HomeserverUnavailable.failure("expected a response of the Matrix API"))
    }

    /// Deletes a file through Synapse's admin API. A file that it does not have counts as deleted.
    pub(crate) async fn delete_file(&self, uri: &str, token: &Secret) -> Result<(), Failure> {
        let Ok((server, id)) = <&ruma::MxcUri>::from(uri).parts() else { return Ok(()) };
        let url = format!("{}/_synapse/admin/v1/media/{server}/{id}", self.url().trim_end_matches('/'));
        let request = hyper::Request::delete(url).header(AUTHORIZATION, format!("Bearer {}", token.0));

        match self.exchange(request.body(Vec::new()).map_err(requests::invalid)?, TIMEOUT).await {
            Err(failure) if failure.errcode != "M_NOT_FOUND" => Err(Code::FileNotDeleted.failure(format_args!(
                "check `matrix.admin_token_file`, and that `matrix.homeserver` serves Synapse's admin API ({})",
                failure.message
            ))),
            _ => Ok(()),
        }
    }

    /// Pings a bridge as the homeserver would.
    pub(crate) async fn ping_bridge(&self, address: &str, token: &Secret) -> Result<(), Failure> {
        let address = address.replace("0.0.0.0:", "127.0.0.1:").replace("[::]:", "127.0.0.1:");
        let request = hyper::Request::post(format!("http://{address}/_matrix/app/v1/ping"));
        let request = request.header(AUTHORIZATION, format!("Bearer {}", token.0)).body(b"{}".to_vec());
        self.exchange(request.map_err(|error| Code::BridgeUnreachable.failure(error))?, TIMEOUT)
            .await
            .map(drop)
    }

    async fn respond(&self, request: hyper::Request<Vec<u8>>) -> Result<hyper::Response<Incoming>, Failure> {
        let response = self.client.request(request.map(Full::from)).await;
        response.map_err(|error| Code::HomeserverUnavailable.failure(innermost(&error)))
    }

    async fn exchange(
        &self,
        request: hyper::Request<Vec<u8>>,
        patience: Duration,
    ) -> Result<String, Failure> {
        let exchange = async {
            let response = self.respond(request).await?;
            if response.status().is_success() {
                text_of(response.into_body()).await
            } else {
                Err(failure_of(response).await)
            }
        };
        let late = |_| Err(Code::HomeserverUnavailable.failure(format_args!("no answer for {patience:?}")));
        timeout(patience, exchange).await.unwrap_or_else(late)
    }
}

fn innermost(error: &dyn Error) -> String {
    std::iter::successors(Some(error), |it| (*it).source()).last().unwrap_or(error).to_string()
}

async fn text_of(body: Incoming) -> Result<String, Failure> {
    let body = Limited::new(body, RESPONSE_MAX).collect().await;
    Ok(String::from_utf8_lossy(&body.map_err(|error| Code::HomeserverUnavailable.failure(error))?.to_bytes())
        .into())
}

async fn failure_of(response: hyper::Response<Incoming>) -> Failure {
    let (head, body) = response.into_parts();
    let seconds = head.headers.get(RETRY_AFTER).and_then(|it| it.to_str().ok()?.parse::<u32>().ok());
    let body = match text_of(body).await {
        // A proxy's limit is as final as the homeserver's.
        Ok(body) if head.status == 413 && !body.contains("errcode") => r#"{"errcode":"M_TOO_LARGE"}"#.into(),
        Ok(body) => body,
        Err(failure) => return failure,
    };
    Failure::of_homeserver(head.status.as_u16(), &body, seconds.map(|it| u64::from(it) * 1000))
}

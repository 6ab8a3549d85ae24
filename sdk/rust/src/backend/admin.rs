//! Commands over HTTP.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use serde::Serialize;
use serde::de::DeserializeOwned;
use tigerchat_protocol::client::{
    is_repeatable, needs_accounts, needs_attention, needs_conditions, needs_encryption, needs_global,
    needs_people,
};
use tigerchat_protocol::key::Key;
use tigerchat_protocol::methods::{Fact, Feature, Method};
use tokio::task::spawn_blocking;
use ureq::Agent;
use ureq::tls::RootCerts;

use crate::edge::Edge;
use crate::http::{agent, roots};
use crate::{Commands, Error, Failure, Hex, Json, Pending, Receipt, Result, ServerError, Status};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// No attempt begins later than this after the first.
const RETRY_PERIOD: Duration = Duration::from_secs(30);
/// The pause after a request without a reply, and the most that is added at random to any pause.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// The most characters of an unexpected response that an error quotes.
const QUOTED_MAX: usize = 200;

/// A backend's access to a cluster over HTTP, usually with a server token. Its methods are in [`Commands`].
///
/// It holds no state. A write is retried with one key for 30 s, and that key has this machine's time. Reads are
/// linearizable, so they see every earlier write. Commands that are not awaited in turn run in any order.
#[derive(Clone)]
pub struct Admin {
    agent: Agent,
    url: Arc<str>,
    authorization: Arc<str>,
    user: Option<Arc<str>>,
}

impl Admin {
    /// Uses the edge at this address, such as `https://chat.example.com`.
    pub fn new(edge: &str, token: &str) -> Result<Self> {
        let url = Edge::parse(edge)?.url("http", "/v1/rpc").into();
        Ok(Self {
            agent: agent(RootCerts::WebPki, REQUEST_TIMEOUT),
            url,
            authorization: "".into(),
            user: None,
        }
        .with_token(token))
    }

    /// Trusts the authorities in this PEM text in place of the public ones.
    pub fn root_certificates(self, pem: &[u8]) -> Result<Self> {
        Ok(Self { agent: agent(roots(pem)?, REQUEST_TIMEOUT), ..self })
    }

    /// A handle with a newer token, which shares this one's connections.
    #[must_use]
    pub fn with_token(&self, token: &str) -> Self {
        Self { authorization: format!("Bearer {token}").into(), ..self.clone() }
    }

    /// A handle whose commands have this user's name and rights.
    #[must_use]
    pub fn acting_as(&self, user: &str) -> Self {
        Self { user: Some(user.into()), ..self.clone() }
    }

    fn envelope(&self, method: &str, params: &Json) -> Result<String> {
        let mut params: BTreeMap<String, Json> = params.parse()?;
        let takes_key = Fact::Keyed.holds_for(method);
        if takes_key && !params.contains_key("key") && !params.contains_key("idempotency_key") {
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            let key = Key::new(now.as_millis().try_into().unwrap_or(u64::MAX), random()?);
            params.insert("key".into(), Json::of(&Hex(&key.0).to_string())?);
        }
        if Method::named(method).is_some_and(|method| method.row().is_replica_read()) {
            params.entry("consistency".into()).or_insert(Json::of("linearizable")?);
        }
        let members =
            [("id", Json::of(&1)?), ("as", Json::of(&self.user.as_deref())?), (method, Json::of(&params)?)];
        Ok(serde_json::to_string(&BTreeMap::from(members))?)
    }

    /// One attempt, which blocks.
    fn post(&self, method: &str, envelope: &str) -> Result<Result<Json, ServerError>> {
        let failed = |error: ureq::Error| Error::Http(error.to_string());
        let request = self.agent.post(&*self.url).header("Authorization", &*self.authorization);
        let mut response = request.content_type("application/json").send(envelope).map_err(failed)?;
        let text = response.body_mut().read_to_string().map_err(failed)?;
        let mut reply: BTreeMap<String, Json> = serde_json::from_str(&text).unwrap_or_default();
        if let Some(result) = reply.remove(method) {
            return Ok(Ok(result));
        }
        if let Some(error) = reply.get("error").and_then(|error| error.parse().ok()) {
            return Ok(Err(error));
        }
        // The gateway's own refusals are a line of text that begins with an error number.
        let code = text.split(' ').next().and_then(|code| crate::ErrorCode::from_code(code.parse().ok()?));
        let quoted: String = text.trim().chars().take(QUOTED_MAX).collect();
        let code = code.ok_or(Error::Http(format!("status {}: {quoted:?}", response.status())))?;
        Ok(Err(code.into()))
    }

    async fn run(self, method: String, params: Json) -> Result<Json> {
        let envelope = self.envelope(&method, &params)?;
        let needs = [
            (Feature::Conditions, needs_conditions(&method, &params)),
            (Feature::People, needs_people(&method, &params)),
            (Feature::Accounts, needs_accounts(&params)),
            (Feature::Attention, needs_attention(&method, &params)),
            (Feature::Global, needs_global(&params)),
            (Feature::Encryption, needs_encryption(&params)),
        ];
        if needs.iter().any(|(_, is_needed)| *is_needed) {
            let status = self.envelope("status", &Json::from_text("{}")?)?;
            let Status { features, .. } = self.clone().send("status".into(), status, true).await?.parse()?;
            if needs
                .iter()
                .any(|(feature, is_needed)| *is_needed && !features.iter().any(|it| it == feature.name()))
            {
                return Err(Failure::from(crate::ErrorCode::Unsupported).into());
            }
        }
        let may_repeat = is_deduplicated(&method) || is_repeatable(&method);
        self.send(method, envelope, may_repeat).await
    }

    async fn send(self, method: String, envelope: String, may_repeat: bool) -> Result<Json> {
        let deadline = Instant::now() + RETRY_PERIOD;
        let (request, mut is_in_doubt) = (Arc::new((self, method, envelope)), false);
        loop {
            let request = request.clone();
            let reply = spawn_blocking(move || request.0.post(&request.1, &request.2)).await;
            let (error, pause) = match reply.map_err(|_| Failure::Closed)? {
                Ok(Ok(result)) => return Ok(result),
                Ok(Err(error)) => {
                    is_in_doubt |= error.leaves_doubt();
                    let pause = error.temporary.then_some(Duration::from_millis(error.retry_after_ms));
                    (Failure::of(error, is_in_doubt).into(), pause)
                }
                Err(error) => {
                    is_in_doubt = true;
                    (error, Some(RETRY_PAUSE))
                }
            };
            let left = deadline.saturating_duration_since(Instant::now());
            let Some(pause) = pause.filter(|pause| *pause < left && (may_repeat || !is_in_doubt)) else {
                return Err(error);
            };
            tokio::time::sleep(pause + RETRY_PAUSE * u32::from(u8::from_le_bytes(random()?)) / 256).await;
        }
    }
}

impl Commands for Admin {
    fn write(&self, method: &str, params: &(impl Serialize + ?Sized)) -> Pending<Receipt> {
        self.call(method, params)
    }

    fn call<T: DeserializeOwned + Send + 'static>(
        &self,
        method: &str,
        params: &(impl Serialize + ?Sized),
    ) -> Pending<T> {
        let task = Json::of(params).map(|params| tokio::spawn(self.clone().run(method.into(), params)));
        Pending::new(async { Ok(task?.await.map_err(|_| Failure::Closed)??.parse()?) }).unstored()
    }
}

impl fmt::Debug for Admin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Admin").field("url", &self.url).field("user", &self.user).finish_non_exhaustive()
    }
}

/// Whether every server that has this method honors its key.
fn is_deduplicated(method: &str) -> bool {
    Fact::Keyed.holds_for(method) && !Fact::LateKey.holds_for(method)
}

fn random<const N: usize>() -> Result<[u8; N]> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(Error::Entropy)?;
    Ok(bytes)
}

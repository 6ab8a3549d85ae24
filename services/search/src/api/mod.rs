//! `POST /v1/search`: see `docs/clients/search.md`.
//!
//! Invariant: no query, token or message is logged.

mod access;
mod caller;
mod refusal;
mod request;
mod results;
mod shares;

use std::convert::Infallible;
use std::time::Duration;

use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::{Method, Response};
use tigerchat_service::http;
use tokio::net::TcpListener;
use tokio::time::{Instant, timeout, timeout_at};

use self::caller::Authenticator;
use self::refusal::{Kind, Refusal};
use self::request::Request;
use self::shares::Shares;
use crate::cluster::Identity;
use crate::config::Config;
use crate::tenant::Tenant;

const BODY_MAX: usize = 64 << 10;
const BODY_TIMEOUT: Duration = Duration::from_secs(5);
const SEARCH_TIMEOUT: Duration = Duration::from_secs(8);
/// It includes both of those, and the time for the response.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(crate) struct Api<'a> {
    tenants: &'a [Tenant<'a>],
    authenticator: Authenticator,
    shares: Shares,
}

impl<'a> Api<'a> {
    pub(crate) fn new(config: &Config, tenants: &'a [Tenant<'a>]) -> Self {
        Self { tenants, authenticator: Authenticator::new(config), shares: Shares::new(tenants.len()) }
    }

    pub(crate) async fn serve(&self, listener: &TcpListener) -> Infallible {
        let answer = async |request| match self.answer(request).await {
            Ok(body) => http::response(200, "application/json", body),
            Err(refusal) => Response::from(refusal),
        };
        http::serve_requests(listener, CONNECTION_TIMEOUT, answer).await
    }

    async fn answer(&self, request: hyper::Request<Incoming>) -> Result<String, Refusal> {
        let (head, body) = request.into_parts();
        if head.uri.path() != "/v1/search" {
            return Err(Kind::RouteUnknown.because("expected /v1/search"));
        }
        if head.method != Method::POST {
            return Err(Kind::MethodNotAllowed.because("this route takes POST"));
        }
        let body = read(body).await?;
        // Ignoring `as` there would leave a server token its own rights.
        if head.uri.query().is_some_and(|it| !it.is_empty()) {
            return Err(
                Kind::RequestInvalid.because("this route takes its members in the body, not in the query")
            );
        }
        let token = caller::token(&head.headers)?;
        let (request, began) = (Request::parse(&body)?, Instant::now());
        let acting = caller::acting(&head.headers, request.acting.as_deref())?;
        let late =
            |_| Kind::SearchUnavailable.because(format_args!("the search took over {SEARCH_TIMEOUT:?}"));
        let deadline = began + SEARCH_TIMEOUT;
        let caller =
            timeout_at(deadline, self.authenticator.identify(token, acting)).await.map_err(late)??;
        let tenant = self.tenant_of(&caller)?;
        let admission = self.shares.admit(&caller)?;

        let page = timeout_at(deadline, results::page(tenant, &admission, caller, request)).await;
        let page = page.map_err(late).flatten();
        tenant.searches.count(began.elapsed(), page.is_err());
        page
    }

    fn tenant_of(&self, caller: &Identity) -> Result<&Tenant<'a>, Refusal> {
        match self.tenants.iter().find(|it| it.link.tenant_id() == Some(caller.tenant)) {
            Some(tenant) => Ok(tenant),
            None if self.tenants.iter().any(|it| it.link.tenant_id().is_none()) => {
                Err(Kind::SearchUnavailable.because("the search service has not logged in for this tenant"))
            }
            None => Err(Kind::Unsupported.because("the search service is not configured for this tenant")),
        }
    }
}

async fn read(body: Incoming) -> Result<Bytes, Refusal> {
    match timeout(BODY_TIMEOUT, Limited::new(body, BODY_MAX).collect()).await {
        Ok(Ok(body)) => Ok(body.to_bytes()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => {
            Err(Kind::FrameTooLarge.because(format_args!("the request body has more than {BODY_MAX} bytes")))
        }
        Ok(Err(_)) => Err(Kind::RequestInvalid.because("the request body is incomplete")),
        Err(_) => Err(Kind::RequestTimeout.because("the request body did not arrive in time")),
    }
}

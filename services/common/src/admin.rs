//! A service's state for probes, Prometheus and systemd.
//!
//! Invariant: the event loop itself reports it, so the reports stop when it is stuck.

use std::convert::Infallible;
use std::time::Duration;

use hyper::http::request::Parts;
use hyper::{Method, Response};
use prometheus_client::encoding::prometheus_text;
use prometheus_client::registry::Registry;
use sd_notify::NotifyState;
use serde::Deserialize;
use tokio::net::TcpListener;

use crate::config::variable;
use crate::{Result, http};

const NOTIFY_EVERY: Duration = Duration::from_secs(1);

pub trait Monitored {
    /// Why the service is not ready.
    fn problem(&self) -> Option<String>;
    fn metrics(&self) -> Registry;
}

/// The table `[listen]`.
#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table")]
pub struct Listen {
    admin: Option<String>,
}

impl Listen {
    pub fn admin(self, default: &str) -> Result<String> {
        http::address(variable("TIGERCHAT_LISTEN_ADMIN")?.or(self.admin), default)
            .map_err(|it| it.at("listen.admin"))
    }
}

pub async fn serve(listener: &TcpListener, service: &impl Monitored) -> Infallible {
    tokio::join!(http::serve(listener, |request| answer(request, service)), notify_systemd(service)).0
}

fn answer(request: &Parts, service: &impl Monitored) -> Response<String> {
    match request.uri.path() {
        _ if !matches!(request.method, Method::GET | Method::HEAD) => http::line(405, "expected GET"),
        "/livez" | "/healthz" => http::line(200, "alive"),
        "/readyz" => service.problem().map_or_else(|| http::line(200, "ready"), |it| http::line(503, &it)),
        "/metrics" => {
            let mut text = String::new();
            prometheus_text::encode(&mut text, &service.metrics()).expect("a string takes any text");
            http::response(200, "text/plain; version=0.0.4; charset=utf-8", text)
        }
        _ => http::line(404, "expected /healthz, /readyz or /metrics"),
    }
}

/// The service counts as started at once, so that a cluster's outage does not hold up a boot.
async fn notify_systemd(service: &impl Monitored) {
    let every = sd_notify::watchdog_enabled().map_or(NOTIFY_EVERY, |limit| NOTIFY_EVERY.min(limit / 4));
    let mut has_failed = false;
    while std::env::var_os("NOTIFY_SOCKET").is_some() {
        let status = service.problem().map_or("ready".into(), |problem| problem.replace('\n', "; "));
        let sent =
            sd_notify::notify(&[NotifyState::Ready, NotifyState::Watchdog, NotifyState::Status(&status)]);
        if let Err(error) = sent
            && !std::mem::replace(&mut has_failed, true)
        {
            tracing::warn!(%error, "cannot notify systemd through NOTIFY_SOCKET");
        }
        tokio::time::sleep(every).await;
    }
}

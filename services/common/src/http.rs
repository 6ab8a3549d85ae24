//! A service's HTTP server.

use std::convert::Infallible;
use std::io::ErrorKind;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use hyper::body::Incoming;
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};

use crate::{Code, Result};

const CONNECTIONS_MAX: usize = 256;
const TIMEOUT: Duration = Duration::from_secs(5);
/// Without it, a process that is out of file descriptors would spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A setting that names an address to listen on.
pub fn address(setting: Option<String>, default: &str) -> Result<String> {
    let address = setting.unwrap_or_else(|| default.into());
    match address.rsplit_once(':') {
        Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok() => Ok(address),
        _ => Err(Code::ConfigValueInvalid.error(format_args!("expected an address such as {default}"))),
    }
}

pub async fn listen(address: &str) -> Result<TcpListener> {
    let bound = match (TcpListener::bind(address).await, address.strip_prefix("[::]")) {
        // The host has no IPv6.
        (Err(error), Some(port)) if error.kind() != ErrorKind::AddrInUse => {
            TcpListener::bind(format!("0.0.0.0{port}")).await
        }
        (bound, _) => bound,
    };
    bound.map_err(|error| Code::CannotListen.error(error).at(address))
}

/// Serves small answers that need no waiting.
pub async fn serve(listener: &TcpListener, answer: impl Fn(&Parts) -> Response<String>) -> Infallible {
    serve_requests(listener, TIMEOUT, async |request| answer(&request.into_parts().0)).await
}

/// Each connection carries one request. Its head must arrive within seconds, and it must be over within `limit`.
pub async fn serve_requests(
    listener: &TcpListener,
    limit: Duration,
    answer: impl AsyncFn(Request<Incoming>) -> Response<String>,
) -> Infallible {
    let answer = &answer;
    let service = service_fn(|request| async move { Ok::<_, Infallible>(answer(request).await) });
    let mut server = http1::Builder::new();
    server.keep_alive(false).timer(TokioTimer::new()).header_read_timeout(TIMEOUT);
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            Some(_) = connections.next() => {}
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                Ok((stream, _)) => connections.push(timeout(limit, server.serve_connection(TokioIo::new(stream), service))),
                Err(_) => sleep(ACCEPT_PAUSE).await,
            },
        }
    }
}

pub fn response(status: u16, content_type: &'static str, body: impl Into<String>) -> Response<String> {
    let head = Response::builder().status(status).header("content-type", content_type);
    head.header("cache-control", "no-store").body(body.into()).expect("the head is constant")
}

pub fn line(status: u16, text: &str) -> Response<String> {
    response(status, "text/plain; charset=utf-8", format!("{text}\n"))
}

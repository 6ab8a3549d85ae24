//! An HTTP server for small answers that need no waiting.

use std::convert::Infallible;
use std::io::ErrorKind;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};

use crate::{Code, Result};

const CONNECTIONS_MAX: usize = 256;
const TIMEOUT: Duration = Duration::from_secs(5);
/// Without it, a process that is out of file descriptors would spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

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

pub async fn serve(listener: &TcpListener, answer: impl Fn(&Parts) -> Response<String>) -> Infallible {
    let service = service_fn(|request: Request<_>| {
        std::future::ready(Ok::<_, Infallible>(answer(&request.into_parts().0)))
    });
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            Some(_) = connections.next() => {}
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                Ok((stream, _)) => {
                    let stream = TokioIo::new(stream);
                    let exchange = http1::Builder::new().keep_alive(false).serve_connection(stream, service);
                    connections.push(timeout(TIMEOUT, exchange));
                }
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

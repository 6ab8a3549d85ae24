//! `tigerchat-relay demo`: two regions, a relay, and a page whose visitor can cut the link.

mod server;

use std::convert::Infallible;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use hyper::Response;
use hyper::http::request::Parts;
use serde_json::{Value, json};
use tigerchat_service::cluster::Cluster;
use tigerchat_service::logging::Log;
use tigerchat_service::process::Signals;
use tigerchat_service::{Result, http};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use self::server::Server;
use crate::config::Region;
use crate::direction::Direction;
use crate::login::login;

const PAGE: &str = include_str!("../../page/index.html");
const ROOM: &str = "world";
const START_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The port of the page; 0 picks a free one
    #[arg(long, default_value_t = 7891)]
    port: u16,
    /// The server's program [default: `tigerchat` in this program's folder, or else on the PATH]
    #[arg(long, value_name = "FILE")]
    tigerchat: Option<PathBuf>,
}

pub(crate) async fn run(arguments: &Arguments) -> Result<()> {
    let (mut signals, _log) = (Signals::listen(), Log::default().start()?);
    let listener = http::listen(&format!("127.0.0.1:{}", arguments.port)).await?;
    let sibling =
        std::env::current_exe().ok().map(|own| own.with_file_name("tigerchat")).filter(|it| it.is_file());
    let program = arguments.tigerchat.clone().or(sibling).unwrap_or_else(|| "tigerchat".into());
    let (mut eu, mut us) = (Server::spawn(&program, "eu", "us")?, Server::spawn(&program, "us", "eu")?);
    let result = tokio::select! {
        Err(error) = show(&listener, &mut eu, &mut us) => Err(error),
        _ = signals.next() => Ok(()),
    };
    tokio::join!(eu.stop(), us.stop());
    result
}

async fn show(listener: &TcpListener, eu: &mut Server, us: &mut Server) -> Result<Infallible> {
    let urls = [eu.url().await?, us.url().await?];
    let region = |name: &str, url| {
        Cluster::demo(url, "demo-relay:relay").map(|cluster| Rc::new(Region { name: name.into(), cluster }))
    };
    let (home, peer) = (region("eu", &urls[0])?, region("us", &urls[1])?);
    let is_cut = watch::Sender::new(false);
    let page = async {
        let room =
            json!({"room": ROOM, "kind": "open", "regions": [home.name, peer.name], "idempotency_key": ROOM});
        insist(&home, &peer, json!({"room_create": room})).await?;
        insist(&peer, &home, json!({"room_info": {"room": ROOM}})).await?;
        let (address, [eu, us]) = (listener.local_addr().expect("it is bound"), &urls);
        println!("\nTwo regions share the room {ROOM}. Ctrl-C stops them, and deletes their data.\n");
        println!("  eu    {eu}\n  us    {us}\n  open  http://{address}/\n");
        http::serve(listener, |request| answer(request, &urls, &is_cut)).await
    };
    tokio::select! {
        result = page => result,
        never = relay([&home, &peer], is_cut.subscribe()) => match never {},
        never = relay([&peer, &home], is_cut.subscribe()) => match never {},
        error = eu.exit() => Err(error),
        error = us.exit() => Err(error),
    }
}

/// Repeats a command until the starting region accepts it.
async fn insist(region: &Region, peer: &Region, command: Value) -> Result<()> {
    let began = Instant::now();
    loop {
        let attempt = async {
            login(region, &region.cluster.urls[0], &[&peer.name]).await?.call(command.clone()).await
        };
        match attempt.await {
            Err(_) if began.elapsed() < START_TIMEOUT => sleep(Duration::from_millis(50)).await,
            result => return result,
        }
    }
}

async fn relay(regions: [&Rc<Region>; 2], mut is_cut: watch::Receiver<bool>) -> Infallible {
    loop {
        let direction = Direction::new(regions.map(Rc::clone));
        tokio::select! {
            _ = direction.run(), if !*is_cut.borrow() => {}
            _ = is_cut.changed() => {}
        }
    }
}

/// Other sites cannot cut the link: a browser asks before it sends PUT or DELETE, and a rebound name shows in `Host`.
fn answer(request: &Parts, [eu, us]: &[String; 2], is_cut: &watch::Sender<bool>) -> Response<String> {
    let host = request.headers.get("host").and_then(|host| host.to_str().ok()?.split(':').next());
    if !matches!(host, Some("127.0.0.1" | "localhost")) {
        return http::line(403, "open the address that the demo has printed");
    }
    match (request.method.as_str(), request.uri.path()) {
        ("GET", "/") => return http::response(200, "text/html; charset=utf-8", PAGE),
        ("GET", "/state") => {}
        (method @ ("PUT" | "DELETE"), "/link") => drop(is_cut.send_replace(method == "DELETE")),
        _ => return http::line(404, "not found"),
    }
    let state = json!({"room": ROOM, "urls": {"eu": eu, "us": us}, "cut": *is_cut.borrow()});
    http::response(200, "application/json", state.to_string())
}

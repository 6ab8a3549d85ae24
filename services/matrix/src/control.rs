//! The socket through which `link`, `status` and `unlink` reach the running bridge: one line of JSON each way.
//!
//! It is in the data folder, and only the bridge's own user can open it.

use std::convert::Infallible;
use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tigerchat_matrix_core::{Code, Failure, LinkStatus, Owed};
use tigerchat_service::Result;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::{sleep, timeout};

use crate::service::Service;

/// A socket's path has at most 107 bytes, so both ends make the data folder their working directory.
const SOCKET: &str = "control.sock";
const LINE_MAX: u64 = 64 << 20;
const CONNECTIONS_MAX: usize = 64;
const TIMEOUT: Duration = Duration::from_secs(300);
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Order {
    Link { room: String, to: Option<String>, via: Option<String> },
    Admin { room: String, user: Option<String> },
    Unlink { room: String },
    Abandon { room: String },
    Expiry { room: String, redacts: bool },
    Settle { room: String, redacts: bool },
    Status,
}

/// The answer to every order, and the output of `status --json`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Status {
    /// Why the bridge is not ready.
    pub(crate) problems: Vec<String>,
    pub(crate) links: Vec<LinkStatus>,
    #[serde(default)]
    pub(crate) owed: Owed,
}

/// The caller has the database's lock, so a socket that exists is left from a crash.
pub(crate) fn listen(data: &Path) -> Result<UnixListener> {
    let bind = || {
        std::env::set_current_dir(data)?;
        fs::remove_file(SOCKET)
            .or_else(|it| if it.kind() == ErrorKind::NotFound { Ok(()) } else { Err(it) })?;
        let listener = UnixListener::bind(SOCKET)?;
        fs::set_permissions(SOCKET, Permissions::from_mode(0o600)).map(|()| listener)
    };
    bind().map_err(|error| tigerchat_service::Code::CannotListen.error(error).at(data.join(SOCKET).display()))
}

pub(crate) async fn serve(listener: &UnixListener, service: &Service<'_>) -> Infallible {
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            Some(_) = connections.next() => {}
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                Ok((stream, _)) => connections.push(timeout(TIMEOUT, answer(stream, service))),
                Err(_) => sleep(ACCEPT_PAUSE).await,
            },
        }
    }
}

async fn answer(mut stream: UnixStream, service: &Service<'_>) -> io::Result<()> {
    let result = match read(&mut stream).await? {
        Order::Link { room, to, via } => service.link(&room, to.as_deref(), via.as_deref()).await.map(drop),
        Order::Admin { room, user } => service.update(|bridge| bridge.set_admin(&room, user.as_deref())),
        Order::Unlink { room } => service.update(|bridge| bridge.unlink(&room)),
        Order::Abandon { room } => {
            service.update(|bridge| bridge.unlink(&room).map(|()| bridge.abandon_redactions(&room)))
        }
        Order::Expiry { room, redacts } => service.update(|bridge| bridge.redact_expired(&room, redacts)),
        Order::Settle { room, redacts } => service.update(|bridge| bridge.settle_gap(&room, redacts)),
        Order::Status => Ok(()),
    };
    service.commit().map_err(io::Error::other)?;
    let status = |()| Status { problems: service.problems(), links: service.links(), owed: service.owed() };
    write(&mut stream, &result.map(status)).await
}

pub(crate) async fn ask(data: &Path, order: &Order) -> Result<Status> {
    let exchange = async {
        std::env::set_current_dir(data)?;
        let mut stream = UnixStream::connect(SOCKET).await?;
        write(&mut stream, order).await?;
        timeout(TIMEOUT, read::<std::result::Result<Status, Failure>>(&mut stream)).await?
    };
    let answer = exchange.await.map_err(|error| {
        let cause = match error.kind() {
            ErrorKind::NotFound | ErrorKind::ConnectionRefused => {
                "start it with `tigerchat-matrix run`".into()
            }
            ErrorKind::PermissionDenied => "run this command as the bridge's own user".into(),
            _ => format!("it has not answered ({error}), so repeat the command"),
        };
        Code::BridgeNotRunning.failure(format_args!("cannot reach the bridge of {}: {cause}", data.display()))
    });
    answer.and_then(|it| it).map_err(crate::error)
}

async fn read<T: DeserializeOwned>(stream: &mut UnixStream) -> io::Result<T> {
    let mut line = String::new();
    BufReader::new(stream.take(LINE_MAX)).read_line(&mut line).await?;
    Ok(serde_json::from_str(&line)?)
}

async fn write(stream: &mut UnixStream, value: &impl Serialize) -> io::Result<()> {
    stream.write_all((serde_json::to_string(value)? + "\n").as_bytes()).await
}

//! The accept loop of one client port.
//!
//! Invariant: at a limit, a new connection displaces an idle one or waits in the listen backlog. So neither a full edge nor a
//! crowd of silent sockets keeps a probe out.

use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpListener;

use super::{Server, connection};

/// The pause after a failed accept, as when no file descriptor is free.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);
/// The pause while no connection can be displaced.
const FULL_RETRY: Duration = Duration::from_millis(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Port {
    Http,
    Line,
    LineTls,
}

pub(super) async fn run(listener: TcpListener, port: Port, server: Arc<Server>) {
    let accepting = async {
        loop {
            accept_one(&listener, port, &server).await;
        }
    };
    tokio::select! {
        () = server.shared.stopping() => {}
        () = accepting => {}
    }
}

async fn accept_one(listener: &TcpListener, port: Port, server: &Arc<Server>) {
    let (socket, peer) = match listener.accept().await {
        Ok(accepted) => accepted,
        Err(error) if error.kind() == std::io::ErrorKind::ConnectionAborted => return,
        Err(_) => return tokio::time::sleep(ACCEPT_RETRY).await,
    };
    let (slot, peer) = (server.shared.slots.take(), peer.ip().to_canonical());
    while server.shared.slots.is_exceeded() || server.idle.len() >= server.shared.settings().idle_max {
        if server.idle.displace() {
            tokio::task::yield_now().await;
        } else {
            tokio::time::sleep(FULL_RETRY).await;
        }
    }
    let _ = socket.set_nodelay(true);
    let activity = server.idle.register(peer);
    tokio::spawn(connection::run(socket, slot, port, activity, Arc::clone(server)));
}

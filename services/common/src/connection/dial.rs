//! Opening a WebSocket to an edge, and the pauses between attempts.

use std::io;
use std::time::Duration;

use hyper::header::{HeaderValue, SEC_WEBSOCKET_PROTOCOL};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;
use tokio_tungstenite::{
    Connector, MaybeTlsStream, WebSocketStream, client_async_tls_with_config, tungstenite,
};

use crate::cluster::{Cluster, Url};
use crate::credentials::random;
use crate::{Code, Error, Result};

/// For each of a name's addresses.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const FRAME_MAX: Option<usize> = Some(4 << 20);
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(3);

pub(super) type Socket = WebSocketStream<MaybeTlsStream<TcpStream>>;

pub(super) async fn dial(cluster: &Cluster, url: &Url) -> Result<Socket> {
    let stream = connect(url).await.map_err(|error| Code::PeerUnreachable.error(error))?;
    let mut request = url.to_string().into_client_request()?;
    request.headers_mut().insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static("tigerchat.v1.json"));
    let limits = WebSocketConfig::default().max_message_size(FRAME_MAX).max_frame_size(FRAME_MAX);
    let tls = cluster.tls.clone().map_or(Connector::Plain, Connector::Rustls);
    Ok(client_async_tls_with_config(request, stream, Some(limits), Some(tls)).await?.0)
}

async fn connect(url: &Url) -> io::Result<TcpStream> {
    let mut addresses: Vec<_> = lookup_host((&*url.host, url.port)).await?.collect();
    // Otherwise a faulty first address would hide the others.
    addresses.sort_by_cached_key(|_| random::<4>());
    let mut failure = io::ErrorKind::AddrNotAvailable.into();
    for address in addresses {
        match timeout(CONNECT_TIMEOUT, TcpStream::connect(address))
            .await
            .unwrap_or_else(|late| Err(late.into()))
        {
            Ok(stream) => return stream.set_nodelay(true).map(|()| stream),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

/// The pause after this many failures in a row, with jitter.
pub(super) fn pause(failures: u32) -> Duration {
    let longest = PAUSE_MIN.saturating_mul(2u32.saturating_pow(failures)).min(PAUSE_MAX);
    longest * (256 + u32::from(random::<1>()[0])) / 512
}

impl From<tungstenite::Error> for Error {
    fn from(error: tungstenite::Error) -> Self {
        use tungstenite::error::ProtocolError::ResetWithoutClosingHandshake;

        match error {
            tungstenite::Error::Io(error) => match error.get_ref().and_then(|it| it.downcast_ref()) {
                Some(rustls::Error::InvalidCertificate(_)) => {
                    Code::CertificateInvalid.error(format_args!("{error}: check the host name and ca_file"))
                }
                Some(_) => Code::PeerProtocol.error(format_args!("expected a client port with TLS: {error}")),
                None => Code::PeerUnreachable.error(error),
            },
            tungstenite::Error::Protocol(ResetWithoutClosingHandshake) => super::closed(),
            // Its text can quote the frame.
            tungstenite::Error::Utf8(_) => super::malformed(),
            _ => Code::PeerProtocol.error(format_args!("expected the WebSocket of an edge: {error}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_to_a_limit() {
        assert!(pause(0) <= PAUSE_MIN && pause(2) > PAUSE_MIN);
        assert!((PAUSE_MAX / 2..=PAUSE_MAX).contains(&pause(u32::MAX)));
    }
}

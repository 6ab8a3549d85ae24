//! One WebSocket connection, as a task that exchanges text frames with the driver.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConfig;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_rustls::TlsConnector;
use tungstenite::protocol::WebSocketConfig;
use tungstenite::{ClientRequestBuilder, HandshakeError, Message, Utf8Bytes, WebSocket};

use crate::Cause;
use crate::edge::Edge;

/// The most frames that wait for the driver, and that it handles in one turn.
pub(crate) const FRAMES_MAX: usize = 256;
const READ_SIZE: usize = 32 * 1024;
/// The largest frame that is accepted. A page of history, the largest reply, is far smaller.
const MESSAGE_MAX: usize = 16 << 20;
/// Unsent bytes above which nothing more is read, so that pongs cannot pile up.
const UNSENT_MAX: usize = 128 << 20;
/// How long a close frame may take to be written.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) enum Event {
    Opened,
    Frame(Utf8Bytes),
    Closed(Cause),
}

/// The driver's end of a connection. Dropping it closes the connection.
#[derive(Debug)]
pub(crate) struct Socket {
    /// The session bounds it, by its limit of commands in flight.
    pub(crate) frames: mpsc::UnboundedSender<String>,
    pub(crate) events: mpsc::Receiver<Event>,
}

impl Socket {
    pub(crate) fn open(edge: Edge, tls: Arc<ClientConfig>) -> Self {
        let ((frames, outgoing), (incoming, events)) = (mpsc::unbounded_channel(), mpsc::channel(FRAMES_MAX));
        tokio::spawn(async move {
            let connection = tokio::select! {
                connection = Connection::open(&edge, tls) => connection,
                () = incoming.closed() => return,
            };
            let result = match connection {
                Ok(connection) => connection.run(outgoing, &incoming).await,
                Err(error) => Err(error),
            };
            let describe = |error| Cause::Transport(format!("{}: {error}", edge.url("ws", "")));
            let _ = incoming.send(Event::Closed(result.map_or_else(describe, Cause::CloseCode))).await;
        });
        Self { frames, events }
    }
}

/// The stream that tungstenite sees. It never blocks, so all waiting happens in [`Connection`].
#[derive(Debug, Default)]
struct Buffers {
    received: VecDeque<u8>,
    unsent: VecDeque<u8>,
}

impl Read for Buffers {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.received.is_empty() { Err(ErrorKind::WouldBlock.into()) } else { self.received.read(into) }
    }
}

impl Write for Buffers {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.unsent.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

struct Connection {
    stream: Box<dyn Stream>,
    websocket: WebSocket<Buffers>,
}

impl Connection {
    async fn open(edge: &Edge, tls: Arc<ClientConfig>) -> io::Result<Self> {
        let tcp = TcpStream::connect((&*edge.host, edge.port)).await?;
        tcp.set_nodelay(true)?;
        let mut stream: Box<dyn Stream> = match edge.tls_name.clone() {
            Some(name) => Box::new(TlsConnector::from(tls).connect(name, tcp).await?),
            None => Box::new(tcp),
        };
        let uri = edge.url("ws", "/v1/ws").parse().map_err(io::Error::other)?;
        let request = ClientRequestBuilder::new(uri).with_sub_protocol("tigerchat.v1.json");
        let config =
            WebSocketConfig::default().read_buffer_size(READ_SIZE).max_message_size(Some(MESSAGE_MAX));
        let mut step = tungstenite::client::client_with_config(request, Buffers::default(), Some(config));
        let mut chunk = vec![0; READ_SIZE];
        loop {
            let mut handshake = match step {
                Ok((websocket, _)) => return Ok(Self { stream, websocket }),
                Err(HandshakeError::Failure(error)) => return Err(io::Error::other(error)),
                Err(HandshakeError::Interrupted(handshake)) => handshake,
            };
            let buffers = handshake.get_mut().get_mut();
            write_all(&mut stream, buffers).await?;
            let len = read_some(&mut stream, &mut chunk).await?;
            buffers.received.extend(&chunk[..len]);
            step = handshake.handshake();
        }
    }

    /// Exchanges frames until either side closes, and returns the close code.
    async fn run(
        self,
        mut outgoing: mpsc::UnboundedReceiver<String>,
        incoming: &mpsc::Sender<Event>,
    ) -> io::Result<u16> {
        let Self { stream, mut websocket } = self;
        let (mut reader, mut writer) = tokio::io::split(stream);
        let (mut chunk, mut texts, mut needs_flush) = (vec![0; READ_SIZE], Vec::new(), false);
        let _ = incoming.send(Event::Opened).await;
        let code = loop {
            if let Some(code) = deliver(&mut websocket, incoming).await? {
                break code;
            }
            websocket.flush().map_err(io::Error::other)?;
            let unsent = &websocket.get_ref().unsent;
            tokio::select! {
                len = read_some(&mut reader, &mut chunk), if unsent.len() < UNSENT_MAX => {
                    websocket.get_mut().received.extend(&chunk[..len?]);
                }
                len = write_some(&mut writer, unsent.as_slices().0), if needs_flush || !unsent.is_empty() => {
                    let len = len?;
                    websocket.get_mut().unsent.drain(..len);
                    needs_flush = len > 0;
                }
                count = outgoing.recv_many(&mut texts, FRAMES_MAX) => {
                    if count == 0 {
                        break 1000;
                    }
                    texts.drain(..).try_for_each(|text| websocket.write(text.into())).map_err(io::Error::other)?;
                }
            }
        };
        // The close frame is a courtesy, so its errors do not matter.
        let _ = websocket.close(None);
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, write_all(&mut writer, websocket.get_mut())).await;
        Ok(code)
    }
}

/// Passes on every complete frame. Returns the code of a close frame.
async fn deliver(
    websocket: &mut WebSocket<Buffers>,
    incoming: &mpsc::Sender<Event>,
) -> io::Result<Option<u16>> {
    loop {
        match websocket.read() {
            // It fails only if the driver has hung up, which the other channel shows too.
            Ok(Message::Text(text)) => drop(incoming.send(Event::Frame(text)).await),
            Ok(Message::Close(frame)) => return Ok(Some(frame.map_or(1005, |frame| frame.code.into()))),
            Ok(_) => {}
            Err(tungstenite::Error::Io(error)) if error.kind() == ErrorKind::WouldBlock => return Ok(None),
            Err(error) => return Err(io::Error::other(error)),
        }
    }
}

async fn read_some(reader: &mut (impl AsyncRead + Unpin), into: &mut [u8]) -> io::Result<usize> {
    match reader.read(into).await? {
        0 => Err(io::Error::new(ErrorKind::UnexpectedEof, "the connection was closed")),
        len => Ok(len),
    }
}

/// Writes some of the bytes. If there are none, it flushes what TLS has buffered and returns zero.
async fn write_some(writer: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<usize> {
    if bytes.is_empty() {
        return writer.flush().await.map(|()| 0);
    }
    match writer.write(bytes).await? {
        0 => Err(ErrorKind::WriteZero.into()),
        len => Ok(len),
    }
}

async fn write_all(writer: &mut (impl AsyncWrite + Unpin), buffers: &mut Buffers) -> io::Result<()> {
    writer.write_all(buffers.unsent.make_contiguous()).await?;
    buffers.unsent.clear();
    writer.flush().await
}

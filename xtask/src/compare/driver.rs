//! The load generator's sockets: one thread and one `epoll` for all systems, which differ only in their [`Codec`].

use std::io::{ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token, Waker};

use super::servers::check_interrupt;
use crate::repository::Outcome;

/// Every message's body: 100 bytes, and valid JSON.
pub(super) const BODY: [u8; 100] = {
    let mut body = [b'x'; 100];
    (body[0], body[99]) = (b'"', b'"');
    body
};
/// How long a server may leave the driver waiting.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(20);
/// The longest wait in one turn, so that deadlines and Ctrl-C are noticed.
const TURN_MAX: Duration = Duration::from_millis(50);
const READ_SIZE: usize = 256 * 1024;
/// Connections that are opened together. It stays below the smallest listen backlog.
const CONNECT_BATCH: usize = 100;
const WAKER: Token = Token(usize::MAX);

#[derive(Clone, Debug)]
pub(super) struct Room {
    pub(super) name: String,
    /// Redis and NATS store and deliver separately, and are spared the delivery if this is false.
    pub(super) has_subscribers: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Reply<'a> {
    /// This many publishes are stored.
    Acknowledged(u64),
    Delivery,
    /// The response to a greeting, a subscription or a request.
    Answer(&'a [u8]),
    /// Something that no workload counts, such as a keep-alive.
    Other,
}

/// The first reply in some input and its length, or `None` if it is incomplete.
pub(super) type Decoded<'a> = Outcome<Option<(Reply<'a>, usize)>>;

/// The protocol state of one connection.
pub(super) trait Codec {
    /// The requests that open a connection. Each gets one [`Reply::Answer`].
    fn greetings(&mut self) -> Vec<Vec<u8>>;
    /// A request that gets one [`Reply::Answer`].
    fn subscribe(&mut self, room: &Room) -> Vec<u8>;
    fn publish(&mut self, room: &Room, output: &mut Vec<u8>);
    /// Called before the output is written.
    fn end_batch(&mut self, _output: &mut Vec<u8>) {}
    /// An error from the server is an `Err`. Keep-alives are answered into `output`.
    fn decode<'a>(&mut self, input: &'a [u8], output: &mut Vec<u8>) -> Decoded<'a>;
}

/// Makes the codec for the connection of a numbered user.
pub(super) type NewCodec<'a> = &'a dyn Fn(usize) -> Box<dyn Codec>;

struct Connection {
    stream: TcpStream,
    codec: Box<dyn Codec>,
    /// The start of an incomplete reply.
    partial: Vec<u8>,
    output: Vec<u8>,
    is_queued: bool,
}

impl Connection {
    fn read(&mut self, buffer: &mut [u8], take: &mut impl FnMut(Reply<'_>)) -> Outcome<()> {
        loop {
            let kept = self.partial.len();
            if kept == buffer.len() {
                return Err(format!("a reply is longer than {kept} bytes").into());
            }
            let filled = match self.stream.read(&mut buffer[kept..]) {
                Ok(0) => return Err("the server closed a connection".into()),
                Ok(len) => kept + len,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error.into()),
            };
            buffer[..kept].copy_from_slice(&self.partial);
            let mut rest = &buffer[..filled];
            while let Some((reply, len)) = self.codec.decode(rest, &mut self.output)? {
                take(reply);
                rest = &rest[len..];
            }
            self.partial.clear();
            self.partial.extend_from_slice(rest);
            // A short read has emptied the socket, and more data raises a new event.
            if filled < buffer.len() {
                return Ok(());
            }
        }
    }

    /// Writes what the socket accepts. Its next writable event queues the connection again.
    fn write(&mut self) -> Outcome<()> {
        self.codec.end_batch(&mut self.output);
        while !self.output.is_empty() {
            match self.stream.write(&self.output) {
                Ok(len) => drop(self.output.drain(..len)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }
}

/// Connections, numbered in the order in which they were opened.
pub(super) struct Driver {
    poll: Poll,
    events: Events,
    connections: Vec<Connection>,
    /// The connections that may have output.
    queued: Vec<usize>,
    buffer: Vec<u8>,
}

impl Driver {
    pub(super) fn new() -> Outcome<Self> {
        let (poll, events) = (Poll::new()?, Events::with_capacity(1024));
        Ok(Self { poll, events, connections: Vec::new(), queued: Vec::new(), buffer: vec![0; READ_SIZE] })
    }

    /// A driver with one connection.
    pub(super) fn to(server: SocketAddr, codec: NewCodec<'_>) -> Outcome<Self> {
        let mut driver = Self::new()?;
        driver.connect(server, codec, 1, &[])?;
        Ok(driver)
    }

    /// Lets another thread end a turn's wait. `epoll` itself times only whole milliseconds.
    pub(super) fn waker(&self) -> Outcome<Waker> {
        Ok(Waker::new(self.poll.registry(), WAKER)?)
    }

    /// Opens `count` more connections. If there are `rooms`, each subscribes to one of them, in turn.
    pub(super) fn connect(
        &mut self,
        server: SocketAddr,
        codec: NewCodec<'_>,
        count: usize,
        rooms: &[Room],
    ) -> Outcome<()> {
        let end = self.connections.len() + count;
        while self.connections.len() < end {
            let first = self.connections.len();
            let mut scripts = Vec::new();
            for number in first..end.min(first + CONNECT_BATCH) {
                let stream = std::net::TcpStream::connect_timeout(&server, SILENCE_MAX)?;
                stream.set_nodelay(true)?;
                stream.set_nonblocking(true)?;
                let (mut stream, mut codec) = (TcpStream::from_std(stream), codec(number));
                let interest = Interest::READABLE | Interest::WRITABLE;
                self.poll.registry().register(&mut stream, Token(number), interest)?;
                let mut script = codec.greetings();
                script.extend(number.checked_rem(rooms.len()).map(|at| codec.subscribe(&rooms[at])));
                scripts.push(script);
                let (partial, output) = Default::default();
                self.connections.push(Connection { stream, codec, partial, output, is_queued: false });
            }
            for step in 0..scripts[0].len() {
                for (number, script) in (first..).zip(&scripts) {
                    self.queue(number).output.extend_from_slice(&script[step]);
                }
                self.answers(scripts.len(), SILENCE_MAX)?;
            }
        }
        Ok(())
    }

    /// Sends a request on the first connection, and waits for its answer.
    pub(super) fn ask(&mut self, request: &[u8], timeout: Duration) -> Outcome<String> {
        self.send(0, request);
        self.answers(1, timeout)
    }

    /// Sends requests together on the first connection, and waits for all answers.
    pub(super) fn ask_all(&mut self, requests: &[Vec<u8>], timeout: Duration) -> Outcome<()> {
        self.queue(0).output.extend(requests.concat());
        self.answers(requests.len(), timeout).map(drop)
    }

    /// Waits for `count` answers, and returns the last.
    fn answers(&mut self, count: usize, timeout: Duration) -> Outcome<String> {
        let (began, mut received, mut last) = (Instant::now(), 0, String::new());
        while received < count {
            if began.elapsed() > timeout {
                return Err(format!("{received} of {count} requests were answered in {timeout:?}").into());
            }
            self.turn(|_, reply| {
                if let Reply::Answer(bytes) = reply {
                    (received, last) = (received + 1, String::from_utf8_lossy(bytes).into_owned());
                }
            })?;
        }
        Ok(last)
    }

    /// Adds a publish to what the next turn writes.
    pub(super) fn publish(&mut self, number: usize, room: &Room) {
        let connection = self.queue(number);
        connection.codec.publish(room, &mut connection.output);
    }

    /// Adds a request to what the next turn writes.
    pub(super) fn send(&mut self, number: usize, request: &[u8]) {
        self.queue(number).output.extend_from_slice(request);
    }

    fn queue(&mut self, number: usize) -> &mut Connection {
        let connection = &mut self.connections[number];
        if !std::mem::replace(&mut connection.is_queued, true) {
            self.queued.push(number);
        }
        connection
    }

    /// Writes all output, waits for input, and passes each reply to `take` with its connection's number.
    pub(super) fn turn(&mut self, take: impl FnMut(usize, Reply<'_>)) -> Outcome<()> {
        self.turn_within(TURN_MAX, take)
    }

    /// A turn that waits for input for at most `wait`.
    pub(super) fn turn_within(
        &mut self,
        wait: Duration,
        mut take: impl FnMut(usize, Reply<'_>),
    ) -> Outcome<()> {
        check_interrupt()?;
        for number in self.queued.drain(..) {
            self.connections[number].is_queued = false;
            self.connections[number].write()?;
        }
        match self.poll.poll(&mut self.events, Some(wait)) {
            Err(error) if error.kind() == ErrorKind::Interrupted => return Ok(()),
            polled => polled?,
        }
        for event in self.events.iter().filter(|event| event.token() != WAKER) {
            let number = event.token().0;
            let connection = &mut self.connections[number];
            if event.is_readable() {
                connection.read(&mut self.buffer, &mut |reply| take(number, reply))?;
            }
            if event.is_read_closed() {
                return Err("the server closed a connection".into());
            }
            if !std::mem::replace(&mut connection.is_queued, true) {
                self.queued.push(number);
            }
        }
        Ok(())
    }

    /// Only answers keep-alives for a while.
    pub(super) fn idle(&mut self, time: Duration) -> Outcome<()> {
        let began = Instant::now();
        while began.elapsed() < time {
            self.turn(|_, _| {})?;
        }
        Ok(())
    }
}

/// The first line of `input` without its CRLF, and the length with it.
pub(super) fn line(input: &[u8]) -> Option<(&[u8], usize)> {
    let end = input.iter().position(|byte| *byte == b'\n')?;
    Some((&input[..end.saturating_sub(1)], end + 1))
}

pub(super) fn decimal(digits: &[u8]) -> Outcome<usize> {
    let add = |sum: usize, digit: &u8| {
        digit.is_ascii_digit().then(|| sum.checked_mul(10)?.checked_add(usize::from(digit - b'0')))?
    };
    let number = digits.iter().try_fold(0, add).filter(|_| !digits.is_empty());
    number.ok_or_else(|| format!("expected a number, found {}", digits.escape_ascii()).into())
}

pub(super) fn refusal(reply: &[u8]) -> Box<dyn std::error::Error> {
    format!("the server answered {:?}", String::from_utf8_lossy(reply)).into()
}

/// Decodes all of `input`, and checks that no reply is recognized before its last byte.
#[cfg(test)]
pub(super) fn decode_all<'a>(
    codec: &mut dyn Codec,
    mut input: &'a [u8],
    output: &mut Vec<u8>,
) -> Vec<Reply<'a>> {
    let mut replies = Vec::new();
    while !input.is_empty() {
        let decode = |end| Some((end, codec.decode(&input[..end], output).unwrap()?));
        let (end, (reply, len)) = (0..=input.len()).find_map(decode).expect("a complete reply");
        assert_eq!(end, len);
        replies.push(reply);
        input = &input[len..];
    }
    replies
}

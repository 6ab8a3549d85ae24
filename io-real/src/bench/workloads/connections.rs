//! The connections of a workload, and their commands in flight.
//!
//! Invariant: a request ends with a complete result or a failure. Its retries count toward its latency.

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::time::{Duration, Instant};

use mio::{Events, Poll, Token, Waker};
use tigerchat_commands::cli::Encoding;
use tigerchat_core::errors::ErrorCode;

use super::command::{Action, Command, Encoder, Remedy, number_after};
use super::population::Population;
use crate::bench::Target;
use crate::bench::client::{Client, ClientError, unless_blocked};
use crate::bench::schedule::WAKER;
use crate::bench::socket::Edge;

/// The longest wait for input, and so the precision of retries.
const TICK: Duration = Duration::from_millis(5);
/// The pause after a refusal that names none.
const RETRY_AFTER_MS: u64 = 200;
const RETRYING_MAX: Duration = Duration::from_secs(60);

/// Where a request's latency is counted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Load,
    Bystander,
    Marker,
    Uncounted,
}

#[derive(Clone, Copy)]
pub(super) struct Request {
    pub connection: usize,
    pub command: Command,
    pub purpose: Purpose,
    /// The number within its phase. A message has it in its key, where subscribers find it.
    pub number: u32,
    pub due: Instant,
}

pub(super) enum Arrival {
    Result(Request),
    Delivery { connection: usize, number: u32, seq: u64 },
    Retry(ErrorCode),
    Failure(ClientError),
}

#[derive(Clone, Copy)]
struct Pending {
    request: Request,
    key: u128,
    is_retry: bool,
}

struct Retry {
    pending: Pending,
    at: Instant,
}

/// The requests that have not ended.
struct Requests {
    /// A command's id is its slot plus one.
    slots: Vec<Option<Pending>>,
    free: Vec<usize>,
    retries: VecDeque<Retry>,
    /// The cluster's time at `connected`. Keys need it, because this machine's clock may differ.
    server_millis: u64,
    connected: Instant,
    keys: u64,
}

pub(super) struct Connections<'a> {
    edges: &'a [Edge],
    encoder: Encoder<'a>,
    poll: Poll,
    events: Events,
    clients: Vec<Client>,
    /// The clients that may have output.
    unflushed: Vec<usize>,
    requests: Requests,
}

impl<'a> Connections<'a> {
    pub(super) fn new(target: &'a Target, population: &'a Population) -> Result<Self, ClientError> {
        Ok(Self {
            edges: &target.edges,
            encoder: Encoder::new(population, &target.token),
            poll: Poll::new()?,
            events: Events::with_capacity(1024),
            clients: Vec::new(),
            unflushed: Vec::new(),
            requests: Requests {
                slots: Vec::new(),
                free: Vec::new(),
                retries: VecDeque::new(),
                server_millis: 0,
                connected: Instant::now(),
                keys: 0,
            },
        })
    }

    pub(super) fn waker(&self) -> Result<Waker, ClientError> {
        Ok(Waker::new(self.poll.registry(), WAKER)?)
    }

    /// Opens a connection to the next edge, and returns its number.
    pub(super) fn open(&mut self) -> Result<usize, ClientError> {
        let connection = self.clients.len();
        let client = Client::open(&self.edges[connection % self.edges.len()], Encoding::Json)?;
        client.register(self.poll.registry(), Token(connection))?;
        self.clients.push(client);
        Ok(connection)
    }

    /// Whether each command that was sent has been answered. Retries may still be waiting.
    pub(super) fn is_answered(&self) -> bool {
        self.requests.free.len() == self.requests.slots.len()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.is_answered() && self.requests.retries.is_empty()
    }

    pub(super) fn submit(&mut self, request: Request) -> Result<(), ClientError> {
        let key = self.requests.new_key(request.number);
        self.send(Pending { request, key, is_retry: false })
    }

    pub(super) fn send_retries(&mut self, now: Instant) -> Result<(), ClientError> {
        while let Some(retry) = self.requests.retries.front().filter(|retry| retry.at <= now) {
            self.send(retry.pending)?;
            self.requests.retries.pop_front();
        }
        Ok(())
    }

    fn send(&mut self, pending: Pending) -> Result<(), ClientError> {
        let Requests { slots, free, .. } = &mut self.requests;
        let slot = free.pop().unwrap_or(slots.len());
        if slot == slots.len() {
            slots.push(None);
        }
        slots[slot] = Some(pending);

        let Request { connection, command, .. } = pending.request;
        self.unflushed.push(connection);
        self.clients[connection].send(self.encoder.encode(slot + 1, command, pending.key))
    }

    /// Writes the queued commands, waits briefly, and returns what has arrived.
    pub(super) fn exchange(&mut self) -> Result<Vec<Arrival>, ClientError> {
        for connection in self.unflushed.drain(..) {
            // The rest follows the socket's next event.
            unless_blocked(self.clients[connection].flush())?;
        }

        let mut arrivals = Vec::new();
        match self.poll.poll(&mut self.events, Some(TICK)) {
            Err(error) if error.kind() == ErrorKind::Interrupted => return Ok(arrivals),
            polled => polled?,
        }

        for event in self.events.iter().filter(|event| event.token() != WAKER) {
            let connection = event.token().0;
            let mut take = |frame: &[u8]| {
                arrivals.extend(self.requests.receive(connection, frame)?);
                Ok(())
            };
            // A closed socket is read to its end, which is an error.
            while let Some(may_have_more) = unless_blocked(self.clients[connection].frames(&mut take))? {
                if !may_have_more && !event.is_read_closed() {
                    break;
                }
            }
            self.unflushed.push(connection);
        }
        Ok(arrivals)
    }
}

impl Requests {
    /// 48 bits of time, 48 of a counter, and the request's number.
    fn new_key(&mut self, number: u32) -> u128 {
        self.keys += 1;
        let millis = u128::from(self.server_millis) + self.connected.elapsed().as_millis();
        millis << 80 | u128::from(self.keys) << 32 | u128::from(number)
    }

    fn receive(&mut self, connection: usize, bytes: &[u8]) -> Result<Option<Arrival>, ClientError> {
        let unexpected = || ClientError::reply("a result or a delivery", bytes);
        let frame = str::from_utf8(bytes).map_err(|_| unexpected())?;

        // The edge writes the id or the room first, and the name of the content second.
        let (head, content) = frame.split_once(',').unwrap_or((frame, ""));
        if head.starts_with(r#"{"error""#) || content.starts_with(r#""resync""#) {
            return Err(unexpected());
        }
        if content.starts_with(r#""event""#) {
            return delivery(connection, content).map(Some).ok_or_else(unexpected);
        }
        let Some(id) = head.strip_prefix(r#"{"id":"#) else { return Ok(None) };

        let slot = id.parse::<usize>().map_err(|_| unexpected())?.wrapping_sub(1);
        let pending = self.slots.get_mut(slot).and_then(Option::take).ok_or_else(unexpected)?;
        self.free.push(slot);

        if content.starts_with(r#""error""#) {
            Ok(Some(self.on_refusal(pending, frame)))
        } else {
            Ok(self.on_result(pending, frame))
        }
    }

    fn on_result(&mut self, mut pending: Pending, reply: &str) -> Option<Arrival> {
        let action = pending.request.command.action;
        if action == Action::Identify && !reply.contains(r#""server":true"#) {
            let expected = "a token from `tigerchat token --server`";
            return Some(Arrival::Failure(ClientError::Reply { expected, reply: reply.into() }));
        }
        if action == Action::Connect {
            self.server_millis = number_after(reply, r#""server_time":""#).unwrap_or_default();
            self.connected = Instant::now();
        }

        let Some(remainder) = action.remainder(reply) else { return Some(Arrival::Result(pending.request)) };
        pending.request.command.action = remainder;
        self.retries.push_front(Retry { pending, at: pending.request.due });
        None
    }

    fn on_refusal(&mut self, pending: Pending, reply: &str) -> Arrival {
        let request = pending.request;
        let action = request.command.action;
        let failure =
            || Arrival::Failure(ClientError::Reply { expected: action.method(), reply: reply.into() });
        let code = number_after(reply, r#""code":"#).and_then(|code| u32::try_from(code).ok());
        let Some(error) = code.and_then(ErrorCode::from_code) else { return failure() };

        match action.remedy(error, pending.is_retry) {
            Remedy::Accept => Arrival::Result(request),
            Remedy::Retry if request.due.elapsed() < RETRYING_MAX => {
                let key =
                    if error == ErrorCode::KeyTooOld { self.new_key(request.number) } else { pending.key };
                let pause = number_after(reply, r#""retry_after_ms":"#).unwrap_or(RETRY_AFTER_MS);
                let at = Instant::now() + Duration::from_millis(pause);

                let position = self.retries.partition_point(|earlier| earlier.at <= at);
                self.retries
                    .insert(position, Retry { pending: Pending { request, key, is_retry: true }, at });
                Arrival::Retry(error)
            }
            Remedy::Retry | Remedy::Stop => failure(),
        }
    }
}

fn delivery(connection: usize, event: &str) -> Option<Arrival> {
    let key = event.split_once(r#""key":""#)?.1;
    let number = u32::from_str_radix(key.get(24..32)?, 16).ok()?;
    Some(Arrival::Delivery { connection, number, seq: number_after(event, r#""seq":""#)? })
}

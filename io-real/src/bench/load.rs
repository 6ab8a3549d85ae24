//! One run: publishers and subscribers on one thread, in a closed loop or at a fixed rate (an open loop).
//!
//! Invariant: in an open loop, latency is measured from the time that a message was due, which avoids coordinated
//! omission. A stall then counts against every message that was due during it.

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use mio::{Events, Poll, Token, Waker};
use tigerchat_commands::cli::Bench;
use tigerchat_runtime::clock::system_time;
use tigerchat_runtime::crypto::entropy;
use tigerchat_runtime::error::Failure;
use tigerchat_server::checkpoint_flag::FlagReader;

use super::client::{Client, ClientError, SILENCE_MAX, unless_blocked};
use super::encoding::{self, BODY, KEY, PUBLISH, ROOM, Reply, SUBSCRIBE};
use super::schedule::{Schedule, WAKER};
use super::socket::Edge;
use super::{MESSAGES_MAX, Spread, server_cpu_seconds};

/// The window of an open loop, which is an edge's limit per connection. Waiting for it counts as latency.
pub(crate) const OPEN_WINDOW: u32 = 1024;
/// Not counted at the beginning of a timed, closed loop.
const WARM_UP: Duration = Duration::from_millis(300);
/// The hexadecimal digits of a key: the time, then the run's mark, then the message's number.
const NUMBER_DIGITS: usize = 12;

/// The results of one run.
#[derive(Debug)]
pub(crate) struct Run {
    pub window: u32,
    pub seconds: f64,
    /// From each publish to its acknowledgement.
    pub latencies: Histogram<u64>,
    /// The same for the messages that were in flight during a checkpoint.
    pub during_checkpoint: Histogram<u64>,
    /// From each publish to each of its deliveries.
    pub deliveries: Histogram<u64>,
    /// The same for the last delivery of each message.
    pub last_deliveries: Histogram<u64>,
    pub server_cpu_us: Option<f64>,
}

struct InFlight {
    sent: Instant,
    publisher: usize,
    /// The acknowledgement and the deliveries that have not arrived yet.
    awaited: usize,
    is_acknowledged: bool,
}

/// The messages of a run, numbered from 0. A message is in flight until it is acknowledged and all subscribers have it.
struct Ledger {
    /// From number `oldest` on. The first is in flight.
    messages: VecDeque<InFlight>,
    oldest: u64,
    /// A publisher for each message that its window has room for.
    free: VecDeque<usize>,
    /// The latest time when a replica may have been writing a checkpoint.
    checkpointed_until: Option<Instant>,
    counts_from: Instant,
    run: Run,
}

impl Ledger {
    fn published(&self) -> u64 {
        self.oldest + self.messages.len() as u64
    }

    /// Records an acknowledgement or a delivery. Returns `None` if none was awaited.
    fn arrived(&mut self, number: u64, is_delivery: bool, now: Instant) -> Option<()> {
        let message = self.messages.get_mut(usize::try_from(number.checked_sub(self.oldest)?).ok()?)?;
        message.awaited = message.awaited.checked_sub(1)?;
        message.is_acknowledged |= !is_delivery;
        if now >= self.counts_from {
            let nanos = u64::try_from(now.saturating_duration_since(message.sent).as_nanos()).ok()?;
            let all = if is_delivery { &mut self.run.deliveries } else { &mut self.run.latencies };
            all.record(nanos).expect("it grows by itself");
            if is_delivery && message.awaited == usize::from(!message.is_acknowledged) {
                self.run.last_deliveries.record(nanos).expect("it grows by itself");
            }
            // A message that overlapped a checkpoint counts as during it, even if the checkpoint has finished since.
            if !is_delivery && self.checkpointed_until >= Some(message.sent) {
                self.run.during_checkpoint.record(nanos).expect("it grows by itself");
            }
        }
        if message.awaited == 0 {
            self.free.push_back(message.publisher);
        }
        while self.messages.front().is_some_and(|first| first.awaited == 0) {
            self.messages.pop_front();
            self.oldest += 1;
        }
        Some(())
    }
}

struct Load<'a> {
    args: &'a Bench,
    rooms: &'a [String],
    poll: Poll,
    /// The publishers, and then the subscribers.
    clients: Vec<Client>,
    /// The clients that may have output.
    unflushed: Vec<usize>,
    flags: FlagReader,
    spread: Spread,
    body: String,
    /// In every key of this run. Subscribers recognize its messages by it.
    mark: String,
    began: Instant,
    /// The run ends after this many messages.
    most: u64,
    ledger: Ledger,
}

pub(crate) fn run(
    args: &Bench,
    edges: &[Edge],
    token: &str,
    rooms: &[String],
    window: u32,
) -> Result<Run, Failure> {
    let (poll, publishers) = (Poll::new().map_err(ClientError::Io)?, args.connections as usize);
    let mut clients = Vec::new();
    for at in 0..publishers + args.subscribers as usize {
        // A room's clients are on different edges.
        let edge = &edges[(at % rooms.len() + at / rooms.len()) % edges.len()];
        let mut client = Client::connect(edge, token, args.encoding)?;
        if let Some(subscriber) = at.checked_sub(publishers) {
            client.ask(SUBSCRIBE, ROOM, &[&rooms[subscriber % rooms.len()]])?;
        }
        client.register(poll.registry(), Token(at))?;
        clients.push(client);
    }
    let cpu_before = server_cpu_seconds(args)?;
    let (began, empty) = (Instant::now(), || Histogram::new(3).expect("three digits"));
    let most = args.messages.or(args.rate.map(|rate| args.seconds * u64::from(rate)));
    let ledger = Ledger {
        messages: VecDeque::new(),
        oldest: 0,
        free: (0..window).flat_map(|_| 0..publishers).collect(),
        checkpointed_until: None,
        // With a number of messages, every one counts.
        counts_from: if most.is_some() { began } else { began + WARM_UP },
        run: Run {
            window,
            seconds: 0.0,
            latencies: empty(),
            during_checkpoint: empty(),
            deliveries: empty(),
            last_deliveries: empty(),
            server_cpu_us: None,
        },
    };
    let mut load = Load {
        args,
        rooms,
        poll,
        clients,
        unflushed: Vec::new(),
        flags: FlagReader::new(&args.checkpoints)?,
        spread: Spread(u64::from_le_bytes(entropy())),
        body: format!("\"{}\"", "x".repeat(args.size.saturating_sub(2).max(1))),
        mark: format!("{:08x}", u32::from_le_bytes(entropy())),
        began,
        most: most.unwrap_or(MESSAGES_MAX),
        ledger,
    };
    match args.rate {
        Some(rate) => load.run_paced(rate)?,
        None => load.run(most.is_none().then(|| began + WARM_UP + Duration::from_secs(args.seconds)))?,
    }
    let cpu = Some(server_cpu_seconds(args)? - cpu_before).filter(|seconds| *seconds > 0.0);
    let server_cpu_us = cpu.map(|seconds| seconds * 1e6 / load.ledger.published() as f64);
    Ok(Run { server_cpu_us, ..load.ledger.run })
}

impl Load<'_> {
    fn run_paced(&mut self, rate: u32) -> Result<(), ClientError> {
        let waker = Waker::new(self.poll.registry(), WAKER)?;
        Schedule { began: self.began, rate }.pace(self.most, &waker, &mut || self.run(None))
    }

    fn run(&mut self, until: Option<Instant>) -> Result<(), ClientError> {
        let (mut events, mut was_checkpointing) = (Events::with_capacity(1024), false);
        let mut progress = (0, self.began);
        loop {
            self.publish()?;
            match self.poll.poll(&mut events, Some(SILENCE_MAX)) {
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                polled => polled?,
            }
            let is_checkpointing = self.flags.is_any_set();
            if std::mem::replace(&mut was_checkpointing, is_checkpointing) || is_checkpointing {
                self.ledger.checkpointed_until = Some(Instant::now());
            }
            for event in events.iter().filter(|event| event.token() != WAKER) {
                self.receive(event.token().0, event.is_read_closed())?;
            }
            let now = Instant::now();
            if self.ledger.oldest >= self.most || until.is_some_and(|until| now >= until) {
                self.ledger.run.seconds = now.duration_since(self.ledger.counts_from).as_secs_f64();
                return Ok(());
            }
            if self.ledger.oldest > progress.0 {
                progress = (self.ledger.oldest, now);
            } else if now - progress.1 >= SILENCE_MAX {
                return Err(ClientError::Stalled);
            }
        }
    }

    /// Sends the messages that are due, as far as the windows allow.
    fn publish(&mut self) -> Result<(), ClientError> {
        let (now, subscribers) = (Instant::now(), self.args.subscribers as usize);
        let millis = system_time().as_millis();
        for number in self.ledger.published()..self.most {
            let sent = self.args.rate.map_or(now, |rate| Schedule { began: self.began, rate }.due(number));
            let Some(publisher) = (sent <= now).then(|| self.ledger.free.pop_front()).flatten() else {
                break;
            };
            let room = if self.args.chat {
                publisher % self.rooms.len()
            } else {
                self.spread.next(self.rooms.len())
            };
            let key = format!("{millis:012x}{}{number:0NUMBER_DIGITS$x}", self.mark);
            let parameters = [(ROOM, self.rooms[room].as_str()), (KEY, &key), (BODY, &self.body)];
            self.clients[publisher].command(number + 1, PUBLISH, &parameters)?;
            let awaited = 1 + subscribers.saturating_sub(room).div_ceil(self.rooms.len());
            self.ledger.messages.push_back(InFlight { sent, publisher, awaited, is_acknowledged: false });
            self.unflushed.push(publisher);
        }
        for at in self.unflushed.drain(..) {
            // The rest follows the socket's next event.
            unless_blocked(self.clients[at].flush())?;
        }
        Ok(())
    }

    /// Reads all that a client has received. A closed socket is read to its end, which is an error.
    fn receive(&mut self, at: usize, is_closed: bool) -> Result<(), ClientError> {
        let Self { args, clients, ledger, mark, .. } = self;
        loop {
            let mut now = None;
            let read = clients[at].frames(&mut |frame| {
                let now = *now.get_or_insert_with(Instant::now);
                let recorded = match encoding::reply(args.encoding, frame, PUBLISH) {
                    Reply::Result(id) => ledger.arrived(id.wrapping_sub(1), false, now),
                    Reply::Push => {
                        number_in(frame, mark).map_or(Some(()), |it| ledger.arrived(it, true, now))
                    }
                    Reply::KeepAlive => Some(()),
                    Reply::Unexpected => None,
                };
                recorded.ok_or_else(|| ClientError::reply("an acknowledgement or a delivery", frame))
            });
            if !unless_blocked(read)?.is_some_and(|may_have_more| may_have_more || is_closed) {
                self.unflushed.push(at);
                return Ok(());
            }
        }
    }
}

/// The number in the key of a pushed event, if it is of this run. A key is text in both encodings.
fn number_in(push: &[u8], mark: &str) -> Option<u64> {
    let mark: &[u8; 8] = mark.as_bytes().try_into().ok()?;
    let start = push.windows(mark.len()).position(|window| window == mark)? + mark.len();
    u64::from_str_radix(str::from_utf8(push.get(start..start + NUMBER_DIGITS)?).ok()?, 16).ok()
}

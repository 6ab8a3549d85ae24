//! An event loop that has only replicas. Their frames go through the main loop, in one batch per turn and direction.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use mio::{Events, Poll, Token, Waker};
use tigerchat_core::clock::ClockState;
use tigerchat_core::directory::Order;
use tigerchat_core::io::{Clients, Clock, DiskOp, Event, Fatal, FileId, Io, Network, Storage};
use tigerchat_core::node::{Node, NodeEvent};
use tigerchat_core::types::{Address, Instant as Mono, Now};
use tigerchat_core::wire::frame::Frame;
use tigerchat_core::wire::receipt::ReceiptKey;
use tigerchat_node::control::recorder::Recorder;
use tigerchat_runtime::thread::{self, JoinHandle};

use super::Message;
use super::seats::{self, LoopIo, Seats};
use crate::mailbox::{Item, Mailbox};
use crate::monitor::Monitor;
use crate::outside::{REPORT_AFTER, REPORT_EVERY, monotonic, read_clocks, read_time};
use crate::startup::Opened;
use crate::status_log::StatusLog;

/// What the main loop sends.
#[derive(Debug)]
pub(super) enum Input {
    Event(FileId, Event),
    Order(Order),
    Add(FileId, Box<Opened>),
    Remove(FileId),
    ReceiptKey(Option<Arc<dyn ReceiptKey>>),
    /// Transfer all leaderships, and answer with [`Message::Left`].
    Leave,
    End,
}

impl Item for Input {
    fn may_be_lost(&self) -> bool {
        matches!(self, Self::Event(..) | Self::Order(Order::Transfer { .. } | Order::Append { .. }))
    }
}

/// The main loop's end of another loop.
#[derive(Debug)]
pub(super) struct Loop {
    /// What this turn has for it.
    pub(super) batch: Vec<Input>,
    pub(super) mailbox: Arc<Mailbox<Input>>,
    thread: JoinHandle<()>,
}

/// What a new loop shares with the main one.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) number: usize,
    pub(super) started: Instant,
    pub(super) ping: Duration,
    pub(super) recorder: Option<Recorder>,
    pub(super) main: Arc<Mailbox<Message>>,
}

impl Loop {
    pub(super) fn start(plan: Plan) -> io::Result<Self> {
        let poll = Poll::new()?;
        let waker = Arc::new(Waker::new(poll.registry(), Token(0))?);
        let (mailbox, name) = (Mailbox::new(Arc::clone(&waker)), format!("loop-{}", plan.number));
        let Plan { number, started, ping, recorder, main } = plan;
        let running = Running {
            number,
            started,
            ping,
            node: Node::new(),
            io: Relay {
                now: read_clocks(started),
                clock: ClockState::default(),
                seats: Seats::new(waker, (poll.registry().try_clone()?, Token(0))),
                batch: Vec::new(),
                main,
            },
            mailbox: Arc::clone(&mailbox),
            inputs: Vec::new(),
            events: Vec::new(),
            directory: None,
            deadline: None,
            is_leaving: false,
            has_ended: false,
            status: StatusLog::new(ping),
            recorder,
            monitor: Monitor::default(),
            reported: started,
        };
        let thread = thread::spawn_named(&name, move || running.run(poll))?;
        Ok(Self { batch: Vec::new(), mailbox, thread })
    }

    pub(super) fn post(&mut self) {
        self.mailbox.post(&mut self.batch);
    }

    /// Waits until it has carried out [`Input::End`].
    pub(super) fn join(self) {
        let _ = self.thread.join();
    }
}

#[derive(Debug)]
struct Relay {
    now: Now,
    clock: ClockState,
    seats: Seats,
    batch: Vec<Message>,
    main: Arc<Mailbox<Message>>,
}

impl Clock for Relay {
    fn now(&self) -> Now {
        self.now
    }

    fn clock_state(&self) -> Option<ClockState> {
        Some(self.clock)
    }
}

impl Network for Relay {
    fn send(&mut self, from: Address, to: Address, frame: Frame) {
        self.batch.push(Message::Frame { from, to, frame });
    }
}

impl Storage for Relay {
    fn submit(&mut self, file: FileId, op: DiskOp) {
        self.seats.submit(file, op);
    }

    fn start_early(&mut self) {
        self.turn_ended();
    }

    fn turn_ended(&mut self) {
        self.seats.turn_ended();
        self.main.post(&mut self.batch);
    }
}

impl Io for Relay {
    fn clients(&mut self) -> &mut dyn Clients {
        unreachable!("the edge has a node of its own")
    }

    fn stop(&mut self, file: FileId, why: Fatal) {
        self.seats.stopped.push((file, Some(why)));
    }
}

impl LoopIo for Relay {
    fn seats(&mut self) -> &mut Seats {
        &mut self.seats
    }
}

struct Running {
    number: usize,
    started: Instant,
    ping: Duration,
    node: Node,
    io: Relay,
    mailbox: Arc<Mailbox<Input>>,
    /// Empty between turns, like `events`.
    inputs: Vec<Input>,
    events: Vec<NodeEvent<'static>>,
    /// The last [`Order::Directory`].
    directory: Option<Order>,
    /// The node's, after the last turn.
    deadline: Option<Mono>,
    is_leaving: bool,
    has_ended: bool,
    status: StatusLog,
    recorder: Option<Recorder>,
    monitor: Monitor,
    reported: Instant,
}

impl Running {
    fn run(mut self, mut poll: Poll) {
        let mut events = Events::with_capacity(1);
        while !self.has_ended {
            let mono = monotonic(self.started);
            let timeout = self.deadline.map_or(REPORT_EVERY, |at| at.since(mono).min(REPORT_EVERY));
            if !timeout.is_zero()
                && self.inputs.is_empty()
                && self.mailbox.may_sleep()
                && let Err(error) = poll.poll(&mut events, Some(timeout))
                && error.kind() != io::ErrorKind::Interrupted
            {
                self.io.main.post(&mut vec![Message::Failed(error)]);
                break;
            }
            if catch_unwind(AssertUnwindSafe(|| self.turn())).is_err() {
                // It was no single replica's, so all of them start again.
                (self.node, self.events) = (Node::new(), Vec::new());
                self.io.seats.fail_all();
                self.inputs.extend(self.directory.clone().map(Input::Order));
            }
            for (file, why) in std::mem::take(&mut self.io.seats.stopped) {
                self.io.seats.remove(&mut self.node, file);
                self.io.batch.push(Message::Stopped(file, why));
            }
            self.io.turn_ended();
        }
        self.io.seats.stop();
    }

    fn turn(&mut self) {
        // Reversed, so that a panic leaves the rest for the next turn.
        if self.inputs.is_empty() {
            self.mailbox.take(&mut self.inputs);
            self.inputs.reverse();
        }
        (self.io.now, self.io.clock) = read_time(self.started);
        self.io.seats.completions(&mut self.events);
        while let Some(input) = self.inputs.pop() {
            self.take(input);
        }
        let mut events = self.events.drain(..);
        seats::contain(&mut self.node, &mut self.io, &mut |node, io| node.turn(io, events.by_ref()));
        drop(events);
        self.io.batch.extend(self.node.take_notices().map(Message::Notice));
        if self.is_leaving && !self.node.is_handing_over() {
            self.is_leaving = false;
            self.io.batch.push(Message::Left);
        }
        self.deadline = self.node.deadline();
        self.status.check(&self.node);
        self.recorder.iter_mut().for_each(|recorder| recorder.record(&self.node));
        self.monitor.record_turn(self.io.now.mono, self.started.elapsed());
        if self.reported.elapsed() >= REPORT_AFTER {
            self.reported = Instant::now();
            let metrics = self.monitor.collect_loop(self.number, &self.node, &self.io.seats, self.ping);
            self.io.batch.push(Message::Metrics(self.number, Arc::new(metrics)));
        }
    }

    fn take(&mut self, input: Input) {
        let (node, io) = (&mut self.node, &mut self.io);
        match input {
            Input::Event(file, event) => self.events.push(NodeEvent::Replica(file, event)),
            Input::Order(order) => {
                if matches!(order, Order::Directory(_)) {
                    self.directory = Some(order.clone());
                }
                seats::contain(node, io, &mut |node, io| node.obey(&order, io));
            }
            Input::Add(file, opened) => seats::add(node, io, file, *opened),
            Input::Remove(file) => io.seats.remove(node, file),
            Input::ReceiptKey(key) => io.seats.set_receipt_key(node, key),
            Input::Leave => {
                self.is_leaving = true;
                seats::contain(node, io, &mut |node, io| node.give_up_lead(io));
            }
            Input::End => self.has_ended = true,
        }
    }
}

#[cfg(test)]
mod tests {
    use tigerchat_core::directory::{Directory, Notice};
    use tigerchat_core::io::{DiskError, Token as DiskToken};
    use tigerchat_core::shard::membership::Members;
    use tigerchat_core::store::superblock::ShardConfig;
    use tigerchat_core::types::{ClusterId, ReplicaId, ShardId};
    use tigerchat_core::vsr::replica::{ProtocolTimeouts, Timeouts};
    use tigerchat_node::data_file::{self, Size};
    use tigerchat_runtime::disk::Mode;

    use super::*;
    use crate::startup::{ReplicaPlan, open_replica};

    /// A loop with the shards 1 to 3, each of one replica whose file id is its shard's number.
    fn three_shards(folder: &std::path::Path, main: &Arc<Mailbox<Message>>) -> Loop {
        let (started, timeouts, protocol) =
            (Instant::now(), Timeouts::default(), ProtocolTimeouts::default());
        let plan = Plan { number: 1, started, ping: timeouts.ping, recorder: None, main: Arc::clone(main) };
        let (mut running, mut directory) = (Loop::start(plan).unwrap(), Directory::default());
        directory.version = 1;
        running.batch.push(Input::Order(Order::Directory(Arc::new(directory))));
        let plan = ReplicaPlan {
            mode: Mode::Buffered,
            hold_from: None,
            key: None,
            timeouts,
            protocol,
            memory_mib: 0,
            cache_mib: 0,
        };
        for shard in 1..=3 {
            let dev = data_file::shard_config(ClusterId(1), ReplicaId(0), Size::Dev);
            let (path, config) =
                (folder.join(shard.to_string()), ShardConfig { shard: ShardId(shard), ..dev });
            data_file::format(&path, &config, Members::first(1, 1).unwrap(), None).unwrap();
            let opened = open_replica(&path, &plan, &|| read_clocks(started)).unwrap();
            running.batch.push(Input::Add(FileId(shard), Box::new(opened)));
        }
        running
    }

    #[test]
    fn a_panic_or_a_failed_flush_stops_only_its_own_replica() {
        let (folder, mut poll) = (tempfile::tempdir().unwrap(), Poll::new().unwrap());
        let main = Mailbox::new(Arc::new(Waker::new(poll.registry(), Token(0)).unwrap()));
        let mut running = three_shards(folder.path(), &main);
        // No operation has the first token, which fails an assertion. The event behind it must not be lost.
        for (file, token) in [(1, u64::MAX), (2, 8 << 32)] {
            let event = Event::Stored { token: DiskToken(token), result: Err(DiskError::Fsync) };
            running.batch.push(Input::Event(FileId(file), event));
        }
        running.post();
        let (began, mut stopped, mut leaders) = (Instant::now(), Vec::new(), Vec::new());
        while leaders.is_empty() {
            assert!(began.elapsed() < Duration::from_secs(60), "{stopped:?}");
            if main.may_sleep() {
                poll.poll(&mut Events::with_capacity(1), Some(Duration::from_secs(1))).unwrap();
            }
            let mut messages = Vec::new();
            main.take(&mut messages);
            for message in messages {
                match message {
                    Message::Stopped(file, why) => stopped.push((file.0, why)),
                    Message::Notice(Notice::Report(it)) if it.leads_for.is_some() => leaders.push(it.shard.0),
                    _ => {}
                }
            }
        }
        assert_eq!((stopped, leaders[0]), (vec![(1, None), (2, Some(Fatal::FsyncFailed))], 3));
        running.batch.push(Input::End);
        running.post();
        running.join();
    }
}

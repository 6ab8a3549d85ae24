//! A thread that runs [`Sockets`] for the edge: system calls, TLS and frame decoding, which are most of an edge's work.
//!
//! Invariant: it applies the commands of one edge turn together, so a pong never lands inside a frame. Both mailboxes are
//! bounded: the edge limits each client's unwritten output, and the thread reads nothing while a full turn waits for the edge.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use mio::{Events, Poll, Token, Waker};
use tigerchat_core::types::ConnectionId;
use tigerchat_runtime::thread::{self, JoinHandle};

use super::{Command, INPUT_MAX, Sockets, WRITES_MAX};
use crate::turn::Turn;

const WAKE: Token = Token(0);
/// Events that may wait for the edge, beside [`INPUT_MAX`] bytes.
const EVENTS_MAX: usize = 64 * 1024;

/// The edge's end of the thread. Dropping it ends the thread.
#[derive(Debug)]
pub(crate) struct Worker {
    /// The commands of the current turn.
    pub commands: Vec<(ConnectionId, Command)>,
    mailbox: Arc<Mutex<Mailbox>>,
    waker: Waker,
    thread: JoinHandle<()>,
}

#[derive(Debug, Default)]
struct Mailbox {
    commands: Vec<(ConnectionId, Command)>,
    turn: Turn,
    /// The thread has left writes for its next turn.
    has_output: bool,
    is_stopped: bool,
}

impl Mailbox {
    fn is_full(&self) -> bool {
        self.turn.arena.len() >= INPUT_MAX || self.turn.events.len() >= EVENTS_MAX
    }
}

fn lock(mailbox: &Mutex<Mailbox>) -> MutexGuard<'_, Mailbox> {
    mailbox.lock().expect("nothing panics with the lock")
}

impl Worker {
    /// `edge` wakes the edge's loop.
    pub(crate) fn spawn(number: usize, edge: Arc<Waker>) -> io::Result<Self> {
        let poll = Poll::new()?;
        let (waker, sockets) =
            (Waker::new(poll.registry(), WAKE)?, Sockets::new(poll.registry().try_clone()?));
        let mailbox = Arc::new(Mutex::default());
        let theirs = Arc::clone(&mailbox);
        let thread = thread::spawn_named(&format!("sockets-{number}"), move || {
            if let Err(error) = run(poll, sockets, &theirs, &edge) {
                tracing::error!("a socket loop cannot poll: {error}");
            }
        })?;
        Ok(Self { commands: Vec::new(), mailbox, waker, thread })
    }

    /// Appends what its clients did to `turn`.
    pub(crate) fn collect(&self, turn: &mut Turn) {
        let mut mailbox = lock(&self.mailbox);
        let was_full = mailbox.is_full();
        turn.append(&mut mailbox.turn);
        if was_full {
            let _ = self.waker.wake();
        }
    }

    /// Hands over the commands of the turn.
    pub(crate) fn post(&mut self) {
        if !self.commands.is_empty() {
            lock(&self.mailbox).commands.append(&mut self.commands);
            let _ = self.waker.wake();
        }
    }

    /// Whether the thread has more writes before it than it does in a turn.
    pub(crate) fn has_backlog(&self) -> bool {
        let mailbox = lock(&self.mailbox);
        mailbox.has_output || mailbox.commands.len() >= WRITES_MAX
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.thread.is_finished()
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        lock(&self.mailbox).is_stopped = true;
        let _ = self.waker.wake();
    }
}

fn run(mut poll: Poll, mut sockets: Sockets, mailbox: &Mutex<Mailbox>, edge: &Waker) -> io::Result<()> {
    let (mut events, mut commands, mut turn) = (Events::with_capacity(1024), Vec::new(), Turn::default());
    let mut is_full = false;
    loop {
        let timeout = sockets.deadline().map(|at| at.saturating_duration_since(Instant::now()));
        let timeout = if sockets.has_input() && !is_full { Some(Duration::ZERO) } else { timeout };
        match poll.poll(&mut events, timeout) {
            Err(error) if error.kind() != io::ErrorKind::Interrupted => return Err(error),
            _ => {}
        }
        events.iter().for_each(|event| sockets.ready(event));
        {
            let mut mailbox = lock(mailbox);
            if mailbox.is_stopped {
                return Ok(());
            }
            std::mem::swap(&mut commands, &mut mailbox.commands);
            is_full = mailbox.is_full();
        }
        for (id, command) in commands.drain(..) {
            match command {
                Command::Adopt(handoff) => sockets.adopt(id, *handoff, &mut turn),
                Command::Send(bytes) => sockets.send(id, bytes),
                Command::Close(why) => sockets.close(id, why),
                Command::Resume => sockets.resume(id),
            }
        }
        if !is_full {
            sockets.read(&mut turn);
        }
        sockets.write(&mut turn);
        lock(mailbox).has_output = sockets.has_output();
        if !turn.events.is_empty() {
            lock(mailbox).turn.append(&mut turn);
            edge.wake()?;
        }
    }
}

//! The audit log: signed, hash-chained JSON lines, written by a thread of their own.
//!
//! `line` is the format, `statement` what an operator signs, `files` the writer, `actions` the copies of all nodes'
//! actions, and `verify` the checker.
//!
//! Invariant: the event loop never waits for this log. [`Audit::note`] drops an event rather than block, and the log
//! records how many were dropped. Only [`Audit::commit`] waits, until its line is on disk.

mod action_json;
pub mod actions;
pub mod files;
pub(crate) mod line;
pub mod statement;
#[cfg(test)]
mod tests;
pub mod verify;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use serde_json::{Value, json};
use tigerchat_runtime::channel::{self, Receiver, SyncSender};
use tigerchat_runtime::crypto::signing::Signer;
use tigerchat_runtime::thread;

use self::files::{Event, Writer};
use self::line::{Head, WITNESS};

/// Events that may wait for the disk.
const QUEUE_MAX: usize = 1024;

/// Why the log cannot be written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot write the audit log: {0}")]
pub(crate) struct Unavailable(String);

type Done = SyncSender<Result<String, Unavailable>>;

#[derive(Debug)]
enum Message {
    Event(Event, Option<Done>),
    Key(Box<Signer>),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct State {
    /// The newest durable line that other nodes should witness. Their own heads do not count, or the exchange of heads
    /// would never end.
    pub head: Option<Head>,
    pub problem: Option<Unavailable>,
}

#[derive(Clone, Debug)]
pub(crate) struct Audit {
    queue: SyncSender<Message>,
    dropped: Arc<AtomicU64>,
    state: Arc<Mutex<State>>,
}

impl Audit {
    /// `on_head` is called when [`State::head`] has changed.
    pub(crate) fn start(writer: Writer, on_head: impl Fn() + Send + 'static) -> std::io::Result<Self> {
        let (queue, messages) = channel::bounded(QUEUE_MAX);
        let audit = Self { queue, dropped: Arc::default(), state: Arc::default() };
        let (dropped, state) = (Arc::clone(&audit.dropped), Arc::clone(&audit.state));
        thread::spawn_named("audit", move || write(writer, &messages, &dropped, &state, on_head))?;
        Ok(audit)
    }

    /// Records an event soon. Never blocks.
    pub(crate) fn note(&self, name: &'static str, data: Value) {
        if self.queue.try_send(Message::Event(Event { name, data, time: SystemTime::now() }, None)).is_err() {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Records an event, and waits until it is durable. Returns the lines of the actions in the same flush.
    pub(crate) fn commit(&self, name: &'static str, data: Value) -> Result<String, Unavailable> {
        let (done, result) = channel::bounded(1);
        let _ = self.queue.send(Message::Event(Event { name, data, time: SystemTime::now() }, Some(done)));
        result.recv().unwrap_or_else(|_| Err(Unavailable("its thread has ended".into())))
    }

    /// Signs later lines with this key.
    pub(crate) fn set_key(&self, signer: Signer) {
        let _ = self.queue.send(Message::Key(Box::new(signer)));
    }

    pub(crate) fn state(&self) -> State {
        self.state.lock().expect("nothing panics with the lock").clone()
    }
}

fn write(
    mut writer: Writer,
    messages: &Receiver<Message>,
    dropped: &AtomicU64,
    state: &Mutex<State>,
    on_head: impl Fn(),
) {
    while let Ok(first) = messages.recv() {
        let (mut events, mut waiting) = (Vec::new(), Vec::new());
        for message in std::iter::once(first).chain(messages.try_iter().take(QUEUE_MAX)) {
            match message {
                Message::Key(signer) => writer.signer = *signer,
                Message::Event(event, done) => {
                    events.push(event);
                    waiting.extend(done);
                }
            }
        }
        let (count, lost) = (events.len() as u64, dropped.swap(0, Ordering::Relaxed));
        if lost > 0 {
            events
                .insert(0, Event { name: "dropped", data: json!({"events": lost}), time: SystemTime::now() });
        }
        let is_own = events.iter().any(|event| event.name != WITNESS);
        let result = writer.append(events).map_err(|error| Unavailable(error.to_string()));
        let mut state = state.lock().expect("nothing panics with the lock");
        let before = std::mem::replace(&mut state.problem, result.as_ref().err().cloned());
        match &result {
            Ok(head) if is_own => state.head.clone_from(head),
            Ok(_) => {}
            Err(_) => drop(dropped.fetch_add(count + lost, Ordering::Relaxed)),
        }
        drop(state);
        match (&result, before) {
            (Err(problem), None) => tracing::error!("{problem}: operator actions are refused until it can"),
            (Ok(_), Some(_)) => tracing::info!("the audit log can be written again"),
            _ => {}
        }
        if is_own {
            on_head();
        }
        for done in waiting {
            let _ = done.send(result.clone().map(|_| writer.actions.clone()));
        }
    }
}

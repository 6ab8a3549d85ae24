//! The application's handle to a timeline.

use std::sync::Arc;

use serde::Serialize;
use tokio::sync::watch;

use super::blocks;
use super::message::MessageId;
use super::timeline_reader::Reader;
use super::timeline_state::{Side, TimelineState, TimelineValue};
use super::view::{Model, View};
use crate::params::Params;
use crate::shared::Event;
use crate::{Client, Commands, Failure, Marker, Pending, PublishOptions, Receipt, runtime};

const PAGE_MAX: u32 = 200;

/// The options of [`Client::timeline`].
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct TimelineOptions {
    thread: Option<u64>,
    page_size: u32,
    limit: u32,
}

impl Default for TimelineOptions {
    fn default() -> Self {
        Self { thread: None, page_size: 50, limit: 1000 }
    }
}

impl TimelineOptions {
    /// Lists only the replies to this message, and makes [`Timeline::send`] reply to it. As on the wire, 0 means none.
    pub fn thread(self, parent: u64) -> Self {
        Self { thread: (parent > 0).then_some(parent), ..self }
    }

    /// The messages that are loaded at once, from 1 to 200. The default is 50.
    pub fn page_size(self, messages: u32) -> Self {
        Self { page_size: messages.clamp(1, PAGE_MAX), ..self }
    }

    /// The most committed messages in memory, at least 1. The default is 1,000.
    pub fn limit(self, messages: u32) -> Self {
        Self { limit: messages.max(1), ..self }
    }
}

/// The current messages of a room or thread, followed by the user's pending and failed ones. Clones share it.
#[derive(Clone, Debug)]
pub struct Timeline {
    reader: Arc<Reader>,
    changes: watch::Receiver<bool>,
}

impl Client {
    /// Starts a timeline. Offline, it waits for a connection.
    ///
    /// # Panics
    /// Outside a tokio runtime, as do its methods that load pages or mark it as read.
    #[must_use]
    pub fn timeline(&self, room: &str, options: TimelineOptions) -> Timeline {
        let TimelineOptions { thread, page_size, limit } = options;
        let delays = self.delays().borrow().clone();
        let (view, changes) = {
            let inner = &mut *self.shared().lock();
            let mut state =
                TimelineState::new(room, thread, limit as usize, inner.session.user().unwrap_or_default());
            inner.session.writes(room).for_each(|write| _ = state.on_saved(write));
            delays.iter().for_each(|(ticket, error)| _ = state.on_event(Event::Delayed(*ticket, error)));
            View::register(inner, state)
        };
        let (client, room, page_size) = (self.clone(), room.into(), page_size.min(limit));
        let (turn, loads) = Default::default();
        let reader = Arc::new(Reader { client, view, room, thread, page_size, turn, loads });
        runtime::spawn(reader.clone().run(blocks::share(self)));
        Timeline { reader, changes }
    }
}

impl Timeline {
    /// The latest value.
    #[must_use]
    pub fn current(&self) -> TimelineValue {
        self.reader.view.lock().value()
    }

    /// The latest value: at once the first time, and then after a change. `None` follows a permanent failure, such as
    /// a closed client. It is cancel safe.
    pub async fn next(&mut self) -> Option<TimelineValue> {
        self.reader.view.next(&mut self.changes).await
    }

    /// Publishes any JSON. It completes when the message is in the outbox's store; the outcome shows in the list.
    pub fn send(&self, body: &(impl Serialize + ?Sized)) -> Pending<MessageId> {
        self.send_with(body, PublishOptions::default())
    }

    /// Like [`Timeline::send`], with options such as mentions.
    pub fn send_with(&self, body: &(impl Serialize + ?Sized), options: PublishOptions) -> Pending<MessageId> {
        let Reader { client, room, thread, .. } = &*self.reader;
        queued(client.publish_with(room, body, thread.iter().copied().fold(options, PublishOptions::parent)))
    }

    /// Removes a failed message, or a pending one that cannot have been committed. Returns whether it did.
    #[must_use]
    pub fn cancel(&self, id: MessageId) -> bool {
        let Reader { client, view, .. } = &*self.reader;
        id.ticket().is_some_and(|ticket| {
            client.cancel(ticket) || view.change(|state| state.take_failed(ticket)).is_some()
        })
    }

    /// Sends a failed message again, as a new one with the same body, parent, mentions and files.
    pub fn retry(&self, id: MessageId) -> Pending<MessageId> {
        let Reader { client, view, .. } = &*self.reader;
        let failed = id.ticket().and_then(|ticket| view.change(|state| state.take_failed(ticket)));
        let Some((ticket, failed)) = id.ticket().zip(failed) else {
            return Pending::failed(Failure::Invalid("the timeline has no failed message with this id"));
        };
        let write = client.write("publish", &failed.draft);
        if write.ticket().is_none() {
            view.change(|state| state.unconfirmed.insert(ticket, failed));
        }
        queued(write)
    }

    /// Adds a page of older messages, if there are any. Offline, it fails after the client's call timeout.
    pub fn load_older(&self) -> Pending<()> {
        self.reader.clone().load(Side::Older)
    }

    /// Like [`Timeline::load_older`], at the other end.
    pub fn load_newer(&self) -> Pending<()> {
        self.reader.clone().load(Side::Newer)
    }

    /// Moves the room's read marker to the highest `seq` in the list, as [`Commands::read`] does. It sends
    /// nothing if it has done so before. Threads have no marker of their own.
    pub fn mark_read(&self) -> Pending<()> {
        let (Reader { client, room, .. }, view) = (&*self.reader, self.reader.view.clone());
        let place = {
            let state = &mut *view.lock();
            let seq = state.highest_seq();
            state.epoch.zip(seq.filter(|seq| std::mem::replace(&mut state.marked, *seq) != *seq))
        };
        let Some((epoch, seq)) = place else { return Pending::new(async { Ok(()) }).unstored() };
        // The client may already know of a later room. Unlike `epoch`, this member works with any server.
        let params = Params::room(room).with("known_epoch", &epoch).with("seq", &seq);
        let read = client.call::<Marker>("read", &params);
        let task =
            runtime::spawn(async move { read.await.map(drop).inspect_err(|_| view.lock().marked = 0) });
        Pending::new(async { task.await.map_err(|_| Failure::Closed)? }).unstored()
    }
}

fn queued(mut write: Pending<Receipt>) -> Pending<MessageId> {
    let id = async move {
        match write.ticket() {
            Some(ticket) if write.stored().await => Ok(MessageId::of(ticket)),
            _ => Err(write.await.err().unwrap_or(Failure::Closed.into())),
        }
    };
    Pending::new(id).unstored()
}

//! The application's handle to a timeline.

use std::sync::Arc;

use serde::Serialize;
use tigerchat_protocol::client::Notice;
use tokio::sync::watch;

use super::blocks;
use super::hidden_mentions::Numbering;
use super::message::MessageId;
use super::pages::PAGE_MAX;
use super::timeline_reader::Reader;
use super::timeline_state::{Side, TimelineState, TimelineValue};
use super::view::{Model, View};
use crate::shared::Event;
use crate::{Client, ErrorCode, Failure, Json, Pending, PublishOptions, Receipt, runtime};

/// Where a timeline opens, or jumps to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Anchor {
    /// The newest messages.
    #[default]
    End,
    /// Around the user's marker in the room or the thread. It sets [`TimelineValue::first_unread`].
    Unread,
    /// Around the message with this `seq`, also in a thread. If it has expired, the oldest messages.
    Message(u64),
}

/// The options of [`Client::timeline`].
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct TimelineOptions {
    pub(super) thread: Option<u64>,
    pub(super) page_size: u32,
    pub(super) limit: u32,
    pub(super) anchor: Anchor,
    pub(super) omits_replies: bool,
    pub(super) has_notices: bool,
    pub(super) is_background: bool,
}

impl Default for TimelineOptions {
    fn default() -> Self {
        Self {
            thread: None,
            page_size: 50,
            limit: 1000,
            anchor: Anchor::End,
            omits_replies: false,
            has_notices: false,
            is_background: false,
        }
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

    /// Where it opens: by default at the end.
    pub fn at(self, anchor: Anchor) -> Self {
        Self { anchor, ..self }
    }

    /// Lists only the messages without a parent. A thread ignores it.
    pub fn without_replies(self) -> Self {
        Self { omits_replies: true, ..self }
    }

    /// Also lists the changes of members and settings. The client then receives every entry of the room, which is costly
    /// in a large one. A thread ignores it.
    pub fn notices(self) -> Self {
        Self { has_notices: true, ..self }
    }

    /// Starts as after [`Timeline::set_background`].
    pub fn background(self) -> Self {
        Self { is_background: true, ..self }
    }

    /// Whether it lists a message with this parent.
    pub(super) fn lists(&self, parent: Option<u64>) -> bool {
        parent == self.thread || (self.thread.is_none() && !self.omits_replies)
    }

    fn normalized(mut self) -> Self {
        self.page_size = self.page_size.min(self.limit);
        self.omits_replies &= self.thread.is_none();
        self.has_notices &= self.thread.is_none();
        self
    }
}

/// The current messages of a room or thread, followed by the user's pending and failed ones. Clones share it.
#[derive(Clone, Debug)]
pub struct Timeline {
    reader: Arc<Reader>,
    changes: watch::Receiver<bool>,
}

impl Client {
    /// Starts a timeline. Until the server answers, it shows the client's recent copy if there is one.
    ///
    /// # Panics
    /// Outside a tokio runtime, as do its methods that load pages or mark it as read.
    #[must_use]
    pub fn timeline(&self, room: &str, options: TimelineOptions) -> Timeline {
        let options = options.normalized();
        let delays = self.delays().borrow().clone();
        let (view, changes) = {
            let inner = &mut *self.shared().lock();
            let mut state = TimelineState::new(room, options, inner.ledger().user());
            state.on_event(Event::Background(inner.is_background));
            state.on_event(Event::Failed(&inner.ledger().failed));
            inner.session.writes(room).for_each(|write| _ = state.on_saved(write));
            for (ticket, error) in delays {
                state.on_event(Event::Notice(&Notice::Delayed(ticket, error)));
            }

            inner.collect_copies();
            state.set_blocked(blocks::kept(inner));
            state.restore(&mut inner.ledger().copies);
            if let Some(cluster) = &state.cluster {
                inner.session.note_shown(room, cluster);
            }
            View::register(inner, state)
        };

        let reader = Arc::new(Reader::new(self.clone(), view, room, options));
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
    /// A timeline that has newer messages jumps to the end.
    pub fn send(&self, body: &(impl Serialize + ?Sized)) -> Pending<MessageId> {
        self.send_with(body, PublishOptions::default())
    }

    /// Like [`Timeline::send`], with options such as mentions.
    pub fn send_with(&self, body: &(impl Serialize + ?Sized), options: PublishOptions) -> Pending<MessageId> {
        let Reader { client, room, .. } = &*self.reader;
        let options = self.reader.options.thread.into_iter().fold(options, PublishOptions::parent);
        let params = Json::of(&options.0.in_room(room).with_body(body)).map_err(Into::into);
        self.show(params.and_then(|params| client.publish_unreported(params)).unwrap_or_else(Pending::failed))
    }

    /// Moves to where a new message of the user will be.
    fn show(&self, write: Pending<Receipt>) -> Pending<MessageId> {
        if write.ticket().is_some() && self.reader.view.lock().is_away_from_end() {
            drop(self.jump_to(Anchor::End));
        }
        queued(write)
    }

    /// Removes a failed message, or a pending one that cannot have been committed. Returns whether it did.
    #[must_use]
    pub fn cancel(&self, id: MessageId) -> bool {
        id.ticket().is_some_and(|ticket| self.reader.client.cancel(ticket))
    }

    /// Sends a failed message again, as a new one with the same body, parent, mentions and files.
    pub fn retry(&self, id: MessageId) -> Pending<MessageId> {
        match id.ticket() {
            Some(ticket) => self.show(self.reader.client.retry(ticket)),
            None => Pending::failed(Failure::Invalid("the timeline has no failed message with this id")),
        }
    }

    /// Replaces the list with the page at an anchor. It completes when that page or the page of a later jump shows, and
    /// offline waits for a connection.
    pub fn jump_to(&self, anchor: Anchor) -> Pending<()> {
        let shown = {
            let state = &mut *self.reader.view.lock();
            state.wanted = Some(anchor);
            state.await_page()
        };
        self.reader.view.wake.notify_one();
        shown
    }

    /// Sets whether the timeline is out of the user's sight. It then stays current, but suppresses no notifications.
    pub fn set_background(&self, is_background: bool) {
        self.reader.view.lock().options.is_background = is_background;
        self.reader.view.wake.notify_one();
    }

    /// Adds a page of older messages, if there are any. Offline, it fails after the client's call timeout, except that a
    /// [`cached`](TimelineValue::cached) timeline waits for its first page.
    pub fn load_older(&self) -> Pending<()> {
        self.reader.clone().load(Side::Older)
    }

    /// Like [`Timeline::load_older`], at the other end.
    pub fn load_newer(&self) -> Pending<()> {
        self.reader.clone().load(Side::Newer)
    }

    /// Moves the read marker to the highest `seq` in the list, as [`read`](crate::Commands::read) does. It sends nothing if it has done
    /// so before. In a thread it moves only that thread's marker, and none if the server lacks the feature `attention`.
    ///
    /// Without replies, the marker waits before a mention in a reply until that thread is read. Finding out needs a connection.
    pub fn mark_read(&self) -> Pending<()> {
        let view = self.reader.view.clone();
        let place = {
            let state = &mut *view.lock();
            let seq = state.last_seen();
            Numbering::of(state).zip(seq.filter(|seq| std::mem::replace(&mut state.marked, *seq) != *seq))
        };
        let Some((numbering, seq)) = place else { return Pending::new(async { Ok(()) }).unstored() };
        if self.reader.may_hide_mention() {
            return self.reader.clone().mark_checked(numbering, seq);
        }

        let read = self.reader.send_marker(&numbering, seq);
        let task = runtime::spawn(async move {
            match read.await {
                Err(error) if error.code() == Some(ErrorCode::Unsupported) => Ok(()),
                outcome => outcome.map(drop).inspect_err(|_| view.lock().marked = 0),
            }
        });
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

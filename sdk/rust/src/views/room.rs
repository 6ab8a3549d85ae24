//! The views of a room's settings and of its members. Both read again after each entry that may change them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use tigerchat_protocol::client::Output;
use tokio::sync::{Notify, watch};

use super::view::{Effect, Model, View, ViewStatus};
use crate::shared::Event;
use crate::{
    Client, Commands, EntryKind, ListQuery, Member, Result, RoomInfo, State, SubscribeOptions, Subscription,
    Update, runtime,
};

const PAGE_MAX: usize = 200;
/// The pause after a reading. It bounds the reads that a wave of joins causes.
const PAUSE: Duration = Duration::from_millis(500);

/// A snapshot of a [`RoomView`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RoomValue {
    /// Whether it has the server's data.
    pub status: ViewStatus,
    /// The settings, and the user's role and mute. Its head and its counts can be old: an inbox follows those.
    pub info: Option<Arc<RoomInfo>>,
}

/// A snapshot of a [`MembersView`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MembersValue {
    /// Whether it has the server's data.
    pub status: ViewStatus,
    /// As [`Commands::members`] lists them. Their read markers can be old.
    pub members: Arc<[Member]>,
    /// The number of members, also of those that are not loaded.
    pub count: u64,
    /// More members can be loaded.
    pub has_more: bool,
}

/// The live settings of a room. Clones share it.
#[derive(Clone, Debug)]
pub struct RoomView {
    view: Arc<View<Reading<RoomValue>>>,
    changes: watch::Receiver<bool>,
}

/// The live list of a room's members. Clones share it.
#[derive(Clone, Debug)]
pub struct MembersView {
    view: Arc<View<Reading<MembersValue>>>,
    changes: watch::Receiver<bool>,
    page_size: usize,
    /// The number of members to list.
    size: Arc<AtomicUsize>,
}

impl Client {
    /// Starts a view of a room's settings. It suppresses no notifications.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    #[must_use]
    pub fn room_view(&self, room: &str) -> RoomView {
        let reading = Reading::new(room, |status| RoomValue { status, info: None });
        let (view, changes) = View::register(&mut self.shared().lock(), reading);
        let handle = RoomView { view: view.clone(), changes };

        let client = self.clone();
        let room = room.to_owned();
        runtime::spawn(async move {
            view.run(&client, || follow(&client, &view, &room, || read_room(&client, &room))).await;
        });
        handle
    }

    /// Starts a view of a room's first `page_size` members. It suppresses no notifications.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    #[must_use]
    pub fn members_view(&self, room: &str, page_size: u32) -> MembersView {
        let reading = Reading::new(room, |status| MembersValue { status, ..MembersValue::default() });
        let (view, changes) = View::register(&mut self.shared().lock(), reading);
        let page_size = page_size.max(1) as usize;
        let size = Arc::new(AtomicUsize::new(page_size));
        let handle = MembersView { view: view.clone(), changes, page_size, size: size.clone() };

        let client = self.clone();
        let room = room.to_owned();
        runtime::spawn(async move {
            let read = || read_members(&client, &room, size.load(Relaxed));
            view.run(&client, || follow(&client, &view, &room, read)).await;
        });
        handle
    }
}

impl RoomView {
    /// The latest value.
    #[must_use]
    pub fn current(&self) -> RoomValue {
        self.view.lock().value()
    }

    /// As [`Timeline::next`](super::Timeline::next).
    pub async fn next(&mut self) -> Option<RoomValue> {
        self.view.next(&mut self.changes).await
    }
}

impl MembersView {
    /// The latest value.
    #[must_use]
    pub fn current(&self) -> MembersValue {
        self.view.lock().value()
    }

    /// As [`Timeline::next`](super::Timeline::next).
    pub async fn next(&mut self) -> Option<MembersValue> {
        self.view.next(&mut self.changes).await
    }

    /// Extends the list by a page, as soon as there is a connection.
    pub fn load_more(&self) {
        let reading = self.view.lock();
        if reading.value.has_more {
            self.size.store(reading.value.members.len() + self.page_size, Relaxed);
            reading.outdated.notify_one();
        }
    }
}

/// A value that each read replaces.
#[derive(Debug)]
struct Reading<V> {
    room: String,
    value: V,
    empty: fn(ViewStatus) -> V,
    outdated: Arc<Notify>,
    /// There is a new connection since the view subscribed.
    has_reconnected: bool,
}

impl<V> Reading<V> {
    fn new(room: &str, empty: fn(ViewStatus) -> V) -> Self {
        Self {
            room: room.into(),
            value: empty(ViewStatus::Loading),
            empty,
            outdated: Arc::default(),
            has_reconnected: false,
        }
    }
}

impl<V: Clone + Send + 'static> Model for Reading<V> {
    type Value = V;

    fn value(&self) -> V {
        self.value.clone()
    }

    fn on_event(&mut self, event: Event<'_>) -> Effect {
        let is_connected = matches!(event, Event::Output(Output::State(State::Connected(_))));
        let may_have_access = matches!(event, Event::Output(Output::Inbox(room, _)) if *room == self.room);
        self.has_reconnected |= is_connected;
        Effect { is_changed: false, wakes: is_connected || may_have_access }
    }

    fn room(&self) -> Option<&str> {
        Some(&self.room)
    }

    fn clear(&mut self, status: ViewStatus) {
        self.value = (self.empty)(status);
    }
}

/// It returns at the next connection, so that it subscribes at the head and no gap is replayed.
async fn follow<V: Clone + Send + 'static, F: Future<Output = Result<V>>>(
    client: &Client,
    view: &View<Reading<V>>,
    room: &str,
    read: impl Fn() -> F,
) -> Result<()> {
    client.connected().await?;
    view.lock().has_reconnected = false;
    let outdated = view.lock().outdated.clone();

    let reconnected = async {
        while !view.lock().has_reconnected {
            view.wake.notified().await;
        }
    };
    let reads = async {
        loop {
            outdated.notified().await;
            let value = read().await?;
            view.change(|reading| reading.value = value);
            view.caught_up();
            runtime::sleep(PAUSE).await;
        }
    };
    tokio::select! {
        biased;
        () = reconnected => Ok(()),
        result = watch_entries(client, room, &outdated) => result,
        result = reads => result,
    }
}

async fn watch_entries(client: &Client, room: &str, outdated: &Notify) -> Result<()> {
    let mut options = SubscribeOptions::default();
    options.presence_none = true;
    options.reaction_counts = true;
    options.background = true;
    let mut subscription = Subscription::start(client, room, options)?;
    subscription.run_until_disconnect();

    while let Some(update) = subscription.next().await {
        let is_relevant = match update? {
            // An erasure can take back a title.
            Update::Entry(entry) => {
                matches!(entry.kind, EntryKind::Member | EntryKind::Settings | EntryKind::Erasure)
            }
            Update::Summary(summary) => summary.members_changed,
            update => matches!(update, Update::Subscribed { .. }),
        };
        if is_relevant {
            outdated.notify_one();
        }
    }
    Ok(())
}

async fn read_room(client: &Client, room: &str) -> Result<RoomValue> {
    Ok(RoomValue { status: ViewStatus::Ready, info: Some(client.room_info(room).await?.into()) })
}

async fn read_members(client: &Client, room: &str, size: usize) -> Result<MembersValue> {
    let mut members = Vec::<Member>::new();
    loop {
        let query = ListQuery::default().limit((size - members.len()).min(PAGE_MAX) as u32);
        let query = members.last().into_iter().fold(query, |query, last| query.after(&last.user));
        let page = client.members(room, query).await?;

        members.extend(page.members);
        if !page.more || members.len() >= size {
            return Ok(MembersValue {
                status: ViewStatus::Ready,
                members: members.into(),
                count: page.count,
                has_more: page.more,
            });
        }
    }
}

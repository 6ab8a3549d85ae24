//! The application's handle to a client.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::{oneshot, watch};

use crate::params::Params;
use crate::replies::Empty;
use crate::shared::{Event, NewToken, Shared};
use crate::{
    Commands, Connected, Failure, Json, Membership, Pending, QueuedWrite, Receipt, Result, ServerError,
    State, SubscribeOptions, Subscription, Ticket,
};

/// One user's connection to a cluster, which it keeps up by itself. Most of its methods are in [`Commands`].
///
/// Clones share the connection. It closes when the last clone, [`Subscription`] and [view](crate::views) is dropped.
#[derive(Clone)]
pub struct Client(Arc<Owner>);

struct Owner {
    shared: Arc<Shared>,
    closes_client: bool,
}

impl Drop for Owner {
    fn drop(&mut self) {
        if self.closes_client {
            self.shared.update(|inner| inner.session.close());
        }
    }
}

/// What a client knows of its login, also without a connection. `tigerchat-e2ee` compares it with the owner of a store.
#[doc(hidden)]
#[derive(Debug)]
#[non_exhaustive]
pub struct KnownLogin {
    pub address: Option<String>,
    pub user: Option<String>,
    pub tenant: Option<tigerchat_protocol::types::TenantId>,
}

impl Client {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self(Arc::new(Owner { shared, closes_client: true }))
    }

    /// A handle for a task that must not keep the client open.
    pub(crate) fn unowned(&self) -> Self {
        Self(Arc::new(Owner { shared: self.0.shared.clone(), closes_client: false }))
    }

    pub(crate) fn shared(&self) -> &Shared {
        &self.0.shared
    }

    /// Follows a room, from a [`Start`](crate::Start) or with [`SubscribeOptions`]. It completes when an edge has
    /// answered, however long that takes. Any number of subscriptions can share a room.
    pub fn subscribe(&self, room: &str, options: impl Into<SubscribeOptions>) -> Pending<Subscription> {
        Subscription::open(self, room, options.into())
    }

    /// Tells a subscribed room's current subscribers something that is not stored, such as that the user is typing.
    /// It is never resent.
    pub fn signal(&self, room: &str, body: &(impl Serialize + ?Sized)) -> Pending<()> {
        Empty::discard(self.call("signal", &Params::room(room).with("body", body)))
    }

    /// The state of the connection, now and as it changes.
    #[must_use]
    pub fn state(&self) -> watch::Receiver<State> {
        self.shared().state.subscribe()
    }

    #[doc(hidden)]
    #[must_use]
    pub fn known_login(&self) -> KnownLogin {
        let inner = self.shared().lock();
        KnownLogin {
            address: self.shared().address.get().cloned(),
            user: inner.session.user().map(Into::into),
            tenant: inner.session.tenant(),
        }
    }

    /// Waits until there is a connection. Fails if the client has closed.
    pub async fn connected(&self) -> Result<Connected> {
        let mut states = self.state();
        let state = states.wait_for(|state| matches!(state, State::Connected(_) | State::Closed(_))).await;
        match state.as_deref() {
            Ok(State::Connected(connected)) => Ok(connected.clone()),
            Ok(State::Closed(failure)) => Err(failure.clone().into()),
            _ => Err(Failure::Closed.into()),
        }
    }

    /// The user's state in those of their rooms that have unread messages, or have changed since the connection
    /// began. [`Client::inbox_view`] lists all rooms.
    #[must_use]
    pub fn inbox(&self) -> watch::Receiver<BTreeMap<String, Membership>> {
        self.shared().inbox.subscribe()
    }

    /// Changes whenever [`Commands::blocks`] may have another result: after a push, and after each reconnect.
    #[must_use]
    pub fn blocks_changed(&self) -> watch::Receiver<()> {
        self.shared().blocks_changed.subscribe()
    }

    /// The unresolved writes that got a temporary error, such as `slow_mode`, each with the last one.
    #[must_use]
    pub fn delays(&self) -> watch::Receiver<Vec<(Ticket, ServerError)>> {
        self.shared().delays.subscribe()
    }

    /// Withdraws the write with this [`Pending::ticket`], unless it may have been committed, or removes it from
    /// [`Client::failed`]. Returns whether it did. A pending write fails with [`Failure::Cancelled`] once it has also
    /// left the store.
    #[must_use]
    pub fn cancel(&self, ticket: Ticket) -> bool {
        self.shared().update(|inner| inner.session.cancel(ticket) || inner.dismiss(ticket))
    }

    /// Connects again with this token. Pending writes, subscriptions and views stay, and a token source provides the
    /// tokens after it. A token of another user or tenant closes the client with [`Failure::UserChanged`].
    pub fn set_token(&self, token: impl Into<String>) {
        let token = NewToken(token.into());
        self.shared().update(|inner| inner.new_token = Some(token));
    }

    /// Sets whether the application is out of the user's sight. Its timelines then suppress no notifications.
    pub fn set_background(&self, is_background: bool) {
        let inner = &mut *self.shared().lock();
        inner.is_background = is_background;
        inner.listeners.broadcast(Event::Background(is_background));
    }

    /// Takes the writes that an earlier client left in the store, with their outcomes. They are sent in any case.
    /// Those of other users are left out once the user is known.
    #[must_use]
    pub fn recovered(&self) -> Vec<(QueuedWrite, Pending<Receipt>)> {
        std::mem::take(&mut self.shared().lock().recovered)
    }

    /// The number of writes that wait for their outcome.
    #[must_use]
    pub fn pending_writes(&self) -> usize {
        self.shared().lock().writes.len()
    }

    /// Waits until every write has its outcome. Fails if the client has closed.
    pub async fn flush(&self) -> Result<()> {
        let mut drained = self.shared().drained.subscribe();
        while self.pending_writes() > 0 && drained.changed().await.is_ok() {}
        match &*self.shared().state.borrow() {
            State::Closed(failure) => Err(failure.clone().into()),
            _ => Ok(()),
        }
    }

    /// Closes the connection for all clones, and releases the store. Unresolved writes stay in it: call
    /// [`Client::flush`] first to wait for them.
    pub async fn close(&self) {
        self.shared().update(|inner| inner.session.close());
        let _ = self.state().wait_for(|state| matches!(state, State::Closed(_))).await;
    }

    fn start_write(&self, method: &str, params: Json) -> Result<Pending<Receipt>> {
        self.shared().update(|inner| {
            let ticket = inner.session.write(method, params)?;
            Ok(inner.track_write(ticket, false))
        })
    }

    fn start_call(
        &self,
        method: &str,
        params: Json,
        stored: Option<oneshot::Sender<()>>,
    ) -> Result<oneshot::Receiver<Result<Json, Failure>>> {
        let (outcome, on_outcome) = oneshot::channel();
        self.shared().update(|inner| {
            let ticket = inner.session.call(self.shared().now(), method, params)?;
            inner.calls.insert(ticket, (stored, outcome));
            Ok(on_outcome)
        })
    }

    /// Like [`Commands::call`], but a temporary refusal ends it too. It is for `tigerchat-e2ee`, which has its own outbox.
    #[doc(hidden)]
    pub async fn attempt(&self, method: &str, params: &serde_json::Value) -> Result<serde_json::Value> {
        let params = Json::of(params)?;
        let (outcome, on_outcome) = oneshot::channel();
        self.shared().update(|inner| {
            inner.session.call(self.shared().now(), method, params).map(|ticket| {
                inner.session.report_refusals(ticket);
                inner.calls.insert(ticket, (None, outcome));
            })
        })?;
        Ok(on_outcome.await.unwrap_or(Err(Failure::Closed))?.parse()?)
    }
}

impl Commands for Client {
    fn write(&self, method: &str, params: &(impl Serialize + ?Sized)) -> Pending<Receipt> {
        let params = Json::of(params).map_err(Into::into);
        params.and_then(|params| self.start_write(method, params)).unwrap_or_else(Pending::failed)
    }

    fn call<T: DeserializeOwned + Send + 'static>(
        &self,
        method: &str,
        params: &(impl Serialize + ?Sized),
    ) -> Pending<T> {
        let (stored, on_stored) = oneshot::channel();
        let stored = (method == "read").then_some(stored);
        let outcome =
            Json::of(params).map_err(Into::into).and_then(|params| self.start_call(method, params, stored));
        Pending::new(async { Ok(outcome?.await.unwrap_or(Err(Failure::Closed))?.parse()?) })
            .stored_after(on_stored)
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("state", &*self.shared().state.borrow()).finish_non_exhaustive()
    }
}

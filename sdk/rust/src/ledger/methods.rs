//! The client's methods for failed writes and for its store.

use tokio::sync::{oneshot, watch};

use super::Queued;
use super::failed::{Failed, FailedWrite};
use super::owner::Stamp;
use crate::shared::Inner;
use crate::{Client, Failure, Json, Pending, Receipt, Result, State, Ticket};

impl Client {
    /// The messages, edits, reactions and erasures of all rooms that have failed, oldest first. Each stays, also in the
    /// store, until [`Client::retry`] or [`Client::cancel`]. Of those whose failure a method of
    /// [`Commands`](crate::Commands) has returned, only the newest 100 stay.
    #[must_use]
    pub fn failed(&self) -> Vec<FailedWrite> {
        self.shared().lock().ledger().failed.values().map(Failed::describe).collect()
    }

    /// Changes whenever [`Client::failed`] may have another result.
    #[must_use]
    pub fn failed_changed(&self) -> watch::Receiver<()> {
        self.shared().lock().ledger().failed_changed.subscribe()
    }

    /// Sends a failed write again, as a new one without its key and `expect_seq`. It keeps its epoch only if it names
    /// another message.
    pub fn retry(&self, ticket: Ticket) -> Pending<Receipt> {
        self.shared().update(|inner| inner.retry(ticket)).unwrap_or_else(Pending::failed)
    }

    /// Waits until the store has the effects of all earlier calls, such as [`Client::cancel`].
    pub async fn saved(&self) -> Result<()> {
        let saved = self.shared().update(Inner::await_batch);
        self.wait_for_batch(saved).await
    }

    /// Closes the client, and deletes the user's pending writes, failed writes and recent views, also from the store.
    ///
    /// It fails if the client has already closed and released the store, or if it cannot tell which data is the user's.
    /// Then start a client with `Builder::user`, and call it there. That needs no connection.
    pub async fn logout(&self) -> Result<()> {
        let is_incomplete = self.shared().lock().ledger().has_unattributed_data();
        let saved = self.shared().update(|inner| {
            inner.recovered.clear();
            inner.ledger().batch.purges = true;
            inner.session.log_out();
            inner.await_batch()
        });

        let outcome = self.wait_for_batch(saved).await;
        self.close().await;
        if is_incomplete {
            return Err(Failure::Invalid(
                "the store keeps its data, because the user is unknown: set `Builder::user`",
            )
            .into());
        }
        outcome
    }

    /// Publishes a message whose outcome no caller gets, so that its failure is never dropped.
    pub(crate) fn publish_unreported(&self, params: Json) -> Result<Pending<Receipt>> {
        self.shared().update(|inner| {
            let failed = inner.ledger().failed.values().filter(|failed| !failed.was_reported).count();
            if failed > 0 && failed + inner.writes.len() >= inner.ledger().outbox_max {
                return Err(Failure::QueueFull.into());
            }
            inner.write_unreported("publish", params, None)
        })
    }

    async fn wait_for_batch(&self, saved: oneshot::Receiver<()>) -> Result<()> {
        tokio::select! {
            biased;
            Ok(()) = saved => Ok(()),
            failure = self.closed() => Err(failure.into()),
        }
    }

    /// Waits until the client has closed, and returns the cause.
    pub(crate) async fn closed(&self) -> Failure {
        match self.state().wait_for(|state| matches!(state, State::Closed(_))).await.as_deref() {
            Ok(State::Closed(failure)) => failure.clone(),
            _ => Failure::Closed,
        }
    }
}

impl Inner {
    /// Removes a failed write. A closed client cannot, because the write would stay in the store.
    pub(crate) fn dismiss(&mut self, ticket: Ticket) -> bool {
        let is_dismissed = !self.ledger().is_closed && self.ledger().dismiss(ticket);
        self.announce_failed();
        is_dismissed
    }

    fn retry(&mut self, ticket: Ticket) -> Result<Pending<Receipt>> {
        let failed = self.ledger().failed.get(&ticket);
        let failed = failed.ok_or(Failure::Invalid("the client has no failed write with this ticket"))?;
        let method = failed.write.method.clone();
        let params = failed.params_for_retry()?;

        let write = self.write_unreported(&method, params, Some(ticket))?;
        self.dismiss(ticket);
        Ok(write)
    }

    fn write_unreported(
        &mut self,
        method: &str,
        params: Json,
        replaces: Option<Ticket>,
    ) -> Result<Pending<Receipt>> {
        let ticket = self.session.write(method, params)?;
        let stamp = Stamp { replaces, ..Stamp::default() };
        self.ledger().queued.insert(ticket, Queued { write: None, stamp, is_reported: false });
        Ok(self.track_write(ticket, false))
    }

    fn await_batch(&mut self) -> oneshot::Receiver<()> {
        let (waiter, saved) = oneshot::channel();
        self.ledger().batch.waiters.push(waiter);
        saved
    }
}

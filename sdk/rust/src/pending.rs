//! The future of a command that has already started.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::sync::oneshot;

use crate::{Error, Result, Ticket};

/// The outcome of a command.
///
/// The command starts when it is created, so writes keep the order of their calls, however they are awaited.
/// Dropping this does not cancel a write: [`Client::cancel`](crate::Client::cancel) does.
#[must_use = "the command runs anyway, but its error would go unnoticed"]
pub struct Pending<T> {
    outcome: Pin<Box<dyn Future<Output = Result<T>> + Send>>,
    stored: Stored,
    ticket: Option<Ticket>,
}

enum Stored {
    Yes,
    Later(oneshot::Receiver<()>),
    Never,
}

impl<T: Send + 'static> Pending<T> {
    pub(crate) fn new(outcome: impl Future<Output = Result<T>> + Send + 'static) -> Self {
        Self { outcome: Box::pin(outcome), stored: Stored::Yes, ticket: None }
    }

    pub(crate) fn failed(error: impl Into<Error>) -> Self {
        Self::new(std::future::ready(Err(error.into()))).unstored()
    }

    pub(crate) fn unstored(self) -> Self {
        Self { stored: Stored::Never, ..self }
    }

    pub(crate) fn stored_after(self, stored: oneshot::Receiver<()>) -> Self {
        Self { stored: Stored::Later(stored), ..self }
    }

    pub(crate) fn with_ticket(self, ticket: Ticket) -> Self {
        Self { ticket: Some(ticket), ..self }
    }

    /// The ticket of a write that has entered a client's outbox.
    #[must_use]
    pub fn ticket(&self) -> Option<Ticket> {
        self.ticket
    }

    /// Waits until a write is in the outbox's store, from where it is sent even after a restart. Returns false if it
    /// will not be: awaiting the outcome then gives the error. Read markers are stored too. Other calls, and writes
    /// over HTTP, never are.
    pub async fn stored(&mut self) -> bool {
        if let Stored::Later(stored) = &mut self.stored {
            self.stored = if stored.await.is_ok() { Stored::Yes } else { Stored::Never };
        }
        matches!(self.stored, Stored::Yes)
    }
}

impl<T> Future for Pending<T> {
    type Output = Result<T>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<T>> {
        self.outcome.as_mut().poll(context)
    }
}

impl<T> fmt::Debug for Pending<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pending").finish_non_exhaustive()
    }
}

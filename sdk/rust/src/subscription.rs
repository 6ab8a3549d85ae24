//! The application's end of a subscription.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_core::Stream;

use crate::shared::Feed;
use crate::{Client, Failure, Pending, Result, SubscribeOptions, Ticket, Update};

/// A room's updates: each entry once and in order, across any number of reconnects.
///
/// If the application falls behind by [its backlog](crate::Builder::backlog), the subscription pauses and later
/// resumes. No entry is lost. The room's other subscriptions wait only while it replays what it has missed.
/// Dropping it unsubscribes.
#[derive(Debug)]
pub struct Subscription {
    client: Client,
    ticket: Ticket,
}

impl Subscription {
    pub(crate) fn open(client: &Client, room: &str, options: SubscribeOptions) -> Pending<Self> {
        let subscription = match Self::start(client, room, options) {
            Ok(subscription) => subscription,
            Err(failure) => return Pending::failed(failure),
        };
        let opened = async move {
            poll_fn(|context| subscription.poll_opened(context)).await?;
            Ok(subscription)
        };
        Pending::new(opened).unstored()
    }

    /// Subscribes without waiting for the edge's answer.
    pub(crate) fn start(client: &Client, room: &str, options: SubscribeOptions) -> Result<Self, Failure> {
        client.shared().update(|inner| {
            let ticket = inner.session.subscribe(room, options)?;
            inner.feeds.insert(ticket, Feed::default());
            Ok(Self { client: client.clone(), ticket })
        })
    }

    /// After the next lost connection, it waits for another call.
    pub(crate) fn run_until_disconnect(&self) {
        self.client.shared().update(|inner| inner.session.run_until_disconnect(self.ticket));
    }

    /// Changes [`SubscribeOptions::background`].
    pub fn set_background(&self, is_background: bool) {
        self.client.shared().update(|inner| inner.session.set_background(self.ticket, is_background));
    }

    fn with_feed<T>(&self, read: impl FnOnce(&mut Feed) -> T) -> T {
        read(self.client.shared().lock().feeds.get_mut(&self.ticket).expect("it is removed only on drop"))
    }

    fn poll_opened(&self, context: &Context<'_>) -> Poll<Result<(), Failure>> {
        self.with_feed(|feed| {
            feed.waker = Some(context.waker().clone());
            feed.updates
                .front()
                .map_or(Poll::Pending, |first| Poll::Ready(first.as_ref().map(drop).map_err(Clone::clone)))
        })
    }

    /// The next update. An error, such as the end of access, is the last item. It is cancel safe.
    pub async fn next(&mut self) -> Option<Result<Update>> {
        poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await
    }
}

impl Stream for Subscription {
    type Item = Result<Update>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let (next, should_resume) = self.with_feed(|feed| {
            let next = match feed.updates.pop_front() {
                None if !feed.has_ended => {
                    feed.waker = Some(context.waker().clone());
                    Poll::Pending
                }
                update => Poll::Ready(update.map(|update| Ok(update?))),
            };
            (next, feed.updates.is_empty() && std::mem::take(&mut feed.is_paused))
        });
        if should_resume {
            // The driver may have paused it again meanwhile, so the feed decides.
            self.client.shared().update(|inner| {
                inner.session.set_paused(self.ticket, inner.feeds[&self.ticket].is_paused);
            });
        }
        next
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.client.shared().update(|inner| {
            inner.feeds.remove(&self.ticket);
            inner.session.unsubscribe(self.ticket);
        });
    }
}

//! The channels of `std::sync::mpsc`, with one copy of their code for all types of values.
//!
//! The standard channel adds about 10 KB to the binary for each type. These channels box each value, so the queues that
//! every chat message passes through do not use them.

use std::any::Any;
use std::fmt;
use std::marker::PhantomData;
use std::sync::mpsc;
pub use std::sync::mpsc::{RecvError, RecvTimeoutError, SendError, TryRecvError, TrySendError};
use std::time::Duration;

/// A value whose type is known only to the typed wrappers on both sides.
pub(crate) type Boxed = Box<dyn Any + Send>;

pub(crate) fn unbox<T: 'static>(value: Boxed) -> T {
    *value.downcast().expect("both sides have the same type")
}

pub fn unbounded<T>() -> (Sender<T>, Receiver<T>) {
    let (sender, receiver) = mpsc::channel();
    (Sender(sender, PhantomData), Receiver(receiver, PhantomData))
}

pub fn bounded<T>(capacity: usize) -> (SyncSender<T>, Receiver<T>) {
    let (sender, receiver) = mpsc::sync_channel(capacity);
    (SyncSender(sender, PhantomData), Receiver(receiver, PhantomData))
}

/// Fixes the type of the values exactly, and leaves `Send` and `Sync` to the other field.
pub(crate) type Of<T> = PhantomData<fn(T) -> T>;

/// The sender of an [`unbounded`] channel.
pub struct Sender<T>(mpsc::Sender<Boxed>, Of<T>);

impl<T> fmt::Debug for Sender<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<T: Send + 'static> Sender<T> {
    pub fn send(&self, value: T) -> Result<(), SendError<T>> {
        self.0.send(Box::new(value)).map_err(|SendError(value)| SendError(unbox(value)))
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone(), PhantomData)
    }
}

/// The sender of a [`bounded`] channel.
pub struct SyncSender<T>(mpsc::SyncSender<Boxed>, Of<T>);

impl<T> fmt::Debug for SyncSender<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<T: Send + 'static> SyncSender<T> {
    /// Waits while the channel is full.
    pub fn send(&self, value: T) -> Result<(), SendError<T>> {
        self.0.send(Box::new(value)).map_err(|SendError(value)| SendError(unbox(value)))
    }

    pub fn try_send(&self, value: T) -> Result<(), TrySendError<T>> {
        self.0.try_send(Box::new(value)).map_err(|error| match error {
            TrySendError::Full(value) => TrySendError::Full(unbox(value)),
            TrySendError::Disconnected(value) => TrySendError::Disconnected(unbox(value)),
        })
    }
}

impl<T> Clone for SyncSender<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone(), PhantomData)
    }
}

pub struct Receiver<T>(mpsc::Receiver<Boxed>, Of<T>);

impl<T> fmt::Debug for Receiver<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<T: 'static> Receiver<T> {
    pub fn recv(&self) -> Result<T, RecvError> {
        self.0.recv().map(unbox)
    }

    pub fn recv_timeout(&self, timeout: Duration) -> Result<T, RecvTimeoutError> {
        self.0.recv_timeout(timeout).map(unbox)
    }

    pub fn try_recv(&self) -> Result<T, TryRecvError> {
        self.0.try_recv().map(unbox)
    }

    /// The values that can be received without waiting.
    pub fn try_iter(&self) -> impl Iterator<Item = T> {
        self.0.try_iter().map(unbox)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_arrive_in_order_before_the_disconnection() {
        let (sender, receiver) = unbounded();
        sender.send("a").unwrap();
        sender.clone().send("b").unwrap();
        drop(sender);

        assert_eq!(receiver.try_iter().collect::<Vec<_>>(), ["a", "b"]);
        assert_eq!(receiver.recv(), Err(RecvError));
    }

    #[test]
    fn a_value_that_cannot_be_sent_is_returned() {
        let (sender, receiver) = bounded(1);
        assert_eq!(sender.try_send(1), Ok(()));
        assert_eq!(sender.try_send(2), Err(TrySendError::Full(2)));

        drop(receiver);
        assert_eq!(sender.try_send(3), Err(TrySendError::Disconnected(3)));
        assert_eq!(sender.send(4), Err(SendError(4)));
    }
}

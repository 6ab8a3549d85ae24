//! The count of open client sockets, shared by the HTTP thread and the socket loops.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

#[derive(Debug, Default)]
pub(crate) struct Slots {
    open: AtomicUsize,
    max: AtomicUsize,
}

/// One open socket.
#[derive(Debug)]
pub(crate) struct Slot(Arc<Slots>);

impl Slots {
    pub(crate) fn set_max(&self, max: usize) {
        self.max.store(max, Relaxed);
    }

    pub(crate) fn open(&self) -> usize {
        self.open.load(Relaxed)
    }

    pub(crate) fn is_exceeded(&self) -> bool {
        self.open() > self.max.load(Relaxed)
    }

    pub(crate) fn take(self: &Arc<Self>) -> Slot {
        self.open.fetch_add(1, Relaxed);
        Slot(Arc::clone(self))
    }
}

impl Slot {
    /// Whether no other client can be accepted until a socket closes.
    pub(crate) fn is_scarce(&self) -> bool {
        self.0.open() >= self.0.max.load(Relaxed)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.0.open.fetch_sub(1, Relaxed);
    }
}

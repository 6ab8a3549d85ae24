//! What every event loop has for its replicas: their disks, and the containment of a failure.
//!
//! Invariant: removing a replica never waits for its disk, which may be the reason for it.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::PathBuf;
use std::sync::Arc;

use litemap::LiteMap;
use mio::{Registry, Token, Waker};
use tigerchat_core::io::{DiskOp, Event, Fatal, FileId, Io};
use tigerchat_core::node::{Node, NodeEvent};
use tigerchat_core::wire::receipt::ReceiptKey;
use tigerchat_runtime::disk::Disk;

use crate::startup::Opened;

#[derive(Debug)]
pub(crate) struct Seats {
    disks: LiteMap<FileId, (Disk, PathBuf)>,
    /// Replicas that have stopped by themselves, or with `None` have panicked.
    pub stopped: Vec<(FileId, Option<Fatal>)>,
    pub receipt_key: Option<Arc<dyn ReceiptKey>>,
    waker: Arc<Waker>,
    /// Where the disks' rings are polled, with the token of the waker.
    rings: (Registry, Token),
}

/// The IO of a loop that has [`Seats`].
pub(crate) trait LoopIo: Io {
    fn seats(&mut self) -> &mut Seats;
}

impl Seats {
    pub(crate) fn new(waker: Arc<Waker>, rings: (Registry, Token)) -> Self {
        Self { disks: LiteMap::new(), stopped: Vec::new(), receipt_key: None, waker, rings }
    }

    pub(crate) fn submit(&mut self, file: FileId, op: DiskOp) {
        if let Some((disk, _)) = self.disks.get_mut(&file) {
            disk.submit(op);
        }
    }

    pub(crate) fn turn_ended(&mut self) {
        self.disks.iter_mut().for_each(|(_, (disk, _))| disk.turn_ended());
    }

    /// Adds the operations that have completed to `events`.
    pub(crate) fn completions(&mut self, events: &mut Vec<NodeEvent<'static>>) {
        for (file, (disk, _)) in &mut self.disks {
            let stored = |(token, result)| NodeEvent::Replica(*file, Event::Stored { token, result });
            events.extend(disk.completions().into_iter().map(stored));
        }
    }

    pub(crate) fn path(&self, file: FileId) -> Option<&PathBuf> {
        self.disks.get(&file).map(|(_, path)| path)
    }

    pub(crate) fn set_receipt_key(&mut self, node: &mut Node, key: Option<Arc<dyn ReceiptKey>>) {
        node.set_receipt_key(key.as_ref());
        self.receipt_key = key;
    }

    pub(crate) fn remove(&mut self, node: &mut Node, file: FileId) {
        node.remove_replica(file);
        if let Some((disk, _)) = self.disks.remove(&file) {
            disk.close();
        }
    }

    /// Counts all replicas as panicked.
    pub(crate) fn fail_all(&mut self) {
        self.stopped.extend(self.disks.keys().map(|file| (*file, None)));
    }

    /// Lets the disks finish.
    pub(crate) fn stop(&mut self) {
        self.disks.iter_mut().for_each(|(_, (disk, _))| disk.stop());
    }
}

pub(crate) fn add(node: &mut Node, io: &mut impl LoopIo, file: FileId, opened: Opened) {
    let (Opened { data, path, mut replica, effects, .. }, seats) = (opened, io.seats());
    // The disk's tasks log in this span.
    let span = tracing::error_span!("disk", file = %path.display());
    let mut disk =
        span.in_scope(|| Disk::start(data, replica.config().layout.grid(), Arc::clone(&seats.waker)));
    if let Err(error) = disk.use_ring(&seats.rings.0, seats.rings.1) {
        tracing::debug!(parent: &span, %error, "io_uring is not used");
    }
    seats.disks.insert(file, (disk, path));
    replica.set_receipt_key(seats.receipt_key.clone());
    node.add_replica(file, replica, effects, io);
}

/// Calls `work`. If a replica panics in it, that replica is removed and `work` is called again for the others. Without a
/// directory nothing would start the replica again, so its panic continues, like any that is not a replica's.
pub(crate) fn contain<I: LoopIo>(node: &mut Node, io: &mut I, work: &mut dyn FnMut(&mut Node, &mut I)) {
    while let Err(panic) = catch_unwind(AssertUnwindSafe(|| work(node, io))) {
        let Some(file) = node.interrupted().filter(|_| node.has_directory()) else { resume_unwind(panic) };
        node.remove_replica(file);
        io.seats().stopped.push((file, None));
    }
}

//! The last log entry that was applied to the state machine.

use crate::wire::entry::{Digest, EntryHeader};

/// The entry's header and that header's digest, which the next entry must name as its parent (H15).
#[derive(Debug)]
pub(in crate::vsr) struct Applied {
    header: EntryHeader,
    digest: Digest,
}

impl Applied {
    /// Starts from the root entry of a log or from the entry of a checkpoint.
    pub(in crate::vsr) fn new(header: EntryHeader) -> Self {
        Self { header, digest: header.digest() }
    }

    /// Moves on to another entry. The caller passes the digest that the journal has already computed.
    pub(in crate::vsr) fn set(&mut self, header: EntryHeader, digest: Digest) {
        *self = Self { header, digest };
    }

    pub(in crate::vsr) fn header(&self) -> &EntryHeader {
        &self.header
    }

    pub(in crate::vsr) fn digest(&self) -> Digest {
        self.digest
    }

    pub(in crate::vsr) fn op(&self) -> u64 {
        self.header.op.get()
    }
}

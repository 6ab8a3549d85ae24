//! The contents of a `do_view_change` message, and their decoding.
//!
//! Invariant: a replica never nacks an entry that it once had (H27). It reports each op as present, as
//! provably never received (a nack), or as neither.

use alloc::vec::Vec;

use crate::shard::SUFFIX_MAX;
use crate::vsr::lifecycle::upgrade;
use crate::wire::codec::Reader;
use crate::wire::entry::{Digest, ENTRY_HEADER, EntryHeader};
use crate::wire::frame::Frame;

/// A replica's report of its log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::vsr) struct DoViewChange {
    pub(in crate::vsr) log_view: u64,
    pub(in crate::vsr) commit: u64,
    pub(in crate::vsr) present: u128,
    pub(in crate::vsr) nack: u128,
    /// Descending by op, linked.
    pub(in crate::vsr) headers: Vec<EntryHeader>,
    /// The sender once had the log up to this op. If that is beyond the head, its disk has lost entries.
    pub(in crate::vsr) former_head: u64,
}

impl DoViewChange {
    pub(in crate::vsr) fn head(&self) -> u64 {
        self.headers[0].op.get()
    }

    pub(in crate::vsr) fn at(&self, op: u64) -> Option<usize> {
        usize::try_from(self.head().checked_sub(op)?).ok().filter(|at| *at < self.headers.len())
    }

    /// Returns `(present, nacked)` for an entry. A log holds no entry of a view later than its `log_view`.
    pub(in crate::vsr) fn status_of(&self, header: &EntryHeader, digest: Digest) -> (bool, bool) {
        let op = header.op.get();
        if op > self.head() {
            return (false, op > self.former_head || header.view.get() > self.log_view);
        }
        match self.at(op) {
            Some(at) if self.headers[at].digest() == digest => {
                (self.present >> at & 1 == 1, self.nack >> at & 1 == 1)
            }
            Some(_) => (false, true),
            None => (false, false),
        }
    }
}

/// Decodes the present bits, nack bits and headers of a `do_view_change` or `start_view`.
pub(in crate::vsr) fn decode_suffix(frame: &Frame) -> Option<(u128, u128, Vec<EntryHeader>)> {
    let mut reader = Reader::new(frame.body());
    let (present, nack) = (reader.u128().ok()?, reader.u128().ok()?);
    let (headers, rest) = reader.rest().as_chunks::<ENTRY_HEADER>();
    if !(1..=SUFFIX_MAX).contains(&headers.len()) || !rest.is_empty() {
        return None;
    }
    let headers: Vec<EntryHeader> = headers.iter().map(EntryHeader::decode).collect::<Option<_>>()?;
    let linked = headers.windows(2).all(|pair| {
        let (upper, lower) = (&pair[0], &pair[1]);
        upper.op.get() == lower.op.get() + 1
            && upper.parent == lower.digest()
            && upper.view.get() >= lower.view.get()
            && upgrade::step(lower, upper).is_some()
    });
    let ours = headers
        .iter()
        .all(|header| header.cluster == frame.header.cluster && header.shard <= frame.header.shard);
    (linked && ours && headers[0].op == frame.header.op).then_some((present, nack, headers))
}

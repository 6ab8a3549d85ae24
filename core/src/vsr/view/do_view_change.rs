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
    /// Bit `i` is set if the sender has the entry of `headers[i]` durable.
    pub(in crate::vsr) present: u128,
    /// Bit `i` is set if the sender never had the entry of `headers[i]`.
    pub(in crate::vsr) nack: u128,
    /// Descending by op, linked.
    pub(in crate::vsr) headers: Vec<EntryHeader>,
    /// The sender once had the log up to this op. If that is beyond the head, its disk has lost entries.
    pub(in crate::vsr) former_head: u64,
}

/// What a report shows about one entry. If neither field is set, the sender may have had the entry.
#[derive(Clone, Copy, Debug)]
pub(in crate::vsr) struct EntryStatus {
    pub(in crate::vsr) is_present: bool,
    pub(in crate::vsr) is_nacked: bool,
}

/// The body of a `do_view_change` or `start_view`. [`DoViewChange`] describes the fields.
#[derive(Debug)]
pub(in crate::vsr) struct Suffix {
    pub(in crate::vsr) present: u128,
    pub(in crate::vsr) nack: u128,
    pub(in crate::vsr) headers: Vec<EntryHeader>,
}

impl DoViewChange {
    pub(in crate::vsr) fn head(&self) -> u64 {
        self.headers[0].op.get()
    }

    /// The index of an op in `headers`.
    pub(in crate::vsr) fn at(&self, op: u64) -> Option<usize> {
        usize::try_from(self.head().checked_sub(op)?).ok().filter(|at| *at < self.headers.len())
    }

    /// What this report shows about the entry with this header and digest.
    pub(in crate::vsr) fn status_of(&self, header: &EntryHeader, digest: Digest) -> EntryStatus {
        let op = header.op.get();
        if op > self.head() {
            // A log holds no entry of a view later than its `log_view`.
            let is_nacked = op > self.former_head || header.view.get() > self.log_view;
            return EntryStatus { is_present: false, is_nacked };
        }

        match self.at(op) {
            Some(at) if self.headers[at].digest() == digest => {
                EntryStatus { is_present: self.present >> at & 1 == 1, is_nacked: self.nack >> at & 1 == 1 }
            }
            // The sender has another entry at this op.
            Some(_) => EntryStatus { is_present: false, is_nacked: true },
            // The op is below the reported headers.
            None => EntryStatus { is_present: false, is_nacked: false },
        }
    }
}

/// Decodes the body of a `do_view_change` or `start_view`, if its headers are linked and belong to this shard.
pub(in crate::vsr) fn decode_suffix(frame: &Frame) -> Option<Suffix> {
    let mut reader = Reader::new(frame.body());
    let present = reader.u128().ok()?;
    let nack = reader.u128().ok()?;
    let (headers, rest) = reader.rest().as_chunks::<ENTRY_HEADER>();
    if !(1..=SUFFIX_MAX).contains(&headers.len()) || !rest.is_empty() {
        return None;
    }
    let headers: Vec<EntryHeader> = headers.iter().map(EntryHeader::decode).collect::<Option<_>>()?;

    let linked = headers.windows(2).all(|pair| {
        let upper = &pair[0];
        let lower = &pair[1];
        upper.op.get() == lower.op.get() + 1
            && upper.parent == lower.digest()
            && upper.view.get() >= lower.view.get()
            && upgrade::step(lower, upper).is_some()
    });
    // Entries from before a split have the lower number of its source.
    let ours = headers
        .iter()
        .all(|header| header.cluster == frame.header.cluster && header.shard <= frame.header.shard);
    (linked && ours && headers[0].op == frame.header.op).then_some(Suffix { present, nack, headers })
}

//! Scattered reads with one system call, through an io_uring of the calling disk thread.
//!
//! Invariant: no read is in flight when the call returns.

use std::cell::Cell;
use std::fs::File;
use std::os::fd::AsRawFd as _;

use io_uring::{IoUring, opcode, types};
use tigerchat_core::io::DiskOp;

use super::workers::SCATTERED_MAX;

thread_local! {
    /// Created on first use. Both of its queues are empty.
    static RING: Cell<Option<IoUring>> = const { Cell::new(None) };
}

/// Reads concurrently, and sets `is_done` for each read that filled its buffer. The caller repeats the others.
pub(super) fn read_all(file: &File, reads: &mut [DiskOp], is_done: &mut [bool; SCATTERED_MAX]) {
    let entries = u32::try_from(SCATTERED_MAX).expect("it is small");
    let Some(mut ring) = RING.take().or_else(|| IoUring::new(entries).ok()) else { return };

    let mut lengths = [0; SCATTERED_MAX];
    for (at, read) in reads.iter_mut().enumerate() {
        let DiskOp::Read { offset, into, .. } = read else { unreachable!("only reads are scattered") };
        lengths[at] = u32::try_from(into.len()).expect("buffers are below 4 GiB");
        let entry =
            opcode::Read::new(types::Fd(file.as_raw_fd()), into.bytes_mut().as_mut_ptr(), lengths[at]);
        let entry = entry.offset(*offset).build().user_data(at as u64);
        // SAFETY: The buffer and the file stay borrowed until this function returns. The loop below cannot panic, and
        // waits for every submitted read. An entry that was not submitted never is, because the ring is then dropped.
        unsafe { ring.submission().push(&entry) }.expect("the queue has space for all");
    }

    let mut awaited = reads.len();
    loop {
        // After an error, such as an interruption, the queues tell what was submitted and what has ended.
        let _ = ring.submit_and_wait(awaited);
        awaited = reads.len() - ring.submission().len();
        if ring.completion().len() >= awaited {
            break;
        }
    }

    for ended in ring.completion() {
        let at = usize::try_from(ended.user_data()).expect("it is an index");
        is_done[at] = u32::try_from(ended.result()) == Ok(lengths[at]);
    }
    if awaited == reads.len() {
        RING.set(Some(ring));
    }
}

//! Pooled buffers. A [`Draft`] is unique and writable, and freezes into a [`SharedBuffer`], which
//! is shared and immutable. The last reader returns the buffer to its pool in O(1), from any
//! thread.
//!
//! Invariant: a pool never grows by itself. When a size class is exhausted, it returns `None`. A pool from
//! [`Pool::new`] never allocates after construction, and one from [`Pool::lazy`] allocates on first
//! use, up to the same limit. Every class is full again when the system is idle, which gives a leak
//! check.

use alloc::sync::{Arc, Weak};
use alloc::vec;
use alloc::vec::Vec;
use core::fmt;
use core::ops::{Deref, Range};
use core::sync::atomic::{AtomicU32, AtomicUsize, Ordering};

use crossbeam_queue::ArrayQueue;

use crate::order;

// The name that release 0.1.0 published.
#[doc(hidden)]
pub use self::SharedBuffer as Message;

/// The number of recently returned buffers per class that are reused first.
const WARM: usize = 4;

/// Buffers of at least this many bytes are aligned to it, as direct IO requires.
pub const ALIGNMENT: usize = 4096;

/// One size class: `count` buffers of `size` bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Class {
    pub size: usize,
    pub count: usize,
}

/// A bounded set of buffers in a few size classes. Cloning shares it.
#[derive(Clone)]
pub struct Pool {
    free_lists: Arc<[Arc<FreeList>]>,
}

struct FreeList {
    class: Class,
    /// A few recently returned buffers, likely still in the CPU cache. They are reused first,
    /// because cycling through `free` would miss the cache every time.
    warm: ArrayQueue<Arc<Buffer>>,
    free: ArrayQueue<Arc<Buffer>>,
    /// Buffers never used. They are taken last, because untouched pages use no physical memory.
    fresh: ArrayQueue<Arc<Buffer>>,
    /// The number of buffers that a lazy pool has not allocated yet.
    unallocated: AtomicUsize,
    /// The number of buffers that the class has gained since its creation.
    added: AtomicUsize,
}

struct Buffer {
    /// Weak, so that outstanding buffers do not keep a dropped pool alive.
    owner: Weak<FreeList>,
    /// The number of `SharedBuffer`s that share this buffer. It is separate from the `Arc` count
    /// because exactly one reader must see itself as the last while it still holds the allocation
    /// to return.
    readers: AtomicU32,
    start: usize,
    bytes: Vec<u8>,
}

impl Pool {
    /// Creates a pool and allocates all its buffers.
    #[must_use]
    pub fn new(classes: &[Class]) -> Self {
        let mut classes = classes.to_vec();
        order::sort_by_key(&mut classes, |class| class.size);
        Self { free_lists: classes.into_iter().map(FreeList::preallocated).collect() }
    }

    /// Creates a pool that allocates each buffer on first use. This speeds up startup and keeps
    /// simulated processes small, since most buffers are never used.
    #[must_use]
    pub fn lazy(classes: &[Class]) -> Self {
        let mut classes = classes.to_vec();
        order::sort_by_key(&mut classes, |class| class.size);
        Self { free_lists: classes.into_iter().map(|class| Arc::new(FreeList::empty(class, 0))).collect() }
    }

    /// Lets each class have at least `added` buffers more than at its creation. They are allocated on use.
    pub(crate) fn extend_by(&self, added: usize) {
        for free_list in self.free_lists.iter() {
            let before = free_list.added.fetch_max(added, Ordering::Relaxed);
            free_list.unallocated.fetch_add(added.saturating_sub(before), Ordering::Relaxed);
        }
    }

    /// Takes a writable buffer from the smallest class that holds `size` bytes. Returns `None` if
    /// that class is exhausted or none is large enough. It never falls back to a larger class, so
    /// small frames cannot starve batches.
    #[must_use]
    pub fn draft(&self, size: usize) -> Option<Draft> {
        let free_list = self.free_lists.iter().find(|free_list| free_list.class.size >= size)?;
        // The last reader may return a buffer just before other readers drop their `Arc`. Put such
        // a buffer back and try another.
        for _ in 0..free_list.class.count.min(64) {
            let mut buffer = free_list.take()?;
            if Arc::get_mut(&mut buffer).is_some() {
                return Some(Draft { buffer: Some(buffer), len: 0, capacity: free_list.class.size });
            }
            let _ = free_list.free.push(buffer);
        }
        None
    }

    /// Like [`Self::draft`], but leaves a quarter of the class free. Use it for work that can wait
    /// or has an alternative, so that essential work still gets a buffer.
    #[must_use]
    pub fn draft_of_plenty(&self, size: usize) -> Option<Draft> {
        let free_list = self.free_lists.iter().find(|free_list| free_list.class.size >= size)?;
        if free_list.level() <= free_list.count() / 4 { None } else { self.draft(size) }
    }

    /// Moves a short content from a large buffer to one of the smallest class, if that has plenty.
    /// A burst of short frames then reuses one large buffer, and does not make many resident.
    pub(crate) fn shrink(&self, draft: Draft) -> Draft {
        let smallest = self.free_lists.first().map_or(0, |free_list| free_list.class.size);
        let is_short = draft.len() <= smallest && draft.capacity() > smallest;
        let Some(mut small) = is_short.then(|| self.draft_of_plenty(smallest)).flatten() else {
            return draft;
        };
        small.extend(draft.bytes()).expect("measured");
        small
    }

    /// Whether half of the class for `size` would stay free after taking `buffers` more. `buffers`
    /// is capped at a quarter of the class; a caller that needs more takes them one at a time.
    #[must_use]
    pub fn has_plenty(&self, size: usize, buffers: usize) -> bool {
        let free_list = self.free_lists.iter().find(|free_list| free_list.class.size >= size);
        free_list.is_some_and(|free_list| {
            free_list.level() >= free_list.count() / 2 + buffers.min(free_list.count() / 4)
        })
    }

    /// Each class with its number of free buffers.
    pub fn levels(&self) -> impl Iterator<Item = (Class, usize)> + '_ {
        self.free_lists
            .iter()
            .map(|free_list| (Class { count: free_list.count(), ..free_list.class }, free_list.level()))
    }

    /// The number of free buffers in the class that serves `size` bytes.
    #[must_use]
    pub fn free(&self, size: usize) -> usize {
        self.free_lists
            .iter()
            .find(|free_list| free_list.class.size >= size)
            .map_or(0, |free_list| free_list.level())
    }

    /// Whether every buffer has been returned.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.free_lists.iter().all(|free_list| free_list.level() == free_list.count())
    }
}

impl fmt::Debug for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.levels().map(|(class, free)| (class.size, free, class.count))).finish()
    }
}

impl FreeList {
    fn empty(class: Class, fresh: usize) -> Self {
        Self {
            class,
            warm: ArrayQueue::new(WARM),
            free: ArrayQueue::new(class.count.max(1)),
            fresh: ArrayQueue::new(fresh.max(1)),
            unallocated: AtomicUsize::new(class.count),
            added: AtomicUsize::new(0),
        }
    }

    fn preallocated(class: Class) -> Arc<Self> {
        let free_list = Arc::new(Self::empty(class, class.count));
        while let Some(buffer) = free_list.make() {
            // Keep the side effect outside the assertion.
            let held = free_list.fresh.push(buffer).is_ok();
            assert!(held, "the queue holds all buffers of its class");
        }
        free_list
    }

    fn take(self: &Arc<Self>) -> Option<Arc<Buffer>> {
        let used = self.warm.pop().or_else(|| self.free.pop());
        used.or_else(|| self.fresh.pop()).or_else(|| self.make())
    }

    /// Allocates a buffer, unless the class has reached its limit.
    fn make(self: &Arc<Self>) -> Option<Arc<Buffer>> {
        let one_less = |unallocated: usize| unallocated.checked_sub(1);
        self.unallocated.try_update(Ordering::Relaxed, Ordering::Relaxed, one_less).ok()?;
        let Class { size, .. } = self.class;
        let slack = if size >= ALIGNMENT { ALIGNMENT } else { 0 };
        let bytes = vec![0; size + slack];
        let start = if slack == 0 { 0 } else { bytes.as_ptr().align_offset(ALIGNMENT) };
        let owner = Arc::downgrade(self);
        Some(Arc::new(Buffer { owner, readers: AtomicU32::new(0), start, bytes }))
    }

    fn count(&self) -> usize {
        self.class.count + self.added.load(Ordering::Relaxed)
    }

    /// The number of available buffers, including unallocated ones.
    fn level(&self) -> usize {
        self.warm.len() + self.free.len() + self.fresh.len() + self.unallocated.load(Ordering::Relaxed)
    }
}

impl Buffer {
    fn recycle(self: Arc<Self>) {
        if let Some(owner) = self.owner.upgrade() {
            let was_returned = owner.warm.push(self).or_else(|buffer| owner.free.push(buffer));
            if was_returned.is_err() {
                // The queues keep their first size, so the surplus of an extended pool is freed.
                assert!(owner.count() > owner.class.count, "a buffer was returned twice");
                owner.unallocated.fetch_add(1, Ordering::Relaxed);
            }
        }
    }
}

/// The data does not fit in the buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Full;

/// A writable buffer with one owner. Its contents are the bytes written since it was taken; the
/// rest of the allocation holds stale data.
pub struct Draft {
    buffer: Option<Arc<Buffer>>,
    len: usize,
    capacity: usize,
}

impl Draft {
    fn buffer(&self) -> &Arc<Buffer> {
        self.buffer.as_ref().expect("present until sealed")
    }

    fn storage(&mut self) -> &mut [u8] {
        let buffer = self.buffer.as_mut().expect("present until sealed");
        let buffer = Arc::get_mut(buffer).expect("a draft has one owner");
        &mut buffer.bytes[buffer.start..buffer.start + self.capacity]
    }

    #[must_use]
    pub fn capacity(&self) -> usize {
        self.capacity
    }

    /// Limits the capacity to `most` bytes, or to the current length if that is more. For writers
    /// that fill a draft until it is full.
    #[must_use]
    pub fn limited(mut self, most: usize) -> Self {
        self.capacity = most.clamp(self.len, self.capacity);
        self
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    #[must_use]
    pub fn remaining(&self) -> usize {
        self.capacity() - self.len
    }

    /// Appends `bytes`. If they do not fit, fails and leaves the draft unchanged.
    pub fn extend(&mut self, bytes: &[u8]) -> Result<(), Full> {
        if bytes.len() > self.remaining() {
            return Err(Full);
        }
        let at = self.len;
        self.storage()[at..at + bytes.len()].copy_from_slice(bytes);
        self.len += bytes.len();
        Ok(())
    }

    /// Sets the length to `len`, truncating or appending zeros.
    ///
    /// # Panics
    /// If `len` exceeds the capacity.
    pub fn resize(&mut self, len: usize) {
        assert!(len <= self.capacity(), "a draft of {} bytes can't hold {len}", self.capacity());
        let old = self.len;
        if len > old {
            self.storage()[old..len].fill(0);
        }
        self.len = len;
    }

    /// Sets the length to `len` without zeroing. The caller must overwrite all of it or drop the
    /// draft.
    ///
    /// # Panics
    /// If `len` exceeds the capacity.
    pub fn resize_to_overwrite(&mut self, len: usize) {
        assert!(len <= self.capacity(), "a draft of {} bytes can't hold {len}", self.capacity());
        self.len = len;
    }

    /// The content, writable.
    pub fn bytes_mut(&mut self) -> &mut [u8] {
        let len = self.len;
        &mut self.storage()[..len]
    }

    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        let buffer = self.buffer();
        &buffer.bytes[buffer.start..buffer.start + self.len]
    }

    /// Freezes the draft into a shared, immutable buffer.
    #[must_use]
    pub fn seal(mut self) -> SharedBuffer {
        let buffer = self.buffer.take().expect("present until sealed");
        buffer.readers.store(1, Ordering::Relaxed);
        let range = 0..u32::try_from(self.len).expect("buffers are below 4 GiB");
        SharedBuffer { buffer: Some(buffer), range }
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        if let Some(buffer) = self.buffer.take() {
            buffer.recycle();
        }
    }
}

impl fmt::Debug for Draft {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Draft({} of {})", self.len, self.capacity())
    }
}

/// A shared, immutable buffer, or a part of one.
pub struct SharedBuffer {
    buffer: Option<Arc<Buffer>>,
    range: Range<u32>,
}

impl SharedBuffer {
    /// Returns a subrange that shares this buffer.
    ///
    /// # Panics
    /// If the range is out of bounds.
    #[must_use]
    pub fn slice(&self, range: Range<usize>) -> Self {
        assert!(range.start <= range.end && range.end <= self.len());
        let mut part = self.clone();
        let (start, end) = (u32::try_from(range.start), u32::try_from(range.end));
        let base = self.range.start;
        part.range = base + start.expect("below 4 GiB")..base + end.expect("below 4 GiB");
        part
    }
}

impl Clone for SharedBuffer {
    fn clone(&self) -> Self {
        let buffer = self.buffer.clone();
        buffer.as_ref().expect("present until dropped").readers.fetch_add(1, Ordering::Relaxed);
        Self { buffer, range: self.range.clone() }
    }
}

impl Drop for SharedBuffer {
    fn drop(&mut self) {
        if let Some(buffer) = self.buffer.take()
            && buffer.readers.fetch_sub(1, Ordering::AcqRel) == 1
        {
            buffer.recycle();
        }
    }
}

impl Deref for SharedBuffer {
    type Target = [u8];
    fn deref(&self) -> &[u8] {
        let buffer = self.buffer.as_ref().expect("present until dropped");
        &buffer.bytes[buffer.start + self.range.start as usize..buffer.start + self.range.end as usize]
    }
}

impl fmt::Debug for SharedBuffer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Message({})", self.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exhausted_class_refuses_until_the_last_reader_drops_a_buffer() {
        let pool = Pool::new(&[Class { size: 64, count: 1 }, Class { size: 8192, count: 1 }]);
        let mut draft = pool.draft(10).unwrap();
        assert!(pool.draft(64).is_none(), "the small class is used up and the large one is not touched");
        draft.extend(b"hello").unwrap();
        assert_eq!(draft.extend(&[0; 60]), Err(Full));
        let message = draft.seal();
        let part = message.slice(1..3);
        drop(message);
        assert_eq!(&*part, b"el");
        assert!(!pool.is_full());
        drop(part);
        assert!(pool.is_full());
    }

    #[test]
    fn a_lazy_pool_has_the_same_capacity_and_allocates_on_demand() {
        let pool = Pool::lazy(&[Class { size: 64, count: 2 }]);
        assert!(pool.is_full() && pool.free(64) == 2);
        drop(pool.draft(64).unwrap());
        let (one, two) = (pool.draft(64).unwrap(), pool.draft(64).unwrap());
        assert!(pool.draft(64).is_none() && pool.free(64) == 0);
        drop(one);
        assert_eq!(pool.free(64), 1);
        drop(two);
        assert!(pool.is_full());
    }

    #[test]
    fn a_short_draft_moves_to_a_small_buffer_while_there_is_one() {
        let pool = Pool::new(&[Class { size: 64, count: 1 }, Class { size: 8192, count: 2 }]);
        let drafts = [65, 64, 1].map(|len| {
            let mut draft = pool.draft(8192).unwrap();
            draft.extend(&vec![7; len]).unwrap();
            let draft = pool.shrink(draft);
            assert_eq!(draft.bytes(), vec![7; len]);
            draft
        });
        assert_eq!(drafts.map(|draft| draft.capacity()), [8192, 64, 8192]);
    }

    #[test]
    fn an_extended_pool_serves_more_buffers_and_gets_all_of_them_back() {
        let pool = Pool::lazy(&[Class { size: 64, count: 2 }]);
        for added in [20, 20, 5] {
            pool.extend_by(added);
            let all = Vec::from_iter(core::iter::from_fn(|| pool.draft(64)));
            assert_eq!(all.len(), 22);

            drop(all);
            assert!(pool.is_full());
        }
    }

    #[test]
    fn recently_returned_buffers_are_reused() {
        let pool = Pool::new(&[Class { size: 64, count: 8 * WARM }]);
        let all: Vec<Draft> = (0..8 * WARM).map(|_| pool.draft(64).unwrap()).collect();
        drop(all);
        let at = |draft: Draft| draft.bytes().as_ptr() as usize;
        let used: alloc::collections::BTreeSet<usize> =
            (0..100).map(|_| at(pool.draft(64).unwrap())).collect();
        assert!(used.len() <= WARM, "{} buffers of {}", used.len(), 8 * WARM);
        assert!(pool.is_full());
    }

    #[test]
    fn no_more_buffers_are_touched_than_were_needed_at_a_time() {
        let pool = Pool::new(&[Class { size: 64, count: 8 * WARM }]);
        let at = |draft: &Draft| draft.bytes().as_ptr() as usize;
        let mut touched = alloc::collections::BTreeSet::new();
        for _ in 0..100 {
            let some: Vec<Draft> = (0..2 * WARM).map(|_| pool.draft(64).unwrap()).collect();
            touched.extend(some.iter().map(at));
        }
        assert_eq!(touched.len(), 2 * WARM);
    }

    #[test]
    fn large_buffers_are_aligned_for_direct_io() {
        let pool = Pool::new(&[Class { size: 8192, count: 3 }]);
        for _ in 0..3 {
            let mut draft = pool.draft(8192).unwrap();
            draft.resize(8192);
            assert_eq!(draft.bytes().as_ptr().align_offset(ALIGNMENT), 0);
        }
    }

    #[test]
    fn a_message_may_outlive_its_pool() {
        let pool = Pool::new(&[Class { size: 64, count: 1 }]);
        let mut draft = pool.draft(1).unwrap();
        draft.extend(b"x").unwrap();
        let message = draft.seal();
        drop(pool);
        assert_eq!(&*message, b"x");
    }
}

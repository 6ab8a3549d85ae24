//! CPU cache prefetching.
//!
//! Invariant: prefetching affects only performance. A wrong guess wastes a little time, and on a
//! processor without the instruction it does nothing.

/// Bytes of a cache line.
const CACHE_LINE: usize = 64;
/// Items prefetched as one group: about as many loads as a CPU core can have in flight.
pub(crate) const AHEAD: usize = 16;

/// Prefetches every cache line of `value`.
#[inline]
pub(crate) fn prefetch<T: ?Sized>(value: &T) {
    let first = core::ptr::from_ref(value).cast::<u8>();
    // The value may start in the middle of a line.
    let before = first.addr() % CACHE_LINE;
    for at in (0..before + size_of_val(value)).step_by(CACHE_LINE) {
        branches::prefetch_read_data::<u8, 0>(first.wrapping_sub(before).wrapping_add(at));
    }
}

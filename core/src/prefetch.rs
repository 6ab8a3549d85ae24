//! Asking memory for what will be needed in a moment, without waiting for it.
//!
//! The one law: **nothing follows from it but time.** A wrong guess costs a moment, and where a processor has no such
//! instruction nothing happens at all.

/// Bytes that memory hands over at a time.
const CACHE_LINE: usize = 64;

/// Has all of it brought into the cache.
#[inline]
pub(crate) fn prefetch<T: ?Sized>(value: &T) {
    let first = core::ptr::from_ref(value).cast::<u8>();
    // It begins anywhere in a line.
    let before = first.addr() % CACHE_LINE;
    for at in (0..before + size_of_val(value)).step_by(CACHE_LINE) {
        branches::prefetch_read_data::<u8, 0>(first.wrapping_sub(before).wrapping_add(at));
    }
}

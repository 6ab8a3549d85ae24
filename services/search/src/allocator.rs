//! The settings of glibc's allocator.

use std::ffi::c_int;

const M_MMAP_THRESHOLD: c_int = -3;
/// The size of the pages in which an index buffers its terms.
const LARGE_BYTES: c_int = 1 << 20;

/// Makes `free` return large buffers to the kernel. Call it before any other thread starts.
///
/// Each commit of an index starts a thread with new buffers. By default, glibc raises its threshold to their size, and
/// then keeps a freed set of them in each of its arenas, of which it has eight for each processor.
#[allow(unsafe_code, reason = "the standard library does not wrap this function")]
pub(crate) fn release_large_buffers() {
    unsafe extern "C" {
        fn mallopt(parameter: c_int, value: c_int) -> c_int;
    }
    // SAFETY: the arguments are plain numbers, and no other thread allocates yet.
    unsafe { mallopt(M_MMAP_THRESHOLD, LARGE_BYTES) };
}

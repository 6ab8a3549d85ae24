//! Thread markers, and the marks on a reader's messages. See `docs/internals/attention.md`.

pub(super) mod marked_pages;
mod thread_markers;

//! Thread markers, mentions of a room, and the marks on a reader's messages. See `docs/internals/attention.md`.

pub(super) mod marked_pages;
mod room_mentions;
mod thread_markers;

//! The fields of read markers, and of the marks on a reader's messages.

use super::Fields;
use crate::wire::attention::Mark;

/// A marker in a thread, or in the room if `thread` is zero.
pub(super) fn marker<F: Fields + ?Sized>(out: &mut F, thread: u64, seq: u64, unread: u64) {
    if thread > 0 {
        out.big("thread", thread);
    }
    out.big("seq", seq);
    out.number("unread", unread);
}

pub(super) fn mark<F: Fields + ?Sized>(out: &mut F, mark: Mark) {
    if mark.is_mentioned {
        out.flag("mentioned", true);
    }
    if mark.unread_replies > 0 {
        out.number("unread_replies", mark.unread_replies.into());
    }
}

/// A user's encoded thread markers in a room.
pub(super) fn exported<F: Fields + ?Sized>(out: &mut F, room: &str, markers: &[u8]) {
    let (numbers, _) = markers.as_chunks::<8>();
    out.text("room", room);
    out.objects("markers", numbers.as_chunks::<2>().0, |out, marker| {
        out.big("thread", u64::from_le_bytes(marker[0]));
        out.big("read", u64::from_le_bytes(marker[1]));
    });
}

//! The users whom a webhook names for some entries of a room.

use alloc::vec::Vec;

use crate::chat::answer::Page;
use crate::chat::ids::{Person, RoomId, Seq};
use crate::chat::members::listing;
use crate::chat::rows::Tag;
use crate::chat::rows::packed::Packed as _;
use crate::chat::rows::people::QuietRow;
use crate::chat::{Chat, StoredName};
use crate::store::rows::Source;
use crate::wire::people::{Notice, Recipient};

/// Lists the mentions first. Once those have taken a quarter of the answer, the remaining notices are left out.
pub(super) fn list(
    chat: &Chat,
    source: &mut Source<'_>,
    id: RoomId,
    limit: u32,
    notices: &[u8],
    mut page: Page<'_>,
) {
    let tenant = chat.room_row(id).tenant;
    let base = chat.base(id);
    let notices = Notice::all(notices);
    let kept = page.answer.remaining() / 4 * 3;
    let mut omitted = notices.len();

    // The authors whom anyone has blocked, each with their notices.
    let mut authors: Vec<(&str, u64)> = Vec::new();
    for (at, notice) in notices.iter().enumerate() {
        if page.answer.remaining() < kept {
            break;
        }

        omitted -= 1;
        if let Some((_, set)) = authors.iter_mut().find(|(author, _)| *author == notice.author) {
            *set |= 1 << at;
        } else if chat.counts(source, Person { tenant, user: notice.author }).blocked_by > 0 {
            authors.push((notice.author, 1 << at));
        }

        for (user, added) in chat.mentioned(source, chat.entry_at(id, Seq(notice.message))) {
            if added == Seq(notice.seq)
                && chat.reader_in(source, id, &user, false).is_ok()
                && !chat.has_blocked(source, Person { tenant, user: &user }, notice.author)
                && !is_quiet(chat, source, id, &user)
            {
                page.put_with(|out| {
                    Recipient { read: u64::MAX, blocked: 0, mentioned: 1 << at }.encode(&user, out)
                });
            }
        }
    }

    let has_message = notices.iter().any(|notice| notice.seq == notice.message);
    let (absent, rows) =
        if has_message { listing::absent(chat, source, id, limit) } else { Default::default() };
    let has_all = absent.iter().take(limit as usize).all(|(user, row)| {
        let sets =
            authors.iter().filter(|(author, _)| chat.has_blocked(source, Person { tenant, user }, author));
        let blocked = sets.fold(0, |all, (_, set)| all | set);
        let read = row.read.get().saturating_sub(base);
        is_quiet(chat, source, id, user)
            || page.put_with(|out| Recipient { read, blocked, mentioned: 0 }.encode(user, out))
    });

    page.set_numbers([rows, omitted as u64]);
    page.finish(!has_all || absent.len() > limit as usize);
}

/// Whether a user has hidden or silenced the room.
fn is_quiet(chat: &Chat, source: &mut Source<'_>, id: RoomId, user: &str) -> bool {
    let row = chat.row(source, &chat.room_key(Tag::Quiet, id, StoredName::of(user).as_bytes()));
    row.is_some_and(|row| chat.ordinal(id) < QuietRow::unpack(&row).below)
}

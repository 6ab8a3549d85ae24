//! The users whom a webhook names for some entries of a room.

use alloc::vec::Vec;

use crate::chat::answer::Page;
use crate::chat::members::listing;
use crate::chat::rows::Tag;
use crate::chat::tables::RoomId;
use crate::chat::{Chat, StoredName};
use crate::store::rows::{Source, unpack};
use crate::wire::people::{Notice, Recipient};

/// Lists the mentions first. Once those have taken a quarter of the answer, the remaining notices are left out.
pub(super) fn list(
    chat: &Chat,
    source: &mut Source<'_>,
    id: RoomId,
    (limit, notices): (u32, &[u8]),
    mut page: Page<'_>,
) {
    let (tenant, base, notices) = (chat.room_row(id).tenant, chat.base(id), Notice::all(notices));
    let (kept, mut omitted) = (page.answer.remaining() / 4 * 3, notices.len());
    // The authors whom anyone has blocked, each with their notices.
    let mut authors: Vec<(&str, u64)> = Vec::new();
    for (at, notice) in notices.iter().enumerate() {
        if page.answer.remaining() < kept {
            break;
        }
        omitted -= 1;
        if let Some((_, set)) = authors.iter_mut().find(|(author, _)| *author == notice.author) {
            *set |= 1 << at;
        } else if chat.counts(source, (tenant, notice.author)).blocked_by > 0 {
            authors.push((notice.author, 1 << at));
        }
        for (user, added) in chat.mentioned(source, (id, base.saturating_add(notice.message))) {
            if added == notice.seq
                && chat.reader_in(source, id, &user, false).is_ok()
                && !chat.has_blocked(source, (tenant, &user), notice.author)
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
        let sets = authors.iter().filter(|(author, _)| chat.has_blocked(source, (tenant, user), author));
        let (blocked, read) = (sets.fold(0, |all, (_, set)| all | set), row.read.get().saturating_sub(base));
        is_quiet(chat, source, id, user)
            || page.put_with(|out| Recipient { read, blocked, mentioned: 0 }.encode(user, out))
    });
    page.set_numbers([rows, omitted as u64]);
    page.finish(!has_all || absent.len() > limit as usize);
}

/// Whether a user has hidden or silenced the room.
#[inline(never)]
fn is_quiet(chat: &Chat, source: &mut Source<'_>, id: RoomId, user: &str) -> bool {
    let row = chat.row(source, &chat.room_key(Tag::Quiet, id, StoredName::of(user).as_bytes()));
    row.is_some_and(|row| chat.ordinal(id) < unpack::<1>(&mut &row[..])[0])
}

//! The users whom a webhook names for some entries of a room.

use alloc::string::String;
use alloc::vec::Vec;

use crate::chat::answer::Page;
use crate::chat::ids::{Person, RoomId, Seq};
use crate::chat::members::listing;
use crate::chat::rows::Tag;
use crate::chat::rows::messages::MENTIONS_ROOM;
use crate::chat::rows::packed::Packed as _;
use crate::chat::rows::people::QuietRow;
use crate::chat::tables::RoomText;
use crate::chat::{Chat, StoredName};
use crate::store::rows::Source;
use crate::wire::people::{Level, Notice, Recipient};

/// Lists the room's title and the mentions first. Once those have taken a quarter of the answer, the remaining notices are left out.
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
    put_title(chat, source, id, &mut page);

    let kept = page.answer.remaining() / 4 * 3;
    let mut omitted = notices.len();
    let mut room_mentions = 0;
    let mut mentions: Vec<(String, u64)> = Vec::new();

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

        let message = chat.entry_at(id, Seq(notice.message));
        if notice.seq == notice.message && chat.summary(source, message).shows(MENTIONS_ROOM) {
            room_mentions |= 1 << at;
            page.put_with(|out| Recipient { blocked: 1 << at, ..Recipient::ROOM }.encode("", out));
        }
        for (user, added) in chat.mentioned(source, message) {
            if added == Seq(notice.seq) && notifies_of_mention(chat, source, id, notice, &user) {
                page.put_with(|out| {
                    Recipient { read: u64::MAX, blocked: 0, mentioned: 1 << at }.encode(&user, out)
                });
                mentions.push((user, 1 << at));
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
        let own_mentions = mentions.iter().filter(|(mentioned, _)| mentioned == user);
        let wanted = match level(chat, source, id, user) {
            Level::All => u64::MAX,
            Level::Mentions => own_mentions.fold(room_mentions, |all, (_, bit)| all | bit),
            Level::Nothing => 0,
        };
        let recipient = Recipient { read, blocked: blocked | !wanted, mentioned: 0 };
        wanted == 0 || page.put_with(|out| recipient.encode(user, out))
    });

    page.set_numbers([rows, omitted as u64]);
    page.finish(!has_all || absent.len() > limit as usize);
}

/// A title can be one byte longer than a name, so its last character is a piece of its own.
fn put_title(chat: &Chat, source: &mut Source<'_>, id: RoomId, page: &mut Page<'_>) {
    let title = chat.room_text(source, id, RoomText::Title);
    if let Some((last, _)) = title.char_indices().next_back().filter(|_| !chat.withholds(id)) {
        for piece in [&title[..last], &title[last..]] {
            page.put_with(|out| Recipient::ROOM.encode(piece, out));
        }
    }
}

/// An edit of a message that a member has read raises no badge, so it does not notify them either.
fn notifies_of_mention(
    chat: &Chat,
    source: &mut Source<'_>,
    id: RoomId,
    notice: &Notice<'_>,
    user: &str,
) -> bool {
    let Ok(actor) = chat.reader_in(source, id, user, false) else { return false };
    let has_read =
        actor.role.is_member() && chat.membership(id, actor.member.as_ref()).read >= notice.message;

    (notice.seq == notice.message || !has_read)
        && !chat.has_blocked(source, Person { tenant: chat.room_row(id).tenant, user }, notice.author)
        && level(chat, source, id, user) != Level::Nothing
}

/// A hidden room notifies of nothing.
fn level(chat: &Chat, source: &mut Source<'_>, id: RoomId, user: &str) -> Level {
    let row = chat.row(source, &chat.room_key(Tag::Quiet, id, StoredName::of(user).as_bytes()));
    match QuietRow::unpack(&row.unwrap_or_default()) {
        QuietRow { below, .. } if chat.ordinal(id) < below => Level::Nothing,
        QuietRow { only_mentions: true, .. } => Level::Mentions,
        _ => Level::All,
    }
}

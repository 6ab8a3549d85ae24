//! The list of a message's reactions with their users.
//!
//! Invariant: the reactions of one user are in one page, so a cursor has no text that an erasure would have to remove.

use alloc::vec::Vec;

use crate::chat::answer::{begin, refuse};
use crate::chat::ids::{MessageId, Person, RoomId, Seq};
use crate::chat::rows::messages::{REACTED, reactors_prefix};
use crate::chat::{Chat, NEVER_FULL};
use crate::errors::ErrorCode;
use crate::machine::{PutAnswer, Unanswered};
use crate::store::history::reader::Blocks;
use crate::store::rows::{Bytes, Source, concat};
use crate::wire::chat::SHORT_NAME_MAX;
use crate::wire::codec::Put as _;
use crate::wire::reactions::ReactionsQuery;
use crate::wire::rooms::Asker;

/// The most users that one page examines.
const EXAMINED_MAX: usize = 1_024;

#[derive(Default)]
struct Listed {
    items: Vec<u8>,
    /// The stored name of the last user that was examined, if more follow.
    after: Bytes,
}

#[cold]
pub(in crate::chat) fn list(
    chat: &Chat,
    id: RoomId,
    asker: Asker<'_>,
    query: &ReactionsQuery<'_>,
    blocks: &mut dyn Blocks,
    answer: &mut dyn PutAnswer,
) -> Result<(), Unanswered> {
    let message = chat.entry_at(id, Seq(query.seq));
    if let Err(error) = check(chat, message) {
        refuse(chat, error, Some(id), answer);
        return Ok(());
    }

    let Some(mut page) = begin(chat, None, Some(id), answer) else { return Ok(()) };
    let source = &mut Source::new(blocks);
    let mut listed = Listed::default();
    if chat.summary(source, message).shows(REACTED) {
        listed =
            collect(chat, source, message, asker, query, page.space().saturating_sub(1 + SHORT_NAME_MAX));
    }
    source.check()?;

    page.put_with(|out| out.put_short(&listed.after));
    page.put([&listed.items, &[]]);
    page.finish(!listed.after.is_empty());
    Ok(())
}

fn check(chat: &Chat, message: MessageId) -> Result<(), ErrorCode> {
    if !chat.is_retained(message) {
        Err(ErrorCode::PositionGone)
    } else if message.position.0 > chat.room_row(message.room).head {
        Err(ErrorCode::PositionAhead)
    } else if !chat.rules().content || chat.legacy.annotations.reaction_slots(message).next().is_some() {
        Err(ErrorCode::UpgradePending)
    } else {
        Ok(())
    }
}

fn collect(
    chat: &Chat,
    source: &mut Source<'_>,
    message: MessageId,
    asker: Asker<'_>,
    query: &ReactionsQuery<'_>,
    space: usize,
) -> Listed {
    let reader = Person { tenant: query.tenant, user: asker.user };
    let from = if query.after.is_empty() { Bytes::new() } else { concat(&[query.after, &[0]]) };
    let rows = chat.first_rows(source, &reactors_prefix(message), &from, EXAMINED_MAX + 1);
    let mut items = Vec::new();
    let mut count = 0;

    for (at, (stored, own)) in rows.iter().enumerate() {
        let mut emojis = Vec::new();
        let is_full = count >= query.limit || at == EXAMINED_MAX;
        let fingerprints = own.as_chunks().0.iter().map(|it| u64::from_be_bytes(*it));
        for emoji in fingerprints.filter(|it| query.emoji == 0 || *it == query.emoji) {
            emojis.push(chat.emoji_text(source, message, emoji));
        }

        let length = items.len();
        if !emojis.is_empty()
            && let Some(name) = chat.reactor_name(source, message, stored)
            && let Ok(name) = core::str::from_utf8(&name)
            && (asker.is_admin || !chat.has_blocked(source, reader, name))
        {
            items.put_short(name.as_bytes()).expect(NEVER_FULL);
            items.push(emojis.len() as u8);
            emojis.iter().for_each(|emoji| items.put_short(emoji).expect(NEVER_FULL));
            count += emojis.len() as u32;
        }

        if at > 0 && (is_full || items.len() > space) {
            items.truncate(length);
            return Listed { items, after: rows[at - 1].0.clone() };
        }
    }
    Listed { items, after: Bytes::new() }
}

//! The Matrix users whom a message mentions.
//!
//! An entry shows only whether it mentions its reader, so the bridge reads it as each user whom it may mention.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use serde_json::json;

use crate::chat::{Entry, MENTIONS_MAX, unless_denied};
use crate::failure::Result;
use crate::links::Context;
use crate::links::mappings::Mapping;
use crate::matrix::event::{Event, is_present};
use crate::text;

/// With more Matrix users than this, a message is read only as those whom it names or answers.
const SMALL_ROOM: usize = 16;

/// A Matrix user who is in the Matrix room, or is invited.
#[derive(Debug, Default)]
pub(crate) struct Reader {
    /// The display name, in lower case.
    name: String,
    /// The end of the last page that was read as this user, and its entries that mention them.
    read_to: u64,
    mentions: BTreeSet<u64>,
}

pub(crate) type Readers = BTreeMap<String, Reader>;

/// Takes any event of the Matrix room.
pub(crate) fn note_member(cx: &Context, event: &Event) {
    let Some((user, membership)) = event.membership() else { return };
    let mut readers = cx.link.readers.borrow_mut();
    if is_present(membership) && cx.names.is_matrix_user(user) {
        let name = text::profile_name(event.content()["displayname"].as_str().unwrap_or_default());
        readers.entry(user.into()).or_default().name = name.to_lowercase();
    } else {
        readers.remove(user);
    }
}

pub(super) async fn of(cx: &Context, entry: &Entry, parent: Option<&Mapping>) -> Result<Vec<String>> {
    let users = candidates(&cx.link.readers.borrow(), entry.json(), parent.map(|it| &*it.sender));
    let mut mentioned = Vec::new();
    for user in users {
        if is_mentioned(cx, &user, entry.seq).await? {
            mentioned.push(user);
        }
    }
    Ok(mentioned)
}

fn candidates(readers: &Readers, body: &str, answered: Option<&str>) -> Vec<String> {
    let body = body.to_lowercase();
    let likelihood = |user: &str, reader: &Reader| {
        let id = user.to_lowercase();
        let localpart = id[1..].split(':').next().unwrap_or_default();
        let named = [&id, localpart, &reader.name].into_iter().filter(|it| body.contains(it));
        if answered == Some(user) { usize::MAX } else { named.map(str::len).max().unwrap_or(0) }
    };

    let ranked = readers.iter().map(|(user, reader)| (likelihood(user, reader), user));
    let likely = BTreeSet::from_iter(ranked.filter(|it| it.0 > 0 || readers.len() <= SMALL_ROOM));
    likely.into_iter().rev().take(MENTIONS_MAX).map(|it| it.1.clone()).collect()
}

async fn is_mentioned(cx: &Context, user: &str, seq: u64) -> Result<bool> {
    if cx.link.readers.borrow().get(user).is_some_and(|it| it.read_to < seq) {
        let page = cx.history(Some(user), json!({"from": seq, "limit": cx.timing.page})).await;
        let entries = unless_denied(page)?.unwrap_or_default().messages;
        if let Some(reader) = cx.link.readers.borrow_mut().get_mut(user) {
            reader.read_to = entries.last().map_or(seq, |it| it.seq);
            reader.mentions = entries.iter().filter(|it| it.mentioned).map(|it| it.seq).collect();
        }
    }
    Ok(cx.link.readers.borrow().get(user).is_some_and(|it| it.mentions.contains(&seq)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_room_is_read_only_as_the_users_whom_a_message_names_or_answers() {
        let mut readers =
            Readers::from_iter((10..26).map(|it| (alloc::format!("@u{it}:a"), Reader::default())));
        assert_eq!(candidates(&readers, "hello", None).len(), SMALL_ROOM);

        readers.insert("@b0b:a".into(), Reader { name: "robert".into(), ..Reader::default() });
        assert!(candidates(&readers, "hello", None).is_empty());
        assert_eq!(candidates(&readers, "Robert, ask U11", Some("@u20:a")), ["@u20:a", "@b0b:a", "@u11:a"]);
    }
}

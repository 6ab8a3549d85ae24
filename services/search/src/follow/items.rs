//! What the items of the change stream mean for the index.
//!
//! An edit or an erasure makes it read the message again. That covers an erased edit, whose predecessor is current
//! again, and an edit that has lost in a global room. The result may be newer than the cursor, which does no harm:
//! the entry that made it so is still to come.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::try_join_all;
use serde::Deserialize;
use tigerchat_service::{Error, Result};

use crate::cluster::{EDIT, ERASURE, Entry, Link, MESSAGE, Read, Room, decimal};
use crate::index::{Change, Message};
use crate::text::Rules;

#[derive(Deserialize)]
pub(super) struct Item {
    room: String,
    #[serde(deserialize_with = "decimal")]
    epoch: u64,
    event: Option<Entry>,
    #[serde(alias = "gap")]
    trimmed: Option<Removal>,
    #[serde(default)]
    deleted: bool,
}

#[derive(Deserialize)]
struct Removal {
    #[serde(deserialize_with = "decimal")]
    first: u64,
}

#[derive(Deserialize)]
struct Erasure {
    #[serde(deserialize_with = "decimal")]
    erased: u64,
}

/// Whether each room is open, or `None` if it is not indexed. The entry of its creation may have expired, so the
/// cluster is asked.
pub(super) type Rooms = BTreeMap<Room, Option<bool>>;

pub(super) async fn changes(
    link: &Link<'_>,
    rules: &Rules,
    rooms: &mut Rooms,
    items: Vec<Item>,
) -> Result<Vec<Change>> {
    let room_of = |it: &mut Item| Room { name: std::mem::take(&mut it.room), epoch: it.epoch };
    let items = Vec::from_iter(items.into_iter().map(|mut it| (room_of(&mut it), it)));
    let unknown = items.iter().filter(|(room, it)| it.event.is_some() && !rooms.contains_key(room));
    let look_up = async |room: &Room| {
        let info = link.room_info(None, &room.name, Some(room.epoch)).await?;
        Ok::<_, Error>((room.clone(), info.filter(|it| !it.encrypted).map(|it| it.kind == "open")))
    };
    let found = try_join_all(BTreeSet::from_iter(unknown.map(|it| &it.0)).into_iter().map(look_up)).await?;
    rooms.extend(found);

    let (mut changes, mut edited, mut erased) = (Vec::new(), BTreeSet::new(), Vec::new());
    for (room, item) in items {
        match (item.event, item.trimmed, rooms.get(&room).copied().flatten()) {
            (Some(entry), _, Some(is_open)) => match (entry.kind, &entry.body) {
                (MESSAGE, _) => changes.extend(addition(rules, room, entry, is_open)),
                (EDIT, Some(_)) => edited.extend(parent(&entry).map(|seq| (room, seq, is_open))),
                (ERASURE, Some(body)) => {
                    let target = serde_json::from_str::<Erasure>(body.get());
                    erased.extend(target.map(|it| (room, it.erased, is_open)));
                }
                _ => {}
            },
            (_, Some(removal), _) => changes.push(Change::RemoveBefore(room, removal.first)),
            _ if item.deleted => {
                rooms.remove(&room);
                changes.push(Change::RemoveRoom(room));
            }
            _ => {}
        }
    }

    let targets = try_join_all(erased.iter().map(|(room, seq, _)| link.entry(room, *seq))).await?;
    for ((room, seq, is_open), target) in erased.into_iter().zip(targets) {
        match target {
            Read::Found(it) if it.kind == EDIT => edited.extend(parent(&it).map(|seq| (room, seq, is_open))),
            Read::Found(it) if it.kind != MESSAGE => {}
            _ => changes.push(Change::Remove(room, seq)),
        }
    }
    let messages = try_join_all(edited.iter().map(|(room, seq, _)| link.message(None, room, *seq))).await?;
    for ((room, seq, is_open), message) in edited.into_iter().zip(messages) {
        changes.push(Change::Remove(room.clone(), seq));
        if let Read::Found(entry) = message {
            changes.extend(addition(rules, room, entry, is_open));
        }
    }
    Ok(changes)
}

fn parent(entry: &Entry) -> Option<u64> {
    entry.parent.as_ref()?.parse().ok()
}

/// A message without text is indexed too, because a filter finds it.
fn addition(rules: &Rules, room: Room, entry: Entry, is_open: bool) -> Option<Change> {
    let Entry { seq, time, author, body, .. } = entry;
    let content = rules.content(body?.get());
    Some(Change::Add(room, Message { seq, time, author, content, is_open }))
}

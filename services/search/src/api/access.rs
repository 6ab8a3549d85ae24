//! The rooms in which a caller's search looks. It saves reads, and history still decides about each hit.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::try_join_all;
use serde::Deserialize;
use serde_json::json;
use tigerchat_service::{Code, Result};

use crate::cluster::{Identity, Link, Room};

#[derive(Debug)]
pub(super) struct Access {
    caller: Identity,
    /// The rooms besides open ones, or `None` for all.
    rooms: Option<BTreeSet<String>>,
    has_open_rooms: bool,
    /// The positions before which history has refused to read.
    firsts: BTreeMap<Room, u64>,
}

impl Access {
    /// The reads here do not depend on the query, so their time tells nothing about a room's messages.
    pub(super) async fn of(link: &Link<'_>, caller: Identity, named: BTreeSet<String>) -> Result<Self> {
        let mut this =
            Self { caller, rooms: None, has_open_rooms: named.is_empty(), firsts: BTreeMap::new() };
        this.rooms = match this.user() {
            None if named.is_empty() => None,
            None => Some(named),
            Some(user) if named.is_empty() => {
                let (hidden, shown) = tokio::try_join!(inbox(link, user, true), inbox(link, user, false))?;
                Some(hidden.into_iter().chain(shown).collect())
            }
            user => {
                let named = Vec::from_iter(named.into_iter().filter(|it| is_room_name(it)));
                let found = try_join_all(named.iter().map(|it| link.room_info(user, it, None))).await?;
                Some(named.into_iter().zip(found).filter_map(|(name, info)| info.map(|_| name)).collect())
            }
        };
        Ok(this)
    }

    /// The user with whose rights the service reads. A server token that acts as itself has none.
    pub(super) fn user(&self) -> Option<&str> {
        (!self.caller.server).then_some(&self.caller.user)
    }

    /// The lowest position that the caller may be able to read.
    pub(super) fn first_visible(&self, room: &Room, is_open: bool) -> u64 {
        let is_listed = self.rooms.as_ref().is_none_or(|it| it.contains(&room.name));
        // The service's reads have its own `cap`, so only this applies the caller's.
        if (is_listed || (is_open && self.has_open_rooms)) && self.caller.may_read(&room.name) {
            self.first_read(room)
        } else {
            u64::MAX
        }
    }

    /// The same, by the answers of history alone.
    pub(super) fn first_read(&self, room: &Room) -> u64 {
        self.firsts.get(room).copied().unwrap_or(0)
    }

    pub(super) fn exclude_before(&mut self, room: Room, first: u64) {
        self.firsts.insert(room, first);
    }
}

/// Any other text names no room, and an edge might refuse it as a malformed command.
fn is_room_name(name: &str) -> bool {
    (1..=128).contains(&name.len()) && name.bytes().all(|it| it.is_ascii_graphic())
}

#[derive(Deserialize)]
struct InboxPage {
    rooms: Vec<InboxRoom>,
    more: bool,
    before: Option<String>,
    #[serde(default)]
    partial: bool,
}

#[derive(Deserialize)]
struct InboxRoom {
    room: String,
}

async fn inbox(link: &Link<'_>, user: &str, is_hidden: bool) -> Result<Vec<String>> {
    let read = async |before: Option<String>| {
        let members =
            json!({"limit": 100, "hidden": is_hidden, "before": before, "consistency": "linearizable"});
        let page: InboxPage = link.ask(Some(user), "rooms", members).await?;
        if page.partial { Err(Code::NoLeader.error("a shard does not answer")) } else { Ok(page) }
    };
    let (mut page, mut rooms) = (read(None).await?, Vec::new());
    if page.more {
        while page.more && page.before.is_some() {
            rooms.append(&mut page.rooms);
            page = read(page.before).await?;
        }
        // A new message may have moved a room from a later page to the first.
        rooms.extend(read(None).await?.rooms);
    }
    Ok(rooms.into_iter().chain(page.rooms).map(|it| it.room).collect())
}

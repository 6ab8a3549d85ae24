//! The rooms in which a caller's search looks. It saves reads, and history still decides about each hit.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::try_join_all;
use serde::Deserialize;
use serde_json::json;
use tigerchat_protocol::errors::ErrorCode;
use tigerchat_service::Result;

use crate::cluster::{Identity, Link, Room};

#[derive(Debug)]
pub(super) struct Access {
    caller: Identity,
    /// The rooms besides open ones, or `None` for all.
    rooms: Option<BTreeSet<String>>,
    has_open_rooms: bool,
    /// The positions before which history has refused to read.
    firsts: BTreeMap<Room, u64>,
    /// A shard has not answered, so its rooms are left out.
    pub(super) is_partial: bool,
}

impl Access {
    /// The reads here do not depend on the query, so their time tells nothing about a room's messages.
    pub(super) async fn of(link: &Link<'_>, caller: Identity, named: BTreeSet<String>) -> Result<Self> {
        let mut this = Self {
            caller,
            rooms: None,
            has_open_rooms: named.is_empty(),
            firsts: BTreeMap::new(),
            is_partial: false,
        };
        this.rooms = match this.user() {
            None if named.is_empty() => None,
            None => Some(named),
            Some(user) if named.is_empty() => {
                let (hidden, shown) = tokio::try_join!(inbox(link, user, true), inbox(link, user, false))?;
                let pages = || hidden.iter().chain(&shown);
                this.is_partial = pages().any(|it| it.partial);
                Some(pages().flat_map(|it| &it.rooms).map(|it| it.room.clone()).collect())
            }
            user => {
                let named = Vec::from_iter(named.into_iter().filter(|it| is_room_name(it)));
                let found =
                    try_join_all(named.iter().map(|it| unless_down(link.room_info(user, it, None)))).await?;
                this.is_partial = found.iter().any(Option::is_none);
                Some(
                    named
                        .into_iter()
                        .zip(found)
                        .filter_map(|(name, info)| info.flatten().map(|_| name))
                        .collect(),
                )
            }
        };
        Ok(this)
    }

    /// Fails if all shards are down. An answer also keeps the connection, which leaves an edge that only fails.
    pub(super) async fn require_any_shard(&self, link: &Link<'_>) -> Result<()> {
        link.ask::<InboxPage>(self.user(), "rooms", json!({"limit": 1})).await.map(drop)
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

/// The result of a read, or `None` if the room's shard is down.
pub(super) async fn unless_down<T>(read: impl Future<Output = Result<T>>) -> Result<Option<T>> {
    match read.await {
        Err(error) if error.kind() == Some(ErrorCode::Behind) => Ok(None),
        result => result.map(Some),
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

async fn inbox(link: &Link<'_>, user: &str, is_hidden: bool) -> Result<Vec<InboxPage>> {
    let read = async |before: Option<String>| {
        let members =
            json!({"limit": 100, "hidden": is_hidden, "before": before, "consistency": "linearizable"});
        link.ask::<InboxPage>(Some(user), "rooms", members).await
    };

    let mut pages = vec![read(None).await?];
    while let Some(before) = pages.last().filter(|it| it.more).and_then(|it| it.before.clone()) {
        pages.push(read(Some(before)).await?);
    }
    if pages.len() > 1 {
        // A new message may have moved a room from a later page to the first.
        pages.push(read(None).await?);
    }
    Ok(pages)
}

//! What the servers answer to one user's linearizable reads. The reference model judges those answers.
//!
//! They are kept as plain JSON, so that a mistake in the SDK's types shows as a difference.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use tigerchat_client_sim::{Client, Commands, ErrorCode, Failure, Result};

use super::turn::{items, number, text};

/// Smaller than an edge's send queue.
const PAGE: u64 = 16;

#[derive(Default)]
pub(super) struct Truth {
    /// The rooms that exist, and that the user may read.
    pub(super) rooms: BTreeMap<&'static str, Room>,
    pub(super) inbox: Listing,
    /// `None` without the feature `people`.
    pub(super) hidden: Option<Listing>,
    pub(super) blocked: BTreeSet<String>,
    /// Messages up to this op may be from before release 4.
    pub(super) release_3_through: u64,
    /// Messages up to this op may be from before release 3.
    pub(super) release_2_through: u64,
}

#[derive(Default)]
pub(super) struct Room {
    pub(super) epoch: u64,
    pub(super) first: u64,
    /// The current state of its messages.
    pub(super) messages: Vec<Value>,
    /// The remaining fields are read only for a room with a subscription.
    pub(super) entries: Vec<Value>,
    pub(super) present: BTreeSet<String>,
}

#[derive(Default)]
pub(super) struct Listing {
    pub(super) rooms: Vec<Value>,
    pub(super) unread: u64,
    pub(super) mentions: u64,
}

impl Truth {
    /// Reads these rooms, each with whether it has a subscription.
    pub(super) async fn read(client: Client, rooms: BTreeMap<&'static str, bool>) -> Result<Self> {
        use ErrorCode::{Banned, NotMember, RoomUnknown};
        let mut truth = Self::default();
        for (name, is_followed) in rooms {
            match read_room(&client, name, is_followed).await {
                Err(error) if matches!(error.code(), Some(Banned | NotMember | RoomUnknown)) => {}
                room => _ = truth.rooms.insert(name, room?),
            }
        }

        truth.inbox = list(&client, json!({})).await?;
        if client.connected().await?.features.iter().any(|name| name == "people") {
            truth.hidden = Some(list(&client, json!({"hidden": true})).await?);
            truth.blocked = users_of(&call(&client, "blocks", json!({})).await?);
        }
        Ok(truth)
    }
}

async fn call(client: &Client, method: &str, mut params: Value) -> Result<Value> {
    params["consistency"] = json!("linearizable");
    client.call(method, &params).await
}

fn users_of(page: &Value) -> BTreeSet<String> {
    items(&page["users"]).iter().map(|user| text(user).into()).collect()
}

async fn read_room(client: &Client, name: &str, is_followed: bool) -> Result<Room> {
    let mut room = read_history(client, json!({"room": name, "limit": PAGE, "current": true})).await?;
    if is_followed {
        room.entries = read_history(client, json!({"room": name, "limit": PAGE})).await?.messages;
        room.present = users_of(&call(client, "presence", json!({"room": name})).await?);
    }
    Ok(room)
}

async fn read_history(client: &Client, mut params: Value) -> Result<Room> {
    let mut messages = Vec::new();
    loop {
        let page = call(client, "history", params.clone()).await?;
        messages.splice(..0, items(&page["messages"]).iter().cloned());
        if page["older"] != true {
            return Ok(Room {
                epoch: number(&page["epoch"]),
                first: number(&page["first"]),
                messages,
                ..Room::default()
            });
        }
        params["before"] = page.get("from").unwrap_or(&page["messages"][0]["seq"]).clone();
    }
}

async fn list(client: &Client, mut params: Value) -> Result<Listing> {
    let mut rooms = Vec::new();
    loop {
        let page = call(client, "rooms", params.clone()).await?;
        if page["partial"] == true {
            return Err(Failure::TimedOut.into());
        }

        rooms.extend_from_slice(items(&page["rooms"]));
        if page["more"] != true {
            return Ok(Listing {
                rooms,
                unread: number(&page["unread"]),
                mentions: number(&page["mentions"]),
            });
        }
        params["before"] = page["before"].clone();
    }
}

//! An inbox on an application's screen, and its comparison with the servers' listing.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tigerchat_client_sim::views::{InboxOptions, InboxValue, InboxView, ViewStatus};
use tigerchat_client_sim::{Client, InboxRoom, Membership};

use super::ROOMS;
use super::truth::Truth;
use super::turn::{Turn, VIEWS, number, ready, text};

pub(super) struct InboxScreen {
    view: InboxView,
    /// The last value of which the application was notified.
    shown: InboxValue,
    is_hidden: bool,
    page_size: usize,
    /// The number of rooms that the application has asked for.
    size: usize,
    pub(super) has_ended: bool,
}

impl InboxScreen {
    pub(super) fn open(turn: &mut Turn<'_, '_>, client: &Client, is_hidden: bool) -> Self {
        let page_size = if is_hidden { ROOMS.len() } else { turn.pick(&[1, 2, 30, 30]) };
        let options = InboxOptions::default().page_size(page_size as u32);
        let view = client.inbox_view(if is_hidden { options.hidden() } else { options });
        Self { view, shown: InboxValue::default(), is_hidden, page_size, size: page_size, has_ended: false }
    }

    pub(super) fn load_more(&mut self) {
        if self.shown.has_more {
            self.size = self.shown.rooms.len() + self.page_size;
        }
        self.view.load_more();
    }

    pub(super) fn render(&mut self, turn: &mut Turn<'_, '_>) {
        while let Some(value) = ready(self.view.next()).filter(|_| !self.has_ended) {
            match value {
                Some(value) => self.shown = value,
                None => self.has_ended = true,
            }
        }

        let names = BTreeSet::from_iter(self.shown.rooms.iter().map(|item| &item.room));
        if names.len() < self.shown.rooms.len() || self.view.current() != self.shown {
            let current = self.view.current();
            turn.violate(
                VIEWS,
                format_args!("the inbox repeats a room, or has become {current:?} without notice"),
            );
        }
    }

    pub(super) fn compare(&self, truth: &Truth) -> Result<(), String> {
        let InboxValue { status, rooms, unread, mentions, has_more, .. } = &self.shown;
        let listing = if self.is_hidden { truth.hidden.as_ref() } else { Some(&truth.inbox) };
        let Some(listing) = listing else { return Ok(()) };
        if *status != ViewStatus::Ready {
            return Err(format!("the inbox is {status:?}"));
        }

        // Hidden rooms get no pushes, so only their names are current.
        if self.is_hidden {
            let shown = BTreeSet::from_iter(rooms.iter().map(|it| (&*it.room, it.last.is_some())));
            let listed = BTreeSet::from_iter(listing.rooms.iter().map(|it| (text(&it["room"]), false)));
            return same("the list of hidden rooms", &json!(shown), &json!(listed));
        }

        let shown = Vec::from_iter(rooms.iter().map(|it| shown_row(it)));
        let listed = Vec::from_iter(listing.rooms.iter().take(self.size).map(|it| listed_row(it, truth)));
        same("the inbox", &json!(shown), &json!(listed))?;
        same(
            "the inbox's unread, mentions and has_more",
            &json!([unread, mentions, has_more]),
            &json!([listing.unread, listing.mentions, listing.rooms.len() > self.size]),
        )
    }
}

/// Compares [`Client::inbox`], which has at least the rooms with unread messages.
pub(super) fn compare_badges(client: &Client, truth: &Truth) -> Result<(), String> {
    let mut badges = client.inbox().borrow().clone();
    for room in &truth.inbox.rooms {
        let name = text(&room["room"]);
        let badge = badges.remove(name);
        if badge.is_some() || number(&room["unread"]) > 0 {
            same(
                &format!("the badge of {name}"),
                &json!(badge.as_ref().map(shown_state)),
                &listed_state(room),
            )?;
        }
    }
    same("the list of badges without a room", &json!(Vec::from_iter(badges.keys())), &json!([]))
}

pub(super) fn same(name: &str, shown: &Value, answered: &Value) -> Result<(), String> {
    if shown == answered {
        Ok(())
    } else {
        Err(format!("{name} is {shown}, but the servers have {answered}"))
    }
}

fn shown_state(state: &Membership) -> Value {
    json!({
        "head": state.head,
        "role": state.role,
        "muted": state.muted,
        "read": state.read,
        "unread": state.unread,
        "mentions": state.mentions,
        "silenced": state.silenced,
    })
}

fn listed_state(room: &Value) -> Value {
    json!({
        "head": number(&room["head"]),
        "role": room["role"],
        "muted": room["muted"] == true,
        "read": number(&room["read"]),
        "unread": number(&room["unread"]),
        "mentions": number(&room["mentions"]),
        "silenced": room["silenced"] == true,
    })
}

fn shown_row(room: &InboxRoom) -> Value {
    json!({
        "room": room.room,
        "title": room.title,
        "state": shown_state(&room.membership),
        "last": room.last.as_ref().map_or(0, |last| last.seq),
        "text": room.last.as_ref().and_then(|last| last.text()),
        "blocked": room.last_blocked,
    })
}

fn listed_row(room: &Value, truth: &Truth) -> Value {
    json!({
        "room": room["room"],
        "title": room["title"],
        "state": listed_state(room),
        "last": number(&room["last"]["seq"]),
        "text": room["last"]["body"],
        "blocked": truth.blocked.contains(text(&room["last"]["author"])),
    })
}

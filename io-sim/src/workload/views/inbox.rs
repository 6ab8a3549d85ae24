//! An inbox on an application's screen, and its comparison with the servers' listing.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use tigerchat_client_sim::views::{InboxOptions, InboxValue, InboxView, ViewStatus};
use tigerchat_client_sim::{Client, InboxRoom, Membership, NotifyLevel};

use super::ROOMS;
use super::rooms::Firsts;
use super::truth::Truth;
use super::turn::{Turn, VIEWS, number, ready, text};

/// The frames about the inbox since the application last looked.
#[derive(Default)]
pub(super) struct InboxNews {
    /// The last push for each room.
    pushes: BTreeMap<String, Value>,
    /// A page has arrived that is not partial.
    has_page: bool,
    has_partial_page: bool,
}

impl InboxNews {
    pub(super) fn on_frame(&mut self, frame: &Value) {
        self.has_page |= frame.get("rooms").is_some_and(|page| page["partial"] != true);
        self.has_partial_page |= frame["rooms"]["partial"] == true;
        if let Some(state) = frame["push"].get("room_changed") {
            self.pushes.insert(text(&frame["push"]["room"]).into(), state.clone());
        }
    }
}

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
        Self { shown: view.current(), view, is_hidden, page_size, size: page_size, has_ended: false }
    }

    pub(super) fn load_more(&mut self) {
        if self.shown.has_more {
            self.size = self.shown.rooms.len() + self.page_size;
        }
        self.view.load_more();
    }

    pub(super) fn render(&mut self, turn: &mut Turn<'_, '_>, news: &InboxNews) {
        let mut before = None;
        while let Some(value) = ready(self.view.next()).filter(|_| !self.has_ended) {
            match value {
                Some(value) => _ = before.get_or_insert(std::mem::replace(&mut self.shown, value)),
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
        if let Err(what) = self.check_change(before.as_ref(), news) {
            turn.violate(VIEWS, what);
        }
    }

    /// A push shows at once, and neither a lost connection nor a partial listing removes a room.
    fn check_change(&self, before: Option<&InboxValue>, news: &InboxNews) -> Result<(), String> {
        if self.is_hidden || self.has_ended {
            return Ok(());
        }

        for item in &self.shown.rooms {
            if let Some(pushed) = news.pushes.get(&item.room) {
                same("a room's state after a push", &shown_state(&item.membership), &listed_state(pushed))?;
            }
        }

        if let Some(before) = before.filter(|_| !news.has_page && !news.has_partial_page) {
            self.check_totals(before)?;
        }

        let has_shrunk = before.is_some_and(|before| self.shown.rooms.len() < before.rooms.len());
        if has_shrunk && self.page_size >= ROOMS.len() && !news.has_page && news.pushes.is_empty() {
            return Err(format!("the inbox drops a room without cause, and is {:?}", self.shown));
        }
        Ok(())
    }

    /// Between two listings, the totals change exactly as the listed rooms do. The next listing would hide a mistake.
    fn check_totals(&self, before: &InboxValue) -> Result<(), String> {
        let unlisted = unlisted_counts(before);
        if self.shown.status == ViewStatus::Ready
            && unlisted.is_some()
            && unlisted != unlisted_counts(&self.shown)
        {
            return Err(format!(
                "the inbox's totals do not follow its rooms from {before:?} to {:?}",
                self.shown
            ));
        }
        Ok(())
    }

    pub(super) fn compare(&self, truth: &Truth, firsts: &Firsts) -> Result<(), String> {
        let InboxValue { status, rooms, unread, mentions, has_more, .. } = &self.shown;
        let listing = if self.is_hidden { truth.hidden.as_ref() } else { Some(&truth.inbox) };
        let Some(listing) = listing else { return Ok(()) };
        if *status != ViewStatus::Ready || self.shown.cached {
            return Err(format!("the inbox is {status:?}, or still a copy"));
        }

        // Hidden rooms get no pushes, so only their names are current.
        if self.is_hidden {
            let shown = BTreeSet::from_iter(rooms.iter().map(|it| (&*it.room, it.last.is_some())));
            let listed = BTreeSet::from_iter(listing.rooms.iter().map(|it| (text(&it["room"]), false)));
            return same("the list of hidden rooms", &json!(shown), &json!(listed));
        }

        let mut shown = Vec::from_iter(rooms.iter().map(|it| shown_row(it)));
        let listed = Vec::from_iter(listing.rooms.iter().take(self.size).map(|it| listed_row(it, truth)));
        for (shown, listed) in shown.iter_mut().zip(&listed) {
            let Some(first) = firsts.get(text(&listed["room"])) else { continue };
            drop_expired_counts(&mut shown["state"], &listed["state"]);
            if listed["last"].is_null() && number(&shown["last"]["seq"]) < *first {
                shown["last"] = Value::Null;
            }
        }
        same("the inbox", &json!(shown), &json!(listed))?;

        let mut shown = json!({"unread": unread, "mentions": mentions, "more": has_more});
        let more = listing.rooms.len() > self.size;
        let listed = json!({"unread": listing.unread, "mentions": listing.mentions, "more": more});
        if !firsts.is_empty() {
            drop_expired_counts(&mut shown, &listed);
        }
        same("the inbox's summary", &shown, &listed)
    }
}

/// The unread messages and the mentions that the totals have beyond the listed rooms. `None` if the rooms have more,
/// which is possible when they are from pages of different times.
fn unlisted_counts(inbox: &InboxValue) -> Option<[u64; 2]> {
    let counted = || inbox.rooms.iter().map(|it| it.membership).filter(|it| !it.silenced);
    let unread = inbox
        .unread
        .checked_sub(counted().filter(|it| it.notify == NotifyLevel::All).map(|it| it.unread).sum())?;
    let mentions = inbox.mentions.checked_sub(counted().map(|it| it.mentions).sum())?;
    Some([unread, mentions])
}

/// Compares [`Client::inbox`], which has at least the rooms with unread messages.
pub(super) fn compare_badges(client: &Client, truth: &Truth, firsts: &Firsts) -> Result<(), String> {
    let mut badges = client.inbox().borrow().clone();
    for room in &truth.inbox.rooms {
        let name = text(&room["room"]);
        let listed = listed_state(room);
        let mut shown = match badges.remove(name) {
            Some(badge) => shown_state(&badge),
            None if listed["unread"] == 0 => continue,
            None => return Err(format!("{name} has no badge, but the servers have {listed}")),
        };

        if firsts.contains_key(name) {
            drop_expired_counts(&mut shown, &listed);
        }
        same(&format!("the badge of {name}"), &shown, &listed)?;
    }
    same("the list of badges without a room", &json!(Vec::from_iter(badges.keys())), &json!([]))
}

/// No push announces retention, so a count may be too high until the next listing.
fn drop_expired_counts(shown: &mut Value, listed: &Value) {
    for name in ["unread", "mentions"] {
        shown[name] = json!(number(&shown[name]).min(number(&listed[name])));
    }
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
        "only_mentions": state.notify == NotifyLevel::Mentions,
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
        "only_mentions": room["notify"] == "mentions",
        "silenced": room["silenced"] == true,
    })
}

fn shown_row(room: &InboxRoom) -> Value {
    json!({
        "room": room.room,
        "title": room.title,
        "state": shown_state(&room.membership),
        "last": room.last.as_ref().map(|it| json!({"seq": it.seq, "text": it.text(), "blocked": room.last_blocked})),
    })
}

fn listed_row(room: &Value, truth: &Truth) -> Value {
    let last = &room["last"];
    let is_blocked = truth.blocked.contains(text(&last["author"]));
    json!({
        "room": room["room"],
        "title": room["title"],
        "state": listed_state(room),
        "last": last.is_object().then(|| json!({"seq": number(&last["seq"]), "text": last["body"], "blocked": is_blocked})),
    })
}

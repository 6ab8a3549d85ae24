//! JSON that is the same for every client: the bodies of entries, and events for the bus and for webhooks.

use alloc::format;
use alloc::vec::Vec;

use super::fields::{Fields as _, ITEM};
use super::{fields, json};
use crate::edge::api::{InboxPage, InboxRoom};
use crate::types::ShardId;
use crate::wire::chat::MessageEvent;
use crate::wire::global::Entry;
use crate::wire::rooms::{Change, Guard, MemberList, Role, RoomKind, Settings, Variant};

/// The body of a room's first entry, in `most` bytes if that is possible. It then lists only the first members.
fn creation_body(
    kind: RoomKind,
    settings: &Settings<'_>,
    (members, guard): (MemberList<'_>, &Guard<'_>),
    most: usize,
) -> Vec<u8> {
    let all = members.iter().count();
    let listing = |count: usize| {
        document(|out| {
            out.text("kind", kind.name());
            guard.basis.inspect(|_| out.flag("encrypted", true));
            let Ok(()) = fields::settings(out, settings);
            fields::global::region_change(out, guard.regions);
            out.object("members", |out| {
                members.iter().take(count).for_each(|(user, role)| json::entry(out, user, role.name()));
            });
            if count < all {
                out.number("members_omitted", (all - count) as u64);
            }
        })
    };

    // Only the shard knows whom it leaves out. The creator is the first.
    let certain = if guard.variant == Some(Variant::SkipsBlockers) { all.min(1) } else { all };
    let counts = core::iter::successors(Some(certain), |count| count.checked_sub(1 + count / 8));
    counts.map(listing).find(|body| body.len() <= most).unwrap_or_else(|| listing(0))
}

/// The body of a change's entry. It depends only on the request, so a retry has the same content. An edit has the
/// client's own.
pub(crate) fn change_body(change: &Change<'_>, guard: &Guard<'_>, most: usize) -> Vec<u8> {
    if let Change::Create { kind, settings, members } = *change {
        return creation_body(kind, &settings, (members, guard), most);
    }
    document(|out| match *change {
        Change::Update(settings) => {
            let Ok(()) = fields::settings(out, &settings);
            fields::global::region_change(out, guard.regions);
        }
        Change::Member { user, role, mute_s } => {
            out.text("user", user);
            let role = role.or(mute_s.is_none().then_some(Role::Member));
            role.into_iter().for_each(|role| out.text("role", role.name()));
            match mute_s {
                Some(seconds @ (0 | u32::MAX)) => out.flag("muted", seconds > 0),
                Some(seconds) => out.number("muted", seconds.into()),
                None => {}
            }
        }
        Change::React { emoji, is_on, .. } => {
            out.text("emoji", emoji);
            if !is_on {
                out.flag("remove", true);
            }
        }
        Change::Create { .. }
        | Change::Edit { .. }
        | Change::RemoveFile(_)
        | Change::Report
        | Change::QuotingReport(_)
        | Change::Depart
        | Change::Handshake { .. } => {}
    })
}

pub(crate) fn handshake_body(basis: u64, is_fence: bool, data: &str) -> Vec<u8> {
    document(|out| {
        out.big("basis", basis);
        out.flag("fence", is_fence);
        out.text("data", data);
    })
}

pub(crate) fn encrypted_body(basis: u64, message: &str) -> Vec<u8> {
    document(|out| {
        out.big("basis", basis);
        out.text("mls", message);
    })
}

pub(crate) fn report_body(entry: &MessageEvent<'_>, reason: &str) -> Vec<u8> {
    document(|out| {
        out.text("room", entry.room);
        out.big("epoch", entry.epoch);
        out.big("seq", entry.seq);
        out.text("author", entry.author);
        out.text("reason", reason);
    })
}

/// An object of at most `most` bytes with an entry's body, or else with the start of that body's JSON as a string.
pub(crate) fn quote(entry: &MessageEvent<'_>, most: usize) -> Option<Vec<u8>> {
    let mut body = Vec::new();
    fields::body(&mut body, entry);
    let intact = document(|out| out.json("quote", |out| out.extend_from_slice(&body)));

    let text = core::str::from_utf8(&body).ok()?;
    let lengths =
        core::iter::successors(Some(most.min(text.len())), |length| length.checked_sub(1 + length / 64));
    let starts = lengths
        .filter_map(|length| text.get(..length))
        .map(|start| document(|out| out.text("quote_start", start)));
    core::iter::once(intact).chain(starts).find(|object| object.len() <= most)
}

pub(crate) fn event(shard: ShardId, message: &Entry<'_>) -> Vec<u8> {
    document(|out| fields::event(out, shard, message))
}

pub(crate) fn bus_event(out: &mut Vec<u8>, shard: ShardId, message: &Entry<'_>) {
    let Ok(()) = json::object(out, |out| {
        out.number("tenant", message.tenant.0.into());
        out.text("room", message.room);
        out.object("event", |out| fields::event(out, shard, message))
    });
}

/// What a delivery has for a push notification. Empty texts are left out.
#[derive(Default)]
pub(crate) struct Notification<'a> {
    /// Only a message has this list.
    pub(crate) offline: Option<Vec<&'a str>>,
    pub(crate) is_truncated: bool,
    pub(crate) mentions: Vec<&'a str>,
    pub(crate) mentions_room: bool,
    pub(crate) room_title: &'a str,
    pub(crate) author_name: &'a str,
}

/// The data of a delivery.
pub(crate) fn webhook(tenant: &str, room: &str, event: &[u8], notification: &Notification<'_>) -> Vec<u8> {
    document(|out| {
        out.text("tenant", tenant);
        out.text("room", room);
        let Ok(()) = out.json("event", |out| out.extend_from_slice(event));
        if let Some(users) = &notification.offline {
            out.list("offline", |out| users.iter().for_each(|user| out.text(ITEM, user)));
            out.flag("offline_truncated", notification.is_truncated);
        }
        fields::texts(out, "mentions", &notification.mentions);
        if notification.mentions_room {
            out.flag("mention_room", true);
        }

        let texts = [("room_title", notification.room_title), ("author_name", notification.author_name)];
        texts.iter().filter(|(_, text)| !text.is_empty()).for_each(|(name, text)| out.text(name, text));
    })
}

pub(crate) fn webhook_deletion(tenant: &str, room: &str, epoch: u64) -> Vec<u8> {
    document(|out| {
        out.text("tenant", tenant);
        out.text("room", room);
        out.big("epoch", epoch);
    })
}

/// The bytes of a reply to `rooms` before its first room. Pages end at the same room in every encoding.
pub(crate) fn inbox_start_size(id: u64) -> usize {
    format!(r#"{{"id":{id},"rooms":{{"rooms":["#).len()
}

pub(crate) fn inbox_room_size(room: &InboxRoom<'_>, page: &InboxPage<'_>) -> usize {
    usize::from(!page.rooms.is_empty()) + document(|out| fields::inbox_room(out, room, page.now)).len()
}

fn document<T>(write: impl FnOnce(&mut Vec<u8>) -> T) -> Vec<u8> {
    let mut out = Vec::new();
    json::object(&mut out, write);
    out
}

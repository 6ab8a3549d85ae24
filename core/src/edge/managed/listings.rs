//! The replies to `members`, `room_info` and `rooms`.

use alloc::vec::Vec;

use super::Step;
use super::changes::write_settings;
use crate::edge::auth::{Right, User};
use crate::edge::refusal::Refusal;
use crate::edge::text::{self, big, flag, member, number, string};
use crate::edge::{Edge, page};
use crate::errors::ErrorCode;
use crate::io::EdgeEffects;
use crate::types::{ConnectionId, ShardId};
use crate::wire::chat::{AnswerHead, MessageEvent, RoomEvent};
use crate::wire::codec::{Malformed, Reader};
use crate::wire::rooms::{Annotation, InboxItem, MemberItem, Membership, RoomInfo, Settings};

impl Edge {
    pub(super) fn list(
        &mut self,
        (connection, id): (ConnectionId, u64),
        user: &User,
        step: &Step,
        (head, mut reader): (&AnswerHead, Reader<'_>),
        effects: &mut EdgeEffects,
    ) -> Result<(), Refusal> {
        let (shard, now, mut reply) = (self.shard.id, self.now.wall.0, Vec::new());
        let (out, reader) = (&mut reply, &mut reader);
        let written = match step {
            Step::Members => members(text::open_reply(out, id, "members"), head, reader, now),
            Step::Info => info(text::open_reply(out, id, "room_info"), head, reader, now),
            _ => inbox(text::open_reply(out, id, "rooms"), (user, shard), head, reader, now),
        };
        written.map_err(|Malformed| ErrorCode::Internal)?;
        text::op(
            out,
            shard,
            self.connections.get(&connection).map_or(0, |client| client.floors.of(self.shard.id)),
        );
        text::text(out, "}}");
        self.frame_for(connection, |out, _| out.append(&mut reply), effects);
        self.close_if_http(connection, effects);
        Ok(())
    }
}

/// Writes `muted` while a mute lasts, and `muted_until` in Unix milliseconds if it has an end.
fn write_mute(out: &mut Vec<u8>, until: u64, now: u64) {
    if until > now {
        flag(member(out, "muted"), true);
        if until < u64::MAX {
            big(member(out, "muted_until"), until.div_ceil(1_000_000));
        }
    }
}

/// Writes a user's own state in a room.
pub(super) fn write_state(out: &mut Vec<u8>, state: &Membership, now: u64) {
    big(member(out, "head"), state.head);
    string(member(out, "role"), state.role.name());
    write_mute(out, state.muted_until, now);
    if state.role.is_member() {
        big(member(out, "read"), state.read);
        number(member(out, "unread"), state.unread());
    }
}

fn members(out: &mut Vec<u8>, head: &AnswerHead, reader: &mut Reader<'_>, now: u64) -> Result<(), Malformed> {
    member(out, "members").push(b'[');
    for _ in 0..head.count {
        let item = MemberItem::decode(reader)?;
        text::item(out).push(b'{');
        string(member(out, "user"), item.user);
        string(member(out, "role"), item.role.name());
        write_mute(out, item.muted_until, now);
        if item.role.is_member() {
            big(member(out, "read"), item.read);
        }
        out.push(b'}');
    }
    out.push(b']');
    flag(member(out, "more"), head.more);
    number(member(out, "count"), head.thread[0]);
    Ok(())
}

fn info(out: &mut Vec<u8>, head: &AnswerHead, reader: &mut Reader<'_>, now: u64) -> Result<(), Malformed> {
    let RoomInfo { kind, settings, state } = RoomInfo::decode(reader)?;
    string(member(out, "kind"), kind.name());
    let (title, meta) = (settings.title.or(Some("")), settings.meta.or(Some("")));
    let retain_bytes = settings.retain_bytes.or(Some(0));
    write_settings(out, &Settings { title, meta, retain_bytes, is_immutable: false, ..settings });
    flag(member(out, "immutable"), settings.is_immutable);
    big(member(out, "epoch"), head.epoch);
    big(member(out, "first"), head.first);
    write_state(out, &state, now);
    Ok(())
}

/// A room of a user's inbox, with its last message.
pub(super) struct Listed<'a> {
    pub(super) item: InboxItem<'a>,
    last: Option<(MessageEvent<'a>, Annotation<'a>)>,
}

impl<'a> Listed<'a> {
    pub(super) fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        let item = InboxItem::decode(reader)?;
        let last = match item.has_last.then(|| RoomEvent::decode(reader)).transpose()? {
            Some(RoomEvent::Message(message)) => Some((message, Annotation::decode(reader)?)),
            _ => None,
        };
        Ok(Self { item, last })
    }
}

/// Rooms that the token does not allow are left out, but still move the cursor.
pub(super) fn write_room(
    out: &mut Vec<u8>,
    (user, shard): (&User, ShardId),
    Listed { item, last }: &Listed<'_>,
    now: u64,
) {
    if !user.may(item.room, Right::Read) {
        return;
    }
    text::item(out).push(b'{');
    string(member(out, "room"), item.room);
    string(member(out, "kind"), item.kind.name());
    string(member(out, "title"), item.title);
    big(member(out, "time"), item.time);
    write_state(out, &item.state, now);
    match last {
        Some((message, annotation)) => {
            page::write_current(member(out, "last"), shard, message, Some(annotation));
        }
        None => text::text(member(out, "last"), "null"),
    }
    out.push(b'}');
}

fn inbox(
    out: &mut Vec<u8>,
    asker: (&User, ShardId),
    head: &AnswerHead,
    reader: &mut Reader<'_>,
    now: u64,
) -> Result<(), Malformed> {
    member(out, "rooms").push(b'[');
    let mut oldest = None;
    for _ in 0..head.count {
        let listed = Listed::decode(reader)?;
        oldest = Some(listed.item.time);
        write_room(out, asker, &listed, now);
    }
    out.push(b']');
    number(member(out, "unread"), head.thread[0]);
    flag(member(out, "more"), head.more);
    oldest.filter(|_| head.more).into_iter().for_each(|time| big(member(out, "before"), time));
    Ok(())
}

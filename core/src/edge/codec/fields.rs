//! The fields of every reply, error and push, for JSON and Protobuf.
//!
//! Invariant: the order here is that of the JSON members, and each name is a field of the schema.

mod attention;
pub(super) mod global;
mod people;

use alloc::format;
use alloc::vec::Vec;
use core::time::Duration;

use tigerchat_protocol::methods::Feature;
use zerocopy::IntoBytes as _;

use super::text;
use crate::edge::api::{
    AttachmentReply, ChangePage, Detail, HistoryPage, InboxPage, InboxRoom, Output, Place, Push, Receipt,
    Refusal, Reply, Rights, SessionInfo, ShardOp, Summary, Totals,
};
use crate::io::CloseCode;
use crate::types::ShardId;
use crate::wire::changes::{ChangeItem, Removal};
use crate::wire::chat::{AnswerHead, JSON, KIND_MESSAGE, MessageEvent, Outcome};
use crate::wire::global::{CopyInfo, Entry};
use crate::wire::people::Badge;
use crate::wire::rooms::{Annotation, Encryption, MemberItem, Membership, RoomInfo, Settings};

/// The pause before a retry, unless the refusal has its own.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// The name of a list's items.
pub(super) const ITEM: &str = "";

/// An object or a list that is being written.
pub(super) trait Fields {
    /// The failure to embed stored text that is not the JSON that it claims to be.
    type NotJson;

    fn number(&mut self, name: &str, value: u64);
    /// A number that can exceed 2^53, which JSON has as a string.
    fn big(&mut self, name: &str, value: u64);
    fn flag(&mut self, name: &str, value: bool);
    fn text(&mut self, name: &str, value: &str);
    fn bytes(&mut self, name: &str, value: &[u8]);
    /// An id that is hexadecimal text in every encoding.
    fn id(&mut self, name: &str, value: &[u8]);
    /// An object that is absent.
    fn null(&mut self, name: &str);
    /// A client's own JSON value, which `write` appends.
    fn json(&mut self, name: &str, write: impl FnOnce(&mut Vec<u8>)) -> Written<Self>;
    fn object<T>(&mut self, name: &str, write: impl FnOnce(&mut Self) -> T) -> T;
    fn list<T>(&mut self, name: &str, write: impl FnOnce(&mut Self) -> T) -> T;

    /// A list with one object for each item.
    fn objects<I: IntoIterator>(&mut self, name: &str, items: I, write: impl Fn(&mut Self, I::Item)) {
        self.list(name, |out| items.into_iter().for_each(|item| out.object(ITEM, |out| write(out, item))));
    }
}

pub(super) type Written<F> = Result<(), <F as Fields>::NotJson>;

pub(super) fn frame<F: Fields + ?Sized>(out: &mut F, output: &Output<'_>) -> Written<F> {
    let write = |out: &mut F| out.object(name(output), |out| content(out, output));
    if let Output::Reply(id @ 1.., ..) | Output::Error(id @ 1.., ..) = output {
        out.number("id", *id);
    }
    let Output::Push(room, _) = output else { return write(out) };
    out.object("push", |out| {
        if !room.is_empty() {
            out.text("room", room);
        }
        write(out)
    })
}

/// The name of the field that has the [`content`].
pub(super) fn name(output: &Output<'_>) -> &'static str {
    match output {
        Output::Reply(_, method, _) => method.row().name,
        Output::Error(..) => "error",
        Output::Push(_, Push::Event(..) | Push::EventAfter(..) | Push::Mention(..)) => "event",
        Output::Push(_, Push::ThreadRead(_)) => "thread_read",
        Output::Push(_, Push::Summary(..)) => "summary",
        Output::Push(_, Push::Live { .. }) => "live",
        Output::Push(_, Push::Resync { .. }) => "resync",
        Output::Push(_, Push::Presence { .. }) => "presence",
        Output::Push(_, Push::PresenceCount { .. }) => "presence_count",
        Output::Push(_, Push::Signal { .. }) => "signal",
        Output::Push(_, Push::RoomChanged { .. }) => "room_changed",
        Output::Push(_, Push::Marker { .. }) => "marker",
        Output::Push(_, Push::BlocksChanged) => "blocks_changed",
        Output::Push(_, Push::GoingAway) => "going_away",
        Output::Notice(_) => unreachable!("only line clients get notices"),
    }
}

pub(super) fn content<F: Fields + ?Sized>(out: &mut F, output: &Output<'_>) -> Written<F> {
    match *output {
        Output::Reply(_, _, it) => reply(out, it)?,
        Output::Error(_, refusal, detail) => error(out, refusal, detail),
        Output::Push(_, it) => push(out, it)?,
        Output::Notice(_) => {}
    }
    Ok(())
}

fn error<F: Fields + ?Sized>(out: &mut F, refusal: &Refusal, detail: Option<&Detail>) {
    let entry = refusal.error.entry();
    out.number("code", entry.code.into());
    out.text("name", entry.name);
    out.flag("temporary", entry.temporary);
    if entry.temporary {
        out.number("retry_after_ms", text::millis(refusal.retry_after.unwrap_or(RETRY_AFTER)));
    }
    if refusal.seq > 0 {
        out.big("seq", refusal.seq);
    }
    let message = refusal.cause.unwrap_or(entry.message);
    let of_member = refusal.member.map(|member| match refusal.place {
        Some(Place::Item(index)) => format!("`{member}[{index}]`: {message}"),
        Some(Place::Byte(offset)) => format!("`{member}` {message}, at its byte {offset}"),
        None => format!("`{member}` {message}"),
    });
    out.text("message", of_member.as_deref().unwrap_or(message));
    out.text("action", refusal.action(entry.action));
    if refusal.is_not_committed {
        out.flag("committed", false);
    }
    refusal.member.into_iter().for_each(|member| out.text("member", member));
    if let Some(Detail::Home(region)) = detail {
        out.text("home", region.name());
    }
    if let Some(Detail::Limit(limit)) = detail {
        out.text("limit", limit);
    }
    let Some(Detail::Replaced { cluster, forks }) = detail else { return };
    out.id("cluster", &cluster.0.to_be_bytes());
    if let Some(forks) = forks {
        out.objects("forks", forks, |out, (shard, op)| {
            out.number("shard", shard.0.into());
            out.big("op", *op);
        });
    }
}

fn push<F: Fields + ?Sized>(out: &mut F, push: Push<'_>) -> Written<F> {
    match push {
        Push::Event(shard, message) | Push::EventAfter(shard, message, _) => event(out, shard, message)?,
        Push::Mention(shard, message, _) => {
            event(out, shard, message)?;
            out.flag("mentioned", true);
        }
        Push::ThreadRead(it) => attention::marker(out, it.thread, it.seq, it.unread),
        Push::Summary(it, totals) => summary(out, it, totals),
        Push::Live { seq, at } => {
            out.big("seq", seq);
            at.into_iter().for_each(|at| op(out, at));
        }
        Push::Resync { error, first } => {
            out.number("code", error.code().into());
            out.text("name", error.entry().name);
            out.big("first", first);
        }
        Push::Presence { user, present } => {
            out.text("user", user);
            out.flag("present", present);
        }
        Push::PresenceCount { users, counts_only } => {
            out.number("users", users.into());
            out.flag("counts_only", counts_only);
        }
        Push::Signal { user, body } => {
            out.text("user", user);
            out.json("body", |out| out.extend_from_slice(body.trim_ascii()))?;
        }
        Push::RoomChanged { state: Some(state), badge, now } if !badge.is_hidden => {
            membership(out, state, badge, now);
        }
        Push::RoomChanged { badge, .. } => {
            out.flag("removed", true);
            people::badge(out, Badge { is_hidden: badge.is_hidden, ..Badge::default() });
        }
        Push::Marker { user, seq } => {
            out.text("user", user);
            out.big("seq", seq);
        }
        Push::BlocksChanged => {}
        Push::GoingAway => {
            out.number("code", CloseCode::GOING_AWAY.0.into());
            out.number("delay_ms", 100);
            out.number("jitter_ms", 1_000);
        }
    }
    Ok(())
}

fn reply<F: Fields + ?Sized>(out: &mut F, reply: &Reply<'_>) -> Written<F> {
    match *reply {
        Reply::Empty | Reply::Unsubscribed { .. } => {}
        Reply::Session(ref info) => session(out, info),
        Reply::Identity { user, expires, rights } => identity(out, user, expires, rights),
        Reply::Status { view, primary, replicas, commit, cluster, features, ref regions } => {
            out.big("view", view);
            out.number("primary", primary.0.into());
            out.number("replicas", replicas);
            out.big("commit", commit);
            out.id("cluster", &cluster.0.to_be_bytes());
            feature_list(out, features);
            global::configured(out, regions.as_ref());
        }
        Reply::Subscribed { head, next, counted, at, .. } => subscribed(out, head, next, counted, at),
        Reply::Commit(shard, outcome) => commit(out, shard, outcome),
        Reply::RoomHead(shard, outcome) => room_head(out, shard, outcome),
        Reply::Created { room, epoch, head, at } => {
            out.text("room", room);
            out.big("epoch", epoch);
            out.big("head", head);
            op(out, at);
        }
        Reply::Deleted { room, epoch, at, duplicate } => {
            out.text("room", room);
            out.big("epoch", epoch);
            op(out, at);
            out.flag("duplicate", duplicate);
        }
        Reply::Marker { room, thread, seq, unread, index, at } => {
            out.text("room", room);
            attention::marker(out, thread, seq, unread);
            op(out, at);
            out.number("index", index.into());
        }
        Reply::Revoked { before_ms, at, duplicate } => {
            out.big("before", before_ms);
            op(out, at);
            out.flag("duplicate", duplicate);
        }
        Reply::History(ref page) => history(out, page)?,
        Reply::Presence { users, more, count } => {
            out.list("users", |out| users.iter().for_each(|user| out.text(ITEM, user)));
            out.flag("more", more);
            count.into_iter().for_each(|count| out.number("count", count));
        }
        Reply::Members { members, more, count, now, at } => {
            out.objects("members", members, |out, item| member(out, item, now));
            out.flag("more", more);
            out.number("count", count);
            op(out, at);
        }
        Reply::RoomInfo { info, copy, encryption, badge, head, now, at } => {
            room_info(out, (info, badge, copy, encryption), (head, at), now)?;
        }
        Reply::Inbox(page, at) => inbox(out, page, at)?,
        Reply::Changes(page) => changes(out, page)?,
        Reply::Receipt(ref it) => receipt(out, it),
        Reply::People(it, at) => people::reply(out, it, at)?,
        Reply::Relay(ref it) => global::reply(out, it),
        Reply::Attachment(it) => attachment(out, it),
        Reply::Reactions { reactions, after, at } => reaction_page(out, reactions, after, at),
    }
    Ok(())
}

#[cold]
fn identity<F: Fields + ?Sized>(out: &mut F, user: &str, expires: Option<u64>, rights: Rights<'_>) {
    out.text("user", user);
    expires.into_iter().for_each(|time| out.big("expires_at", time));
    out.number("tenant", rights.tenant.0.into());
    out.flag("server", rights.is_admin);
    out.list("readable", |out| rights.readable.split_terminator(' ').for_each(|it| out.text(ITEM, it)));
}

#[cold]
fn attachment<F: Fields + ?Sized>(out: &mut F, reply: &AttachmentReply<'_>) {
    out.text("url", reply.url);
    out.big("expires_at", (reply.validity.from_s + reply.validity.seconds) * 1_000);
    op(out, reply.at);
    let Some((id, headers, index)) = reply.upload else { return };
    out.number("index", index.into());
    out.id("attachment", id.as_bytes());
    out.objects("headers", headers, |out, (name, value)| {
        out.text("name", name);
        out.text("value", value);
    });
}

#[cold]
fn reaction_page<F: Fields + ?Sized>(
    out: &mut F,
    reactions: &[(&str, &str)],
    after: Option<&str>,
    at: ShardOp,
) {
    out.objects("reactions", reactions, |out, (user, emoji)| {
        out.text("user", user);
        out.text("emoji", emoji);
    });
    out.flag("more", after.is_some());
    after.into_iter().for_each(|after| out.text("after", after));
    op(out, at);
}

fn op<F: Fields + ?Sized>(out: &mut F, ShardOp(shard, op): ShardOp) {
    out.big("op", op);
    out.number("shard", shard.0.into());
}

/// A list of strings, unless it is empty.
pub(super) fn texts<F: Fields + ?Sized>(out: &mut F, name: &str, items: &[&str]) {
    if !items.is_empty() {
        out.list(name, |out| items.iter().for_each(|item| out.text(ITEM, item)));
    }
}

/// The features of release 4 are first in the table, but are listed last, so that the others keep their places.
fn feature_list<F: Fields + ?Sized>(out: &mut F, names: &[&str]) {
    let start = names.iter().position(|name| *name == Feature::Conditions.name()).unwrap_or(0);
    texts(out, "features", &[&names[start..], &names[..start]].concat());
}

fn session<F: Fields + ?Sized>(out: &mut F, info: &SessionInfo<'_>) {
    out.big("session", info.connection.0);
    out.text("user", info.user);
    out.id("cluster", &info.cluster.0.to_be_bytes());
    if info.recoveries > 0 {
        out.number("recoveries", info.recoveries);
    }
    out.number("ping_ms", u64::try_from(info.limits.ping.as_millis()).unwrap_or(u64::MAX));
    out.big("server_time", info.time_ms);
    info.expires.into_iter().for_each(|time| out.big("expires_at", time));
    out.object("limits", |out| {
        out.number("frame", info.limits.frame.into());
        out.number("body", info.limits.body.into());
        out.number("inflight", info.limits.inflight.into());
        out.number("questions", info.limits.questions.into());
        out.number("rooms", info.limits.subscriptions.into());
    });
    feature_list(out, info.features);
    global::configured(out, info.regions.as_ref());
}

fn subscribed<F: Fields + ?Sized>(
    out: &mut F,
    head: &AnswerHead,
    next: u64,
    counted: Option<u64>,
    at: ShardOp,
) {
    out.big("epoch", head.epoch);
    op(out, at);
    out.big("head", head.head);
    out.big("first", head.first);
    out.big("next", next);
    counted.into_iter().for_each(|counted| out.big("counted", counted));
}

#[cold]
fn summary<F: Fields + ?Sized>(out: &mut F, summary: &Summary, all: &[Totals]) {
    out.big("seq", summary.seq);
    out.big("counted", summary.counted);
    op(out, summary.at);
    out.objects("messages", summary.messages(all), |out, totals| {
        out.big("seq", totals.message);
        out.big("as_of", totals.as_of);
        out.objects("reactions", &totals.reactions, |out, reaction| {
            out.text("emoji", &reaction.emoji);
            out.number("count", reaction.count.into());
        });
    });

    if summary.members_changed {
        out.flag("members_changed", true);
    }
    if summary.stale > 0 {
        out.big("stale", summary.stale);
    }
}

fn room_head<F: Fields + ?Sized>(out: &mut F, shard: ShardId, outcome: &Outcome) {
    out.big("epoch", outcome.epoch);
    op(out, ShardOp(shard, outcome.op));
    out.big("head", outcome.seq);
    out.bytes("chain", &outcome.chain.0);
}

fn commit<F: Fields + ?Sized>(out: &mut F, shard: ShardId, outcome: &Outcome) {
    out.big("seq", outcome.seq);
    op(out, ShardOp(shard, outcome.op));
    out.number("index", outcome.index.into());
    out.big("time", outcome.time);
    out.big("epoch", outcome.epoch);
    out.bytes("chain", &outcome.chain.0);
    out.flag("duplicate", outcome.duplicate);
}

pub(super) fn event<F: Fields + ?Sized>(out: &mut F, shard: ShardId, message: &Entry<'_>) -> Written<F> {
    out.big("seq", message.seq);
    out.big("epoch", message.epoch);
    op(out, ShardOp(shard, message.op));
    out.number("index", message.index.into());
    out.big("time", message.time);
    out.text("author", message.author);
    out.id("key", &message.key.0);
    out.number("kind", message.kind.into());
    if message.parent > 0 {
        out.big("parent", message.parent);
        if message.thread.seq > 0 {
            out.big("thread_seq", message.thread.seq);
        }
    }
    if message.thread.replies > 0 {
        out.big("replies", message.thread.replies);
    }
    if message.thread.last_reply > 0 {
        out.big("last_reply", message.thread.last_reply);
    }
    if let Some((origin, region)) = message.origin {
        global::origin(out, origin, region);
    }
    out.bytes("chain", &message.chain.0);
    if let Some(digest) = &message.erased {
        out.flag("erased", true);
        out.bytes("content", &digest.0);
        out.text("content_type", message.content_type);
        return Ok(());
    }
    out.bytes("salt", &message.salt);
    out.text("content_type", message.content_type);
    out.json("body", |out| body(out, message))
}

/// Writes a JSON body verbatim, other text as a string, and binary data in hexadecimal.
pub(super) fn body(out: &mut Vec<u8>, message: &MessageEvent<'_>) {
    match core::str::from_utf8(message.body) {
        Ok(json) if message.content_type == JSON => text::text(out, json),
        Ok(plain) => text::string(out, plain),
        Err(_) => {
            out.push(b'"');
            text::hex(out, message.body);
            out.push(b'"');
        }
    }
}

/// A message with the body of its latest edit, and with its reactions.
fn current<F: Fields + ?Sized>(
    out: &mut F,
    shard: ShardId,
    message: &Entry<'_>,
    annotation: Option<&Annotation<'_>>,
) -> Written<F> {
    let Some(Annotation { edit, reactions, .. }) = annotation else { return event(out, shard, message) };
    let MessageEvent { content_type, body, .. } = edit.unwrap_or(**message);
    event(out, shard, &Entry { message: MessageEvent { content_type, body, ..**message }, ..*message })?;
    if let Some(edit) = edit {
        out.object("edited", |out| {
            out.big("seq", edit.seq);
            out.big("time", edit.time);
        });
    }
    if !reactions.is_empty() {
        out.objects("reactions", reactions, |out, &(emoji, count, is_own)| {
            out.text("emoji", emoji);
            out.number("count", count.into());
            out.flag("own", is_own);
        });
    }
    Ok(())
}

fn history<F: Fields + ?Sized>(out: &mut F, page: &HistoryPage<'_>) -> Written<F> {
    let HistoryPage { head, thread, messages, annotations, is_merged, omits_replies, marks, at } = *page;
    out.big("epoch", head.epoch);
    op(out, at);
    out.big("first", head.first);
    out.big("head", head.head);
    out.bytes("chain", &head.chain.0);
    if thread > 0 {
        out.object("thread", |out| {
            out.big("parent", thread);
            out.big("first", head.thread[0]);
            out.big("head", head.thread[1]);
        });
    }
    marks.read.into_iter().for_each(|read| out.big("read", read));
    out.flag("older", head.older);
    out.flag("newer", head.more);
    if let (Some(_), Some(first), Some(last)) = (annotations, messages.first(), messages.last()) {
        out.big("from", page.position(first));
        out.big("to", page.position(last));
        out.big("to_time", last.origin.filter(|_| is_merged).map_or(last.time, |(it, _)| it.id.stamp()));
    }
    out.list("messages", |out| {
        let shown = messages.iter().filter(|it| annotations.is_none() || it.kind == KIND_MESSAGE);
        shown.filter(|it| !omits_replies || it.parent == 0).try_for_each(|message| {
            let annotation = annotations.and_then(|all| all.iter().find(|one| one.seq == message.seq));
            out.object(ITEM, |out| {
                current(out, at.0, message, annotation).map(|()| attention::mark(out, marks.of(message.seq)))
            })
        })
    })
}

/// `muted` while a mute lasts, and `muted_until` in Unix milliseconds if it has an end.
fn mute<F: Fields + ?Sized>(out: &mut F, until: u64, now: u64) {
    if until > now {
        out.flag("muted", true);
        if until < u64::MAX {
            out.big("muted_until", until.div_ceil(1_000_000));
        }
    }
}

/// A user's own state in a room.
fn membership<F: Fields + ?Sized>(out: &mut F, state: &Membership, badge: Badge, now: u64) {
    out.big("head", state.head);
    out.text("role", state.role.name());
    mute(out, state.muted_until, now);
    if state.role.is_member() {
        out.big("read", state.read);
        out.number("unread", state.unread());
        people::badge(out, badge);
    }
}

fn member<F: Fields + ?Sized>(out: &mut F, item: &MemberItem<'_>, now: u64) {
    out.text("user", item.user);
    out.text("role", item.role.name());
    mute(out, item.muted_until, now);
    if item.role.is_member() {
        out.big("read", item.read);
    }
}

/// The settings that are given.
pub(super) fn settings<F: Fields + ?Sized>(out: &mut F, settings: &Settings<'_>) -> Written<F> {
    settings.title.into_iter().for_each(|title| out.text("title", title));
    if let Some(meta) = settings.meta {
        out.json("meta", |out| text::text(out, if meta.is_empty() { "null" } else { meta }))?;
    }
    settings.slow_s.into_iter().for_each(|seconds| out.number("slow_mode", seconds.into()));
    settings.retain_bytes.into_iter().for_each(|bytes| out.big("retain_bytes", bytes));
    settings.retain_until_read.into_iter().for_each(|is_on| out.flag("retain_until_read", is_on));
    if settings.is_immutable {
        out.flag("immutable", true);
    }
    Ok(())
}

fn room_info<F: Fields + ?Sized>(
    out: &mut F,
    (info, badge, copy, encryption): (RoomInfo<'_>, Badge, Option<&CopyInfo>, Option<Encryption>),
    (head, at): (&AnswerHead, ShardOp),
    now: u64,
) -> Written<F> {
    out.text("kind", info.kind.name());
    let (title, meta) = (info.settings.title.or(Some("")), info.settings.meta.or(Some("")));
    let retain_bytes = info.settings.retain_bytes.or(Some(0));
    settings(out, &Settings { title, meta, retain_bytes, is_immutable: false, ..info.settings })?;
    out.flag("immutable", info.settings.is_immutable);
    out.big("epoch", head.epoch);
    out.big("first", head.first);
    membership(out, &info.state, badge, now);
    op(out, at);
    people::deleted_users(out, head.thread[0]);
    copy.inspect(|copy| global::copy(out, copy, now));
    if let Some(it) = encryption {
        out.flag("encrypted", true);
        out.big("basis", it.basis.get());
        out.big("first_joined", it.first_joined.get());
        if let Some(limit) = head.thread[1].checked_sub(1) {
            out.big("retain_messages", limit);
        }
    }
    Ok(())
}

fn inbox<F: Fields + ?Sized>(out: &mut F, page: &InboxPage<'_>, at: ShardOp) -> Written<F> {
    out.list("rooms", |out| {
        page.rooms.iter().try_for_each(|room| out.object(ITEM, |out| inbox_room(out, room, page.now)))
    })?;
    out.number("unread", page.unread);
    people::badge(out, Badge { mentions: page.mentions, ..Badge::default() });
    out.flag("more", page.more);
    page.oldest.filter(|_| page.more).into_iter().for_each(|time| out.big("before", time));
    if page.is_partial {
        out.flag("partial", true);
    }
    op(out, at);
    if !page.ops.is_empty() {
        out.objects("ops", &page.ops, |out, at| op(out, *at));
    }
    Ok(())
}

pub(super) fn inbox_room<F: Fields + ?Sized>(out: &mut F, room: &InboxRoom<'_>, now: u64) -> Written<F> {
    out.text("room", room.item.room);
    out.text("kind", room.item.kind.name());
    out.text("title", room.item.title);
    out.big("time", room.item.time);
    membership(out, &room.item.state, room.badge, now);
    match &room.last {
        Some((message, notes)) => out.object("last", |out| current(out, room.shard, message, Some(notes)))?,
        None => out.null("last"),
    }
    texts(out, "users", &room.users);
    people::deleted_users(out, room.details.deleted_users.into());
    if !room.details.meta.is_empty() {
        out.json("meta", |out| text::text(out, room.details.meta))?;
    }
    if room.details.is_encrypted {
        out.flag("encrypted", true);
    }
    Ok(())
}

fn changes<F: Fields + ?Sized>(out: &mut F, page: &ChangePage<'_>) -> Written<F> {
    out.list("items", |out| {
        page.items.iter().try_for_each(|(shard, item)| out.object(ITEM, |out| change(out, *shard, item)))
    })?;
    out.text("cursor", &page.cursor);
    out.flag("more", page.more);
    if page.is_partial {
        out.flag("partial", true);
    }
    Ok(())
}

fn change<F: Fields + ?Sized>(out: &mut F, shard: ShardId, item: &ChangeItem<'_>) -> Written<F> {
    let (room, epoch) = item.room();
    out.text("room", room);
    out.big("epoch", epoch);
    match item {
        ChangeItem::Entry(entry) => out.object("event", |out| event(out, shard, entry))?,
        ChangeItem::Head { head, .. } => out.big("head", *head),
        ChangeItem::Removal { kind: Removal::Deleted, .. } => out.flag("deleted", true),
        ChangeItem::Removal { kind, first, .. } => {
            out.object(if *kind == Removal::Gap { "gap" } else { "trimmed" }, |out| out.big("first", *first));
        }
    }
    Ok(())
}

fn receipt<F: Fields + ?Sized>(out: &mut F, receipt: &Receipt<'_>) {
    out.id("cluster", &receipt.cluster.0.to_be_bytes());
    out.number("shard", receipt.shard.0.into());
    out.number("tenant", receipt.tenant.0.into());
    out.text("room", receipt.room);
    out.big("epoch", receipt.epoch);
    out.big("seq", receipt.signatures[0].seq);
    out.bytes("chain", &receipt.signatures[0].chain.0);
    out.objects("signatures", receipt.signatures, |out, it| {
        out.number("replica", it.replica.0.into());
        out.bytes("key", &it.key);
        out.bytes("signature", &it.signature);
    });
}

//! The rules for each method's members, in a function with the method's name.
//!
//! Invariant: the order of the checks is part of the protocol, because it decides which mistake is reported.

mod attachments;
mod encryption;
mod global;
mod people;
mod reactions;

use alloc::borrow::Cow;
use alloc::collections::BTreeMap;
use core::time::Duration;

use self::attachments::attachments;
pub(super) use self::attachments::{attachment_remove, download, forward, upload, upload_cancel};
pub(super) use self::encryption::{device_remove, device_set, devices, handshake, key_package_claim};
pub(super) use self::global::{confirm, export, import};
use self::people::mentions;
pub(super) use self::people::{
    block, blocks, inbox_set, report, unblock, user_delete, user_deletion, user_export, user_set, users,
};
pub(super) use self::reactions::reactions;
use super::arguments::Arguments;
use super::body::check_portable;
use super::command::{
    After, ChangeRange, Consistency, GlobalRequest, HistoryRange, InboxRange, Login, MemberChange, NamePage,
    NewMessage, NewRoom, NewSettings, Origin, PAGE_MAX, PresenceMode, Reaction, Request, Since,
    SubscribeOptions,
};
use super::cursor::Cursor;
use super::refusal::Refusal;
use crate::chat::{check_new_user_name, check_path_segment, explain_user_name, is_room_name, is_user_name};
use crate::errors::ErrorCode;
use crate::types::ClusterId;
use crate::wire::attention::PageOptions;
use crate::wire::chat::{JSON, Key, USER_NAME_MAX};
use crate::wire::global::Order;
use crate::wire::page::Span;
use crate::wire::rooms::{DIRECT, EMOJI_MAX, META_MAX, Role, RoomKind, Settings, TITLE_MAX};

/// Maximum users in `room_create`, and in a direct room.
const MEMBERS_MAX: usize = 200;
const DIRECT_MAX: usize = 16;
/// Default and maximum items in a page of `members` and of `rooms`.
const MEMBERS_PAGE: (u32, u32) = (100, 1_000);
const ROOMS_PAGE: (u32, u32) = (20, 100);
const CHANGES_PAGE: (u32, u32) = (500, 1_000);
/// Proxies commonly end a request after 30 s.
const WAIT_MS_MAX: u32 = 25_000;

/// Default messages in a page of `history`.
const HISTORY_PAGE: u32 = 50;

type Valid<'a> = Result<Request<'a>, Refusal>;

pub(super) fn connect<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    let token = members.required_text("token")?;
    Ok(Request::Connect(Login { token, floors: members.floors()?, cluster: cluster(members)? }))
}

pub(super) fn refresh<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    Ok(Request::Refresh { token: members.required_text("token")? })
}

pub(super) fn ping<'a>(_: &dyn Arguments<'a>) -> Valid<'a> {
    Ok(Request::Ping)
}

pub(super) fn whoami<'a>(_: &dyn Arguments<'a>) -> Valid<'a> {
    Ok(Request::Whoami)
}

pub(super) fn status<'a>(_: &dyn Arguments<'a>) -> Valid<'a> {
    Ok(Request::Status)
}

pub(super) fn revoke<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    let user = match (members.text("user")?, members.flag("all")?) {
        (Some(user), None | Some(false)) => Some(known_user(user)?),
        (None, Some(true)) => None,
        _ => return Err(Refusal::malformed("give either `user`, or `all` as true for the whole tenant")),
    };
    Ok(Request::Revoke { user, key: key(members)? })
}

pub(super) fn subscribe<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    let since = match (members.position("since", position)?, members.count("last", PAGE_MAX)?) {
        (Some(since), None) => since?,
        (None, Some(last)) => Since::Last(last),
        (None, None) => Since::Now,
        (Some(_), Some(_)) => return Err(Refusal::of_member("last", "cannot be combined with `since`")),
    };
    let presence = match members.text("presence")?.as_deref() {
        None | Some("users") => PresenceMode::Users,
        Some("counts") => PresenceMode::Counts,
        Some("none") => PresenceMode::None,
        Some(_) => return Err(Refusal::of_member("presence", "must be users, counts or none")),
    };
    let thread = match (members.number("thread")?, &since) {
        (Some(0), _) => return Err(ErrorCode::ParentUnknown.into()),
        (Some(_), Since::Last(_)) => {
            return Err(Refusal::of_member("last", "cannot be combined with `thread`"));
        }
        (thread, _) => thread.unwrap_or(0),
    };
    let wants_markers = members.flag("markers")? == Some(true);

    let wants_summaries = match members.text("reactions")?.as_deref() {
        None | Some("entries") => false,
        Some("counts") => true,
        Some(_) => return Err(Refusal::of_member("reactions", "must be entries or counts")),
    };
    let counted = members.number("counted")?;
    if counted.is_some() && !(wants_summaries && matches!(since, Since::Position { .. })) {
        return Err(Refusal::of_member("counted", "needs `since`, and `reactions` set to counts"));
    }

    let is_background = members.flag("background")? == Some(true);
    let options =
        SubscribeOptions { thread, is_background, presence, wants_markers, wants_summaries, counted };
    Ok(Request::Subscribe { since, options })
}

fn position(since: &dyn Arguments<'_>) -> Result<Since, Refusal> {
    let origin = Origin { cluster: cluster(since)?, chain: since.chain("chain")? };
    let origin = (origin != Origin::default()).then(|| origin.into());
    Ok(Since::Position { epoch: since.number("epoch")?, seq: since.required_number("seq")?, origin })
}

pub(super) fn unsubscribe<'a>(_: &dyn Arguments<'a>) -> Valid<'a> {
    Ok(Request::Unsubscribe)
}

pub(super) fn attention<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    Ok(Request::Attention { is_background: members.flag("background")? == Some(true) })
}

pub(super) fn signal<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    Ok(Request::Signal { body: body(members)? })
}

pub(super) fn presence<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    let (after, limit) = (members.text("after")?, members.count("limit", u32::MAX)?);
    let is_paged = after.is_some() || limit.is_some();
    let page = NamePage { after: page_start(after)?, limit: limit.unwrap_or(u32::MAX) };
    Ok(Request::Presence { page: is_paged.then_some(page), read: consistency(members)? })
}

pub(super) fn history<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    let (from, before, around) =
        (members.number("from")?, members.number("before")?, members.number("around")?);
    let (since, until) = (members.number("since_time")?, members.number("until_time")?);
    // Released clients may send any other `order`, which has always been ignored.
    let is_merged = members.text("order").is_ok_and(|order| order.as_deref() == Some("merged"));
    let after = members.number("after")?.filter(|after| is_merged || *after > 0);
    let order = match (is_merged, after) {
        (false, Some(_)) => {
            return Err(Refusal::of_member(
                "after",
                "does not apply to this method, unless `order` is merged",
            ));
        }
        (false, None) => Order::Arrival,
        (true, None) => Order::Merged,
        (true, Some(_)) => Order::MergedAfter,
    };
    let is_around_unread = members.flag("around_unread")? == Some(true);
    let ways = [from, before, around, since.or(until), after];
    if ways.iter().flatten().count() + usize::from(is_around_unread) > 1 {
        return Err(ErrorCode::PositionConflict.into());
    }
    let span = match (from.or(after.map(|it| it.saturating_add(1))), before, around, since, until) {
        (Some(at), ..) => span_from(at),
        (_, Some(at), ..) => Span::Before(at),
        (_, _, Some(at), ..) => Span::Around(at),
        (_, _, _, Some(since), until) => {
            if until.is_some_and(|until| until <= since) {
                return Err(ErrorCode::RangeEmpty.into());
            }
            Span::Since { since, until }
        }
        (_, _, _, None, Some(until)) => Span::Until(until),
        (None, None, None, None, None) => Span::Newest,
    };
    let thread = thread_of(members.number("thread")?)?;
    let limit = members.count("limit", PAGE_MAX)?.unwrap_or(HISTORY_PAGE);

    let omits_replies = members.flag("replies")? == Some(false);
    if omits_replies && thread > 0 {
        return Err(Refusal::of_member("replies", "cannot be false with `thread`"));
    }

    let options = PageOptions { omits_replies, is_around_unread };
    let is_current = members.flag("current")? == Some(true) || omits_replies;
    Ok(Request::History(
        HistoryRange { thread, span, limit, is_current, order, options },
        consistency_with_fail_fast(members)?,
    ))
}

/// A thread's parent is a message's sequence, and so cannot be zero.
pub(crate) fn thread_of(parent: Option<u64>) -> Result<u64, ErrorCode> {
    if parent == Some(0) { Err(ErrorCode::ParentUnknown) } else { Ok(parent.unwrap_or(0)) }
}

/// For compatibility, `from` 0 means the newest page.
pub(crate) fn span_from(at: u64) -> Span {
    if at == 0 { Span::Newest } else { Span::From(at) }
}

pub(super) fn receipt<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    let seq = members.number("seq")?.map(message_seq).transpose()?;
    Ok(Request::Receipt { seq, read: consistency(members)? })
}

pub(super) fn publish<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    let (body, key) = (members.json("body").ok_or(ErrorCode::BodyMissing)?, key(members)?);
    check_portable(body)?;
    let (parent, expect_seq) = (members.number("parent")?.unwrap_or(0), members.number("expect_seq")?);
    let mentions_room = members.flag("mention_room")? == Some(true);
    let message =
        NewMessage { key, parent, expect_seq, body: body.as_bytes(), content_type: JSON, mentions_room };
    Ok(Request::Publish(message, mentions(members)?.filter(|names| !names.is_empty()), attachments(members)?))
}

pub(super) fn edit<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    let body = body(members)?;
    Ok(Request::Edit {
        key: key(members)?,
        seq: message_seq(members.required_number("seq")?)?,
        body,
        mentions: mentions(members)?,
    })
}

pub(super) fn erase<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    Ok(Request::Erase { key: key(members)?, seq: members.required_number("seq")? })
}

pub(super) fn react<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    let (emoji, is_on) = (members.required_text("emoji")?, members.flag("remove")? != Some(true));
    if !(1..=EMOJI_MAX).contains(&emoji.len()) || emoji.chars().any(char::is_control) {
        return Err(Refusal::of_member("emoji", "must be 1 to 48 bytes without control characters"));
    }
    let (key, seq) = (key(members)?, message_seq(members.required_number("seq")?)?);
    Ok(Request::React(Reaction { seq, emoji: emoji.into(), is_on }, key))
}

pub(super) fn room_open<'a>(_: &dyn Arguments<'a>) -> Valid<'a> {
    Ok(Request::RoomOpen)
}

pub(super) fn room_create<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    let kind = match members.text("kind")?.as_deref() {
        Some("open") => RoomKind::Open,
        None | Some("private") => RoomKind::Private,
        Some(_) => return Err(Refusal::of_member("kind", "must be open or private")),
    };
    let wrong =
        Refusal::of_member("members", "must list at most 200 names, or objects with `user` and `role`");
    let items = members.members("members").filter(|items| items.len() <= MEMBERS_MAX).ok_or(wrong)?;
    let mut room = NewRoom {
        kind,
        settings: settings(members, true)?,
        members: BTreeMap::new(),
        regions: global::regions(members)?,
        skips_blockers: members.flag("skip_blocked")? == Some(true),
        is_encrypted: members.flag("encrypted")? == Some(true),
    };
    if room.is_encrypted && (kind == RoomKind::Open || !room.regions.is_empty()) {
        return Err(Refusal::of_member("encrypted", "needs a private room without `regions`"));
    }
    for (index, item) in (0..).zip(items) {
        let (user, name) = item.ok_or(wrong)?;
        let user =
            known_user(user).and_then(addressable).map_err(|refusal| refusal.in_item("members", index))?;
        room.members.insert(user, name.map_or(Ok(Role::Member), |name| role("members", &name))?);
    }
    Ok(Request::RoomCreate(room.into(), key(members)?))
}

pub(super) fn room_update<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    let settings = settings(members, false)?;
    if let Some(change) = global::region_change(members)? {
        if settings != NewSettings::default() || members.text("kind")?.is_some() {
            return Err(Refusal::malformed(
                "`regions`, `detach` and `home` cannot be combined with other settings",
            ));
        }
        return Ok(Request::Global(GlobalRequest::Update(change.into(), key(members)?)));
    }
    if settings == NewSettings::default() {
        return Err(Refusal::malformed("give a setting to change"));
    }
    let kinds = [RoomKind::Open, RoomKind::Private, RoomKind::Direct];
    let named = |name: Cow<'_, str>| kinds.into_iter().find(|kind| kind.name() == name);
    let kind = members.text("kind")?.map(|name| named(name).ok_or(Refusal::kind_is_fixed())).transpose()?;
    Ok(Request::RoomUpdate { settings, kind, key: key(members)? })
}

fn settings<'a>(members: &dyn Arguments<'a>, is_new: bool) -> Result<NewSettings<'a>, Refusal> {
    let title = members.text("title")?;
    if title.as_ref().is_some_and(|title| title.len() > TITLE_MAX) {
        return Err(Refusal::of_member("title", "must be at most 256 bytes of UTF-8"));
    }
    let meta = meta(members)?;
    let is_immutable = members.flag("immutable")?;
    if is_immutable == Some(false) && !is_new {
        return Err(Refusal::of_member("immutable", "cannot be turned off"));
    }
    let others = Settings {
        title: None,
        meta,
        slow_s: members.count("slow_mode", u32::MAX)?,
        retain_bytes: members.number("retain_bytes")?,
        retain_until_read: members.flag("retain_until_read")?,
        is_immutable: is_immutable == Some(true),
    };
    Ok(NewSettings { title, others })
}

/// It is empty for `null`.
fn meta<'a>(members: &dyn Arguments<'a>) -> Result<Option<&'a str>, Refusal> {
    let meta = members.json("meta");
    if meta.is_some_and(|meta| meta.len() > META_MAX) {
        return Err(Refusal::of_member("meta", "must be at most 1,024 bytes of JSON"));
    }
    let of_meta = |unfit| Refusal { error: ErrorCode::Malformed, member: Some("meta"), ..unfit };
    meta.map_or(Ok(()), check_portable).map_err(of_meta)?;
    Ok(meta.map(|meta| if meta == "null" { "" } else { meta }))
}

pub(super) fn room_delete<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    Ok(Request::RoomDelete(key(members)?))
}

pub(super) fn room_info<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    Ok(Request::RoomInfo(consistency_with_fail_fast(members)?))
}

pub(super) fn direct_open<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    let users = members.names("users").ok_or(Refusal::of_member("users", "is missing"))?.unwrap_or_default();
    if !(1..=DIRECT_MAX).contains(&users.len()) {
        return Err(Refusal::of_member("users", "must be a list of 1 to 16 user names"));
    }
    for (index, user) in (0..).zip(&users) {
        check_new_user_name(user)
            .map_err(|cause| Refusal::because(ErrorCode::UserNameInvalid, cause).in_item("users", index))?;
    }
    Ok(Request::DirectOpen { users, is_encrypted: members.flag("encrypted")? == Some(true) })
}

pub(super) fn member_set<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    let user = known_user(members.required_text("user")?)?;
    let role = members.text("role")?.map(|name| role("role", &name)).transpose()?;
    let wrong = Refusal::of_member("muted", "must be true, false or seconds");
    let mute_s = match members.flag("muted") {
        Ok(Some(is_muted)) => Some(if is_muted { u32::MAX } else { 0 }),
        _ => members.count("muted", u32::MAX).map_err(|_| wrong)?,
    };
    if role.is_none() && mute_s.is_none() && members.has_unknown() {
        let cause =
            "is missing, and the setting that was given instead is unknown; a ban is the role `banned`";
        return Err(Refusal::of_member("role", cause));
    }
    // A user who has such a name already can still be banned or muted.
    let only_restricts = role.map_or(mute_s.is_some(), |role| role == Role::Banned);
    let user = if only_restricts { user } else { addressable(user)? };
    Ok(Request::Member(MemberChange { user, role, mute_s }, key(members)?))
}

pub(super) fn member_remove<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    let user = known_user(members.required_text("user")?)?;
    Ok(Request::Member(MemberChange { user, role: Some(Role::None), mute_s: None }, key(members)?))
}

pub(super) fn members<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    Ok(Request::Members(name_page(members)?, consistency(members)?))
}

fn name_page<'a>(members: &dyn Arguments<'a>) -> Result<NamePage<'a>, Refusal> {
    let after = page_start(members.text("after")?)?;
    Ok(NamePage { after, limit: members.count("limit", MEMBERS_PAGE.1)?.unwrap_or(MEMBERS_PAGE.0) })
}

pub(super) fn rooms<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    let before = members.number("before")?.unwrap_or(u64::MAX);
    let limit = members.count("limit", ROOMS_PAGE.1)?.unwrap_or(ROOMS_PAGE.0);
    Ok(Request::Rooms(
        InboxRange { before, limit, is_hidden: members.flag("hidden")? == Some(true) },
        consistency_with_fail_fast(members)?,
    ))
}

pub(super) fn read<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    let seq = members.number("seq")?;
    Ok(match thread_of(members.number("thread")?)? {
        0 => Request::Read { seq },
        thread => Request::ReadThread { thread, seq },
    })
}

pub(super) fn changes<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    let wrong = |_| Refusal::of_member("after", "must be `start`, `now` or the whole `cursor` of a reply");
    let after = match members.text("after")?.as_deref() {
        None | Some("start") => After::Start,
        Some("now") => After::Now,
        Some(text) => After::Cursor(Cursor::decode(text).map_err(wrong)?),
    };
    let prefix = members.text("prefix")?.unwrap_or_default();
    let name = prefix.strip_prefix(DIRECT).unwrap_or(&prefix);
    if !name.is_empty() && !is_room_name(name) {
        return Err(Refusal::of_member("prefix", "must be the start of a room's name, without a wildcard"));
    }
    let limit = members.count("limit", CHANGES_PAGE.1)?.unwrap_or(CHANGES_PAGE.0).max(1);
    let wait = Duration::from_millis(members.count("wait_ms", WAIT_MS_MAX)?.unwrap_or(0).into());
    Ok(Request::Changes(
        ChangeRange { after, prefix, limit, wait, is_global: members.flag("global")? == Some(true) }.into(),
    ))
}

fn body<'a>(members: &dyn Arguments<'a>) -> Result<&'a str, Refusal> {
    let body = members.json("body").ok_or(ErrorCode::BodyMissing)?;
    check_portable(body).map(|()| body)
}

pub(crate) fn message_seq(seq: u64) -> Result<u64, Refusal> {
    if seq == 0 { Err(Refusal::of_member("seq", "must be at least 1")) } else { Ok(seq) }
}

fn page_start(after: Option<Cow<'_, str>>) -> Result<Cow<'_, str>, Refusal> {
    let after = Some(after.unwrap_or_default()).filter(|name| name.len() <= USER_NAME_MAX);
    after.ok_or(Refusal::of_member("after", "must be a user name"))
}

/// A name that may predate the rule for new ones.
fn known_user(user: Cow<'_, str>) -> Result<Cow<'_, str>, Refusal> {
    let invalid = |user| Refusal::because(ErrorCode::UserNameInvalid, explain_user_name(user));
    if is_user_name(&user) { Ok(user) } else { Err(invalid(&user)) }
}

fn addressable(user: Cow<'_, str>) -> Result<Cow<'_, str>, Refusal> {
    check_path_segment(&user)
        .map(|()| user)
        .map_err(|cause| Refusal::because(ErrorCode::UserNameInvalid, cause))
}

fn role(member: &'static str, name: &str) -> Result<Role, Refusal> {
    let role = Role::from_name(name).filter(|role| *role != Role::None);
    let cause = "must name one of the roles owner, moderator, member, reader and banned";
    role.ok_or(Refusal::of_member(member, cause))
}

fn consistency(members: &dyn Arguments<'_>) -> Result<Consistency, Refusal> {
    let linearizable = match members.text("consistency")?.as_deref() {
        None | Some("local") => false,
        Some("linearizable") => true,
        Some(_) => return Err(Refusal::of_member("consistency", "must be local or linearizable")),
    };
    Ok(Consistency { floors: members.floors()?, linearizable, fails_fast: false })
}

fn consistency_with_fail_fast(members: &dyn Arguments<'_>) -> Result<Consistency, Refusal> {
    Ok(Consistency { fails_fast: members.flag("fail_fast")? == Some(true), ..consistency(members)? })
}

pub(super) fn cluster(members: &dyn Arguments<'_>) -> Result<Option<ClusterId>, Refusal> {
    let id = members.text("cluster")?.map(|text| u128::from_str_radix(&text, 16).map(ClusterId));
    id.transpose().map_err(|_| Refusal::of_member("cluster", "must be hexadecimal"))
}

/// Parses a command's `key` or `idempotency_key`, if it has one.
fn key(members: &dyn Arguments<'_>) -> Result<Option<Key>, Refusal> {
    match (members.text("key")?, members.text("idempotency_key")?) {
        (Some(_), Some(_)) => Err(Refusal::of_member("idempotency_key", "cannot be combined with `key`")),
        (_, Some(text)) if text.is_empty() => Err(Refusal::of_member("idempotency_key", "must not be empty")),
        (_, Some(text)) => Ok(Some(Key::opaque(&text))),
        (key, None) => key.map(|text| parse_key(&text)).transpose(),
    }
}

/// Parses an idempotency key: 32 hexadecimal digits, with any hyphens, or a ULID's 26 characters.
pub(crate) fn parse_key(text: &str) -> Result<Key, Refusal> {
    const CROCKFORD: &[u8; 32] = b"0123456789ABCDEFGHJKMNPQRSTVWXYZ";
    let base32 = |byte: u8| CROCKFORD.iter().position(|digit| *digit == byte.to_ascii_uppercase());
    let hexadecimal = |key: u128, byte: u8| Some(key << 4 | u128::from(char::from(byte).to_digit(16)?));
    let digits = || text.bytes().filter(|byte| *byte != b'-');
    let key = if text.len() == 26 {
        text.bytes().try_fold(0_u128, |key, byte| Some(key.checked_mul(32)? | base32(byte)? as u128))
    } else if text.len() == 32 {
        text.bytes().try_fold(0, hexadecimal)
    } else if digits().count() == 32 {
        digits().try_fold(0, hexadecimal)
    } else {
        None
    };
    let key = key.map(|key| Key(key.to_be_bytes())).ok_or(ErrorCode::KeyInvalid)?;
    // The shard would take such a time for the mark of an `idempotency_key`.
    if key.is_opaque() { Err(ErrorCode::KeyFromFuture.into()) } else { Ok(key) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_hexadecimal_or_a_ulid() {
        let key = Ok(Key(0x0156_3e3a_b5d3_d676_4c61_efb9_9302_bd5b_u128.to_be_bytes()));
        for text in [
            "01563e3ab5d3d6764c61efb99302bd5b",
            "01563E3A-B5D3-D676-4C61-EFB99302BD5B",
            "01ARZ3NDEKTSV4RRFFQ69G5FAV",
            "01arz3ndektsv4rrffq69g5fav",
        ] {
            assert_eq!(parse_key(text), key, "{text}");
        }
        for text in ["", "81ARZ3NDEKTSV4RRFFQ69G5FAV", "01ARZ3NDEKTSV4RRFFQ69G5FAU", &"0".repeat(33)] {
            assert_eq!(parse_key(text), Err(ErrorCode::KeyInvalid.into()), "{text}");
        }
    }
}

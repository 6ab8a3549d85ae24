//! The JSON methods of release 2, and the right that each needs in a token.

use alloc::borrow::Cow;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use serde::Deserialize;

use crate::chat::{check_new_user_name, is_user_name};
use crate::edge::auth::Right;
use crate::edge::command::body::check_portable;
use crate::edge::command::envelope::{Members, Text};
use crate::edge::command::{Reading, parse_keys};
use crate::edge::refusal::Refusal;
use crate::edge::shards::Floors;
use crate::errors::ErrorCode;
use crate::wire::chat::{Key, USER_NAME_MAX};
use crate::wire::rooms::{EMOJI_MAX, META_MAX, Role, RoomKind, Settings, TITLE_MAX};

/// Maximum users in `room_create`, and in a direct room.
const MEMBERS_MAX: usize = 200;
const DIRECT_MAX: usize = 16;
/// Default and maximum items in a page of `members` and of `rooms`.
const MEMBERS_PAGE: (u32, u32) = (100, 1_000);
const ROOMS_PAGE: (u32, u32) = (20, 100);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::edge) enum Managed<'a> {
    Change {
        key: Option<Key>,
        change: NewChange<'a>,
    },
    Lookup(Lookup<'a>),
    Members {
        after: Cow<'a, str>,
        limit: u32,
        read: Reading,
    },
    Info(Reading),
    /// `seq` is zero for the head.
    Receipt {
        seq: u64,
        read: Reading,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::edge) enum NewChange<'a> {
    Create {
        kind: RoomKind,
        settings: NewSettings<'a>,
        members: BTreeMap<Cow<'a, str>, Role>,
    },
    Update(NewSettings<'a>),
    /// `method` is the name under which it is answered.
    Member {
        method: &'static str,
        user: Cow<'a, str>,
        role: Option<Role>,
        mute_s: Option<u32>,
    },
}

/// A command that reads the room before it is submitted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::edge) enum Lookup<'a> {
    Edit { key: Option<Key>, seq: u64, body: &'a str },
    React { key: Option<Key>, seq: u64, emoji: Cow<'a, str>, is_on: bool },
    Delete,
    Read { seq: Option<u64> },
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::edge) struct NewSettings<'a> {
    title: Option<Cow<'a, str>>,
    /// All but the title.
    others: Settings<'a>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::edge) enum TenantMethod<'a> {
    DirectOpen(Vec<Cow<'a, str>>),
    Rooms {
        before: u64,
        limit: u32,
        floors: Floors,
        linearizable: bool,
    },
    /// A user, or the whole tenant.
    Revoke(Option<Cow<'a, str>>),
}

impl NewSettings<'_> {
    pub(super) fn get(&self) -> Settings<'_> {
        Settings { title: self.title.as_deref(), ..self.others }
    }
}

impl Managed<'_> {
    /// The right that `user`'s token needs for this method. Joining and leaving take no more than reading.
    pub(in crate::edge) fn right(&self, user: &str) -> Right {
        match self {
            Self::Change { change: NewChange::Member { user: other, role, mute_s: None, .. }, .. }
                if other == user && matches!(role, Some(Role::None | Role::Member)) =>
            {
                Right::Read
            }
            Self::Change { .. } | Self::Lookup(Lookup::Delete) => Right::Manage,
            Self::Lookup(Lookup::Edit { .. } | Lookup::React { .. }) => Right::Write,
            Self::Lookup(Lookup::Read { .. })
            | Self::Members { .. }
            | Self::Info(_)
            | Self::Receipt { .. } => Right::Read,
        }
    }
}

/// Parses a method that names no room, or returns `None` for any other.
pub(in crate::edge) fn tenant_method<'a>(members: &Members<'a>) -> Result<Option<TenantMethod<'a>>, Refusal> {
    Ok(Some(match members.name {
        "direct_open" => {
            let users = members.given("users").ok_or(Refusal::of_member("users", "is missing"))?;
            let users: Vec<Text<'a>> = serde_json::from_str(users).unwrap_or_default();
            if !(1..=DIRECT_MAX).contains(&users.len()) {
                return Err(Refusal::of_member("users", "must be a list of 1 to 16 user names"));
            }
            TenantMethod::DirectOpen(
                users.into_iter().map(|Text(user)| new_user(user)).collect::<Result<_, _>>()?,
            )
        }
        "rooms" => TenantMethod::Rooms {
            before: members.number("before")?.unwrap_or(u64::MAX),
            limit: members.count("limit", ROOMS_PAGE.1)?.unwrap_or(ROOMS_PAGE.0),
            linearizable: Reading::parse(members)?.linearizable,
            floors: members.floors()?,
        },
        "revoke" => match (members.text("user")?, members.flag("all")?) {
            (Some(user), None | Some(false)) => TenantMethod::Revoke(Some(known_user(user)?)),
            (None, Some(true)) => TenantMethod::Revoke(None),
            _ => return Err(Refusal::malformed("give either `user`, or `all` as true for the whole tenant")),
        },
        _ => return Ok(None),
    }))
}

pub(in crate::edge) fn room_method<'a>(members: &Members<'a>) -> Result<Managed<'a>, Refusal> {
    let seq = || match members.required("seq", Members::number)? {
        0 => Err(Refusal::malformed("the first message has seq 1")),
        seq => Ok(seq),
    };
    let change = match members.name {
        "room_create" => create(members)?,
        "room_update" => match settings(members)? {
            unchanged if unchanged == NewSettings::default() => {
                return Err(Refusal::malformed("give a setting to change"));
            }
            settings => NewChange::Update(settings),
        },
        "member_set" => member_set(members)?,
        "member_remove" => {
            let user = known_user(members.required("user", Members::text)?)?;
            NewChange::Member { method: members.name, user, role: Some(Role::None), mute_s: None }
        }
        "edit" => {
            let body = members.json("body").ok_or(ErrorCode::BodyMissing)?;
            check_portable(body)?;
            return Ok(Managed::Lookup(Lookup::Edit { key: parse_keys(members)?, seq: seq()?, body }));
        }
        "react" => {
            let (emoji, is_on) =
                (members.required("emoji", Members::text)?, members.flag("remove")? != Some(true));
            if !(1..=EMOJI_MAX).contains(&emoji.len()) || emoji.chars().any(char::is_control) {
                return Err(Refusal::of_member("emoji", "must be 1 to 48 bytes without control characters"));
            }
            return Ok(Managed::Lookup(Lookup::React {
                key: parse_keys(members)?,
                seq: seq()?,
                emoji,
                is_on,
            }));
        }
        "room_delete" => return Ok(Managed::Lookup(Lookup::Delete)),
        "read" => return Ok(Managed::Lookup(Lookup::Read { seq: members.number("seq")? })),
        "room_info" => return Ok(Managed::Info(Reading::parse(members)?)),
        "receipt" => {
            let seq = if members.given("seq").is_some() { seq()? } else { 0 };
            return Ok(Managed::Receipt { seq, read: Reading::parse(members)? });
        }
        "members" => {
            let after = members.text("after")?.unwrap_or_default();
            if after.len() > USER_NAME_MAX {
                return Err(Refusal::of_member("after", "must be a user name"));
            }
            let limit = members.count("limit", MEMBERS_PAGE.1)?.unwrap_or(MEMBERS_PAGE.0);
            return Ok(Managed::Members { after, limit, read: Reading::parse(members)? });
        }
        _ => return Err(ErrorCode::UnknownMethod.into()),
    };
    Ok(Managed::Change { key: parse_keys(members)?, change })
}

fn new_user(user: Cow<'_, str>) -> Result<Cow<'_, str>, Refusal> {
    check_new_user_name(&user)
        .map(|()| user)
        .map_err(|cause| Refusal::because(ErrorCode::UserNameInvalid, cause))
}

/// A name that may predate the rule for new ones.
fn known_user(user: Cow<'_, str>) -> Result<Cow<'_, str>, Refusal> {
    if is_user_name(&user) { Ok(user) } else { Err(ErrorCode::UserNameInvalid.into()) }
}

fn role(member: &'static str, name: &str) -> Result<Role, Refusal> {
    let role = Role::from_name(name).filter(|role| *role != Role::None);
    role.ok_or(Refusal::of_member(
        member,
        "must name one of the roles owner, moderator, member, reader and banned",
    ))
}

fn member_set<'a>(members: &Members<'a>) -> Result<NewChange<'a>, Refusal> {
    let user = known_user(members.required("user", Members::text)?)?;
    let role = members.text("role")?.map(|name| role("role", &name)).transpose()?;
    let mute_s = match members.given("muted") {
        Some("true") => Some(u32::MAX),
        Some("false") => Some(0),
        _ => members
            .count("muted", u32::MAX)
            .map_err(|_| Refusal::of_member("muted", "must be true, false or seconds"))?,
    };
    let role = role.or(mute_s.is_none().then_some(Role::Member));
    Ok(NewChange::Member { method: members.name, user, role, mute_s })
}

fn create<'a>(members: &Members<'a>) -> Result<NewChange<'a>, Refusal> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct WithRole<'a> {
        #[serde(borrow)]
        user: Text<'a>,
        #[serde(borrow)]
        role: Option<Text<'a>>,
    }
    let kind = match members.text("kind")?.as_deref() {
        Some("open") => RoomKind::Open,
        None | Some("private") => RoomKind::Private,
        Some(_) => return Err(Refusal::of_member("kind", "must be open or private")),
    };
    let wrong =
        Refusal::of_member("members", "must list at most 200 names, or objects with `user` and `role`");
    let items: Vec<&serde_json::value::RawValue> =
        serde_json::from_str(members.given("members").unwrap_or("[]")).map_err(|_| wrong)?;
    if items.len() > MEMBERS_MAX {
        return Err(wrong);
    }
    let listed = items.into_iter().map(|item| {
        let by_name = serde_json::from_str(item.get()).map(|user| WithRole { user, role: None });
        let item =
            by_name.or_else(|_| serde_json::from_str::<WithRole<'a>>(item.get())).map_err(|_| wrong)?;
        Ok((known_user(item.user.0)?, item.role.map_or(Ok(Role::Member), |name| role("members", &name.0))?))
    });
    Ok(NewChange::Create {
        kind,
        settings: settings(members)?,
        members: listed.collect::<Result<_, Refusal>>()?,
    })
}

fn settings<'a>(members: &Members<'a>) -> Result<NewSettings<'a>, Refusal> {
    let (title, meta) = (members.text("title")?, members.json("meta"));
    if title.as_ref().is_some_and(|title| title.len() > TITLE_MAX) {
        return Err(Refusal::of_member("title", "must be at most 256 bytes of UTF-8"));
    }
    if meta.is_some_and(|meta| meta.len() > META_MAX || check_portable(meta).is_err()) {
        return Err(Refusal::of_member("meta", "must be at most 1,024 bytes of portable JSON"));
    }
    let is_immutable = members.flag("immutable")?;
    if is_immutable == Some(false) && members.name == "room_update" {
        return Err(Refusal::of_member("immutable", "cannot be turned off"));
    }
    let others = Settings {
        title: None,
        meta: meta.map(|meta| if meta == "null" { "" } else { meta }),
        slow_s: members.count("slow_mode", u32::MAX)?,
        retain_bytes: members.number("retain_bytes")?,
        retain_until_read: members.flag("retain_until_read")?,
        is_immutable: is_immutable == Some(true),
    };
    Ok(NewSettings { title, others })
}

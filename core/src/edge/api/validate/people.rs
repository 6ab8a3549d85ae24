//! The rules for mentions, and for the methods about users.

use alloc::borrow::Cow;
use alloc::boxed::Box;
use alloc::vec::Vec;

use data_encoding::BASE64URL_NOPAD;
use zerocopy::FromBytes as _;

use super::{Valid, consistency, key, known_user, message_seq, meta, name_page, page_start};
use crate::edge::api::{Arguments, Mentions, PeopleRequest, Refusal, Request};
use crate::wire::codec::Put as _;
use crate::wire::people::{DeletionMode, Hiding, Level, MENTIONS_MAX, PROFILE_MAX, Place, names};

const PROFILES_MAX: usize = 100;
const REASON_MAX: usize = 1024;

/// Checks and encodes a list of users.
fn encoded(member: &'static str, users: Vec<Cow<'_, str>>, is_set: bool) -> Result<Box<[u8]>, Refusal> {
    let mut list = Vec::new();
    for (index, user) in (0..).zip(users) {
        let user = known_user(user).map_err(|refusal| refusal.in_item(member, index))?;
        if !is_set || names(&list).all(|earlier| earlier != user) {
            list.put_short(user.as_bytes()).expect("a name is short");
        }
    }
    Ok(list.into())
}

pub(super) fn mentions(members: &dyn Arguments<'_>) -> Result<Mentions, Refusal> {
    let Some(users) = members.names("mentions") else { return Ok(None) };
    let wrong = Refusal::of_member("mentions", "must be a list of at most 50 user names");
    encoded("mentions", users.filter(|users| users.len() <= MENTIONS_MAX).ok_or(wrong)?, true).map(Some)
}

pub(super) fn user<'a>(members: &dyn Arguments<'a>) -> Result<Cow<'a, str>, Refusal> {
    known_user(members.required_text("user")?)
}

pub(crate) fn inbox_set<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    let is_silenced = members.flag("silenced")?;
    let level = match members.text("notify")?.as_deref() {
        None => None,
        Some(_) if is_silenced.is_some() => {
            return Err(Refusal::of_member("notify", "cannot be combined with `silenced`"));
        }
        Some("all") => Some(Level::All),
        Some("mentions") => Some(Level::Mentions),
        Some("none") => Some(Level::Nothing),
        Some(_) => return Err(Refusal::of_member("notify", "must be all, mentions or none")),
    };

    let hiding = match (members.flag("hidden")?, members.flag("until_message")?) {
        (Some(true), Some(true)) => Some(Hiding::UntilMessage),
        (_, Some(true)) => return Err(Refusal::of_member("until_message", "needs `hidden` as true")),
        (None, _) if is_silenced.is_none() && level.is_none() => {
            return Err(Refusal::malformed("give `hidden`, `silenced` or `notify`"));
        }
        (is_hidden, _) => is_hidden.map(|it| if it { Hiding::On } else { Hiding::Off }),
    };
    Ok(Request::People(match level {
        Some(level) => PeopleRequest::Notify { hiding, level },
        None => PeopleRequest::Inbox { hiding, is_silenced },
    }))
}

pub(crate) fn report<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    let (seq, reason) =
        (message_seq(members.required_number("seq")?)?, members.text("reason")?.unwrap_or_default());
    if reason.len() > REASON_MAX {
        return Err(Refusal::of_member("reason", "must be at most 1,024 bytes of UTF-8"));
    }
    Ok(Request::People(PeopleRequest::Report { key: key(members)?, seq, reason }))
}

/// Includes line separators, and the overrides of direction, which would also affect the text behind a name.
fn is_control(character: char) -> bool {
    character.is_control() || ('\u{2028}'..='\u{202e}').contains(&character)
}

pub(crate) fn user_set<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    let line = |member, most, cause| match members.text(member)? {
        Some(text) if text.len() > most || text.chars().any(is_control) => {
            Err(Refusal::of_member(member, cause))
        }
        text => Ok(text),
    };
    let texts = Box::new([
        line("name", PROFILE_MAX[0], "must be at most 128 bytes without control characters")?,
        line("avatar", PROFILE_MAX[1], "must be at most 512 bytes without control characters")?,
        meta(members)?.map(Cow::from),
    ]);
    if texts.iter().all(Option::is_none) {
        return Err(Refusal::malformed("give `name`, `avatar` or `meta`"));
    }
    Ok(Request::People(PeopleRequest::SetProfile {
        user: members.text("user")?.map(known_user).transpose()?,
        texts,
    }))
}

pub(super) fn user_list(members: &dyn Arguments<'_>) -> Result<Box<[u8]>, Refusal> {
    let users = members.names("users").flatten().filter(|users| (1..=PROFILES_MAX).contains(&users.len()));
    let users = users.ok_or(Refusal::of_member("users", "must be a list of 1 to 100 user names"))?;
    encoded("users", users, false)
}

pub(crate) fn users<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    Ok(Request::People(PeopleRequest::Profiles(user_list(members)?, consistency(members)?)))
}

pub(crate) fn block<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    Ok(Request::People(PeopleRequest::Block { user: user(members)?, is_on: true }))
}

pub(crate) fn unblock<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    Ok(Request::People(PeopleRequest::Block { user: user(members)?, is_on: false }))
}

pub(crate) fn blocks<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    Ok(Request::People(PeopleRequest::Blocks(name_page(members)?, consistency(members)?)))
}

pub(crate) fn user_export<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    let decode =
        |text: Cow<'_, str>| Place::read_from_bytes(&BASE64URL_NOPAD.decode(text.as_bytes()).ok()?).ok();
    let from = members.text("after")?.map_or(Some(Place::default()), decode).ok_or(Refusal::no_cursor())?;
    Ok(Request::People(PeopleRequest::Export { user: user(members)?, from }))
}

pub(crate) fn user_delete<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    let user = user(members)?;
    let mode = DeletionMode::erasing(members.flag("erase")? == Some(true))
        .keeping_settings(members.flag("keep_settings")? == Some(true))
        .appointing_owners(members.flag("appoint_owners")? == Some(true));
    Ok(Request::People(PeopleRequest::Delete { user, mode, key: key(members)? }))
}

pub(crate) fn user_deletion<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    let start = |field: &'static str| {
        page_start(members.text(field)?).map_err(|_| Refusal::of_member(field, "must be a room name"))
    };
    let after = start("after")?;
    let rooms_after = start("rooms_after")?;
    Ok(Request::People(PeopleRequest::Deletion { user: user(members)?, after, rooms_after }))
}

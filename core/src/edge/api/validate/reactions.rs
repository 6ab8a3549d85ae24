//! The rules for the fields of `reactions`.

use alloc::vec::Vec;

use super::{Valid, consistency, message_seq};
use crate::edge::api::opaque::from_text;
use crate::edge::api::{Arguments, PAGE_MAX, ReactionRange, Refusal, Request};
use crate::wire::chat::SHORT_NAME_MAX;
use crate::wire::rooms::{fingerprint, plain_emoji};

const PAGE_DEFAULT: u32 = 100;

pub(crate) fn reactions<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    let seq = message_seq(members.required_number("seq")?)?;
    let emoji =
        members.text("emoji")?.filter(|it| !it.is_empty()).map_or(0, |it| fingerprint(&plain_emoji(&it)));
    let limit = members.count("limit", PAGE_MAX)?.unwrap_or(PAGE_DEFAULT).max(1);

    let after = match members.text("after")?.as_deref() {
        None | Some("") => Vec::new(),
        Some(text) => from_text(&members.required_text("room")?, text)
            .filter(|name| name.len() <= SHORT_NAME_MAX)
            .ok_or(Refusal::of_member("after", "must be the `after` of a page of this room"))?,
    };
    Ok(Request::Reactions(ReactionRange { seq, emoji, after, limit }.into(), consistency(members)?))
}

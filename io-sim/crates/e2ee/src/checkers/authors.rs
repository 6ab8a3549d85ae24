//! The part of `encrypted-integrity` (I87) about authors: a text names the identity that has signed it, or is marked as
//! forwarded, and no text of an impostor is approved.

use tigerchat_e2ee_core::Text;

use super::integrity::NAME;
use super::{Verdict, require};

const FORGED: &str = "\"forged by ";

pub(crate) fn forged_body(identity: &str) -> String {
    format!("{FORGED}{identity}\"")
}

/// The identity of the impostor that has written this body.
pub(super) fn impostor_of(body: &str) -> Option<&str> {
    body.strip_prefix(FORGED)?.strip_suffix('"')
}

pub(super) fn check(text: &Text, body: &str) -> Verdict {
    let is_right = match &text.identity {
        None => text.forwarded_by.is_some() && !text.approved,
        Some(identity) => impostor_of(body).is_none_or(|it| it == identity && !text.approved),
    };
    require(NAME, is_right, || format!("{text:?} misstates the proof of its author"))
}

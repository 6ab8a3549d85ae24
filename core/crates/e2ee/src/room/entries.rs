//! The effect of each entry on a room's state.
//!
//! Invariant: no entry stops the cursor.

use serde_json::Value;

use super::{Room, Standing};
use crate::BODY_MAX;
use crate::api::{Text, Unreadable, Write};
use crate::context::Context;
use crate::crypto::{Crypto, Group as _, Rejection, Signed};
use crate::envelope::{EDIT, ERASURE, HANDSHAKE, MEMBER, MESSAGE, SETTINGS, binding, hex};
use crate::identity::Credential;
use crate::json::Members as _;

/// A body with the identity key that has signed it.
pub(super) struct Content {
    pub(super) body: String,
    pub(super) identity: Option<String>,
    pub(super) audiences: Vec<String>,
}

impl Content {
    fn of(signed: Signed<Vec<u8>>, audiences: Vec<String>) -> Option<Self> {
        let body = String::from_utf8(signed.content).ok().filter(|it| is_body(it))?;
        Some(Self { body, identity: Credential::parse(&signed.sender).map(|it| hex(it.identity)), audiences })
    }
}

/// The sequence of the message that an entry is or edits.
pub(super) fn message_of(entry: &Value) -> Option<u64> {
    match entry.number("kind") {
        MESSAGE => Some(entry.number("seq")),
        EDIT => Some(entry.number("parent")),
        _ => None,
    }
}

pub(super) fn is_body(text: &str) -> bool {
    text.len() <= BODY_MAX && serde_json::from_str::<Value>(text).is_ok()
}

pub(super) fn is_by_author<T>(signed: &Signed<T>, entry: &Value) -> bool {
    Credential::parse(&signed.sender).is_some_and(|it| it.user == entry.text("author"))
}

/// Whether an MLS message was made by the entry's author, for this very entry.
pub(super) fn is_bound<T>(signed: &Signed<T>, entry: &Value) -> bool {
    let expected = binding(
        entry.number("kind"),
        entry.number("parent"),
        entry["body"].number("basis"),
        entry.text("key"),
    );
    is_by_author(signed, entry) && signed.binding == expected
}

impl<C: Crypto> Room<C> {
    /// Does nothing unless it is the next entry.
    pub(super) fn process(&mut self, cx: &mut Context<C>, entry: &Value) {
        let seq = entry.number("seq");
        if seq != self.state.seq + 1 {
            return;
        }
        self.state.seq = seq;
        let is_doubted = seq <= self.state.doubted;
        if is_doubted {
            if self.replaces_hidden_text(entry) {
                self.retract_parents(cx, seq..=seq);
            }
            cx.out.writes.push(Write::Confirm {
                room: self.name.clone(),
                seq,
                time: entry.text("time").into(),
            });
        } else {
            self.state.time = entry.number("time");
        }

        // A message may have been acknowledged before a fork, and be read only after it.
        self.confirm_key_of(cx, entry);
        match entry.number("kind") {
            ERASURE => {
                let erased = entry["body"].number("erased");
                cx.out.writes.push(Write::Erase { room: self.name.clone(), seq: erased });
                self.resending.on_erasure(erased);
            }
            _ if is_doubted => {}
            MESSAGE | EDIT => self.on_text(cx, entry),
            MEMBER => self.pass_fence(cx, seq),
            SETTINGS => self.forget_retention(),
            HANDSHAKE => self.on_handshake(cx, entry),
            _ => {}
        }
    }

    fn on_text(&mut self, cx: &mut Context<C>, entry: &Value) {
        self.state.has_traffic = true;
        let own = self.take_sent(cx, entry);
        if entry["erased"] == true {
            // It may be from this device, before its store was restored. Its key would then be used again.
            if own.is_none() && entry["author"] == *cx.keys.user {
                self.state.allowance = 0;
            }
            return;
        }

        let mut text = self.empty_text(entry);
        match own.map_or_else(|| self.decrypt(cx, entry), Ok) {
            Ok(Content { body, identity, audiences }) => {
                let approved = identity.as_ref().is_some_and(|it| cx.is_approved(&text.author, it));
                text = Text { body: Some(body), identity, approved, audiences, ..text };
                self.keep_audiences(&text);
            }
            Err(Unreadable::BeforeJoin) => return self.miss_text(text.seq),
            Err(Unreadable::MissedKeys) => {
                self.miss_text(text.seq);
                text.unreadable = Some(Unreadable::MissedKeys);
            }
            Err(Unreadable::Invalid) => text.unreadable = Some(Unreadable::Invalid),
        }
        cx.out.writes.push(Write::Text { text });
    }

    /// What the entry of a message or an edit says about its text.
    pub(super) fn empty_text(&self, entry: &Value) -> Text {
        Text {
            room: self.name.clone(),
            seq: entry.number("seq"),
            message: message_of(entry).expect("the caller has checked its kind"),
            parent: entry.number("parent"),
            author: entry.text("author").into(),
            time: entry.text("time").into(),
            body: None,
            unreadable: None,
            identity: None,
            approved: false,
            forwarded_by: None,
            audiences: Vec::new(),
        }
    }

    fn decrypt(&mut self, cx: &mut Context<C>, entry: &Value) -> Result<Content, Unreadable> {
        let message = entry["body"].bytes("mls");
        if message.is_empty() || (self.is_current() && entry["body"].number("basis") != self.state.basis) {
            return Err(Unreadable::Invalid);
        }
        match (self.group(&mut cx.crypto).map(|it| it.decrypt(&message)), self.state.standing) {
            // A replayed Welcome for a last-resort package brings back keys that were used.
            (Some(Ok(_)), _) if entry["body"].number("basis") < self.state.group_since => {
                Err(Unreadable::Invalid)
            }
            (Some(Ok(signed)), _) if is_bound(&signed, entry) => {
                let mut audiences = self.audiences_of_received(&mut cx.crypto);
                audiences.extend(self.read_statement(&cx.crypto, &signed.sender, &entry["body"]));
                Content::of(signed, audiences).ok_or(Unreadable::Invalid)
            }
            (Some(Err(Rejection::NotForUs)), _) if entry["author"] == *cx.keys.user => {
                self.state.allowance = 0;
                Err(Unreadable::MissedKeys)
            }
            (Some(Ok(_)), _) | (Some(_), Standing::Current) | (_, Standing::NoGroup) => {
                Err(Unreadable::Invalid)
            }
            (_, standing) => {
                if standing == Standing::Current {
                    self.miss_commit(cx, None);
                }
                self.state.must_ask |= !self.has_asked(cx);
                Err(if standing == Standing::Outside {
                    Unreadable::BeforeJoin
                } else {
                    Unreadable::MissedKeys
                })
            }
        }
    }

    /// Nothing that was prepared for an earlier basis can be committed any more.
    pub(super) fn pass_fence(&mut self, cx: &mut Context<C>, seq: u64) {
        self.state.basis = seq;
        self.state.has_gap = false;
        self.parts.remove_all(&|_| true);
        self.drop_handshake(cx);
        self.drop_plan(cx);
    }
}

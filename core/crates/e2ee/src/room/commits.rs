//! The handshakes of a room's log.
//!
//! Invariant: after a commit, a device has the epoch that the commit states, or knows that it is stale. The only exception
//! is a commit that no device at all can accept, which all ignore.

use std::collections::BTreeSet;

use data_encoding::BASE64;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::entries::{is_bound, is_by_author};
use super::{Room, Standing};
use crate::api::Event;
use crate::context::Context;
use crate::crypto::{Crypto, Group as _, Leaf, Rejection};
use crate::envelope::{COMMIT, JOIN, PART, Payload, REVOKE, digest, group_prefix, hex};
use crate::identity::{Credential, DeviceId};
use crate::json::Members as _;
use crate::{DAY, SECOND};

/// The latest parts of one author that are kept.
const PARTS_MAX: usize = 256;
/// The requests of one author that are kept.
const JOINS_MAX: usize = 32;
/// Erased messages are skipped generations, of which some MLS libraries accept only 200.
const ALLOWANCE: u32 = 190;
const UPDATE_EVERY: u64 = 7 * DAY;

#[derive(Serialize, Deserialize)]
pub(super) struct Part {
    author: String,
    digest: String,
    data: String,
}

impl<C: Crypto> Room<C> {
    pub(super) fn on_handshake(&mut self, cx: &mut Context<C>, entry: &Value) {
        let (author, data) = (entry.text("author"), entry["body"].bytes("data"));
        if entry["body"]["fence"] != true {
            self.on_resending_entry(cx, entry, &data);
            if data.first() == Some(&PART) {
                self.parts.push(Part {
                    author: author.into(),
                    digest: hex(&digest(&data)),
                    data: BASE64.encode(&data),
                });
            }
            if self.parts.values().filter(|it| it.author == author).count() > PARTS_MAX {
                self.parts.take(&|it| it.author == author);
            }
            return;
        }
        let is_own = author == cx.keys.user && self.is_own_handshake(entry);
        let is_valid = match data.split_first() {
            Some((&COMMIT, _)) => self.on_commit(cx, entry, &data, is_own),
            Some((&JOIN, device)) if device.len() == size_of::<DeviceId>() => {
                self.on_join(cx, author, &hex(device))
            }
            Some((&REVOKE, revocation)) => self.on_revocation(cx, author, revocation),
            _ => false,
        };
        if !is_valid {
            cx.emit(Event::Ignored { room: self.name.clone(), author: author.into() });
        }
        let planned_at = self.planning.checked_at;
        self.pass_fence(cx, entry.number("seq"));
        if is_own {
            self.on_own_fence(planned_at.filter(|_| data.first() == Some(&COMMIT)));
        }
    }

    /// A clock that was ahead at the last commit must not postpone the next update.
    pub(super) fn limit_update_time(&mut self, now: u64) {
        if self.state.update_at > now + UPDATE_EVERY {
            self.state.update_at = now + UPDATE_EVERY;
        }
    }

    fn on_join(&mut self, cx: &mut Context<C>, author: &str, device: &str) -> bool {
        let is_own = (author, device) == (&cx.keys.user, &cx.keys.device);
        if is_own {
            if self.is_current() {
                self.state.standing = Standing::Stale;
            }
            self.state.must_ask = false;
            self.pace_requests(cx.now);
        } else if author == cx.keys.user {
            cx.check_at = cx.check_at.min(cx.now);
        }
        // Its store may have been restored, and lack the keys of older packages.
        self.planning.claimed.retain(|it, _| Credential::parse(it).is_none_or(|it| it.device() != device));
        let is_kept =
            is_own || self.state.joins.iter().filter(|it| it[device.len()..] == *author).count() < JOINS_MAX;
        self.state.joins.extend(is_kept.then(|| format!("{device}{author}")));
        is_kept
    }

    pub(super) fn has_asked(&self, cx: &Context<C>) -> bool {
        self.state.joins.contains(&format!("{}{}", cx.keys.device, cx.keys.user))
    }

    fn on_commit(&mut self, cx: &mut Context<C>, entry: &Value, data: &[u8], is_own: bool) -> bool {
        let author = entry.text("author");
        let part = |wanted: &[u8]| {
            let wanted = hex(wanted);
            BASE64
                .decode(
                    self.parts
                        .values()
                        .find(|it| it.author == author && it.digest == wanted)?
                        .data
                        .as_bytes(),
                )
                .ok()
        };
        let Some(payload) = Payload::assemble(data, entry["body"].number("basis"), &part) else {
            // It may have missed a part.
            if self.state.has_gap || matches!(self.state.standing, Standing::Outside | Standing::Stale) {
                self.miss_commit(cx, Some(author));
            }
            return !self.is_current();
        };
        if is_own {
            let state = &mut *self.state;
            (state.standing, state.allowance, state.update_at, state.has_traffic) =
                (Standing::Current, ALLOWANCE, cx.now + UPDATE_EVERY, false);
        } else if let Some(group) = self.join(cx, entry, &payload) {
            self.next_slot().set(Some(group));
            // If all new devices updated at once, a large room would be busy with nothing else.
            (self.state.standing, self.state.allowance, self.state.update_at) =
                (Standing::Current, 0, cx.within(DAY) + DAY / 24);
        } else {
            match self.follow(cx, entry, &payload) {
                Ok(group) => self.next_slot().set(Some(group)),
                Err(Rejection::Invalid) if payload.welcome.is_empty() && self.is_current() => return false,
                Err(_) => {
                    self.miss_commit(cx, Some(author));
                    return true;
                }
            }
        }
        let state = &mut *self.state;
        (state.slot, state.check, state.group_cluster) = (!state.slot, hex(&payload.check), payload.cluster);
        state.group_since = entry.number("seq");
        (state.joins, state.must_ask) = (BTreeSet::new(), state.standing != Standing::Current);
        self.planning.claimed.clear();
        self.next_slot().set(None);
        let credentials = Vec::from_iter(self.leaves(&mut cx.crypto).into_iter().map(|it| it.credential));
        self.watch_siblings(cx, &credentials);
        self.note_readers(cx, &credentials);
        true
    }

    fn join(&mut self, cx: &mut Context<C>, entry: &Value, payload: &Payload) -> Option<C::Group> {
        let name = cx
            .crypto
            .recipients(&payload.welcome)
            .iter()
            .map(|it| hex(it))
            .find(|it| cx.packages.contains_key(it))?;
        let signed = cx.crypto.join_group(&payload.welcome, &cx.packages[&name].private)?;
        let created = signed.binding.strip_prefix(group_prefix(&self.name, self.state.epoch).as_bytes())?;
        let is_placed = !payload.commit.is_empty() || created == entry["body"].text("basis").as_bytes();
        if !is_placed || !is_by_author(&signed, entry) || !is_sound(&cx.crypto, &signed.content, &[], payload)
        {
            return None;
        }
        if cx.packages[&name].is_last_resort {
            cx.mark_package(name, true);
            cx.check_at = cx.check_at.min(cx.now);
        } else {
            cx.packages.remove(&name);
        }
        cx.check_at = cx.check_at.min(cx.now + 10 * SECOND);
        Some(signed.content)
    }

    fn follow(
        &mut self,
        cx: &mut Context<C>,
        entry: &Value,
        payload: &Payload,
    ) -> Result<C::Group, Rejection> {
        let group =
            self.group(&mut cx.crypto).filter(|_| !payload.commit.is_empty()).ok_or(Rejection::NotForUs)?;
        let signed = group.follow(&payload.commit)?;
        let is_valid =
            is_bound(&signed, entry) && is_sound(&cx.crypto, &signed.content, &group.leaves(), payload);
        if is_valid { Ok(signed.content) } else { Err(Rejection::Invalid) }
    }

    /// Notes that others may have an epoch that this device lacks. They have then also forgotten its request.
    pub(super) fn miss_commit(&mut self, cx: &mut Context<C>, author: Option<&str>) {
        if self.is_current() {
            cx.emit(Event::Rejoining { room: self.name.clone(), author: author.map(Into::into) });
            self.state.standing = Standing::Stale;
            // The device may have been removed.
            (cx.is_listed, cx.check_at) = (false, 0);
        } else if self.state.standing == Standing::NoGroup {
            self.state.standing = Standing::Outside;
        }
        (self.state.joins, self.state.must_ask) = (BTreeSet::new(), true);
        self.planning.claimed.clear();
    }
}

/// Whether a group has the stated epoch, and only certified devices.
fn is_sound<C: Crypto>(crypto: &C, group: &C::Group, verified: &[Leaf], payload: &Payload) -> bool {
    let is_certified = |leaf: &Leaf| {
        verified.contains(leaf) || Credential::of_leaf(leaf).is_some_and(|it| it.is_valid(crypto))
    };
    payload.check == digest(&group.authenticator()) && group.leaves().iter().all(is_certified)
}

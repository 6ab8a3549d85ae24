//! The handshakes that announce a new or a revoked device.
//!
//! Invariant: a room is owed a revocation until its log has it, or until the user is no member.

use super::Room;
use crate::context::Context;
use crate::crypto::Crypto;
use crate::envelope::hex;
use crate::identity::{Credential, revoked_by};

/// A member could sign revocations of invented devices without end.
const UNKNOWN_REVOKED_MAX: u32 = 100;

impl<C: Crypto> Room<C> {
    pub(crate) fn announce(&mut self, is_new: bool, revocations: &[Vec<u8>]) {
        if (self.state.is_out && !self.state.is_denied) || (!is_new && revocations.is_empty()) {
            return;
        }

        self.state.must_ask |= is_new && !self.is_current() && self.writing.requests == 0;
        for revocation in revocations {
            if !self.state.revocations.contains(revocation) {
                self.state.revocations.push(revocation.clone());
            }
        }
        self.writing.idle_until = 0;
    }

    /// It is also true if the room has refused the handshake.
    pub(crate) fn has_announced(&self) -> bool {
        self.state.is_out || self.writing.idle_until > 0 || (!self.state.must_ask && !self.owes_revocations())
    }

    pub(crate) fn owes_revocations(&self) -> bool {
        !self.state.revocations.is_empty()
    }

    pub(crate) fn retry_revocations(&mut self, cx: &mut Context<C>) {
        if self.owes_revocations() {
            self.writing.idle_until = 0;
            self.refresh(cx);
        }
    }

    /// A device that is not in the group counts too, because a restore can bring it back.
    pub(super) fn on_revocation(&mut self, cx: &mut Context<C>, author: &str, revocation: &[u8]) -> bool {
        let Some(subject) = revoked_by(&cx.crypto, author, revocation) else { return false };
        self.state.revocations.retain(|it| it != revocation);
        if cx.revoked.contains_key(&subject) {
            return true;
        }

        let leaves = self.leaves(&mut cx.crypto);
        if cx.own().is_some_and(|it| subject.starts_with(&hex(it.identity))) {
            cx.check_at = cx.check_at.min(cx.now);
        } else if !leaves.iter().filter_map(Credential::of_leaf).any(|it| it.subject() == subject) {
            let count = self.state.unknown_revoked.entry(author.into()).or_default();
            if *count >= UNKNOWN_REVOKED_MAX {
                return true;
            }
            *count += 1;
        }
        cx.revoked.insert(subject, ());
        true
    }

    /// Ends a comparison that precedes a revocation, in whichever room that has arrived.
    pub(super) fn heed_revocations(&mut self, cx: &mut Context<C>) {
        if std::mem::replace(&mut self.writing.revoked, cx.revoked.len()) != cx.revoked.len() {
            self.drop_plan(cx);
        }
    }

    /// Has the user's devices checked if these are not the ones that the group had before.
    pub(super) fn watch_siblings(&mut self, cx: &mut Context<C>, credentials: &[Vec<u8>]) {
        let own =
            credentials.iter().filter_map(|it| Credential::parse(it)).filter(|it| it.user == cx.keys.user);
        let siblings = Vec::from_iter(own.map(|it| it.device()).filter(|it| *it != cx.keys.device));
        if self.state.siblings != siblings {
            self.state.siblings = siblings;
            cx.check_at = cx.check_at.min(cx.now);
        }
    }
}

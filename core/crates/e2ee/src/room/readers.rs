//! Who can read a room, and the application's approval of them.
//!
//! Invariant: the application is told of each identity before anything is encrypted for it.

use std::collections::BTreeMap;

use super::Room;
use crate::api::{Event, Reader};
use crate::context::Context;
use crate::crypto::{Crypto, Key};
use crate::envelope::hex;
use crate::failure::Cause;
use crate::identity::Credential;
use crate::trust::Trust;

const IDENTITY_DIGITS: usize = 2 * size_of::<Key>();

impl<C: Crypto> Room<C> {
    /// Makes the owners of these verified credentials the readers. Returns those that are not approved for this room.
    pub(super) fn note_readers(&mut self, cx: &mut Context<C>, credentials: &[Vec<u8>]) -> Vec<Reader> {
        let mut all = BTreeMap::new();
        let mut unapproved = Vec::new();
        for Credential { user, identity, .. } in credentials.iter().filter_map(|it| Credential::parse(it)) {
            let identity = hex(identity);
            let name = format!("{identity}{user}");
            if cx.is_own_identity(user, &identity) || all.contains_key(&name) {
                continue;
            }

            let known = self.readers.get(&name).copied();
            let is_approved = known == Some(true);
            all.insert(name, is_approved);
            if is_approved {
                continue;
            }

            if known.is_none() {
                // They are pinned together, or the order of the leaves would decide which identity is the first.
                let of_user =
                    credentials.iter().filter(|it| Credential::parse(it).is_some_and(|it| it.user == user));
                cx.pin(user, &Vec::from_iter(of_user.cloned()), false);
            }
            let reader = Reader { user: user.into(), identity, changed: cx.pinned(user).has_changed };
            if known.is_none() {
                cx.emit(Event::Reader { room: self.name.clone(), reader: reader.clone() });
            }
            unapproved.push(reader);
        }

        if all != *self.readers {
            *self.readers = all;
        }
        unapproved
    }

    /// Fails if the application has rejected the identity of one of these readers.
    pub(super) fn refuse_rejected(cx: &Context<C>, readers: &[Reader]) -> Result<(), Cause> {
        let is_rejected = |it: &Reader| cx.trust(&it.user, &it.identity) == Some(Trust::Rejected);
        if readers.iter().any(is_rejected) { Err(Cause::NotApproved) } else { Ok(()) }
    }

    pub(crate) fn on_approval(&mut self, cx: &mut Context<C>, readers: &[Reader], is_approved: bool) {
        self.awaits_approval = false;
        if !is_approved || Self::refuse_rejected(cx, readers).is_err() {
            return self.give_up(cx, &Cause::NotApproved.into());
        }

        self.readers.extend(readers.iter().map(|it| (format!("{}{}", it.identity, it.user), true)));
        for reader in readers {
            cx.approve_first_use(&reader.user, &reader.identity);
        }
    }

    /// Withdraws the room's approval of the identities that are no longer approved, and any plan that has relied on it.
    pub(crate) fn on_trust_changed(&mut self, cx: &mut Context<C>, user: &str) {
        let is_withdrawn = |name: &&String| {
            name.split_at_checked(IDENTITY_DIGITS)
                .is_some_and(|(identity, owner)| owner == user && !cx.is_approved(user, identity))
        };
        for name in Vec::from_iter(self.readers.keys().filter(is_withdrawn).cloned()) {
            self.readers.insert(name, false);
            self.drop_plan(cx);
        }
    }
}

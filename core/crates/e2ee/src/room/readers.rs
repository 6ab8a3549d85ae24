//! Who can read a room, and the application's approval of them.
//!
//! Invariant: the application is told of each identity before anything is encrypted for it.

use std::collections::BTreeMap;

use super::Room;
use crate::api::{Event, Reader};
use crate::context::Context;
use crate::crypto::Crypto;
use crate::envelope::hex;
use crate::failure::Cause;
use crate::identity::Credential;

impl<C: Crypto> Room<C> {
    /// Makes the owners of these verified credentials the readers. Returns those that are not approved.
    pub(super) fn note_readers(&mut self, cx: &mut Context<C>, credentials: &[Vec<u8>]) -> Vec<Reader> {
        let (mut all, mut unapproved) = (BTreeMap::new(), Vec::new());
        for bytes in credentials {
            let is_own = |it: &Credential<'_>| {
                cx.own().is_some_and(|own| (own.user, own.identity) == (it.user, it.identity))
            };
            let Some(Credential { user, identity, .. }) = Credential::parse(bytes).filter(|it| !is_own(it))
            else {
                continue;
            };
            let name = hex(identity) + user;
            let known = self.readers.get(&name).copied();
            if all.insert(name, known == Some(true)).is_some() || known == Some(true) {
                continue;
            }
            if known.is_none() {
                cx.pin(user, std::slice::from_ref(bytes), false);
            }
            let reader =
                Reader { user: user.into(), identity: hex(identity), changed: cx.pinned(user).has_changed };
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

    pub(crate) fn on_approval(&mut self, cx: &mut Context<C>, readers: &[Reader], is_approved: bool) {
        self.awaits_approval = false;
        if !is_approved {
            return self.give_up(cx, &Cause::NotApproved.into());
        }
        self.readers.extend(readers.iter().map(|it| (format!("{}{}", it.identity, it.user), true)));
    }
}

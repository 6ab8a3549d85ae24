//! The identities that this device has seen of each user, and the application's decisions about them.
//!
//! Invariant: only a user's first identity can be approved without the application. No reply of the server undoes a decision.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::api::{Event, Text};
use crate::context::Context;
use crate::crypto::Crypto;
use crate::envelope::{digest, hex};
use crate::failure::{Cause, Failure};
use crate::identity::{Credential, safety_number};

/// The pending identities of one user that are kept. A forgotten identity is not approved either.
const PENDING_MAX: usize = 16;

/// How far this device trusts an identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Trust {
    /// Approved, because it was the user's only identity when this device first saw the user.
    FirstUse,
    /// Approved by the application.
    Confirmed,
    /// Not approved until the application decides.
    Pending,
    /// The application has confirmed a successor. Texts that were approved when they arrived stay approved.
    Replaced,
    /// None of its texts is approved, and nothing is encrypted for it.
    Rejected,
}

impl Trust {
    fn is_approved(self) -> bool {
        matches!(self, Self::FirstUse | Self::Confirmed)
    }
}

/// One of a user's identity keys, as this device knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Identity {
    pub user: String,
    /// The key in hexadecimal.
    pub identity: String,
    pub trust: Trust,
}

/// The fields of a stored [`Text`] that decide whether it is approved now.
#[derive(Clone, Debug, Deserialize)]
pub struct Authorship {
    author: String,
    identity: Option<String>,
    #[serde(default)]
    approved: bool,
}

impl From<&Text> for Authorship {
    fn from(text: &Text) -> Self {
        Self { author: text.author.clone(), identity: text.identity.clone(), approved: text.approved }
    }
}

/// What this device knows of one user.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Pin {
    /// The identity keys as last seen, in order.
    pub(crate) identities: Vec<String>,
    pub(crate) has_changed: bool,
    /// All identities that have been seen, oldest first.
    #[serde(default)]
    seen: Vec<Identity>,
    /// The first identity, while it waits for the application to approve it as a reader.
    first: Option<String>,
}

impl Pin {
    fn trust(&self, identity: &str) -> Option<Trust> {
        self.seen.iter().find(|it| it.identity == identity).map(|it| it.trust)
    }

    fn set(&mut self, user: &str, identity: &str, trust: Trust) {
        match self.seen.iter_mut().find(|it| it.identity == identity) {
            Some(known) => known.trust = trust,
            None => self.seen.push(Identity { user: user.into(), identity: identity.into(), trust }),
        }

        let mut pending = (0..self.seen.len()).filter(|at| self.seen[*at].trust == Trust::Pending);
        if let Some(oldest) = pending.nth_back(PENDING_MAX) {
            self.seen.remove(oldest);
        }
    }
}

fn pin_name(user: &str) -> String {
    hex(&digest(user.as_bytes()))
}

impl<C: Crypto> Context<C> {
    pub(crate) fn own_identity(&self) -> Option<String> {
        self.own().map(|it| hex(it.identity))
    }

    pub(crate) fn is_own_identity(&self, user: &str, identity: &str) -> bool {
        user == self.keys.user && self.own_identity().is_some_and(|it| it == identity)
    }

    /// `None` for an identity that this device has not seen.
    pub(crate) fn trust(&self, user: &str, identity: &str) -> Option<Trust> {
        if self.is_own_identity(user, identity) {
            Some(Trust::Confirmed)
        } else {
            self.pinned(user).trust(identity)
        }
    }

    pub(crate) fn is_approved(&self, user: &str, identity: &str) -> bool {
        self.trust(user, identity).is_some_and(Trust::is_approved)
    }

    /// Applies the decisions that the application has made since the text was stored.
    pub(crate) fn is_text_approved(&self, text: &Authorship) -> bool {
        text.identity.as_ref().is_some_and(|identity| match self.trust(&text.author, identity) {
            Some(Trust::FirstUse | Trust::Confirmed) => true,
            Some(Trust::Rejected) => false,
            Some(Trust::Pending | Trust::Replaced) | None => text.approved,
        })
    }

    pub(crate) fn pinned(&self, user: &str) -> Pin {
        let mut pin = self.pins.get(&pin_name(user)).cloned().unwrap_or_default();

        // A record of the first release does not show which identity came first.
        if pin.seen.is_empty() {
            let is_first = !pin.has_changed && pin.identities.len() == 1;
            for identity in pin.identities.clone() {
                pin.set(user, &identity, self.initial_trust(user, &identity, is_first));
            }
        }
        pin
    }

    fn initial_trust(&self, user: &str, identity: &str, is_first: bool) -> Trust {
        if self.is_own_identity(user, identity) {
            Trust::Confirmed
        } else if is_first && user != self.keys.user {
            Trust::FirstUse
        } else {
            Trust::Pending
        }
    }

    /// Pins the identities of some of a user's verified credentials, or replaces the pins if these are all of them.
    pub(crate) fn pin(&mut self, user: &str, credentials: &[Vec<u8>], are_all: bool) {
        let mut pin = self.pinned(user);
        let before = pin.identities.clone();
        let mut identities = if are_all { Vec::new() } else { before.clone() };
        for identity in credentials.iter().filter_map(|it| Credential::parse(it)).map(|it| hex(it.identity)) {
            if let Err(at) = identities.binary_search(&identity) {
                identities.insert(at, identity);
            }
        }
        if identities.is_empty() {
            return;
        }

        let is_first = before.is_empty() && identities.len() == 1;
        if is_first && self.options.approval {
            pin.first = identities.first().cloned();
        }
        for identity in &identities {
            // An old commit can still name a replaced identity, so only a list of devices shows that it has returned.
            let has_returned = are_all && !before.contains(identity);
            if pin.trust(identity).is_none_or(|it| it == Trust::Replaced && has_returned) {
                pin.set(
                    user,
                    identity,
                    self.initial_trust(user, identity, is_first && !self.options.approval),
                );
            }
        }

        if !before.is_empty() && identities.iter().any(|it| !before.contains(it)) {
            pin.has_changed = true;
            self.emit(Event::IdentityChanged { user: user.into() });
        }
        pin.identities = identities;
        self.store_pin(user, pin);
    }

    /// Approving a reader confirms no change of identity, because the application may have looked only at the user's name.
    pub(crate) fn approve_first_use(&mut self, user: &str, identity: &str) {
        let mut pin = self.pinned(user);
        if pin.first.take_if(|it| it == identity).is_some() {
            pin.set(user, identity, self.initial_trust(user, identity, true));
            self.store_pin(user, pin);
        }
    }

    /// Records the application's decision.
    pub(crate) fn decide(
        &mut self,
        user: &str,
        identity: &str,
        is_confirmed: bool,
    ) -> Result<Value, Failure> {
        let mut pin = self.pinned(user);
        if pin.trust(identity).is_none() || self.is_own_identity(user, identity) {
            return Err(Cause::IdentityUnknown.into());
        }

        if is_confirmed {
            let earlier = pin
                .seen
                .iter_mut()
                .filter(|it| it.trust.is_approved() && !self.is_own_identity(user, &it.identity));
            earlier.for_each(|it| it.trust = Trust::Replaced);
        }
        pin.first.take_if(|it| is_confirmed || it == identity);
        pin.set(user, identity, if is_confirmed { Trust::Confirmed } else { Trust::Rejected });
        self.store_pin(user, pin);
        Ok(Value::Null)
    }

    /// The number of the user's listed devices proves nothing about an identity whose devices are gone.
    pub(crate) fn safety_number_of(&self, user: &str, identity: String) -> Result<Value, Failure> {
        self.trust(user, &identity).ok_or(Cause::IdentityUnknown)?;
        Ok(safety_number([(user, &[identity]), (&self.keys.user, self.own_identity().as_slice())]).into())
    }

    /// The identities of one user, or else the pending identities of all users.
    pub(crate) fn identities(&self, user: Option<&str>) -> Vec<Identity> {
        match user {
            Some(user) => self.pinned(user).seen,
            None => self
                .pins
                .values()
                .flat_map(|it| &it.seen)
                .filter(|it| it.trust == Trust::Pending)
                .cloned()
                .collect(),
        }
    }

    fn store_pin(&mut self, user: &str, pin: Pin) {
        let name = pin_name(user);
        let stored = self.pins.get(&name).cloned().unwrap_or_default();

        // Joining a large room must not cause an event for each member.
        let is_routine =
            stored.seen.is_empty() && pin.seen.iter().all(|it| it.trust.is_approved()) && !pin.has_changed;
        if stored.seen != pin.seen && !is_routine {
            self.emit(Event::TrustChanged { user: user.into() });
        }
        if stored != pin {
            self.pins.insert(name, pin);
        }
    }
}

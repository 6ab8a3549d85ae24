//! What a device remembers of its user's other devices, so that it can report new ones and repeat lost removals.
//!
//! Invariant: a device counts as removed only by a decision of its user, or if one cluster has listed it and then has not.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Account;
use crate::SECOND;
use crate::api::Event;
use crate::context::Context;
use crate::crypto::Crypto;
use crate::json::Members as _;

/// Half of what the server keeps, so that repeating them does not displace all others.
const REMOVED_MAX: usize = 50;
/// The application can listen only once the device has opened.
const EVENT_DELAY: u64 = SECOND;

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Sibling {
    /// The last cluster that has listed it.
    cluster: String,
    is_acknowledged: bool,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Removed {
    device: String,
    /// The cluster that has stopped listing it, if that is the only evidence.
    missed_in: String,
    /// The last cluster in which this device has sent its revocation.
    announced_in: String,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Siblings {
    /// The cluster of the last comparison, or empty before the first.
    cluster: String,
    /// The devices of this identity, by id.
    known: BTreeMap<String, Sibling>,
    /// Oldest first.
    removed: Vec<Removed>,
    /// The identities that this device has replaced.
    pub(super) replaced: Vec<String>,
}

impl Siblings {
    pub(super) fn is_removed(&self, device: &str) -> bool {
        self.removed.iter().any(|it| it.device == device)
    }

    pub(crate) fn has_seen(&self, device: &str) -> bool {
        self.known.contains_key(device) || self.is_removed(device)
    }

    pub(crate) fn is_acknowledged(&self, device: &str) -> bool {
        self.known.get(device).is_some_and(|it| it.is_acknowledged)
    }

    pub(crate) fn acknowledge(&mut self, device: String) {
        let unseen = Sibling { cluster: String::new(), is_acknowledged: true };
        self.known.entry(device).or_insert(unseen).is_acknowledged = true;
    }

    fn remember(&mut self, removed: Removed) {
        self.known.remove(&removed.device);
        self.removed.retain(|it| it.device != removed.device);
        self.removed.push(removed);
        self.removed.drain(..self.removed.len().saturating_sub(REMOVED_MAX));
    }

    /// Takes a cluster's list of this identity's other devices, and returns the new ones.
    fn compare(&mut self, cluster: &str, listed: &[&str]) -> Vec<String> {
        self.removed.retain(|it| it.missed_in != cluster || !listed.contains(&&*it.device));
        for (device, sibling) in self.known.clone() {
            if sibling.cluster == cluster && !listed.contains(&&*device) {
                self.remember(Removed { device, missed_in: cluster.into(), ..Removed::default() });
            }
        }

        let is_first = self.cluster.is_empty();
        let mut added = Vec::new();
        for &device in listed {
            if let Some(sibling) = self.known.get_mut(device) {
                sibling.cluster = cluster.into();
            } else if !self.is_removed(device) {
                self.known
                    .insert(device.into(), Sibling { cluster: cluster.into(), is_acknowledged: is_first });
                added.extend((!is_first).then(|| device.to_owned()));
            }
        }
        self.cluster = cluster.into();
        added
    }
}

impl Account {
    /// Removes a device now, and again after each restore.
    pub(crate) fn remove_permanently(&mut self, cx: &Context<impl Crypto>, device: &str) {
        let removed =
            Removed { device: device.into(), announced_in: cx.cluster.clone(), ..Removed::default() };
        self.stored.siblings.remember(removed);
        self.refused.remove(device);
        self.queue_removal(device);
    }

    fn queue_removal(&mut self, device: &str) {
        if !self.refused.contains(device) && !self.stored.removals.iter().any(|it| it == device) {
            self.stored.removals.push(device.into());
        }
    }

    pub(super) fn is_unwanted(&self, cx: &Context<impl Crypto>, listed: &Value) -> bool {
        let device = listed.text("device");
        let siblings = &self.stored.siblings;
        let is_replaced = || cx.identity_of(listed).is_some_and(|it| siblings.replaced.contains(&it));
        siblings.is_removed(device)
            || cx.has_revoked(device)
            || (!siblings.replaced.is_empty() && is_replaced())
    }

    /// The list must have this device, because a removed device must not remove others.
    pub(super) fn compare_siblings(&mut self, cx: &Context<impl Crypto>, listed: &[Value]) {
        let others = listed.iter().filter(|it| it["device"] != *cx.keys.device);
        let is_sibling = |it: &&Value| {
            self.stored.siblings.known.contains_key(it.text("device"))
                || cx.identity_of(it) == cx.own_identity()
        };
        let ids = Vec::from_iter(others.clone().filter(is_sibling).map(|it| it.text("device")));

        let mut siblings = self.stored.siblings.clone();
        let is_other_cluster = siblings.cluster != cx.cluster;
        for device in siblings.compare(&cx.cluster, &ids) {
            self.added.push(device);
            self.report_at = cx.now + EVENT_DELAY;
        }

        // The backup may precede a device's registration too. The server must then refuse the device when it returns.
        if is_other_cluster && self.server_has_records {
            siblings.removed.iter().for_each(|it| self.queue_removal(&it.device));
        }
        if siblings != self.stored.siblings {
            self.stored.siblings = siblings;
        }

        for listed in others {
            if self.is_unwanted(cx, listed) {
                self.repeat_removal(cx, listed.text("device"));
            }
        }
    }

    fn repeat_removal(&mut self, cx: &Context<impl Crypto>, device: &str) {
        let is_announced = |it: &Removed| it.device == device && it.announced_in == cx.cluster;
        if self.stored.siblings.removed.iter().any(is_announced) {
            return self.queue_removal(device);
        }

        self.remove_permanently(cx, device);
        if cx.has_revoked(device) {
            self.stored.revocations.extend(cx.sign_revocation(device));
            self.needs_listing = true;
        }
    }

    pub(super) fn report_siblings(&mut self, cx: &mut Context<impl Crypto>) {
        if !self.added.is_empty() && cx.is_due(self.report_at) {
            self.added.drain(..).for_each(|device| cx.emit(Event::DeviceAdded { device }));
        }
    }
}

//! The place of a group in the store. It is decoded only when it is used, because most rooms are idle.

use super::Room;
use crate::api::Write;
use crate::crypto::{Crypto, Group, Leaf};
use crate::storage::{Records, take_under};

pub(super) struct Slot<G> {
    prefix: String,
    records: Records,
    group: Option<G>,
    is_replaced: bool,
}

impl<G: Group> Slot<G> {
    pub(super) fn load(records: &mut Records, prefix: String) -> Self {
        Self { records: take_under(records, &prefix), prefix, group: None, is_replaced: false }
    }

    /// `None` if there is none, or if its records are damaged.
    fn get(&mut self, crypto: &mut impl Crypto<Group = G>) -> Option<&mut G> {
        if !self.records.is_empty() {
            self.group = crypto.load_group(std::mem::take(&mut self.records));
        }
        self.group.as_mut()
    }

    pub(super) fn set(&mut self, group: Option<G>) {
        (self.records, self.group, self.is_replaced) = (Records::new(), group, true);
    }

    pub(super) fn save(&mut self, writes: &mut Vec<Write>) {
        if std::mem::take(&mut self.is_replaced) {
            writes.push(Write::Delete { prefix: self.prefix.clone() });
        }
        for (name, value) in self.group.iter_mut().flat_map(Group::take_changes) {
            writes.push(Write::Put { key: format!("{}{name}", self.prefix), value });
        }
    }
}

impl<C: Crypto> Room<C> {
    pub(super) fn group(&mut self, crypto: &mut C) -> Option<&mut C::Group> {
        self.slots[usize::from(self.state.slot)].get(crypto)
    }

    pub(super) fn leaves(&mut self, crypto: &mut C) -> Vec<Leaf> {
        self.group(crypto).map(|it| it.leaves()).unwrap_or_default()
    }

    pub(super) fn next_slot(&mut self) -> &mut Slot<C::Group> {
        &mut self.slots[usize::from(!self.state.slot)]
    }
}

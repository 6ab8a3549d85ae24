//! The long names of members and present users, whose own rows have only an alias.
//!
//! Invariant: a name has a row exactly while a member's or a present user's row has its alias. The table does not
//! exist until the first such name.

use alloc::collections::BTreeMap;

use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::{Name, Row as _, Slots, Text};
use crate::chat::names::{is_alias, is_long_name, is_user_name};
use crate::store::forest::Forest;
use crate::wire::chat::USER_NAME_MAX;

#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct LongNameRow(Text<USER_NAME_MAX>);

struct Entry {
    slot: u32,
    /// The rows that have its alias.
    uses: u32,
}

pub(crate) struct LongNames {
    pub(crate) slots: Slots,
    by_alias: BTreeMap<Name, Entry>,
}

impl LongNames {
    pub(crate) fn new(forest: &Forest) -> Self {
        Self { slots: Slots::new(forest.slots(LongNameRow::TABLE)), by_alias: BTreeMap::new() }
    }

    pub(crate) fn needs_row(&self, name: &str) -> bool {
        is_long_name(name) && !self.by_alias.contains_key(&Name::of_user(name))
    }

    /// The name of a member or a present user, from the form that their row has.
    pub(crate) fn resolve<'a>(&self, forest: &'a Forest, stored: &'a str) -> &'a str {
        if is_alias(stored.as_bytes()) { self.text(forest, stored.as_bytes()).get() } else { stored }
    }

    fn text<'a>(&self, forest: &'a Forest, alias: &[u8]) -> &'a Text<USER_NAME_MAX> {
        &LongNameRow::at(forest, self.by_alias[&Name::new(alias)].slot).0
    }

    /// Counts a new row of this user. The caller has reserved space.
    pub(crate) fn acquire(&mut self, forest: &mut Forest, name: &str) {
        if is_long_name(name) {
            let entry = self.by_alias.entry(Name::of_user(name)).or_insert_with(|| {
                let slot = self.slots.take();
                LongNameRow(Text::new(name)).put(forest, slot);
                Entry { slot, uses: 0 }
            });
            entry.uses += 1;
        }
    }

    /// Counts out a row that had this stored name.
    pub(crate) fn release(&mut self, forest: &mut Forest, stored: &str) {
        if !is_alias(stored.as_bytes()) {
            return;
        }

        let alias = Name::new(stored);
        let entry = self.by_alias.get_mut(&alias).expect("its row was counted");
        entry.uses -= 1;

        if entry.uses == 0 {
            self.slots.release(entry.slot);
            LongNameRow::clear(forest, entry.slot);
            self.by_alias.remove(&alias);
        }
    }

    /// Indexes the rows of a checkpoint, given the stored name of each member and present user. Returns false if
    /// they do not match.
    pub(crate) fn restore<'a>(&mut self, forest: &Forest, stored: impl Iterator<Item = &'a [u8]>) -> bool {
        let index = |(slot, LongNameRow(name)): (u32, &LongNameRow)| {
            let is_valid = name.is_valid() && is_long_name(name.get()) && is_user_name(name.get());
            is_valid
                && self.slots.take_at(slot)
                && self.by_alias.insert(Name::of_user(name.get()), Entry { slot, uses: 0 }).is_none()
        };

        if forest.slots(LongNameRow::TABLE) > 0 && !LongNameRow::all(forest).all(index) {
            return false;
        }

        for alias in stored.filter(|stored| is_alias(stored)) {
            let Some(entry) = self.by_alias.get_mut(&Name::new(alias)) else { return false };
            entry.uses += 1;
        }

        self.by_alias.values().all(|entry| entry.uses > 0)
    }
}

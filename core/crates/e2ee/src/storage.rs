//! Values that know whether they must be written to the store.
//!
//! Invariant: no key is the beginning of another, because records are deleted by prefix.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Deref, DerefMut};

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::api::Write;

pub type Records = BTreeMap<String, String>;

/// Removes the records with a prefix, and returns them without it.
pub(crate) fn take_under(records: &mut Records, prefix: &str) -> Records {
    let keys = Vec::from_iter(
        records.range(prefix.to_owned()..).map(|it| it.0).take_while(|it| it.starts_with(prefix)).cloned(),
    );
    let mut taken = Records::new();
    taken.extend(keys.iter().filter_map(|key| Some((key[prefix.len()..].into(), records.remove(key)?))));
    taken
}

fn put(key: String, value: &impl Serialize) -> Write {
    Write::Put { key, value: serde_json::to_string(value).expect("its keys are strings") }
}

/// One record. A damaged one reads as the default.
pub(crate) struct Stored<T> {
    key: String,
    value: T,
    is_changed: bool,
}

impl<T: Default + Serialize + DeserializeOwned> Stored<T> {
    pub(crate) fn load(records: &mut Records, key: String) -> Self {
        let value = records.remove(&key).and_then(|it| serde_json::from_str(&it).ok()).unwrap_or_default();
        Self { key, value, is_changed: false }
    }

    pub(crate) fn save(&mut self, writes: &mut Vec<Write>) {
        if std::mem::take(&mut self.is_changed) {
            writes.push(put(self.key.clone(), &self.value));
        }
    }
}

impl<T> Deref for Stored<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T> DerefMut for Stored<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.is_changed = true;
        &mut self.value
    }
}

/// A record for each name. All names have the same length.
pub(crate) struct Table<T> {
    prefix: String,
    rows: BTreeMap<String, T>,
    changed: BTreeSet<String>,
}

impl<T: Serialize + DeserializeOwned> Table<T> {
    pub(crate) fn load(records: &mut Records, prefix: String) -> Self {
        let mut rows = BTreeMap::new();
        rows.extend(
            take_under(records, &prefix)
                .into_iter()
                .filter_map(|(name, it)| Some((name, serde_json::from_str(&it).ok()?))),
        );
        Self { prefix, rows, changed: BTreeSet::new() }
    }

    pub(crate) fn insert(&mut self, name: String, value: T) {
        self.changed.insert(name.clone());
        self.rows.insert(name, value);
    }

    /// Adds a row behind all others.
    pub(crate) fn push(&mut self, value: T) {
        let last = self.rows.keys().next_back().and_then(|it| it.parse().ok()).unwrap_or(0_u64);
        self.insert(format!("{:020}", last + 1), value);
    }

    pub(crate) fn first(&self) -> Option<&T> {
        self.rows.values().next()
    }

    pub(crate) fn first_mut(&mut self) -> Option<&mut T> {
        let (name, value) = self.rows.iter_mut().next()?;
        self.changed.insert(name.clone());
        Some(value)
    }

    pub(crate) fn remove(&mut self, name: &str) -> Option<T> {
        self.changed.insert(name.into());
        self.rows.remove(name)
    }

    /// Removes the first row that matches.
    pub(crate) fn take(&mut self, matches: &dyn Fn(&T) -> bool) -> Option<T> {
        let name = self.rows.iter().find(|(_, value)| matches(value))?.0.clone();
        self.remove(&name)
    }

    pub(crate) fn remove_all(&mut self, matches: &dyn Fn(&T) -> bool) {
        while self.take(matches).is_some() {}
    }

    pub(crate) fn save(&mut self, writes: &mut Vec<Write>) {
        for name in std::mem::take(&mut self.changed) {
            let key = format!("{}{name}", self.prefix);
            writes.push(match self.rows.get(&name) {
                Some(value) => put(key, value),
                None => Write::Delete { prefix: key },
            });
        }
    }
}

impl<T> Deref for Table<T> {
    type Target = BTreeMap<String, T>;

    fn deref(&self) -> &Self::Target {
        &self.rows
    }
}

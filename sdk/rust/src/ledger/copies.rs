//! The copies of recent views, which a new view shows until the server answers. Only views interpret their values.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::owner::Owner;
use crate::{Json, Record};

/// How the key of a record begins.
const PREFIX: &str = "view/";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ViewCopy {
    /// Views with the same name show the same.
    pub(crate) name: String,
    /// The room of a timeline. Only timelines count towards the limit.
    pub(crate) room: Option<String>,
    pub(crate) header: Json,
    pub(crate) parts: Vec<Part>,
}

/// What leaves a copy when the user loses access to `room`, or when one of its entries `sources` is erased.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Part {
    pub(crate) room: String,
    pub(crate) sources: Vec<u64>,
    pub(crate) value: Json,
}

impl Part {
    pub(crate) fn new(room: &str, sources: Vec<u64>, value: &impl Serialize) -> Self {
        Self { room: room.into(), sources, value: Json::of(value).expect("it came as JSON") }
    }
}

#[derive(Debug, Serialize, Deserialize)]
struct Kept {
    owner: Owner,
    /// Higher for a more recent use.
    used: u64,
    copy: ViewCopy,
}

#[derive(Debug, Default)]
pub(crate) struct Copies {
    owner: Owner,
    limit: usize,
    /// Only a client that is told its user can show stored copies offline, so no other writes any.
    is_stored: bool,
    /// By the keys of their records. It includes those of other owners.
    kept: BTreeMap<String, Kept>,
    /// The keys whose records are out of date.
    unsaved: BTreeSet<String>,
    last_use: u64,
}

impl Copies {
    /// A copy that cannot be read is deleted, because the server has its content.
    pub(super) fn load(limit: usize, is_stored: bool, records: &BTreeMap<String, String>) -> Self {
        let mut copies = Self { limit, is_stored, ..Self::default() };
        for (key, text) in records.iter().filter(|(key, _)| key.starts_with(PREFIX)) {
            match serde_json::from_str(text) {
                Ok(kept) => _ = copies.kept.insert(key.clone(), kept),
                Err(_) => _ = copies.unsaved.insert(key.clone()),
            }
        }

        copies.last_use = copies.kept.values().map(|kept| kept.used).max().unwrap_or(0);
        copies
    }

    pub(super) fn set_owner(&mut self, owner: Owner) {
        self.owner = owner;
        self.evict();
    }

    /// Finds a copy, which counts as a use.
    pub(crate) fn find(&mut self, name: &str) -> Option<&ViewCopy> {
        let own =
            self.kept.values_mut().filter(|kept| self.owner.owns(&kept.owner) && kept.copy.name == name);
        let kept = own.max_by_key(|kept| kept.used)?;

        self.last_use += 1;
        kept.used = self.last_use;
        Some(&kept.copy)
    }

    pub(crate) fn keep(&mut self, copy: ViewCopy) {
        if self.limit == 0 || self.find(&copy.name) == Some(&copy) {
            return;
        }

        let key = format!("{PREFIX}{}", serde_json::json!([self.owner.tenant, self.owner.user, copy.name]));
        self.last_use += 1;
        self.kept.insert(key.clone(), Kept { owner: self.owner.clone(), used: self.last_use, copy });
        self.unsaved.insert(key);
        self.evict();
    }

    /// It includes the keys of other owners.
    pub(crate) fn keys(&self) -> Vec<String> {
        self.kept.keys().cloned().collect()
    }

    /// Finds one of the owner's copies by its key, which does not count as a use.
    pub(crate) fn peek(&self, key: &str) -> Option<&ViewCopy> {
        self.kept.get(key).filter(|kept| self.owner.owns(&kept.owner)).map(|kept| &kept.copy)
    }

    /// Replaces or deletes a copy, unless it has changed since it was `old`.
    pub(crate) fn replace(&mut self, key: &str, old: &ViewCopy, fresh: Option<ViewCopy>) {
        if self.peek(key) != Some(old) || fresh.as_ref() == Some(old) {
            return;
        }

        if let Some((kept, copy)) = self.kept.remove(key).zip(fresh) {
            self.kept.insert(key.into(), Kept { copy, ..kept });
        }
        self.unsaved.insert(key.into());
    }

    pub(crate) fn forget(&mut self, name: &str) {
        self.remove(|kept| kept.copy.name == name);
    }

    pub(crate) fn forget_room(&mut self, room: &str) {
        self.remove(|kept| kept.copy.room.as_deref() == Some(room));
        self.remove_parts(|part| part.room == room);
    }

    pub(crate) fn forget_entry(&mut self, room: &str, seq: u64) {
        self.remove_parts(|part| part.room == room && part.sources.contains(&seq));
    }

    /// Deletes the owner's copies, and keeps no further ones.
    pub(super) fn clear(&mut self) {
        self.limit = 0;
        self.evict();
    }

    pub(super) fn is_empty(&self) -> bool {
        self.kept.is_empty()
    }

    pub(super) fn take_records(&mut self) -> impl Iterator<Item = Record> {
        std::mem::take(&mut self.unsaved).into_iter().map(|key| {
            let value = self
                .kept
                .get(&key)
                .filter(|_| self.is_stored)
                .map(|kept| serde_json::to_string(kept).expect("it is JSON"));
            Record { key, value }
        })
    }

    fn evict(&mut self) {
        if self.limit == 0 {
            return self.remove(|_| true);
        }

        let timelines =
            self.kept.values().filter(|kept| self.owner.owns(&kept.owner) && kept.copy.room.is_some());
        let uses = BTreeSet::from_iter(timelines.map(|kept| kept.used));
        if let Some(newest_excess) = uses.into_iter().nth_back(self.limit) {
            self.remove(|kept| kept.copy.room.is_some() && kept.used <= newest_excess);
        }
    }

    fn remove(&mut self, matches: impl Fn(&Kept) -> bool) {
        self.kept.retain(|key, kept| {
            let is_removed = self.owner.owns(&kept.owner) && matches(kept);
            self.unsaved.extend(is_removed.then(|| key.clone()));
            !is_removed
        });
    }

    fn remove_parts(&mut self, matches: impl Fn(&Part) -> bool) {
        for (key, kept) in &mut self.kept {
            if self.owner.owns(&kept.owner) && kept.copy.parts.iter().any(&matches) {
                kept.copy.parts.retain(|part| !matches(part));
                self.unsaved.insert(key.clone());
            }
        }
    }
}

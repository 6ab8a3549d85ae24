//! The search of a room's history for a write whose key the server has forgotten and could not find.
//!
//! Invariant: a write counts as absent only after every entry that could have its key has been seen (H45). The key
//! cannot commit once it has been refused as too old, and the reads are linearizable.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use serde::Deserialize;
use serde_json::value::RawValue;

use super::entry::Entry;
use super::frames::{self, Garbled, Receipt};
use super::json::{self, quoted};
use crate::key::{KEY_AHEAD_MS, Key};

/// The most pages of one search. Each has up to 200 entries.
const PAGES_MAX: u32 = 10_000;

#[derive(Deserialize)]
struct Page {
    #[serde(deserialize_with = "json::number")]
    epoch: u64,
    #[serde(deserialize_with = "json::number")]
    first: u64,
    #[serde(deserialize_with = "json::number")]
    head: u64,
    newer: bool,
    messages: Vec<Entry>,
}

pub(super) enum Finding {
    Stored(Receipt),
    Absent,
    Unknown,
    /// The next page is needed.
    Pending,
}

#[derive(Debug)]
pub(super) struct KeySearch {
    key: Key,
    /// The epoch that the write is bound to. Another room's history says nothing about it.
    epoch: Option<u64>,
    /// The room's epoch and the position of the next page, after the first page.
    next: Option<(u64, u64)>,
    pages: u32,
    /// Retention may have removed the entry.
    has_gap: bool,
}

impl KeySearch {
    pub(super) fn new(key: Key, epoch: Option<u64>) -> Self {
        Self { key, epoch, next: None, pages: 0, has_gap: false }
    }

    /// The parameters of the next `history`.
    pub(super) fn params(&self, room: &str) -> String {
        let earliest = self.key.unix_ms().saturating_sub(KEY_AHEAD_MS).saturating_mul(1_000_000);
        let (name, at) = self.next.map_or(("since_time", earliest), |(_, seq)| ("from", seq));
        format!(r#"{{"room":{},"{name}":"{at}","limit":200,"consistency":"linearizable"}}"#, quoted(room))
    }

    pub(super) fn on_page(&mut self, page: &RawValue) -> Result<Finding, Garbled> {
        let page: Page = frames::parse(page)?;
        if let Some(entry) = page.messages.iter().find(|entry| entry.key == self.key.0) {
            let Entry { seq, epoch, op, shard, time, chain, .. } = *entry;
            let (time, chain) = (Some(time), Some(chain));
            return Ok(Finding::Stored(Receipt { seq, epoch, op, shard, time, chain, duplicate: true }));
        }
        let start = page.messages.first().map_or(page.head.saturating_add(1), |entry| entry.seq);
        self.has_gap |= match self.next {
            None => page.first > 1 && start <= page.first,
            Some(expected) => expected != (page.epoch, start),
        };
        self.has_gap |= self.epoch.is_some_and(|epoch| epoch != page.epoch);
        self.pages += 1;
        Ok(match page.messages.last() {
            Some(last) if page.newer && self.pages < PAGES_MAX => {
                self.next = Some((page.epoch, last.seq.saturating_add(1)));
                Finding::Pending
            }
            _ if page.newer || self.has_gap => Finding::Unknown,
            _ => Finding::Absent,
        })
    }
}

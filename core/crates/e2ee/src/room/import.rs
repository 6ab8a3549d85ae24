//! The import of a room's texts from an archive or a vault.
//!
//! Invariant: a text is stored only if its entry still exists and is not erased. It never replaces a verified text.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use serde_json::Value;

use super::{Room, SEQ_MAX};
use crate::api::{Text, Write};
use crate::context::Context;
use crate::crypto::Crypto;
use crate::history::piece::Item;
use crate::json::Members as _;

#[derive(Default)]
pub(super) struct Import {
    /// The texts from an archive, and how many have been stored.
    texts: BTreeMap<u64, Text>,
    count: u64,
    /// The copies from vaults. A sequence has several if a restore has given it to another entry.
    copies: Vec<Item>,
    has_dropped_copies: bool,
    /// The reads of what the store has in their places.
    reads: Vec<u64>,
}

fn is_verified(text: &Text) -> bool {
    text.body.is_some() && text.forwarded_by.is_none()
}

impl<C: Crypto> Room<C> {
    pub(crate) fn import(&mut self, cx: &mut Context<C>, texts: &[Text], lines: &str) {
        self.import_lists(lines, texts.iter().map(|it| it.seq).max().unwrap_or(0));
        self.begin_import(cx, &Vec::from_iter(texts.iter().map(|it| it.seq)));
        self.import.texts.extend(texts.iter().map(|it| (it.seq, it.clone())));
    }

    pub(crate) fn import_copies(&mut self, cx: &mut Context<C>, copies: Vec<Item>) {
        self.begin_import(cx, &Vec::from_iter(copies.iter().map(|it| it.seq)));
        self.import.copies.extend(copies);
        self.import.has_dropped_copies = false;
    }

    fn begin_import(&mut self, cx: &mut Context<C>, sequences: &[u64]) {
        self.refresh(cx);
        if let Some((from, to)) = sequences.iter().min().zip(sequences.iter().max()) {
            self.import.reads.push(cx.read_texts(&self.name, SEQ_MAX.min(*from), SEQ_MAX.min(*to)));
        }
    }

    pub(crate) fn keep_stored_texts(&mut self, read: u64, stored: &[Text]) {
        if let Some(at) = self.import.reads.iter().position(|it| *it == read) {
            self.import.reads.remove(at);
            stored.iter().for_each(|it| self.import.keep(it));
        }
    }

    pub(crate) fn is_importing(&self) -> bool {
        self.imports_archive() || self.imports_copies()
    }

    pub(crate) fn imports_archive(&self) -> bool {
        !self.import.texts.is_empty()
    }

    pub(crate) fn imports_copies(&self) -> bool {
        !self.import.copies.is_empty()
    }

    /// Gives up copies whose entries may exist.
    pub(crate) fn drop_copies(&mut self) {
        self.import.has_dropped_copies |= self.imports_copies();
        self.import.copies.clear();
    }

    pub(crate) fn has_dropped_copies(&self) -> bool {
        self.import.has_dropped_copies
    }

    pub(crate) fn lacks_access(&self) -> bool {
        self.state.is_out
    }

    /// The sequences that may have texts in the store.
    pub(crate) fn text_range(&self) -> RangeInclusive<u64> {
        self.state.first..=self.state.seq
    }

    pub(crate) fn take_imported(&mut self) -> u64 {
        std::mem::take(&mut self.import.count)
    }

    pub(super) fn next_import(&self) -> Option<u64> {
        self.import.copies.iter().map(|it| it.seq).chain(self.import.texts.keys().next().copied()).min()
    }

    pub(super) fn expire_import(&mut self, first: u64) {
        if self.state.is_out {
            self.drop_copies();
        }
        self.import.texts = self.import.texts.split_off(&first);
        self.import.copies.retain(|it| it.seq >= first);
    }

    pub(super) fn compare_import(&mut self, cx: &mut Context<C>, entries: &[Value]) {
        if !self.is_importing() {
            return;
        }

        // The device may just have decrypted some of these entries itself.
        for write in &cx.out.writes {
            if let Write::Text { text } = write
                && text.room == self.name
            {
                self.import.keep(text);
            }
        }

        for entry in entries {
            let seq = entry.number("seq");
            let archived = self.import.texts.remove(&seq).filter(|it| {
                entry["time"] == *it.time && entry["author"] == *it.author && entry["erased"] != true
            });
            self.import.count += u64::from(archived.is_some());

            let copies = self.import.copies.extract_if(.., |it| it.seq == seq);
            let texts =
                archived.into_iter().chain(copies.filter_map(|it| it.decrypt(&cx.crypto, &self.name, entry)));
            if let Some(text) = texts.min_by_key(|it| !is_verified(it)) {
                self.keep_audiences(&text);
                cx.out.writes.push(Write::Text { text });
            }
        }
    }

    /// Drops the texts beyond the head, which are of an earlier room of this name.
    pub(super) fn end_import_at(&mut self, head: u64) {
        self.import.texts.split_off(&(head + 1));
        self.import.copies.retain(|it| it.seq <= head);
    }
}

impl Import {
    /// Lets a stored text stand, unless the import has a better one.
    fn keep(&mut self, stored: &Text) {
        if stored.body.is_none() {
            return;
        }

        let is_same = |it: &Item| it.seq == stored.seq && stored.time.parse() == Ok(it.time);
        self.copies.retain(|it| !is_same(it) || !(is_verified(stored) || it.is_forwarded));

        // An archive's text still counts, if its entry exists.
        if let Some(text) =
            self.texts.get_mut(&stored.seq).filter(|it| it.time == stored.time && is_verified(stored))
        {
            text.clone_from(stored);
        }
    }
}

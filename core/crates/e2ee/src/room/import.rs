//! The import of a room's texts from an archive.
//!
//! Invariant: a text is stored only if its entry still exists and is not erased.

use std::collections::BTreeMap;

use serde_json::Value;

use super::Room;
use crate::api::{Text, Write};
use crate::context::Context;
use crate::crypto::Crypto;
use crate::json::Members as _;

#[derive(Default)]
pub(super) struct Import {
    texts: BTreeMap<u64, Text>,
    count: u64,
}

impl<C: Crypto> Room<C> {
    pub(crate) fn import(&mut self, cx: &mut Context<C>, text: Text) {
        if !self.is_importing() {
            self.refresh(cx);
        }
        self.import.texts.insert(text.seq, text);
    }

    pub(crate) fn is_importing(&self) -> bool {
        !self.import.texts.is_empty()
    }

    pub(crate) fn take_imported(&mut self) -> u64 {
        std::mem::take(&mut self.import).count
    }

    pub(super) fn next_import(&self) -> Option<u64> {
        self.import.texts.keys().next().copied()
    }

    pub(super) fn expire_import(&mut self, first: u64) {
        self.import.texts = self.import.texts.split_off(&first);
    }

    pub(super) fn compare_import(&mut self, cx: &mut Context<C>, entries: &[Value]) {
        for entry in entries {
            let text = self.import.texts.remove(&entry.number("seq"));
            if let Some(text) = text.filter(|it| {
                entry["time"] == *it.time && entry["author"] == *it.author && entry["erased"] != true
            }) {
                cx.out.writes.push(Write::Text { text });
                self.import.count += 1;
            }
        }
    }

    /// Drops the texts beyond the head, which are of an earlier room of this name.
    pub(super) fn end_import_at(&mut self, head: u64) {
        self.import.texts.split_off(&(head + 1));
    }
}

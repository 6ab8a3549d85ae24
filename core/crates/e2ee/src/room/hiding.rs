//! The texts whose entries are out of reach: the user has lost access, the cluster lacks them, or the device was removed.
//!
//! They move into records, where no host shows them and no other entry with the same sequence replaces them.
//!
//! Invariant: a hidden text returns only if the log has its entry, and that is not erased.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Room, SEQ_MAX};
use crate::DAY;
use crate::api::{Event, Text, Write};
use crate::context::Context;
use crate::crypto::Crypto;
use crate::failure::Failure;
use crate::json::Members as _;
use crate::storage::{Records, Stored, Table};

/// No erasure reaches a hidden text, so it is deleted after the device has been online on this many days.
const GRACE_DAYS: u64 = 30;

#[derive(Serialize, Deserialize)]
struct HiddenText {
    text: Text,
    /// The value of [`Progress::days`] when it was hidden.
    day: u64,
    /// The room's log may be another deployment's, so its retention does not apply.
    #[serde(default)]
    is_detached: bool,
}

/// The texts from a sequence on, which are of the room with this epoch.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Tail {
    epoch: u64,
    from: u64,
    #[serde(default)]
    is_detached: bool,
}

#[derive(Default, Serialize, Deserialize)]
struct Progress {
    /// The texts that are still to be hidden.
    tail: Option<Tail>,
    /// The hidden texts from this sequence on are still to be compared with the log.
    review_from: Option<u64>,
    /// The days online with hidden texts, and the time of the last. A jump of the clock counts as one day.
    days: u64,
    counted_at: u64,
}

pub(super) struct Hiding {
    /// By epoch, sequence and time.
    texts: Table<HiddenText>,
    progress: Stored<Progress>,
    /// The id of the read of the tail.
    read: Option<u64>,
    /// The commands that fail once the tail is hidden.
    refused: Vec<(String, Failure)>,
}

fn prefix_of(epoch: u64, seq: u64) -> String {
    format!("{epoch:020}{seq:020}")
}

fn name_of(epoch: u64, seq: u64, time: &str) -> String {
    format!("{}{time:0>20}", prefix_of(epoch, seq))
}

impl Hiding {
    pub(super) fn load(records: &mut Records, prefix: &str) -> Self {
        Self {
            texts: Table::load(records, format!("{prefix}hidden/")),
            progress: Stored::load(records, format!("{prefix}hiding")),
            read: None,
            refused: Vec::new(),
        }
    }

    pub(super) fn save(&mut self, writes: &mut Vec<Write>) {
        self.texts.save(writes);
        self.progress.save(writes);
    }

    fn tail(&self, epoch: u64, from: u64) -> impl Iterator<Item = (&String, &Text)> {
        let range = prefix_of(epoch, from)..prefix_of(epoch, u64::MAX);
        self.texts.range(range).map(|(name, it)| (name, &it.text))
    }

    fn delete(&mut self, names: &[String]) {
        for name in names {
            self.texts.remove(name);
        }
    }
}

impl<C: Crypto> Room<C> {
    /// The room is not read until the texts have moved.
    pub(super) fn hide_texts(&mut self, from: u64) {
        let new = Tail { epoch: self.state.epoch, from, is_detached: false };
        let tail = self.hiding.progress.tail.get_or_insert(new);
        tail.from = tail.from.min(from);
        self.hiding.read = None;
    }

    /// Hides all texts, and exempts them from retention until they return.
    pub(super) fn detach_texts(&mut self) {
        self.hide_texts(1);
        self.hiding.progress.tail.as_mut().expect("it was just set").is_detached = true;

        let texts = &mut self.hiding.texts;
        for name in Vec::from_iter(texts.keys().cloned()) {
            let hidden = texts.remove(&name).expect("it was just listed");
            texts.insert(name, HiddenText { is_detached: true, ..hidden });
        }
    }

    pub(super) fn is_hiding_all(&self) -> bool {
        self.hiding.progress.tail.is_some_and(|it| it.from == 1)
    }

    pub(crate) fn hide_all(&mut self) {
        self.reading.restart();
        if self.is_pinned() {
            self.hide_texts(1);
        }
    }

    pub(crate) fn is_hiding(&self) -> bool {
        self.hiding.progress.tail.is_some()
    }

    pub(super) fn refuse_once_hidden(&mut self, cx: &mut Context<C>, id: String, error: &Failure) {
        if self.is_hiding() {
            self.hiding.refused.push((id, error.clone()));
        } else {
            cx.done(id, Err(error.clone()));
        }
    }

    pub(crate) fn poll_hiding(&mut self, cx: &mut Context<C>) {
        let Some(tail) = self.hiding.progress.tail else { return };
        cx.out.wake_at = cx.now;
        match self.hiding.read {
            None => self.hiding.read = Some(cx.read_texts(&self.name, tail.from, SEQ_MAX)),
            // A host that was written for the first release answers no read. Its texts are deleted, as they were then.
            Some(id) => self.on_tail(cx, id, &[]),
        }
    }

    pub(crate) fn on_tail(&mut self, cx: &mut Context<C>, id: u64, texts: &[Text]) {
        if self.hiding.read.take_if(|it| *it == id).is_none() {
            return;
        }

        let tail = self.hiding.progress.tail.take().expect("it was being read");
        let day = self.hiding.progress.days;
        for text in texts.iter().filter(|it| it.body.is_some()) {
            let name = name_of(tail.epoch, text.seq, &text.time);
            self.hiding
                .texts
                .insert(name, HiddenText { text: text.clone(), day, is_detached: tail.is_detached });
        }
        self.drop_texts(cx, tail.from);
        self.doubt_texts();
        self.begin_review();

        for (id, error) in std::mem::take(&mut self.hiding.refused) {
            cx.done(id, Err(error));
        }
    }

    pub(super) fn begin_review(&mut self) {
        if !self.hiding.texts.is_empty() {
            self.hiding.progress.review_from = Some(1);
        }
    }

    /// The next hidden text that the cursor has passed, and that may have an entry.
    pub(super) fn next_review(&self) -> Option<u64> {
        let from = self.hiding.progress.review_from?.max(self.state.first);
        let (_, text) = self.hiding.tail(self.state.epoch, from).next()?;
        (text.seq <= self.state.seq).then_some(text.seq)
    }

    /// The caller has read the room to its head, so later entries are new and have no hidden texts.
    pub(super) fn end_review(&mut self) {
        if self.hiding.progress.review_from.is_some() && self.next_review().is_none() {
            self.hiding.progress.review_from = None;
        }
    }

    /// Whether no text is about to be hidden or to return.
    pub(super) fn are_texts_settled(&self) -> bool {
        !self.is_hiding() && self.hiding.progress.review_from.is_none()
    }

    /// Brings back the texts of a page of history.
    pub(super) fn review(&mut self, cx: &mut Context<C>, entries: &[Value]) {
        if self.hiding.texts.is_empty() {
            return;
        }

        let mut has_returned = false;
        for entry in entries {
            let seq = entry.number("seq");
            if self.next_review() == Some(seq) {
                self.hiding.progress.review_from = Some(seq + 1);
            }

            let name = name_of(self.state.epoch, seq, entry.text("time"));
            if !self.hiding.texts.contains_key(&name) {
                continue;
            }
            let HiddenText { text, .. } = self.hiding.texts.remove(&name).expect("it was just found");
            if entry["erased"] == true {
                self.erase_hidden_edits(seq);
            } else {
                cx.out.writes.push(Write::Text { text });
                has_returned = true;
            }
        }

        if has_returned {
            cx.emit(Event::Imported);
        }
    }

    /// Whether texts with the entry's sequence are hidden, and none of them is the entry's.
    pub(super) fn replaces_hidden_text(&self, entry: &Value) -> bool {
        let seq = entry.number("seq");
        let is_taken = self.hiding.tail(self.state.epoch, seq).next().is_some_and(|(_, it)| it.seq == seq);
        is_taken && !self.hiding.texts.contains_key(&name_of(self.state.epoch, seq, entry.text("time")))
    }

    /// The log may have lost an edit of an erased message. A hidden message with that sequence is another, and keeps its edits.
    pub(super) fn erase_hidden_edits(&mut self, message: u64) {
        let later = || self.hiding.tail(self.state.epoch, message);
        if later().next().is_some_and(|(_, it)| it.seq != message) {
            let edits = later().filter(|(_, it)| it.message == message);
            let names = Vec::from_iter(edits.map(|(name, _)| name.clone()));
            self.hiding.delete(&names);
        }
    }

    pub(super) fn expire_hidden(&mut self, first: u64) {
        let range = prefix_of(self.state.epoch, 0)..prefix_of(self.state.epoch, first);
        let expired = self.hiding.texts.range(range).filter(|(_, it)| !it.is_detached);
        let names = Vec::from_iter(expired.map(|(name, _)| name.clone()));
        self.hiding.delete(&names);
    }

    pub(super) fn age_hidden(&mut self, now: u64) {
        let Hiding { texts, progress, .. } = &mut self.hiding;
        if texts.is_empty() || now.abs_diff(progress.counted_at) < DAY {
            return;
        }
        progress.days += 1;
        progress.counted_at = now;

        let old = texts.iter().filter(|(_, it)| progress.days > it.day + GRACE_DAYS);
        let names = Vec::from_iter(old.map(|(name, _)| name.clone()));
        self.hiding.delete(&names);
    }
}

//! Finding the texts that this device lacks, and asking for them.
//!
//! Invariant: an ask's private key is stored before the ask is sent. The ask follows its messages in the log, so it lasts as
//! long as they do, and need not be repeated for a supplier that is offline.

use serde::{Deserialize, Serialize};

use super::{Excerpt, Job, PAUSE, Task, text_of};
use crate::answers::{Ask, SPANS_MAX, WINDOW};
use crate::api::{Text, Unreadable, Write};
use crate::context::Context;
use crate::crypto::{Crypto, Key};
use crate::json::Members as _;
use crate::room::{Room, SEQ_MAX};
use crate::spans::{Span, Spans};
use crate::storage::{Records, Stored, Table};

/// A new device asks for this many entries before its cursor, and for earlier ones once the application reads them.
const RECENT: u64 = 1_000;
/// Beyond this many open asks, a new one takes over the oldest.
pub(super) const ASKS_MAX: usize = 16;
/// The spans in which missing texts are stored.
const FRAGMENTS_MAX: usize = 256;
/// How often in a row it asks again because of a useless answer.
const RETRIES_MAX: u32 = 3;

#[derive(Default, Serialize, Deserialize)]
struct Gaps {
    /// The user was no member before this time.
    joined: u64,
    /// The entries before this device's time, which nobody has wanted yet.
    skipped: Spans,
    /// The entries that may lack their texts.
    doubted: Spans,
    /// The entries that do, and are to be asked for.
    wanted: Spans,
    retries: u32,
    /// The application has ordered the next ask.
    #[serde(default)]
    is_ordered: bool,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct OpenAsk {
    pub(super) seed: Key,
    key: Key,
    /// The texts that are missing, or that only their author's answer would verify.
    pub(super) seqs: Spans,
    is_sent: bool,
    #[serde(default)]
    may_expire: bool,
}

pub(super) struct Asking {
    gaps: Stored<Gaps>,
    /// Oldest first.
    asks: Table<OpenAsk>,
    due: Option<u64>,
    /// It has asked since it was last in the group. Nobody answers until it is in the group again.
    has_asked_outside: bool,
}

impl Asking {
    pub(super) fn load(records: &mut Records, prefix: &str) -> Self {
        Self {
            gaps: Stored::load(records, format!("{prefix}gaps")),
            asks: Table::load(records, format!("{prefix}ask/")),
            due: None,
            has_asked_outside: false,
        }
    }

    pub(super) fn save(&mut self, writes: &mut Vec<Write>) {
        self.gaps.save(writes);
        self.asks.save(writes);
    }

    pub(super) fn find(&self, key: &Key) -> Option<&OpenAsk> {
        self.asks.values().find(|it| it.key == *key)
    }

    pub(super) fn pause_until(&mut self, time: u64) {
        self.due = Some(time);
    }

    /// These texts are no longer needed. An ask's key goes with its last text.
    pub(super) fn forget(&mut self, seqs: &Spans) {
        if !self.gaps.wanted.is_empty() {
            self.gaps.wanted = self.gaps.wanted.without(seqs);
        }

        for (name, ask) in (*self.asks).clone() {
            let rest = ask.seqs.without(seqs);
            if rest.is_empty() {
                self.asks.remove(&name);
            } else if rest != ask.seqs {
                self.asks.insert(name, OpenAsk { seqs: rest, ..ask });
            }
        }
    }

    /// An answer has claimed these texts without supplying them, so other devices may have kept silent.
    pub(super) fn retry(&mut self, seqs: &Spans) {
        if !seqs.is_empty() && self.gaps.retries <= RETRIES_MAX {
            self.gaps.doubted.add_all(seqs);
        }
    }

    fn doubt(&mut self, seqs: &Spans) {
        if !seqs.is_empty() {
            self.gaps.doubted.add_all(seqs);
            self.gaps.doubted.coarsen(FRAGMENTS_MAX);
            self.gaps.skipped = self.gaps.skipped.without(seqs);
            self.gaps.retries = 0;
        }
    }

    fn open_ask(&mut self, crypto: &mut impl Crypto, may_expire: bool) {
        let mut seqs = std::mem::take(&mut self.gaps.wanted);
        if self.asks.len() >= ASKS_MAX {
            seqs.add_all(&self.asks.take(&|_| true).expect("there are some").seqs);
            seqs.coarsen(FRAGMENTS_MAX);
        }

        let seed = crypto.random();
        self.asks.push(OpenAsk { seed, key: crypto.encryption_key(&seed), seqs, is_sent: false, may_expire });
        self.gaps.retries += 1;
    }
}

/// The causes for which texts may be missing.
impl<C: Crypto> Room<C> {
    pub(in crate::room) fn miss_text(&mut self, seq: u64) {
        self.resending.asking.doubt(&Spans::between(seq, seq));
    }

    /// The room is new to this device, or another has taken its name.
    pub(in crate::room) fn reset_resending(&mut self, cx: &mut Context<C>, first_joined: u64) {
        let all = Spans::between(0, u64::MAX);
        self.drop_job(cx);
        self.resending.supplying.forget(&all);
        self.resending.asking.forget(&all);

        let is_ordered = self.resending.asking.gaps.is_ordered && !self.is_pinned();
        *self.resending.asking.gaps = Gaps { joined: first_joined, is_ordered, ..Gaps::default() };
    }

    /// The cursor begins after this entry.
    pub(in crate::room) fn skip_texts(&mut self, last: u64) {
        let asking = &mut self.resending.asking;
        asking.gaps.skipped = Spans::between(1, last);
        if self.state.time > asking.gaps.joined {
            asking.doubt(&Spans::between(last.saturating_sub(RECENT) + 1, last));
        }
    }

    /// The application reads a page that ends with this entry.
    pub(in crate::room) fn want_page(&mut self, last: u64) {
        let start = last - last % WINDOW;
        let pages = Spans::between(start.saturating_sub(WINDOW), start.saturating_add(WINDOW - 1));
        let asking = &mut self.resending.asking;
        asking.doubt(&asking.gaps.skipped.within(&pages));
    }

    /// The cluster may have lost asks or their answers.
    pub(in crate::room) fn repeat_asks(&mut self, cx: &mut Context<C>) {
        self.drop_job(cx);
        let asking = &mut self.resending.asking;
        for ask in (*asking.asks).clone().values() {
            asking.doubt(&ask.seqs);
        }
    }

    /// The store may have dropped texts whose entries the log has.
    pub(in crate::room) fn doubt_texts(&mut self) {
        let asking = &mut self.resending.asking;
        asking.doubt(&Spans::between(1, SEQ_MAX).without(&asking.gaps.skipped));
    }

    pub(crate) fn ask_again(&mut self, cx: &mut Context<C>, id: String) {
        self.resending.asking.doubt(&Spans::between(1, SEQ_MAX));
        self.resending.asking.gaps.is_ordered = true;
        self.resending.asking.has_asked_outside = false;
        self.resending.asking.due = None;
        self.sync(cx, id, None);
    }
}

impl<C: Crypto> Room<C> {
    pub(super) fn begin_asking(&mut self, cx: &mut Context<C>) -> Option<Job> {
        self.resending.asking.has_asked_outside &= !self.is_current();
        let is_near_limit = self.is_near_limit();
        let is_sendable = |ask: &OpenAsk| !ask.is_sent && (ask.may_expire || !is_near_limit);

        let Asking { gaps, asks, due, has_asked_outside } = &mut self.resending.asking;
        let has_gaps = !gaps.doubted.is_empty() || !gaps.wanted.is_empty();
        let may_open = gaps.is_ordered || (has_gaps && !is_near_limit);
        let is_idle = !may_open && !asks.values().any(is_sendable);
        if is_idle || *has_asked_outside {
            *due = None;
            return None;
        }
        // The pause gathers the misses of one absence, and an import may still bring their texts.
        if !cx.is_due(*due.get_or_insert(cx.now + PAUSE)) || self.is_importing() || cx.is_restoring {
            return None;
        }

        let kept = self.kept();
        let asking = &mut self.resending.asking;
        asking.gaps.doubted = asking.gaps.doubted.within(&kept);
        if let Some(span) = asking.gaps.doubted.top(WINDOW) {
            return Some(self.read_entries(cx, Job::new(Task::Survey, span)));
        }

        self.require_retention(cx)?;
        let asking = &mut self.resending.asking;
        asking.gaps.is_ordered = false;
        if may_open && !asking.gaps.wanted.is_empty() {
            asking.open_ask(&mut cx.crypto, is_near_limit);
        }

        let (name, open) = self.resending.asking.asks.iter().find(|(_, it)| is_sendable(it))?;
        let mut ask = Ask { key: open.key, seqs: open.seqs.clone(), may_expire: open.may_expire };
        ask.seqs.coarsen(SPANS_MAX);
        self.send_unfenced(cx, &self.sign(cx, &ask.encode()));
        Some(Job::new(Task::Ask(name.clone()), ask.seqs.top(WINDOW)?))
    }

    pub(super) fn survey(&mut self, excerpt: &Excerpt, texts: &[Text]) {
        let gaps = &mut *self.resending.asking.gaps;
        let Span { from, to } = excerpt.span;
        for entry in (from..=to).filter(|it| gaps.doubted.contains(*it)).filter_map(|it| excerpt.entry(it)) {
            let is_missing =
                text_of(texts, entry).is_none_or(|it| it.unreadable == Some(Unreadable::MissedKeys));
            if is_missing && entry.number("time") >= gaps.joined {
                gaps.wanted.add(entry.number("seq"));
            }
        }
        gaps.wanted.coarsen(FRAGMENTS_MAX);

        let is_before_joining = excerpt.entries[0].number("time") < gaps.joined;
        gaps.doubted.remove(Span { from: if is_before_joining { 0 } else { from }, to });
    }

    pub(super) fn on_asked(&mut self, name: &str) {
        self.resending.asking.has_asked_outside = !self.is_current();
        let asking = &mut self.resending.asking;
        asking.due = None;
        if let Some(ask) = asking.asks.get(name).cloned() {
            asking.asks.insert(name.into(), OpenAsk { is_sent: true, ..ask });
        }
    }
}

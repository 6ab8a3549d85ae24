//! The asks of other devices, and this device's answers.
//!
//! Invariant: an answer goes only to an approved device that a new message would reach too, and has only texts that were meant
//! for its user.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::asking::ASKS_MAX;
use super::audiences::is_own;
use super::{Excerpt, Job, PAUSE, Task, is_sibling};
use crate::answers::{Answer, Ask, COPIES_MAX, WINDOW, encrypt_copies, encrypt_text};
use crate::api::{Text, Write};
use crate::context::Context;
use crate::crypto::{Crypto, Key};
use crate::envelope::{PART_BYTES, digest, hex};
use crate::identity::Credential;
use crate::json::Members as _;
use crate::lists::{LINE_MAX, join_fitting};
use crate::room::Room;
use crate::spans::{Span, Spans};
use crate::storage::{Records, Table};
use crate::trust::Trust;
use crate::{DAY, SECOND};

/// The latest requests of one user that are kept.
const REQUESTS_MAX: usize = 4 * ASKS_MAX;
/// The answers to one user in a room within a day. They count against the supplier's stored bytes.
const ANSWERS_MAX: u32 = 200;
/// Even in a full room, the authors answer an ask for this many entries.
const SMALL_ASK: usize = 8;
/// The time between the turns of two roles. It is longer than the pause between a device's answers.
const TURN: u64 = 2 * SECOND;
/// An upper bound of an answer's bytes besides its copies.
const ANSWER_OVERHEAD: usize = 640;
const SPREAD_PER_READER: u64 = SECOND / 4;

/// The capacity in which a device answers. The earlier roles preserve the author's identity, so they go first unless the request is frugal.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    /// It has the asker's identity.
    Sibling,
    Author,
    Forwarder,
}

/// The part of an ask that this device has neither examined nor seen answered.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Request {
    asker: Vec<u8>,
    key: Key,
    /// The sequence of the ask.
    seq: u64,
    /// What is left for it as a sibling or an author.
    to_vouch: Spans,
    to_forward: Spans,
    #[serde(default)]
    may_expire: bool,
    /// One device forwards all that it can, because an answer from each author would expire too many entries.
    #[serde(default)]
    is_frugal: bool,
}

impl Request {
    fn user(&self) -> &str {
        Credential::parse(&self.asker).map_or("", |it| it.user)
    }

    fn role(&self, cx: &Context<impl Crypto>) -> Role {
        if Credential::parse(&self.asker).is_some_and(|it| is_sibling(cx, it)) {
            Role::Sibling
        } else if self.to_vouch.is_empty() || (self.is_frugal && !self.to_forward.is_empty()) {
            Role::Forwarder
        } else {
            Role::Author
        }
    }

    fn left(&self, role: Role) -> &Spans {
        if role == Role::Forwarder { &self.to_forward } else { &self.to_vouch }
    }
}

/// The texts for one answer, in order.
pub(super) struct Supply {
    request: String,
    user: String,
    role: Role,
    texts: Vec<Text>,
    /// The part of the request that the answer settles.
    span: Span,
}

impl Supply {
    /// Leaves the other texts to the next answer.
    fn keep_newest(&mut self, count: usize) {
        if let Some(last) = self.texts.drain(..self.texts.len() - count).next_back() {
            self.span.from = last.seq + 1;
        }
    }
}

#[derive(Clone, Copy, Serialize, Deserialize)]
struct Budget {
    since: u64,
    answers: u32,
}

/// When this device acts on a request.
#[derive(Clone, Copy)]
enum Turn {
    At(u64),
    /// The asker was not in the group at this basis.
    After(u64),
}

pub(super) struct Supplying {
    /// By the digest of the key and the asker, because anyone can copy a key.
    requests: Table<Request>,
    /// By the digest of the user.
    budgets: Table<Budget>,
    turns: BTreeMap<String, Turn>,
    resume_at: u64,
    /// It has texts to supply, and waits for a comparison of the group with the members' devices.
    needs_comparison: bool,
    /// The server has refused an answer as too large.
    omits_lists: bool,
}

impl Supplying {
    pub(super) fn load(records: &mut Records, prefix: &str) -> Self {
        Self {
            requests: Table::load(records, format!("{prefix}request/")),
            budgets: Table::load(records, format!("{prefix}budget/")),
            turns: BTreeMap::new(),
            resume_at: 0,
            needs_comparison: false,
            omits_lists: false,
        }
    }

    pub(super) fn save(&mut self, writes: &mut Vec<Write>) {
        self.requests.save(writes);
        self.budgets.save(writes);
    }

    pub(super) fn pause_until(&mut self, time: u64) {
        self.resume_at = time;
    }

    pub(super) fn forget(&mut self, seqs: &Spans) {
        for name in Vec::from_iter(self.requests.keys().cloned()) {
            self.reduce(&name, seqs, seqs);
        }
    }

    fn reduce(&mut self, name: &str, vouched: &Spans, forwarded: &Spans) {
        let Some(old) = self.requests.get(name) else { return };
        let new = Request {
            to_vouch: old.to_vouch.without(vouched),
            to_forward: old.to_forward.without(forwarded),
            ..old.clone()
        };
        if new.to_vouch.is_empty() != old.to_vouch.is_empty() {
            self.turns.remove(name);
        }

        if new.to_vouch.is_empty() && new.to_forward.is_empty() {
            self.remove(name);
        } else if new != *old {
            self.requests.insert(name.into(), new);
        }
    }

    fn remove(&mut self, name: &str) {
        self.requests.remove(name);
        self.turns.remove(name);
        self.needs_comparison = false;
    }

    fn settle(&mut self, supply: &Supply) {
        let all = Spans::between(supply.span.from, supply.span.to);
        let none = Spans::default();
        match supply.role {
            Role::Sibling => self.reduce(&supply.request, &all, &all),
            Role::Author => self.reduce(&supply.request, &all, &none),
            Role::Forwarder => self.reduce(&supply.request, &none, &all),
        }
    }

    fn budget(&self, user: &str, now: u64) -> Budget {
        let stored = self.budgets.get(&hex(&digest(user.as_bytes()))).copied();
        stored.filter(|it| now.abs_diff(it.since) < DAY).unwrap_or(Budget { since: now, answers: 0 })
    }

    fn spend(&mut self, user: &str, now: u64) {
        let budget = self.budget(user, now);
        self.budgets.remove_all(&|it| now.abs_diff(it.since) >= DAY);
        self.budgets.insert(hex(&digest(user.as_bytes())), Budget { answers: budget.answers + 1, ..budget });
    }
}

/// The log's asks and answers.
impl<C: Crypto> Room<C> {
    pub(super) fn on_ask(&mut self, cx: &Context<C>, asker: Vec<u8>, ask: &Ask) {
        let name = hex(&digest(&[&ask.key[..], &asker].concat())[..16]);
        let seqs = ask.seqs.within(&self.kept());
        let supplying = &mut self.resending.supplying;
        if asker == cx.keys.credential || seqs.is_empty() || supplying.requests.contains_key(&name) {
            return;
        }

        let is_frugal = ask.may_expire && seqs.numbers().nth(SMALL_ASK).is_some();
        let request = Request {
            asker,
            key: ask.key,
            seq: self.state.seq,
            to_vouch: seqs.clone(),
            to_forward: seqs,
            may_expire: ask.may_expire,
            is_frugal,
        };
        let of_user = || supplying.requests.iter().filter(|(_, it)| it.user() == request.user());
        if of_user().count() >= REQUESTS_MAX {
            let oldest = of_user().min_by_key(|(_, it)| it.seq).expect("there are some").0.clone();
            supplying.remove(&oldest);
        }
        supplying.requests.insert(name, request);
    }

    /// Unless the request is frugal, a forwarder's answer does not silence the author, whose answer replaces a false text.
    pub(super) fn on_answer_to_other(
        &mut self,
        cx: &Context<C>,
        entry: &Value,
        data: &[u8],
        answer: &Answer,
    ) {
        let requests = self.resending.supplying.requests.iter().filter(|(_, it)| it.key == answer.key);
        let names = Vec::from_iter(requests.map(|(name, _)| name.clone()));
        let Some(bytes) = names.first().and_then(|_| self.signer_of(cx, entry, data)) else { return };
        let Some(signer) = Credential::parse(&bytes).filter(|it| self.is_reader(cx, *it)) else { return };
        if !cx.is_approved(signer.user, &hex(signer.identity)) {
            return;
        }

        let supplying = &mut self.resending.supplying;
        for name in names {
            let request = &supplying.requests[&name];
            let is_by_asker =
                Credential::parse(&request.asker).is_some_and(|it| it.identity == signer.identity);
            let role = request.role(cx);
            let suffices = role != Role::Sibling && request.is_frugal;
            let vouches = suffices || is_by_asker || (answer.is_by_author && is_sibling(cx, signer));

            // Another device is doing the same work, and will probably continue.
            let is_rival = (vouches || role == Role::Forwarder) && bytes != cx.keys.credential;
            if is_rival && !answer.seqs.within(request.left(role)).is_empty() {
                supplying.turns.remove(&name);
            }

            let vouched = if vouches { answer.seqs.clone() } else { Spans::default() };
            supplying.reduce(&name, &vouched, &answer.seqs);
        }
    }
}

/// This device's answers.
impl<C: Crypto> Room<C> {
    pub(in crate::room) fn must_compare_to_supply(&self, now: u64) -> bool {
        self.resending.supplying.needs_comparison && !self.may_encrypt(now)
    }

    pub(super) fn begin_supplying(&mut self, cx: &mut Context<C>) -> Option<Job> {
        if self.must_compare_to_supply(cx.now) || !cx.is_due(self.resending.supplying.resume_at) {
            return None;
        }
        self.resending.supplying.needs_comparison = false;

        let names = Vec::from_iter(self.resending.supplying.requests.keys().cloned());
        let name = names.into_iter().find(|it| self.has_turn(cx, it))?;
        let request = &self.resending.supplying.requests[&name];
        let span = request.left(request.role(cx)).top(WINDOW)?;
        Some(self.read_stored(cx, Job::new(Task::Select(name), span)))
    }

    fn lacks_space_for(&self, request: &Request) -> bool {
        !request.may_expire && self.is_near_limit()
    }

    fn has_turn(&mut self, cx: &mut Context<C>, name: &str) -> bool {
        if self.lacks_space_for(&self.resending.supplying.requests[name]) {
            return false;
        }

        let supplying = &mut self.resending.supplying;
        let request = &supplying.requests[name];
        let time = match supplying.turns.get(name) {
            Some(Turn::After(basis)) if *basis == self.state.basis => return false,
            Some(Turn::At(time)) => *time,
            _ => match request.role(cx) {
                Role::Sibling => cx.within(TURN / 2),
                Role::Author => cx.within(TURN / 2) + TURN,
                Role::Forwarder => cx.within(SPREAD_PER_READER * (1 + self.readers.len() as u64)) + TURN,
            },
        };
        supplying.turns.insert(name.into(), Turn::At(time));

        // The comparison decides about an identity that this device has not seen.
        let may_be_approved = Credential::parse(&request.asker).is_some_and(|it| {
            let identity = hex(it.identity);
            cx.is_approved(it.user, &identity) || cx.trust(it.user, &identity).is_none()
        });
        let budget = supplying.budget(request.user(), cx.now);
        may_be_approved && cx.is_due(time) && (budget.answers < ANSWERS_MAX || cx.is_due(budget.since + DAY))
    }

    pub(super) fn select(
        &mut self,
        cx: &mut Context<C>,
        name: String,
        span: Span,
        stored: &[Text],
    ) -> Option<Job> {
        self.record_group_audience(&mut cx.crypto);

        let request = self.resending.supplying.requests.get(&name)?;
        let role = request.role(cx);
        let is_offered = |text: &&Text| match role {
            Role::Sibling => true,
            Role::Author => is_own(cx, text),
            Role::Forwarder => !is_own(cx, text) && text.forwarded_by.is_none() && !is_rejected(cx, text),
        };
        let asked = stored.iter().filter(|it| it.body.is_some() && request.left(role).contains(it.seq));
        let mut texts = Vec::from_iter(asked.filter(is_offered).cloned());

        let asker = Credential::parse(&request.asker)?;
        let is_undecided = !texts.is_empty() && !cx.is_approved(asker.user, &hex(asker.identity));
        if role != Role::Sibling {
            self.resending.audiences.retain_entitled(cx, asker, &mut texts);
            for text in &mut texts {
                // Whom this device trusts is not the asker's concern.
                text.identity = None;
                text.approved = false;
            }
        }

        // The newest go first: under a limit by number, each answer makes the oldest entries expire.
        let mut supply = Supply { request: name, user: asker.user.into(), role, texts, span };
        supply.keep_newest(count_fitting(
            supply.texts.iter().map(|it| it.body.as_ref().map_or(0, String::len)),
        ));
        if supply.texts.is_empty() && !is_undecided {
            self.resending.supplying.settle(&supply);
            return None;
        }

        self.admit_asker(cx, &supply.request)?;
        self.require_retention(cx)?;

        let span = Span { from: supply.texts.first()?.seq, to: supply.texts.last()?.seq };
        Some(self.read_entries(cx, Job::new(Task::Encrypt(supply), span)))
    }

    /// The key of a request whose asker may be answered now. Otherwise the request waits for what is lacking.
    fn admit_asker(&mut self, cx: &mut Context<C>, name: &str) -> Option<Key> {
        let request =
            self.resending.supplying.requests.get(name).filter(|it| !self.lacks_space_for(it))?.clone();
        let asker = Credential::parse(&request.asker)?;
        let is_in_group = self.leaves(&mut cx.crypto).iter().any(|it| it.credential == request.asker);

        if cx.revoked.contains_key(&asker.subject()) {
            self.resending.supplying.remove(name);
        } else if !self.may_encrypt(cx.now) && (is_in_group || !self.is_current()) {
            self.resending.supplying.needs_comparison = true;
        } else if !is_in_group {
            self.resending.supplying.turns.insert(name.into(), Turn::After(self.state.basis));
        } else if cx.is_approved(asker.user, &hex(asker.identity)) {
            return Some(request.key);
        } else {
            self.resending.supplying.turns.remove(name);
        }
        None
    }

    pub(super) fn send_answer(
        &mut self,
        cx: &mut Context<C>,
        mut supply: Supply,
        excerpt: &Excerpt,
    ) -> Option<Job> {
        let key = self.admit_asker(cx, &supply.request)?;
        let left = self.resending.supplying.requests[&supply.request].left(supply.role);
        let mut copies = Vec::new();
        supply.texts.retain(|text| {
            let entry =
                excerpt.entry(text.seq).filter(|it| it.text("time") == text.time && left.contains(text.seq));
            let copy = entry.and_then(|it| encrypt_text(&mut cx.crypto, it, text));
            copy.filter(|it| size_of::<u16>() + it.len() <= COPIES_MAX).map(|it| copies.push(it)).is_some()
        });

        let bytes_max =
            cx.options.part_bytes.unwrap_or(PART_BYTES).min(self.resending.retention?.answer_bytes_max());
        let mut count = count_fitting(copies.iter().map(|it| size_of::<u16>() + it.len()));
        while count > 0 {
            supply.keep_newest(count);
            let mut newest = copies[copies.len() - count..].to_vec();
            let Some(mut data) = self.encode_answer(cx, key, &supply, &newest) else { break };
            if count == 1 || data.len() <= bytes_max {
                if let Some(lines) = self.lists_for_answer(&supply, &newest, bytes_max) {
                    newest.push(lines.into());
                    data = self.encode_answer(cx, key, &supply, &newest).unwrap_or(data);
                }
                self.send_unfenced(cx, &data);
                return Some(Job::new(Task::Answer(supply), excerpt.span));
            }
            count /= 2;
        }

        self.resending.supplying.settle(&supply);
        None
    }

    fn encode_answer(
        &self,
        cx: &mut Context<C>,
        key: Key,
        supply: &Supply,
        copies: &[Vec<u8>],
    ) -> Option<Vec<u8>> {
        let copies = encrypt_copies(&mut cx.crypto, &key, &cx.keys.credential, copies)?;
        let mut seqs = Spans::default();
        supply.texts.iter().for_each(|it| seqs.add(it.seq));
        Some(self.sign(cx, &Answer { key, is_by_author: supply.role == Role::Author, seqs, copies }.encode()))
    }

    /// Lists take only the space that the copies leave, so they cost no entry. A forwarded text needs none.
    fn lists_for_answer(&self, supply: &Supply, copies: &[Vec<u8>], bytes_max: usize) -> Option<String> {
        if supply.role == Role::Forwarder || self.resending.supplying.omits_lists {
            return None;
        }

        let used = size_of::<u16>() + copies.iter().map(|it| size_of::<u16>() + it.len()).sum::<usize>();
        // Like its first text, an answer's first list may exceed the preferred size.
        let preferred = bytes_max.saturating_sub(ANSWER_OVERHEAD + used).max(LINE_MAX);
        let space = COPIES_MAX.checked_sub(used)?.min(preferred);
        Some(join_fitting(&self.lists().lines_of(&supply.texts), space))
    }

    /// If it is too large without lists too, the server's limit was lowered after the message was sent.
    pub(super) fn on_answer_too_large(&mut self, cx: &Context<C>, supply: &Supply) {
        if std::mem::replace(&mut self.resending.supplying.omits_lists, true) {
            self.on_supplied(cx, supply);
        }
    }

    pub(super) fn on_supplied(&mut self, cx: &Context<C>, supply: &Supply) {
        let supplying = &mut self.resending.supplying;
        supplying.spend(&supply.user, cx.now);
        supplying.settle(supply);
        supplying.pause_until(cx.now + PAUSE);
    }
}

/// A forwarded text loses its identity, so the asker could not tell that it is a known forgery.
fn is_rejected(cx: &Context<impl Crypto>, text: &Text) -> bool {
    text.identity.as_ref().is_some_and(|it| cx.trust(&text.author, it) == Some(Trust::Rejected))
}

/// How many of the last of these sizes fit an answer.
fn count_fitting(sizes: impl DoubleEndedIterator<Item = usize>) -> usize {
    let mut bytes = 0;
    let fitting = sizes.rev().take_while(|size| {
        bytes += size.min(&COPIES_MAX);
        bytes <= COPIES_MAX
    });
    fitting.count()
}

//! The answers to this device's asks.
//!
//! Invariant: a supplied text has the identity that signed the answer, or is marked as forwarded. Only a device with this
//! device's own identity can vouch for another author. A text is replaced only by an approved one, and only if it is not approved.

use data_encoding::BASE64;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Excerpt, Job, Task, is_sibling, text_of};
use crate::answers::{Answer, WINDOW, decrypt_copies, decrypt_text};
use crate::api::{Event, Text, Write};
use crate::context::Context;
use crate::crypto::{Crypto, Key};
use crate::envelope::hex;
use crate::identity::Credential;
use crate::room::Room;
use crate::room::entries::is_body;
use crate::spans::Spans;

/// With this many arrivals, it keeps no more that would have to wait.
const WAITING_MAX: usize = 256;
/// A text's group, and the members whom it has left out.
const AUDIENCES_MAX: usize = 2;

/// An answer whose signature is verified, and whose texts are not stored yet.
#[derive(Serialize, Deserialize)]
pub(super) struct Arrival {
    key: Key,
    signer: Vec<u8>,
    /// The signer was one of the room's readers when the answer was read.
    was_reader: bool,
    is_by_author: bool,
    seqs: Spans,
    /// In base64.
    copies: String,
}

#[derive(PartialEq, Eq)]
enum Admission {
    Accept,
    /// Until this device knows the room's readers, or the application has approved the signer.
    Wait,
    Refuse,
}

impl Arrival {
    /// Replaces what the supplier claims about a text's author by what its signature proves.
    fn attribute(&self, cx: &Context<impl Crypto>, mut text: Text) -> Option<Text> {
        let signer = Credential::parse(&self.signer)?;
        if is_sibling(cx, signer) {
            return Some(text);
        } else if self.is_by_author && signer.user != text.author {
            return None;
        }

        text.identity = self.is_by_author.then(|| hex(signer.identity));
        text.approved = text.identity.as_ref().is_some_and(|it| cx.is_approved(signer.user, it));
        text.forwarded_by = (!self.is_by_author).then(|| signer.user.into());
        text.audiences.truncate(AUDIENCES_MAX);
        Some(text)
    }
}

/// A text of the first release names no identity, but was verified.
fn is_final(cx: &Context<impl Crypto>, text: &Text) -> bool {
    text.forwarded_by.is_none() && (text.identity.is_none() || cx.is_text_approved(&text.into()))
}

impl<C: Crypto> Room<C> {
    pub(super) fn on_answer(&mut self, cx: &Context<C>, entry: &Value, data: &[u8], answer: Answer) {
        let Answer { key, is_by_author, seqs, copies } = answer;
        let needed = self.needed(&key, &seqs);
        if needed.is_empty() {
            return;
        }
        let Some(signer) = self.signer_of(cx, entry, data) else {
            return self.resending.asking.retry(&needed);
        };

        let was_reader = Credential::parse(&signer).is_some_and(|it| self.is_reader(cx, it));
        let arrival = Arrival { key, signer, was_reader, is_by_author, seqs, copies: BASE64.encode(&copies) };
        if self.resending.arrivals.len() < WAITING_MAX || self.admission(cx, &arrival) == Admission::Accept {
            self.resending.arrivals.push(arrival);
        } else {
            self.resending.asking.retry(&needed);
        }
    }

    /// The sequences of an answer for which its ask is still open.
    fn needed(&self, key: &Key, seqs: &Spans) -> Spans {
        self.resending
            .asking
            .find(key)
            .map(|it| seqs.within(&it.seqs).within(&self.kept()))
            .unwrap_or_default()
    }

    fn admission(&self, cx: &Context<C>, arrival: &Arrival) -> Admission {
        let Some(signer) = Credential::parse(&arrival.signer) else { return Admission::Refuse };
        if self.resending.asking.find(&arrival.key).is_none() || cx.revoked.contains_key(&signer.subject()) {
            Admission::Refuse
        } else if !arrival.was_reader && !self.is_reader(cx, signer) {
            if self.is_current() { Admission::Refuse } else { Admission::Wait }
        } else if arrival.is_by_author || cx.is_approved(signer.user, &hex(signer.identity)) {
            Admission::Accept
        } else {
            // `forwarded_by` names only a user, so it must not stand for an identity that the server has made up.
            Admission::Wait
        }
    }

    pub(super) fn begin_receiving(&mut self, cx: &mut Context<C>) -> Option<Job> {
        loop {
            let mut arrivals = self.resending.arrivals.iter();
            let (name, arrival) = arrivals.find(|(_, it)| self.admission(cx, it) != Admission::Wait)?;
            let name = name.clone();
            let needed = self.needed(&arrival.key, &arrival.seqs);
            if let Some(span) =
                needed.top(WINDOW).filter(|_| self.admission(cx, arrival) == Admission::Accept)
            {
                return Some(self.read_entries(cx, Job::new(Task::Receive(name), span)));
            }

            self.resending.arrivals.remove(&name);
            self.resending.asking.retry(&needed);
        }
    }

    pub(super) fn receive(&mut self, cx: &mut Context<C>, name: &str, excerpt: &Excerpt, stored: &[Text]) {
        if self.admission(cx, &self.resending.arrivals[name]) != Admission::Accept {
            return;
        }
        let arrival = self.resending.arrivals.remove(name).expect("it was just read");
        let needed = self.needed(&arrival.key, &arrival.seqs);
        let supplied = self.open_arrival(cx, &arrival, excerpt).unwrap_or_default();

        let mut settled = Spans::default();
        let mut withheld = Spans::default();
        let mut has_stored = false;
        for seq in needed.numbers() {
            let Some(entry) = excerpt.entry(seq) else {
                settled.add(seq);
                continue;
            };

            let old = text_of(stored, entry).filter(|it| it.body.is_some());
            let is_better = |new: &&Text| old.is_none_or(|old| !is_final(cx, old) && is_final(cx, new));
            let new = text_of(&supplied, entry).filter(is_better);
            if let Some(text) = new {
                self.keep_audiences(text);
                cx.out.writes.push(Write::Text { text: text.clone() });
                has_stored = true;
            }

            match new.or(old) {
                Some(text) if is_final(cx, text) => settled.add(seq),
                Some(_) => {}
                None => withheld.add(seq),
            }
        }

        self.resending.asking.forget(&settled);
        self.resending.asking.retry(&withheld);
        if has_stored {
            cx.emit(Event::Imported);
        }
    }

    fn open_arrival(&mut self, cx: &Context<C>, arrival: &Arrival, excerpt: &Excerpt) -> Option<Vec<Text>> {
        let seed = &self.resending.asking.find(&arrival.key)?.seed;
        let encrypted = BASE64.decode(arrival.copies.as_bytes()).ok()?;
        let copies = decrypt_copies(&cx.crypto, seed, &arrival.signer, &encrypted)?;
        if let Some(lines) = copies.get(arrival.seqs.numbers().count()).and_then(|it| str::from_utf8(it).ok())
        {
            self.resending.audiences.lists.import_bounded(lines, self.state.seq);
        }

        let texts = arrival.seqs.numbers().zip(copies).filter_map(|(seq, copy)| {
            let entry = excerpt.entry(seq)?;
            let text = decrypt_text(&cx.crypto, entry, self.empty_text(entry), &copy)?;
            arrival.attribute(cx, text).filter(|it| it.body.as_deref().is_some_and(is_body))
        });
        Some(texts.collect())
    }
}

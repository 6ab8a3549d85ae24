//! Asking for missed texts, and supplying them to other devices. See `docs/internals/resending.md`.
//!
//! Invariant: a room does one job at a time, and a job stores nothing until it ends. So it can be dropped at any moment.

mod asking;
mod audiences;
mod receiving;
mod retention;
mod statements;
mod supplying;

use data_encoding::BASE64;
use serde_json::{Value, json};

use self::asking::Asking;
use self::audiences::Audiences;
pub(super) use self::audiences::Recipients;
use self::receiving::Arrival;
use self::retention::Retention;
use self::supplying::{Supply, Supplying};
use super::Room;
use crate::answers::{self, Answer, Ask};
use crate::api::{Text, Write};
use crate::calls::Lane;
use crate::context::Context;
use crate::crypto::Crypto;
use crate::envelope::{digest, group_prefix, hex};
use crate::failure::Failure;
use crate::identity::Credential;
use crate::json::Members as _;
use crate::spans::{Span, Spans};
use crate::storage::{Records, Table};
use crate::{HOUR, SECOND};

/// The pause after a handshake. It leaves half of the server's default limit to commits.
const PAUSE: u64 = SECOND;

/// A part of the log that a job has read.
struct Excerpt {
    span: Span,
    entries: Vec<Value>,
    /// The entries whose erasure the cursor has passed since the job began.
    erased: Spans,
    /// The entries before this one have expired since. Unlike an erasure, that leaves their edits.
    first: u64,
}

impl Excerpt {
    fn next_seq(&self) -> u64 {
        self.span.from + self.entries.len() as u64
    }

    /// The entry of a text, unless it is erased or has expired.
    fn entry(&self, seq: u64) -> Option<&Value> {
        let entry = self.entries.get(usize::try_from(seq.checked_sub(self.span.from)?).ok()?)?;
        let message = super::entries::message_of(entry)?;
        let is_erased = entry["erased"] == true || self.erased.contains(seq) || self.erased.contains(message);
        (!is_erased && seq >= self.first).then_some(entry)
    }
}

enum Task {
    /// Reads entries and then texts, to find which texts are missing.
    Survey,
    /// Sends the ask with this name.
    Ask(String),
    /// Reads entries and then texts, to store those of the arrival with this name.
    Receive(String),
    /// Reads texts, to choose some for the request with this name.
    Select(String),
    /// Reads the entries of the chosen texts.
    Encrypt(Supply),
    /// Sends their answer.
    Answer(Supply),
}

struct Job {
    task: Task,
    excerpt: Excerpt,
    /// The id of its read of texts.
    read: Option<u64>,
}

impl Job {
    fn new(task: Task, span: Span) -> Self {
        let excerpt = Excerpt { span, entries: Vec::new(), erased: Spans::default(), first: 0 };
        Self { task, excerpt, read: None }
    }
}

pub(super) struct Resending {
    audiences: Audiences,
    asking: Asking,
    arrivals: Table<Arrival>,
    supplying: Supplying,
    retention: Option<Retention>,
    job: Option<Job>,
    resume_at: u64,
}

impl Resending {
    pub(super) fn load(records: &mut Records, room_prefix: &str) -> Self {
        let prefix = format!("{room_prefix}resending/");
        Self {
            audiences: Audiences::load(records, &prefix),
            asking: Asking::load(records, &prefix),
            arrivals: Table::load(records, format!("{prefix}arrival/")),
            supplying: Supplying::load(records, &prefix),
            retention: None,
            job: None,
            resume_at: 0,
        }
    }

    pub(super) fn save(&mut self, writes: &mut Vec<Write>) {
        self.audiences.lists.save(writes);
        self.asking.save(writes);
        self.arrivals.save(writes);
        self.supplying.save(writes);
    }

    pub(super) fn expire(&mut self, first: u64) {
        let expired = Spans::between(0, first - 1);
        self.audiences.lists.expire(first);
        self.asking.forget(&expired);
        self.supplying.forget(&expired);
        if let Some(job) = &mut self.job {
            job.excerpt.first = job.excerpt.first.max(first);
        }
    }

    pub(super) fn on_erasure(&mut self, seq: u64) {
        // The message may have had lists that some readers have not read.
        self.audiences.stated.clear();
        self.asking.forget(&Spans::between(seq, seq));
        if let Some(job) = &mut self.job {
            job.excerpt.erased.add(seq);
        }
    }
}

impl<C: Crypto> Room<C> {
    fn resending_lane(&self) -> Lane {
        Lane::Resending(self.name.clone())
    }

    fn drop_job(&mut self, cx: &mut Context<C>) {
        if self.resending.job.take().is_some() {
            let lane = self.resending_lane();
            cx.calls.forget(&|it| *it == lane);
        }
    }

    /// The sequences that have been read and have not expired.
    fn kept(&self) -> Spans {
        Spans::between(self.state.first.max(1), self.state.seq)
    }

    /// Whether the store's texts are those of the log that the server has now.
    fn may_resend(&self, cx: &Context<C>) -> bool {
        !cx.options.without_resending && !self.state.is_out && self.is_located(cx) && self.are_texts_settled()
    }

    pub(super) fn poll_resending(&mut self, cx: &mut Context<C>) {
        // A new connection forgets calls.
        let is_lost = |it: &Job| it.read.is_none() && cx.calls.count(&self.resending_lane()) == 0;
        if self.resending.job.as_ref().is_some_and(is_lost) || !self.may_resend(cx) {
            self.drop_job(cx);
        }

        let is_free = self.resending.job.is_none() && self.may_resend(cx) && self.is_caught_up(cx);
        if is_free && cx.is_listed && !cx.calls.is_busy() && cx.is_due(self.resending.resume_at) {
            self.resending.job = self
                .begin_receiving(cx)
                .or_else(|| self.begin_asking(cx))
                .or_else(|| self.begin_supplying(cx));
        }
    }

    /// Takes a handshake that is no fence.
    pub(super) fn on_resending_entry(&mut self, cx: &mut Context<C>, entry: &Value, data: &[u8]) {
        if cx.options.without_resending {
            return;
        }

        if let Some(ask) = Ask::decode(answers::content(data))
            && let Some(signer) = self.signer_of(cx, entry, data)
        {
            self.on_ask(cx, signer, &ask);
        } else if let Some(answer) = Answer::decode(answers::content(data)) {
            self.on_answer_to_other(cx, entry, data, &answer);
            self.on_answer(cx, entry, data, answer);
        }
    }

    /// The credential that has signed an ask or an answer, unless it is invalid or revoked.
    fn signer_of(&self, cx: &Context<C>, entry: &Value, data: &[u8]) -> Option<Vec<u8>> {
        let prefix = group_prefix(&self.name, self.state.epoch);
        let signer = answers::signer(&cx.crypto, entry.text("author"), &prefix, data)?;
        (!cx.revoked.contains_key(&Credential::parse(&signer)?.subject())).then_some(signer)
    }

    /// Whether the application has been told that this identity reads the room.
    fn is_reader(&self, cx: &Context<C>, credential: Credential<'_>) -> bool {
        is_sibling(cx, credential) || self.readers.contains_key(&(hex(credential.identity) + credential.user))
    }

    fn sign(&self, cx: &Context<C>, content: &[u8]) -> Vec<u8> {
        let prefix = group_prefix(&self.name, self.state.epoch);
        answers::sign(&cx.crypto, &cx.keys.seed, &cx.keys.credential, &prefix, content)
    }

    /// The basis makes the server refuse an answer that a removal has overtaken.
    fn send_unfenced(&self, cx: &mut Context<C>, data: &[u8]) {
        let params = json!({
            "room": self.name,
            "epoch": self.state.epoch,
            "idempotency_key": format!("{} {}", hex(&digest(data)[..16]), self.state.basis),
            "basis": self.state.basis,
            "fence": false,
            "data": BASE64.encode(data),
        });
        cx.calls.write(self.resending_lane(), "handshake", params);
    }

    fn read_entries(&self, cx: &mut Context<C>, job: Job) -> Job {
        let from = job.excerpt.next_seq();
        let limit = job.excerpt.span.to + 1 - from;
        let params = json!({"room": self.name, "epoch": self.state.epoch, "from": from, "limit": limit});
        cx.calls.read(self.resending_lane(), "history", params);
        job
    }

    fn read_stored(&self, cx: &mut Context<C>, job: Job) -> Job {
        Job { read: Some(cx.read_texts(&self.name, job.excerpt.span.from, job.excerpt.span.to)), ..job }
    }

    pub(crate) fn on_resending_reply(&mut self, cx: &mut Context<C>, outcome: Result<Value, Failure>) {
        let Some(job) = self.resending.job.take().filter(|_| self.may_resend(cx)) else { return };
        match (&job.task, outcome) {
            (Task::Ask(name), Ok(_)) => self.on_asked(name),
            (Task::Answer(supply), Ok(_)) => self.on_supplied(cx, supply),
            (_, Ok(page)) => self.resending.job = self.on_excerpt_page(cx, job, page.list("messages")),
            (Task::Answer(supply), Err(error)) if error.name == "body_too_large" => {
                self.on_answer_too_large(cx, supply);
            }
            (_, Err(error)) if is_outdated(&error) => self.start_over(cx),
            (Task::Ask(_), Err(_)) => self.resending.asking.pause_until(cx.now + HOUR),
            (Task::Answer(_), Err(_)) => self.resending.supplying.pause_until(cx.now + HOUR),
            (_, Err(_)) => self.resending.resume_at = cx.now + HOUR,
        }
    }

    /// The room is no longer as the job has assumed.
    fn start_over(&mut self, cx: &mut Context<C>) {
        self.resending.resume_at = cx.now + PAUSE;
        self.refresh(cx);
    }

    fn on_excerpt_page(&mut self, cx: &mut Context<C>, mut job: Job, entries: &[Value]) -> Option<Job> {
        let expected = job.excerpt.next_seq()..;
        if entries.is_empty() || entries.iter().zip(expected).any(|(it, seq)| it.number("seq") != seq) {
            self.start_over(cx);
            return None;
        }

        job.excerpt.entries.extend_from_slice(entries);
        match job.task {
            _ if job.excerpt.next_seq() <= job.excerpt.span.to => Some(self.read_entries(cx, job)),
            Task::Encrypt(supply) => self.send_answer(cx, supply, &job.excerpt),
            _ => Some(self.read_stored(cx, job)),
        }
    }

    pub(crate) fn on_resending_texts(&mut self, cx: &mut Context<C>, id: u64, texts: &[Text]) {
        let Some(job) = self.resending.job.take_if(|it| it.read == Some(id)) else { return };

        // The host has read the texts before it got this write.
        let Span { from, to } = job.excerpt.span;
        let is_newer = |it: &Write| matches!(it, Write::Text { text } if text.room == self.name && (from..=to).contains(&text.seq));
        if !self.may_resend(cx) || cx.out.writes.iter().any(is_newer) {
            return;
        }

        match job.task {
            Task::Survey => self.survey(&job.excerpt, texts),
            Task::Receive(name) => self.receive(cx, &name, &job.excerpt, texts),
            Task::Select(name) => self.resending.job = self.select(cx, name, job.excerpt.span, texts),
            Task::Ask(_) | Task::Encrypt(_) | Task::Answer(_) => unreachable!("it reads no texts"),
        }
    }
}

/// Whether a credential has this device's identity.
fn is_sibling(cx: &Context<impl Crypto>, credential: Credential<'_>) -> bool {
    cx.is_own_identity(credential.user, &hex(credential.identity))
}

fn is_outdated(error: &Failure) -> bool {
    error.name.starts_with("position_")
        || error.name.starts_with("room_")
        || ["basis_stale", "epoch_mismatch", "not_member", "banned"].contains(&&*error.name)
}

/// The stored text of an entry.
fn text_of<'a>(texts: &'a [Text], entry: &Value) -> Option<&'a Text> {
    let seq = entry.number("seq");
    texts.iter().find(|it| it.seq == seq && it.time == entry.text("time"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_is_lost_with_its_erased_message_but_outlasts_an_expired_one() {
        let mut excerpt = Job::new(Task::Survey, Span { from: 1, to: 2 }).excerpt;
        excerpt.entries = vec![json!({"seq": "1", "kind": 1}), json!({"seq": "2", "kind": 3, "parent": "1"})];

        excerpt.first = 2;
        assert_eq!([1, 2].map(|seq| excerpt.entry(seq).is_some()), [false, true]);

        excerpt.erased.add(1);
        assert!(excerpt.entry(2).is_none());
    }
}

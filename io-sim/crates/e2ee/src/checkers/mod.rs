//! What the checkers remember, and when each runs.

mod agreement;
pub(crate) mod authors;
pub(crate) mod custody;
pub(crate) mod delivery;
mod entitlement;
mod exclusion;
mod fences;
pub(crate) mod history;
pub(crate) mod integrity;
mod keys;
pub(crate) mod retries;

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use serde_json::Value;
use tigerchat_e2ee_core::crypto::{Crypto, Key};
use tigerchat_e2ee_core::{Command, Draft, Text};

pub(crate) use self::exclusion::Exclusion;
use self::exclusion::Theft;
use crate::absences::Point;
use crate::backend::Log;
use crate::host::Host;
use crate::link::number;
use crate::scenario::Suite;

/// Every body begins so.
const MARK: &str = "\"secret ";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub checker: &'static str,
    pub what: String,
}

pub(crate) type Verdict<T = ()> = Result<T, Violation>;

fn require(checker: &'static str, holds: bool, what: impl FnOnce() -> String) -> Verdict {
    if holds { Ok(()) } else { Err(Violation { checker, what: what() }) }
}

/// An entry as it was acknowledged.
#[derive(Clone, Debug)]
struct Position {
    point: Point,
    chain: Value,
}

impl Position {
    fn is_in(&self, log: &Log) -> bool {
        log.get(&self.point.seq).is_some_and(|it| it["chain"] == self.chain)
    }
}

pub(crate) struct Drafted {
    author: String,
    draft: Draft,
    /// The time of the message that it edits or answers, if it was written before any fork.
    parent_time: Option<String>,
    position: Option<Position>,
    /// The members who had no device in the group.
    left_out: Vec<String>,
    /// Its sender's application approves each reader, so no other user supplies those members.
    needs_approval: bool,
    /// It was in an outbox at a fork, or in that of a store that was restored.
    was_interrupted: bool,
    /// An older store has had it in its outbox, or has got its command again from the application.
    has_met_older_store: bool,
}

#[derive(Default)]
pub(crate) struct Ledger {
    pub(crate) drafts: Vec<Drafted>,
    pub(crate) used_keys: Vec<retries::UsedKey>,
    pub(crate) has_retention: bool,
    /// How often the cluster has got a new id.
    pub(crate) forks: usize,
    /// The exceptions that have been used and not yet reported. A `RefCell` would keep the public scenario from being `Sync`.
    exceptions: Mutex<Vec<&'static str>>,
    /// The entries that the backend has erased.
    erasures: Vec<Point>,
    /// Every device must read the drafts from this number on.
    pub(crate) calm_from: usize,
    /// The epoch after the entry of each time.
    epochs: BTreeMap<u64, String>,
    /// The ciphertext of each key.
    generations: BTreeMap<String, Vec<u8>>,
    thefts: Vec<Theft>,
    /// The messages that the backend has published itself. They have noise, or a copy of an earlier ciphertext.
    planted: Vec<Position>,
    /// The texts for which the application has asked again.
    pub(crate) asked_again: Vec<delivery::Owed>,
    /// The key of each ask of a revoked device or an impostor, with the number of forks before it.
    pub(crate) asks_of_thieves: BTreeMap<Key, usize>,
}

/// The number of the draft with this body.
fn number_of(body: &str) -> Option<usize> {
    body.strip_prefix(MARK)?.strip_suffix('"')?.parse().ok()
}

fn number_of_draft(draft: &Draft) -> usize {
    draft.body.as_deref().and_then(number_of).expect("it was drafted")
}

/// The number of the draft that a command sends.
fn number_of_send(command: &Command) -> Option<usize> {
    match command {
        Command::Send(draft) | Command::SendWith(draft, _) => Some(number_of_draft(draft)),
        _ => None,
    }
}

impl Ledger {
    pub(crate) fn draft(&mut self, sender: &Host<impl Crypto>, draft: Draft) -> Draft {
        let draft = Draft { body: Some(format!("{MARK}{}\"", self.drafts.len())), ..draft };
        self.drafts.push(Drafted {
            author: sender.user.clone(),
            needs_approval: sender.options.approval,
            draft: draft.clone(),
            parent_time: None,
            position: None,
            left_out: Vec::new(),
            was_interrupted: false,
            has_met_older_store: false,
        });
        draft
    }

    fn position(&self, result: &Value) -> Position {
        let point = Point { forks: self.forks, seq: number(&result["seq"]) };
        Position { point, chain: result["chain"].clone() }
    }

    /// Returns the draft's number.
    pub(crate) fn on_sent(&mut self, draft: &Draft, result: &Value) -> usize {
        let at = number_of_draft(draft);
        self.drafts[at].position = Some(self.position(result));
        self.drafts[at].left_out = serde_json::from_value(result["left_out"].clone()).unwrap_or_default();
        at
    }

    pub(crate) fn on_erasure(&mut self, seq: u64) {
        self.erasures.push(Point { forks: self.forks, seq });
    }

    pub(crate) fn on_interrupted<'a>(&mut self, commands: impl Iterator<Item = &'a Command>) {
        for number in commands.filter_map(number_of_send) {
            self.drafts[number].was_interrupted = true;
        }
    }

    pub(crate) fn on_older_store<'a>(&mut self, commands: impl Iterator<Item = &'a Command>) {
        for number in commands.filter_map(number_of_send) {
            self.drafts[number].has_met_older_store = true;
        }
    }

    pub(crate) fn exceptions(&self) -> MutexGuard<'_, Vec<&'static str>> {
        self.exceptions.lock().expect("no holder panics")
    }

    /// Counts the use of an exception, and returns whether there is one.
    fn excuses(&self, exception: Option<&'static str>) -> bool {
        self.exceptions().extend(exception);
        exception.is_some()
    }

    /// A device sends an interrupted draft again if its entry is lost or has expired.
    fn excuses_repeat(&self, drafted: &Drafted) -> bool {
        let may_repeat = drafted.was_interrupted && (self.has_retention || self.forks > 0);
        self.excuses(may_repeat.then_some("device-repeats-lost-draft"))
    }

    pub(crate) fn on_text(&self, host: &Host<impl Crypto>, text: &Text) -> Verdict {
        self.check_authentic(text).and_then(|()| self.check_once(host, text))
    }

    /// Takes the entries as they were first read, and as they are now. Returns the number of required deliveries.
    pub(crate) fn finish<S: Suite>(
        &self,
        suite: &S,
        hosts: &[Host<S::Crypto>],
        members: &BTreeMap<String, usize>,
        (seen, current): (&Log, &Log),
    ) -> Verdict<u64> {
        fences::check(seen)?;
        self.check_retries(current)?;
        hosts.iter().filter(|it| it.is_live()).try_for_each(|host| custody::check_hidden(host, current))?;
        self.check_committed_keys(suite, seen)?;
        self.check_exclusions(&mut suite.crypto(), seen)?;
        hosts.iter().try_for_each(|host| entitlement::check(host, seen))?;

        let audit = delivery::Audit { hosts, members, seen, current };
        hosts.iter().filter(|it| it.is_live()).map(|host| self.check_store(host, &audit)).sum()
    }
}

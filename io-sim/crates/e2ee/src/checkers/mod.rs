//! What the checkers remember, and when each runs.

mod agreement;
mod delivery;
mod exclusion;
mod fences;
pub(crate) mod integrity;
mod keys;

use std::collections::BTreeMap;

use tigerchat_e2ee_core::crypto::Crypto;
use tigerchat_e2ee_core::{Draft, Text};

pub(crate) use self::exclusion::Exclusion;
use self::exclusion::Theft;
use crate::backend::Log;
use crate::host::Host;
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

pub(crate) struct Drafted {
    author: String,
    draft: Draft,
    /// As acknowledged to its sender.
    seq: Option<u64>,
}

#[derive(Default)]
pub(crate) struct Ledger {
    pub(crate) drafts: Vec<Drafted>,
    /// Retention or a restore may take entries away before they are read.
    pub(crate) has_losses: bool,
    pub(crate) was_restored: bool,
    /// Every device must read the drafts from this number on.
    pub(crate) calm_from: usize,
    /// The epoch after the entry of each time.
    epochs: BTreeMap<u64, String>,
    /// The ciphertext of each key.
    generations: BTreeMap<String, Vec<u8>>,
    thefts: Vec<Theft>,
}

/// The number of the draft with this body.
fn number_of(body: &str) -> Option<usize> {
    body.strip_prefix(MARK)?.strip_suffix('"')?.parse().ok()
}

impl Ledger {
    pub(crate) fn draft(&mut self, author: &str, draft: Draft) -> Draft {
        let draft = Draft { body: Some(format!("{MARK}{}\"", self.drafts.len())), ..draft };
        self.drafts.push(Drafted { author: author.into(), draft: draft.clone(), seq: None });
        draft
    }

    pub(crate) fn on_sent(&mut self, draft: &Draft, seq: u64) {
        self.drafts[draft.body.as_deref().and_then(number_of).expect("it was drafted")].seq = Some(seq);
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
        self.check_committed_keys(suite, seen)?;
        self.check_exclusions(&mut suite.crypto(), seen)?;
        hosts
            .iter()
            .filter(|it| it.is_live())
            .map(|host| self.check_store(host, members[&host.user], current))
            .sum()
    }
}

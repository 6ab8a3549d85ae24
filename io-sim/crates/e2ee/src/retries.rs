//! Drafts that depend on earlier messages across a fork: retries with an application's key, and queued edits and replies.

use tigerchat_e2ee_core::{Command, Draft, SendOptions};

use crate::checkers::retries::UsedKey;
use crate::scenario::{Scenario, Suite};

const QUEUED_EDITS: usize = 4;

impl<S: Suite> Scenario<S> {
    pub(crate) fn send_with_new_key(&mut self, at: usize) {
        let first = self.ledger.drafts.len();
        self.ledger.used_keys.push(UsedKey { host: at, first, retry: None, leap: self.leap, claim: None });
        self.send_with_key_of(at, first);
    }

    pub(crate) fn retry_one_key(&mut self) -> Option<()> {
        let key = self.pick(self.ledger.repeatable_keys().collect())?;
        self.retry(key);
        Some(())
    }

    pub(crate) fn retry_all_keys(&mut self) {
        for key in Vec::from_iter(self.ledger.repeatable_keys()) {
            self.retry(key);
        }
    }

    fn retry(&mut self, key: usize) {
        let UsedKey { host, first, .. } = self.ledger.used_keys[key];
        if self.hosts[host].is_live() {
            self.ledger.used_keys[key].retry = Some(self.ledger.drafts.len());
            self.send_with_key_of(host, first);
            self.count("retries with a key");
        }
    }

    fn send_with_key_of(&mut self, at: usize, first: usize) {
        let draft = self.draft(at, Draft::default());
        let mut options = SendOptions::default();
        options.idempotency_key = Some(format!("job {first}"));
        self.command(at, Command::SendWith(draft, options));
    }

    /// Edits or answers a device's latest messages, which a fork is the most likely to lose. Returns that device.
    pub(crate) fn queue_edits(&mut self) -> Option<usize> {
        let at = self.pick((0..self.hosts.len()).filter(|at| self.hosts[*at].is_live()).collect())?;
        let messages = self.hosts[at].store.texts.values().rev().filter(|it| it.seq == it.message);

        for text in Vec::from_iter(messages.take(QUEUED_EDITS).cloned()) {
            self.send(at, text.seq, text.author == self.hosts[at].user);
        }
        Some(at)
    }
}

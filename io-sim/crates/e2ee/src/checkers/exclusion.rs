//! The `encrypted-exclusion` checker (I85): a thief with the store of a removed device and with the whole log reads nothing
//! that was sent after the removal.

use std::collections::BTreeMap;

use serde_json::Value;
use tigerchat_e2ee_core::crypto::{Crypto, Group as _};
use tigerchat_e2ee_core::envelope::{Payload, REVOKE, digest, hex};

use super::{Ledger, Position, Verdict, number_of, require};
use crate::backend::Log;
use crate::host::{Host, Store};
use crate::link::{bytes, number};

#[derive(Clone, Copy, Debug)]
pub(crate) enum Exclusion {
    /// The entries that removed the user, and that added them again.
    Between(u64, u64),
    /// The first draft after the device's revocation.
    FromDraft(usize),
}

pub(super) struct Theft {
    /// A user or a device.
    owner: String,
    store: Store,
    exclusion: Option<Exclusion>,
    /// The cluster's forks before the theft.
    forks: usize,
    /// The entry that has removed the user.
    removal: Option<Position>,
    /// The drafts whose devices had stored the revocation.
    informed: Vec<usize>,
}

impl Ledger {
    pub(crate) fn steal(&mut self, owner: &str, store: &Store) {
        self.thefts.push(Theft {
            owner: owner.into(),
            store: store.clone(),
            exclusion: None,
            forks: self.forks,
            removal: None,
            informed: Vec::new(),
        });
    }

    /// Notes the revocations that the sender of the next draft knows, unless an older store may take them away.
    pub(crate) fn note_sender(&mut self, host: &Host<impl Crypto>) {
        for theft in self.thefts.iter_mut().filter(|_| host.backup.is_none()) {
            if host.store.has_revoked(&theft.owner) {
                theft.informed.push(self.drafts.len());
            }
        }
    }

    /// The store of the latest device whose revocation has ended since the last fork.
    pub(crate) fn revoked_store(&self) -> Option<&Store> {
        let is_revoked =
            |it: &&Theft| it.forks == self.forks && matches!(it.exclusion, Some(Exclusion::FromDraft(_)));
        self.thefts.iter().rfind(is_revoked).map(|it| &it.store)
    }

    pub(crate) fn exclude(&mut self, owner: &str, exclusion: Exclusion) {
        self.thefts
            .iter_mut()
            .filter(|it| it.owner == owner && it.exclusion.is_none())
            .for_each(|it| it.exclusion = Some(exclusion));
    }

    /// Takes the result of a removal or a ban, which is null if it was refused.
    pub(crate) fn on_removal(&mut self, user: &str, result: &Value) {
        if result.is_null() {
            return;
        }

        let removal = self.position(result);
        for theft in self.thefts.iter_mut().filter(|it| it.owner == user) {
            theft.removal.get_or_insert_with(|| removal.clone());
        }
        self.exclude(user, Exclusion::Between(removal.point.seq, u64::MAX));
    }

    /// Takes the result of a message that no device has encrypted.
    pub(crate) fn on_planted(&mut self, result: &Value) {
        self.planted.push(self.position(result));
    }

    /// After a fork, a user may return at an earlier position than in the lost history.
    pub(crate) fn readmit(&mut self, user: &str, seq: u64) {
        for theft in self.thefts.iter_mut().filter(|it| it.owner == user) {
            if let Some(Exclusion::Between(_, end)) = &mut theft.exclusion {
                *end = seq.min(*end);
            }
        }
    }

    /// A removal that a fork has undone excludes nobody.
    pub(super) fn check_exclusions(&self, crypto: &mut impl Crypto, log: &Log) -> Verdict {
        let is_kept = |it: &Position| it.point.forks == self.forks || it.is_in(log);
        let mut thefts = self.thefts.iter().filter(|it| it.removal.as_ref().is_none_or(is_kept));
        thefts.try_for_each(|it| it.check(self, crypto, log))
    }

    /// A fork may undo a revocation for a sender that has never seen it, and cannot read it in the log.
    fn excuses_revoked_reader(&self, theft: &Theft, draft: usize, is_kept: bool) -> bool {
        let forks = self.drafts[draft].position.as_ref().map_or(self.forks, |it| it.point.forks);
        let is_known = theft.informed.contains(&draft) || (is_kept && !self.has_retention);
        self.excuses((forks > theft.forks && !is_known).then_some("revoked-device-after-fork"))
    }
}

impl Theft {
    /// The thief keeps every epoch that it can reach.
    fn check(&self, ledger: &Ledger, crypto: &mut impl Crypto, log: &Log) -> Verdict {
        let (mut groups, mut parts) = (self.store.groups(crypto), BTreeMap::<Vec<u8>, Vec<u8>>::new());
        let mut has_revocation = false;
        for (seq, entry) in log {
            let (data, message) = (bytes(&entry["body"]["data"]), bytes(&entry["body"]["mls"]));
            if let Some(payload) =
                Payload::assemble(&data, number(&entry["body"]["basis"]), &|it| parts.get(it).cloned())
            {
                let followed = groups.iter().find_map(|it| it.follow(&payload.commit).ok());
                let package = |name: &Vec<u8>| self.store.json(&format!("package/{}", hex(name)));
                let joined = crypto
                    .recipients(&payload.welcome)
                    .iter()
                    .find_map(|it| crypto.join_group(&payload.welcome, package(it)["private"].as_str()?));
                groups.extend(followed.or(joined).map(|it| it.content));
            }
            has_revocation |= data.first() == Some(&REVOKE) && hex(&data).contains(&self.owner);
            parts.insert(digest(&data).into(), data);
            let read = groups
                .iter_mut()
                .find_map(|it| number_of(str::from_utf8(&it.decrypt(&message).ok()?.content).ok()?));
            // A copy from a lost history can follow a removal that its original has preceded.
            let is_copy = ledger.planted.iter().any(|it| it.point.seq == *seq && it.is_in(log));
            let is_leak = match self.exclusion.zip(read) {
                Some((Exclusion::Between(from, to), _)) => (from..to).contains(seq) && !is_copy,
                Some((Exclusion::FromDraft(first), draft)) => {
                    draft >= first && !ledger.excuses_revoked_reader(self, draft, has_revocation)
                }
                None => false,
            };
            require("encrypted-exclusion", !is_leak, || {
                format!("{} can read entry {seq} in spite of {:?}", self.owner, self.exclusion)
            })?;
        }
        Ok(())
    }
}

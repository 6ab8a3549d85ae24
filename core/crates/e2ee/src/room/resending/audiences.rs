//! The record of whom each text was meant for.
//!
//! Invariant: a text names its audiences by the digests of their members, and this device computes each digest that it
//! relies on. So no restore, import or reply of the server changes whom a text was for.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::answers::AUDIENCE_ID_BYTES;
use crate::api::{Text, Write};
use crate::context::Context;
use crate::crypto::Crypto;
use crate::envelope::{digest, hex};
use crate::identity::Credential;
use crate::room::Room;
use crate::spans::Spans;
use crate::storage::{Records, Stored, Table};
use crate::trust::Trust;

/// An audience that is in use is written again once in this many entries.
const LEASE: u64 = 1_000;

#[derive(Clone, Serialize, Deserialize)]
struct Audience {
    /// Indices of [`Audiences::names`].
    members: Spans,
    /// No text after this sequence names it.
    until: u64,
}

/// A group's audience, which need not be computed for each text.
struct GroupAudience {
    check: String,
    id: String,
    users: BTreeSet<String>,
}

pub(super) struct Audiences {
    /// An identity key, a space and its user. The key is empty for a user who was left out.
    names: Stored<Vec<String>>,
    by_id: Table<Audience>,
    of_group: Option<GroupAudience>,
    /// The members that the latest comparison has listed.
    listed: Vec<String>,
}

fn id_of(names: &BTreeSet<String>) -> String {
    let digests = Vec::from_iter(names.iter().flat_map(|it| digest(it.as_bytes())));
    hex(&digest(&digests)[..AUDIENCE_ID_BYTES])
}

fn left_out_name(user: &str) -> String {
    format!(" {user}")
}

impl Audiences {
    pub(super) fn load(records: &mut Records, prefix: &str) -> Self {
        let names = Stored::<Vec<String>>::load(records, format!("{prefix}names"));
        let mut by_id = Table::load(records, format!("{prefix}audience/"));
        // After damage to the names, the indices would come to mean other users.
        by_id.remove_all(&|_| names.is_empty());
        Self { names, by_id, of_group: None, listed: Vec::new() }
    }

    pub(super) fn save(&mut self, writes: &mut Vec<Write>) {
        self.names.save(writes);
        self.by_id.save(writes);
    }

    pub(super) fn expire(&mut self, first: u64) {
        self.by_id.remove_all(&|it| it.until < first);
    }

    /// Returns the id of the audience with these names.
    fn record(&mut self, names: &BTreeSet<String>, seq: u64) -> String {
        let id = id_of(names);
        if self.is_leased(&id, seq) {
            return id;
        }

        let mut indices = BTreeMap::new();
        indices.extend(self.names.iter().cloned().zip(0..));
        let mut members = Spans::default();
        for name in names {
            members.add(indices.get(name).copied().unwrap_or_else(|| {
                self.names.push(name.clone());
                self.names.len() as u64 - 1
            }));
        }
        self.by_id.insert(id.clone(), Audience { members, until: seq.saturating_add(LEASE) });
        id
    }

    fn is_leased(&self, id: &str, seq: u64) -> bool {
        self.by_id.get(id).is_some_and(|it| seq <= it.until)
    }

    /// Keeps the texts that were meant for the owner of an approved credential.
    pub(super) fn retain_entitled(
        &self,
        cx: &Context<impl Crypto>,
        asker: Credential<'_>,
        texts: &mut Vec<Text>,
    ) {
        let identity = hex(asker.identity);
        let is_confirmed = cx.trust(asker.user, &identity) == Some(Trust::Confirmed);
        let mut as_reader = Spans::default();
        let mut as_left_out = Spans::default();
        for (name, index) in self.names.iter().zip(0..) {
            match name.split_once(' ').filter(|(_, user)| *user == asker.user) {
                Some(("", _)) => as_left_out.add(index),
                Some((key, _)) if key == identity || is_confirmed => as_reader.add(index),
                _ => {}
            }
        }

        let left_out_alone = id_of(&BTreeSet::from([left_out_name(asker.user)]));
        texts.retain(|text| {
            // These two need no record, which a device may lack for a copied text.
            let is_by_asker = text.author == asker.user && text.identity.as_ref() == Some(&identity);
            if is_by_asker || (text.audiences.contains(&left_out_alone) && is_own(cx, text)) {
                return true;
            }

            let has = |indices: &Spans| {
                let mut audiences = text.audiences.iter().filter_map(|id| self.by_id.get(id));
                audiences.any(|it| indices.numbers().any(|index| it.members.contains(index)))
            };
            has(&as_reader) || (has(&as_left_out) && is_own(cx, text))
        });
    }
}

/// Whether this device's identity has signed the text.
pub(super) fn is_own(cx: &Context<impl Crypto>, text: &Text) -> bool {
    text.identity.as_ref().is_some_and(|it| cx.is_own_identity(&text.author, it))
}

impl<C: Crypto> Room<C> {
    fn group_audience(&mut self, crypto: &mut C) -> &GroupAudience {
        let seq = self.state.seq;
        let audiences = &mut self.resending.audiences;
        let known = audiences
            .of_group
            .take()
            .filter(|it| it.check == self.state.check && audiences.is_leased(&it.id, seq));
        let audience = known.unwrap_or_else(|| {
            let mut names = BTreeSet::new();
            let mut users = BTreeSet::new();
            for credential in self.leaves(crypto).iter().filter_map(Credential::of_leaf) {
                names.insert(format!("{} {}", hex(credential.identity), credential.user));
                users.insert(credential.user.into());
            }
            GroupAudience {
                check: self.state.check.clone(),
                id: self.resending.audiences.record(&names, seq),
                users,
            }
        });
        self.resending.audiences.of_group.insert(audience)
    }

    /// Copied texts may name the present group before this device has read a message in it.
    pub(super) fn record_group_audience(&mut self, crypto: &mut C) {
        if self.is_current() && self.group(crypto).is_some() {
            self.group_audience(crypto);
        }
    }

    /// The audiences of a text that the group has just decrypted.
    pub(in crate::room) fn audiences_of_received(&mut self, crypto: &mut C) -> Vec<String> {
        vec![self.group_audience(crypto).id.clone()]
    }

    pub(in crate::room) fn note_members(&mut self, users: Vec<String>) {
        self.resending.audiences.listed = users;
    }

    /// Whom a draft is for that the group has just encrypted.
    pub(in crate::room) fn recipients(&mut self, crypto: &mut C) -> Recipients {
        let listed = std::mem::take(&mut self.resending.audiences.listed);
        let group = self.group_audience(crypto);
        let left_out = Vec::from_iter(listed.iter().filter(|it| !group.users.contains(*it)).cloned());
        let mut audiences = vec![group.id.clone()];
        self.resending.audiences.listed = listed;

        if !left_out.is_empty() {
            let mut names = BTreeSet::new();
            names.extend(left_out.iter().map(|user| left_out_name(user)));
            audiences.push(self.resending.audiences.record(&names, self.state.seq));
        }
        Recipients { audiences, left_out }
    }

    /// Keeps the records that a text names until it expires.
    pub(in crate::room) fn keep_audiences(&mut self, text: &Text) {
        let by_id = &mut self.resending.audiences.by_id;
        for id in &text.audiences {
            if let Some(audience) = by_id.get(id).filter(|it| it.until < text.seq).cloned() {
                by_id.insert(id.clone(), Audience { until: text.seq.saturating_add(LEASE), ..audience });
            }
        }
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(in crate::room) struct Recipients {
    pub(in crate::room) audiences: Vec<String>,
    /// The members who had no device in the group.
    pub(in crate::room) left_out: Vec<String>,
}

//! The record of whom each text was meant for.
//!
//! Invariant: a text names its audiences by the digests of their members, and this device computes each digest that it
//! relies on. So no restore, import or reply of the server changes whom a text was for.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::api::Text;
use crate::context::Context;
use crate::crypto::Crypto;
use crate::envelope::hex;
use crate::identity::Credential;
use crate::lists::Lists;
use crate::room::Room;
use crate::storage::Records;
use crate::trust::Trust;

/// In place of a left-out member's identity key: any reader supplies the identity that it has approved.
const ANY_IDENTITY: &str = "";
/// In place of a left-out member's identity key: only the author's devices supply the identity that they have approved.
const AUTHOR_DECIDES: &str = "author";

/// A group's audience, which need not be computed for each text.
struct GroupAudience {
    check: String,
    id: String,
    users: BTreeSet<String>,
}

pub(super) struct Audiences {
    /// A member's name is an identity key, a space and its user.
    pub(super) lists: Lists,
    /// The ids of the lists that this device's statements have given to the present group.
    pub(super) stated: BTreeSet<String>,
    of_group: Option<GroupAudience>,
    /// The members that the latest comparison has listed.
    listed: Vec<String>,
}

/// Other readers must not supply an identity that this device would refuse.
fn left_out_name(cx: &Context<impl Crypto>, user: &str) -> String {
    let known = cx.identities(Some(user));
    let key = match known.iter().find(|it| cx.is_approved(user, &it.identity)) {
        _ if cx.options.approval => AUTHOR_DECIDES,
        Some(approved) => &approved.identity,
        None if known.is_empty() => ANY_IDENTITY,
        None => AUTHOR_DECIDES,
    };
    format!("{key} {user}")
}

impl Audiences {
    pub(super) fn load(records: &mut Records, prefix: &str) -> Self {
        let lists = Lists::load(records, format!("{prefix}audience/"));
        Self { lists, stated: BTreeSet::new(), of_group: None, listed: Vec::new() }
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

        texts.retain(|text| {
            let is_asker = |name: &str| match name.split_once(' ').filter(|(_, user)| *user == asker.user) {
                Some((ANY_IDENTITY, _)) => true,
                Some((AUTHOR_DECIDES, _)) => is_own(cx, text),
                Some((key, _)) => key == identity || is_confirmed,
                None => false,
            };
            let is_by_asker = text.author == asker.user && text.identity.as_ref() == Some(&identity);
            is_by_asker || self.lists.has_member(&text.audiences, &is_asker)
        });
    }
}

/// Whether this device's identity has signed the text.
pub(super) fn is_own(cx: &Context<impl Crypto>, text: &Text) -> bool {
    text.identity.as_ref().is_some_and(|it| cx.is_own_identity(&text.author, it))
}

impl<C: Crypto> Room<C> {
    pub(crate) fn lists(&self) -> &Lists {
        &self.resending.audiences.lists
    }

    /// Takes the lists of an archive or a vault, whose texts end at this sequence.
    pub(crate) fn import_lists(&mut self, lines: &str, last: u64) {
        self.resending.audiences.lists.import(lines, last.max(self.state.seq));
    }

    fn group_audience(&mut self, crypto: &mut C) -> &GroupAudience {
        let seq = self.state.seq;
        let audiences = &mut self.resending.audiences;
        let known = audiences
            .of_group
            .take()
            .filter(|it| it.check == self.state.check && audiences.lists.is_leased(&it.id, seq));
        let audience = known.unwrap_or_else(|| {
            self.resending.audiences.stated.clear();

            let mut names = BTreeSet::new();
            let mut users = BTreeSet::new();
            for credential in self.leaves(crypto).iter().filter_map(Credential::of_leaf) {
                names.insert(format!("{} {}", hex(credential.identity), credential.user));
                users.insert(credential.user.into());
            }
            GroupAudience {
                check: self.state.check.clone(),
                id: self.resending.audiences.lists.record(&names, seq),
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
    pub(in crate::room) fn recipients(&mut self, cx: &mut Context<C>) -> Recipients {
        let listed = std::mem::take(&mut self.resending.audiences.listed);
        let group = self.group_audience(&mut cx.crypto);
        let left_out = Vec::from_iter(listed.iter().filter(|it| !group.users.contains(*it)).cloned());
        let mut audiences = vec![group.id.clone()];
        self.resending.audiences.listed = listed;

        if !left_out.is_empty() {
            let mut names = BTreeSet::new();
            names.extend(left_out.iter().map(|user| left_out_name(cx, user)));
            audiences.push(self.resending.audiences.lists.record(&names, self.state.seq));
        }
        Recipients { audiences, left_out }
    }

    /// Keeps the records that a text names until it expires.
    pub(in crate::room) fn keep_audiences(&mut self, text: &Text) {
        for id in &text.audiences {
            self.resending.audiences.lists.extend_lease(id, text.seq);
        }
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(in crate::room) struct Recipients {
    /// The id of the group, and then that of the members who are left out, if there are any.
    pub(in crate::room) audiences: Vec<String>,
    /// The members who had no device in the group.
    pub(in crate::room) left_out: Vec<String>,
}

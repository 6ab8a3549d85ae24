//! The `encrypted-delivery` checker (I84): a device has each kept message that was meant for its user once, if any device can
//! supply it. It has none that is erased or has expired.

use std::collections::BTreeMap;

use tigerchat_e2ee_core::crypto::Crypto;
use tigerchat_e2ee_core::{Cause, Draft, Failure, Text};

use super::entitlement::{self, was_member};
use super::{Drafted, Ledger, Verdict, number_of, number_of_draft, require};
use crate::absences::Point;
use crate::backend::Log;
use crate::departure::INVITEE;
use crate::host::{Host, Source};

pub(super) const NAME: &str = "encrypted-delivery";

/// An acknowledged message whose entry is kept.
struct Kept<'a> {
    /// The number of its draft.
    number: usize,
    drafted: &'a Drafted,
    point: Point,
    time: &'a str,
}

impl Kept<'_> {
    fn is_held_by(&self, host: &Host<impl Crypto>) -> bool {
        host.store.texts.get(&self.point.seq).is_some_and(|it| it.body == self.drafted.draft.body)
    }

    /// An older store that finds its draft in the log reports nobody as left out, not even the invitee.
    fn has_left_out(&self, user: &str) -> bool {
        user == INVITEE || self.drafted.left_out.iter().any(|it| it == user)
    }

    /// An older store may find its draft in the log of a group that it has never been in. Its user's backup then has that text.
    fn is_draft_of_older_store(&self, host: &Host<impl Crypto>) -> bool {
        let lacks_audience = host.store.texts.get(&self.point.seq).is_some_and(|it| it.audiences.is_empty());
        lacks_audience && self.drafted.has_met_older_store && host.user == self.drafted.author
    }

    /// Another user's device knows whom the message was for if it has sent or decrypted the message itself.
    fn can_supply(&self, supplier: &Host<impl Crypto>, user: &str) -> bool {
        let knows = match supplier.store.sources.get(self.time) {
            Some(Source::Sent) => true,
            Some(Source::Decrypted) if self.has_left_out(user) => {
                !self.drafted.needs_approval && supplier.user != self.drafted.author
            }
            Some(Source::Decrypted) => !self.is_draft_of_older_store(supplier),
            Some(Source::Copied) | None => false,
        };
        supplier.is_live() && self.is_held_by(supplier) && (knows || supplier.user == user)
    }

    /// Whether the supplier's text shows that it was for the user, however the supplier has got it.
    fn can_supply_copy(&self, supplier: &Host<impl Crypto>, user: &str) -> bool {
        if !supplier.is_live() || supplier.options.without_resending || !self.is_held_by(supplier) {
            return false;
        }

        let text = &supplier.store.texts[&self.point.seq];
        let knows = if self.has_left_out(user) {
            text.audiences.len() > 1 && (supplier.user == text.author || !self.drafted.needs_approval)
        } else {
            text.author == user || !text.audiences.is_empty()
        };
        knows && text.forwarded_by.is_none()
    }
}

/// A text that a device lacks, and that another must supply.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Owed {
    pub(crate) host: usize,
    seq: u64,
    /// Its suppliers have only copies, which may have arrived after the ask.
    pub(crate) needs_copy: bool,
}

/// The end of a scenario.
pub(crate) struct Audit<'a, C: Crypto> {
    pub(crate) hosts: &'a [Host<C>],
    /// The number of the first draft since each user was last added.
    pub(crate) members: &'a BTreeMap<String, usize>,
    /// The entries as they were first read, and as they are now.
    pub(crate) seen: &'a Log,
    pub(crate) current: &'a Log,
}

impl<C: Crypto> Audit<'_, C> {
    fn is_entitled(&self, user: &str, message: &Kept<'_>) -> bool {
        was_member(self.seen, user, message.point.seq).unwrap_or(message.number >= self.members[user])
    }

    /// Retention can take a text from the devices that knew it first, and a fork can bring its entry back.
    /// The asker's own devices count only if they have got their copies after its ask.
    fn has_only_copies(&self, asker: &Host<C>, message: &Kept<'_>) -> bool {
        let suppliers = self.hosts.iter().filter(|it| message.can_supply(it, &asker.user));
        let stores = Vec::from_iter(suppliers.map(|it| &it.store));
        let had_original = stores.iter().any(|it| it.sources.get(message.time) != Some(&Source::Copied));

        let asked_at = asker.store.asked_at(message.point.seq);
        let may_be_late = |copied_at: &u64| had_original || asked_at.is_some_and(|at| at < *copied_at);
        stores.iter().all(|it| it.copied.get(message.time).is_some_and(may_be_late))
    }

    fn supplier(&self, user: &str, message: &Kept<'_>) -> Option<&Host<C>> {
        self.hosts.iter().find(|it| message.can_supply(it, user) || message.can_supply_copy(it, user))
    }
}

/// The application may exit once its device is ready, and senders notice a new device only at a fence.
pub(crate) fn check_ready(host: &Host<impl Crypto>) -> Verdict {
    require(NAME, !host.must_announce, || {
        let state = host.store.room_state();
        format!("the device {} of {} is ready before its room knows of it: {state}", host.id, host.user)
    })
}

impl Ledger {
    /// A device cannot tell a fork that has lost it from another deployment.
    pub(crate) fn excuses_unsent(&self, host: &Host<impl Crypto>, error: &Failure) -> bool {
        let was_lost = self.forks > 0 && host.store.records.keys().any(|it| it.starts_with("unproven/"));
        self.excuses((was_lost && error.is(Cause::RoomUnproven)).then_some("device-withholds-draft"))
    }

    /// The server may hand out key packages whose private keys were only in the store that an older copy has replaced.
    fn excuses_unusable_welcome(&self, host: &Host<impl Crypto>) -> bool {
        let has_lost_packages = host.was_restored && host.absences.has_reused_version;
        self.excuses(has_lost_packages.then_some("device-misses-lost-upload"))
    }

    /// After a fork, the application itself may pick a text that its device is about to hide.
    pub(crate) fn note_parent(&mut self, host: &Host<impl Crypto>, draft: &Draft) {
        let parent = host.store.texts.get(&draft.parent).filter(|_| self.forks == 0);
        self.drafts[number_of_draft(draft)].parent_time = parent.map(|it| it.time.clone());
    }

    /// An edit or a reply reaches the message for which it was written. An older store may never have read that message.
    pub(crate) fn check_parent(&self, host: &Host<impl Crypto>, draft: &Draft) -> Verdict {
        let meant = self.drafts[number_of_draft(draft)].parent_time.as_ref();
        let reached = host.store.texts.get(&draft.parent);
        let is_same = meant.zip(reached).is_none_or(|(time, text)| *time == text.time);
        require(NAME, is_same || host.was_restored, || {
            format!("{draft:?} was for the message of {meant:?}, and has reached {reached:?}")
        })
    }

    pub(super) fn check_once(&self, host: &Host<impl Crypto>, text: &Text) -> Verdict {
        let twin = host
            .store
            .texts
            .values()
            .find(|it| it.body.is_some() && it.body == text.body && it.seq != text.seq);
        let drafted = text.body.as_deref().and_then(number_of).map(|at| &self.drafts[at]);
        require(NAME, twin.is_none() || drafted.is_some_and(|it| self.excuses_repeat(it)), || {
            format!("{} has both {twin:?} and {text:?}", host.user)
        })
    }

    fn kept<'a>(&'a self, log: &'a Log) -> impl Iterator<Item = Kept<'a>> {
        self.drafts.iter().enumerate().filter_map(|(number, drafted)| {
            let point = drafted.position.as_ref().filter(|it| it.is_in(log))?.point;
            let entry = log.get(&point.seq).filter(|it| it["erased"] != true)?;
            Some(Kept { number, drafted, point, time: entry["time"].as_str()? })
        })
    }

    pub(crate) fn owed(&self, audit: &Audit<'_, impl Crypto>) -> Vec<Owed> {
        let mut owed = Vec::new();
        for message in self.kept(audit.current) {
            let hosts = audit.hosts.iter().enumerate();
            for (host, asker) in hosts.filter(|(_, it)| it.is_live() && !message.is_held_by(it)) {
                let user = &asker.user;
                if audit.supplier(user, &message).is_some() && audit.is_entitled(user, &message) {
                    let needs_copy = audit.has_only_copies(asker, &message);
                    owed.push(Owed { host, seq: message.point.seq, needs_copy });
                }
            }
        }
        owed
    }

    /// Returns the number of required deliveries.
    pub(super) fn check_store<C: Crypto>(&self, host: &Host<C>, audit: &Audit<'_, C>) -> Verdict<u64> {
        for text in host.store.texts.values() {
            let is_intact = audit
                .current
                .get(&text.seq)
                .is_some_and(|it| it["erased"] != true && it["time"] == *text.time);
            require(NAME, is_intact, || format!("{} still has {text:?}", host.user))?;
        }

        let mut required = 0;
        for message in self.kept(audit.current) {
            let Kept { number, point, .. } = message;
            let Host { id, user, absences, store, .. } = host;
            let state = || {
                format!(
                    "the device {id} of {user} has {:?} for draft {number} at {point:?}",
                    store.texts.get(&point.seq)
                )
            };

            // An answer must not mask a fault of the group.
            let is_present = number >= host.reads_from.max(audit.members[user])
                && !absences.covers(point)
                && !self.has_lost_erasure(message.drafted, point);
            if is_present || number >= self.calm_from {
                let is_direct = store.sources.get(message.time).is_some_and(|it| *it != Source::Copied);
                let is_from_group = is_direct && message.is_held_by(host);
                require(NAME, is_from_group || self.excuses_unusable_welcome(host), || {
                    format!("{}, and none from the group; {absences:?}", state())
                })?;
            }

            self.check_supplied(host, audit, &message)?;
            required += u64::from(message.is_held_by(host));
        }
        Ok(required)
    }

    fn check_supplied<C: Crypto>(&self, host: &Host<C>, audit: &Audit<'_, C>, message: &Kept<'_>) -> Verdict {
        let Host { id, user, store, .. } = host;
        if message.is_held_by(host) || !audit.is_entitled(user, message) {
            return Ok(());
        }

        let Kept { number, point, drafted, .. } = message;
        let supplier = audit.supplier(user, message);
        require(NAME, supplier.is_none(), || {
            let text = store.texts.get(&point.seq);
            let supplier =
                supplier.map(|it| format!("{} of {} with {:?}", it.id, it.user, it.store.texts[&point.seq]));
            format!(
                "the device {id} of {user} has {text:?} for draft {number} at {point:?}, which {supplier:?} can supply"
            )
        })?;

        let exception = if message.has_left_out(user) && drafted.needs_approval {
            "device-leaves-approval-to-author"
        } else {
            "device-lacks-record-of-audience"
        };
        self.excuses(
            audit.hosts.iter().any(|it| it.is_live() && message.is_held_by(it)).then_some(exception),
        );
        Ok(())
    }

    /// Returns the number of texts that the invitee has got by asking.
    pub(crate) fn check_departure(&self, audit: &Audit<'_, impl Crypto>) -> Verdict<u64> {
        let live = || audit.hosts.iter().filter(|it| it.is_live());
        for host in live() {
            entitlement::check(host, audit.seen)?;
            self.kept(audit.current).try_for_each(|it| self.check_supplied(host, audit, &it))?;
        }

        let invitee = live().find(|it| it.user == INVITEE).expect("its device is ready");
        let is_copied = |it: &Kept<'_>| invitee.store.sources.get(it.time) == Some(&Source::Copied);
        let mut count = 0;
        for Kept { number, drafted, .. } in self.kept(audit.current).filter(is_copied) {
            let is_allowed = !drafted.needs_approval || live().any(|it| it.user == drafted.author);
            require("encrypted-exclusion", is_allowed, || {
                format!("the invitee has draft {number} without its author's approval")
            })?;
            count += 1;
        }
        Ok(count)
    }

    /// Whether a fork has undone the erasure of a text.
    fn has_lost_erasure(&self, drafted: &Drafted, point: Point) -> bool {
        let is_target = |seq| seq == point.seq || (drafted.draft.is_edit && seq == drafted.draft.parent);
        self.erasures.iter().any(|it| (point.forks..self.forks).contains(&it.forks) && is_target(it.seq))
    }
}

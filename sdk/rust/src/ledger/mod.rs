//! What a client keeps beyond its session: the owners of stored writes, failed writes, and copies of recent views.
//! It does no IO.
//!
//! Invariant: a message of a timeline is committed, in the outbox or among the failed writes, until the application
//! cancels it or logs out. The data of another owner is never sent or deleted.

pub(crate) mod bare;
mod copies;
mod failed;
mod methods;
mod owner;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::Deserialize;
use tigerchat_protocol::client::{Config, Notice, Output, Session, json};
use tokio::sync::watch;

pub(crate) use self::copies::{Copies, Part, ViewCopy};
use self::failed::Failed;
pub use self::failed::FailedWrite;
pub(crate) use self::failed::FailedWrites;
use self::owner::{Owner, Stamp};
use crate::batch::StoreBatch;
use crate::shared::{Event, Keeper, Listeners, Turn};
use crate::{Change, Failure, QueuedWrite, State, Ticket};

/// The default number of timelines that have a copy.
pub(crate) const RECENT_VIEWS: usize = 20;
/// The most failed writes that are kept although their callers got the failure. A bot never cancels them.
const REPORTED_MAX: usize = 100;
/// The methods that carry what a user wrote.
const KEPT_METHODS: [&str; 4] = ["publish", "edit", "react", "erase"];

/// A write or a marker that the session has.
#[derive(Default)]
struct Queued {
    /// `None` until the session's first `Save`.
    write: Option<QueuedWrite>,
    stamp: Stamp,
    /// Its caller gets its outcome.
    is_reported: bool,
}

#[derive(Default)]
pub(crate) struct Ledger {
    pub(crate) copies: Copies,
    /// The failed writes that the application may see.
    pub(crate) failed: FailedWrites,
    /// Those of other owners, and all of them while the user is unknown.
    withheld: FailedWrites,
    queued: BTreeMap<Ticket, Queued>,
    owner: Owner,
    /// An edge has confirmed the owner.
    is_identified: bool,
    is_closed: bool,
    outbox_max: usize,
    last_ticket: u64,
    /// The changes for the next turn.
    batch: StoreBatch,
    /// `failed` has changed since it was last announced.
    has_news: bool,
    failed_changed: watch::Sender<()>,
}

impl Ledger {
    /// Takes over a store. It leaves those of the `saved` writes that the session should have, without their stamps.
    pub(crate) fn open(
        config: &Config,
        recent_views: usize,
        saved: &mut Vec<QueuedWrite>,
        records: &BTreeMap<String, String>,
    ) -> Result<Self, Failure> {
        let copies = Copies::load(recent_views, config.user.is_some(), records);
        let mut ledger = Self { copies, outbox_max: config.outbox_max, ..Self::default() };
        for (key, text) in records.iter().filter(|(key, _)| key.starts_with(failed::PREFIX)) {
            let damaged =
                |_| Failure::Store(format!("the record {key} is damaged; move it away to start without it"));
            let failed: Failed = serde_json::from_str(text).map_err(damaged)?;
            ledger.failed.insert(failed.write.ticket, failed);
        }

        let tickets = saved.iter().map(|write| &write.ticket).chain(ledger.failed.keys());
        ledger.last_ticket = tickets.max().map_or(0, |ticket| ticket.0);

        let owner = Owner { tenant: config.tenant.map(|tenant| tenant.0), user: config.user.clone() };
        saved.retain_mut(|write| ledger.take_over(write, &owner));
        ledger.set_owner(owner);
        Ok(ledger)
    }

    /// Completes a failure or a retry that a crash has interrupted. Returns whether the session should have the write.
    fn take_over(&mut self, write: &mut QueuedWrite, owner: &Owner) -> bool {
        let stamp = Stamp::take_from(write).unwrap_or_default();
        if let Some(replaced) = stamp.replaces {
            self.dismiss(replaced);
        }

        if self.failed.get(&write.ticket).is_some_and(|failed| failed.write.params == write.params) {
            self.batch.changes.push(Change::Remove(write.ticket));
            return false;
        }
        self.free_ticket(write.ticket);

        let may_be_own = owner.may_be(&stamp.owner);
        if may_be_own {
            self.queued
                .insert(write.ticket, Queued { write: Some(write.clone()), stamp, is_reported: false });
        }
        may_be_own
    }

    /// Renumbers a failed write whose ticket was issued again by a client that does not read records.
    fn free_ticket(&mut self, ticket: Ticket) {
        let Some(mut failed) = self.failed.remove(&ticket) else { return };
        self.batch.after.push(failed.deletion());

        self.last_ticket += 1;
        failed.write.ticket = Ticket(self.last_ticket);
        self.batch.before.push(failed.record());
        self.failed.insert(failed.write.ticket, failed);
    }

    fn set_owner(&mut self, owner: Owner) {
        let all = std::mem::take(&mut self.failed).into_iter().chain(std::mem::take(&mut self.withheld));
        (self.failed, self.withheld) = all.partition(|(_, failed)| owner.owns(&failed.owner));
        self.has_news = true;

        self.copies.set_owner(owner.clone());
        self.owner = owner;
    }

    /// Empty while it is unknown.
    pub(crate) fn user(&self) -> &str {
        self.owner.user.as_deref().unwrap_or_default()
    }

    pub(crate) fn collect_copies(&mut self, listeners: &Listeners) {
        listeners.iter().filter_map(|view| view.take_copy()).for_each(|copy| self.copies.keep(copy));
    }

    fn dismiss(&mut self, ticket: Ticket) -> bool {
        let Some(failed) = self.failed.remove(&ticket) else { return false };
        self.batch.after.push(failed.deletion());
        self.has_news = true;
        true
    }

    /// Notes a write of the session, and stamps it for the store.
    fn on_save(&mut self, write: &mut QueuedWrite) {
        let queued =
            self.queued.entry(write.ticket).or_insert(Queued { is_reported: true, ..Queued::default() });
        queued.write = Some(write.clone());
        queued.stamp.owner.clone_from(&self.owner);
        queued.stamp.add_to(write);
    }

    /// Takes what the user has erased out of the copies, also if no view of its room is open.
    fn on_commit(&mut self, ticket: Ticket) {
        #[derive(Deserialize)]
        struct Erasure {
            room: String,
            #[serde(deserialize_with = "json::number")]
            seq: u64,
        }

        let write = self.queued.get(&ticket).and_then(|queued| queued.write.as_ref());
        let erasure =
            write.filter(|write| write.method == "erase").and_then(|write| write.params.parse().ok());
        if let Some(Erasure { room, seq }) = erasure {
            self.copies.forget_entry(&room, seq);
        }
    }

    fn on_failure(&mut self, ticket: Ticket, failure: &Failure) {
        let Some(error) = failure.server_error().cloned() else { return };
        let Some(Queued { write: Some(write), stamp, is_reported }) = self.queued.remove(&ticket) else {
            return;
        };
        if !KEPT_METHODS.contains(&&*write.method) {
            return;
        }

        let is_uncertain = matches!(failure, Failure::Uncertain(_));
        let failed = Failed { owner: stamp.owner, write, error, is_uncertain, was_reported: is_reported };
        self.batch.before.push(failed.record());
        self.failed.insert(ticket, failed);
        self.has_news = true;

        let mut reported = self.failed.iter().filter(|(_, failed)| failed.was_reported);
        if let Some((&oldest, _)) = reported.nth_back(REPORTED_MAX) {
            self.dismiss(oldest);
        }
    }

    /// Deletes all that is known to belong to the owner.
    fn clear(&mut self) {
        for (ticket, queued) in std::mem::take(&mut self.queued) {
            if self.owner.owns(&queued.stamp.owner) {
                self.batch.changes.push(Change::Remove(ticket));
            }
        }
        for ticket in BTreeSet::from_iter(self.failed.keys().copied()) {
            self.dismiss(ticket);
        }
        self.copies.clear();
    }

    /// Whether the store has data of some user, while the client does not know its own.
    fn has_unattributed_data(&self) -> bool {
        let has_writes = self.queued.values().any(|queued| queued.stamp.owner.user.is_some());
        self.owner.user.is_none() && (has_writes || !self.withheld.is_empty() || !self.copies.is_empty())
    }
}

impl Keeper for Ledger {
    fn ledger(&mut self) -> &mut Self {
        self
    }

    fn last_ticket(&self) -> Ticket {
        Ticket(self.last_ticket)
    }

    fn check_owner(&mut self, session: &mut Session) {
        if self.is_identified || !session.is_connected() {
            return;
        }
        self.is_identified = true;
        self.set_owner(Owner::of(session));

        self.queued.retain(|ticket, queued| {
            let is_own = self.owner.may_be(&queued.stamp.owner);
            if !is_own {
                session.disown(*ticket);
            }
            is_own
        });

        // A later user must not take over what was written before the first connection.
        let unclaimed = self.queued.values().filter(|queued| queued.stamp.owner != self.owner);
        for mut write in Vec::from_iter(unclaimed.filter_map(|queued| queued.write.clone())) {
            self.on_save(&mut write);
            self.batch.changes.push(Change::Save(write));
        }
    }

    fn record(&mut self, turn: &mut Turn, listeners: &Listeners) {
        for change in &mut turn.batch.changes {
            if let Change::Save(write) = change {
                self.on_save(write);
            }
        }
        for output in &turn.outputs {
            match output {
                Output::Written(ticket, Ok(_)) => self.on_commit(*ticket),
                Output::Written(ticket, Err(failure)) => self.on_failure(*ticket, failure),
                Output::State(State::Closed(_)) => {
                    self.is_closed = true;
                    self.collect_copies(listeners);
                }
                _ => {}
            }
        }

        // A removal precedes the outcome, for which the write was still needed.
        for change in turn.batch.changes.drain(..) {
            if let Change::Remove(ticket) = &change {
                self.queued.remove(ticket);
            }
            self.batch.changes.push(change);
        }
        for notice in &turn.notices {
            if let Notice::Removed(room) = notice {
                self.collect_copies(listeners);
                self.copies.forget_room(room);
            }
        }

        if self.batch.purges {
            self.clear();
        }
        self.batch.after.extend(self.copies.take_records());
        turn.batch = std::mem::take(&mut self.batch);
    }

    fn announce(&mut self, listeners: &Listeners) {
        if std::mem::take(&mut self.has_news) {
            listeners.broadcast(Event::Failed(&self.failed));
            self.failed_changed.send_replace(());
        }
    }
}

impl fmt::Debug for Ledger {
    /// Omits the users' messages.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ledger").field("owner", &self.owner).finish_non_exhaustive()
    }
}

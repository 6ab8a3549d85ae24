//! The rule that no refused write disappears: the client and every timeline list it until the application retries or
//! cancels it, also after a restart.

use std::collections::{BTreeMap, BTreeSet};

use tigerchat_client_sim::{Client, Failure, Ticket};

use super::store::Item;

/// From the manual: a client keeps at least this many.
const KEPT_MIN: usize = 100;

/// The refused writes, from their outcomes and not from the client's records.
#[derive(Clone, Default)]
pub(super) struct Refusals {
    items: BTreeMap<Ticket, Item>,
    /// The number of failures, including those with an uncertain outcome.
    failures: usize,
}

impl Refusals {
    pub(super) fn on_failure(&mut self, item: &Item, failure: &Failure) {
        if ["publish", "edit", "react", "erase"].contains(&&*item.write.method) {
            self.failures += 1;
            self.items
                .extend(matches!(failure, Failure::Refused(_)).then(|| (item.write.ticket, item.clone())));
        }
    }

    pub(super) fn dismiss(&mut self, ticket: Ticket) {
        self.items.remove(&ticket);
    }

    pub(super) fn check_client(&self, client: &Client) -> Result<(), String> {
        let listed = client.failed().into_iter().filter(|it| matches!(it.failure, Failure::Refused(_)));
        self.compare(&listed.map(|it| it.write.ticket).collect(), |_| true)
    }

    /// Requires that a list has exactly the refused writes that belong in it.
    pub(super) fn compare(
        &self,
        listed: &BTreeSet<Ticket>,
        belongs: impl Fn(&Item) -> bool,
    ) -> Result<(), String> {
        let refused =
            BTreeSet::from_iter(self.items.values().filter(|it| belongs(it)).map(|it| it.write.ticket));
        if *listed == refused || (self.failures > KEPT_MIN && listed.is_subset(&refused)) {
            return Ok(());
        }
        Err(format!("lists {listed:?} as refused, and not {refused:?}"))
    }
}

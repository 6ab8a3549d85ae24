//! The `webhooks` checker (I57). A receiver gets every retained entry of its tenant, none before the earlier ones of
//! its room were accepted, and each always under the same id. A cursor passes only accepted entries, and an edge
//! that knows of an erasure begins no attempt with its text. `offline` is exact for the state that the edge has read.
//! `mentions` has only users whom the author named and who want notifications, and all of them whose inbox counts it.
//! A deletion is its room's last entry. A skipped event counts as accepted until it is replayed. A failing room holds back
//! no other, and a sender keeps a pause that it was asked for. No id names two entries, also across forks and restores. An
//! entry gets a further id only from a restore, or from a fork that kept it without having promised to.
//! Clusters use the same ops, so no two share the part of an id that precedes the op.
//! Retention gives no notice, so a sender reads an entry again that has been queued for over a second.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use io_sim::faults::mix::Operation;
use io_sim::observe::history::Violation;
use io_sim::observe::history::clients::ClientEvent;
use io_sim::observe::history::webhooks::{EntryId, WebhookEvent};
use io_sim::workload::notices::{Fork, Notice};
use tigerchat_core::types::{ClusterId, ShardId};

use crate::checkers::{Checker, violated};

const NAME: &str = "webhooks";
/// One second on the slowest clock, and a margin.
const QUEUED_MAX: Duration = Duration::from_millis(1_040);

#[derive(Debug, Default)]
pub struct Webhooks {
    entries: BTreeMap<EntryId, Seen>,
    /// The entry of each id, or `None` if a restored copy has used the id.
    ids: BTreeMap<String, Option<EntryId>>,
    /// The cluster that has used each prefix of ids, and the one that serves the clients.
    prefixes: BTreeMap<String, Cluster>,
    cluster: Cluster,
    forks: Vec<Fork>,
    /// The number of requests before each fork, and at the end of its operation. The lost history can send until then.
    requests_at_forks: Vec<u64>,
    /// The shards from which each entry was sent, with its op.
    locations: BTreeMap<EntryId, BTreeSet<(Option<ShardId>, u64)>>,
    requests: u64,
    /// For each entry, the last op that an edge knew when it offered its text, and the op of its erasure.
    texts: BTreeMap<EntryId, (u64, u64)>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Cluster {
    #[default]
    Original,
    Restored(ClusterId),
    TestCopy,
}

/// An entry's ids and time, and the numbers of the requests that first offered it and first had it accepted.
#[derive(Debug)]
struct Seen {
    ids: BTreeSet<String>,
    time: u64,
    offered: u64,
    last_offered: u64,
    accepted: Option<u64>,
    /// The number of requests when an operator first skipped it.
    skipped: Option<u64>,
    is_replayed: bool,
}

impl Seen {
    /// When its room was free to continue.
    fn passed(&self) -> Option<u64> {
        self.accepted.into_iter().chain(self.skipped).min()
    }
}

impl Checker for Webhooks {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe_client(&mut self, event: &ClientEvent) -> Result<(), Violation> {
        match event {
            ClientEvent::Webhook(WebhookEvent::Received { id, entry, time, is_accepted }) => {
                self.received(id, entry, *time, *is_accepted)
            }
            ClientEvent::Webhook(WebhookEvent::FromCopy { id }) => self.claim(id, None),
            ClientEvent::Webhook(WebhookEvent::Located { entry, shard, op }) => {
                self.locations.entry(entry.clone()).or_default().insert((*shard, *op));
                Ok(())
            }
            ClientEvent::Notice(Notice::Forked(fork)) => {
                self.forks.push(*fork);
                self.requests_at_forks.push(self.requests);
                if fork.cause == Operation::Restore {
                    self.cluster = Cluster::Restored(fork.cluster);
                }
                Ok(())
            }
            ClientEvent::Notice(Notice::Ended(Operation::Recovery | Operation::Promotion, _)) => {
                self.requests_at_forks.push(self.requests);
                Ok(())
            }
            ClientEvent::Webhook(WebhookEvent::Owed(owed)) => self.check(owed),
            ClientEvent::Webhook(WebhookEvent::Passed(passed)) => self.check_passed(passed),
            ClientEvent::Webhook(WebhookEvent::TextOffered { entry, fed }) => {
                self.check_text(entry, *fed, u64::MAX)
            }
            ClientEvent::Webhook(WebhookEvent::Dequeued { entry, age }) if *age > QUEUED_MAX => violated(
                NAME,
                format!("entry {entry:?} was sent {age:?} after it was read, and may have expired"),
            ),
            ClientEvent::Webhook(WebhookEvent::ErasureOffered { entry, op }) => {
                self.check_text(entry, 0, *op)
            }
            ClientEvent::Webhook(WebhookEvent::OfflineNamed { entry, named, right })
                if !right.contains(named) =>
            {
                violated(
                    NAME,
                    format!("entry {entry:?} names {named:?} as offline, instead of one of {right:?}"),
                )
            }
            ClientEvent::Webhook(WebhookEvent::MentionsNamed { entry, named, right })
                if !right.iter().any(|[least, most]| least.is_subset(named) && named.is_subset(most)) =>
            {
                violated(NAME, format!("entry {entry:?} mentions {named:?}, outside all bounds of {right:?}"))
            }
            ClientEvent::Webhook(WebhookEvent::Ordered { entry, is_skip }) => self.ordered(entry, *is_skip),
            ClientEvent::Webhook(WebhookEvent::Early { entry, by }) => {
                violated(NAME, format!("entry {entry:?} was sent {by:?} before the end of a pause"))
            }
            ClientEvent::Webhook(WebhookEvent::HeldBack(events)) if !events.is_empty() => {
                violated(NAME, format!("no cursor has passed {:?}, whose room does not fail", events[0]))
            }
            _ => Ok(()),
        }
    }
}

impl Webhooks {
    fn received(&mut self, id: &str, entry: &EntryId, time: u64, is_accepted: bool) -> Result<(), Violation> {
        self.requests += 1;
        let first = Seen {
            ids: [id.into()].into(),
            time,
            offered: self.requests,
            last_offered: self.requests,
            accepted: None,
            skipped: None,
            is_replayed: false,
        };
        let seen = self.entries.entry(entry.clone()).or_insert(first);
        seen.last_offered = self.requests;
        seen.accepted = seen.accepted.or(is_accepted.then_some(self.requests));

        if seen.ids.insert(id.into()) {
            let ids = seen.ids.clone();
            if ids.len() > 1 + self.renaming_forks(entry) {
                return violated(NAME, format!("entry {entry:?} has the ids {ids:?}"));
            }
            crate::exceptions::note("webhook-id-after-fork");
        }
        self.claim(id, Some(entry))
    }

    fn claim(&mut self, id: &str, entry: Option<&EntryId>) -> Result<(), Violation> {
        let first = self.ids.entry(id.into()).or_insert_with(|| entry.cloned());
        if first.as_ref() == entry {
            return self.claim_prefix(id, if entry.is_some() { self.cluster } else { Cluster::TestCopy });
        }

        let name =
            |entry: Option<&EntryId>| entry.map_or("an event of the copy".into(), |it| format!("{it:?}"));
        violated(NAME, format!("the id {id} names both {} and {}", name(first.as_ref()), name(entry)))
    }

    /// Finds ids that differ only by luck. An id ends with an op and an index.
    fn claim_prefix(&mut self, id: &str, cluster: Cluster) -> Result<(), Violation> {
        let prefix = id.rsplitn(3, '_').last().unwrap_or(id);
        let first = *self.prefixes.entry(prefix.into()).or_insert(cluster);
        if first == cluster {
            return Ok(());
        }
        violated(
            NAME,
            format!("the clusters {first:?} and {cluster:?} both use ids that begin with {prefix}"),
        )
    }

    /// The number of forks that may have given an entry a further id.
    fn renaming_forks(&self, entry: &EntryId) -> usize {
        let renames = |fork: &&Fork| {
            self.locations.get(entry).into_iter().flatten().any(|&(shard, op)| {
                let is_kept = shard.is_none_or(|it| it == fork.shard) && op <= fork.op;
                is_kept && (fork.cause == Operation::Restore || op > fork.certain_op)
            })
        };
        self.forks.iter().filter(renames).count()
    }

    fn ordered(&mut self, entry: &EntryId, is_skip: bool) -> Result<(), Violation> {
        let Some(seen) = self.entries.get_mut(entry) else {
            return violated(NAME, format!("entry {entry:?} is listed as failed, but was never sent"));
        };
        (seen.skipped, seen.is_replayed) = (seen.skipped.or(is_skip.then_some(self.requests)), !is_skip);
        Ok(())
    }

    fn check_passed(&self, passed: &[EntryId]) -> Result<(), Violation> {
        match passed.iter().find(|entry| self.entries.get(entry).is_none_or(|seen| seen.passed().is_none())) {
            Some(entry) => {
                violated(NAME, format!("the stored cursor has passed the undelivered entry {entry:?}"))
            }
            None => Ok(()),
        }
    }

    /// The text and its erasure may be offered in either order.
    fn check_text(&mut self, entry: &EntryId, fed: u64, erased: u64) -> Result<(), Violation> {
        let known = self.texts.entry(entry.clone()).or_insert((fed, erased));
        *known = (known.0.max(fed), known.1.min(erased));
        match *known {
            (fed, erased) if fed >= erased => violated(
                NAME,
                format!("an edge at op {fed} sent the text of {entry:?}, which op {erased} had erased"),
            ),
            _ => Ok(()),
        }
    }

    /// Order is checked only now, because an entry that retention removes may be skipped.
    fn check(&self, owed: &[(EntryId, u64)]) -> Result<(), Violation> {
        let mut previous: Option<(&EntryId, &Seen)> = None;
        for (entry, time) in owed {
            let seen = self.entries.get(entry).filter(|seen| seen.time == *time);
            let seen = seen.filter(|seen| seen.accepted.is_some() || !seen.is_replayed);
            let Some(seen) = seen.filter(|seen| seen.passed().is_some()) else {
                return violated(NAME, format!("entry {entry:?} was never delivered"));
            };
            if let Some((before, _)) = previous.filter(|it| it.0.0 == entry.0 && !self.follows(seen, it.1)) {
                return violated(
                    NAME,
                    format!("entry {entry:?} was sent before {before:?} had been accepted"),
                );
            }
            previous = Some((entry, seen));
        }
        Ok(())
    }

    /// A fork can bring back an entry that retention had removed before its turn. The later entry must then follow it again.
    fn follows(&self, later: &Seen, earlier: &Seen) -> bool {
        let has_returned =
            self.requests_at_forks.iter().any(|at| (later.offered..earlier.offered).contains(at));
        let offered = if has_returned { later.last_offered } else { later.offered };
        earlier.passed().is_some_and(|passed| offered > passed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The violation after these requests, if entries 1 and 2 are owed.
    fn verdict(requests: &[(&str, u64, bool)]) -> String {
        let (mut checker, entry) = (Webhooks::default(), |seq| ("room".to_owned(), 1, seq));
        let received = requests
            .iter()
            .try_for_each(|(id, seq, is_accepted)| checker.received(id, &entry(*seq), *seq, *is_accepted));
        let result = received.and_then(|()| checker.check(&[(entry(1), 1), (entry(2), 2)]));
        result.err().map(|found| found.what).unwrap_or_default()
    }

    #[test]
    fn a_cursor_may_pass_only_accepted_entries() {
        let (mut checker, entries) = (Webhooks::default(), [("room".to_owned(), 1, 1)]);
        checker.received("a", &entries[0], 1, false).unwrap();
        assert!(checker.check_passed(&entries).unwrap_err().what.contains("undelivered"));
        checker.received("a", &entries[0], 1, true).unwrap();
        assert_eq!(checker.check_passed(&entries), Ok(()));
    }

    #[test]
    fn after_a_fork_the_later_entry_must_follow_the_one_that_has_returned() {
        let mut checker = Webhooks::default();
        let entry = |seq| ("room".to_owned(), 1, seq);
        let owed = [(entry(1), 1), (entry(2), 2)];

        checker.received("b", &entry(2), 2, true).unwrap();
        checker.requests_at_forks.push(checker.requests);
        checker.received("a", &entry(1), 1, true).unwrap();
        assert!(checker.check(&owed).unwrap_err().what.contains("was sent before"));

        checker.received("b", &entry(2), 2, true).unwrap();
        assert_eq!(checker.check(&owed), Ok(()));
    }

    #[test]
    fn without_a_fork_a_repeat_does_not_excuse_a_wrong_order() {
        assert!(verdict(&[("b", 2, true), ("a", 1, true), ("b", 2, true)]).contains("was sent before"));
    }

    #[test]
    fn only_an_edge_that_is_behind_may_send_erased_text() {
        let (mut checker, entry) = (Webhooks::default(), ("room".to_owned(), 1, 1));
        assert_eq!(checker.check_text(&entry, 0, 7), Ok(()));
        assert_eq!(checker.check_text(&entry, 6, u64::MAX), Ok(()));
        assert!(checker.check_text(&entry, 7, u64::MAX).unwrap_err().what.contains("op 7 had erased"));
    }

    #[test]
    fn an_entry_is_sent_within_a_second_of_its_read() {
        for (ms, is_allowed) in [(1_000, true), (1_050, false)] {
            let event =
                WebhookEvent::Dequeued { entry: ("room".into(), 1, 1), age: Duration::from_millis(ms) };
            assert_eq!(Webhooks::default().observe_client(&ClientEvent::Webhook(event)).is_ok(), is_allowed);
        }
    }

    #[test]
    fn repeats_pass_and_each_kind_of_violation_is_found() {
        assert_eq!(verdict(&[("a", 1, false), ("a", 1, true), ("b", 2, true), ("a", 1, true)]), "");
        assert!(verdict(&[("a", 1, true), ("b", 2, false)]).contains("never delivered"));
        assert!(verdict(&[("a", 1, false), ("b", 2, true), ("a", 1, true)]).contains("was sent before"));
        assert!(verdict(&[("a", 1, true), ("a", 2, true)]).contains("names both"));
        assert!(verdict(&[("a", 1, true), ("c", 1, true)]).contains("has the ids"));
    }
}

//! A room's present users as this edge knows them, with a log of each user's latest change.
//!
//! Invariant: a subscriber that was right at some version is right again after the log's entries above that
//! version, unless a departure among them has been pruned.
//!
//! The roster learns from the feed and from pages that replicas return. The two can arrive in any order, so
//! each entry records the point of the log that it describes, and the later one wins.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Bound::{Excluded, Included, Unbounded};
use core::time::Duration;

use crate::types::Instant;

/// Maximum departures that a room remembers for subscribers that are behind.
const DEPARTURES_MAX: usize = 65_536;
/// How long a departure is remembered.
const DEPARTURE_LIFETIME: Duration = Duration::from_secs(300);

/// A point in the shard's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Stamp {
    op: u64,
    /// A page describes the state after its op. An event may be followed by others of the same op.
    is_after: bool,
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    present: bool,
    stamp: Stamp,
    /// The entry's key in the log, or zero for a user who was found present by the first load.
    version: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct Change {
    pub(super) user: Arc<str>,
    pub(super) present: bool,
    pub(super) op: u64,
}

/// The present users in a range of names, as of one op.
#[derive(Debug)]
pub(crate) struct Page<'a> {
    pub(super) op: u64,
    /// The range starts after this name.
    pub(super) after: &'a str,
    /// In ascending order.
    pub(super) names: Vec<&'a str>,
    /// The range ends with the last name. Otherwise it has no end.
    pub(super) more: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Roster {
    entries: BTreeMap<Arc<str>, Entry>,
    log: BTreeMap<u64, Change>,
    /// The versions of departures with their times, oldest first. Some have been replaced in the log.
    departures: VecDeque<(u64, Instant)>,
    pub(super) version: u64,
    pub(super) count: u32,
    /// The version of the last pruned departure. A subscriber below it cannot be updated from the log.
    pub(super) pruned: u64,
    /// Changes up to this op may be unknown, so an older page cannot be merged.
    pub(super) floor: u64,
    /// Whether a user who is first seen in a page is news to subscribers. It is not during the first load.
    pub(super) announces_new: bool,
}

impl Roster {
    /// The log's entries above a version, in order.
    pub(super) fn changes(&self, version: u64) -> impl Iterator<Item = (&u64, &Change)> {
        self.log.range((Excluded(version), Unbounded))
    }

    /// Records an event of the feed.
    pub(super) fn apply(&mut self, user: &str, present: bool, op: u64, now: Instant) {
        let stamp = Stamp { op, is_after: false };
        let known = self.entries.get_key_value(user);
        if known.is_none_or(|(_, entry)| entry.version == 0 || entry.stamp <= stamp) {
            self.announce(known.map_or_else(|| user.into(), |(user, _)| user.clone()), present, stamp, now);
        }
    }

    fn announce(&mut self, user: Arc<str>, present: bool, stamp: Stamp, now: Instant) {
        self.version += 1;
        if let Some(old) = self.entries.insert(user.clone(), Entry { present, stamp, version: self.version })
        {
            self.log.remove(&old.version);
            self.count -= u32::from(old.present);
        }
        self.count += u32::from(present);
        self.log.insert(self.version, Change { user, present, op: stamp.op });
        if !present {
            self.departures.push_back((self.version, now));
        }
    }

    /// Adopts what a page knows better. Returns the first version that the page is too old to include.
    pub(super) fn merge(&mut self, page: &Page<'_>, now: Instant) -> Option<u64> {
        let stamp = Stamp { op: page.op, is_after: true };
        let end = if page.more { Included(*page.names.last()?) } else { Unbounded };
        let mut listed = page.names.iter().copied().peekable();
        let (mut unknown, mut outdated, mut missed) = (Vec::new(), Vec::new(), None);
        for (user, entry) in self.entries.range::<str, _>((Excluded(page.after), end)) {
            unknown.extend(core::iter::from_fn(|| listed.next_if(|name| *name < &**user)));
            if listed.next_if_eq(&&**user).is_some() == entry.present {
                continue;
            }
            if entry.stamp < stamp {
                outdated.push((user.clone(), !entry.present));
            } else if entry.version > 0 {
                missed = Some(entry.version.min(missed.unwrap_or(u64::MAX)));
            }
        }
        for (user, present) in outdated {
            self.announce(user, present, stamp, now);
        }
        for user in unknown.into_iter().chain(listed) {
            if self.announces_new {
                self.announce(user.into(), true, stamp, now);
            } else {
                self.entries.insert(user.into(), Entry { present: true, stamp, version: 0 });
                self.count += 1;
            }
        }
        missed
    }

    /// Handles a jump of the feed from op `from` to op `to`.
    pub(super) fn skip(&mut self, from: u64, to: u64, now: Instant) {
        self.floor = self.floor.max(to);
        // The first load may have been ahead of the feed, which will now never announce these users.
        let silent = self.entries.iter().filter(|(_, entry)| entry.version == 0 && entry.stamp.op > from);
        let silent: Vec<_> = silent.map(|(user, entry)| (user.clone(), entry.stamp)).collect();
        for (user, stamp) in silent {
            self.announce(user, true, stamp, now);
        }
    }

    /// Forgets the numbers of the ops from `fence` on, which belong to another log.
    pub(super) fn branch(&mut self, fence: u64) {
        let last = fence.saturating_sub(1);
        self.floor = self.floor.min(last);
        self.entries.values_mut().for_each(|it| it.stamp.op = it.stamp.op.min(last));
        self.log.values_mut().for_each(|it| it.op = it.op.min(last));
    }

    /// Forgets the departures that are too old or too many.
    pub(super) fn prune(&mut self, now: Instant) {
        while let Some(&(version, at)) = self.departures.front()
            && (self.departures.len() > DEPARTURES_MAX || now.since(at) >= DEPARTURE_LIFETIME)
        {
            self.departures.pop_front();
            if let Some(change) = self.log.remove(&version) {
                self.entries.remove(&change.user);
                (self.pruned, self.floor) = (version, self.floor.max(change.op));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Instant = Instant(0);

    fn page<'a>(op: u64, names: &[&'a str]) -> Page<'a> {
        Page { op, after: "", names: names.to_vec(), more: false }
    }

    fn log(roster: &Roster) -> Vec<(&str, bool)> {
        roster.changes(0).map(|(_, change)| (&*change.user, change.present)).collect()
    }

    #[test]
    fn a_page_older_than_the_feed_revives_nobody_and_reports_what_it_missed() {
        let mut roster = Roster::default();
        roster.apply("cy", true, 8, NOW);
        roster.apply("bob", false, 10, NOW);
        roster.apply("ann", true, 11, NOW);
        assert_eq!(roster.merge(&page(9, &["bob", "cy", "di"]), NOW), Some(2));
        assert_eq!(log(&roster), [("cy", true), ("bob", false), ("ann", true)]);
        assert_eq!(roster.count, 3);
    }

    #[test]
    fn a_page_changes_only_its_range_and_outranks_older_events() {
        let mut roster = Roster::default();
        roster.merge(&page(1, &["a", "c", "e"]), NOW);
        roster.announces_new = true;
        roster.merge(&Page { op: 9, after: "a", names: alloc::vec!["b", "d"], more: true }, NOW);
        roster.apply("c", true, 9, NOW);
        assert_eq!(log(&roster), [("c", false), ("b", true), ("d", true)]);
        assert_eq!(roster.count, 4);
    }

    #[test]
    fn users_that_the_first_load_saw_ahead_of_the_feed_are_announced_even_if_it_jumps() {
        let mut roster = Roster::default();
        roster.merge(&page(9, &["ann", "bob"]), NOW);
        roster.apply("ann", true, 7, NOW);
        assert_eq!(log(&roster), [("ann", true)]);
        roster.skip(7, 20, NOW);
        assert_eq!((log(&roster), roster.count), (alloc::vec![("ann", true), ("bob", true)], 2));
    }

    #[test]
    fn departures_are_bounded_in_number_and_age() {
        let mut roster = Roster::default();
        for user in 0..DEPARTURES_MAX as u64 + 3 {
            roster.apply(&alloc::format!("u{user}"), false, 100 + user, NOW);
        }
        roster.apply("u5", true, 99_999, NOW);
        roster.prune(NOW);
        assert_eq!((roster.entries.len(), roster.pruned, roster.floor), (DEPARTURES_MAX, 3, 102));
        roster.prune(NOW.after(DEPARTURE_LIFETIME));
        assert_eq!((log(&roster), roster.entries.len()), (alloc::vec![("u5", true)], 1));
    }
}

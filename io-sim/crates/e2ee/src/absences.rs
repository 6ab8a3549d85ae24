//! The parts of the room's log that a device may be unable to decrypt, and then has to ask for.
//!
//! Invariant: an absence begins only with a fault that the scenario has seen, and ends when the device is in the group again.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::host::Store;
use crate::link::number;

/// A place in the log, which is ordered across forks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Point {
    /// The number of the cluster's forks before it.
    pub(crate) forks: usize,
    pub(crate) seq: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    /// Entries have expired before the device has read them.
    Retention,
    Fork,
    /// Its store was restored or has lost its groups, just before the draft with this number.
    Store(usize),
}

#[derive(Debug)]
struct Absence {
    cause: Cause,
    from: Point,
    until: Option<Point>,
}

#[derive(Debug, Default)]
pub(crate) struct Absences {
    all: Vec<Absence>,
    forks: usize,
    /// The cluster's id at the last login since the last fork.
    cluster: Option<String>,
    /// The room's first entry and its head, as the device was last sent them.
    first: u64,
    head: u64,
    /// The device's unanswered uploads since the last fork, by version.
    uploads: BTreeMap<u64, Value>,
    last_version: u64,
    /// An older store has given an upload the version of one that was still in flight. The server takes only the first.
    pub(crate) has_reused_version: bool,
}

impl Absences {
    pub(crate) fn after_forks(forks: usize) -> Self {
        Self { forks, ..Self::default() }
    }

    fn point(&self, seq: u64) -> Point {
        Point { forks: self.forks, seq }
    }

    pub(crate) fn on_login(&mut self, session: &Value) {
        self.cluster = session["cluster"].as_str().map(String::from);
    }

    pub(crate) fn on_fork(&mut self) {
        // The fork may bring back entries whose texts the device has dropped when they expired.
        if self.first > 1 {
            let until = Some(self.point(self.first - 1));
            self.all.push(Absence { cause: Cause::Retention, from: Point::default(), until });
        }

        self.forks += 1;
        self.cluster = None;
        self.uploads.clear();
        self.all.push(Absence { cause: Cause::Fork, from: self.point(0), until: None });
    }

    pub(crate) fn on_damaged_store(&mut self, next_draft: usize) {
        self.all.push(Absence { cause: Cause::Store(next_draft), from: Point::default(), until: None });
    }

    /// Takes the parameters of `device_set`. Only the first version is repeated as a matter of course.
    pub(crate) fn on_upload(&mut self, upload: &Value) {
        let version = number(&upload["version"]);
        self.last_version = version;

        let earlier = self.uploads.insert(version, upload.clone());
        let is_other = |it: Value| it["device"] == upload["device"] && it != *upload;
        self.has_reused_version |= version > 1 && earlier.is_some_and(is_other);
    }

    /// A device has one upload at a time.
    pub(crate) fn on_upload_answered(&mut self) {
        self.uploads.remove(&self.last_version);
    }

    /// Takes the result of `room_info` or `history`.
    pub(crate) fn on_bounds(&mut self, result: &Value, store: &Store) {
        self.first = number(&result["first"]);
        self.head = number(&result["head"]);
        if self.first > 1 && number(&store.room_state()["seq"]) + 1 < self.first {
            // What it reads next may be from before a fork.
            self.all.push(Absence { cause: Cause::Retention, from: Point::default(), until: None });
        }
    }

    /// A device that could send has rejoined. A repeated key returns an earlier entry, so its own position counts too.
    pub(crate) fn on_sent(&mut self, draft: usize, seq: u64, read_up_to: u64) {
        self.end(seq.max(read_up_to), |cause| matches!(cause, Cause::Store(next) if next <= draft));
    }

    /// Takes the store of a device that has the group's epoch.
    pub(crate) fn on_current(&mut self, store: &Store) {
        let is_absent = self.all.iter().any(|it| it.until.is_none());
        let Some(cluster) = self.cluster.as_deref().filter(|_| is_absent) else { return };

        let state = store.room_state();
        let seq = number(&state["seq"]);
        let is_in_group = state["group_cluster"] == Value::from(cluster.as_bytes());
        if self.is_registered(store) && is_in_group && seq >= self.head {
            self.end(seq, |cause| matches!(cause, Cause::Retention | Cause::Fork));
        }
    }

    /// Whether the device has registered since the last fork.
    pub(crate) fn is_registered(&self, store: &Store) -> bool {
        self.cluster.as_deref().is_some_and(|cluster| store.json("registration")["cluster"] == cluster)
    }

    fn end(&mut self, seq: u64, is_over: impl Fn(Cause) -> bool) {
        let point = self.point(seq);
        for absence in self.all.iter_mut().filter(|it| is_over(it.cause)) {
            absence.until.get_or_insert(point);
        }
    }

    /// Whether the device may have to ask for the text at this point.
    pub(crate) fn covers(&self, point: Point) -> bool {
        self.all.iter().any(|it| it.from <= point && it.until.is_none_or(|until| point <= until))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fork_excuses_no_earlier_message() {
        let mut absences = Absences::default();
        absences.on_fork();
        assert!(!absences.covers(Point { forks: 0, seq: 9 }));
        assert!(absences.covers(Point { forks: 1, seq: 3 }));
    }

    #[test]
    fn a_damaged_store_is_excused_until_the_device_has_sent_a_later_draft() {
        let mut absences = Absences::default();
        absences.on_damaged_store(5);
        absences.on_sent(4, 10, 9);
        absences.on_sent(5, 20, 19);
        assert!(absences.covers(Point { forks: 0, seq: 19 }));
        assert!(!absences.covers(Point { forks: 0, seq: 21 }));
    }

    #[test]
    fn the_entry_of_a_repeated_key_does_not_date_the_return() {
        let mut absences = Absences::default();
        absences.on_damaged_store(5);
        absences.on_sent(5, 10, 30);
        assert!(absences.covers(Point { forks: 0, seq: 30 }));
        assert!(!absences.covers(Point { forks: 0, seq: 31 }));
    }
}

//! The faults that lose the bridge's database, or put back an older copy of it or of the homeserver's.

use std::collections::BTreeSet;

use io_sim::application::{Application as _, Network, OlderStore};

use crate::homeserver::Database;
use crate::host::Rows;
use crate::ledger::Ledger;
use crate::scenario::{LinkState, Scenario};

/// The percentage of runs in which a store goes back without the option `older`.
const SHARES: [(OlderStore, u64); 2] = [(OlderStore::Bridge, 35), (OlderStore::Homeserver, 20)];
/// The percentage of the bridge's copies that are empty.
const LOST: u64 = 40;

#[derive(Debug)]
pub(crate) enum Snapshot {
    Bridge(Rows),
    Homeserver(Box<Database>),
}

#[derive(Debug)]
pub(crate) struct Rollback {
    store: OlderStore,
    /// The scenario's progress at which the copy is made, and at which it is put back.
    copy_at: u32,
    put_back_at: u32,
    snapshot: Option<Snapshot>,
    /// The ledger's count when the copy was made.
    link_changes: [u32; 3],
}

impl Rollback {
    pub(crate) fn plan(required: &BTreeSet<OlderStore>, ledger: &mut Ledger) -> Vec<Self> {
        let mut rollbacks = Vec::new();
        for (store, share) in SHARES {
            if required.contains(&store) || (required.is_empty() && ledger.chance(share)) {
                let copy_at = 5 + ledger.below(50) as u32;
                let put_back_at = copy_at + 5 + ledger.below(30) as u32;
                rollbacks.push(Self { store, copy_at, put_back_at, snapshot: None, link_changes: [0; 3] });
            }
        }
        rollbacks
    }
}

impl Scenario {
    pub(crate) fn roll_back_stores(&mut self, cluster: &mut dyn Network) {
        let progress = self.progress();
        let is_due =
            |it: &Rollback| it.put_back_at <= progress || (it.copy_at <= progress && it.snapshot.is_none());
        if !self.rollbacks.iter().any(is_due) || !self.are_links_listed() {
            return;
        }

        for mut rollback in std::mem::take(&mut self.rollbacks) {
            // The operator must replace a link whose Matrix room the homeserver has lost.
            let has_other_links = rollback.link_changes != self.ledger.link_changes;
            if rollback.store == OlderStore::Homeserver
                && has_other_links
                && rollback.snapshot.take().is_some()
            {
                rollback.put_back_at = rollback.put_back_at.max(progress + 5);
            }

            if let Some(snapshot) = rollback.snapshot.take_if(|_| rollback.put_back_at <= progress) {
                self.put_back(snapshot, cluster);
                continue;
            }
            if rollback.copy_at <= progress && rollback.snapshot.is_none() {
                rollback.snapshot = Some(self.copy(rollback.store));
                rollback.link_changes = self.ledger.link_changes;
            }
            self.rollbacks.push(rollback);
        }
    }

    /// Nothing can rebuild a `link` or an `unlink` that only the lost database knew of.
    fn are_links_listed(&self) -> bool {
        let listed = &self.homeserver.list()["links"];
        let is_listed = |(id, record): (u64, serde_json::Value)| {
            ["ending", "matrix_rooms"].iter().all(|it| listed[id.to_string()][it] == record[it])
        };
        let is_linking = self.links.iter().any(|it| matches!(it, LinkState::Wanted(1..)));
        !is_linking && self.host.link_records().into_iter().all(is_listed)
    }

    pub(crate) fn copy(&mut self, store: OlderStore) -> Snapshot {
        self.ledger.notes.push(format!("a store is copied: {store:?}"));
        match store {
            OlderStore::Bridge if self.ledger.chance(LOST) => Snapshot::Bridge(Rows::new()),
            OlderStore::Bridge => Snapshot::Bridge(self.host.rows()),
            _ => Snapshot::Homeserver(Box::new(self.homeserver.database())),
        }
    }

    pub(crate) fn put_back(&mut self, snapshot: Snapshot, cluster: &mut dyn Network) {
        let fault = match &snapshot {
            Snapshot::Bridge(rows) if rows.is_empty() => "lost databases",
            Snapshot::Bridge(_) => "older databases",
            Snapshot::Homeserver(_) => "restores of the homeserver",
        };
        self.ledger.count("older stores");
        self.ledger.count(fault);
        self.ledger.notes.push(format!("a store is put back: {fault}"));

        match snapshot {
            Snapshot::Bridge(rows) => {
                self.ledger.drafts_before_rebuild = self.ledger.drafts.len();
                self.ledger.copy_put_back_at = self.ledger.now;
                self.ledger.heads_at_put_back =
                    self.backend.logs.each_ref().map(|log| log.last_key_value().map_or(0, |(seq, _)| *seq));
                self.ledger.writes.on_older_database();

                self.ledger.revision_of_copy = revision_in(&rows);
                self.compare_revisions();
                self.host.put_back(rows, cluster, &mut self.ledger);
            }
            Snapshot::Homeserver(database) => {
                self.homeserver.put_back(*database, &mut self.ledger);

                // Each start raises the revision, so this bridge has yet to read the list.
                if revision_in(&self.host.rows()) == self.ledger.revision_of_copy {
                    self.compare_revisions();
                }
            }
        }
    }

    fn compare_revisions(&mut self) {
        let listed = self.homeserver.list()["revision"].as_u64();
        self.ledger.has_copy_of_last_revision = self.ledger.revision_of_copy >= listed;
    }
}

fn revision_in(rows: &Rows) -> Option<u64> {
    rows.get("bridge/revision")?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Offline;

    impl Network for Offline {
        fn open(&mut self) -> u64 {
            0
        }

        fn send(&mut self, _: u64, _: String) {}

        fn receive(&mut self, _: u64) -> Option<Option<String>> {
            Some(None)
        }

        fn close(&mut self, _: u64) {}
    }

    /// A scenario whose store was copied before `change`, and put back after it.
    fn rolled_back(store: OlderStore, change: impl FnOnce(&mut Scenario)) -> Scenario {
        let mut scenario = Scenario::new(1, &[store].into());
        scenario.rollbacks[0].copy_at = 0;
        scenario.roll_back_stores(&mut Offline);
        change(&mut scenario);
        scenario.rollbacks[0].put_back_at = 0;
        scenario.roll_back_stores(&mut Offline);
        scenario
    }

    #[test]
    fn an_older_database_stops_the_bridge_and_lacks_its_later_rows() {
        let scenario = rolled_back(OlderStore::Bridge, |scenario| {
            scenario.tick(&mut Offline, 0).unwrap();
            assert!(!scenario.host.rows().is_empty());
        });
        assert!(scenario.host.rows().is_empty() && scenario.host.bridge.is_none());
    }

    #[test]
    fn an_older_homeserver_lacks_later_events_and_reuses_no_id() {
        let mut lost = String::new();
        let mut scenario =
            rolled_back(OlderStore::Homeserver, |scenario| lost = scenario.create_matrix_room());
        assert!(!scenario.homeserver.rooms.events.is_empty());
        assert_eq!(scenario.homeserver.rooms.of(&lost).count(), 0);
        assert_ne!(scenario.create_matrix_room(), lost);
    }
}

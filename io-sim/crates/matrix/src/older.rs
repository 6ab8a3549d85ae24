//! The faults that put back an older copy of the bridge's database, or of the homeserver's.
//!
//! Invariant: the checkers excuse nothing because of them.

use io_sim::application::{Application as _, Network, OlderStore};

use crate::homeserver::Database;
use crate::host::Rows;
use crate::ledger::Ledger;
use crate::scenario::Scenario;

#[derive(Debug)]
enum Snapshot {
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
}

impl Rollback {
    /// `None` for a store that is not part of this scenario.
    pub(crate) fn plan(store: OlderStore, ledger: &mut Ledger) -> Option<Self> {
        matches!(store, OlderStore::Bridge | OlderStore::Homeserver).then(|| {
            let copy_at = 5 + ledger.below(50) as u32;
            Self { store, copy_at, put_back_at: copy_at + 5 + ledger.below(30) as u32, snapshot: None }
        })
    }
}

impl Scenario {
    pub(crate) fn roll_back_stores(&mut self, cluster: &mut dyn Network) {
        let progress = self.progress();
        for rollback in self.rollbacks.iter_mut().filter(|it| it.copy_at <= progress) {
            rollback.snapshot.get_or_insert_with(|| match rollback.store {
                OlderStore::Bridge => Snapshot::Bridge(self.host.rows()),
                _ => Snapshot::Homeserver(Box::new(self.homeserver.database())),
            });
        }

        for rollback in self.rollbacks.extract_if(.., |it| it.put_back_at <= progress) {
            self.ledger.count("older stores");
            self.ledger.notes.push(format!("an older store is put back: {:?}", rollback.store));
            match rollback.snapshot.expect("it is made first") {
                Snapshot::Bridge(rows) => self.host.put_back(rows, cluster, &mut self.ledger),
                Snapshot::Homeserver(database) => self.homeserver.put_back(*database, &mut self.ledger),
            }
        }
    }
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

//! The runs with global rooms that a swarm has, what they did, and the required minimums.

use std::collections::BTreeSet;

use io_sim::Plan;
use io_sim::observe::global::{Entry, Fault, GlobalEvent, Id, REGIONS, kind};
use io_sim::observe::history::What;

use crate::run::run_seed;
use crate::swarm::SeedResult;
use crate::totals::{self, Counted};

/// [`add_to`] adds a run to one seed in this many.
const SHARE: u64 = 20;
/// The name of every check that fails in such a run begins with this.
pub(crate) const PREFIX: &str = "global-";

/// Each count with its minimum in 100 runs, which is about a third of the usual number, with or without a directory.
/// It is lower for a count to which few runs add. Crashes and checkpoints are those of the peers.
const ROWS: &[(&str, u64)] = &[
    ("imported messages", 1_500),
    ("imported replies", 520),
    ("imported edits", 1_000),
    ("imported reactions", 730),
    ("imported erasures", 820),
    ("imported changes of members", 640),
    ("imported settings", 430),
    ("entries that arrived erased", 260),
    ("superseded entries", 340),
    ("entries regained after a restore", 610),
    ("expiries", 310),
    ("expelled subscribers", 150),
    ("deleted copies", 10),
    ("deleted users", 5),
    ("detachments", 11),
    ("new homes", 6),
    ("added regions", 13),
    ("immutable rooms", 6),
    ("confirmations", 1_200),
    ("partitions", 220),
    ("crashes of relays", 200),
    ("crashes of replicas", 100),
    ("checkpoints", 270),
    ("restores", 30),
    ("downloads", 10),
    ("reads that awaited peers", 40),
    ("replayed imports", 1_900),
    ("imports from a clock far ahead", 40),
    ("compared timelines", 3),
    ("compared messages", 2_100),
    ("compared mentions", 440),
    ("mentions blocked elsewhere", 1),
];

/// For released programs: adds such a run to some seeds, as their second one.
#[doc(hidden)]
#[must_use]
pub fn add_to(mut ordinary: SeedResult, twice: bool) -> SeedResult {
    if ordinary.seed % SHARE == 1 {
        let global = run_seed(&Plan::GLOBAL, ordinary.seed, twice);
        ordinary.coverage.global.merge(&global.coverage.global);
        ordinary.failure = ordinary.failure.or(global.failure);
    }
    ordinary
}

/// The counts of one run, taken from its events.
#[derive(Debug, Default)]
pub(crate) struct Activity {
    pub(crate) totals: Totals,
    held: [BTreeSet<Id>; REGIONS.len()],
}

impl Activity {
    pub(crate) fn observe(&mut self, region: usize, event: &GlobalEvent) {
        self.totals.runs = 1;
        let row = match event {
            GlobalEvent::Appended { entry, .. } => return self.observe_entry(region, entry),
            GlobalEvent::Trimmed { .. } => "expiries",
            GlobalEvent::Checked(row) => *row,
            GlobalEvent::Expelled { .. } => "expelled subscribers",
            GlobalEvent::Deleted { .. } => "deleted copies",
            GlobalEvent::Acknowledged { request, .. } if request["home"].is_string() => "new homes",
            GlobalEvent::Acknowledged { request, .. } if request["detach"].is_string() => "detachments",
            GlobalEvent::Acknowledged { request, .. } if request["immutable"] == true => "immutable rooms",
            GlobalEvent::Acknowledged { method: "room_update", request, .. }
                if request["regions"].is_array() =>
            {
                "added regions"
            }
            GlobalEvent::Confirmed { .. } => "confirmations",
            GlobalEvent::Fault(Fault::Partition { .. }) => "partitions",
            GlobalEvent::Fault(Fault::RelayCrash { .. }) => "crashes of relays",
            GlobalEvent::Replica(What::Crashed { .. }) => "crashes of replicas",
            GlobalEvent::Replica(What::Checkpointed { .. }) => "checkpoints",
            GlobalEvent::Restored { .. } => "restores",
            GlobalEvent::Refused { error, .. } if error == "import_replayed" => "replayed imports",
            GlobalEvent::Refused { error, .. } if error == "stamp_ahead" => "imports from a clock far ahead",
            GlobalEvent::Refused { error, .. } if error == "peers_awaited" => "reads that awaited peers",
            GlobalEvent::End(audits) => {
                for audit in audits {
                    self.totals.add("compared messages", audit.current.len() as u64);
                    self.totals.add("compared mentions", audit.info["mentions"].as_u64().unwrap_or(0));
                }
                return;
            }
            _ => return,
        };
        self.totals.add(row, 1);
    }

    fn observe_entry(&mut self, region: usize, entry: &Entry) {
        let row = match entry.kind {
            kind::MESSAGE if entry.parent == 0 => "imported messages",
            kind::MESSAGE => "imported replies",
            kind::EDIT => "imported edits",
            kind::REACTION => "imported reactions",
            kind::ERASURE => "imported erasures",
            kind::MEMBER => "imported changes of members",
            _ => "imported settings",
        };
        self.totals.add(row, self.held.iter().any(|it| it.contains(&entry.id)).into());
        self.totals.add("entries regained after a restore", (!self.held[region].insert(entry.id)).into());
        self.totals.add("entries that arrived erased", entry.body.is_none().into());
        self.totals.add("superseded entries", entry.is_superseded.into());
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Global;

impl Counted for Global {
    const PLAN: &str = Plan::GLOBAL.name;
    const ROWS: &[(&str, u64)] = ROWS;
}

pub(crate) type Totals = totals::Totals<Global>;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::totals::JUDGED_FROM;

    #[test]
    fn h60_some_seeds_also_have_a_reproducible_run_with_global_rooms() {
        let runs = [20, 21].map(|seed| add_to(SeedResult { seed, ..SeedResult::default() }, true));
        assert_eq!(runs.each_ref().map(|run| run.coverage.global.runs), [0, 1]);
        assert_eq!((&runs[1].failure, runs[1].digest), (&None, None));
        assert!(runs[1].coverage.global.sums["imported messages"] > 0);
    }

    #[test]
    fn enough_idle_runs_miss_every_minimum() {
        let missed = |runs| Totals { runs, ..Totals::default() }.below().count();
        assert_eq!([missed(JUDGED_FROM - 1), missed(JUDGED_FROM)], [0, ROWS.len()]);
    }
}

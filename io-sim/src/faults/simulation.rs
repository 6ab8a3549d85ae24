//! The full description of a run: a [`Recipe`], and the numbers of nodes and shards.
//!
//! Both numbers are part of the plan's name, as in `storage,nodes=5,shards=4`. A run with either has a directory, and its
//! seed chooses the other. `cluster` is the `swarm` plan with a directory. In a recipe file, `without` then also takes
//! the [`PARTS`].

use std::collections::BTreeSet;
use std::fmt;
use std::ops::RangeInclusive;

use super::applications::OlderStore;
use super::cluster::Setup;
use super::mix::{Mix, Operation, Workload};
use super::recipe::{OFF, Recipe};
use super::{Drawn, Plan, large};

/// The name of the `swarm` plan with a directory.
pub const CLUSTER_PLAN: &str = "cluster";
pub const NODES: RangeInclusive<u8> = 3..=7;
pub const SHARDS: RangeInclusive<u8> = 1..=8;
/// What a recipe can leave out of a run with a directory.
pub const PARTS: &[&str] = &[
    "directory.accident",
    "directory.restarts",
    "directory.rest",
    "directory.faults",
    "directory.users",
    "directory.model",
    "directory.death",
    "directory.retirement",
    "directory.late-nodes",
    "directory.wrong-time",
    "directory.rivals",
    "directory.splits",
    "directory.outage",
    "directory.views",
    "directory.devices",
    "directory.bridge",
    "directory.relays",
    "directory.upgrade",
    "directory.remount",
    "directory.recovery",
    "directory.switch",
    "directory.promotion",
    "directory.restore",
    "directory.copy",
];

#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Simulation {
    pub recipe: Recipe,
    /// `None` for one shard without a directory, where each replica and each edge is a process.
    pub topology: Option<Topology>,
    /// The stores of its applications that go back in time.
    pub older: BTreeSet<OlderStore>,
}

/// The size of a cluster with a directory at the end of its run. The seed chooses what is `None`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Topology {
    pub nodes: Option<u8>,
    pub shards: Option<u8>,
    /// With 2, the run has a standby region.
    pub regions: Option<u8>,
    /// The number of splits.
    pub splits: Option<u8>,
    /// Exactly these workloads and operations.
    #[doc(hidden)]
    pub mix: Option<Mix>,
    /// Some of the [`PARTS`].
    pub without: BTreeSet<&'static str>,
}

impl Topology {
    pub(super) fn has(&self, part: &str) -> bool {
        assert!(PARTS.contains(&part), "{part} is not listed");
        !self.without.contains(part)
    }

    /// The workloads and operations that were named or sampled, with the numbers and the parts applied.
    pub(super) fn mix_of(&self, recipe: &Recipe) -> Mix {
        let mut mix = self.mix.clone().unwrap_or_else(|| self.sample_mix(recipe));
        mix.operations.extend(self.splits.map(|_| Operation::Split));

        let has_part = |name: &str| self.has(&format!("directory.{name}"));
        let has_releases = recipe.off.iter().all(|knob| OFF[*knob].name != "releases");
        mix.workloads.retain(|it| has_part(it.name()));
        mix.operations.retain(|it| match it {
            Operation::Split => has_part("splits") && self.splits != Some(0),
            Operation::Switch | Operation::Promotion if self.regions == Some(1) => false,
            Operation::Upgrade => has_part(it.name()) && has_releases,
            _ => has_part(it.name()) && has_part("accident"),
        });
        mix
    }

    fn sample_mix(&self, recipe: &Recipe) -> Mix {
        let mut mix = Mix::sample(recipe.seed);
        mix.operations.retain(|it| match it {
            Operation::Split => true,
            Operation::Upgrade => recipe.plan.releases > 0,
            _ => recipe.plan.fails_nodes(),
        });

        if self.regions == Some(2) {
            mix.operations.extend([Operation::Switch, Operation::Promotion]);
            // They send no cluster id, so they cannot notice a fork.
            mix.workloads.remove(&Workload::Users);
        }
        mix
    }
}

impl From<Recipe> for Simulation {
    fn from(recipe: Recipe) -> Self {
        Self { recipe, topology: None, older: BTreeSet::new() }
    }
}

impl Simulation {
    /// A seed of the `cluster` plan.
    #[must_use]
    pub fn cluster(seed: u64) -> Self {
        Self { topology: Some(Topology::default()), ..Recipe::of(&Plan::SWARM, seed).into() }
    }

    /// A seed of the plan with this name.
    ///
    /// # Errors
    /// A message with what was found and what was expected.
    pub fn named(name: &str, seed: u64) -> Result<Self, String> {
        let mut parts = name.split(',');
        let name = parts.next().unwrap_or_default();
        let mut simulation: Self = match Plan::named(name) {
            Some(plan) if plan == Plan::LARGE_CLUSTER => {
                Self { topology: Some(large::topology()), ..Recipe::of(&plan, seed).into() }
            }
            Some(plan) => Recipe::of(&plan, seed).into(),
            None if name == CLUSTER_PLAN => Self::cluster(seed),
            None => {
                let known = Plan::ALL.map(|plan| plan.name).join(", ");
                return Err(format!(
                    "unknown plan {name}; expected one of: {known}, {CLUSTER_PLAN}, {}, {}, {}, {}",
                    Plan::GLOBAL.name,
                    Plan::APPLICATIONS.map(|plan| plan.name).join(", "),
                    Plan::VIEWS.name,
                    [Plan::CACHES, Plan::LARGE_ROOM, Plan::LARGE_CLUSTER].map(|plan| plan.name).join(", ")
                ));
            }
        };
        let is_large = name == Plan::LARGE_CLUSTER.name;
        for part in parts {
            if let Some(names) = part.strip_prefix("older=") {
                simulation.older = OlderStore::parse(names)?;
                continue;
            }
            let topology = simulation.topology.get_or_insert_default();
            let (number, range, text) = match part.split_once('=') {
                _ if name == Plan::DRILLS.name => {
                    return Err(format!("each drill has its own cluster, so {part} does not apply"));
                }
                _ if [Plan::GLOBAL.name, Plan::LARGE_ROOM.name].contains(&name)
                    || Plan::APPLICATIONS.iter().any(|plan| plan.name == name) =>
                {
                    return Err(format!("{part} does not apply to {name}; use {CLUSTER_PLAN},with=WORKLOAD"));
                }
                Some(("with", names)) => {
                    topology.mix = Some(Mix::parse(names)?);
                    continue;
                }
                Some(("nodes", text)) if is_large => (&mut topology.nodes, large::NODES, text),
                Some(("shards", text)) if is_large => (&mut topology.shards, large::SHARDS, text),
                Some(("nodes", text)) => (&mut topology.nodes, NODES, text),
                Some(("shards", text)) => (&mut topology.shards, SHARDS, text),
                Some(("splits", text)) => (&mut topology.splits, 0..=4, text),
                Some(("regions", text)) => (&mut topology.regions, 1..=2, text),
                _ => {
                    return Err(format!(
                        "expected nodes=N, shards=N, regions=N, splits=N, with=NAMES or older=NAMES after the plan, not {part}"
                    ));
                }
            };
            let value = text.parse().ok().filter(|value| range.contains(value));
            *number = Some(value.ok_or(format!("{part}: expected {} to {}", range.start(), range.end()))?);
        }
        Ok(simulation)
    }

    /// The configuration of the run, and of its cluster if that has a directory.
    #[must_use]
    pub fn configure(&self) -> (Drawn, Option<Setup>) {
        let topology = self.topology.clone().or_else(|| self.topology_for_restore());
        let Some(topology) = &topology else { return (self.recipe.drawn(), None) };
        let recipe = Recipe { plan: Plan { drills: 0, ..self.recipe.plan.clone() }, ..self.recipe.clone() };
        let mut drawn = recipe.drawn();
        let mut setup = Setup::sample(&recipe, topology);
        if recipe.plan == Plan::LARGE_CLUSTER {
            setup.fit_to_large_cluster();
            setup.fit(&mut drawn);
            large::fit(&mut drawn, large::RAISED_LIMIT);
        } else {
            setup.fit(&mut drawn);
        }
        (drawn, Some(setup))
    }

    /// Parses a recipe file.
    ///
    /// # Errors
    /// A message with the line number, what was found and what was expected.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (mut topology, mut rest) = (None, String::new());
        let mut older = BTreeSet::new();
        for (line, number) in text.lines().zip(1..) {
            let first = line.split_whitespace().next();
            for word in line.split_whitespace() {
                let part = PARTS.iter().find(|part| **part == word && first == Some("without"));
                if let Some(name) = word.strip_prefix("plan=").filter(|_| first == Some("world")) {
                    let named = Self::named(name, 0).map_err(|why| format!("line {number}: {why}"))?;
                    topology = named.topology;
                    older = named.older;
                    rest.extend(["plan=", named.recipe.plan.name, " "]);
                } else if let Some((topology, part)) = topology.as_mut().zip(part) {
                    topology.without.insert(part);
                } else {
                    rest.extend([word, " "]);
                }
            }
            rest.push('\n');
        }
        Ok(Self { recipe: Recipe::parse(&rest)?, topology, older })
    }
}

impl fmt::Display for Simulation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let plan = self.recipe.plan.name;
        let older = OlderStore::option(&self.older);
        let Some(Topology { nodes, shards, regions, splits, mix, without }) = &self.topology else {
            return f.write_str(&self.recipe.to_string().replacen(plan, &format!("{plan}{older}"), 1));
        };
        let mut name = if plan == Plan::SWARM.name { CLUSTER_PLAN } else { plan }.to_owned();
        name.extend(nodes.map(|nodes| format!(",nodes={nodes}")));
        name.extend(shards.map(|shards| format!(",shards={shards}")));
        name.extend(regions.map(|regions| format!(",regions={regions}")));
        name.extend(splits.map(|splits| format!(",splits={splits}")));
        name.extend(mix.iter().map(|mix| format!(",with={mix}")));
        name.push_str(&older);
        f.write_str(&self.recipe.to_string().replacen(plan, &name, 1))?;
        without.iter().try_for_each(|part| writeln!(f, "without {part}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_simulation_round_trips() {
        for name in
            ["swarm", "cluster", "storage,shards=4", "swarm,nodes=6,shards=1", "calm,with=model+split"]
        {
            let mut simulation = Simulation::named(name, 7).unwrap();
            simulation.recipe.off.insert(1);
            simulation.topology.iter_mut().for_each(|topology| topology.without.extend(&PARTS[..2]));
            assert_eq!(Simulation::parse(&simulation.to_string()), Ok(simulation));
        }
    }

    #[test]
    fn a_cluster_has_the_requested_size() {
        for (seed, (nodes, shards)) in
            (0..).zip(NODES.flat_map(|nodes| SHARDS.map(move |shards| (nodes, shards))))
        {
            let simulation = Simulation::named(&format!("edge,nodes={nodes},shards={shards}"), seed).unwrap();
            assert_eq!(simulation.configure().1.unwrap().size(), (nodes, shards));
        }
    }

    #[test]
    fn the_numbers_of_regions_and_splits_change_a_named_mix() {
        for (options, expected) in [
            ("with=users+model+split,splits=0", "users+model"),
            ("with=residents,splits=2", "split"),
            ("with=recovery+switch,regions=1", "recovery"),
            ("with=recovery,regions=2", "recovery"),
        ] {
            let setup = Simulation::named(&format!("calm,{options}"), 1).unwrap().configure().1.unwrap();
            assert_eq!(setup.mix.to_string(), expected);
            assert_eq!(setup.standby_nodes > 0, options.ends_with("regions=2"));
        }
    }

    #[test]
    fn every_part_changes_some_seed() {
        for part in PARTS {
            let changes = |seed| {
                let mut smaller = Simulation::cluster(seed);
                smaller.topology.as_mut().unwrap().without.insert(part);
                smaller.configure() != Simulation::cluster(seed).configure()
            };
            assert!((0..300).any(changes), "{part}");
        }
    }

    #[test]
    fn an_invalid_size_is_refused_with_its_line() {
        for (text, complaint) in [
            ("\nworld plan=swarm,nodes=2 seed=1", "line 2: nodes=2: expected 3 to 7"),
            ("world plan=cluster,zones=2 seed=1", "expected nodes=N, shards=N, regions=N, splits=N"),
            ("world plan=drills,shards=2 seed=1", "shards=2 does not apply"),
            ("world plan=swarm seed=1\nwithout directory.rest", "line 2: unknown knob"),
        ] {
            let error = Simulation::parse(text).unwrap_err();
            assert!(error.contains(complaint), "{text}: {error}");
        }
    }
}

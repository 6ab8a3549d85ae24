//! The command-line arguments.

use std::path::PathBuf;

use clap::Parser;

const EXAMPLES: &str = "\
Examples:
  vopr                                 run 1000 seeds on all cores
  vopr --seeds 30000                   run as many seeds as the nightly job
  vopr --seeds 30000 --journal j       the same; after a stop, this command resumes
  vopr --part 1/2 --journal j1         run half of the seeds, and the other half elsewhere
  vopr --merge j1 j2                   report on both halves
  vopr --tables                        also print what the seeds covered
  vopr --minutes 10 --stop-at-first    run for ten minutes, or until the first failure
  vopr --seed 4711                     run one seed and print every event
  vopr --seed 4711 --trace run.html    write the run as an HTML timeline
  vopr --seed 4711 --shrink            minimize a failing run
  vopr --seeds 50 --check-determinism  run each seed twice and compare
  vopr --seeds 50 --digests > digests  print event digests, to compare two builds
  vopr --scenario scenarios/normal-commit.txt
  vopr --seeds 1000 --json > swarm.json
  vopr --seeds 1000 --junit swarm.xml

Plans:
  swarm     all kinds of fault, each with its own probability; the only plan that enforces coverage
  safety    crashes, crash points, power loss and disk corruption in every run; everything heals at the end
  liveness  partitions, bad links and pauses in every run; a minority stays broken at the end
  storage   crashes, power loss, slow and corrupt disks; no network faults
  long      the faults of swarm while tiny logs wrap dozens of times; eight times the cost per seed
  network   frame faults, partitions, bad links and pauses; no random crashes
  members   membership changes in every run, while primaries are cut off
  edge      edge crashes, broken client connections and malformed client input
  drills    one scripted fault sequence per run, mostly from past bugs; no other faults
  calm      no faults
  caches    the faults of swarm while replicas share a tiny, small or large cache budget
  cluster   the faults of swarm with many shards, all workloads and operations; every fifth seed of swarm
  global    one shard with global rooms, relays and restores; every fortieth seed of swarm
  encrypted one shard with the devices of an encrypted room and a hostile member; as many seeds of swarm
  matrix    one shard with the Matrix bridge and a model homeserver; as many seeds of swarm
  views     one shard with applications on the Rust SDK, and the faults of swarm
  large-room     one room with 200 edges, under crashes and network faults; see --counts
  large-cluster  100 nodes and 200 shards, under the same faults; nodes=N and shards=N give fewer

The plans above cluster, except drills, also run with a directory, 3 to 7 nodes and 1 to 8 shards:
--plan storage,nodes=5,shards=4
The seed then draws workloads and operations, unless they are named: --plan cluster,with=model+split
  workloads   users, model, views, devices, bridge, relays
  operations  split, upgrade, remount, recovery, switch, promotion, restore, copy

A seed determines a whole run: cluster, workload and faults. The same seed and build give the same history
on every machine, so the seed is enough to replay a failure in the build that the report names.

Exit code: 0 all checks passed, 1 a violation or too little activity or coverage, 2 bad arguments.";

/// Run TigerChat in a deterministic simulator with fault injection, and check its guarantees.
#[derive(Clone, Debug, Parser)]
#[command(name = "vopr", version, after_help = EXAMPLES, max_term_width = 110)]
pub struct Args {
    /// Number of seeds to run [default: 1000; unlimited with --minutes]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub seeds: Option<u64>,

    /// First seed
    #[arg(long, value_name = "S", default_value_t = 0)]
    pub start: u64,

    /// Run only this seed and print its events
    #[arg(long, value_name = "S", conflicts_with_all = ["seeds", "start", "minutes", "jobs"])]
    pub seed: Option<u64>,

    /// Run a scenario script, or a recipe written by --shrink
    #[arg(long, value_name = "FILE", conflicts_with_all = ["seeds", "start", "seed", "minutes", "jobs", "plan"])]
    pub scenario: Option<PathBuf>,

    /// Write the run as a self-contained HTML timeline instead of printing its events
    #[arg(long, value_name = "FILE", conflicts_with_all = ["seeds", "start", "minutes", "jobs", "shrink"])]
    pub trace: Option<PathBuf>,

    /// Minimize the failing run of --seed or --scenario: remove faults, calls and processes while the same
    /// checker still fails, then write a recipe (at most 3,000 runs or 5 minutes)
    #[arg(long, conflicts_with_all = ["seeds", "start", "minutes", "jobs", "check_determinism", "json"])]
    pub shrink: bool,

    /// Output file for --shrink [default: seed-S.txt]
    #[arg(long, value_name = "FILE", requires = "shrink")]
    pub out: Option<PathBuf>,

    /// Number of parallel runs [default: one per core]
    #[arg(long, value_name = "J", value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub jobs: Option<u16>,

    /// Start no new run after this many minutes
    #[arg(long, value_name = "M", value_parser = clap::value_parser!(u64).range(1..=100_000))]
    pub minutes: Option<u64>,

    /// Fault and workload mix; see "Plans" below
    #[arg(long, value_name = "NAME", default_value = "swarm")]
    pub plan: String,

    /// Run each seed twice and compare the event digests
    #[arg(long)]
    pub check_determinism: bool,

    /// Print each seed's event digest instead of the report; all builds of the same sources must print the
    /// same
    #[arg(long, conflicts_with_all = ["seed", "scenario", "json", "shrink"])]
    pub digests: bool,

    /// Start no new run after the first failure
    #[arg(long)]
    pub stop_at_first: bool,

    /// Print the report as JSON
    #[arg(long)]
    pub json: bool,

    /// Also write the report as JUnit XML: one test case per failing seed, one for minimum activity and one
    /// for coverage
    #[arg(long, value_name = "FILE", conflicts_with = "scenario")]
    pub junit: Option<PathBuf>,
}

/// The default number of seeds.
pub const SEEDS: u64 = 1000;

impl Args {
    /// The seeds to run.
    #[must_use]
    pub fn range(&self) -> std::ops::Range<u64> {
        let many = self.seeds.unwrap_or(if self.minutes.is_some() { u64::MAX } else { SEEDS });
        self.start..self.start.saturating_add(many)
    }

    /// The command that replays one seed of this swarm.
    #[must_use]
    pub fn replay(&self, seed: u64) -> String {
        if let Some(file) = &self.scenario {
            return format!("cargo run -p vopr -- --scenario {}", file.display());
        }
        let mut command = format!("cargo run -p vopr -- --seed {seed}");
        if self.plan != "swarm" {
            command.push_str(" --plan ");
            command.push_str(&self.plan);
        }
        command
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    fn parse(line: &str) -> Result<Args, clap::Error> {
        Args::try_parse_from(line.split_whitespace())
    }

    #[test]
    fn the_command_line_is_consistent() {
        Args::command().debug_assert();
    }

    #[test]
    fn a_swarm_has_a_thousand_seeds_by_default() {
        assert_eq!(parse("vopr").unwrap().range(), 0..1000);
        assert_eq!(parse("vopr --seeds 5 --start 7").unwrap().range(), 7..12);
        assert_eq!(parse("vopr --minutes 3").unwrap().range(), 0..u64::MAX);
        assert_eq!(parse("vopr --minutes 3 --seeds 9").unwrap().range(), 0..9);
    }

    #[test]
    fn every_plan_is_described() {
        let named =
            |line: &&str| io_sim::Plan::ALL.iter().any(|plan| line.starts_with(&format!("  {} ", plan.name)));
        assert_eq!(EXAMPLES.lines().filter(named).count(), io_sim::Plan::ALL.len());
    }

    #[test]
    fn invalid_arguments_are_refused() {
        for line in [
            "vopr --seeds 0",
            "vopr --seed 1 --seeds 2",
            "vopr --out x",
            "vopr --seeds 2 --trace x",
            "vopr --seeds 2 --digests --json",
            "vopr --jobs 0",
            "vopr --seeds many",
            "vopr 7",
        ] {
            assert_eq!(parse(line).unwrap_err().exit_code(), 2, "{line}");
        }
    }

    #[test]
    fn a_replay_names_the_plan_when_it_is_not_the_usual_one() {
        assert_eq!(parse("vopr").unwrap().replay(3), "cargo run -p vopr -- --seed 3");
        let calm = parse("vopr --plan calm").unwrap();
        assert_eq!(calm.replay(3), "cargo run -p vopr -- --seed 3 --plan calm");
    }
}

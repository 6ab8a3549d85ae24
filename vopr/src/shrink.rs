//! Minimization of a failing run.
//!
//! Removing something changes later random choices and can hide a bug that is still there, so each candidate
//! is tried with several sub-seeds (`Recipe::dice`).
//!
//! Invariant: a candidate is accepted only if the same checker fails or, for a panic, the same source
//! location.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::{Duration, Instant};

use io_sim::faults::recipe::{NUMBERS, OFF};
use io_sim::faults::simulation::{NODES, PARTS, SHARDS, Topology};
use io_sim::observe::trace::Sight;
use io_sim::{Recipe, Simulation};

use crate::BUILD;
use crate::run::follow_simulation;

/// The number of sub-seeds tried for a candidate, in addition to the current one.
const SUB_SEEDS: u64 = 6;
/// The same, for candidates that remove individual faults.
const SUB_SEEDS_FOR_FAULTS: u64 = 1;
/// The number of sub-seeds tried on the final recipe to find its shortest run.
const SUB_SEEDS_FINAL: u64 = 40;

/// Limits on the search.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    pub runs: u32,
    pub time: Duration,
}

impl Limits {
    pub const USUAL: Self = Self { runs: 3_000, time: Duration::from_secs(300) };
}

/// How a run failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broken {
    pub checker: String,
    pub what: String,
    /// The numbers of the random faults that were injected.
    pub troubles: BTreeSet<u32>,
    /// The number of trace events, as a measure of the run's length.
    pub sights: u64,
}

impl Broken {
    /// Whether this is the same failure. Panics must come from the same source location.
    fn is_like(&self, other: &Self) -> bool {
        let place = |broken: &Self| broken.what.rsplit_once(" (").map(|(_, place)| place.to_owned());
        self.checker == other.checker && (!self.checker.ends_with("panic") || place(self) == place(other))
    }
}

/// The result of shrinking.
#[derive(Clone, Debug)]
pub struct Shrunk {
    pub recipe: Recipe,
    pub before: Broken,
    pub after: Broken,
    pub runs: u32,
    /// Whether the search finished within the limits.
    pub finished: bool,
}

/// Runs a recipe and returns its failure, if any.
#[must_use]
pub fn judge(recipe: &Recipe) -> Option<Broken> {
    judge_simulation(&recipe.clone().into())
}

/// Like [`judge`], for a run of any shape.
#[must_use]
pub fn judge_simulation(run: &Simulation) -> Option<Broken> {
    let seen = Rc::new(RefCell::new((BTreeSet::new(), 0)));
    let noted = Rc::clone(&seen);
    let watch = Box::new(move |_, sight| {
        let (troubles, sights) = &mut *noted.borrow_mut();
        *sights += 1;
        if let Sight::Trouble { number, .. } = sight {
            troubles.insert(number);
        }
    });
    let failure = follow_simulation(run, &mut |_| {}, Some(watch)).failure?;
    let (troubles, sights) = seen.take();
    Some(Broken { checker: failure.checker, what: failure.what, troubles, sights })
}

/// Minimizes a failing recipe, calling `progress` before each candidate. Returns `None` if the recipe passes.
#[must_use]
pub fn shrink(
    original: &Recipe,
    limits: Limits,
    judge: &mut dyn FnMut(&Recipe) -> Option<Broken>,
    progress: &mut dyn FnMut(u32, &Recipe, &Broken),
) -> Option<Shrunk> {
    let mut progress = |runs, best: &Simulation, broken: &Broken| progress(runs, &best.recipe, broken);
    Some(shrink_simulation(&original.clone().into(), limits, &mut |run| judge(&run.recipe), &mut progress)?.1)
}

/// Like [`shrink`], for a run of any shape. Also returns the smallest run, of which [`Shrunk`] has only the recipe.
#[must_use]
pub fn shrink_simulation(
    original: &Simulation,
    limits: Limits,
    judge: &mut dyn FnMut(&Simulation) -> Option<Broken>,
    progress: &mut dyn FnMut(u32, &Simulation, &Broken),
) -> Option<(Simulation, Shrunk)> {
    let before = judge(original)?;
    let until = Instant::now() + limits.time;
    let (best, after) = (original.clone(), before.clone());
    let mut search = Search { best, after, runs: 1, limits, until, judge, progress };
    loop {
        let last = search.best.clone();
        search.reduce_cluster();
        search.turn_off();
        search.make_fewer();
        search.reduce_crash_points();
        search.reduce_faults();
        if search.best == last || search.is_over() {
            break;
        }
    }
    search.find_shortest_run();
    let Search { best, after, runs, .. } = search;
    let finished = runs < limits.runs && Instant::now() < until;
    Some((best.clone(), Shrunk { recipe: best.recipe, before, after, runs, finished }))
}

struct Search<'a> {
    best: Simulation,
    after: Broken,
    runs: u32,
    limits: Limits,
    until: Instant,
    judge: &'a mut dyn FnMut(&Simulation) -> Option<Broken>,
    progress: &'a mut dyn FnMut(u32, &Simulation, &Broken),
}

impl Search<'_> {
    fn is_over(&self) -> bool {
        self.runs >= self.limits.runs || Instant::now() >= self.until
    }

    /// Runs a candidate and returns its failure, if that matches the original one.
    fn run(&mut self, run: &Simulation) -> Option<Broken> {
        if self.is_over() {
            return None;
        }
        self.runs += 1;
        (self.progress)(self.runs, &self.best, &self.after);
        (self.judge)(run).filter(|broken| broken.is_like(&self.after))
    }

    /// Accepts a candidate if it fails with any of the sub-seeds.
    fn take(&mut self, smaller: &Simulation, dice: u64) -> bool {
        for dice in std::iter::once(smaller.recipe.dice).chain(0..dice) {
            let mut candidate = smaller.clone();
            candidate.recipe.dice = dice;
            if let Some(after) = self.run(&candidate) {
                (self.best, self.after) = (candidate, after);
                return true;
            }
        }
        false
    }

    fn turn_off(&mut self) {
        for at in 0..OFF.len() {
            let mut smaller = self.best.clone();
            if smaller.recipe.off.insert(at) && smaller.configure() != self.best.configure() {
                self.take(&smaller, SUB_SEEDS);
            }
        }
    }

    fn reduce_cluster(&mut self) {
        let Some((nodes, shards)) = self.best.configure().1.map(|setup| setup.size()) else { return };
        for part in PARTS {
            self.take_topology(|topology| topology.without.extend([part]));
        }
        (*SHARDS.start()..shards).any(|fewer| self.take_topology(|topology| topology.shards = Some(fewer)));
        (*NODES.start()..nodes).any(|fewer| self.take_topology(|topology| topology.nodes = Some(fewer)));
    }

    fn take_topology(&mut self, change: impl Fn(&mut Topology)) -> bool {
        let mut smaller = self.best.clone();
        smaller.topology.iter_mut().for_each(change);
        smaller.configure() != self.best.configure() && self.take(&smaller, SUB_SEEDS)
    }

    fn make_fewer(&mut self) {
        for (at, number) in NUMBERS.iter().enumerate() {
            // Binary search between a value that passes (`few`) and one that fails (`enough`).
            let (mut few, mut enough) = (number.least - 1, self.best.recipe.number(at));
            let mut next = number.least;
            while few + 1 < enough && !self.is_over() {
                let mut smaller = self.best.clone();
                smaller.recipe.numbers[at] = Some(next);
                if smaller.configure() != self.best.configure() && self.take(&smaller, SUB_SEEDS) {
                    enough = next;
                } else {
                    few = next;
                }
                next = few + (enough - few) / 2;
            }
        }
    }

    fn reduce_crash_points(&mut self) {
        let drawn = self.best.recipe.plan.draw(self.best.recipe.seed).aims.len();
        let all = (0..u32::try_from(drawn).unwrap_or(u32::MAX)).collect();
        let kept = self.best.recipe.aims.clone().unwrap_or(all);
        // If crash points are turned off, there are none to select from.
        if !self.best.recipe.drawn().aims.is_empty() {
            self.keep_few(kept, SUB_SEEDS, |recipe, kept| recipe.aims = Some(kept));
        }
    }

    fn reduce_faults(&mut self) {
        let kept = self.after.troubles.clone();
        if !kept.is_empty() {
            self.keep_few(kept, SUB_SEEDS_FOR_FAULTS, |recipe, kept| recipe.troubles = Some(kept));
        }
    }

    /// Delta debugging: tries to remove the whole set, then halves, quarters, and so on down to single items.
    fn keep_few(&mut self, mut kept: BTreeSet<u32>, sub_seed: u64, set: fn(&mut Recipe, BTreeSet<u32>)) {
        let mut piece = kept.len();
        while piece > 0 && !self.is_over() {
            let mut at = 0;
            while at < kept.len() {
                let rest: BTreeSet<u32> = kept
                    .iter()
                    .enumerate()
                    .filter(|(i, _)| !(at..at + piece).contains(i))
                    .map(|(_, it)| *it)
                    .collect();
                let mut smaller = self.best.clone();
                set(&mut smaller.recipe, rest.clone());
                if self.take(&smaller, sub_seed) {
                    kept = rest;
                } else {
                    at += piece;
                }
            }
            piece /= 2;
        }
    }

    fn find_shortest_run(&mut self) {
        for dice in 0..SUB_SEEDS_FINAL {
            let mut candidate = self.best.clone();
            candidate.recipe.dice = dice;
            if let Some(broken) = self.run(&candidate)
                && broken.sights < self.after.sights
            {
                (self.best, self.after) = (candidate, broken);
            }
        }
    }
}

impl Shrunk {
    /// The recipe file, with a header that records its origin and the failure.
    #[must_use]
    pub fn file(&self, from: &str) -> String {
        self.file_of(&self.recipe.clone().into(), from)
    }

    /// The same for the run that [`shrink_simulation`] has returned.
    #[must_use]
    pub fn file_of(&self, run: &Simulation, from: &str) -> String {
        let what = self.after.what.replace('\n', " ");
        format!(
            "# Shrunk from: {from}\n# In build {BUILD}, it failed {}: {what}\n\n{}",
            self.after.checker, run
        )
    }
}

#[cfg(test)]
mod tests {
    use io_sim::Plan;

    use super::*;

    const FEW: Limits = Limits { runs: 2_000, time: Duration::from_secs(60) };

    fn broken(checker: &str, recipe: &Recipe) -> Broken {
        let all: BTreeSet<u32> = (0..40).collect();
        let troubles = recipe.troubles.clone().unwrap_or(all);
        Broken { checker: checker.into(), what: "made up".into(), troubles, sights: 100 + recipe.dice }
    }

    /// A `swarm` seed with crashes, frame faults, five replicas and more than two users.
    fn busy() -> Recipe {
        let seeds = (0..).map(|seed| Recipe::of(&Plan::SWARM, seed));
        let fits = |recipe: &Recipe| {
            let drawn = recipe.drawn();
            drawn.crashes.is_some()
                && drawn.frames.is_some()
                && drawn.shape.replicas == 5
                && drawn.work.users > 2
        };
        seeds.into_iter().find(fits).unwrap()
    }

    #[test]
    fn shrinking_removes_everything_that_a_failure_does_not_need() {
        let mut judge = |recipe: &Recipe| {
            let drawn = recipe.drawn();
            // Without frame faults it fails differently, which must not be mistaken for the original failure.
            drawn.frames.as_ref().map_or(Some(broken("other", recipe)), |_| {
                let troubles =
                    recipe.troubles.as_ref().is_none_or(|kept| kept.contains(&7) && kept.contains(&30));
                let fails = drawn.crashes.is_some()
                    && drawn.shape.replicas >= 3
                    && drawn.work.users >= 2
                    && drawn.work.operations >= 33
                    && troubles;
                fails.then(|| broken("made-up", recipe))
            })
        };
        let mut received = 0;
        let shrunk = shrink(&busy(), FEW, &mut judge, &mut |_, _, _| received += 1).unwrap();
        let drawn = shrunk.recipe.drawn();
        assert!(shrunk.finished, "{} runs", shrunk.runs);
        assert_eq!(shrunk.after.checker, "made-up");
        assert_eq!(received + 1, shrunk.runs);
        assert_eq!((drawn.shape.replicas, drawn.work.users, drawn.work.operations), (3, 2, 33));
        assert_eq!(shrunk.recipe.troubles, Some([7, 30].into()));
        assert!(drawn.crashes.is_some() && drawn.frames.is_some());
        assert!(drawn.partitions.is_none() && drawn.aims.is_empty() && drawn.damage.is_none());
        assert_eq!(shrunk.recipe.dice, 0, "the shortest run");
    }

    #[test]
    fn other_sub_seeds_reveal_a_hidden_failure() {
        // The failure needs crashes and, once the recipe has changed, particular sub-seeds.
        let original = busy();
        let mut judge = |recipe: &Recipe| {
            let reproduces = *recipe == original || recipe.dice % 3 == 2;
            (reproduces && recipe.drawn().crashes.is_some()).then(|| broken("made-up", recipe))
        };
        let shrunk = shrink(&original, FEW, &mut judge, &mut |_, _, _| {}).unwrap();
        assert_eq!(shrunk.recipe.drawn().shape.replicas, 1);
        assert!(shrunk.recipe.drawn().frames.is_none());
    }

    #[test]
    fn runs_are_bounded_and_a_passing_recipe_is_not_shrunk() {
        assert!(shrink(&busy(), FEW, &mut |_| None, &mut |_, _, _| {}).is_none());
        let limits = Limits { runs: 10, ..FEW };
        let mut judge = |recipe: &Recipe| Some(broken("made-up", recipe));
        let shrunk = shrink(&busy(), limits, &mut judge, &mut |_, _, _| {}).unwrap();
        assert_eq!((shrunk.runs, shrunk.finished), (10, false));
    }

    #[test]
    fn panics_in_other_places_are_other_failures() {
        let panic = |what: &str| Broken { what: what.into(), ..broken("panic", &busy()) };
        assert!(panic("op 7 (core/src/a.rs:3)").is_like(&panic("op 9 (core/src/a.rs:3)")));
        assert!(!panic("op 7 (core/src/a.rs:3)").is_like(&panic("op 7 (core/src/b.rs:3)")));
    }

    #[test]
    fn a_shrunk_recipe_names_its_origin_and_parses() {
        let shrunk =
            shrink(&busy(), Limits { runs: 1, ..FEW }, &mut |it| Some(broken("x", it)), &mut |_, _, _| {});
        let file = shrunk.unwrap().file("vopr --seed 1");
        let build = format!("# In build {BUILD}, it failed x: made up\n");
        assert!(file.starts_with(&format!("# Shrunk from: vopr --seed 1\n{build}")), "{file}");
        assert!(Recipe::is_recipe(&file));
        assert_eq!(Recipe::parse(&file), Ok(busy()));
    }
}

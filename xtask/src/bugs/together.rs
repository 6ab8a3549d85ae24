//! The search for deep bugs. All are active in one swarm, so 20,000 seeds cost the same as for one bug.
//!
//! Invariant: a bug counts as found only if a seed fails with that bug alone and passes without it. A failure
//! with several bugs active only shows which seed to try.

use std::time::Instant;

use super::builds::Builds;
use super::{Bug, Finding, Report};
use crate::repository::Outcome;

/// The number of seeds after which found bugs are switched off.
const ROUND: u64 = 1_000;

/// Searches for `bugs`, given with their switch numbers. Reports each when it is found, and survivors at the
/// end.
pub(super) fn search(
    builds: &Builds<'_>,
    mut bugs: Vec<(u32, &Bug)>,
    report: &mut Report<'_>,
) -> Outcome<()> {
    while !bugs.is_empty() {
        let group = builds.together(&bugs);
        bugs.retain(|(number, _)| group.iter().all(|(one, _)| one != number));
        if group.is_empty() {
            // Each bug that is not a switch needs its own swarm.
            for (_, bug) in bugs.drain(..) {
                let began = Instant::now();
                let finding = builds.search(bug).unwrap_or_else(|error| Finding::Broken(error.to_string()));
                report.add(bug, &finding, began.elapsed().as_secs())?;
            }
        }
        search_group(builds, group.into_iter().map(|(_, bug)| bug).collect(), report)?;
    }
    Ok(())
}

fn search_group(builds: &Builds<'_>, mut hidden: Vec<&Bug>, report: &mut Report<'_>) -> Outcome<()> {
    let (began, seeds) = (Instant::now(), report.options.seeds);
    let plan = hidden.first().map_or("swarm", |bug| bug.plan.as_str());
    let mut found: Vec<&Bug> = Vec::new();
    for start in (0..seeds).step_by(usize::try_from(ROUND)?) {
        if hidden.is_empty() {
            break;
        }
        eprintln!("{} bugs at once, plan {plan}, starting at seed {start}", hidden.len());
        let all: Vec<&str> = hidden.iter().map(|bug| bug.name.as_str()).collect();
        for (seed, _) in builds.swarm(plan, &all, start, ROUND.min(seeds - start))? {
            let shown_by =
                |bug: &Bug| builds.swarm(plan, &[&bug.name], seed, 1).map(|failed| failed.into_iter().next());
            // A bug found earlier in this round explains most of the round's later failures.
            let is_explained = found.iter().any(|bug| matches!(shown_by(bug), Ok(Some(_))));
            if is_explained || !builds.swarm(plan, &[], seed, 1)?.is_empty() {
                continue;
            }
            let mut left = Vec::new();
            for bug in hidden.drain(..) {
                if let Some((seed, checker)) = shown_by(bug)? {
                    report.add(bug, &Finding::Found { seed, checker }, began.elapsed().as_secs())?;
                    found.push(bug);
                } else {
                    left.push(bug);
                }
            }
            hidden = left;
        }
        found.clear();
    }
    hidden.into_iter().try_for_each(|bug| report.add(bug, &Finding::Survived, began.elapsed().as_secs()))
}

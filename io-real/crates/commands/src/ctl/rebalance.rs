//! `tigerctl rebalance`: the balancer's settings, and its plan. The plan is computed here, by the coordinator's own function.

use std::time::Duration;

use humantime::format_duration;
use tigerchat_core::directory::{Settings, balancer};
use tigerchat_node::audit::statement::Action;
use tigerchat_runtime::object;
use tigerchat_runtime::stdout::printable;

use super::fleet::{Fleet, FleetError};
use super::health::failures;
use super::shards::NO_COORDINATOR;
use crate::cli::placement::Rebalance;

/// The most steps that are shown.
const STEPS_MAX: usize = 100;

pub(crate) fn run(fleet: &mut Fleet, args: &Rebalance) -> Result<(), FleetError> {
    fleet.require_directory()?;
    let millis = |time: humantime::Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let (paused, prefer_zone) = ((args.pause || args.resume).then_some(args.pause), args.prefer_zone.clone());
    let (replace_after_ms, step_pause_ms) = (args.replace_after.map(millis), args.step_pause.map(millis));
    if paused.is_some() || prefer_zone.is_some() || replace_after_ms.or(step_pause_ms).is_some() {
        fleet.change(&Action::Rebalance { paused, prefer_zone, replace_after_ms, step_pause_ms })?;
    }
    let mut settled = None;
    if args.wait {
        fleet.poll(*args.timeout, &mut |fleet| {
            settled = fleet.coordinator_view();
            let Some(observed) = &settled else { return Ok(Some(NO_COORDINATOR.into())) };
            let plan = balancer::plan(fleet.directory(), observed);
            Ok(plan.next.map(|step| step.reason).or(plan.waits.last().cloned()))
        })?;
    }
    let failures = if settled.is_some() { Vec::new() } else { failures(fleet) };
    let observed = settled.unwrap_or_else(|| fleet.best_view().0);
    let directory = fleet.directory();
    let (mut plan, (steps, ..)) =
        (balancer::plan(directory, &observed), balancer::forecast(directory, &observed, STEPS_MAX));
    plan.waits.extend(failures);
    let steps: Vec<String> = steps.into_iter().map(|step| step.reason).collect();
    let Settings { is_paused, preferred_zone, replace_after, step_pause } = &directory.settings;
    if args.json {
        let [replace_after_ms, step_pause_ms] =
            [replace_after, step_pause].map(|it: &Duration| it.as_millis() as u64);
        let value = object!({
            "paused": is_paused, "preferred_zone": Some(preferred_zone).filter(|zone| !zone.is_empty()),
            "replace_after_ms": replace_after_ms, "step_pause_ms": step_pause_ms, "settled": plan.is_settled(),
            "steps": steps, "waits": plan.waits,
        });
        println!("{value}");
        return Ok(());
    }
    let mut lines = vec![format!(
        "the balancer is {}: it waits {} after each step, replaces a node's replicas after {}, and prefers {}",
        if *is_paused { "paused" } else { "running" },
        format_duration(*step_pause),
        format_duration(*replace_after),
        if preferred_zone.is_empty() { "no zone".into() } else { format!("the zone {preferred_zone}") }
    )];
    lines.extend(plan.waits.iter().map(|wait| format!("waiting: {wait}")));
    lines.extend((1..).zip(&steps).map(|(number, step)| format!("step {number}: {step}")));
    lines.extend((steps.len() == STEPS_MAX).then(|| "more steps may follow".into()));
    lines.extend(plan.is_settled().then(|| "the cluster is balanced, and nothing is left to do".into()));
    lines.iter().for_each(|line| println!("{}", printable(line)));
    Ok(())
}

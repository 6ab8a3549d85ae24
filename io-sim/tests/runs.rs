//! Tests of entire runs: they are deterministic, do enough work to be useful, and leak no buffers.

use std::cell::RefCell;
use std::ops::ControlFlow;
use std::rc::Rc;

use io_sim::faults::recipe::OFF;
use io_sim::nemesis::link_attacks::Attack;
use io_sim::observe::history::What;
use io_sim::observe::trace::Sight;
use io_sim::{Fate, Plan, Recipe, RunReport, run};
use tigerchat_core::wire::frame::Command;

fn ran(plan: &Plan, seed: u64) -> RunReport {
    run(plan, seed, &mut |_| ControlFlow::Continue(()))
}

#[test]
fn h60_one_seed_is_one_history_bit_for_bit() {
    for seed in 0..4 {
        assert_eq!(ran(&Plan::SWARM, seed), ran(&Plan::SWARM, seed), "seed {seed}");
    }
    assert_ne!(ran(&Plan::SWARM, 1).digest, ran(&Plan::SWARM, 2).digest);
}

#[test]
fn every_plan_becomes_quiet_and_leaks_no_buffer() {
    for plan in Plan::ALL {
        for seed in 0..3 {
            let report = ran(&plan, seed);
            assert_eq!(report.leak, None, "plan {}, seed {seed}", plan.name);
            assert_eq!(report.harm, None, "plan {}, seed {seed}", plan.name);
            assert!(report.end.is_some(), "plan {}, seed {seed} never became quiet", plan.name);
            // A drill's workload ends soon after its script.
            let least = if plan.name == "drills" { 50 } else { 200 };
            assert!(report.operations >= least, "plan {}, seed {seed}: {}", plan.name, report.operations);
        }
    }
}

#[test]
fn h33_logs_of_long_runs_wrap_dozens_of_times_before_healing() {
    let wraps = [0, 1, 2, 3, 4, 5, 6].map(|seed| {
        let mut executed = 0;
        run(&Plan::LONG, seed, &mut |seen| {
            match seen.what {
                What::Healed { .. } => return ControlFlow::Break(()),
                What::Executed { op, .. } => executed = op.max(executed),
                _ => {}
            }
            ControlFlow::Continue(())
        });
        executed / u64::from(Plan::LONG.draw(seed).shape.wal_slots)
    });
    assert!(wraps.iter().all(|wraps| *wraps >= 24), "{wraps:?}");
}

/// Without faults there must be no view change (H17, H18, H19).
#[test]
fn calm_runs_stay_in_their_first_view() {
    for seed in 0..30 {
        assert_eq!(ran(&Plan::CALM, seed).view_changes, 0, "seed {seed}");
    }
}

#[test]
fn injected_frames_change_nothing() {
    let reports: Vec<RunReport> = (0..8).map(|seed| ran(&Plan::NETWORK, seed)).collect();
    assert!(reports.iter().map(|report| report.intrusions).sum::<u64>() > 100);
    assert!(reports.iter().all(|report| report.harm.is_none()));
}

#[test]
fn h60_signed_links_reject_every_attack_and_carry_all_honest_frames() {
    let has_attacker = |seed: &u64| {
        let drawn = Plan::SWARM.draw(*seed);
        drawn.hears_once && drawn.outsider.is_some_and(|every| every.as_millis() < 20)
    };
    let mut untried = Attack::ALL.to_vec();
    for seed in (0..1_000).filter(has_attacker).take(8) {
        let report = ran(&Plan::SWARM, seed);
        assert_eq!(report.harm, None, "seed {seed}");
        assert!(report.end.is_some(), "seed {seed} never became quiet");
        untried.retain(|attack| report.frames.attacks(*attack) == 0);
    }
    assert_eq!(untried, []);
}

#[test]
fn an_observer_can_stop_the_run() {
    let mut seen = 0;
    let report = run(&Plan::CALM, 1, &mut |_| {
        seen += 1;
        if seen < 10 { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    assert_eq!(seen, 10);
    assert!(report.stopped && report.end.is_none());
}

/// A run's report and its trace.
fn watched(recipe: &Recipe) -> (RunReport, Vec<Sight>) {
    let sights = Rc::new(RefCell::new(Vec::new()));
    let noted = Rc::clone(&sights);
    let emit = Box::new(move |_, sight| noted.borrow_mut().push(sight));
    let report = io_sim::run_recipe(recipe, &mut |_| ControlFlow::Continue(()), Some(emit));
    (report, sights.take())
}

#[test]
fn tracing_changes_nothing_and_shows_every_frame_and_crash() {
    let recipe = Recipe::of(&Plan::SWARM, 3);
    let (report, sights) = watched(&recipe);
    assert_eq!(report, ran(&Plan::SWARM, 3));
    let sent: u64 = Command::ALL.iter().map(|command| report.frames.of(*command)[Fate::Sent as usize]).sum();
    let seen = sights.iter().filter(|sight| matches!(sight, Sight::Sent { .. })).count() as u64;
    assert!(sent > 1_000 && seen >= sent, "{seen} of {sent} frames");
    let crashes =
        sights.iter().filter(|sight| matches!(sight, Sight::Stands { up: false, .. })).count() as u64;
    // A process that crashes during startup is never traced as up.
    assert!(crashes > 0 && crashes <= report.crashes, "{crashes} of {} crashes", report.crashes);
}

#[test]
fn a_fault_that_a_recipe_omits_is_not_injected() {
    let of = |sights: &[Sight]| -> Vec<u32> {
        let numbers = sights.iter().filter_map(|sight| match sight {
            Sight::Trouble { number, .. } => Some(*number),
            _ => None,
        });
        numbers.collect()
    };
    let worlds = (0..20).map(|seed| Recipe::of(&Plan::STORAGE, seed));
    let mut recipe = { worlds }.find(|recipe| of(&watched(recipe).1).len() > 5).expect("trouble");
    recipe.troubles = Some([2].into());
    assert_eq!(of(&watched(&recipe).1), [2]);
    recipe.troubles = Some([].into());
    assert!(of(&watched(&recipe).1).is_empty());
}

/// Disk contents do not affect events, so encryption changes nothing except through the writes of key
/// rotation.
#[test]
fn encryption_changes_no_event_of_a_run() {
    let switch = |name| OFF.iter().position(|switch| switch.name == name).expect("a switch");
    let sealed =
        (0..60).map(|seed| Recipe { off: [switch("rotations")].into(), ..Recipe::of(&Plan::STORAGE, seed) });
    let sealed: Vec<Recipe> = sealed.filter(|recipe| recipe.drawn().shape.sealed).take(4).collect();
    assert_eq!(sealed.len(), 4, "a share of the worlds is sealed");
    for recipe in sealed {
        let plain = Recipe { off: [switch("rotations"), switch("sealed")].into(), ..recipe.clone() };
        assert!(!plain.drawn().shape.sealed);
        assert_eq!(watched(&recipe).0.digest, watched(&plain).0.digest, "{recipe}");
    }
}

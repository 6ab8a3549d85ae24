//! Scenarios with fixed steps in place of random actions, for what is too large or too rare for those.
//!
//! Invariant: they end with the same healing, audit and checkers as a random scenario.

mod before_link;
mod endings;
mod expired;
mod gaps;
mod late_commands;
mod late_edits;
mod lost_redactions;
mod refetched;
mod restored;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use io_sim::application::{Application, Network, Violation};
use io_sim::observe::history::clients::{ApplicationEvent, ClientEvent};
use io_sim::{Plan, Recipe};
use serde_json::json;

use crate::actions::{ADMIN, MATRIX_USERS};
use crate::homeserver::rooms::{Event, LEVELS, MESSAGE};
use crate::host::Rows;
use crate::ledger::LOBBY;
use crate::older::Snapshot;
use crate::scenario::{Phase, Scenario};

const SEEDS: u64 = 3;
const STEP_TIMEOUT_MS: u64 = 60_000;
/// A user of another server.
const SENDER: &str = MATRIX_USERS[0];

/// It is repeated until it returns true.
type Step = fn(&mut Script, &mut dyn Network) -> bool;

struct Script {
    run: Scenario,
    backup: Option<Snapshot>,
    steps: &'static [Step],
    step_began_at: u64,
}

impl Script {
    /// The open room links to an existing Matrix room, and nothing expires.
    fn new(seed: u64, steps: &'static [Step]) -> Self {
        Self::with_retention(seed, steps, false)
    }

    fn with_retention(seed: u64, steps: &'static [Step], has_retention: bool) -> Self {
        Self::matching(seed, steps, |it| it.adopts && it.ledger.has_retention == has_retention)
    }

    fn matching(seed: u64, steps: &'static [Step], is_suitable: impl Fn(&Scenario) -> bool) -> Self {
        let mut runs = (0..).map(|offset| Scenario::new(seed ^ offset, &BTreeSet::new()));
        let run = runs.find(is_suitable).expect("there are many seeds");
        Self { run, backup: None, steps, step_began_at: 0 }
    }

    fn begin(seed: u64, steps: &'static [Step]) -> Box<dyn Application> {
        Box::new(Self::new(seed, steps))
    }

    fn take_step(&mut self, cluster: &mut dyn Network) {
        let now = self.run.ledger.now;
        let Some((step, later)) = self.steps.split_first() else {
            self.run.actions_left = 0;
            return;
        };

        if step(self, cluster) {
            self.steps = later;
            self.step_began_at = now;
        }
        assert!(now < self.step_began_at + STEP_TIMEOUT_MS, "a step waits, with {} after it", later.len());
    }

    fn message(&self, text: &str) -> Event {
        Event::new(&self.run.matrix_room(LOBBY), SENDER, MESSAGE, json!({"msgtype": "m.text", "body": text}))
    }

    fn post(&mut self) {
        let text = self.run.draft(LOBBY, SENDER, false);
        self.run.homeserver.rooms.store(self.message(&text));
    }

    fn last_event_of_sender(&self) -> &Event {
        self.run.homeserver.rooms.events.iter().rfind(|it| it.sender == SENDER).expect("they have written")
    }
}

impl Application for Script {
    fn tick(&mut self, cluster: &mut dyn Network, now: u64) -> Result<bool, Violation> {
        let is_over = self.run.tick(cluster, now)?;
        if self.run.phase == Phase::Actions {
            self.run.due = u64::MAX;
            self.run.homeserver.is_faulty = false;
            self.take_step(cluster);
        }
        Ok(is_over)
    }

    fn progress(&self) -> u32 {
        self.run.progress()
    }

    fn on_restore(&mut self) {
        self.run.on_restore();
    }

    fn counts(&self) -> &BTreeMap<&'static str, u64> {
        self.run.counts()
    }

    fn deadline(&self) -> u64 {
        let next_step = if self.run.phase == Phase::Actions { self.run.ledger.now + 1 } else { u64::MAX };
        self.run.deadline().min(next_step)
    }
}

/// Runs a script on clusters without faults.
fn check(new: fn(u64, u64) -> Box<dyn Application>) {
    for seed in 0..SEEDS {
        let none = Some(BTreeSet::new());
        let recipe = Recipe { aims: none.clone(), troubles: none, ..Recipe::of(&Plan::MATRIX, seed) };

        let mut verdict = None;
        let mut observer = |_, event: &ClientEvent| {
            if let ClientEvent::Application(ApplicationEvent::End(_, violation)) = event {
                verdict = Some(violation.clone());
            }
            ControlFlow::Continue(())
        };
        io_sim::application::run(&recipe, new, Some(&mut observer));
        assert!(matches!(verdict, Some(None)), "seed {seed}: {verdict:?}");
    }
}

fn sender_joins_and_writes(script: &mut Script, _: &mut dyn Network) -> bool {
    let join = Event::member(&script.run.matrix_room(LOBBY), SENDER, SENDER, "join");
    script.run.homeserver.rooms.store(join);
    script.post();
    true
}

fn sender_writes(script: &mut Script, _: &mut dyn Network) -> bool {
    script.post();
    true
}

fn last_message_has_crossed(script: &mut Script, _: &mut dyn Network) -> bool {
    !script.run.host.entries_of(&script.last_event_of_sender().id).is_empty()
}

fn a_kick_needs_the_level<const LEVEL: i64>(script: &mut Script, _: &mut dyn Network) -> bool {
    let room = script.run.matrix_room(LOBBY);
    let rooms = &mut script.run.homeserver.rooms;
    let mut levels = rooms.content(&room, LEVELS, "");
    levels["kick"] = LEVEL.into();
    rooms.store(Event::state(&room, ADMIN, LEVELS, "", levels));
    true
}

fn the_link_is_blocked(script: &mut Script, _: &mut dyn Network) -> bool {
    script
        .run
        .host
        .bridge
        .as_ref()
        .is_some_and(|it| it.links(script.run.ledger.now).iter().any(|it| it.state == "blocked"))
}

fn bridge_restarts(script: &mut Script, cluster: &mut dyn Network) -> bool {
    let run = &mut script.run;
    run.host.put_back(run.host.rows(), cluster, &mut run.ledger);
    true
}

fn the_database_is_lost(script: &mut Script, cluster: &mut dyn Network) -> bool {
    script.run.put_back(Snapshot::Bridge(Rows::new()), cluster);
    true
}

/// Waits until the rebuild has seen an event that a Matrix user has redacted.
fn the_homeserver_is_restored_during_the_rebuild(script: &mut Script, cluster: &mut dyn Network) -> bool {
    if !script.run.host.rows_of_links().iter().any(|it| it.contains("removers")) {
        return false;
    }

    script.run.put_back(script.backup.take().expect("a step has made it"), cluster);
    bridge_restarts(script, cluster)
}

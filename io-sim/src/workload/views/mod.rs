//! Applications on the Rust SDK: its client, its subscriptions and its views.
//!
//! Invariant: they have their own tenant and random stream, and are reported only as [`SessionEvent`]s. They never
//! retry, reload or deduplicate for the SDK.

mod app;
mod attempts;
mod calls;
mod conduct;
mod device;
mod failed;
mod feed;
mod focus;
mod forks;
mod inbox;
mod interface;
mod markers;
mod pacing;
mod proxy;
mod readers;
mod replies;
mod rooms;
mod steps;
mod store;
#[cfg(test)]
mod tests;
mod timeline;
mod tokens;
mod truth;
pub(super) mod turn;

use std::fmt;
use std::time::Duration;

use tigerchat_core::types::{FIRST_RELEASE, Instant, TenantId};

use self::app::App;
use self::device::Device;
use self::focus::Focus;
use self::rooms::Rooms;
use self::turn::{Scene, Turn};
use crate::faults::recipe::Recipe;
use crate::faults::{Drawn, Plan};
use crate::observe::history::sessions::SessionEvent;
use crate::observe::tally::Tally;
use crate::workload::notices::Notice;
use crate::workload::users::Users;
use crate::world::clock::wall;
use crate::world::random::{Ppm, Random};
use crate::world::{SHARD, World};

pub(crate) const TENANT: TenantId = TenantId(15);
/// The share of runs with one shard that have the applications, among those that can have them.
const WITH_VIEWS: Ppm = 260_000;

const USERS: [&str; 3] = ["ada", "bob", "cy"];
/// The application with a server token, which manages the rooms.
const BACKEND: &str = "backend";
/// An open room that stays.
const HALL: &str = "hall";
/// A private room, whose members change.
const TEAM: &str = "team";
/// An open room that is deleted and created again.
const POPUP: &str = "popup";
const ROOMS: [&str; 3] = [HALL, TEAM, POPUP];

/// The steps during the first faults, and after each notice of an operation.
const FIRST_STEPS: u32 = 50;
const NOTICE_STEPS: u32 = 10;
/// After these, a step is taken this often during the faults, until there have been so many.
const SLOW_PACE: Duration = Duration::from_millis(400);
const SLOW_STEPS_MAX: u32 = 140;
/// The interval at which the script looks whether a stage has ended.
const POLL: Duration = Duration::from_millis(40);
/// The interval at which a long stage notes what it waits for.
const STALL: Duration = Duration::from_secs(5);
/// How far ahead a key must be dated for a full table to refuse it.
const KEY_LEAD: Duration = Duration::from_secs(2);
/// The script ends after this many stalls with such a key. Each later write would wait as long again.
const EARLY_KEY_STALLS_MAX: u32 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Steps until the run heals.
    Faults,
    /// This many steps, under the faults of the proxies only.
    Steps(u32),
    /// The rounds of a [`Focus`].
    Focus,
    /// Every command gets its outcome.
    Drain,
    /// Every view is compared with the servers' answers.
    Audit,
    Close,
}

/// The first audit finds what the faults have left, before further steps can repair it.
const SCRIPT: [Stage; 9] = [
    Stage::Faults,
    Stage::Drain,
    Stage::Audit,
    Stage::Steps(70),
    Stage::Drain,
    Stage::Audit,
    Stage::Focus,
    Stage::Audit,
    Stage::Close,
];

pub(crate) struct Views {
    scene: Scene,
    /// The backend comes first.
    apps: Vec<App>,
    focus: Focus,
    /// The position in the [`SCRIPT`].
    stage: usize,
    stalls_at: Option<Instant>,
    early_key_stalls: u32,
    steps_left: u32,
    steps_taken: u32,
    /// The mean time between two steps.
    pace: Duration,
}

impl fmt::Debug for Views {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Views({:?})", SCRIPT.get(self.stage))
    }
}

impl Views {
    /// Whether a run with one shard has the applications. A small grid has no space for them.
    pub(crate) fn are_drawn(drawn: &Drawn, seed: u64) -> bool {
        let fits = drawn.drill.is_none() && drawn.work.users > 0 && drawn.shape.spare_blocks == 0;
        fits && Random::new(seed, "sessions", 0).chance(WITH_VIEWS)
    }

    /// Adds the applications, which know of this many edges.
    pub(crate) fn add_to(users: &mut Users, drawn: &Drawn, edges: usize, has_directory: bool, seed: u64) {
        let mut random = Random::new(seed, "views", 0);
        users.add_socket_user(TENANT, "script", |world, user| {
            world.with_views(|it, world| it.play(world, user));
        });

        let mut apps = Vec::new();
        for name in [BACKEND].into_iter().chain(USERS) {
            let user = users.add_socket_user(TENANT, name, |world, user| {
                world.with_views(|it, world| it.wake(world, user));
            });
            apps.push(App::new(name, Device::new(name, user, edges, !has_directory, &mut random)));
        }

        users.views = Some(Box::new(Self {
            scene: Scene::new(random),
            apps,
            focus: Focus::new(&mut Random::new(seed, "views", 1)),
            stage: 0,
            stalls_at: None,
            early_key_stalls: 0,
            steps_left: FIRST_STEPS,
            steps_taken: 0,
            pace: drawn.faulty_for / FIRST_STEPS,
        }));
    }

    pub(crate) fn are_done(&self) -> bool {
        self.stage == SCRIPT.len()
    }

    pub(crate) fn on_notice(&mut self, notice: Notice) {
        self.steps_left = self.steps_left.max(NOTICE_STEPS);
        if let Notice::Forked(_) = notice {
            self.scene.is_forked = true;
        }
    }

    /// Notes that a shard still ran release 3 when its log had this op.
    pub(crate) fn note_release_3(&mut self, op: u64) {
        self.scene.release_3_through = self.scene.release_3_through.max(op);
    }

    /// Notes that a shard still ran an earlier release than that when its log had this op.
    pub(crate) fn note_release_2(&mut self, op: u64) {
        self.scene.release_2_through = self.scene.release_2_through.max(op);
    }

    fn wake(&mut self, world: &mut World<'_>, user: usize) {
        let app = self.apps.iter_mut().find(|app| app.device.user == user).expect("it was added");
        app.run(&mut Turn { world, scene: &mut self.scene, name: app.name });
    }

    /// Takes the script's next step, and sets its timer.
    fn play(&mut self, world: &mut World<'_>, user: usize) {
        let has_ended = match SCRIPT[self.stage] {
            Stage::Faults => world.healed,
            Stage::Steps(_) => self.steps_left == 0,
            Stage::Focus => self.focus.is_over() && self.are_idle(),
            Stage::Drain | Stage::Audit | Stage::Close => self.are_idle(),
        };
        if has_ended {
            self.begin_next_stage(world);
        }
        if self.stalls_at.is_some_and(|at| at <= world.now) {
            self.on_stall(world);
        }

        let pause = match SCRIPT.get(self.stage) {
            None => return,
            Some(Stage::Faults | Stage::Steps(_)) => self.step(world),
            Some(Stage::Focus) if !self.focus.is_over() && self.are_idle() => {
                self.play_round(world);
                POLL
            }
            Some(_) => POLL,
        };
        world.set_socket_timer(user, world.now.after(pause));
    }

    fn are_idle(&self) -> bool {
        self.apps.iter().all(|app| app.waits_for().is_none())
    }

    fn play_round(&mut self, world: &mut World<'_>) {
        for app in &mut self.apps {
            let turn = &mut Turn { world, scene: &mut self.scene, name: app.name };
            app.act(turn, |app, turn| self.focus.step(app, turn));
        }
        self.focus.end_round();
    }

    fn on_stall(&mut self, world: &mut World<'_>) {
        self.stalls_at = Some(world.now.after(STALL));
        self.for_each_app(world, |app, turn| turn.note(format_args!("waits for {:?}", app.waits_for())));

        self.early_key_stalls += u32::from(self.waits_for_early_key(world));

        if world.is_held_at_first_release() {
            self.give_up(world, "views-without-upgrade");
        } else if self.early_key_stalls == EARLY_KEY_STALLS_MAX {
            self.give_up(world, "views-key-ahead");
        } else if SCRIPT[self.stage] == Stage::Audit {
            // The `service` checker counts a terminal's lost line as waiting, and would take an idle shard for a stuck one.
            let turn = &mut Turn { world, scene: &mut self.scene, name: BACKEND };
            self.apps[0].act(turn, |backend, turn| backend.create_room(turn, HALL));
        }
    }

    /// Whether a write waits for its key's date, which the application took from an edge whose clock is ahead.
    fn waits_for_early_key(&self, world: &World<'_>) -> bool {
        let accepted_until = wall(world.now.after(KEY_LEAD));
        let mut items = self.apps.iter().flat_map(|app| app.device.store.items.values());
        !world.has_agents() && world.has_many_keys() && items.any(|item| item.is_early(accepted_until))
    }

    fn give_up(&mut self, world: &mut World<'_>, exception: &'static str) {
        world.tally(Tally::Excused(exception));
        self.for_each_app(world, App::close);
        self.stage = SCRIPT.len();
    }

    fn begin_next_stage(&mut self, world: &mut World<'_>) {
        self.stage += 1;
        self.stalls_at = Some(world.now.after(STALL));
        let Some(stage) = SCRIPT.get(self.stage).copied() else { return };
        world.report_session(SessionEvent::Note(format!("the stage {stage:?} begins")));

        self.scene.is_at_rest = !matches!(stage, Stage::Steps(_));
        match stage {
            Stage::Steps(steps) => {
                self.steps_left = steps;
                self.pace = Duration::from_millis(*self.scene.random.pick(&[3, 10, 25]));
                if self.scene.random.chance(steps::WITH_MANY_REACTIONS) {
                    self.for_each_app(world, App::react_many_times);
                }
            }
            Stage::Faults | Stage::Drain => self.for_each_app(world, App::prepare_for_audit),
            Stage::Focus => {}
            Stage::Audit => self.for_each_app(world, App::begin_audit),
            Stage::Close => self.for_each_app(world, App::close),
        }
    }

    /// Lets one application take a step, and returns the pause before the next.
    fn step(&mut self, world: &mut World<'_>) -> Duration {
        if self.steps_left == 0 && self.steps_taken >= SLOW_STEPS_MAX {
            return SLOW_PACE;
        }

        let at = self.scene.random.index(self.apps.len());
        let app = &mut self.apps[at];
        app.step(&mut Turn { world, scene: &mut self.scene, name: app.name });
        self.steps_left = self.steps_left.saturating_sub(1);
        self.steps_taken += 1;

        let is_slow = self.steps_left == 0 && !world.healed;
        self.scene.random.waiting(if is_slow { SLOW_PACE } else { self.pace }).min(2 * SLOW_PACE)
    }

    fn for_each_app(&mut self, world: &mut World<'_>, action: impl Fn(&mut App, &mut Turn<'_, '_>)) {
        for app in &mut self.apps {
            app.act(&mut Turn { world, scene: &mut self.scene, name: app.name }, &action);
        }
    }
}

/// Fits a run to the plan `views`, in which the other users make few calls.
pub(crate) fn fit(mut drawn: Drawn) -> Drawn {
    drawn.shape.spare_blocks = 0;
    drawn.work.operations /= 4;
    drawn
}

impl World<'_> {
    /// In the plan `views`, the applications take the place of the workloads that the seed has drawn.
    pub(crate) fn add_planned_views(&mut self, recipe: &Recipe) {
        if recipe.plan != Plan::VIEWS || self.has_agents() {
            return;
        }

        self.users = Users::sample(&self.drawn, recipe.dice, true);
        if self.users.crowd.is_none() {
            Views::add_to(&mut self.users, &self.drawn, self.drawn.shape.edges.into(), false, recipe.dice);
        }
    }

    /// Whether a member that stays broken keeps the shard at the release without members and inboxes.
    fn is_held_at_first_release(&self) -> bool {
        let release = self.primary().and_then(|place| self.view_of(place)).map(|state| state.release);
        let members = self.members_of(SHARD).map_or(0, |members| members.ids().count());
        !self.has_agents() && release == Some(FIRST_RELEASE) && self.core_of(SHARD).len() < members
    }

    fn with_views(&mut self, action: impl FnOnce(&mut Views, &mut Self)) {
        if let Some(mut views) = self.users.views.take() {
            action(&mut views, self);
            self.users.views = Some(views);
        }
    }
}

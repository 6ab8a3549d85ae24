//! An operator who changes for how long messages are kept, while everything goes wrong; and who makes room where the grid
//! of a shard is full (H35).
//!
//! Rules go by number and by age, are of a room or of the tenant, and are taken back. In half of these worlds the grid is so
//! small that what users say fills it: then they are refused until old messages go, and it is he who lets them go.
//!
//! The one law: **whoever waits for room gets some**: in the time of trouble as the operator comes by, after the healing
//! as soon as he sees it. That service comes back then, and that nobody is refused without need, checkers of `vopr` say.

use std::time::Duration;

use tigerchat_core::chat::{Limits, forest_shape};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::machine::Machine as _;
use tigerchat_core::store::forest::Forest;
use tigerchat_core::store::layout::Layout;
use tigerchat_core::types::{EdgeId, Instant};
use tigerchat_core::wire::chat::{Command as ChatCommand, Outcome};
use tigerchat_core::wire::codec::Reader;
use tigerchat_core::wire::retention::{FOREVER, INHERITED, Retain};

use crate::TENANT;
use crate::faults::Shape;
use crate::nemesis::Trouble;
use crate::observe::history::{CallId, What};
use crate::operator::session::{Errand, Next};
use crate::workload::erasures::Erasures;
use crate::workload::users::PATIENCE;
use crate::world::World;
use crate::world::random::{Ppm, Random};

const CLIENT: EdgeId = EdgeId(4);
/// Worlds in which rules change, of those whose grid is not small: in these they always do.
const CHANGES: Ppm = 150_000;
/// Worlds with a small grid, of those in which an operator finds a session.
const SMALL: Ppm = 300_000;
/// Blocks of a small grid beyond those that an empty shard needs. A shard that holds hardly anything any more still needs some
/// of them, for its tables.
const SPARE: [u32; 3] = [60, 70, 85];
/// A step in which nothing is under way changes a rule so often.
const STEPS: Ppm = 400_000;
/// What rules say: how many messages stay, and for how many seconds.
const MOST: [u32; 6] = [INHERITED, 5, 20, 50, 100, FOREVER];
const AGES: [u32; 5] = [INHERITED, 1, 2, 4, FOREVER];
/// Of a room that has to make room so many messages stay.
const LEFT: [u32; 3] = [1, 4, 10];
/// Who was refused for want of room asks again after this.
const AGAIN: Duration = Duration::from_millis(100);
/// What edges say with every other error that passes (`retry_after_ms`).
const RETRY_AFTER: Duration = Duration::from_millis(200);
/// A disk that was full may be the reason of a refusal for so long: edges and connections are slow to tell.
const TOLD_WITHIN: Duration = Duration::from_secs(5);

/// How many blocks a grid has beyond those that an empty shard needs; zero: more than any world fills.
pub(crate) fn draw_spare(seed: u64, sessions: u16, edges: u8) -> u32 {
    let mut random = Random::new(seed, "small grid", 0);
    let has_session = sessions > u16::from(edges);
    if has_session && random.chance(SMALL) { *random.pick(&SPARE) } else { 0 }
}

/// How often the operator comes by in the mean, if there is one: his session must not take the place of an edge's.
pub(crate) fn draw(seed: u64, shape: &Shape, erasures: Option<&Erasures>) -> Option<Duration> {
    let mut random = Random::new(seed, "keeping", 0);
    let every = Duration::from_millis(random.within(5..=60));
    let others = u16::from(erasures.is_some_and(|erasures| erasures.operator.is_some()));
    let has_session = shape.sessions > u16::from(shape.edges) + others;
    (shape.spare_blocks > 0 || has_session && random.chance(CHANGES)).then_some(every)
}

/// The blocks of a grid that has so many beyond those that an empty shard needs.
pub(crate) fn small_grid(limits: &Limits, layout: Layout, spare: u32) -> u32 {
    let forest = Forest::new(forest_shape(limits, &layout));
    let empty = forest.blocks_wanted(0);
    // What little is left of history lies in as many runs as are not merged yet, each with an index and a block.
    let runs = 2 * (limits.fan_out - 2);
    u32::try_from(empty).expect("worlds are small") + runs + spare
}

/// See the module.
#[derive(Debug)]
pub(crate) struct Keeper {
    errand: Errand,
    random: Random,
    /// The change that he wants executed, until it is.
    wanted: Option<Vec<u8>>,
    /// The room that has to make room next.
    next: usize,
}

impl Keeper {
    pub(crate) fn new(seed: u64) -> Self {
        Self { errand: Errand::of(CLIENT), random: Random::new(seed, "keeper", 0), wanted: None, next: 0 }
    }

    /// Uses the id that belongs to the operator's node key, in runs with signed links.
    pub(crate) fn use_id(&mut self, client: EdgeId) {
        self.errand = Errand::of(client);
    }
}

impl World<'_> {
    /// He comes by in the time of trouble.
    pub(crate) fn keep_rules(&mut self) {
        let Some(every) = self.drawn.keeping else { return };
        self.trouble_after(every, Trouble::Keep);
        if !self.make_room() && self.keeper.wanted.is_none() && self.keeper.random.chance(STEPS) {
            self.want_some_rule();
        }
        self.step_of_keeping();
    }

    /// After the healing he looks after those who wait for room.
    pub(crate) fn keep_room(&mut self) {
        if self.drawn.keeping.is_some() {
            self.make_room();
            self.step_of_keeping();
        }
    }

    /// Where the shard is full, of one room after the other only the newest messages are to stay.
    fn make_room(&mut self) -> bool {
        let primary = self.primary().and_then(|place| self.replica(place));
        let is_full = primary.is_some_and(|replica| replica.machine().forest().is_full());
        if is_full && self.keeper.wanted.is_none() {
            let room = self.users.rooms[self.keeper.next % self.users.rooms.len()].clone();
            self.keeper.next += 1;
            let left = *self.keeper.random.pick(&LEFT);
            self.want_rule(&room, Some(left), None);
        }
        is_full
    }

    /// Where the grid is small, what was to go may stay again: otherwise it would hardly become full.
    fn want_some_rule(&mut self) {
        let keeper = &mut self.keeper.random;
        if self.drawn.shape.spare_blocks > 0 {
            let room = keeper.pick(&self.users.rooms).clone();
            return self.want_rule(&room, Some(FOREVER), None);
        }
        let of_a_room = keeper.below(3) > 0;
        let room = if of_a_room { keeper.pick(&self.users.rooms).clone() } else { String::new() };
        let (most, age_s, which) = (*keeper.pick(&MOST), *keeper.pick(&AGES), keeper.below(3));
        self.want_rule(&room, (which != 0).then_some(most), (which != 1).then_some(age_s));
    }

    fn want_rule(&mut self, room: &str, messages: Option<u32>, age_s: Option<u32>) {
        let retain = Retain { tenant: TENANT, room, user: "operator", messages, age_s };
        let mut command = Vec::new();
        ChatCommand::Retain(retain).encode(&mut command).expect("a Vec is never full");
        self.keeper.wanted = Some(command);
        self.observe(What::Retains { room: room.to_owned(), messages, age_s });
    }

    /// Looks what became of his last request, and asks for what he wants now.
    fn step_of_keeping(&mut self) {
        let Some(command) = self.keeper.wanted.clone() else { return };
        let Some(primary) = self.primary() else { return };
        let mut errand = std::mem::replace(&mut self.keeper.errand, Errand::of(CLIENT));
        let next = self.replica(primary).map(|replica| errand.next(replica.sessions()));
        if let Some(Next::Say(kind, numbers)) = next {
            let beside = self.replicas() + self.keeper.random.index(self.edges());
            self.say_as(&errand, (beside, primary), (kind, numbers), &command);
        }
        self.keeper.errand = errand;
        if let Some(Next::Executed(outcomes)) = next
            && let Ok(outcome) = Outcome::decode(&mut Reader::new(&outcomes))
        {
            // A room may not be open yet.
            let time = outcome.error.is_none().then_some(outcome.time);
            self.keeper.wanted = None;
            self.observe(What::Retained { time });
        }
    }

    /// A user is told to ask again later. Says when the call counts as asked.
    pub(crate) fn put_off(&mut self, user: usize, call: CallId, error: ErrorCode) -> Instant {
        let again = match error {
            ErrorCode::StorageFull => {
                self.note_no_room(user, call);
                AGAIN
            }
            // With the next answer, or as if nothing had been heard.
            ErrorCode::TooManyInFlight => PATIENCE,
            _ => RETRY_AFTER,
        };
        self.now.before(PATIENCE - again)
    }

    fn note_no_room(&mut self, user: usize, call: CallId) {
        let was_full = |place: &usize| {
            let disk = self.processes[*place].disk.as_ref();
            disk.map(|disk| disk.full_until)
                .is_some_and(|until| until > Instant(0) && self.now.since(until) <= TOLD_WITHIN)
        };
        let full_disks = (0..self.replicas()).filter(was_full).count();
        let user = self.users.users[user].id;
        self.observe(What::NoRoom { user, call, full_disks });
    }
}

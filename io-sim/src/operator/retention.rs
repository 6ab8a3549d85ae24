//! The retention operator: it changes retention rules during the fault phase, and frees space when a shard's
//! grid is full (H35).
//!
//! Rules limit count or age, apply to a room or the tenant, and are also revoked. In most of these runs the
//! grid is small enough for users to fill it. Their calls are then rejected until the operator lets old
//! messages expire.
//!
//! Invariant: a full shard always gets space freed, at the operator's next step during the fault phase and at
//! once after healing. `vopr` checkers verify that service resumes and that no call is rejected needlessly.

use std::time::Duration;

use tigerchat_core::chat::{Chat, Limits};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::machine::Machine as _;
use tigerchat_core::types::RELEASE;

use tigerchat_core::store::layout::Layout;
use tigerchat_core::types::{EdgeId, Instant};
use tigerchat_core::wire::chat::{Command as ChatCommand, Outcome};
use tigerchat_core::wire::codec::Reader;
use tigerchat_core::wire::retention::{FOREVER, INHERITED, Retain};
use tigerchat_core::wire::rooms::{Action, Capacity, Context, RoomCommand};

use crate::faults::Shape;
use crate::nemesis::Trouble;
use crate::observe::history::{CallId, What};
use crate::operator::session::{Next, OperatorSession};
use crate::workload::erasures::Erasures;
use crate::workload::tenants;
use crate::workload::users::TIMEOUT;
use crate::world::World;
use crate::world::random::{Ppm, Random};

/// Even ids are those of stewards.
const CLIENT: EdgeId = EdgeId(5);
/// The share of runs with rule changes. Runs with a small grid always have them.
const CHANGES: Ppm = 150_000;
/// The share of runs with a small grid, among those with a free session for the operator.
const SMALL: Ppm = 300_000;
/// Blocks of a small grid beyond an empty shard's needs. A nearly empty shard needs some of them for its
/// tables.
const SPARE: [u32; 3] = [60, 70, 85];
/// The chance that an idle step changes a rule.
const STEPS: Ppm = 400_000;
/// In a run with the reference model, the chance that an idle step raises the capacity, and how often it may.
const GROWS: Ppm = 200_000;
const GROWTHS_MAX: u32 = 3;
/// The values of rules: messages to keep, and their maximum age in seconds.
const MOST: [u32; 6] = [INHERITED, 5, 20, 50, 100, FOREVER];
const AGES: [u32; 5] = [INHERITED, 1, 2, 4, FOREVER];
/// Messages that a room keeps when space must be freed.
const LEFT: [u32; 3] = [1, 4, 10];
/// The retry delay after a full-storage error.
const AGAIN: Duration = Duration::from_millis(100);
/// The `retry_after_ms` that edges send with other temporary errors.
const RETRY_AFTER: Duration = Duration::from_millis(200);
/// How long a full disk can explain a rejection afterwards, since errors take time to reach users.
const REPORTED_WITHIN: Duration = Duration::from_secs(5);

/// The grid's blocks beyond an empty shard's needs. Zero means more than any run fills.
pub(crate) fn sample_spare(seed: u64, sessions: u16, edges: u8) -> u32 {
    let mut random = Random::new(seed, "small grid", 0);
    let has_session = sessions > u16::from(edges);
    if has_session && random.chance(SMALL) { *random.pick(&SPARE) } else { 0 }
}

/// The mean time between the operator's steps, if there is one. Its session must not evict an edge's.
pub(crate) fn sample(seed: u64, shape: &Shape, erasures: Option<&Erasures>) -> Option<Duration> {
    let mut random = Random::new(seed, "keeping", 0);
    let every = Duration::from_millis(random.within(5..=60));
    let others = u16::from(erasures.is_some_and(|erasures| erasures.operator.is_some()));
    let has_session = shape.sessions > u16::from(shape.edges) + others;
    (shape.spare_blocks > 0 || has_session && random.chance(CHANGES)).then_some(every)
}

/// The total blocks of a grid with `spare` blocks beyond an empty shard's needs.
pub(crate) fn small_grid(limits: &Limits, layout: Layout, spare: u32) -> u32 {
    // The reserve for rows depends on the size of the grid.
    let wanted = |blocks_max| {
        let mut chat = Chat::new(*limits, &Layout { blocks_max, ..layout });
        chat.set_release(RELEASE);
        chat.forest_mut().freeze(1, &[]);
        chat.forest().blocks_wanted(0)
    };
    let empty = wanted(wanted(layout.blocks_max) as u32 + spare);
    // Even a little history may be spread over all uncompacted LSM runs, each with an index and a block.
    let runs = 2 * (limits.fan_out - 2);
    u32::try_from(empty).expect("simulated grids are small") + runs + spare
}

/// The state of the retention operator.
#[derive(Debug)]
pub(crate) struct RetentionOperator {
    session: OperatorSession,
    random: Random,
    /// The pending command.
    wanted: Option<Vec<u8>>,
    /// The pending command changes no rule.
    is_no_rule: bool,
    growths: u32,
    /// The room to trim next.
    next: usize,
}

impl RetentionOperator {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            session: OperatorSession::of(CLIENT),
            random: Random::new(seed, "keeper", 0),
            wanted: None,
            is_no_rule: false,
            growths: 0,
            next: 0,
        }
    }

    /// Uses the id that belongs to the operator's node key, in runs with signed links.
    pub(crate) fn use_id(&mut self, client: EdgeId) {
        self.session = OperatorSession::of(client);
    }
}

impl World<'_> {
    /// Takes one step during the fault phase.
    pub(crate) fn step_retention_operator(&mut self) {
        let Some(every) = self.drawn.keeping else { return };
        self.schedule_fault(every, Trouble::Keep);
        self.consider_growth();
        if !self.free_space()
            && self.retention_operator.wanted.is_none()
            && self.retention_operator.random.chance(STEPS)
        {
            self.want_some_rule();
        }
        self.poll_retention_request();
    }

    /// Takes one step after healing, which changes rules only to free space.
    pub(crate) fn step_retention_after_healing(&mut self) {
        if self.drawn.keeping.is_some() {
            self.consider_growth();
            self.free_space();
            self.poll_retention_request();
        }
    }

    /// Whether this operator can submit other commands, without evicting an edge's session.
    pub(crate) fn has_spare_operator(&self) -> bool {
        let has_session = self.drawn.shape.sessions > u16::from(self.drawn.shape.edges) + 1;
        !self.has_agents() && (self.drawn.keeping.is_some() || has_session)
    }

    /// Takes one step with the pending command, or else with this one. Returns whether one is still pending.
    pub(crate) fn submit_as_operator(&mut self, command: Option<Vec<u8>>) -> bool {
        let operator = &mut self.retention_operator;
        if operator.wanted.is_none() && command.is_some() {
            (operator.wanted, operator.is_no_rule) = (command, true);
        }
        self.poll_retention_request();
        self.retention_operator.wanted.is_some()
    }

    /// Sometimes raises the sizes of some tables, while the model's clients are at work.
    fn consider_growth(&mut self) {
        let primary = self.primary().and_then(|place| self.replica(place));
        let sizes = primary.map(|replica| replica.machine().capacity()).filter(|sizes| sizes.members > 0);
        let operator = &mut self.retention_operator;
        let is_due = self.users.api.as_ref().is_some_and(|api| !api.are_done())
            && operator.wanted.is_none()
            && operator.growths < GROWTHS_MAX;
        let Some(sizes) = sizes.filter(|_| is_due && operator.random.chance(GROWS)) else { return };
        // Zero leaves a size as it is. A table of an earlier layout may be absent.
        let raise = |size: u32| if size == 0 { 0 } else { *operator.random.pick(&[0, size + 1, size + 40]) };
        let action = Action::Grow(Capacity::from_array(sizes.to_array().map(raise)));
        let mut command = Vec::new();
        RoomCommand { context: Context::default(), action }
            .encode(&mut command)
            .expect("a Vec is never full");
        (operator.wanted, operator.is_no_rule) = (Some(command), true);
        operator.growths += 1;
    }

    /// If the shard is full, trims the next room to its newest messages. Returns whether it is full.
    fn free_space(&mut self) -> bool {
        let primary = self.primary().and_then(|place| self.replica(place));
        let is_full = primary.is_some_and(|replica| replica.machine().forest().is_full());
        if is_full && self.retention_operator.wanted.is_none() {
            let room = self.users.rooms[self.retention_operator.next % self.users.rooms.len()].clone();
            self.retention_operator.next += 1;
            let left = *self.retention_operator.random.pick(&LEFT);
            self.want_rule(&room, Some(left), None);
        }
        is_full
    }

    /// Chooses a random rule. With a small grid it lifts a limit instead, or the grid would rarely fill.
    fn want_some_rule(&mut self) {
        let retention_operator = &mut self.retention_operator.random;
        if self.drawn.shape.spare_blocks > 0 {
            let room = retention_operator.pick(&self.users.rooms).clone();
            return self.want_rule(&room, Some(FOREVER), None);
        }
        let of_a_room = retention_operator.below(3) > 0;
        let room = if of_a_room { retention_operator.pick(&self.users.rooms).clone() } else { String::new() };
        let (most, age_s, which) =
            (*retention_operator.pick(&MOST), *retention_operator.pick(&AGES), retention_operator.below(3));
        self.want_rule(&room, (which != 0).then_some(most), (which != 1).then_some(age_s));
    }

    fn want_rule(&mut self, room: &str, messages: Option<u32>, age_s: Option<u32>) {
        let (tenant, local) = tenants::split(room);
        let retain = Retain { tenant, room: local, user: "operator", messages, age_s };
        let mut command = Vec::new();
        ChatCommand::Retain(retain).encode(&mut command).expect("a Vec is never full");
        self.retention_operator.wanted = Some(command);
        self.observe(What::Retains { room: room.to_owned(), messages, age_s });
    }

    /// Checks the outcome of the pending request, and sends it if it is not executed yet.
    fn poll_retention_request(&mut self) {
        let Some(command) = self.retention_operator.wanted.clone() else { return };
        let Some(primary) = self.primary() else { return };
        let mut session =
            std::mem::replace(&mut self.retention_operator.session, OperatorSession::of(CLIENT));
        let next = self.replica(primary).map(|replica| session.next(replica.sessions()));
        if let Some(Next::Send(kind, numbers)) = next {
            let via = *self.retention_operator.random.pick(&self.edge_places);
            self.send_operator_request(&session, (via, primary), (kind, numbers), &command);
        }
        self.retention_operator.session = session;
        if let Some(Next::Executed(outcomes)) = next
            && let Ok(outcome) = Outcome::decode(&mut Reader::new(&outcomes))
        {
            // A room may not be open yet.
            let time = outcome.error.is_none().then_some(outcome.time);
            self.retention_operator.wanted = None;
            if !std::mem::take(&mut self.retention_operator.is_no_rule) {
                self.observe(What::Retained { time });
            }
        }
    }

    /// Handles a temporary error. Returns a backdated send time that makes the call time out when its retry
    /// is due.
    pub(crate) fn postpone_call(&mut self, user: usize, call: CallId, error: ErrorCode) -> Instant {
        let again = match error {
            ErrorCode::StorageFull => {
                self.report_storage_full(user, call);
                AGAIN
            }
            // Retried on the next reply, or after the normal timeout.
            ErrorCode::TooManyInFlight => TIMEOUT,
            _ => RETRY_AFTER,
        };
        self.now.before(TIMEOUT - again)
    }

    fn report_storage_full(&mut self, user: usize, call: CallId) {
        let was_full = |place: &usize| {
            let disk = self.processes[*place].disk.as_ref();
            disk.map(|disk| disk.full_until)
                .is_some_and(|until| until > Instant(0) && self.now.since(until) <= REPORTED_WITHIN)
        };
        let full_disks = (0..self.processes.len()).filter(was_full).count();
        let user = self.users.users[user].id;
        self.observe(What::NoRoom { user, call, full_disks });
    }
}

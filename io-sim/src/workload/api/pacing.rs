//! How the model's calls are spread over a run.
//!
//! With one shard, the ordinary faults leave time for few commits, and the model needs one for most rounds. So its runs
//! begin with a *model phase*, in which each fault waits for further calls. With a directory, the faults are further
//! apart, and each stage of an operation gets calls of its own.
//!
//! Invariant: some calls are left when the faults end, so that every client has work after healing.

use std::time::Duration;

use tigerchat_model::Workload;

use crate::faults::mix;
use crate::nemesis::Trouble;
use crate::workload::notices::Notice;
use crate::world::World;
use crate::world::random::Ppm;

/// The calls that follow healing. This and the next counts are for all tenants together.
const HEALED_LEAST: u32 = 24;
const HEALED_MOST: u32 = 60;
/// The calls that the model phase leaves for the ordinary faults.
const ORDINARY_CALLS: u32 = 20;
/// The calls for each stage of an operation, and the time over which they are spread.
const STAGE_CALLS: u32 = 50;
const DURING_OPERATION: Duration = Duration::from_millis(1_500);
const AFTER_OPERATION: Duration = Duration::from_millis(400);
/// The most calls between two faults of the model phase.
const FAULT_DISTANCE: u64 = 40;
/// The share of the model phase in which the run's frame faults apply. Each lost frame holds up a whole round.
const FRAMES_FAIL: Ppm = 500_000;
const PHASE_MAX: Duration = Duration::from_secs(3);
/// The model phase ends if no call is judged for this long.
const STALL_MAX: Duration = Duration::from_millis(1_200);
const POLL: Duration = Duration::from_millis(50);

#[derive(Debug, Default)]
pub(super) struct Pacing {
    /// The calls that the model makes in place of the other users, and those that it has judged.
    pub(super) owed: u32,
    pub(super) judged: u32,
    /// In the model phase, the number of judged calls at which the next fault is due.
    next_fault: Option<u32>,
    /// The model phase has had neither a recurring fault nor failing frames yet.
    pub(super) awaits_first_fault: bool,
    is_calm: bool,
}

impl super::ApiClients {
    /// The part of some calls that each tenant makes.
    fn share(&self, calls: u32) -> u32 {
        calls / self.workloads.len() as u32
    }

    pub(super) fn spread_calls(&mut self, reserve: u32, horizon: Duration) {
        let reserve = self.share(reserve + HEALED_LEAST);
        self.workloads.iter_mut().for_each(|workload| workload.spread_calls(reserve, horizon));
    }

    pub(super) fn postpone_deletion(&mut self, waits: bool) {
        self.workloads.iter_mut().for_each(|workload| workload.postpone_deletion(waits));
    }

    fn calls_left(&self) -> u32 {
        self.workloads.iter().map(Workload::calls_left).sum()
    }
}

impl World<'_> {
    pub(crate) fn begin_model(&mut self) {
        let has_agents = self.has_agents();
        let Some(api) = &mut self.users.api else { return };
        api.has_regions |= self.cluster.setup.mix.has(mix::Workload::Relays);
        api.postpone_deletion(true);
        if has_agents {
            api.spread_calls(0, self.drawn.faulty_for / 3);
        } else {
            api.spread_calls(ORDINARY_CALLS, Duration::ZERO);
            api.pacing.owed = api.calls_left();
            api.pacing.next_fault = Some(1);
            api.pacing.awaits_first_fault = true;
            // Lost frames would delay the first call by a second.
            self.network.set_calm(true);
            self.users.left -= api.pacing.owed;
        }
    }

    pub(crate) fn is_in_model_phase(&self) -> bool {
        self.users.api.as_ref().is_some_and(|api| api.pacing.next_fault.is_some())
    }

    pub(crate) fn run_model_phase(&mut self) {
        if !self.is_in_model_phase() {
            return;
        }

        // The other users keep their calls for the ordinary faults.
        let kept_calls = std::mem::take(&mut self.users.left);
        let began = self.now;
        let end = began.after(PHASE_MAX);
        let mut stalls_at = self.now.after(STALL_MAX);
        while self.now < end.min(stalls_at)
            && !self.stopped
            && self.api().calls_left() > ORDINARY_CALLS + HEALED_LEAST
        {
            let judged = self.api().pacing.judged;
            let frames_fail = judged > 0 && self.random.chance(FRAMES_FAIL);
            self.network.set_calm(!frames_fail);
            self.api().pacing.awaits_first_fault &= !frames_fail;

            self.run_until(self.now.after(POLL));
            if self.api().pacing.judged > judged {
                stalls_at = self.now.after(STALL_MAX);
            }
        }
        self.users.left += kept_calls;

        // The ordinary faults pay for a part of that time.
        self.drawn.faulty_for -= self.now.since(began).min(self.drawn.faulty_for) / 2;
        self.network.set_calm(false);
        self.arm_crash_points();

        let horizon = self.drawn.faulty_for / 4;
        let api = self.api();
        api.pacing.next_fault = None;
        api.pacing.awaits_first_fault = false;
        api.spread_calls(0, horizon);
        api.postpone_deletion(false);
    }

    /// Whether a recurring fault is skipped, because the model has made too few calls since the last one.
    pub(crate) fn spares_model(&mut self, fault: &Trouble) -> bool {
        let is_exempt = match fault {
            // These stop no shard, and would take most turns.
            Trouble::Intrusion | Trouble::Keep | Trouble::Clear => true,
            // Most methods wait for the upgrade.
            Trouble::Restart => !self.users.api.as_ref().is_some_and(|api| api.has_rules),
            _ => false,
        };
        let Some(pacing) = self.users.api.as_mut().map(|api| &mut api.pacing).filter(|_| !is_exempt) else {
            return false;
        };
        let Some(next_fault) = &mut pacing.next_fault else { return false };
        if pacing.judged < *next_fault {
            return true;
        }

        *next_fault = pacing.judged + self.random.below(FAULT_DISTANCE) as u32;
        pacing.awaits_first_fault = false;
        false
    }

    /// Gives the model calls for the stage of an operation that begins now.
    pub(crate) fn pace_model(&mut self, notice: Notice) {
        let Some(api) = &mut self.users.api else { return };
        let horizon = match notice {
            Notice::Begun(_) => {
                api.workloads.iter_mut().for_each(Workload::note_operation);
                DURING_OPERATION
            }
            Notice::Forked(_) => {
                api.workloads.iter_mut().for_each(Workload::forget_earlier_erasures);
                DURING_OPERATION
            }
            Notice::Ended(..) => AFTER_OPERATION,
        };
        if self.healed {
            return;
        }

        let least = api.share(STAGE_CALLS + HEALED_LEAST);
        api.workloads.iter_mut().for_each(|it| it.set_calls_left(it.calls_left().max(least)));
        api.spread_calls(0, horizon);
        api.postpone_deletion(!matches!(notice, Notice::Begun(_)));
    }

    /// Lets the model fill the table of rooms, once no other client needs a new room.
    pub(super) fn flood_rooms(&mut self) {
        if !self.healed || !self.api().floods_rooms {
            return;
        }

        // The pending flood itself keeps the users from being done.
        self.api().floods_rooms = false;
        if !self.users.are_done() {
            self.api().floods_rooms = true;
        } else if self.api().has_rules && self.users.webhooks.is_none() && self.users.greed.is_none() {
            let size = self.config.limits.rooms;
            self.api().workloads[0].flood_rooms(size);
        }
    }

    /// Adapts the calls to the run's progress.
    pub(super) fn follow_phases(&mut self) {
        let has_operations = self.operations_left() > 0;
        let has_agents = self.has_agents();
        let is_in_lull = self.is_in_lull();
        let api = self.users.api.as_mut().expect("the run has the model");
        api.workloads.iter_mut().for_each(|workload| workload.hold_calls(is_in_lull));
        api.workloads.iter_mut().for_each(|workload| workload.await_operations(has_operations));
        if has_agents && !has_operations && api.calls_left() < STAGE_CALLS + HEALED_LEAST {
            api.postpone_deletion(false);
        }

        if self.healed && !std::mem::replace(&mut api.pacing.is_calm, true) {
            let most = api.share(HEALED_MOST);
            for workload in &mut api.workloads {
                workload.set_calls_left(workload.calls_left().min(most));
                workload.calm_down();
            }
            // The other users make the calls for which the faults left no time, in large batches.
            self.users.left += api.pacing.owed.saturating_sub(api.pacing.judged + api.calls_left());
        }
    }
}

//! The execution of a plan: the steps that the operator leaves out, and those that wait after another has failed.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::{Order, Step, Unreadable, Verdict};
use crate::directory::Refusal;
use crate::errors::ErrorCode;

/// The value of `--skip` for all steps that wait for a global room's peer.
pub const WAITING: &str = "waiting";

/// Leaves out the steps that the values of `--skip` name.
pub fn skip(plan: &mut [Step], ids: &[String]) -> Result<(), Refusal> {
    // A mistyped id would let the step run that was to be prevented.
    if let Some(id) = ids.iter().find(|id| *id != WAITING && plan.iter().all(|step| step.id() != **id)) {
        let cause =
            format!("--skip: expected `{WAITING}` or the id of a step, which --dry-run lists, found {id:?}");
        return Err(Refusal { code: ErrorCode::ConfigConflict, cause });
    }

    for step in plan {
        let waits = step.verdict.awaits_peer();
        if ids.iter().any(|id| *id == step.id() || (waits && id == WAITING)) {
            step.verdict = Verdict::LeftOut("you have skipped it");
        }
    }
    Ok(())
}

/// Holds back the steps that were not in the plan which the operator has approved.
pub fn hold_unapproved(plan: &mut [Step], approved: &[Step]) {
    for step in plan.iter_mut().filter(|it| it.is_repeat()) {
        if !approved.iter().any(|it| it.is_repeat() && it.what == step.what) {
            step.verdict = Verdict::Waits("it was not in the plan".into());
        }
    }
}

/// Passes the description and the orders of each step to `repeat`, and then the step to `report`. A step that fails gets
/// another verdict. The later steps in its room may rely on it, and so wait too.
pub fn carry_out(
    plan: &mut [Step],
    mut repeat: impl FnMut(&str, &[Order]) -> Result<(), Verdict>,
    mut report: impl FnMut(&Step),
) {
    let mut failed_room = None;
    let mut is_any_waiting = plan.iter().any(|step| step.verdict.delays_erasures());
    for step in plan {
        let Verdict::Repeat { orders, .. } = &step.verdict else { continue };
        let room = orders.first().and_then(Order::room);
        let result = if room.is_some() && room == failed_room {
            Err(Verdict::Waits("it follows the room's other changes".into()))
        } else if is_any_waiting && step.erases_a_user() {
            Err(Verdict::Waits("it follows all other steps, which may make a room immutable".into()))
        } else {
            repeat(&step.what, orders)
        };

        if let Err(verdict) = result {
            is_any_waiting |= verdict.delays_erasures();
            failed_room = room.filter(|_| matches!(verdict, Verdict::Waits(_)));
            step.verdict = verdict;
        }
        report(step);
    }
}

/// Takes a plan that has been carried out. Returns the blocks that are due again in the next plan, because a direct room
/// was created between the plan and its order, and those that cannot be checked now. `next_plan` is called only if a
/// room can have been missed.
#[doc(hidden)]
pub fn missed_blocks<E>(
    done: &[Step],
    next_plan: impl FnOnce() -> Result<Vec<Step>, E>,
) -> Result<Vec<Step>, E> {
    let may_have_missed = |step: &Step| match &step.verdict {
        Verdict::Repeat { orders, .. } => orders.iter().any(Order::lacks_blocker),
        _ => false,
    };
    if !done.iter().any(may_have_missed) {
        return Ok(Vec::new());
    }

    let mut next = next_plan()?;
    next.retain(|step| matches!(step.verdict, Verdict::Repeat { .. } | Verdict::Waits(_)));
    next.retain(|step| done.iter().any(|it| it.what == step.what && may_have_missed(it)));
    Ok(next)
}

/// Passes a step's orders to `give`, each after its index, until one ends the step. `give` returns a shard's permanent
/// refusal, if there is one.
pub fn give_all(
    orders: &[Order],
    mut give: impl FnMut(usize, &Order) -> Result<Option<ErrorCode>, Unreadable>,
) -> Result<(), Verdict> {
    for (at, order) in orders.iter().enumerate() {
        let refusal = give(at, order).map_err(|Unreadable(cause)| Verdict::Waits(cause))?;
        if let Some(verdict) = refusal.and_then(|error| Verdict::after_refusal(error, orders)) {
            return Err(verdict);
        }
    }
    Ok(())
}

//! The steps of a plan: shown, skipped and carried out.

use tigerchat_core::directory::Request;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::fork::reconcile::{Order, Step, Unreadable, Verdict};
use tigerchat_node::audit::statement::Action;
use tigerchat_runtime::crypto::signing::PublicKey;
use tigerchat_runtime::stdout::printable;

use crate::admin::repairs::Sessions;
use crate::ctl::fleet::{Fleet, FleetError};
use crate::ctl::roster;
use crate::ctl::terminal::Progress;

/// The value of `--skip` for all steps that wait for a global room's peer.
const WAITING: &str = "waiting";

/// `repeat` is the word for a step that has orders.
fn line(step: &Step, repeat: &str) -> String {
    let result = match &step.verdict {
        Verdict::Repeat { note: "", .. } => repeat.into(),
        Verdict::Repeat { note, .. } => format!("{repeat} ({note})"),
        Verdict::InForce => "in force already".into(),
        Verdict::LeftOut(cause) => format!("left out, because {cause}"),
        Verdict::Report => "lost".into(),
        Verdict::Waits(cause) => format!("NOT DONE: {cause}"),
    };
    printable(&format!("  {}  {}: {result}", step.id(), step.what))
}

pub(crate) fn result_line(step: &Step) -> String {
    line(step, "done")
}

pub(super) fn show(plan: &[Step]) {
    let mut open = plan.iter().filter(|step| step.verdict != Verdict::InForce).peekable();
    if open.peek().is_none() {
        println!("the copies within reach show no change that is still lost");
        return;
    }

    println!("the plan for the lost changes:");
    open.for_each(|step| println!("{}", line(step, "repeat")));
}

pub(super) fn skip(plan: &mut [Step], ids: &[String]) -> Result<(), FleetError> {
    // A mistyped id would let the step run that was to be prevented.
    if let Some(id) = ids.iter().find(|id| *id != WAITING && plan.iter().all(|step| step.id() != **id)) {
        let cause =
            format!("--skip: expected `{WAITING}` or the id of a step, which --dry-run lists, found {id:?}");
        return Err(FleetError::Refused(ErrorCode::ConfigConflict, cause));
    }

    for step in plan {
        let waits = step.verdict.awaits_peer();
        if ids.iter().any(|id| *id == step.id() || (waits && id == WAITING)) {
            step.verdict = Verdict::LeftOut("you have skipped it");
        }
    }
    Ok(())
}

/// A step that fails gets another verdict. The later steps in its room may rely on it, and so wait too.
pub(super) fn carry_out(fleet: &mut Fleet, sessions: &mut Sessions, plan: &mut [Step]) {
    let version = fleet.directory().version;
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
            give_all(fleet, sessions, &step.what, orders)
        };

        if let Err(verdict) = result {
            is_any_waiting |= verdict.delays_erasures();
            failed_room = room.filter(|_| matches!(verdict, Verdict::Waits(_)));
            step.verdict = verdict;
        }
        println!("{}", result_line(step));
    }

    if fleet.directory().version > version
        && let Err(error) = roster::print_problems(fleet)
    {
        eprintln!("warning: {error}");
    }
}

fn give_all(fleet: &mut Fleet, sessions: &mut Sessions, what: &str, orders: &[Order]) -> Result<(), Verdict> {
    let mut progress = Progress::new();
    for (at, order) in orders.iter().enumerate() {
        if progress.elapsed().as_secs() > 0 {
            progress.show(&format!("{what}: {at} of {}", orders.len()));
        }

        match order {
            Order::Directory(request) => {
                let action = action_of(fleet, request.clone());
                fleet.change(&action).map_err(|error| Verdict::Waits(error.to_string()))?;
            }
            Order::Command { shard, command } => {
                let refusal =
                    sessions.commit(*shard, command).map_err(|Unreadable(cause)| Verdict::Waits(cause))?;
                refusal.and_then(|error| Verdict::after_refusal(error, orders)).map_or(Ok(()), Err)?;
            }
        }
    }
    Ok(())
}

fn action_of(fleet: &Fleet, request: Request) -> Action {
    let texts =
        |keys: &[[u8; 32]]| keys.iter().filter_map(PublicKey::from_bytes).map(|it| it.to_string()).collect();
    match request {
        Request::SetTenant { id, name, keys } => {
            Action::TenantKeys { tenant: id.0, name, settings: keys.settings }
        }
        Request::AddNode(node) => Action::NodeKeys { keys: texts(&node.keys), node: node.name },
        Request::RetireNode(id) => Action::NodeRemove { node: fleet.directory().nodes[&id].name.clone() },
        Request::RemovePeer { name, .. } => Action::PeerRemove { node: name },
        Request::SetPeer(peer) => Action::PeerAdd {
            keys: texts(&peer.keys),
            node: peer.name,
            address: peer.address,
            edge: peer.is_edge,
            operator: peer.is_operator,
            role: peer.role,
        },
        _ => unreachable!("a plan has no other request"),
    }
}

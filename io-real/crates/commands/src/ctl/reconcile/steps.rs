//! The steps of a plan: how they are shown, and how their orders reach the cluster.

use tigerchat_core::directory::Request;
use tigerchat_core::fork::reconcile::{Order, Step, Unreadable, Verdict, execution};
use tigerchat_node::audit::statement::Action;
use tigerchat_runtime::crypto::signing::PublicKey;
use tigerchat_runtime::stdout::printable;

use crate::admin::repairs::Sessions;
use crate::ctl::fleet::Fleet;
use crate::ctl::roster;
use crate::ctl::terminal::Progress;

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

pub(super) fn carry_out(fleet: &mut Fleet, sessions: &mut Sessions, plan: &mut [Step]) {
    let version = fleet.directory().version;
    execution::carry_out(
        plan,
        |what, orders| give_all(fleet, sessions, what, orders),
        |step| println!("{}", result_line(step)),
    );

    if fleet.directory().version > version
        && let Err(error) = roster::print_problems(fleet)
    {
        eprintln!("warning: {error}");
    }
}

fn give_all(fleet: &mut Fleet, sessions: &mut Sessions, what: &str, orders: &[Order]) -> Result<(), Verdict> {
    let mut progress = Progress::new();
    execution::give_all(orders, |at, order| {
        if progress.elapsed().as_secs() > 0 {
            progress.show(&format!("{what}: {at} of {}", orders.len()));
        }

        match order {
            Order::Directory(request) => {
                let action = action_of(fleet, request.clone());
                fleet.change(&action).map(|_| None).map_err(|error| Unreadable(error.to_string()))
            }
            Order::Command { shard, command } => sessions.commit(*shard, command),
        }
    })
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

//! `tigerctl recover --accept-older`: a later generation for a cluster that has its quorum.
//!
//! Invariant: the directory's group commits the change, and no other shard forks. So the cluster loses nothing that it has.

use tigerchat_core::directory::Recovery;
use tigerchat_core::directory::commands::recover::NewGroup;
use tigerchat_node::audit::statement::Action;
use tigerchat_node::recovery::order::Order;
use tigerchat_runtime::error::Failure;

use super::orders::{new_id, unix_seconds, wait};
use crate::cli::recover::Recover;
use crate::ctl::fleet::{Fleet, FleetError, survey_of};
use crate::ctl::shards::reported;
use crate::ctl::terminal;

pub(super) fn accept(fleet: &mut Fleet, args: &Recover, yes: bool) -> Result<(), Failure> {
    let group = plan(fleet)?;
    println!(
        "The cluster keeps all its data. Clients that know a later history drop their copies of its rooms."
    );
    println!("If the nodes or volumes of that history can return, start them instead.");
    if args.dry_run {
        return Ok(());
    }
    if !yes {
        terminal::confirm("Give up the later history, with its messages, erasures, bans and revocations?")?;
    }

    let order = Order::new(&group.plan, group.nodes.clone(), group.generation);
    fleet.change(&Action::Recover { order, directory: None })?;
    wait(fleet, &group, *args.timeout)?;
    println!("the cluster no longer waits for a later history");
    Ok(())
}

fn plan(fleet: &mut Fleet) -> Result<NewGroup, FleetError> {
    let answers = fleet.survey();
    let survey = survey_of(&answers);
    survey.require_known_keys()?;

    let directory = fleet.directory();
    let observed = reported(directory, &answers);
    let recovery = Recovery::plan_later_generation(directory, &observed, new_id(), unix_seconds())?;

    let nodes = Order::of(&recovery, directory).nodes;
    let down = nodes.iter().filter(|name| !survey.is_up(name)).cloned().collect();
    Ok(NewGroup { plan: recovery.plan, nodes, generation: recovery.generation, source: None, down })
}

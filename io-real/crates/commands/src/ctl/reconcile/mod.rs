//! `tigerctl reconcile`, which `recover`, `region promote` and `region rejoin` also run. It gathers the witnesses of the
//! cluster's forks, and shows and carries out the plan of [`tigerchat_core::fork::reconcile`].

mod saved;
mod steps;
mod witnesses;

use std::io::{IsTerminal as _, stdin};
use std::path::Path;
use std::time::Duration;

use tigerchat_core::chat::lost::LostKind;
use tigerchat_core::directory::Directory;
use tigerchat_core::fork::reconcile::{Conclusion, Evidence, OldFile, Planner, Step, Unreadable, execution};
use tigerchat_core::shard::map::FIRST_SHARD;
use tigerchat_core::types::ShardId;
use tigerchat_node::config::Overrides;
use tigerchat_runtime::clock::system_time;
use tigerchat_runtime::error::{Failure, joined};
use tigerchat_runtime::stdout::printable;

use self::saved::Saved;
pub(crate) use self::steps::result_line;
pub(super) use self::witnesses::require_settled;
use super::fleet::{Fleet, FleetError, Seen, primary};
use super::shards::reported;
use super::terminal;
use crate::admin::repairs::Sessions;
use crate::cli;
use crate::cli::reconcile::{Choices, Reconcile};

/// How long the command waits for the edges' comparison, which continues without it.
const COMPARED_WITHIN: Duration = Duration::from_secs(30);

pub(super) struct Procedure<'a> {
    pub(super) cluster: &'a cli::Shard,
    pub(super) choices: &'a Choices,
    pub(super) out: Option<&'a Path>,
    pub(super) is_confirmed: bool,
    pub(super) is_rejoin: bool,
}

pub(super) fn run(
    fleet: &mut Fleet,
    cluster: &cli::Shard,
    args: &Reconcile,
    is_confirmed: bool,
) -> Result<(), Failure> {
    Procedure { cluster, choices: &args.choices, out: args.out.as_deref(), is_confirmed, is_rejoin: false }
        .run(fleet, Vec::new())?;

    if let Some(standby) = fleet.directory().standby().filter(|it| it.lost.is_some()) {
        let name = printable(&standby.name);
        println!(
            "the files of {name} have not been read: `tigerctl region rejoin {name}` repeats their lost changes"
        );
    }
    Ok(())
}

/// The fork itself has succeeded, so what cannot be done now is a warning. Its witness keeps it due.
pub(super) fn after_fork(fleet: &mut Fleet, cluster: &cli::Shard, is_confirmed: bool) {
    if let Err(error) = run(fleet, cluster, &Reconcile::default(), is_confirmed) {
        eprintln!("warning: run `tigerctl reconcile` to repeat the lost changes: {error}");
    }
}

/// Names the lost changes of the directory that the operator's folder has.
pub(super) fn advise(fleet: &Fleet) {
    if !fleet.config.lost_directories().is_empty() {
        eprintln!(
            "warning: this folder has changes of the directory that a fork has lost: run `tigerctl reconcile`"
        );
    }
}

fn now() -> u64 {
    system_time().as_nanos() as u64
}

impl Procedure<'_> {
    /// `old` are the files of a lost region.
    pub(super) fn run(&self, fleet: &mut Fleet, old: Vec<OldFile>) -> Result<(), Failure> {
        let nodes = fleet.survey();
        let saved = self.out.filter(|_| !self.choices.dry_run).map(Saved::open).transpose()?;
        let evidence = witnesses::gather(fleet, &nodes, old, saved)?;

        let mut sessions = self.sessions(fleet.directory(), &nodes, &evidence)?;
        let mut plan = self.plan(fleet, &evidence, &mut sessions)?;
        steps::show(&plan);
        if self.choices.dry_run {
            await_comparison(fleet, &evidence, &mut sessions, Duration::ZERO);
            println!("nothing was changed");
            return Ok(());
        }

        if plan.iter().any(Step::is_repeat) && !self.is_confirmed && stdin().is_terminal() {
            terminal::confirm("Carry out this plan?")?;

            // Users have continued while the operator read the plan.
            let approved = std::mem::replace(&mut plan, self.plan(fleet, &evidence, &mut sessions)?);
            execution::hold_unapproved(&mut plan, &approved);
            for step in plan.iter().filter(|it| !it.is_repeat() && !approved.contains(it)) {
                println!("{}", result_line(step));
            }
        }

        steps::carry_out(fleet, &mut sessions, &mut plan);
        let mut missed = execution::missed_blocks(&plan, || whole_plan(fleet, &evidence, &mut sessions))?;
        for step in missed.iter().filter(|it| !it.is_repeat()) {
            println!("{}", result_line(step));
        }
        steps::carry_out(fleet, &mut sessions, &mut missed);
        plan.extend(missed.into_iter().filter(|step| !step.is_repeat()));

        await_comparison(fleet, &evidence, &mut sessions, COMPARED_WITHIN);
        match evidence.conclude(&plan, self.is_rejoin, &self.choices.skip).map_err(FleetError::from)? {
            Conclusion::Settle(names) => witnesses::settle(fleet, names)?,
            Conclusion::Postpone(waiting) => println!(
                "warning: {waiting} of the steps are NOT DONE, so the old files are set aside: run `tigerctl reconcile` \
                 after the upgrade"
            ),
        }
        Ok(())
    }

    fn sessions(
        &self,
        directory: &Directory,
        nodes: &[Seen],
        evidence: &Evidence,
    ) -> Result<Sessions, Failure> {
        let observed = reported(directory, nodes);
        let down = directory.data_shards().filter(|it| !observed.has_quorum(it));
        let mut sessions = Sessions::new(self.cluster, &Vec::from_iter(down.map(|it| it.id)))?;

        let mut leaders: Vec<(ShardId, &String)> = Vec::new();
        for shard in directory.data_shards() {
            leaders.extend(observed.leader(shard).map(|(node, _)| (shard.id, &directory.nodes[&node].name)));
        }
        if !directory.exists() {
            leaders.extend(primary(nodes).map(|(node, _)| (FIRST_SHARD, &node.name)));
        }

        for (shard, node) in leaders {
            if evidence.older_nodes.contains(node) {
                sessions.note_older_leader(shard, node);
            }
        }
        Ok(sessions)
    }

    fn plan(
        &self,
        fleet: &Fleet,
        evidence: &Evidence,
        sessions: &mut Sessions,
    ) -> Result<Vec<Step>, Failure> {
        let mut plan = whole_plan(fleet, evidence, sessions)?;
        execution::skip(&mut plan, &self.choices.skip).map_err(FleetError::from)?;
        Ok(plan)
    }
}

/// The plan without regard to `--skip`.
fn whole_plan(fleet: &Fleet, evidence: &Evidence, sessions: &mut Sessions) -> Result<Vec<Step>, Failure> {
    let credentials = fleet.config.credentials(&Overrides::from_process(Vec::new()))?;
    let own_key = credentials.map(|it| it.signer.public().to_bytes());
    Ok(evidence.plan(fleet.log(), sessions, own_key, now()))
}

/// Waits until the edges have compared the shards' blocks, and removed what is left of deleted users.
fn await_comparison(fleet: &mut Fleet, evidence: &Evidence, sessions: &mut Sessions, timeout: Duration) {
    let directory = fleet.directory();
    let base = evidence.first_forks.last().map_or(fleet.config.cluster, |(plan, _)| plan.fork.id);
    let cluster = directory.lineage().cluster(base);
    if cluster == fleet.config.cluster && !directory.has_restored_shards() {
        return;
    }

    let mut tenants = Vec::from_iter(directory.tenants.iter().filter(|it| it.is_ready).map(|it| it.id));
    if !directory.exists() {
        let changes = evidence.witnesses().iter().flat_map(|it| &it.changes);
        tenants.extend(changes.filter(|it| it.kind == LostKind::DeleteUser).map(|it| it.tenant));
        tenants.dedup();
    }

    // The edges cannot finish before the rejoin has started such a shard.
    let is_blocked = directory.data_shards().any(|it| directory.is_left_behind(it.id));
    let timeout = if is_blocked { Duration::ZERO } else { timeout };

    let mut state = None;
    let _ = fleet.poll(timeout, &mut |fleet| {
        match Planner::new(sessions, fleet.directory(), now()).uncompared(&tenants, cluster) {
            Ok(due) => tenants = due,
            Err(Unreadable(cause)) => {
                state =
                    Some(format!("the edges compare blocks and deleted users as soon as they can ({cause})"));
                return Ok(None);
            }
        }
        let ids = joined(&Vec::from_iter(tenants.iter().map(|it| it.0)), ", ");
        state = (!tenants.is_empty())
            .then(|| format!("the edges still compare the blocks and deleted users of tenant {ids}"));
        Ok(state.clone())
    });
    state.inspect(|state| println!("{}", printable(state)));
}

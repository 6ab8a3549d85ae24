//! The `cluster-commands` checker (I108): `tigerctl recover` gives up no more than it must, and what it, `region` and
//! `tenant split` report is true. It also judges the plans that the operator does not confirm, and mistaken commands.

use io_sim::observe::conclusions::{Conclusion, Holder, UsableCopy};
use io_sim::observe::record::Record;
use tigerchat_core::shard::map::DIRECTORY;
use tigerchat_core::shard::splits::Split;
use tigerchat_core::types::{ReplicaId, ShardId, TenantId};

use super::{Checker, Run, require};

#[derive(Debug, Default)]
pub(super) struct Commands {
    /// The voters of each configuration that has served.
    configurations: Vec<(ShardId, Vec<ReplicaId>)>,
}

fn check_source(source: Holder, copies: &[UsableCopy]) -> Result<(), String> {
    let chosen = copies.iter().find(|it| it.holder == source).ok_or("the source is no usable copy")?;
    let has_more =
        |it: &UsableCopy| it.history == chosen.history && it.view >= chosen.view && it.head > chosen.head;
    require(!copies.iter().any(has_more), || "another copy has more than the source".into())
}

fn check_split(run: &Run, tenant: TenantId, after: ShardId, has_moved: bool) -> Result<(), String> {
    let is_own = |split: &Split| split.tenant == tenant && split.to > after;
    if let Some(open) = run.directory.open_split().filter(|it| is_own(&it.split)) {
        return Err(format!("the split is still at the stage {:?}", open.stage));
    }

    let made = run.directory.splits().iter().filter(|it| is_own(it)).count();
    require(made == usize::from(has_moved), || format!("the command has made {made} splits"))
}

impl Commands {
    fn judge(&self, run: &Run, conclusion: &Conclusion) -> Result<(), String> {
        match *conclusion {
            Conclusion::Lost { shard, has_served, is_wanted } => {
                require(!has_served, || "a plan replaces a group that has a quorum".into())?;
                require(is_wanted || shard == DIRECTORY, || "a plan has a shard that was left out".into())
            }
            Conclusion::Continues { source, ref copies, .. } => check_source(source, copies),
            Conclusion::NoCopy { ref copies, .. } => {
                require(copies.is_empty(), || "a usable copy is passed over".into())
            }
            Conclusion::RestartsEmpty { is_ordered, .. } | Conclusion::Reclaims { is_ordered } => {
                require(is_ordered, || "a plan gives up data without the operator's order".into())
            }
            Conclusion::Recovered { shard, first, nodes_up } => {
                let own = self.configurations.iter().filter(|(of, _)| *of == shard);
                let counts = own.map(|(_, voters)| voters.iter().filter(|id| **id >= first).count());
                let most = counts.max().unwrap_or(0);
                require(most >= nodes_up, || format!("the new group has had only {most} voters"))
            }
            Conclusion::RegionReady { members, arrived, seeded, .. } => {
                require(arrived == members, || "a member does not vote in the active region".into())?;
                require(seeded.is_none_or(|it| 2 * it > members), || "too few mirrors are seeded".into())
            }
            Conclusion::Mistaken { ref refusal, .. } => {
                require(refusal.is_some(), || "a command that would do harm is accepted".into())
            }
            Conclusion::SplitEnded { tenant, after, has_moved } => check_split(run, tenant, after, has_moved),
        }
    }
}

impl Checker for Commands {
    fn name(&self) -> &'static str {
        "cluster-commands"
    }

    fn on_restore(&mut self) {
        self.configurations.clear();
    }

    fn check(&mut self, run: &Run, record: &Record) -> Result<(), String> {
        match record {
            Record::Members { shard, voters, .. } => self.configurations.push((*shard, voters.clone())),
            Record::Concluded(conclusion) => {
                self.judge(run, conclusion).map_err(|what| format!("{what}: {conclusion:?}"))?;
            }
            _ => {}
        }
        Ok(())
    }
}

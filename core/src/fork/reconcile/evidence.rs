//! The witnesses that a command has found: which of them it reads, and when it settles them.
//!
//! Invariant: witnesses are settled only when every step is done, left out for a reason, or skipped by the operator.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::cmp::Reverse;

use super::directory::is_other_tenant;
use super::{Planner, Shards, Step, Unreadable, Verdict, Witness, describe, is_covered, plan_directory};
use crate::chat::lost::LostChange;
use crate::directory::{Directory, DirectoryLog, Refusal, TenantEntry};
use crate::errors::ErrorCode;
use crate::order;
use crate::shard::lineage::{ForkPlan, ForkPoint, Survivor};
use crate::shard::map::FIRST_SHARD;
use crate::types::{ShardId, TenantId};

/// A data file from before a fork.
#[derive(Clone, Debug)]
pub struct OldFile {
    pub node: String,
    pub name: String,
    pub shard: ShardId,
    pub survivor: Survivor,
    /// If not, it is the file of a lost region's replica.
    pub is_set_aside: bool,
}

/// What a node has found in a file beyond a fork.
pub type Findings = Result<Vec<LostChange>, Unreadable>;

/// A data file or a lost copy of the directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WitnessName {
    /// `None` for the operator's folder.
    pub node: Option<String>,
    pub name: String,
}

/// How a command that succeeds leaves its witnesses.
#[derive(Debug, PartialEq, Eq)]
pub enum Conclusion<'a> {
    /// These must not be used again, because users may take back what was repeated.
    Settle(&'a [WitnessName]),
    /// This many steps wait for the upgrade, and all witnesses stay due.
    Postpone(usize),
}

/// What the files have in common of which only the best is read.
#[derive(Clone, Copy, PartialEq)]
struct FileHistory {
    shard: ShardId,
    forks: usize,
    is_set_aside: bool,
}

#[derive(Debug, Default)]
pub struct Evidence {
    /// The forks from before the cluster had a directory.
    pub first_forks: Vec<(ForkPlan, ForkPoint)>,
    /// The nodes of version 0.1.2 or earlier, which can neither search their files nor answer the planner.
    pub older_nodes: Vec<String>,
    /// The files that have yet to be read.
    files: Vec<OldFile>,
    witnesses: Vec<Witness>,
    /// The newest first.
    directories: Vec<DirectoryLog>,
    /// A step that waits, for each witness that cannot be read.
    unread: Vec<Step>,
    to_settle: Vec<WitnessName>,
}

impl Evidence {
    /// `files` are those of a region that is about to rejoin.
    #[must_use]
    pub fn new(files: Vec<OldFile>) -> Self {
        Self { files, ..Self::default() }
    }

    #[must_use]
    pub fn witnesses(&self) -> &[Witness] {
        &self.witnesses
    }

    /// Adds a lost copy of the directory, which is empty if it is damaged. Without a node, it is in the operator's folder.
    pub fn add_directory(&mut self, node: Option<&str>, name: String, log: DirectoryLog) {
        if !log.directory().exists() {
            self.note_unread(node.unwrap_or("this machine"), &name, "it is damaged".into());
        }

        let position = log.directory().position();
        let at = self.directories.partition_point(|it| it.directory().position() >= position);
        self.directories.insert(at, log);
        self.to_settle.push(WitnessName { node: node.map(Into::into), name });
    }

    /// Adds a file that a node has set aside.
    pub fn add_abandoned(
        &mut self,
        node: &str,
        name: String,
        shard: ShardId,
        assessed: Result<Survivor, String>,
    ) {
        self.to_settle.push(WitnessName { node: Some(node.into()), name: name.clone() });
        match assessed {
            Ok(survivor) => {
                self.files.push(OldFile { node: node.into(), name, shard, survivor, is_set_aside: true });
            }
            Err(cause) => self.note_unread(node, &name, cause),
        }
    }

    fn note_unread(&mut self, node: &str, name: &str, cause: String) {
        self.unread.push(Step { what: format!("read {name} on {node}"), verdict: Verdict::Waits(cause) });
    }

    /// An older node cuts its file back at a rejoin, so other files must have all that the fork has lost of it.
    pub fn leave_out_older_nodes(&mut self, directory: &Directory) -> Result<(), Refusal> {
        let unreadable = Vec::from_iter(self.files.extract_if(.., |it| self.older_nodes.contains(&it.node)));
        for file in unreadable {
            let others = self.files.iter().filter(|it| it.shard == file.shard && !it.is_set_aside);
            let others = Vec::from_iter(others.map(|it| it.survivor));
            let fork_op = directory.promoted_at(file.shard).map_or(0, |(op, _)| op);

            if !is_covered(&file.survivor, fork_op, &others) {
                let cause = format!(
                    "node {0} runs an older version, and has lost ops of shard {1} that no upgraded node has. A rejoin \
                     would remove them unread: start {0} with this version, and repeat the command",
                    file.node, file.shard.0
                );
                return Err(Refusal { code: ErrorCode::UpgradePending, cause });
            }
        }
        Ok(())
    }

    /// Reads one of the files that have missed the same fork: the best has all that the others have. An error of `read`
    /// ends the command.
    pub fn read_files<E>(
        &mut self,
        directory: &Directory,
        mut read: impl FnMut(&OldFile, ForkPoint) -> Result<Findings, E>,
    ) -> Result<(), E> {
        let mut files = core::mem::take(&mut self.files);
        order::sort_by_key(&mut files, |it| (it.shard, Reverse(it.survivor.rank(&[]))));

        let mut known = Vec::new();
        for file in files {
            let shard = file.shard;
            let mut forks = if shard == FIRST_SHARD { self.first_forks.clone() } else { Vec::new() };
            forks.extend(directory.fork_points(shard));
            let passed = forks.iter().filter(|(plan, _)| plan.first <= file.survivor.highest).count();
            let history = FileHistory { shard, forks: passed, is_set_aside: file.is_set_aside };

            // Without a fork, the file is of a shard that the directory has lost, so only its entries count.
            let fork = ForkPoint::missed_by(&file.survivor, &forks);
            if !known.contains(&history) {
                match read(&file, fork.unwrap_or_default())? {
                    Ok(changes) => self.witnesses.extend(fork.map(|fork| Witness { shard, fork, changes })),
                    Err(Unreadable(cause)) => {
                        self.note_unread(&file.node, &file.name, cause);
                        continue;
                    }
                }
                known.push(history);
            }

            if !file.is_set_aside && fork.is_some() {
                self.to_settle.push(WitnessName { node: Some(file.node), name: file.name });
            }
        }
        Ok(())
    }

    /// All steps, in their order. The caller signs with `own_key`, and `now` is in Unix nanoseconds.
    pub fn plan(
        &self,
        current: &DirectoryLog,
        shards: &mut dyn Shards,
        own_key: Option<[u8; 32]>,
        now: u64,
    ) -> Vec<Step> {
        assert!(self.files.is_empty(), "the files are read before the plan");
        let mut plan = self.unread.clone();

        // The newest copy comes first, and decides.
        for step in self.directories.iter().flat_map(|lost| plan_directory(lost, current, own_key)) {
            if plan.iter().all(|it| it.what != step.what) {
                plan.push(step);
            }
        }

        let reused = self.tenants_with_reused_ids(current.directory());
        let mut witnesses = self.witnesses.clone();
        for witness in &mut witnesses {
            // A fork after the new tenant's creation has lost changes of the new tenant.
            let forked_at = current.directory().version_of_fork(witness.shard, witness.fork);
            let is_foreign =
                |id: TenantId| reused.iter().any(|new| new.id == id && Some(new.since) > forked_at);
            let foreign =
                witness.changes.extract_if(.., |it| is_foreign(it.tenant)).filter(|it| !it.kind.is_context());
            plan.extend(foreign.map(|it| Step { what: describe(&it), verdict: Verdict::OTHER_TENANT }));
        }

        plan.extend(Planner::new(shards, current.directory(), now).plan(&witnesses));
        plan
    }

    /// The current tenants whose ids a lost history has given to other tenants.
    fn tenants_with_reused_ids<'a>(&self, current: &'a Directory) -> Vec<&'a TenantEntry> {
        let mut reused = Vec::new();
        for lost in self.directories.iter().map(DirectoryLog::directory) {
            let Some(shared) = current.last_shared_with(lost) else { continue };
            reused.extend(current.tenants.iter().filter(|it| is_other_tenant(lost, current, shared, it.id)));
        }
        reused
    }

    /// Judges a plan that has been carried out. `skipped` are the values of `--skip`.
    pub fn conclude(
        &self,
        plan: &[Step],
        is_rejoin: bool,
        skipped: &[String],
    ) -> Result<Conclusion<'_>, Refusal> {
        let waiting = plan.iter().filter(|it| matches!(it.verdict, Verdict::Waits(_))).count();
        if waiting == 0 {
            return Ok(Conclusion::Settle(&self.to_settle));
        }

        // Nodes set unsettled files aside. Those would bring a skipped step back, so --skip must cover all that waits.
        let postponed = plan.iter().filter(|it| it.verdict.may_follow_rejoin()).count();
        if is_rejoin && postponed == waiting && skipped.is_empty() {
            return Ok(Conclusion::Postpone(waiting));
        }

        let cause = format!(
            "{waiting} of the steps are NOT DONE, so the old files stay as they are: correct the causes and repeat the \
             command, or give up those steps with --skip"
        );
        Err(Refusal { code: ErrorCode::LossUnsettled, cause })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chat::lost::LostKind;
    use crate::directory::testing::{directory_recovery, log_with};
    use crate::directory::{Change, TenantKeys};
    use crate::fork::reconcile::AWAITS_RELEASE;

    struct Unreachable;

    impl Shards for Unreachable {
        fn query(&mut self, _: ShardId, _: &[u8]) -> Result<Vec<u8>, Unreadable> {
            Err(Unreadable("no leader".into()))
        }

        fn random(&mut self) -> [u8; 16] {
            [0; 16]
        }
    }

    fn old_file(node: &str, head: u64) -> OldFile {
        let survivor = Survivor { head, ..Survivor::default() };
        OldFile { node: node.into(), name: "data".into(), shard: FIRST_SHARD, survivor, is_set_aside: false }
    }

    #[test]
    fn an_older_node_stops_a_rejoin_only_if_no_other_file_reaches_as_far() {
        for (head, is_allowed) in [(5, true), (6, false)] {
            let mut evidence = Evidence::new([old_file("new", 5), old_file("old", head)].into());
            evidence.older_nodes.push("old".into());
            assert_eq!(evidence.leave_out_older_nodes(&Directory::default()).is_ok(), is_allowed);
        }
    }

    #[test]
    fn only_a_rejoin_without_skips_postpones_a_step_that_waits_for_the_upgrade() {
        let evidence = Evidence::default();
        let plan = [Step { what: "a block".into(), verdict: Verdict::Waits(AWAITS_RELEASE.into()) }];

        assert_eq!(evidence.conclude(&plan, true, &[]), Ok(Conclusion::Postpone(1)));
        assert!(evidence.conclude(&plan, true, &["waiting".into()]).is_err());
        assert!(evidence.conclude(&plan, false, &[]).is_err());
    }

    #[test]
    fn a_lost_tenants_keys_and_revocations_do_not_reach_another_tenant_with_its_id() {
        let id = TenantId(7);
        let add = |name: &str| Change::AddTenant {
            id,
            name: name.into(),
            shards: [FIRST_SHARD].into(),
            is_dedicated: false,
        };
        let keys = TenantKeys { digests: [[1; 32]].into(), ..TenantKeys::default() };
        let revocation = LostChange {
            kind: LostKind::Revoke,
            tenant: id,
            room: String::new(),
            user: "ada".into(),
            epoch: 0,
            number: 0,
            time: 1,
            id: None,
            key: None,
        };

        let mut evidence = Evidence::default();
        let lost = log_with(&[add("old"), Change::SetTenant { id, name: "old".into(), keys }]);
        evidence.add_directory(None, "lost".into(), lost);
        evidence.witnesses.push(Witness {
            shard: FIRST_SHARD,
            fork: ForkPoint::default(),
            changes: [revocation].into(),
        });

        let plan_with = |name: &str| {
            let current = log_with(&[directory_recovery(1), add(name), Change::TenantReady { id }]);
            evidence.plan(&current, &mut Unreachable, None, 0)
        };
        let other = plan_with("new");
        assert_eq!(other.iter().filter(|it| it.verdict == Verdict::OTHER_TENANT).count(), 2);
        assert!(!other.iter().any(Step::is_repeat));

        let same = plan_with("old");
        assert!(same.iter().any(|it| it.what == "keys of tenant old" && it.is_repeat()));
        assert!(same.iter().all(|it| it.verdict != Verdict::OTHER_TENANT));
    }
}

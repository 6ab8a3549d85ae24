//! The witnesses that the nodes and the operator's folder have of the cluster's forks.

use std::cmp::Reverse;

use serde_json::Value;
use tigerchat_core::chat::lost::LostKind;
use tigerchat_core::directory::{Directory, DirectoryLog};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::fork::reconcile::{Step, Verdict, Witness, is_covered};
use tigerchat_core::order;
use tigerchat_core::shard::lineage::{ForkPlan, ForkPoint, Survivor};
use tigerchat_core::shard::map::FIRST_SHARD;
use tigerchat_core::types::ShardId;
use tigerchat_node::audit::statement::Action;
use tigerchat_node::control::client::Remote;
use tigerchat_node::control::protocol::Request;
use tigerchat_node::recovery::lost::{self, Witnesses};
use tigerchat_node::recovery::order::Order;
use tigerchat_runtime::error::{Failure, joined};
use tigerchat_runtime::net::error::LinkError;
use tigerchat_runtime::stdout::printable;

use super::saved::Saved;
use crate::ctl::fleet::{Fleet, FleetError, Seen};
use crate::ctl::health::all_silent;

/// A data file from before a fork.
pub(in crate::ctl) struct OldFile {
    pub(in crate::ctl) node: String,
    pub(in crate::ctl) file: String,
    pub(in crate::ctl) shard: ShardId,
    pub(in crate::ctl) survivor: Survivor,
}

impl OldFile {
    fn is_set_aside(&self) -> bool {
        self.file.ends_with("abandoned")
    }
}

/// What the files have in common of which only the best is read.
#[derive(Clone, Copy, PartialEq)]
struct History {
    shard: ShardId,
    forks: usize,
    is_set_aside: bool,
}

#[derive(Default)]
pub(super) struct Evidence {
    pub(super) witnesses: Vec<Witness>,
    /// The newest first.
    pub(super) directories: Vec<DirectoryLog>,
    /// A step that waits, for each witness that cannot be read.
    pub(super) unread: Vec<Step>,
    /// The forks from before the cluster had a directory.
    pub(super) first_forks: Vec<(ForkPlan, ForkPoint)>,
    /// The names of the witnesses to settle, each after its node. That is `None` for the operator's folder.
    names: Vec<(Option<String>, String)>,
    /// The files that an earlier command has settled.
    settled: Vec<String>,
    /// The nodes of version 0.1.2 or earlier, which can neither search their files nor answer the planner.
    pub(super) older_nodes: Vec<String>,
}

fn is_unknown_request(error: &LinkError) -> bool {
    matches!(error, LinkError::Refused(message) if message.starts_with(&ErrorCode::Unsupported.code().to_string()))
}

impl Evidence {
    pub(super) fn gather(
        fleet: &mut Fleet,
        nodes: &[Seen],
        mut files: Vec<OldFile>,
        mut saved: Option<Saved>,
    ) -> Result<Self, Failure> {
        if let Some(cause) = all_silent(nodes) {
            return Err(FleetError::Refused(ErrorCode::PeerUnreachable, cause).into());
        }

        let mut evidence = Self::default();
        for name in fleet.config.lost_directories() {
            evidence.add_directory(fleet.config.read_lost_directory(&name), None, name);
        }

        let mut silent = Vec::new();
        for node in nodes.iter().filter(|node| node.replica_id.is_some()) {
            match fleet.remotes.iter_mut().find(|it| it.name == node.name && node.status.is_some()) {
                Some(remote) => match evidence.ask(remote, &mut files) {
                    Ok(()) => {}
                    Err(error) if is_unknown_request(&error) => evidence.older_nodes.push(node.name.clone()),
                    Err(error) => return Err(FleetError::call(remote, error).into()),
                },
                None => silent.push(&node.name),
            }
        }
        if !silent.is_empty() {
            println!(
                "run `tigerctl reconcile` if {} return with their data, which may show lost changes",
                joined(&silent, ", ")
            );
        }
        evidence.leave_out_older_nodes(fleet.directory(), &mut files)?;
        order::sort_by_key(&mut evidence.directories, |log| Reverse(log.directory().position()));

        // Of the files that have missed the same fork, the best has all that the others have.
        order::sort_by_key(&mut files, |it| (it.shard, Reverse(it.survivor.rank(&[]))));
        let mut read = Vec::new();
        for file in &files {
            let mut forks = if file.shard == FIRST_SHARD { evidence.first_forks.clone() } else { Vec::new() };
            forks.extend(fleet.directory().fork_points(file.shard));
            let history = History {
                shard: file.shard,
                forks: forks.iter().filter(|(plan, _)| plan.first <= file.survivor.highest).count(),
                is_set_aside: file.is_set_aside(),
            };
            let fork = ForkPoint::missed_by(&file.survivor, &forks);
            if !read.contains(&history) && evidence.read(fleet, file, fork, &mut saved)? {
                read.push(history);
            }
            if read.contains(&history) && !history.is_set_aside && fork.is_some() {
                evidence.names.push((Some(file.node.clone()), file.file.clone()));
            }
        }

        for file in evidence.settled.iter().filter(|_| saved.is_some()) {
            println!(
                "NOT SAVED: {} was reconciled before. Use `tigerchat export --file` before you delete it",
                printable(file)
            );
        }
        saved.map(Saved::finish).transpose()?;
        Ok(evidence)
    }

    /// An older node cuts its file back at a rejoin, so other files must have all that the fork has lost of it.
    fn leave_out_older_nodes(
        &self,
        directory: &Directory,
        files: &mut Vec<OldFile>,
    ) -> Result<(), FleetError> {
        let unreadable = Vec::from_iter(files.extract_if(.., |it| self.older_nodes.contains(&it.node)));
        for file in unreadable {
            let others = files.iter().filter(|it| it.shard == file.shard && !it.is_set_aside());
            let others = Vec::from_iter(others.map(|it| it.survivor));
            let fork_op = directory.promoted_at(file.shard).map_or(0, |(op, _)| op);

            if !is_covered(&file.survivor, fork_op, &others) {
                let cause = format!(
                    "node {0} runs an older version, and has lost ops of shard {1} that no upgraded node has. A rejoin \
                     would remove them unread: start {0} with this version, and repeat the command",
                    file.node, file.shard.0
                );
                return Err(FleetError::Refused(ErrorCode::UpgradePending, cause));
            }
        }

        if !self.older_nodes.is_empty() {
            println!(
                "run `tigerctl reconcile` after the upgrade of {}, for the files that they may have set aside",
                joined(&self.older_nodes, ", ")
            );
        }
        Ok(())
    }

    fn cannot_read(&mut self, node: &str, name: &str, cause: String) {
        self.unread.push(Step { what: format!("read {name} on {node}"), verdict: Verdict::Waits(cause) });
    }

    fn add_directory(&mut self, log: DirectoryLog, node: Option<&str>, name: String) {
        if !log.directory().exists() {
            self.cannot_read(node.unwrap_or("this machine"), &name, "it is damaged".into());
        }
        self.directories.push(log);
        self.names.push((node.map(Into::into), name));
    }

    fn ask(&mut self, remote: &mut Remote, files: &mut Vec<OldFile>) -> Result<(), LinkError> {
        let orders: Vec<Order> = remote.ask(&Request::Recoveries)?;
        if orders.len() > self.first_forks.len() {
            let fork = |it: &Order| Some((it.plan().ok()?, ForkPoint::recovered(it.op, it.generation)));
            self.first_forks = orders.iter().filter_map(fork).collect();
        }

        let found: Witnesses = remote.ask(&Request::Witnesses)?;
        self.settled.extend(found.settled.iter().map(|file| format!("{file} on node {}", remote.name)));
        for name in found.directories {
            let bytes = remote.fetch(&Request::LostDirectory { name: name.clone() })?;
            self.add_directory(DirectoryLog::decode(&bytes).unwrap_or_default(), Some(&remote.name), name);
        }
        for (shard, assessed) in found.files {
            let node = remote.name.clone();
            self.names.push((Some(node.clone()), assessed.file.clone()));
            match assessed.survivor() {
                Ok(survivor) => {
                    files.push(OldFile { node, file: assessed.file, shard: ShardId(shard), survivor });
                }
                Err(cause) => self.cannot_read(&node, &assessed.file, cause),
            }
        }
        Ok(())
    }

    /// Without a fork, the file is of a shard that the directory has lost, so only its entries count. Returns whether
    /// the file could be read.
    fn read(
        &mut self,
        fleet: &mut Fleet,
        old: &OldFile,
        fork: Option<ForkPoint>,
        saved: &mut Option<Saved>,
    ) -> Result<bool, Failure> {
        let OldFile { shard, node, file, .. } = old;
        let ForkPoint { op, last_kept, time } = fork.unwrap_or_default();
        let action =
            Action::LostExport { file: file.clone(), fork: [op, last_kept, time], entries: saved.is_some() };
        let mut changes = Vec::new();
        let mut entries = 0_u64;

        let mut take = |mut line: Value| -> Result<(), Failure> {
            if line.get("reapply").is_some() {
                let cause = || {
                    FleetError::Refused(ErrorCode::Unsupported, format!("node {node} needs a newer tigerctl"))
                };
                let change = lost::parse_change(&line).ok_or_else(cause)?;
                let is_change = !matches!(
                    change.kind,
                    LostKind::Device | LostKind::Devices | LostKind::Other | LostKind::UndatedProfiles
                );
                changes.push(change);
                if !is_change {
                    return Ok(());
                }
            } else {
                entries += 1;
            }
            line["shard"] = shard.0.into();
            saved.as_mut().map_or(Ok(()), |saved| saved.add(&line))
        };

        let mut taken = Ok(());
        let last = fleet.act::<u64>(node, action, |line| {
            if line.is_object() && taken.is_ok() {
                taken = take(line);
            }
        });
        taken?;
        let Ok(last) = last.inspect_err(|error| self.cannot_read(node, file, error.to_string())) else {
            return Ok(false);
        };

        let ops = last.saturating_sub(op);
        if saved.is_some() {
            let noun = if entries == 1 { "entry" } else { "entries" };
            println!("shard {} lost {entries} {noun} in {ops} ops after op {op}", shard.0);
        } else if ops > 0 {
            println!("shard {}: {} on node {node} has {ops} ops after op {op}", shard.0, printable(file));
        }
        self.witnesses.extend(fork.map(|fork| Witness { shard: *shard, fork, changes }));
        Ok(true)
    }

    /// Keeps the witnesses from being used again, when users may have taken back what was repeated.
    pub(super) fn settle(self, fleet: &mut Fleet) -> Result<(), Failure> {
        for (node, file) in self.names {
            match node {
                Some(node) => drop(fleet.act::<Value>(&node, Action::LostSettle { file }, drop)?),
                None => lost::settle(&fleet.config, &file)?,
            }
        }
        Ok(())
    }
}

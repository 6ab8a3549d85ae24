//! `audit verify`: gathers the logs, the copied actions and the keys, and records a loss that the operator accepts.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use tigerchat_core::errors::ErrorCode;
use tigerchat_core::order::{self, Collect as _};
use tigerchat_node::audit::actions::ACTIONS_FILE;
use tigerchat_node::audit::files::{self, each_line};
use tigerchat_node::audit::statement::Action;
use tigerchat_node::audit::verify::{self, Copied, Log, Trust};
use tigerchat_node::config::{Config, Overrides};
use tigerchat_runtime::disk;
use tigerchat_runtime::error::{Failure, FileError, cannot};

use super::fetch::{fetch, saved_logs};
use super::report::{Files, Report};
use crate::cli::audit::AuditVerify;
use crate::ctl::fleet::{Fleet, FleetError};
use crate::ctl::trust::remembered_keys;
use crate::scratch::temporary_folder;

/// A running node's folder and the copies are read at different times, so a cut tail has to be seen this often.
const ATTEMPTS: usize = 3;
/// The log ids that fit in one statement.
const ACKNOWLEDGED_MAX: usize = 128;

#[derive(Debug, thiserror::Error)]
#[error("found no audit files in {0}")]
struct NoFiles(PathBuf);

pub(super) fn check(path: &Path, args: &AuditVerify) -> Result<ExitCode, Failure> {
    let mut fleet = (!args.offline).then(|| Fleet::load(path)).transpose()?;
    let mut trust = trust(path, fleet.as_mut(), args)?;
    let copies = temporary_folder(disk::folder_of(path))?;
    let mut attempts = if args.offline { 1 } else { ATTEMPTS };
    loop {
        let (mut found, mut report) = (Vec::new(), Report::new(copies.path()));
        for dir in &args.dirs {
            let logs =
                Some(read(dir, &trust)?).filter(|logs| !logs.is_empty() || dir.join(ACTIONS_FILE).exists());
            found.extend(logs.ok_or(NoFiles(dir.clone()))?);
        }
        if let Some(fleet) = &mut fleet {
            let errors = add_other_logs(fleet, copies.path(), &mut found, &mut trust)?;
            report.unchecked = errors.iter().map(ToString::to_string).collect();
        }
        let ((mut logs, files), mut copied): ((Vec<Log>, Vec<Files>), _) =
            (found.into_iter().unzip(), Copied::default());
        let dirs = args.dirs.iter().map(PathBuf::as_path).chain([copies.path()]);
        for file in dirs.map(|dir| dir.join(ACTIONS_FILE)).filter(|file| file.exists()) {
            let (mut number, mut first_bad) = (0, None);
            let read = each_line(&file, &mut |line| {
                number += 1;
                if let Err(fault) = copied.push(line, &logs, &trust) {
                    first_bad.get_or_insert((number, fault));
                }
            });
            read.map_err(cannot("read it", &file))?;
            if let Some((line, fault)) = first_bad {
                report.add_fault(&Log::default(), &file, line, &fault);
            }
        }
        let comparison = verify::compare(&mut logs, &copied, &trust);
        report.add_logs(&logs, &files, &comparison, &trust);
        report.add_copied(&copied);
        attempts -= 1;
        if attempts > 0 && report.has_cut_tail() {
            continue;
        }
        if let Some(fleet) = &mut fleet {
            report.notes.extend(acknowledge(fleet, &comparison.unacknowledged));
        }
        return Ok(report.print(args.json));
    }
}

fn trust(path: &Path, fleet: Option<&mut Fleet>, args: &AuditVerify) -> Result<Trust, Failure> {
    let (known, config) = if let Some(fleet) = fleet {
        fleet.learn_keys();
        (fleet.keys.clone(), fleet.config.clone())
    } else {
        let mut config = Config::load(path, &Overrides::from_process(Vec::new()))?;
        let known = remembered_keys(&config);
        config.adopt(config.last_directory().directory());
        (known, config)
    };
    let listed = config.nodes.iter().flat_map(|node| node.keys.iter().map(|key| (node.name.clone(), *key)));
    let listed =
        listed.filter(|(name, key)| known.0.get(&key.to_string()).is_some_and(|it| it.name == *name));
    Ok(Trust {
        cluster: config.cluster.to_string(),
        keys: listed.chain(args.key.clone()).map(|(name, key)| (name, key.to_string())).collect_set(),
        former: known.0.into_iter().map(|(key, owner)| (owner.name, key)).collect_set(),
        current: config.nodes.iter().map(|node| node.name.clone()).collect_set(),
        allows_missing_start: args.allow_missing_start,
        lost: args.lost.iter().cloned().collect_set(),
        fetched: BTreeSet::new(),
    })
}

/// Adds the logs of the nodes that `found` lacks: fetched from running ones, and saved from removed ones.
fn add_other_logs(
    fleet: &mut Fleet,
    copies: &Path,
    found: &mut Vec<(Log, Files)>,
    trust: &mut Trust,
) -> Result<Vec<FleetError>, FileError> {
    let given = found.iter().map(|(log, _)| log.node.clone()).collect_set();
    let is_wanted = |node: &str| !given.contains(node) && trust.keys.iter().any(|(name, _)| name == node);
    let mut errors = fetch(fleet, copies, &is_wanted);
    for name in
        fleet.remotes.iter().map(|it| &it.name).filter(|name| !given.contains(*name) && !is_wanted(name))
    {
        let cause = format!(
            "too few known nodes confirm the key of node {name}: list it under [nodes], or give --key"
        );
        errors.push(FleetError::Refused(ErrorCode::ConfigConflict, cause));
    }
    let has_failed =
        |name: &str| errors.iter().any(|it| matches!(it, FleetError::Call { node, .. } if node == name));
    let names = fleet.remotes.iter().map(|remote| remote.name.clone());
    trust.fetched = names.filter(|name| is_wanted(name) && !has_failed(name)).collect_set();
    found.extend(read(copies, trust)?);
    let saved = saved_logs(&fleet.config);
    if saved.is_dir() {
        let is_removed = |log: &Log| !given.contains(&log.node) && !trust.current.contains(&log.node);
        found.extend(read(&saved, trust)?.into_iter().filter(|(log, _)| is_removed(log)));
    }
    Ok(errors)
}

/// Records the losses with the first node that takes them. Returns notes on the outcome.
fn acknowledge(fleet: &mut Fleet, lost: &BTreeSet<(String, String)>) -> Vec<String> {
    let (lost, mut notes) = (Vec::from_iter(lost), Vec::new());
    for logs in lost.chunk_by(|a, b| a.0 == b.0).flat_map(|logs| logs.chunks(ACKNOWLEDGED_MAX)) {
        let (node, logs) = (&logs[0].0, logs.iter().map(|(_, log)| log.clone()).collect());
        let (action, mut note) = (Action::AcknowledgeLoss { node: node.clone(), logs }, String::new());
        for remote in &mut fleet.remotes {
            let Err(error) = remote.act::<()>(action.clone(), drop) else {
                note = format!("the loss is recorded, so later checks need no --lost {node}");
                break;
            };
            note = format!("later checks need --lost {node} again: {}", FleetError::call(remote, error));
        }
        notes.push(note);
    }
    notes
}

/// Reads the logs in a folder and in its subfolders.
fn read(dir: &Path, trust: &Trust) -> Result<Vec<(Log, Files)>, FileError> {
    let entries = fs::read_dir(dir).map_err(cannot("list audit files", dir))?;
    let mut folders: Vec<PathBuf> =
        entries.flatten().map(|entry| entry.path()).filter(|path| path.is_dir()).collect();
    folders.push(dir.into());
    order::sort(&mut folders);
    let mut logs = Vec::new();
    for folder in &folders {
        let names = files::list(folder).map_err(cannot("list audit files", folder))?;
        for names in names.chunk_by(|a, b| a.log == b.log) {
            let (mut log, mut files) = (Log::new(names[0].log_id()), Files::new());
            for path in names.iter().map(|name| name.path(folder)) {
                if log.fault.is_none() {
                    files.push((path.clone(), log.lines()));
                    each_line(&path, &mut |line| log.push(line, trust)).map_err(cannot("read it", &path))?;
                }
            }
            log.finish(trust);
            logs.push((log, files));
        }
    }
    Ok(logs)
}

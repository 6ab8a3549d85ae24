//! What `audit verify` prints.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use serde_json::Value;
use tigerchat_core::errors::ErrorCode;
use tigerchat_node::audit::verify::{Comparison, Copied, Fault, Log, Statements, Trust};
use tigerchat_runtime::error::numbered;
use tigerchat_runtime::object;
use tigerchat_runtime::stdout::printable;

/// The files of a log, each with the number of lines before it.
pub(super) type Files = Vec<(PathBuf, usize)>;

#[derive(Debug, Default)]
pub(super) struct Report {
    pub(super) unchecked: Vec<String>,
    pub(super) notes: BTreeSet<String>,
    /// Each as text and as JSON.
    faults: Vec<(String, Value)>,
    intact: Vec<(String, Value)>,
    copies: Vec<(String, Value)>,
    actions: u64,
    /// A file in this temporary folder is named by its node.
    fetched_to: PathBuf,
}

impl Report {
    pub(super) fn new(fetched_to: &Path) -> Self {
        Self { fetched_to: fetched_to.into(), ..Self::default() }
    }

    pub(super) fn has_cut_tail(&self) -> bool {
        self.faults.iter().any(|(_, fault)| fault["code"] == ErrorCode::AuditTruncated.code())
    }

    pub(super) fn add_logs(&mut self, logs: &[Log], files: &[Files], comparison: &Comparison, trust: &Trust) {
        for (log, files) in logs.iter().zip(files) {
            self.add(log, files, comparison);
            let is_former = |key: &&String| !trust.keys.contains(&(log.node.clone(), (*key).clone()));
            if let (None, Some(key)) = (&log.fault, log.last_key().filter(is_former)) {
                self.notes
                    .insert(format!("log {} of node {} ends with its former key {key}", log.id, log.node));
            }
        }
        for ((node, log), fault) in &comparison.missing {
            let text = format!("log {log} of node {node}: {}", numbered(fault.code(), fault));
            let value = object!({"node": node, "log": log, "code": fault.code().code(), "message": fault.to_string()});
            self.faults.push((text, value));
            self.notes.insert(format!(
                "if node {node} has lost its disk, acknowledge that once with --lost {node}"
            ));
        }
        for (node, id) in &comparison.lost {
            let part = if logs.iter().any(|log| log.id == *id) { "the end of " } else { "" };
            self.notes.insert(format!("{part}log {id} was lost with the disk of node {node}"));
        }
        let is_unchecked = |id: &&(String, String)| {
            logs.iter().all(|log| log.node != id.0)
                && (trust.current.contains(&id.0) || !comparison.lost.contains(id))
        };
        let absent = comparison.witnessed.keys().filter(is_unchecked);
        self.notes.extend(absent.map(|(node, _)| format!("no log of node {node} was checked")));
    }

    pub(super) fn add_copied(&mut self, copied: &Copied) {
        for ((node, log), actions) in &copied.logs {
            let text = format!("node {node}, log {log}: {} operator actions from copies", actions.count);
            self.copies.push((text, object!({"node": node, "log": log, "actions": actions.count})));
            self.add_actions(actions);
        }
        for (node, key) in &copied.unknown_nodes {
            self.notes
                .insert(format!("a copied line of node {node} is signed with {key}, which is not known"));
        }
    }

    pub(super) fn add_fault(&mut self, log: &Log, path: &Path, line: usize, fault: &Fault) {
        let (file, code, message) = (self.name(path), fault.code().code(), fault.to_string());
        let value = object!({"node": log.node, "log": log.id, "file": file, "line": line, "code": code, "message": message});
        self.faults.push((format!("{file}:{line}: {}", numbered(fault.code(), fault)), value));
    }

    fn name(&self, path: &Path) -> String {
        path.strip_prefix(&self.fetched_to).unwrap_or(path).display().to_string()
    }

    fn add_actions(&mut self, actions: &Statements) {
        self.actions += actions.count;
        for (name, key) in &actions.unlisted_operators {
            self.notes.insert(format!("operator {name} signed with {key}, which is not listed today"));
        }
    }

    fn add(&mut self, log: &Log, files: &Files, comparison: &Comparison) {
        let Log { node, id, first, actions: Statements { count: actions, .. }, .. } = log;
        if let Some((at, fault)) = &log.fault {
            let (path, before) =
                files.iter().rfind(|(_, before)| before <= at).expect("the first file has none before");
            return self.add_fault(log, path, at - before + 1, fault);
        }
        if log.lines() == 0 {
            self.notes.insert(format!("{} is empty", self.name(&files[0].0)));
            return;
        }
        let (last, witnessed) =
            (first + (log.lines() as u64 - 1), comparison.witnessed.get(&(node.clone(), id.clone())));
        let tail = witnessed.map_or("no witness, so a cut tail would not show".into(), |seq| {
            format!("witnessed up to {seq}")
        });
        let text =
            format!("node {node}, log {id}: lines {first} to {last}, {actions} operator actions, {tail}");
        let value = object!({"node": node, "log": id, "first": first, "last": last, "actions": actions, "witnessed": witnessed});
        self.intact.push((text, value));
        self.add_actions(&log.actions);
    }

    pub(super) fn print(&self, as_json: bool) -> ExitCode {
        let Self { faults, intact, copies, actions, unchecked, notes, .. } = self;
        let (verdict, code) = match (faults.is_empty(), unchecked.is_empty()) {
            (false, _) => ("broken", 1),
            (true, false) => ("incomplete", 2),
            (true, true) => ("intact", 0),
        };
        if as_json {
            let [faults, logs, copies] =
                [faults, intact, copies].map(|list| list.iter().map(|(_, value)| value).collect::<Vec<_>>());
            let value = object!({"verdict": verdict, "faults": faults, "logs": logs, "copies": copies, "actions": actions,
                "unchecked": unchecked, "notes": notes});
            println!("{value}");
            return ExitCode::from(code);
        }
        println!("{verdict}: {} good, {} bad, {} unreachable", intact.len(), faults.len(), unchecked.len());
        let lines = faults.iter().chain(intact).chain(copies).map(|(text, _)| text).chain(unchecked).cloned();
        lines
            .chain(notes.iter().map(|note| format!("note: {note}")))
            .for_each(|line| println!("{}", printable(&line)));
        ExitCode::from(code)
    }
}

//! `tigerchat audit`: copies the nodes' audit logs, and reports on them.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use data_encoding::BASE64;
use serde_json::{Value, json};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::link::Rejection;

use super::Failure;
use super::ctl::fleet::{Fleet, FleetError};
use crate::cli::audit::{AuditCommand, AuditVerify};
use crate::cli::stdout::printable;
use crate::config::{Config, Overrides};
use crate::disk;
use crate::error::{FileError, cannot, numbered};
use crate::net::error::LinkError;
use crate::server::audit::files::{self, FileName};
use crate::server::audit::line::LINE_MAX;
use crate::server::audit::verify::{self, Comparison, Log, Trust};
use crate::server::control::client::{Remote, each};
use crate::server::control::protocol::Request;

/// The logs grow while they are copied, so a copy may hold a head that is newer than another copy. Copying is repeated
/// until no log has grown, at most this often.
const ROUNDS_MAX: usize = 10;
/// The same race exists between a running node's folder and the copies, so a cut tail has to be seen this often.
const ATTEMPTS: usize = 3;

pub fn run(config: &Path, command: &AuditCommand) -> Result<ExitCode, Failure> {
    match command {
        AuditCommand::Verify(args) => Ok(check(config, args).unwrap_or_else(|error| {
            let _ = writeln!(io::stderr(), "tigerchat: cannot verify the audit logs: {error}");
            ExitCode::from(2)
        })),
        AuditCommand::Fetch { dir } => {
            let mut fleet = Fleet::load(config)?;
            let errors = fetch(&mut fleet.remotes, dir);
            let (all, dir) = (fleet.remotes.len(), dir.display());
            println!("copied the audit logs of {} of {all} nodes to {dir}", all - errors.len());
            if errors.is_empty() { Ok(ExitCode::SUCCESS) } else { Err(FleetError::Several(errors).into()) }
        }
    }
}

/// Returns the errors of the nodes that could not be copied.
fn fetch(remotes: &mut [Remote], dir: &Path) -> Vec<FleetError> {
    let mut results = Vec::new();
    for _ in 0..ROUNDS_MAX {
        results = each(remotes, |remote| {
            copy(remote, &dir.join(&remote.name)).map_err(|it| FleetError::call(remote, it))
        });
        if !results.iter().any(|result| matches!(result, Ok(true))) {
            break;
        }
    }
    results.into_iter().filter_map(Result::err).collect()
}

/// Appends what the folder lacks, and never changes what it has. Returns whether there was anything.
fn copy(remote: &mut Remote, folder: &Path) -> Result<bool, LinkError> {
    let mut has_grown = false;
    for (name, len) in remote.ask::<Vec<(String, u64)>>(&Request::AuditFiles)? {
        let path = FileName::parse(&name).ok_or(Rejection::Malformed)?.path(folder);
        let local = |error| {
            LinkError::Refused(numbered(ErrorCode::CannotCreate, cannot("write the copy", &path)(error)))
        };
        let opened = disk::create_private_folder(folder)
            .and_then(|()| disk::private_file().append(true).create(true).open(&path));
        let mut file = opened.map_err(local)?;
        let mut offset = file.metadata().map_err(local)?.len();
        while offset < len {
            let text: String = remote.ask(&Request::AuditRead { file: name.clone(), offset })?;
            let bytes = BASE64.decode(text.as_bytes()).map_err(|_| Rejection::Malformed)?;
            if bytes.is_empty() {
                break;
            }
            file.write_all(&bytes).and_then(|()| file.sync_data()).map_err(local)?;
            (offset, has_grown) = (offset + bytes.len() as u64, true);
        }
    }
    Ok(has_grown)
}

/// The files of a log, each with the number of lines before it.
type Files = Vec<(PathBuf, usize)>;

/// Reads the logs in a folder and in its subfolders.
fn read(dir: &Path, trust: &Trust) -> Result<Vec<(Log, Files)>, FileError> {
    let entries = fs::read_dir(dir).map_err(cannot("list audit files", dir))?;
    let mut folders: Vec<PathBuf> =
        entries.flatten().map(|entry| entry.path()).filter(|path| path.is_dir()).collect();
    folders.push(dir.into());
    folders.sort();
    let mut logs = Vec::new();
    for folder in &folders {
        let names = files::list(folder).map_err(cannot("list audit files", folder))?;
        for names in names.chunk_by(|a, b| a.log == b.log) {
            let (mut log, mut files) = (Log::new(names[0].log_id()), Files::new());
            for path in names.iter().map(|name| name.path(folder)) {
                if log.fault.is_none() {
                    files.push((path.clone(), log.lines()));
                    read_file(&path, &mut log, trust).map_err(cannot("read it", &path))?;
                }
            }
            log.finish(trust);
            logs.push((log, files));
        }
    }
    Ok(logs)
}

fn read_file(path: &Path, log: &mut Log, trust: &Trust) -> io::Result<()> {
    let (mut reader, mut line) = (BufReader::new(File::open(path)?), Vec::new());
    while log.fault.is_none() && reader.by_ref().take(LINE_MAX).read_until(b'\n', &mut line)? > 0 {
        log.push(&line, trust);
        line.clear();
    }
    Ok(())
}

#[derive(Debug, thiserror::Error)]
#[error("found no audit files in {0}")]
struct NoFiles(PathBuf);

fn check(config_path: &Path, args: &AuditVerify) -> Result<ExitCode, Failure> {
    let config = Config::load(config_path, &Overrides::from_process(Vec::new()))?;
    let listed = config.nodes.iter().flat_map(|node| node.keys.iter().map(|key| (node.name.clone(), *key)));
    let mut trust = Trust {
        cluster: config.cluster.to_string(),
        keys: listed.chain(args.key.clone()).map(|(name, key)| (name, key.to_string())).collect(),
        allows_missing_start: args.allow_missing_start,
        lost: args.lost.iter().cloned().collect(),
        fetched: BTreeSet::new(),
    };
    let mut remotes = if args.offline { Vec::new() } else { Fleet::load(config_path)?.remotes };
    // A key from the directory is a node's word, and so proves nothing about a log.
    remotes.retain(|remote| trust.keys.iter().any(|(name, _)| *name == remote.name));
    let copies = tempfile::tempdir().map_err(cannot("create a folder", &std::env::temp_dir()))?;
    let mut attempts = if args.offline { 1 } else { ATTEMPTS };
    loop {
        let mut found = Vec::new();
        for dir in &args.dirs {
            found.extend(
                Some(read(dir, &trust)?).filter(|logs| !logs.is_empty()).ok_or(NoFiles(dir.clone()))?,
            );
        }
        remotes.retain(|remote| found.iter().all(|(log, _)| log.node != remote.name));
        let errors = fetch(&mut remotes, copies.path());
        let has_failed = |name: &String| {
            errors.iter().any(|it| matches!(it, FleetError::Call { node, .. } if node == name))
        };
        trust.fetched =
            remotes.iter().map(|remote| remote.name.clone()).filter(|name| !has_failed(name)).collect();
        found.extend(read(copies.path(), &trust)?);
        let (mut logs, mut files): (Vec<Log>, Vec<Files>) = found.into_iter().unzip();
        // A fetched file is named by its node, since the copy is temporary.
        for (path, _) in files.iter_mut().flatten() {
            *path = path.strip_prefix(copies.path()).unwrap_or(path).into();
        }
        let comparison = verify::compare(&mut logs, &trust);
        let mut faults = logs
            .iter()
            .flat_map(|log| log.fault.as_ref().map(|(_, fault)| fault))
            .chain(comparison.missing.values());
        attempts -= 1;
        if attempts > 0 && faults.any(|fault| fault.code() == ErrorCode::AuditTruncated) {
            continue;
        }
        let report = Report::new(&logs, &files, &comparison, &errors);
        report.print(args.json);
        return Ok(ExitCode::from(if report.faults.is_empty() {
            2 * u8::from(!errors.is_empty())
        } else {
            1
        }));
    }
}

#[derive(Debug, Default)]
struct Report {
    /// Each as text and as JSON.
    faults: Vec<(String, Value)>,
    intact: Vec<(String, Value)>,
    unchecked: Vec<String>,
    notes: BTreeSet<String>,
}

impl Report {
    fn new(logs: &[Log], files: &[Files], comparison: &Comparison, errors: &[FleetError]) -> Self {
        let mut report =
            Self { unchecked: errors.iter().map(ToString::to_string).collect(), ..Self::default() };
        for (log, files) in logs.iter().zip(files) {
            report.add(log, files, comparison);
        }
        for ((node, log), fault) in &comparison.missing {
            let text = format!("log {log} of node {node}: {}", numbered(fault.code(), fault));
            let value =
                json!({"node": node, "log": log, "code": fault.code().code(), "message": fault.to_string()});
            report.faults.push((text, value));
        }
        let lost = comparison
            .lost
            .iter()
            .map(|(node, log)| format!("log {log} was lost with the disk of node {node}"));
        report.notes.extend(lost);
        let absent = comparison.witnessed.keys().filter(|(node, _)| logs.iter().all(|log| log.node != *node));
        report.notes.extend(absent.map(|(node, _)| format!("no log of node {node} was checked")));
        report
    }

    fn add(&mut self, log: &Log, files: &Files, comparison: &Comparison) {
        let Log { node, id, first, actions, .. } = log;
        if let Some((at, fault)) = &log.fault {
            let (path, before) =
                files.iter().rfind(|(_, before)| before <= at).expect("the first file has none before");
            let (file, line) = (path.display().to_string(), at - before + 1);
            let text = format!("{file}:{line}: {}", numbered(fault.code(), fault));
            let (code, message) = (fault.code().code(), fault.to_string());
            let value = json!({"node": node, "log": id, "file": file, "line": line, "code": code, "message": message});
            return self.faults.push((text, value));
        }
        if log.lines() == 0 {
            self.notes.insert(format!("{} is empty", files[0].0.display()));
            return;
        }
        let (last, witnessed) =
            (first + (log.lines() as u64 - 1), comparison.witnessed.get(&(node.clone(), id.clone())));
        let tail = witnessed.map_or("no witness, so a cut tail would not show".into(), |seq| {
            format!("witnessed up to {seq}")
        });
        let text =
            format!("node {node}, log {id}: lines {first} to {last}, {actions} operator actions, {tail}");
        let value = json!({"node": node, "log": id, "first": first, "last": last, "actions": actions, "witnessed": witnessed});
        self.intact.push((text, value));
        let unlisted = log.unlisted_operators.iter();
        self.notes.extend(
            unlisted
                .map(|(name, key)| format!("operator {name} signed with {key}, which is not listed today")),
        );
    }

    fn print(&self, as_json: bool) {
        let Self { faults, intact, unchecked, notes } = self;
        let verdict = match (faults.is_empty(), unchecked.is_empty()) {
            (false, _) => "broken",
            (true, false) => "incomplete",
            (true, true) => "intact",
        };
        if as_json {
            let [faults, logs] =
                [faults, intact].map(|list| list.iter().map(|(_, value)| value).collect::<Vec<_>>());
            let value = json!({"verdict": verdict, "faults": faults, "logs": logs, "unchecked": unchecked, "notes": notes});
            return println!("{value}");
        }
        println!("{verdict}: {} good, {} bad, {} unreachable", intact.len(), faults.len(), unchecked.len());
        let lines = faults.iter().chain(intact).map(|(text, _)| text).chain(unchecked).cloned();
        lines
            .chain(notes.iter().map(|note| format!("note: {note}")))
            .for_each(|line| println!("{}", printable(&line)));
    }
}

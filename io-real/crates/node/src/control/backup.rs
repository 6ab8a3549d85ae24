//! A backup on an operator's request. The node runs `tigerchat backup` as a child process, which keeps the memory and
//! the failures of a backup out of the server.

use std::io::{self, BufRead as _, BufReader, Read as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::Value;
use tigerchat_core::directory::{Condition, ShardEntry};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::shard::map::FIRST_SHARD;
use tigerchat_core::store::superblock::Birth;
use tigerchat_core::types::ShardId;
use tigerchat_core::wire::entry::Digest;
use tigerchat_runtime::channel::{self, RecvTimeoutError};
use tigerchat_runtime::disk;
use tigerchat_runtime::input::parse::parse_hex;
use tigerchat_runtime::object;
use tigerchat_runtime::thread;

use super::Control;
use super::client::{Remote, each};
use super::protocol::{BackedUp, Refusal, Request};
use crate::audit::statement::SignedStatement;
use crate::backup::archive::has_many_shards;
use crate::backup::{SUMS, cluster};
use crate::config::nodes::Node;
use crate::config::settings::{Kind, is_node_name};
use crate::config::{Config, Overrides};
use crate::data_file::superblock_of;
use crate::recovery::files;

pub(super) const PROGRESS_EVERY: Duration = Duration::from_secs(1);
/// The most bytes of the child's error output that are reported.
const ERROR_MAX: u64 = 4096;

impl Control {
    pub(super) fn back_up(
        &self,
        signed: &SignedStatement,
        name: &str,
        progress: &mut dyn FnMut(Value) -> bool,
    ) -> Result<Value, Refusal> {
        let refuse = |cause: &str| self.refuse(signed, Refusal::failed(cause));
        self.require_shard(signed)?;
        let folder = self.backup_folder(name).map_err(|refusal| self.refuse(signed, refusal))?;
        let out = match signed.statement.shard.map(ShardId) {
            None => folder,
            Some(_) if folder.join(SUMS).exists() => return Err(refuse("a complete backup has this name")),
            Some(shard) => folder.join(cluster::shard_folder(shard)),
        };
        let command = self.backup_command(signed, &out).map_err(|refusal| self.refuse(signed, refusal))?;
        let _backing_up = self.backing_up.try_lock().map_err(|_| refuse("another backup is in progress"))?;
        self.record(signed)?;
        let made = disk::create_private_folder(out.parent().expect("it ends in a name"))
            .and_then(|()| run(command, false, progress));
        self.report_backup(&out, made)
    }

    /// Sends a backup as progress replies. It writes no file, so it needs no free space and leaves nothing behind.
    pub(super) fn send_backup(
        &self,
        signed: &SignedStatement,
        progress: &mut dyn FnMut(Value) -> bool,
    ) -> Result<Value, Refusal> {
        let refuse = |refusal| self.refuse(signed, refusal);
        self.require_shard(signed)?;
        let command = self.backup_command(signed, Path::new("stream")).map_err(refuse)?;
        self.stream_backup(signed, command, progress)
    }

    /// Sends what a fork of one of the node's data files would keep, as a backup.
    pub(super) fn send_survivor(
        &self,
        signed: &SignedStatement,
        name: &str,
        progress: &mut dyn FnMut(Value) -> bool,
    ) -> Result<Value, Refusal> {
        let config = &self.current().config;
        let Some(file) = files::find(config, signed.statement.shard.map_or(FIRST_SHARD, ShardId), name)
        else {
            return Err(self.refuse(signed, Refusal::failed("the node has no such data file of the shard")));
        };

        let is_encrypted = superblock_of(&file).map_err(Refusal::failed)?.envelope.is_some();
        let mut command =
            command(config, &file, is_encrypted, Path::new("stream")).map_err(Refusal::failed)?;
        command.arg("--without-damaged");
        self.stream_backup(signed, command, progress)
    }

    fn stream_backup(
        &self,
        signed: &SignedStatement,
        mut command: Command,
        progress: &mut dyn FnMut(Value) -> bool,
    ) -> Result<Value, Refusal> {
        let refuse = |refusal| self.refuse(signed, refusal);
        command.arg("--stream");
        let _backing_up = self
            .backing_up
            .try_lock()
            .map_err(|_| refuse(Refusal::failed("another backup is in progress")))?;
        self.record(signed)?;
        run(command, true, progress).map(|()| Value::Null).map_err(Refusal::failed)
    }

    /// The command for this node's replica of the statement's shard. That replica need not be in service.
    fn backup_command(&self, signed: &SignedStatement, out: &Path) -> Result<Command, Refusal> {
        let config = &self.current().config;
        let file = match signed.statement.shard.map(ShardId) {
            None => config.node.replica.map(|replica| config.data_file(replica)),
            Some(shard) => {
                let replicas = self.status()?.decode_report().unwrap_or_default().replicas;
                let ours = replicas.iter().filter(|it| it.shard == shard);
                let best = ours.max_by_key(|it| (it.condition == Condition::Serving, it.commit));
                best.map(|replica| config.replica_file(shard, replica.id))
            }
        };
        let file = file.ok_or_else(|| Refusal::failed("the node has no replica of the shard"))?;
        let superblock = superblock_of(&file).map_err(Refusal::failed)?;
        // The empty file of a node that lost its disk must not pass for the shard.
        if superblock.birth != Birth::Born || superblock.members.is_unknown() {
            return Err(Refusal::failed("its replica has never joined the shard"));
        }
        command(config, &file, superblock.envelope.is_some(), out).map_err(Refusal::failed)
    }

    /// Stores the directory with the digests of the shards' backups, which it gets from their nodes and not from the operator.
    pub(super) fn back_up_directory(
        &self,
        signed: &SignedStatement,
        name: &str,
        without: &[u32],
    ) -> Result<Value, Refusal> {
        let (current, refuse) = (self.current(), |refusal| self.refuse(signed, refusal));
        let folder = self.backup_folder(name).map_err(refuse)?;
        let is_other = |node: &Node| node.replica.is_some() && node.name != current.config.node.name;
        let request = Request::BackedUp { name: name.into() };
        let mut others = Remote::all(&current.config, &current.credentials, is_other);
        let mut found = self.backed_up(name)?;
        found.extend(
            each(&mut others, |other| other.ask::<BackedUp>(&request)).into_iter().flatten().flatten(),
        );
        let log = self.on_loop(|turn| turn.agent().map(|agent| agent.log().clone()))?.unwrap_or_default();
        let digest_of = |shard: &ShardEntry| {
            let id = shard.id.0;
            let mut digests = found.iter().filter(|(of, _)| *of == id).map(|(_, digest)| parse_hex(digest));
            match (digests.next().flatten(), digests.next()) {
                (Some(digest), None) => Ok((shard.id, Digest(digest))),
                (None, _) => Err(format!(
                    "shard {id} was added during the backup, or the node with its backup is down"
                )),
                _ => Err(format!("several nodes have a backup of shard {id} under this name")),
            }
        };
        let shards: Result<Vec<_>, String> = log
            .directory()
            .data_shards()
            .filter(|shard| !without.contains(&shard.id.0))
            .map(digest_of)
            .collect();
        let shards =
            shards.map_err(|cause| refuse(Refusal::failed(format!("{cause}: make a new backup"))))?;
        if shards.is_empty() {
            return Err(refuse(Refusal::new(ErrorCode::NoDirectory, "this node knows no directory")));
        }
        self.record(signed)?;
        let made = cluster::write(&folder, &log, &shards, &current.credentials.signer);
        self.report_backup(&folder, made)
    }

    pub(super) fn backed_up(&self, name: &str) -> Result<BackedUp, Refusal> {
        let folder = self.backup_folder(name)?;
        if let (Ok(sums), false) = (std::fs::read(folder.join(SUMS)), has_many_shards(&folder)) {
            return Ok(vec![(FIRST_SHARD.0, Digest::of(&sums).to_string())]);
        }
        let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
        let shard = |entry: std::fs::DirEntry| {
            let shard = cluster::shard_of_folder(entry.file_name().to_str()?)?;
            Some((shard.0, Digest::of(&std::fs::read(entry.path().join(SUMS)).ok()?).to_string()))
        };
        Ok(entries.filter_map(shard).collect())
    }

    fn backup_folder(&self, name: &str) -> Result<PathBuf, Refusal> {
        let config = &self.current().config;
        if !is_node_name(name) {
            return Err(Refusal::failed(format!("expected a backup name of {}", Kind::NodeName)));
        }
        let parent = config.values.path("storage.backup_folder");
        std::path::absolute(parent.unwrap_or_else(|| config.state_folder().join("backups")).join(name))
            .map_err(Refusal::failed)
    }

    /// Records how a backup ended.
    fn report_backup(&self, out: &Path, made: io::Result<()>) -> Result<Value, Refusal> {
        let (made, folder) = (made.and_then(|()| std::fs::read(out.join(SUMS))), out.display().to_string());
        let data = match &made {
            Ok(sums) => object!({"folder": folder, "sums_sha256": Digest::of(sums).to_string()}),
            Err(error) => object!({"folder": folder, "error": error.to_string()}),
        };
        let _ = self.audit.commit("backup", data.clone());
        made.map(|_| data).map_err(|error| Refusal::failed(format!("the backup to {folder} failed: {error}")))
    }
}

fn command(config: &Config, file: &Path, is_encrypted: bool, out: &Path) -> io::Result<Command> {
    // This link still leads to the running binary after an upgrade has replaced its file.
    let running = Some(PathBuf::from("/proc/self/exe")).filter(|path| path.exists());
    let mut command = Command::new(running.map_or_else(std::env::current_exe, Ok)?);
    command.arg("backup").arg("--file").arg(file).arg("--out").arg(out);
    // Keys that are not in files come from the environment, which the child inherits.
    let overrides = Overrides::from_process(Vec::new());
    for (flag, path) in [
        ("--key", config.master_key_file(&overrides).filter(|_| is_encrypted)),
        ("--sign-key", config.key_file(&overrides)),
    ] {
        if let Some(path) = path.filter(|path| path.exists()) {
            command.arg(flag).arg(path);
        }
    }
    Ok(command)
}

/// If the operator leaves, a backup that `streams` ends, and one into a folder continues.
fn run(mut command: Command, streams: bool, progress: &mut dyn FnMut(Value) -> bool) -> io::Result<()> {
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let (stdout, mut stderr) = child.stdout.take().zip(child.stderr.take()).expect("piped");
    let errors = thread::spawn(move || {
        let mut text = Vec::new();
        let _ = stderr.by_ref().take(ERROR_MAX).read_to_end(&mut text);
        let _ = io::copy(&mut stderr, &mut io::sink());
        text
    });
    let (sender, lines) = channel::bounded(1);
    thread::spawn(move || {
        BufReader::new(stdout).lines().map_while(Result::ok).all(|line| sender.send(line).is_ok())
    });
    let mut is_watched = true;
    loop {
        let reply = match lines.recv_timeout(PROGRESS_EVERY) {
            Ok(line) if streams => serde_json::from_str(&line).unwrap_or_default(),
            Ok(_) => continue,
            Err(RecvTimeoutError::Timeout) => Value::Null,
            Err(RecvTimeoutError::Disconnected) => break,
        };
        is_watched = is_watched && progress(reply);
        if streams && !is_watched {
            let _ = child.kill();
        }
    }
    let (status, text) = (child.wait()?, errors.join().unwrap_or_default());
    let cause = || format!("{} ({status})", String::from_utf8_lossy(&text).trim());
    if status.success() { Ok(()) } else { Err(io::Error::other(cause())) }
}

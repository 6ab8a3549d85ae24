//! A backup on an operator's request. The node runs `tigerchat backup` as a child process, which keeps the memory and
//! the failures of a backup out of the server.

use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use serde_json::{Value, json};
use tigerchat_core::wire::entry::Digest;

use super::Control;
use super::protocol::Refusal;
use crate::commands::backup::SUMS;
use crate::config::settings::{Kind, is_node_name};
use crate::config::{Config, Overrides};
use crate::disk;
use crate::server::audit::statement::SignedStatement;

const PROGRESS_EVERY: Duration = Duration::from_secs(1);
/// The most bytes of the child's error output that are reported.
const ERROR_MAX: u64 = 4096;

impl Control {
    pub(super) fn back_up(
        &self,
        signed: &SignedStatement,
        name: &str,
        progress: &mut dyn FnMut(Value) -> bool,
    ) -> Result<Value, Refusal> {
        let config = &self.current().config;
        let refuse = |cause: &str| self.refuse(signed, Refusal::failed(cause));
        let replica = config.node.replica.ok_or_else(|| refuse("the node has no replica"))?;
        if !is_node_name(name) {
            return Err(refuse(&format!("expected a backup name of {}", Kind::NodeName)));
        }
        let _backing_up = self.backing_up.try_lock().map_err(|_| refuse("another backup is in progress"))?;
        self.record(signed)?;
        let parent = config
            .values
            .path("storage.backup_folder")
            .unwrap_or_else(|| config.state_folder().join("backups"));
        let out = std::path::absolute(parent.join(name)).map_err(Refusal::failed)?;
        let made = disk::create_private_folder(&parent)
            .and_then(|()| run(command(config, &config.data_file(replica), &out)?, progress))
            .and_then(|()| std::fs::read(out.join(SUMS)));
        let folder = out.display().to_string();
        let data = match &made {
            Ok(sums) => json!({"folder": folder, "sums_sha256": Digest::of(sums).to_string()}),
            Err(error) => json!({"folder": folder, "error": error.to_string()}),
        };
        let _ = self.audit.commit("backup", data.clone());
        made.map(|_| data).map_err(|error| Refusal::failed(format!("the backup to {folder} failed: {error}")))
    }
}

fn command(config: &Config, file: &Path, out: &Path) -> io::Result<Command> {
    // This link still leads to the running binary after an upgrade has replaced its file.
    let running = Some(PathBuf::from("/proc/self/exe")).filter(|path| path.exists());
    let mut command = Command::new(running.map_or_else(std::env::current_exe, Ok)?);
    command.arg("backup").arg("--file").arg(file).arg("--out").arg(out);
    // Keys that are not in files come from the environment, which the child inherits.
    let overrides = Overrides::from_process(Vec::new());
    for (flag, path) in
        [("--key", config.master_key_file(&overrides)), ("--sign-key", config.key_file(&overrides))]
    {
        if let Some(path) = path.filter(|path| path.exists()) {
            command.arg(flag).arg(path);
        }
    }
    Ok(command)
}

fn run(mut command: Command, progress: &mut dyn FnMut(Value) -> bool) -> io::Result<()> {
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
    let (mut stderr, (ended, output)) = (child.stderr.take().expect("piped"), channel());
    std::thread::spawn(move || {
        let mut text = Vec::new();
        let _ = stderr.by_ref().take(ERROR_MAX).read_to_end(&mut text);
        let _ = io::copy(&mut stderr, &mut io::sink());
        let _ = ended.send(text);
    });
    let mut is_watched = true;
    let text = loop {
        match output.recv_timeout(PROGRESS_EVERY) {
            // The backup continues if the operator has left.
            Err(RecvTimeoutError::Timeout) => is_watched = is_watched && progress(Value::Null),
            text => break text.unwrap_or_default(),
        }
    };
    let status = child.wait()?;
    let cause = || format!("{} ({status})", String::from_utf8_lossy(&text).trim());
    if status.success() { Ok(()) } else { Err(io::Error::other(cause())) }
}

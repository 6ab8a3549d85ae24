//! A region of the demo: a `tigerchat dev` process.

use std::path::Path;
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use tigerchat_service::{Code, Error, Result};
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

#[derive(Debug)]
pub(super) struct Server {
    child: Child,
    output: Lines<BufReader<ChildStdout>>,
}

impl Server {
    pub(super) fn spawn(program: &Path, region: &str, peer: &str) -> Result<Self> {
        let mut command = Command::new(program);
        command.args(["dev", "--ephemeral", "--port=0", "--line-port=0", "--log-level=error"]);
        command.args(["--global-region", region, "--global-peer", peer]);
        // In our group it would get Ctrl-C too, and the second signal would stop it before it has deleted its data.
        command.process_group(0).stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().map_err(|error| {
            let cause = format!("{error}: install the server, or name it with --tigerchat");
            Code::ControlFailed.error(cause).at(program.display())
        })?;
        let output = BufReader::new(child.stdout.take().expect("it is piped")).lines();
        Ok(Self { child, output })
    }

    /// Waits until it is ready.
    pub(super) async fn url(&mut self) -> Result<String> {
        while let Ok(Some(line)) = self.output.next_line().await {
            if let ["open", url, ..] = line.split_whitespace().collect::<Vec<_>>()[..] {
                return Ok(url.into());
            }
        }
        Err(self.exit().await)
    }

    pub(super) async fn exit(&mut self) -> Error {
        while let Ok(Some(_)) = self.output.next_line().await {}
        let status = self.child.wait().await.map_or_else(|it| it.to_string(), |it| it.to_string());
        Code::ControlFailed.error(format_args!("`tigerchat dev` has ended with {status}"))
    }

    pub(super) async fn stop(mut self) {
        let id = self.child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        if id.is_some_and(|id| kill_process(id, Signal::TERM).is_ok()) {
            self.exit().await;
        }
    }
}

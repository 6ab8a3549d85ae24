//! Shared helpers of the process tests: a `tigerchat dev` process, line clients and temporary folders.

#![allow(unreachable_pub, dead_code, reason = "each test uses what it needs of it")]

pub mod nodes;
pub mod port;
pub mod process;
pub mod shard;
pub mod websocket;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;

/// Generous, so that a loaded machine does not fail tests.
const TIMEOUT: Duration = Duration::from_secs(20);

pub struct Dev {
    process: Child,
    /// Kept open, because the process prints a line when it exits.
    _output: BufReader<ChildStdout>,
    pub web: String,
    pub lines: String,
}

impl Dev {
    pub fn start(folder: &Path) -> Self {
        Self::start_with(folder, &[])
    }

    pub fn start_with(folder: &Path, options: &[&str]) -> Self {
        let mut process = Command::new(env!("CARGO_BIN_EXE_tigerchat"))
            .args(["dev", "--port", "0", "--line-port", "0", "--dir"])
            .arg(folder)
            .args(options)
            .stdout(Stdio::piped())
            .spawn()
            .expect("the binary starts");
        let mut output = BufReader::new(process.stdout.take().expect("piped"));
        let (mut web, mut line_port) = (None, None);
        for line in output.by_ref().lines().map_while(Result::ok) {
            let words: Vec<&str> = line.split_whitespace().collect();
            match words[..] {
                ["open", url] => {
                    web = url.strip_prefix("http://").map(|url| url.trim_end_matches('/').to_string());
                }
                ["talk", "nc", host, port, ..] => line_port = Some(format!("{host}:{port}")),
                _ => {}
            }
            if line_port.is_some() {
                break;
            }
        }
        let (web, lines) = (web.expect("a URL"), line_port.expect("a port for lines"));
        Self { process, _output: output, web, lines }
    }

    pub fn line_client(&self) -> BufReader<TcpStream> {
        BufReader::new(connect(&self.lines))
    }

    /// Sends SIGINT, and asserts a successful exit.
    pub fn stop(&mut self) {
        let id = self.process.id().to_string();
        assert!(Command::new("kill").args(["-INT", &id]).status().expect("kill runs").success());
        assert!(self.process.wait().expect("it ends").success());
    }
}

impl Drop for Dev {
    /// Kills the process if a test fails before stopping it.
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

pub fn connect(to: &str) -> TcpStream {
    let stream = TcpStream::connect(to).expect("it listens");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout above zero");
    stream
}

pub fn send_line(client: &mut BufReader<TcpStream>, line: &str) {
    client.get_mut().write_all(line.as_bytes()).expect("it reads");
}

/// Reads lines until one contains `what`.
pub fn read_until(client: &mut BufReader<TcpStream>, what: &str) {
    let mut line = String::new();
    while !line.contains(what) {
        line.clear();
        let count = client.read_line(&mut line).unwrap_or_else(|error| panic!("no {what:?}: {error}"));
        assert!(count > 0, "the connection ended before {what:?}");
    }
}

/// A temporary folder that is removed with its test.
pub struct Folder(pub PathBuf, TempDir);

impl Folder {
    pub fn new(name: &str) -> Self {
        let folder = TempDir::with_prefix(format!("tigerchat-test-{name}-")).unwrap();
        Self(folder.path().into(), folder)
    }

    pub fn path(&self, name: &str) -> String {
        self.0.join(name).display().to_string()
    }
}

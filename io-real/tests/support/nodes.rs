//! A cluster as `tigerchat init` creates it, with each node a `tigerchat serve` process.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::port::free_ports;
use super::process::{Process, tigerchat, wait_until};
use super::websocket::Client;

/// Generous: a loaded machine is slow, not wrong.
pub const TIMEOUT: Duration = Duration::from_secs(30);

pub struct Nodes {
    pub processes: BTreeMap<String, Process>,
    /// The peer address of each node.
    pub addresses: BTreeMap<String, SocketAddr>,
    pub token: String,
    /// Commands run here, and `init` writes to `cluster` below it.
    pub folder: TempDir,
}

impl Nodes {
    pub fn empty() -> Self {
        let (processes, addresses, token) = Default::default();
        Self { processes, addresses, token, folder: TempDir::new().unwrap() }
    }

    /// Creates a cluster on loopback, with a token. Nodes whose names start with `e` are edges only.
    pub fn init(names: &[&str], options: &str) -> Self {
        let mut nodes = Self::empty();
        let hosts: Vec<String> = names.iter().map(|name| nodes.host(name)).collect();
        nodes.run(&format!("init cluster --size dev {} {options}", hosts.join(" "))).unwrap();
        nodes.token = nodes.add_token("ada", names);
        nodes
    }

    /// Creates and starts it, and opens the room `general`.
    pub fn started(names: &[&str]) -> Self {
        let mut nodes = Self::init(names, "");
        nodes.start_all(names);
        nodes
    }

    /// Reserves ports for a node, and returns its argument for `init`.
    pub fn host(&mut self, name: &str) -> String {
        let address = *self.addresses.entry(name.into()).or_insert_with(|| free_ports(4));
        format!("--{} {name}={address}", if name.starts_with('e') { "edge" } else { "node" })
    }

    pub fn add_token(&self, user: &str, names: &[&str]) -> String {
        let files: Vec<String> = names.iter().map(|name| format!("cluster/{name}/tokens")).collect();
        let printed = self.run(&format!("token {user} --append-to {}", files.join(" "))).unwrap();
        printed.lines().find_map(|line| line.strip_prefix("token ")).unwrap().trim().into()
    }

    pub fn path(&self, relative: &str) -> PathBuf {
        self.folder.path().join(relative)
    }

    pub fn command(&self, arguments: &str) -> Command {
        let mut command = tigerchat();
        command.args(arguments.split_whitespace()).current_dir(&self.folder);
        command
    }

    /// Runs a command to its end: its standard output, or its standard error if it fails.
    pub fn run(&self, arguments: &str) -> Result<String, String> {
        let output = self.command(arguments).output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
    }

    pub fn operate(&self, arguments: &str) -> Result<String, String> {
        self.run(&format!("{arguments} --config cluster/operator/tigerchat.toml"))
    }

    pub fn members(&self) -> Value {
        self.operate("members --json").map_or(Value::Null, |text| serde_json::from_str(&text).unwrap())
    }

    pub fn wait_for_voters(&self, ids: &[u64]) {
        wait_until(&format!("the voters are {ids:?}"), || {
            let members = self.members();
            let voters = members["replicas"].as_array().into_iter().flatten();
            let voters = voters.filter(|member| matches!(member["role"].as_str(), Some("voter" | "primary")));
            voters.map(|member| member["replica"].as_u64().unwrap()).eq(ids.iter().copied())
        });
    }

    pub fn start(&mut self, name: &str) {
        self.spawn(name, self.command(&format!("serve --config cluster/{name}/tigerchat.toml")));
    }

    /// Runs a process under this name. Its output is appended to the name's log.
    pub fn spawn(&mut self, name: &str, mut command: Command) {
        let log = File::options().create(true).append(true).open(self.path(&format!("{name}.log"))).unwrap();
        let child = command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap();
        self.processes.insert(name.into(), Process(child));
    }

    pub fn start_all(&mut self, names: &[&str]) {
        names.iter().for_each(|name| self.start(name));
        names.iter().for_each(|name| self.wait_ready(name));
        self.open_room(names[0]);
    }

    pub fn open_room(&self, name: &str) {
        let mut client = self.client(name);
        wait_until("the room is open", || {
            matches!(client.call("room_open", &json!({"room": "general"})), Some(Ok(_)))
        });
    }

    pub fn port(&self, name: &str, above_peers: u16) -> SocketAddr {
        SocketAddr::new(self.addresses[name].ip(), self.addresses[name].port() + above_peers)
    }

    pub fn client(&self, name: &str) -> Client {
        Client::connect(self.port(name, 1), &self.token, TIMEOUT).expect("the edge accepts the token")
    }

    pub fn admin(&self, name: &str, path: &str) -> Option<(u16, String)> {
        http(self.port(name, 3), "GET", path)
    }

    pub fn wait_ready(&self, name: &str) {
        wait_until(&format!("{name} is ready"), || {
            self.admin(name, "/readyz").is_some_and(|(status, _)| status == 200)
        });
    }

    pub fn metric(&self, name: &str, metric: &str) -> u64 {
        let (_, text) = self.admin(name, "/metrics").unwrap();
        let value = text.lines().find_map(|line| line.strip_prefix(metric)?.strip_prefix(' '));
        value.unwrap_or_else(|| panic!("no {metric} in {text}")).parse().unwrap()
    }

    pub fn log(&self, name: &str) -> String {
        fs::read_to_string(self.path(&format!("{name}.log"))).unwrap()
    }

    pub fn wait_for_log(&self, name: &str, text: &str) {
        wait_until(&format!("{name} logs {text:?}"), || self.log(name).contains(text));
    }

    pub fn signal(&self, name: &str, signal: Signal) {
        send_signal(&self.processes[name].0, signal);
    }

    /// Sends SIGHUP, and returns whether the node took the new configuration.
    pub fn reload(&self, name: &str) -> bool {
        let before = self.log(name).len();
        self.signal(name, Signal::HUP);
        let logs = |text| self.log(name)[before..].contains(text);
        wait_until(&format!("{name} reloads"), || logs("configuration reloaded") || logs("reload failed"));
        logs("configuration reloaded")
    }

    pub fn wait_for_exit(&mut self, name: &str) -> ExitStatus {
        let mut process = self.processes.remove(name).unwrap();
        wait_until(&format!("{name} exits"), || process.0.try_wait().unwrap().is_some());
        process.0.wait().unwrap()
    }

    /// Replaces text in the configurations of these nodes.
    pub fn edit(&self, names: &[&str], old: &str, new: &str) {
        for name in names {
            let path = self.path(&format!("cluster/{name}/tigerchat.toml"));
            let text = fs::read_to_string(&path).unwrap();
            assert!(text.contains(old), "no {old:?} in {text}");
            fs::write(path, text.replacen(old, new, 1)).unwrap();
        }
    }
}

impl Drop for Nodes {
    /// The logs explain a failure.
    fn drop(&mut self) {
        let logs = fs::read_dir(&self.folder).into_iter().flatten().flatten().map(|entry| entry.path());
        for log in
            logs.filter(|path| std::thread::panicking() && path.extension().is_some_and(|end| end == "log"))
        {
            eprintln!("--- {}\n{}", log.display(), fs::read_to_string(&log).unwrap_or_default());
        }
    }
}

pub fn send_signal(child: &Child, signal: Signal) {
    kill_process(Pid::from_child(child), signal).unwrap();
}

/// The status and body of the response.
pub fn http(at: SocketAddr, method: &str, path: &str) -> Option<(u16, String)> {
    let mut stream = TcpStream::connect_timeout(&at, TIMEOUT).ok()?;
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream
        .write_all(format!("{method} {path} HTTP/1.1\r\nHost: {at}\r\nConnection: close\r\n\r\n").as_bytes())
        .ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;
    let (head, body) = response.split_once("\r\n\r\n")?;
    Some((head.split(' ').nth(1)?.parse().ok()?, body.into()))
}

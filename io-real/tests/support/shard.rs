//! Replicas and an edge as processes, with their files in one temporary folder.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use tigerchat_core::types::RELEASE;

use super::Folder;
use super::port::free_port;
use super::process::{Process, ask, key, rpc, tigerchat, wait_until};

pub const CLUSTER: &str = "d15c00d15c00d15c00d15c00d15c00d1";

pub struct Shard {
    pub folder: PathBuf,
    /// Replicas that the shard began with.
    initial_replicas: usize,
    addresses: Vec<SocketAddr>,
    pub replicas: Vec<Option<Process>>,
    pub edge: Option<(SocketAddr, Process)>,
    pub token: String,
    pub published: u64,
    /// Dropped last, after the processes that use it.
    temporary: Folder,
}

impl Shard {
    pub fn start(name: &str) -> Self {
        let mut this = Self::formatted(name);
        (0..3).for_each(|replica| this.begin(replica));
        this.start_edge();
        this
    }

    /// Formats three replicas without starting them.
    pub fn formatted(name: &str) -> Self {
        Self::formatted_of(name, 3)
    }

    /// Formats `initial_replicas` replicas without starting them.
    pub fn formatted_of(name: &str, initial_replicas: usize) -> Self {
        let temporary = Folder::new(name);
        let folder = temporary.0.clone();
        let printed = tigerchat().args(["token", "ada"]).output().unwrap().stdout;
        let printed = String::from_utf8(printed).unwrap();
        let after =
            |word: &str| printed.lines().find_map(|line| line.strip_prefix(word)).unwrap().trim().to_string();
        let token = after("token");
        std::fs::write(folder.join("tokens"), after("line")).unwrap();
        let addresses = (0..initial_replicas).map(|_| free_port()).collect();
        let replicas = (0..initial_replicas).map(|_| None).collect();
        let this = Self {
            folder,
            initial_replicas,
            addresses,
            replicas,
            edge: None,
            token,
            published: 0,
            temporary,
        };
        let count = initial_replicas.to_string();
        (0..initial_replicas).for_each(|replica| this.format(replica, &["--replicas", &count]));
        this
    }

    /// Starts one of the initial replicas.
    pub fn begin(&mut self, replica: usize) {
        self.replicas[replica] = Some(self.run(replica, &["--peers", &self.peers()]));
    }

    pub fn file(&self, replica: usize) -> PathBuf {
        self.folder.join(format!("replica-{replica}.tigerchat"))
    }

    pub fn peers(&self) -> String {
        self.addresses[..self.initial_replicas].iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
    }

    pub fn format(&self, replica: usize, options: &[&str]) {
        let made = tigerchat()
            .args(["format", "--cluster", CLUSTER, "--replica", &replica.to_string(), "--size", "dev"])
            .args(options)
            .arg(self.file(replica))
            .stdout(Stdio::null())
            .status();
        assert!(made.unwrap().success());
    }

    pub fn run(&self, replica: usize, options: &[&str]) -> Process {
        let started =
            tigerchat().arg("start").arg(self.file(replica)).args(options).stdout(Stdio::null()).spawn();
        Process(started.unwrap())
    }

    pub fn start_edge(&mut self) {
        self.start_edge_of(CLUSTER, &self.peers());
    }

    pub fn start_edge_of(&mut self, cluster: &str, replicas: &str) {
        self.run_edge(tigerchat(), cluster, replicas);
    }

    /// Starts an edge with a limit on open files.
    pub fn start_edge_within(&mut self, open_files: u32) {
        let mut limited = Command::new("sh");
        limited.args(["-c", &format!("ulimit -n {open_files} && exec \"$0\" \"$@\"")]);
        limited.arg(tigerchat().get_program());
        self.run_edge(limited, CLUSTER, &self.peers());
    }

    fn run_edge(&mut self, mut tigerchat: Command, cluster: &str, replicas: &str) {
        let at = free_port();
        let edge = tigerchat
            .args(["edge", "--cluster", cluster, "--replicas", replicas, "--size", "dev"])
            .args(["--listen", &at.to_string(), "--tokens"])
            .arg(self.folder.join("tokens"))
            .stdout(Stdio::null())
            .spawn();
        self.edge = Some((at, Process(edge.unwrap())));
    }

    /// Formats and starts a standby, which knows no peers.
    pub fn join(&mut self) -> (usize, SocketAddr) {
        let (replica, at) = (self.replicas.len(), free_port());
        self.addresses.push(at);
        self.format(replica, &["--standby"]);
        let process = self.run(replica, &["--listen", &at.to_string()]);
        self.replicas.push(Some(process));
        (replica, at)
    }

    /// Runs an operator command of one or more words. Returns its output, or its error.
    pub fn operate(&self, command: &str, options: &[&str]) -> Result<String, String> {
        let output = tigerchat()
            .args(command.split(' '))
            .args(["--cluster", CLUSTER, "--replicas", &self.peers()])
            .args(options)
            .output()
            .unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
    }

    /// The roles of all members, by id.
    pub fn roles(&self) -> Vec<(usize, String)> {
        let shown = self.operate("members", &[]).unwrap();
        let rows = shown.lines().filter_map(|line| line.strip_prefix("replica "));
        rows.map(|row| {
            let mut words = row.split_whitespace();
            (words.next().unwrap().parse().unwrap(), words.next().unwrap().to_string())
        })
        .collect()
    }

    pub fn rpc(&self, command: &Value) -> Option<Value> {
        rpc(self.edge.as_ref().expect("started").0, &self.token, command)
    }

    /// The edge's response to a GET request.
    pub fn get(&self, path: &str) -> Value {
        ask(self.edge.as_ref().expect("started").0, &self.token, &format!("GET {path}"), "").unwrap()
    }

    /// Waits until a new shard runs the newest release, so that no upgrade comes between a test's ops.
    pub fn await_upgrades(&self) {
        let newest = format!("voters, release {RELEASE}");
        wait_until("the shard has upgraded", || {
            self.operate("members", &[]).is_ok_and(|shown| shown.contains(&newest))
        });
    }

    pub fn open_room(&self) {
        wait_until("the room is open", || {
            let reply = self.rpc(&json!({"id": 1, "room_open": {"room": "general"}}));
            reply.is_some_and(|reply| reply.get("room_open").is_some())
        });
    }

    /// Publishes one message, retrying with the same key until it is acknowledged with the next sequence number.
    pub fn publish(&mut self, body: &Value) {
        self.published += 1;
        let key = key(self.published);
        let command = json!({"id": 1, "publish": {"room": "general", "key": key, "body": body}});
        let seq = self.published.to_string();
        wait_until("a message is acknowledged", || {
            let reply = self.rpc(&command);
            reply.is_some_and(|reply| reply["publish"]["seq"] == json!(seq))
        });
    }
}

impl Drop for Shard {
    fn drop(&mut self) {
        self.edge = None;
        self.replicas.clear();
    }
}

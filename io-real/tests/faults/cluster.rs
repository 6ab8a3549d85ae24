//! Replica processes (usually three) and two edges on loopback, with operator commands and fault injection.

use std::fs::File;
use std::net::SocketAddr;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tigerchat_core::offline::{FileBlocks, Stopped, verify};
use tigerchat_core::store::grid::block::{self, Kind};
use tigerchat_core::store::layout::{Layout, SUPERBLOCK_ZONE};
use tigerchat_core::store::superblock::Superblock;

use crate::port::free_port;
use crate::proxy::Proxy;
use crate::traffic::wait_until;

const CLUSTER: &str = "c0ffee00c0ffee00c0ffee00c0ffee00";
pub const REPLICAS: usize = 3;
pub const EDGES: usize = 2;
/// The default of `start --scrub-cycle`.
pub const SCRUB_CYCLE: &str = "1d";

fn tigerchat() -> Command {
    Command::new(env!("CARGO_BIN_EXE_tigerchat"))
}

/// A process that does not outlive the row.
struct Process(Child);

impl Process {
    fn id(&self) -> Pid {
        Pid::from_child(&self.0)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The proxies through which the processes reach each other.
pub struct Links {
    /// `replicas[from][to]`, for `from < to`: a replica dials those with a higher id.
    replicas: Vec<Vec<Option<Proxy>>>,
    /// `edges[edge][replica]`.
    edges: Vec<Vec<Proxy>>,
}

impl Links {
    fn new(peers: &[SocketAddr]) -> Self {
        let dial = |from: usize| {
            (0..peers.len()).map(|to| (from < to).then(|| Proxy::to(peers[to]))).collect::<Vec<_>>()
        };
        Self {
            replicas: (0..peers.len()).map(dial).collect(),
            edges: (0..EDGES).map(|_| peers.iter().map(|peer| Proxy::to(*peer)).collect()).collect(),
        }
    }

    /// Frames from one replica to another are held back; the other way is open.
    pub fn cut(&self, from: usize, to: usize, cut: bool) {
        match &self.replicas[from.min(to)][from.max(to)] {
            Some(proxy) if from < to => proxy.cut_forward(cut),
            Some(proxy) => proxy.cut_back(cut),
            None => {}
        }
    }

    pub fn all_of(&self, replica: usize) -> impl Iterator<Item = &Proxy> {
        let touches = move |from: usize, to: usize| from == replica || to == replica;
        let rows = self.replicas.iter().enumerate();
        rows.flat_map(move |(from, row)| {
            row.iter()
                .enumerate()
                .filter(move |(to, _)| touches(from, *to))
                .filter_map(|(_, proxy)| proxy.as_ref())
        })
    }

    pub fn of_edges(&self, replica: usize) -> impl Iterator<Item = &Proxy> {
        self.edges.iter().map(move |row| &row[replica])
    }
}

/// The parsed output of `tigerchat members`.
#[derive(Debug, Default)]
pub struct Status {
    pub committed: u64,
    /// The members that are reachable and have acknowledged an op.
    pub members: Vec<Member>,
}

impl Status {
    pub fn primary(&self) -> Option<usize> {
        self.members.iter().find(|member| member.role == "primary").map(|member| member.id)
    }
}

#[derive(Debug)]
pub struct Member {
    pub id: usize,
    pub role: String,
    /// The op that its most recently heard process acknowledged.
    pub acknowledged: u64,
    /// A lower bound on when it was last heard.
    pub last_seen: Instant,
}

pub struct Cluster {
    pub folder: PathBuf,
    /// How many replicas it began with.
    initial_replicas: usize,
    /// The `--size` of `format` and `edge`.
    size: &'static str,
    /// The `--scrub-cycle` of `start`.
    scrub_cycle: &'static str,
    /// The `--key` option, if the files are encrypted.
    pub key: Vec<String>,
    addresses: Vec<SocketAddr>,
    replicas: Vec<Option<Process>>,
    /// The edges' client addresses.
    pub edges: Vec<SocketAddr>,
    edge_processes: Vec<Process>,
    pub token: String,
    pub links: Option<Links>,
}

/// Creates a master key if the size requires encryption.
fn sealed_with(size: &str, folder: &Path) -> Vec<String> {
    if size == "dev" {
        return Vec::new();
    }
    let key = folder.join("key");
    let made = tigerchat().args(["key", "make"]).arg(&key).stdout(Stdio::null()).status().unwrap();
    assert!(made.success());
    vec!["--key".into(), key.display().to_string()]
}

fn list(addresses: impl IntoIterator<Item = SocketAddr>) -> String {
    addresses.into_iter().map(|address| address.to_string()).collect::<Vec<_>>().join(",")
}

impl Cluster {
    /// `proxied` routes all links through proxies. That adds latency, so only link faults use it.
    pub fn start(
        name: &str,
        initial_replicas: usize,
        proxied: bool,
        size: &'static str,
        scrub_cycle: &'static str,
    ) -> Self {
        let folder = std::env::temp_dir().join(format!("tigerchat-faults-{}-{name}", std::process::id()));
        std::fs::create_dir_all(&folder).unwrap();
        let addresses: Vec<SocketAddr> = (0..initial_replicas).map(|_| free_port()).collect();
        let printed = tigerchat().args(["token", "tester"]).output().unwrap().stdout;
        let printed = String::from_utf8(printed).unwrap();
        let after =
            |word: &str| printed.lines().find_map(|line| line.strip_prefix(word)).unwrap().trim().to_string();
        std::fs::write(folder.join("tokens"), after("line")).unwrap();
        let mut this = Self {
            links: proxied.then(|| Links::new(&addresses)),
            key: sealed_with(size, &folder),
            folder,
            initial_replicas,
            size,
            scrub_cycle,
            addresses,
            replicas: Vec::new(),
            edges: Vec::new(),
            edge_processes: Vec::new(),
            token: after("token"),
        };
        for replica in 0..initial_replicas {
            this.format(replica, &["--replicas", &initial_replicas.to_string()]);
            this.replicas.push(None);
            this.start_replica(replica);
        }
        (0..EDGES).for_each(|edge| this.start_edge(edge));
        this
    }

    pub fn file(&self, replica: usize) -> PathBuf {
        self.folder.join(format!("replica-{replica}.tigerchat"))
    }

    /// A replica's `--tell-checkpoints` file.
    pub fn checkpoints_of(&self, replica: usize) -> PathBuf {
        self.folder.join(format!("replica-{replica}.working"))
    }

    fn format(&self, replica: usize, options: &[&str]) {
        let made = tigerchat()
            .args(["format", "--cluster", CLUSTER, "--replica", &replica.to_string(), "--size", self.size])
            .args(options)
            .args(&self.key)
            .arg(self.file(replica))
            .stdout(Stdio::null())
            .status();
        assert!(made.unwrap().success());
    }

    /// Appends the process's log to a file, for failure reports.
    fn spawn(&self, name: &str, command: &mut Command) -> Process {
        let log = File::options().create(true).append(true).open(self.folder.join(name)).unwrap();
        Process(command.stdout(Stdio::null()).stderr(log).spawn().unwrap())
    }

    pub fn start_replica(&mut self, replica: usize) {
        let peers = list((0..self.initial_replicas).map(|to| {
            match &self.links {
                Some(links) => links.replicas[replica.min(self.initial_replicas - 1)][to]
                    .as_ref()
                    .map_or(self.addresses[to], Proxy::address),
                None => self.addresses[to],
            }
        }));
        let mut start = Command::new(env!("CARGO_BIN_EXE_tigerchat"));
        start.arg("start");
        start.arg(self.file(replica)).args(&self.key);
        // Created now, so that `bench` can open it at once.
        File::create(self.checkpoints_of(replica)).unwrap();
        start.arg("--tell-checkpoints").arg(self.checkpoints_of(replica));
        start.args(["--scrub-cycle", self.scrub_cycle]);
        if replica < self.initial_replicas {
            start.args(["--peers", &peers]);
        } else {
            start.args(["--listen", &self.addresses[replica].to_string()]);
        }
        let process = self.spawn(&format!("replica-{replica}.said"), &mut start);
        self.replicas[replica] = Some(process);
    }

    fn start_edge(&mut self, edge: usize) {
        let replicas = match &self.links {
            Some(links) => list(links.edges[edge].iter().map(Proxy::address)),
            None => list(self.addresses.iter().copied()),
        };
        let at = free_port();
        let mut command = tigerchat();
        command
            .args(["edge", "--cluster", CLUSTER, "--replicas", &replicas, "--size", self.size])
            .args(["--listen", &at.to_string(), "--tokens"])
            .arg(self.folder.join("tokens"));
        let process = self.spawn(&format!("edge-{edge}.said"), &mut command);
        self.edges.push(at);
        self.edge_processes.push(process);
    }

    /// Sends `SIGKILL`, so nothing is flushed and no peer is notified.
    pub fn kill(&mut self, replica: usize) {
        self.replicas[replica] = None;
    }

    /// Whether the process exited by itself.
    pub fn has_ended(&mut self, replica: usize) -> bool {
        self.replicas[replica].as_mut().is_none_or(|process| process.0.try_wait().unwrap().is_some())
    }

    pub fn running(&self, replica: usize) -> Pid {
        self.replicas[replica].as_ref().expect("it runs").id()
    }

    pub fn freeze(&self, replica: usize) {
        kill_process(self.running(replica), Signal::STOP).expect("our own child");
    }

    pub fn thaw(&self, replica: usize) {
        kill_process(self.running(replica), Signal::CONT).expect("our own child");
    }

    /// Makes every write of this process fail, or undoes that.
    pub fn fill_disk(&self, replica: usize, full: bool) {
        self.limit_files(replica, full.then_some(0));
    }

    /// Keeps the file from growing, like a full disk: writes to the preallocated log succeed, and checkpoint blocks fail.
    pub fn stop_growth(&self, replica: usize) {
        self.limit_files(replica, Some(self.layout(replica).hot_size()));
    }

    #[cfg(not(target_os = "linux"))]
    fn limit_files(&self, _replica: usize, _bytes: Option<u64>) {
        panic!("this case needs Linux, where the limits of a running process can be changed");
    }

    #[cfg(target_os = "linux")]
    fn limit_files(&self, replica: usize, bytes: Option<u64>) {
        use rustix::process::{Resource, Rlimit, prlimit};

        let limit = Rlimit { current: bytes, maximum: None };
        prlimit(Some(self.running(replica)), Resource::Fsize, limit).expect("a soft limit of our own child");
    }

    pub fn layout(&self, replica: usize) -> Layout {
        let mut zone = vec![0; SUPERBLOCK_ZONE];
        File::open(self.file(replica)).unwrap().read_exact_at(&mut zone, 0).unwrap();
        Superblock::open(&zone).unwrap().config.layout
    }

    /// A block of this kind that the replica's checkpoint references. The file may be in use, so a read that overlaps a
    /// new checkpoint is retried.
    pub fn block_of(&self, replica: usize, kind: Kind) -> u64 {
        let (file, grid) = (File::open(self.file(replica)).unwrap(), self.layout(replica).grid());
        let mut found = None;
        wait_until("a checkpoint has such a block", || {
            let mut read = |offset, into: &mut [u8]| file.read_exact_at(into, offset).is_ok();
            let Ok(stopped) = Stopped::read(&mut read) else { return false };
            let mut blocks = FileBlocks::new(&stopped.superblock.config, &mut read);
            found = stopped.references().copied().find(|reference| {
                let payload = blocks.read(reference).ok();
                let block = payload.and_then(|payload| block::check(&grid, reference, payload).ok());
                block.is_some_and(|block| block.kind == kind)
            });
            found.is_some()
        });
        found.expect("waited for").address
    }

    /// Whether this block of the checkpoint (or, without one, any block) is damaged. `None` if a new checkpoint
    /// overlapped the read.
    pub fn is_damaged(&self, replica: usize, block: Option<u64>) -> Option<bool> {
        let file = File::open(self.file(replica)).unwrap();
        let verified = verify(&mut |offset, into| file.read_exact_at(into, offset).is_ok()).ok()?;
        let mut damaged = verified.damaged.iter().map(|reference| reference.address);
        let found = damaged.any(|address| block.is_none_or(|block| block == address));
        verified.is_complete.then_some(found)
    }

    /// Whether the superblock, the entries after the checkpoint, and the blocks are all intact.
    pub fn is_intact(&self, replica: usize) -> bool {
        let file = File::open(self.file(replica)).unwrap();
        let mut read = |offset, into: &mut [u8]| file.read_exact_at(into, offset).is_ok();
        let mut zone = vec![0; SUPERBLOCK_ZONE];
        let copies = read(0, &mut zone) && Superblock::read_copies(&zone).iter().all(Result::is_ok);
        let log = Stopped::read(&mut read).is_ok_and(|stopped| stopped.log().all(|(_, _, intact)| intact));
        copies && log && self.is_damaged(replica, None) == Some(false)
    }

    /// How much corruption the replica has reported in its log.
    pub fn corruption_reported(&self, replica: usize) -> u64 {
        let log = self.folder.join(format!("replica-{replica}.said"));
        let log = std::fs::read_to_string(log).unwrap_or_default();
        let mut counts = log.lines().filter_map(|line| Some(line.split_once(" damaged=")?.1));
        counts.next_back().map_or(0, |rest| rest.split(' ').next().unwrap().parse().unwrap())
    }

    /// Runs `transfer-leader`, and returns how long the transfer took.
    pub fn transfer_leader(&self, to: usize) -> Duration {
        let done = self.operate("transfer-leader", &["--to", &to.to_string(), "--json"]);
        let done = done.unwrap_or_else(|error| panic!("transfer-leader: {error}"));
        let done: Value = serde_json::from_str(&done).unwrap();
        Duration::from_secs_f64(done["took_ms"].as_f64().expect("a time") / 1000.0)
    }

    /// Corrupts one byte on disk.
    pub fn flip(&self, replica: usize, offset: u64) {
        let file = File::options().read(true).write(true).open(self.file(replica)).unwrap();
        let mut byte = [0];
        file.read_exact_at(&mut byte, offset).unwrap();
        file.write_all_at(&[byte[0] ^ 0x10], offset).unwrap();
        file.sync_all().unwrap();
    }

    /// Replaces a replica whose disk is lost with a new one under a new id.
    pub fn replace(&mut self, lost: usize) -> usize {
        let (new, at) = (self.replicas.len(), free_port());
        self.addresses.push(at);
        self.replicas.push(None);
        self.format(new, &["--standby"]);
        self.start_replica(new);
        let output = self.operate(
            "replace-replica",
            &["--lost", &lost.to_string(), "--replica", &new.to_string(), "--address", &at.to_string()],
        );
        output.unwrap_or_else(|error| panic!("replace-replica: {error}"));
        new
    }

    /// The output of an operator command, or its error.
    pub fn operate(&self, command: &str, options: &[&str]) -> Result<String, String> {
        let ids = self.addresses.iter().enumerate().map(|(id, address)| format!("{id}={address}"));
        let known = ids.collect::<Vec<_>>().join(",");
        let output = tigerchat()
            .args(command.split(' '))
            .args(["--cluster", CLUSTER, "--replicas", &known])
            .args(options)
            .output()
            .unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
    }

    /// The state of all members, if any replica answers.
    pub fn status(&self) -> Status {
        let asked = Instant::now();
        let shown = self.operate("members", &[]).unwrap_or_default();
        let mut status = Status::default();
        for line in shown.lines() {
            let words: Vec<&str> = line.split_whitespace().collect();
            match words[..] {
                ["members", _, "view", _, "op", committed, ..] => {
                    status.committed = committed.parse().unwrap();
                }
                ["replica", id, role, "acknowledged", "op", op, "heard", ms, ..] => {
                    let (id, acknowledged) = (id.parse().unwrap(), op.parse().unwrap());
                    let last_seen = asked - Duration::from_millis(ms.parse().unwrap());
                    status.members.push(Member { id, role: role.into(), acknowledged, last_seen });
                }
                _ => {}
            }
        }
        status
    }

    /// The replicas that should be running.
    pub fn alive(&self) -> Vec<usize> {
        (0..self.replicas.len()).filter(|replica| self.replicas[*replica].is_some()).collect()
    }

    /// The publisher's number in each message of the room, read from a replica's file. A gap or duplicate is an error.
    pub fn log_of(&self, replica: usize, room: &str) -> Result<Vec<u64>, String> {
        let file = self.file(replica);
        let output = tigerchat().arg("inspect").arg(&file).args(["--log", "--json"]).output().unwrap();
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr).trim().into());
        }
        let text = String::from_utf8(output.stdout).map_err(|_| "not UTF-8")?;
        let mut log = Vec::new();
        for line in text.lines() {
            let row: Value = serde_json::from_str(line).map_err(|error| error.to_string())?;
            if row["room"] != json!(room) || row.get("seq").is_none() {
                continue;
            }
            if row["seq"] != json!(log.len() + 1) {
                return Err(format!("expected message {} of the room, found {}", log.len() + 1, row["seq"]));
            }
            log.push(number_in(row["body"].as_str().unwrap_or_default())?);
        }
        Ok(log)
    }

    pub fn stop_edges(&mut self) {
        self.edge_processes.clear();
    }

    /// The last log lines of each process.
    pub fn log_tails(&self) -> String {
        let mut log = String::new();
        let mut files: Vec<PathBuf> =
            std::fs::read_dir(&self.folder).unwrap().map(|file| file.unwrap().path()).collect();
        files.sort();
        for file in files.iter().filter(|file| file.extension().is_some_and(|kind| kind == "said")) {
            log += &last_lines(file);
        }
        log
    }
}

fn last_lines(file: &Path) -> String {
    let name = file.file_stem().unwrap_or_default().to_string_lossy().into_owned();
    let text = std::fs::read_to_string(file).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    let from = lines.len().saturating_sub(12);
    lines[from..].iter().map(|line| format!("  {name}: {line}\n")).collect()
}

fn number_in(body: &str) -> Result<u64, String> {
    let body: Value = serde_json::from_str(body).map_err(|error| error.to_string())?;
    let number = body["text"].as_str().and_then(|text| text.parse().ok());
    number.ok_or_else(|| format!("expected a number in the message's text, found {body}"))
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.edge_processes.clear();
        self.replicas.clear();
        let _ = std::fs::remove_dir_all(&self.folder);
    }
}

//! The processes and the data folder of one cluster.
//!
//! Invariant: dropping [`Servers`] kills its processes and removes its folder. A signal becomes an error in whatever
//! waits, so that it drops them too.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::ops::Range;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use tempfile::TempDir;

use crate::repository::{Outcome, target};

pub(super) const NODES: usize = 3;
const PORTS_PER_NODE: u16 = 4;
/// Below the ephemeral ports, which the load generator's own connections take.
const PORTS: Range<u16> = 24_000..32_000;
const OPEN_FILES_MIN: u64 = 8_192;
const START_MAX: Duration = Duration::from_secs(180);
const START_POLL: Duration = Duration::from_millis(100);
/// The disk has settled when no flush has taken [`STALL`] for [`CALM`]. Some never do.
const STALL: Duration = Duration::from_millis(50);
const CALM: Duration = Duration::from_secs(4);
const SETTLING_MAX: Duration = Duration::from_secs(40);
const LOG_LINES_SHOWN: usize = 8;

static IS_INTERRUPTED: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

/// Catches the signals that end a program, and raises the limit on open files, which the servers inherit.
pub(super) fn prepare_process() -> Outcome<()> {
    for signal in [SIGINT, SIGTERM, SIGHUP] {
        signal_hook::flag::register(signal, Arc::clone(&IS_INTERRUPTED))?;
    }
    let maximum = getrlimit(Resource::Nofile).maximum;
    if maximum.is_some_and(|maximum| maximum < OPEN_FILES_MIN) {
        return Err(format!("the hard limit on open files (`ulimit -Hn`) is below {OPEN_FILES_MIN}").into());
    }
    Ok(setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?)
}

pub(super) fn check_interrupt() -> Outcome<()> {
    if IS_INTERRUPTED.load(Ordering::Relaxed) { Err("interrupted".into()) } else { Ok(()) }
}

pub(super) fn random_secret() -> Outcome<u128> {
    let mut secret = [0; 16];
    File::open("/dev/urandom")?.read_exact(&mut secret)?;
    Ok(u128::from_le_bytes(secret))
}

/// Creates a file that only its owner can read.
pub(super) fn write_secret(path: &Path, secret: &str) -> Outcome<()> {
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    Ok(file.write_all(secret.as_bytes())?)
}

pub(super) struct Servers {
    children: Vec<Child>,
    first_port: u16,
    folder: TempDir,
}

impl Servers {
    pub(super) fn new() -> Outcome<Self> {
        // Not the system's temporary folder, which may be in memory, where a flush costs nothing.
        fs::create_dir_all(target())?;
        let folder = tempfile::Builder::new().prefix("compare-").tempdir_in(target())?;
        let count = PORTS_PER_NODE * NODES as u16;
        let is_free = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
        let first = PORTS.step_by(count.into()).find(|first| (*first..first + count).all(is_free));
        Ok(Self { children: Vec::new(), first_port: first.ok_or("no ports are free")?, folder })
    }

    pub(super) fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// One of a node's consecutive addresses.
    pub(super) fn address(&self, node: usize, offset: u16) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, self.first_port + PORTS_PER_NODE * node as u16 + offset))
    }

    /// Starts the next node.
    pub(super) fn spawn(&mut self, command: &mut Command) -> Outcome<()> {
        let log = File::create(self.folder().join(format!("{}.log", self.children.len())))?;
        let child = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn();
        let program = command.get_program().display();
        self.children.push(child.map_err(|error| format!("cannot run {program}: {error}"))?);
        Ok(())
    }

    pub(super) fn kill(&mut self, node: usize) -> Outcome<()> {
        Ok(self.children[node].kill()?)
    }

    /// Repeats `attempt` until it succeeds, a server exits or the time for starting is over.
    pub(super) fn wait_for<T>(&mut self, mut attempt: impl FnMut() -> Outcome<T>) -> Outcome<T> {
        let began = Instant::now();
        loop {
            let error = match attempt() {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            check_interrupt()?;
            if self.children.iter_mut().any(|child| !matches!(child.try_wait(), Ok(None))) {
                return Err(format!("a server exited{}", self.logs()).into());
            }
            if began.elapsed() > START_MAX {
                return Err(format!("not ready after {START_MAX:?}: {error}{}", self.logs()).into());
            }
            std::thread::sleep(START_POLL);
        }
    }

    /// Waits until flushes are prompt. A virtual disk can stall for many seconds after large files were written or removed.
    pub(super) fn let_disk_settle(&self) -> Outcome<()> {
        let (probe, began) = (self.probe()?, Instant::now());
        let mut calm_since = began;
        while calm_since.elapsed() < CALM {
            check_interrupt()?;
            if began.elapsed() > SETTLING_MAX {
                eprintln!("the disk still stalls after {SETTLING_MAX:?}, so expect noisy figures");
                break;
            }
            if probe(STALL / 5)? >= STALL {
                calm_since = Instant::now();
            }
        }
        Ok(())
    }

    /// A function that waits for some time, and then times a small write and its flush on the servers' disk.
    pub(super) fn probe(&self) -> Outcome<impl Fn(Duration) -> std::io::Result<Duration> + use<>> {
        let file = tempfile::tempfile_in(self.folder())?;
        Ok(move |pause| {
            std::thread::sleep(pause);
            let began = Instant::now();
            file.write_all_at(&[1; 4096], 0).and_then(|()| file.sync_data()).map(|()| began.elapsed())
        })
    }

    pub(super) fn process_ids(&self) -> impl Iterator<Item = u32> {
        self.children.iter().map(Child::id)
    }

    /// The end of each server's log, to follow an error message.
    pub(super) fn logs(&self) -> String {
        let mut shown = String::new();
        for node in 0..self.children.len() {
            let log = fs::read_to_string(self.folder().join(format!("{node}.log"))).unwrap_or_default();
            for line in log.lines().skip(log.lines().count().saturating_sub(LOG_LINES_SHOWN)) {
                shown += &format!("\n  node {node}: {line}");
            }
        }
        shown
    }

    /// The resident memory of all servers.
    pub(super) fn resident_kib(&self) -> Outcome<f64> {
        let resident = |child: &Child| -> Outcome<f64> {
            let status = fs::read_to_string(format!("/proc/{}/status", child.id()))?;
            let kib = status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.strip_suffix("kB"));
            Ok(kib.ok_or("a server has exited")?.trim().parse()?)
        };
        self.children.iter().map(resident).sum()
    }

    /// The CPU time of each of the servers' threads. `stat` has only hundredths of a second, too coarse for idling.
    fn cpu_times(&self) -> Outcome<BTreeMap<PathBuf, u64>> {
        let mut nanos = BTreeMap::new();
        for id in self.process_ids() {
            for thread in fs::read_dir(format!("/proc/{id}/task"))? {
                let file = thread?.path().join("schedstat");
                if let Ok(times) = fs::read_to_string(&file) {
                    nanos.insert(file, times.split(' ').next().unwrap_or_default().parse()?);
                }
            }
        }
        Ok(nanos)
    }

    /// The CPU time of all servers during `wait`. A thread that ends meanwhile has been idle, and is left out.
    pub(super) fn cpu_during(&self, wait: impl FnOnce() -> Outcome<()>) -> Outcome<Duration> {
        let before = self.cpu_times()?;
        wait()?;
        let used = |(thread, nanos): (PathBuf, u64)| nanos.saturating_sub(*before.get(&thread).unwrap_or(&0));
        Ok(Duration::from_nanos(self.cpu_times()?.into_iter().map(used).sum()))
    }

    /// The CPU use of all servers during `wait`, in percent of one core.
    pub(super) fn cpu_percent(&self, wait: impl FnOnce() -> Outcome<()>) -> Outcome<f64> {
        let began = Instant::now();
        Ok(100.0 * self.cpu_during(wait)?.div_duration_f64(began.elapsed()))
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        for child in &mut self.children {
            // Both fail only for a process that has been reaped already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_start_shows_the_log_and_leaves_nothing_behind() {
        let mut servers = Servers::new().unwrap();
        servers.spawn(Command::new("sleep").arg("60")).unwrap();
        servers.spawn(Command::new("echo").arg("bad setting")).unwrap();
        let error = servers.wait_for::<()>(|| Err("not yet".into())).unwrap_err();
        assert_eq!(error.to_string(), "a server exited\n  node 1: bad setting");
        let (folder, process) = (servers.folder().to_owned(), format!("/proc/{}", servers.children[0].id()));
        assert!(folder.exists() && Path::new(&process).exists());
        drop(servers);
        assert!(!folder.exists() && !Path::new(&process).exists());
    }
}

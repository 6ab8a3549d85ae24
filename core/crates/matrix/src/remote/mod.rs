//! The requests that the homeserver forwards to another server, which may never answer. Workers send them, so no link waits.
//!
//! Invariant: a server has at most one worker, and neither downloads, nor the other jobs, nor servers that have failed have them all.

pub(crate) mod files;
pub(crate) mod invitations;
pub(crate) mod member_lock;

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;

use serde::{Deserialize, Serialize};

use crate::failure::{Code, Result};
use crate::inbound::members::set_name;
use crate::keys::digest;
use crate::scheduler::{NEVER, Task};
use crate::shared::{Port, Shared};
use crate::store::{Table, ordered};

/// Fewer than the calls that failing tasks may use, so that those still get some.
pub(crate) const WORKERS: u8 = 10;
/// The most workers for downloads, and the most for the other jobs.
const SHARE_MAX: usize = 6;
const RETRYING_MAX: usize = 3;
/// The most doublings of the pause after a server's failure.
const DOUBLINGS_MAX: u32 = 10;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Job {
    Invite { link: u64, user: String },
    Decline { room: String, ghost: String },
    CopyName { user: String },
    Fetch { link: u64, event: String },
}

impl Job {
    fn is_download(&self) -> bool {
        matches!(self, Self::Fetch { .. })
    }
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Row {
    job: Job,
    /// It differs each time that the job is added.
    nonce: u64,
}

#[derive(Debug, Default)]
struct Outage {
    failures: u32,
    retry_at: u64,
    /// The key of the job that has failed last. The server's other jobs come first.
    last: String,
    is_download: bool,
}

#[derive(Debug)]
struct Attempt {
    is_download: bool,
    slow_at: u64,
}

/// The state of the workers. A server is named by the hash in its jobs' keys.
#[derive(Debug, Default)]
pub(crate) struct Servers {
    in_flight: BTreeMap<String, Attempt>,
    outages: BTreeMap<String, Outage>,
}

impl Servers {
    fn may_begin(&self, server: &str, is_download: bool) -> bool {
        let share = self.in_flight.values().filter(|it| it.is_download == is_download).count();
        share < SHARE_MAX && !self.in_flight.contains_key(server)
    }

    fn is_failing(&self, server: &str, now: u64) -> bool {
        self.outages.contains_key(server) || self.in_flight.get(server).is_some_and(|it| now >= it.slow_at)
    }
}

struct Assignment {
    server: String,
    key: String,
    row: Row,
}

fn jobs(shared: &Shared) -> Table<'_, Row> {
    shared.tables.table("remote")
}

fn jobs_of<'a>(shared: &'a Shared, server: &str) -> Table<'a, Row> {
    shared.tables.table(format_args!("remote/{server}"))
}

fn server_of(user: &str) -> String {
    ordered(digest(&[user.split_once(':').map_or("", |it| it.1)]))
}

/// How long a link waits for another server.
fn patience(shared: &Shared) -> u64 {
    shared.timing.pause_max * 3 / 5
}

fn poll_interval(shared: &Shared) -> u64 {
    shared.timing.pause_max.div_ceil(100)
}

fn wake_workers(shared: &Shared) {
    (0..WORKERS).for_each(|worker| shared.wake(Task::Remote(worker)));
}

/// Stores a job that needs the server of `user`.
pub(crate) fn add(shared: &Shared, user: &str, job: Job) {
    let key = ordered(digest(&[&serde_json::to_string(&job).expect("it is plain data")]));
    jobs_of(shared, &server_of(user)).put(&key, &Row { job, nonce: shared.random() });
    wake_workers(shared);
}

pub(crate) async fn work(port: Port) {
    port.logged_in().await;
    // An older database may have links that have ended.
    while !port.registry.borrow().is_merged {
        port.sleep(port.timing.pause_max / 25).await;
    }

    loop {
        match next_assignment(&port) {
            Some(assignment) => run(&port, assignment).await,
            None => port.wait(next_retry(&port)).await,
        }
    }
}

fn next_retry(shared: &Shared) -> u64 {
    let servers = shared.servers.borrow();
    servers.outages.values().map(|it| it.retry_at).filter(|it| *it > shared.now()).min().unwrap_or(NEVER)
}

fn next_assignment(shared: &Shared) -> Option<Assignment> {
    let servers = shared.servers.borrow();
    let mut from = String::new();
    while let Some((key, row)) = jobs(shared).from(&from, 1).pop() {
        let (server, key) = key.split_once('/')?;
        if servers.may_begin(server, row.job.is_download()) && !servers.outages.contains_key(server) {
            return Some(Assignment { server: server.into(), key: key.into(), row });
        }
        // `0` follows `/`.
        from = format!("{server}0");
    }

    let retrying = servers.in_flight.keys().filter(|it| servers.outages.contains_key(*it)).count();
    let waiting = servers.outages.iter().filter(|it| servers.may_begin(it.0, it.1.is_download));
    let (server, outage) = waiting.min_by_key(|it| it.1.retry_at)?;
    if outage.retry_at > shared.now() || retrying >= RETRYING_MAX {
        return None;
    }

    let jobs = jobs_of(shared, server);
    let (key, row) = jobs.after(&outage.last, 1).pop().or_else(|| jobs.first())?;
    Some(Assignment { server: server.clone(), key, row })
}

async fn run(port: &Port, Assignment { server, key, row }: Assignment) {
    let is_download = row.job.is_download();
    let attempt = Attempt { is_download, slow_at: port.now() + patience(port) };
    port.servers.borrow_mut().in_flight.insert(server.clone(), attempt);

    let mut result = execute(port, &row.job).await;
    while let Some(failure) = result.as_ref().err().filter(|it| it.is(Code::HomeserverRateLimited)) {
        port.back_off(1, failure).await;
        result = execute(port, &row.job).await;
    }

    let mut servers = port.servers.borrow_mut();
    servers.in_flight.remove(&server);
    let failures = servers.outages.remove(&server).map_or(0, |it| it.failures);
    let has_failed = result.is_err_and(|it| it.temporary);

    // An invitation stays for as long as its user is a member. A download counts its own attempts.
    let is_given_up = failures >= DOUBLINGS_MAX && !matches!(row.job, Job::Invite { .. } | Job::Fetch { .. });
    let pause_max = if is_download { port.timing.pause_max } else { port.timing.compare };
    let jobs = jobs_of(port, &server);
    if (!has_failed || is_given_up) && jobs.get(&key) == Some(row) {
        jobs.delete(&key);
    }

    if has_failed && jobs.first().is_some() {
        let pause = ((port.timing.pause_max / 10) << failures).min(pause_max);
        let failures = (failures + 1).min(DOUBLINGS_MAX);
        servers
            .outages
            .insert(server, Outage { failures, retry_at: port.now() + pause, last: key, is_download });
        wake_workers(port);
    }
}

async fn execute(port: &Port, job: &Job) -> Result {
    match job {
        Job::Invite { link, user } => invitations::send(port, *link, user).await,
        Job::Decline { room, ghost } => invitations::decline(port, room, ghost).await,
        Job::CopyName { user } => set_name(port, user).await,
        Job::Fetch { link, event } => files::download(port, *link, event).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn downloads_and_other_jobs_leave_workers_for_each_other() {
        for is_download in [false, true] {
            let mut servers = Servers::default();
            for server in (0..100).map(ordered) {
                if servers.may_begin(&server, is_download) {
                    servers.in_flight.insert(server, Attempt { is_download, slow_at: 0 });
                }
            }

            assert!(servers.in_flight.len() < usize::from(WORKERS));
            assert!(servers.may_begin("other", !is_download));
        }
    }

    #[test]
    fn a_server_counts_as_failing_before_its_first_timeout() {
        let mut servers = Servers::default();
        servers.in_flight.insert("slow".into(), Attempt { is_download: false, slow_at: 10 });

        assert!(!servers.is_failing("slow", 9));
        assert!(servers.is_failing("slow", 10));
    }
}

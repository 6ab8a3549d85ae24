//! The requests that the homeserver forwards to another server, which may never answer. Workers send them, so no link waits.
//!
//! Invariant: a server has at most one worker, and servers that have failed have at most half of the workers.

pub(crate) mod files;
pub(crate) mod invitations;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;

use serde::{Deserialize, Serialize};

use crate::failure::{Code, Result};
use crate::inbound::members::set_name;
use crate::keys::digest;
use crate::scheduler::{NEVER, Task};
use crate::shared::{Port, Shared};
use crate::store::{Table, ordered};

pub(crate) const WORKERS: u8 = 6;
/// The most doublings of the pause after a server's failure.
const DOUBLINGS_MAX: u32 = 10;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Job {
    Invite { link: u64, user: String },
    Decline { room: String, ghost: String },
    CopyName { user: String },
    Fetch { link: u64, event: String },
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
}

/// The state of the workers. A server is named by the hash in its jobs' keys.
#[derive(Debug, Default)]
pub(crate) struct Servers {
    in_flight: BTreeSet<String>,
    outages: BTreeMap<String, Outage>,
    /// The links and users whose invitation the homeserver may be executing.
    inviting: BTreeSet<(u64, String)>,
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
        if !servers.in_flight.contains(server) && !servers.outages.contains_key(server) {
            return Some(Assignment { server: server.into(), key: key.into(), row });
        }
        // `0` follows `/`.
        from = format!("{server}0");
    }

    let retrying = servers.in_flight.iter().filter(|it| servers.outages.contains_key(*it)).count();
    let waiting = servers.outages.iter().filter(|it| !servers.in_flight.contains(it.0));
    let (server, outage) = waiting.min_by_key(|it| it.1.retry_at)?;
    if outage.retry_at > shared.now() || retrying >= usize::from(WORKERS / 2) {
        return None;
    }

    let jobs = jobs_of(shared, server);
    let (key, row) = jobs.after(&outage.last, 1).pop().or_else(|| jobs.first())?;
    Some(Assignment { server: server.clone(), key, row })
}

async fn run(port: &Port, Assignment { server, key, row }: Assignment) {
    port.servers.borrow_mut().in_flight.insert(server.clone());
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
    let pause_max =
        if matches!(row.job, Job::Fetch { .. }) { port.timing.pause_max } else { port.timing.compare };
    let jobs = jobs_of(port, &server);
    if (!has_failed || is_given_up) && jobs.get(&key) == Some(row) {
        jobs.delete(&key);
    }

    if has_failed && jobs.first().is_some() {
        let pause = ((port.timing.pause_max / 10) << failures).min(pause_max);
        let failures = (failures + 1).min(DOUBLINGS_MAX);
        servers.outages.insert(server, Outage { failures, retry_at: port.now() + pause, last: key });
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

//! The workloads `peak` and `app`: an application's traffic in private rooms. `docs/operating/benchmark.md` has the method.
//!
//! Invariant: a workload reads, changes and deletes only rooms whose names have its own random prefix.

mod command;
mod connections;
mod driver;
mod phase;
mod population;
mod report;

use std::io::Write as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use signal_hook::consts::{SIGINT, SIGTERM};
use tigerchat_commands::cli::{Bench, Workload};
use tigerchat_commands::dev::temporary_folder;
use tigerchat_core::order;
use tigerchat_runtime::error::Failure;
use tigerchat_runtime::net::endpoint::Endpoint;
use tigerchat_runtime::net::sockets::client_capacity;

use self::command::BODY_MIN;
use self::driver::Driver;
use self::phase::Phase;
use self::population::Population;
use super::client::ClientError;
use super::{FILES_RESERVED, Target, server_cpu_seconds, target};

/// With larger bodies, a page would not fit the client's largest frame.
const BODY_MAX: usize = 2_048;
/// The exit code after a second signal.
const INTERRUPTED: i32 = 130;

#[derive(Debug, thiserror::Error)]
enum WorkloadError {
    #[error("--users: expected a multiple of 5, from 5 to five times --rooms, found {0}")]
    Users(u64),
    #[error("--size: expected {BODY_MIN} to {BODY_MAX}, found {0}")]
    Size(usize),
    #[error("--rate is for `app`, because `peak` sends as fast as the cluster answers")]
    Rate,
    #[error(
        "--clean: expected a prefix that `bench` has printed, which is bench- and 16 hexadecimal digits, found {0:?}"
    )]
    Prefix(String),
    #[error(
        "{0}: the network could read the server token: add --tls, or --plaintext on a network that you trust"
    )]
    Plaintext(Endpoint),
    #[error(
        "this would create {0} rooms and put the cluster under full load. Other rooms are not changed, but their users \
         would wait, and tables and data files do not shrink again: see docs/operating/benchmark.md, and confirm with --yes"
    )]
    Unconfirmed(u64),
    #[error("{phase}: {source}")]
    Phase { phase: &'static str, source: ClientError },
    #[error("cannot delete the workload's rooms: {source}. Repeat the command with --clean {prefix}")]
    RoomsLeft { prefix: String, source: ClientError },
}

pub(super) fn run(args: &Bench, workload: Workload) -> Result<(), Failure> {
    let population = Population::new(args, workload)?;
    check(args, workload, &population)?;

    // With `--dev`, both ends of a connection are in this process.
    let users = if workload == Workload::App { population.users } else { 1 };
    client_capacity(FILES_RESERVED + (u64::from(args.connections) + users) * (1 + u64::from(args.dev)))?;

    let folder = args.dev.then(temporary_folder).transpose()?;
    let target = target(args, folder.as_ref().map_or(Path::new(""), |folder| folder.path()))?;
    if args.clean.is_some() {
        return Ok(delete_rooms(args, &target, &population)?);
    }

    let outcome = measure_and_delete(args, workload, &target, &population);
    if let Some(dev) = target.dev {
        dev.stop();
    }
    outcome
}

fn check(args: &Bench, workload: Workload, population: &Population) -> Result<(), WorkloadError> {
    if !(BODY_MIN..=BODY_MAX).contains(&args.size) {
        return Err(WorkloadError::Size(args.size));
    }
    if workload == Workload::Peak && args.rate.is_some() {
        return Err(WorkloadError::Rate);
    }
    if !args.tls && !args.plaintext {
        require_loopback(&args.edge)?;
    }
    if !args.dev && !args.yes && args.clean.is_none() {
        return Err(WorkloadError::Unconfirmed(population.all_rooms()));
    }
    Ok(())
}

fn require_loopback(edges: &[Endpoint]) -> Result<(), WorkloadError> {
    let remote = edges.iter().find(|edge| !edge.is_loopback());
    remote.map_or(Ok(()), |edge| Err(WorkloadError::Plaintext(edge.clone())))
}

fn measure_and_delete(
    args: &Bench,
    workload: Workload,
    target: &Target,
    population: &Population,
) -> Result<(), Failure> {
    let is_interrupted = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        signal_hook::flag::register_conditional_shutdown(signal, INTERRUPTED, Arc::clone(&is_interrupted))?;
        signal_hook::flag::register(signal, Arc::clone(&is_interrupted))?;
    }

    let mut driver = Driver::connect(args, target, population, &is_interrupted)?;
    note(&format!("creating {} rooms with the prefix {}", population.all_rooms(), population.prefix));
    let outcome = run_phases(&mut driver, workload);
    driver.close();
    if args.dev || args.keep {
        return outcome;
    }

    let deleted = delete_rooms(args, target, population);
    if let (Err(error), Err(_)) = (&outcome, &deleted) {
        note(&error.to_string());
    }
    deleted?;
    outcome
}

fn run_phases(driver: &mut Driver<'_>, workload: Workload) -> Result<(), Failure> {
    let runs = driver.args.runs;
    if !driver.args.json {
        writeln!(std::io::stdout(), "{}", report::HEADER)?;
    }

    measure(driver, Phase::Create, 1)?;
    measure(driver, Phase::History, 1)?;
    run_phase(driver, Phase::Filler)?;

    if workload == Workload::App {
        measure(driver, Phase::OpenApp, 1)?;
        measure(driver, Phase::Send, runs)?;
        return measure(driver, Phase::TypeSendRead, runs);
    }

    run_phase(driver, Phase::ConnectBystander)?;
    for phase in Phase::PEAK {
        // An uncounted run fills the caches.
        if matches!(phase, Phase::Pages | Phase::Inboxes) {
            run_phase(driver, phase)?;
        }
        measure(driver, phase, runs)?;
    }
    Ok(())
}

fn run_phase(driver: &mut Driver<'_>, phase: Phase) -> Result<report::Figures, WorkloadError> {
    driver.run(phase).map_err(|source| WorkloadError::Phase { phase: phase.name(), source })
}

/// Prints the median of several runs.
fn measure(driver: &mut Driver<'_>, phase: Phase, runs: u32) -> Result<(), Failure> {
    let mut all = Vec::new();
    for _ in 0..runs {
        if phase == Phase::Markers {
            run_phase(driver, Phase::Unread)?;
        }

        let cpu_before = server_cpu_seconds(driver.args)?;
        let mut figures = run_phase(driver, phase)?;
        let cpu = server_cpu_seconds(driver.args)? - cpu_before;
        let operations = figures.latencies.len();
        figures.server_cpu_us = (cpu > 0.0 && operations > 0).then(|| cpu * 1e6 / operations as f64);
        all.push(figures);
    }

    order::sort_by(&mut all, |a, b| a.rank().total_cmp(&b.rank()));
    let median = &all[all.len() / 2];
    if driver.args.json {
        median.print_json(phase, driver.population)?;
    } else {
        median.print_rows(phase)?;
    }
    Ok(())
}

/// Uses new connections, because those of the load may have failed.
fn delete_rooms(args: &Bench, target: &Target, population: &Population) -> Result<(), WorkloadError> {
    let prefix = &population.prefix;
    note(&format!("deleting the rooms with the prefix {prefix}"));

    let is_interrupted = AtomicBool::new(false);
    let driver = Driver::connect(args, target, population, &is_interrupted);
    let deleted = driver.and_then(|mut driver| driver.run(Phase::Delete));
    deleted.map(drop).map_err(|source| WorkloadError::RoomsLeft { prefix: prefix.clone(), source })
}

fn note(text: &str) {
    // A closed terminal must not prevent the deletion.
    let _ = writeln!(std::io::stderr(), "{text}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plaintext_is_refused_if_any_edge_is_on_another_host() {
        let edges = ["127.0.0.1:7878", "chat.example:7878"].map(|edge| edge.parse::<Endpoint>().unwrap());
        assert!(require_loopback(&edges[..1]).is_ok());
        assert!(matches!(require_loopback(&edges), Err(WorkloadError::Plaintext(edge)) if edge == edges[1]));
    }
}

//! Repository maintenance tasks: `cargo xtask COMMAND`.
#![forbid(unsafe_code)]

mod bugs;
mod cargo_output;
mod compare;
mod destruction;
mod dist;
mod errors;
mod gate;
mod hazards;
mod install;
mod invariants;
mod layers;
mod lengths;
mod licenses;
mod links;
mod mutants;
mod processes;
mod purity;
mod repository;
mod scratch_copy;
mod sdks;
mod sizes;
mod static_build;
mod tidy;
mod tutorial;

use std::process::{Command, ExitCode};

use repository::{Outcome, root};

const HELP: &str = "\
cargo xtask COMMAND

  bugs       Check that the simulator finds each planted bug in vopr/bugs
  ci         Run .ci/run, the checks for every change; `ci fast` runs the quick subset
  compare    Measure TigerChat, NATS, Redis and PostgreSQL under the same loads (see `compare --help`)
  dist       Build the release archive in target/dist, for --target TRIPLE; --binary, --relay, --matrix and --search FILE pack static binaries that are built already
  errors     Generate the errors' reference pages from the error registry; --check only compares
  faults     Kill, pause, partition and corrupt real processes on loopback (see `faults --help`)
  gate       Count the instructions of fixed workloads, and fail 2 % off the baseline; --update rewrites it.
             With --binary FILE, count signatures, flushes and system calls per entry instead
  growth     Publish millions of messages to a real shard and measure how costs grow (see `growth --help`)
  hazards    Check docs/internals/hazards.md against the tests and the planted bugs
  hosts      Run a cluster in network namespaces (as root); measure failover and the cost of TLS and signatures
  install    Build the static binary, and install it as tigerchat and tigerctl in cargo's bin folder, or with --root DIR in DIR/bin
  invariants Check docs/internals/invariants.md against the checkers, the tests and the planted bugs
  links      Check the links of all pages, and the pages that source code cites
  mutants    Run mutation tests on replication and storage
  purity     Check that core cannot reach a clock, a socket, a thread or the operating system
  rehearse   Install the release, and operate it with users online (as root; see `rehearse --help`)
  sdks       Generate the SDKs' lists of methods and their wire types; --check only compares
  tidy       Check size limits, leftover markers, silenced lints and machine-specific paths
  tutorial   Run the commands of docs/getting-started.md with the given binary (as root)";

fn main() -> ExitCode {
    let mut arguments = std::env::args().skip(1);
    let command = arguments.next();
    match command.as_deref() {
        Some("bugs") => return bugs::run(arguments),
        Some("mutants") => return mutants::run(arguments),
        _ => {}
    }
    let arguments: Vec<String> = arguments.collect();
    let outcome = match command.as_deref() {
        Some("ci") => run_script(".ci/run", &arguments),
        Some("compare") => compare::run(&arguments),
        Some("dist") => dist::run(&arguments),
        Some("errors") => errors::run(&arguments),
        Some(test @ ("faults" | "growth" | "hosts")) => processes::run(test, &arguments),
        Some("gate") => gate::run(&arguments),
        Some("hazards") => hazards::run(&arguments),
        Some("install") => install::run(&arguments),
        Some("invariants") => invariants::run(&arguments),
        Some("links") => links::run(&arguments),
        Some("tutorial") => tutorial::run(&arguments),
        Some("purity") => purity::run(&arguments),
        Some("rehearse") => run_script(".ci/rehearse", &arguments),
        Some("sdks") => sdks::run(&arguments),
        Some("tidy") => tidy::run(&arguments),
        Some("--help" | "-h") | None => {
            println!("{HELP}");
            Ok(true)
        }
        Some(other) => Err(format!("unknown command {other}\n\n{HELP}").into()),
    };
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("xtask: {error}");
            ExitCode::from(2)
        }
    }
}

fn run_script(path: &str, arguments: &[String]) -> Outcome<bool> {
    Ok(Command::new("bash").arg(path).args(arguments).current_dir(root()).status()?.success())
}

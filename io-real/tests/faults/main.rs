//! Fault injection against real processes: three replicas and two edges on loopback, a publisher with a window of
//! messages in flight, and a subscriber on the other edge.
//!
//! Invariant: after each case, every acknowledged message is in every replica's log once and in order, and the
//! subscriber saw each exactly once (I03, I05, I16, I32).
//!
//! `cargo test` runs the short form: few rounds, several cases at a time, and only loss and duplication fail.
//! `cargo xtask faults` runs the full form on a release build, and also enforces the time bounds.

#![allow(unreachable_pub, reason = "a binary: `pub` says what its other files may use")]

mod cases;
mod cluster;
mod measured;
#[path = "../support/port.rs"]
mod port;
mod proxy;
mod runner;
mod table;
mod traffic;

use std::process::ExitCode;
use std::sync::Mutex;
use std::thread;

use cases::Row;

const HELP: &str = "\
cargo xtask faults [--json] [--rounds N] [NAME...]

  NAME      run only the faults whose names contain one of these; --list shows all names
  --json    print one JSON object
  --rounds  run N rounds of each fault instead of its default number";

/// Concurrent cases in the short form, where times are not enforced. Each case mostly waits.
const AT_A_TIME: usize = 3;

/// The short form ignores unknown options, because `cargo test` passes its own to every test.
#[derive(Default)]
struct Arguments {
    full: bool,
    json: bool,
    list: bool,
    help: bool,
    rounds: Option<usize>,
    names: Vec<String>,
}

fn parse(mut given: impl Iterator<Item = String>) -> Result<Arguments, String> {
    let mut arguments = Arguments::default();
    while let Some(argument) = given.next() {
        match argument.as_str() {
            "--full" => arguments.full = true,
            "--json" => arguments.json = true,
            "--list" => arguments.list = true,
            "--help" | "-h" => arguments.help = true,
            "--rounds" => {
                let rounds = given.next().and_then(|text| text.parse().ok()).filter(|rounds| *rounds > 0);
                arguments.rounds = Some(rounds.ok_or("expected a number of rounds above 0 after --rounds")?);
            }
            other if other.starts_with('-') && arguments.full => {
                return Err(format!("unknown option {other}\n\n{HELP}"));
            }
            other if other.starts_with('-') => {}
            name => arguments.names.push(name.into()),
        }
    }
    Ok(arguments)
}

fn main() -> ExitCode {
    let arguments = match parse(std::env::args().skip(1)) {
        Ok(arguments) => arguments,
        Err(why) => {
            eprintln!("faults: {why}");
            return ExitCode::from(2);
        }
    };
    if arguments.help {
        println!("{HELP}");
        return ExitCode::SUCCESS;
    }
    let chosen = |row: &Row| {
        arguments.names.is_empty() || arguments.names.iter().any(|name| row.name.contains(name.as_str()))
    };
    let rows: Vec<Row> = cases::all().into_iter().filter(chosen).collect();
    if arguments.list {
        rows.iter().for_each(|row| println!("{}: test", row.name));
        return ExitCode::SUCCESS;
    }
    if rows.is_empty() && arguments.full {
        let names: Vec<&str> = cases::all().iter().map(|row| row.name).collect();
        eprintln!("faults: expected names of faults ({}), found {:?}", names.join(", "), arguments.names);
        return ExitCode::from(2);
    }
    let rounds = |row: &Row| {
        let short = if row.bound.median.is_some() { 3 } else { 1 };
        arguments.rounds.unwrap_or(if arguments.full { row.count } else { short })
    };
    let mut table = table::Table::new(arguments.full);
    for (row, outcome) in run_cases(&rows, if arguments.full { 1 } else { AT_A_TIME }, rounds) {
        table.add(row, outcome);
    }
    table.print(arguments.json);
    if table.has_passed() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs the cases, and returns their outcomes in order.
fn run_cases(
    rows: &[Row],
    at_a_time: usize,
    rounds: impl Fn(&Row) -> usize + Sync,
) -> Vec<(Row, runner::Outcome)> {
    let next = Mutex::new(rows.iter().enumerate());
    let played = Mutex::new(Vec::new());
    thread::scope(|scope| {
        for _ in 0..at_a_time {
            scope.spawn(|| {
                loop {
                    // Not in the condition of a `while let`: the lock would be held for all of the round.
                    let Some((at, row)) = next.lock().unwrap().next() else { break };
                    let rounds = rounds(row);
                    eprintln!("{}: {rounds} rounds", row.name);
                    let outcome = runner::run_case(row, rounds);
                    played.lock().unwrap().push((at, *row, outcome));
                }
            });
        }
    });
    let mut played = played.into_inner().unwrap();
    played.sort_by_key(|(at, ..)| *at);
    played.into_iter().map(|(_, row, outcome)| (row, outcome)).collect()
}

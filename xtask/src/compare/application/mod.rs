//! `compare --workload`: the workloads of `tigerchat bench` on three nodes, and the operations of `peak` on PostgreSQL.

mod tables;

use serde_json::{Value, json};

use self::tables::{DataSet, Report};
use super::postgres::{Clients, HISTORY, OPERATIONS, Postgres, Setup};
use super::servers::check_interrupt;
use super::tigerchat::TigerChat;
use super::tools::{self, Program};
use super::{Options, explain};
use crate::repository::{Outcome, output_of};

const TIGERCHAT: &str = "TigerChat";
const PLAIN: Clients = Clients { connections: 64, depth: 1 };
const PIPELINED: Clients = Clients { connections: 8, depth: 16 };

/// One way to run PostgreSQL.
struct Variant {
    name: &'static str,
    clients: Clients,
    has_page_cache: bool,
}

const VARIANTS: [Variant; 4] = [
    Variant { name: "PostgreSQL", clients: PLAIN, has_page_cache: false },
    Variant { name: "PostgreSQL, pipelined", clients: PIPELINED, has_page_cache: false },
    Variant { name: "PostgreSQL, page cache", clients: PLAIN, has_page_cache: true },
    Variant { name: "PostgreSQL, both", clients: PIPELINED, has_page_cache: true },
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Workload {
    Peak,
    App,
}

impl Workload {
    pub(super) fn parse(text: &str) -> Outcome<Self> {
        let found = [Self::Peak, Self::App].into_iter().find(|workload| workload.name() == text);
        found.ok_or_else(|| format!("--workload: expected peak or app, found {text}").into())
    }

    fn name(self) -> &'static str {
        match self {
            Self::Peak => "peak",
            Self::App => "app",
        }
    }
}

/// The caches of one TigerChat node.
struct Cache {
    /// The arguments for `serve --set` that give the caches their size.
    settings: Vec<String>,
    total_mib: u32,
    /// A number of rooms whose history and members fit.
    fitting_rooms: u32,
}

/// The only place that knows how TigerChat's caches are sized.
fn tigerchat_cache() -> Cache {
    let total_mib = 256;
    // The replica's reserves come on top of this setting.
    let budget_mib = total_mib - 16;
    Cache { settings: vec![format!("storage.cache_mib={budget_mib}")], total_mib, fitting_rooms: 20_000 }
}

/// In each round every system runs alone on a fresh cluster, and a different system goes first.
pub(super) fn run(ours: &Program, workload: Workload, options: &Options) -> Outcome<Report> {
    let postgres = (workload == Workload::Peak).then(tools::postgres).transpose()?;
    let cache = tigerchat_cache();
    let fitting = cache.fitting_rooms;
    let rooms = if options.rooms.is_empty() { &[fitting, 10 * fitting][..] } else { &options.rooms };
    let mut data_sets: Vec<_> = rooms.iter().map(|&rooms| DataSet { rooms, lines: Vec::new() }).collect();

    for round in 0..options.rounds {
        for DataSet { rooms, lines } in &mut data_sets {
            let setup = |has_page_cache| Setup { rooms: *rooms, cache_mib: cache.total_mib, has_page_cache };
            let systems = [None, Some(setup(false)), Some(setup(true))];
            eprintln!("round {}, {rooms} rooms", round + 1);

            for system in systems.into_iter().cycle().skip(round).take(systems.len()) {
                check_interrupt()?;
                match (system, &postgres) {
                    (None, _) => lines.extend(measure_tigerchat(ours, workload, *rooms, options)?),
                    (Some(setup), Some(program)) => lines.extend(measure_postgres(program, setup, options)?),
                    (Some(_), None) => {}
                }
            }
        }
    }
    Ok(Report {
        workload,
        postgres: postgres.map(|program| program.version),
        cache_mib: cache.total_mib,
        data_sets,
    })
}

/// The lines of `tigerchat bench --json`, each with the name of the system.
fn measure_tigerchat(
    ours: &Program,
    workload: Workload,
    rooms: u32,
    options: &Options,
) -> Outcome<Vec<Value>> {
    let settings = [tigerchat_cache().settings, options.settings.clone()].concat();
    let cluster = TigerChat::start(&ours.path, None, &settings)?;
    cluster.servers.let_disk_settle()?;

    let mut bench = cluster.bench_command(&ours.path)?;
    bench.args([workload.name(), "--yes", "--keep", "--json", "--runs=1"]);
    bench.arg(format!("--rooms={rooms}")).arg(format!("--history={HISTORY}"));
    bench.arg(format!("--seconds={}", options.time.as_secs()));
    bench.args(options.filler.map(|mib| format!("--filler={mib}")));
    let printed = output_of(&mut bench).map_err(|error| explain(TIGERCHAT, &*error, &cluster.servers))?;

    let mut lines: Vec<Value> = printed.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
    for line in &mut lines {
        line["system"] = TIGERCHAT.into();
    }
    Ok(lines)
}

/// A line for each operation and variant, with the field names of `tigerchat bench --json`.
fn measure_postgres(program: &Program, setup: Setup, options: &Options) -> Outcome<Vec<Value>> {
    let mut cluster = Postgres::start(&program.path, setup)?;
    cluster.servers.let_disk_settle()?;

    let mut lines = Vec::new();
    for operation in &OPERATIONS {
        let mut rate = |clients| {
            check_interrupt()?;
            let rate = cluster.rate(operation, clients, options.time);
            rate.map_err(|error| explain(operation.title, &*error, &cluster.servers))
        };

        // An uncounted run fills the caches.
        if operation.is_read {
            rate(PIPELINED)?;
        }
        for variant in VARIANTS.iter().filter(|variant| variant.has_page_cache == setup.has_page_cache) {
            let per_second = rate(variant.clients)?;
            lines.push(json!({"system": variant.name, "phase": operation.phase, "per_second": per_second}));
        }
    }
    Ok(lines)
}

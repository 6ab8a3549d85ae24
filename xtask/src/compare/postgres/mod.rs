//! PostgreSQL as a chat's database: a primary and two standbys on loopback, driven by `pgbench`.
//!
//! Invariant: a measured commit is flushed on the primary and on one standby.

mod scripts;

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

pub(super) use self::scripts::{OPERATIONS, Operation};
use super::servers::{NODES, Servers, random_secret, write_secret};
use crate::repository::{Outcome, output_of};

/// The messages that each room begins with.
pub(super) const HISTORY: u32 = 25;
/// The user and group that run PostgreSQL in place of root, which it refuses.
const NOBODY: u32 = 65_534;
const SETTINGS: [&str; 12] = [
    "listen_addresses=127.0.0.1",
    "unix_socket_directories=",
    "fsync=on",
    "synchronous_commit=on",
    "synchronous_standby_names=ANY 1 (*)",
    "wal_buffers=16MB",
    "max_wal_size=16GB",
    "checkpoint_timeout=30min",
    "random_page_cost=1.1",
    "jit=off",
    "max_parallel_workers_per_gather=0",
    "plan_cache_mode=force_generic_plan",
];

#[derive(Clone, Copy)]
pub(super) struct Setup {
    pub rooms: u32,
    pub cache_mib: u32,
    /// Whether the kernel may cache the tables too, in all of the machine's free memory.
    pub has_page_cache: bool,
}

#[derive(Clone, Copy)]
pub(super) struct Clients {
    pub connections: u32,
    /// The operations that share a round trip and a commit.
    pub depth: u32,
}

pub(super) struct Postgres {
    pub servers: Servers,
    program: PathBuf,
    setup: Setup,
    /// Keeps the machine's other users out.
    password: String,
    owner: Option<u32>,
}

impl Postgres {
    pub(super) fn start(program: &Path, setup: Setup) -> Outcome<Self> {
        let mut cluster = Self {
            servers: Servers::new()?,
            program: program.into(),
            setup,
            password: format!("{:032x}", random_secret()?),
            owner: rustix::process::geteuid().is_root().then_some(NOBODY),
        };

        cluster.initialize().map_err(|error| match cluster.owner {
            Some(_) => {
                format!("{error}\nPostgreSQL runs as `nobody`, who must be able to reach the build folder")
                    .into()
            }
            None => error,
        })?;
        cluster.start_node(0)?;
        cluster.load()?;

        for node in 1..NODES {
            let mut copy = cluster.server_tool("pg_basebackup", node);
            copy.args(["--write-recovery-conf", "--checkpoint=fast", "--create-slot"]);
            output_of(copy.arg(format!("--slot=n{node}")))?;
            cluster.start_node(node)?;
        }
        cluster.wait_for_standbys()?;
        Ok(cluster)
    }

    fn initialize(&self) -> Outcome<()> {
        let folder = self.servers.folder();
        fs::set_permissions(folder, fs::Permissions::from_mode(0o711))?;
        for node in 0..NODES {
            let data = self.data_folder(node);
            fs::create_dir(&data)?;
            fs::set_permissions(&data, fs::Permissions::from_mode(0o700))?;
            chown(&data, self.owner, self.owner)?;
        }

        let password_file = folder.join("password");
        write_secret(&password_file, &self.password)?;
        chown(&password_file, self.owner, self.owner)?;

        let mut initdb = self.server_tool("initdb", 0);
        initdb.args(["--username=postgres", "--auth=scram-sha-256", "--no-locale", "--encoding=UTF8"]);
        // The password is random, so stretching it would only delay each connection.
        initdb.arg("--set=scram_iterations=1");
        output_of(initdb.arg("--pwfile").arg(password_file)).map(drop)
    }

    fn start_node(&mut self, node: usize) -> Outcome<()> {
        let port = format!("--port={}", self.servers.address(node, 0).port());
        let mut server = self.server_tool("postgres", node);
        server.arg(&port).args(SETTINGS.map(|setting| format!("--{setting}")));
        server.arg(format!("--shared_buffers={}MB", self.setup.cache_mib));
        if !self.setup.has_page_cache {
            server.arg("--debug_io_direct=data");
        }
        self.servers.spawn(&mut server)?;

        let mut probe = self.tool("pg_isready");
        probe.arg(port);
        self.servers.wait_for(|| output_of(&mut probe)).map(drop)
    }

    fn load(&self) -> Outcome<()> {
        let file = self.servers.folder().join("schema.sql");
        fs::write(&file, include_str!("schema.sql"))?;

        // The standbys do not exist yet.
        let mut psql = self.psql("SET synchronous_commit = local");
        psql.args(self.variables().map(|variable| format!("--set={variable}")));
        output_of(psql.arg("--file").arg(file)).map(drop)
    }

    /// Waits until both standbys count for the quorum, and have no work left from an earlier load.
    fn wait_for_standbys(&mut self) -> Outcome<()> {
        let mut count = self.psql(
            "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum' AND replay_lsn >= sent_lsn",
        );
        self.servers.wait_for(|| match output_of(&mut count)?.trim() {
            "2" => Ok(()),
            found => Err(format!("expected 2 synchronous standbys, found {found}").into()),
        })
    }

    /// Operations per second.
    pub(super) fn rate(&mut self, operation: &Operation, clients: Clients, time: Duration) -> Outcome<f64> {
        self.wait_for_standbys()?;
        let file = self.servers.folder().join("script.sql");
        fs::write(&file, operation.script(self.setup.rooms, clients.depth))?;
        let messages_before = self.messages()?;

        let mut pgbench = self.tool("pgbench");
        pgbench.args(["--no-vacuum", "--protocol=prepared", "--file"]).arg(file);
        pgbench.args(self.variables().map(|variable| format!("--define={variable}")));
        pgbench.arg(format!("--client={}", clients.connections));
        pgbench.arg(format!("--jobs={}", std::thread::available_parallelism()?));
        let printed = output_of(pgbench.arg(format!("--time={}", time.as_secs())))?;

        let depth = f64::from(clients.depth);
        let completed = depth * figure_after(&printed, "number of transactions actually processed: ")?;
        let stored = self.messages()? - messages_before;
        if completed == 0.0 || figure_after(&printed, "number of failed transactions: ")? > 0.0 {
            return Err(format!("expected transactions, and none that failed, found:\n{printed}").into());
        }
        if operation.phase == "private_rooms" && stored < completed {
            return Err(
                format!("{completed} messages were acknowledged, but only {stored} are stored").into()
            );
        }
        Ok(depth * figure_after(&printed, "tps = ")?)
    }

    fn messages(&self) -> Outcome<f64> {
        Ok(output_of(&mut self.psql("SELECT sum(last_seq) FROM room"))?.trim().parse()?)
    }

    fn variables(&self) -> [String; 3] {
        let rooms = self.setup.rooms;
        [format!("rooms={rooms}"), format!("groups={}", rooms.div_ceil(5)), format!("history={HISTORY}")]
    }

    fn data_folder(&self, node: usize) -> PathBuf {
        self.servers.folder().join(format!("n{node}"))
    }

    fn psql(&self, statement: &str) -> Command {
        let mut psql = self.tool("psql");
        psql.args(["--no-psqlrc", "--tuples-only", "--set=ON_ERROR_STOP=1", "--command", statement]);
        psql
    }

    /// A program that connects to the primary. It inherits no variable that could name another database.
    fn tool(&self, name: &str) -> Command {
        let primary = self.servers.address(0, 0);
        let mut tool = Command::new(self.program.with_file_name(name));
        tool.current_dir(self.servers.folder()).env_clear();
        tool.env("PATH", std::env::var_os("PATH").unwrap_or_default());
        tool.env("PGHOST", primary.ip().to_string()).env("PGPORT", primary.port().to_string());
        tool.env("PGUSER", "postgres").env("PGPASSWORD", &self.password);
        tool.env("PGSSLMODE", "disable").env("PGGSSENCMODE", "disable");
        tool
    }

    /// A program that works on a node's files, as their owner.
    fn server_tool(&self, name: &str, node: usize) -> Command {
        let mut tool = self.tool(name);
        tool.arg("-D").arg(self.data_folder(node));
        if let Some(owner) = self.owner {
            tool.uid(owner).gid(owner);
        }
        tool
    }
}

impl Drop for Postgres {
    /// Killing a server would leave its child processes and its shared memory behind.
    fn drop(&mut self) {
        for node in (0..NODES).rev() {
            // It fails for a node that is not running.
            let _ = output_of(self.server_tool("pg_ctl", node).args(["stop", "--mode=immediate"]));
        }
    }
}

fn figure_after(printed: &str, label: &str) -> Outcome<f64> {
    let word = printed.lines().find_map(|line| line.strip_prefix(label)?.split(' ').next());
    Ok(word.ok_or_else(|| format!("expected {label:?} from pgbench, found:\n{printed}"))?.parse()?)
}

//! The questions to the nodes and to the backup from which a recovery is planned, and the printed findings.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use tigerchat_core::directory::commands::recover::{Finding, Inquiry, StoredFile};
use tigerchat_core::directory::commands::{Survey, title};
use tigerchat_core::shard::lineage::{ForkPlan, Survivor};
use tigerchat_core::types::{ClusterId, ShardId};
use tigerchat_node::backup::archive::Archive;
use tigerchat_node::backup::restore::Backup;
use tigerchat_node::control::client::each;
use tigerchat_node::control::protocol::Request;
use tigerchat_node::recovery::order::{Assessed, Order};
use tigerchat_node::recovery::single_shard;
use tigerchat_runtime::error::Failure;
use tigerchat_runtime::stdout::printable;

use super::orders::{new_id, unix_seconds};
use crate::ctl::fleet::{Fleet, FleetError};

pub(super) struct FleetInquiry<'a> {
    pub(super) fleet: &'a mut Fleet,
    pub(super) survey: &'a Survey,
    pub(super) archive: Option<&'a Archive>,
    /// The shards of the archive that have been verified.
    pub(super) backups: &'a mut BTreeMap<ShardId, Backup>,
}

impl Inquiry for FleetInquiry<'_> {
    type Error = Failure;

    fn files(&mut self, shard: ShardId) -> Result<Vec<StoredFile>, Failure> {
        let mut all = Vec::new();
        // Edges are asked too: one of an older release would not follow the recovery, and refuses the request.
        for remote in self.fleet.remotes.iter_mut().filter(|it| self.survey.is_up(&it.name)) {
            let files = remote.ask::<Vec<Assessed>>(&Request::Survivors { shard: shard.0 });
            let files = files.map_err(|error| FleetError::call(remote, error))?;
            all.extend(files.into_iter().filter(|it| !it.is_uploaded).map(|it| StoredFile {
                node: remote.name.clone(),
                is_abandoned: it.file.ends_with("abandoned"),
                survivor: it.survivor(),
                file: it.file,
            }));
        }
        Ok(all)
    }

    fn backup(&mut self, shard: ShardId) -> Result<Option<Survivor>, Failure> {
        let Some(archive) = self.archive.filter(|archive| archive.has(shard)) else { return Ok(None) };
        let backup = archive.shard(shard)?;
        let survivor = backup.verify()?.survivor;
        self.backups.insert(shard, backup);
        Ok(Some(survivor))
    }

    fn single_shard_forks(&mut self) -> Vec<ForkPlan> {
        let lists =
            each(&mut self.fleet.remotes, |remote| remote.ask::<Vec<Order>>(&Request::Recoveries).ok());
        single_shard::plans(&lists.into_iter().flatten().max_by_key(Vec::len).unwrap_or_default())
    }

    fn random_id(&mut self) -> ClusterId {
        new_id()
    }

    fn unix_seconds(&self) -> u64 {
        unix_seconds()
    }

    fn show(&mut self, finding: Finding<'_>) {
        match finding {
            Finding::Directory { reclaimed_region } => describe_directory(self.fleet, reclaimed_region),
            Finding::Unusable { shard, node, file, cause } => {
                let line = format!("{file} on node {node} cannot be used: {cause}");
                println!("{}: {}", title(shard), printable(&line));
            }
            Finding::Continues { shard, source } => {
                describe(self.fleet, shard, &source.name(shard), source.survivor.head, source.survivor.time);
            }
            Finding::RestartsEmpty(shard) => describe_empty(self.fleet, shard),
        }
    }
}

fn describe_directory(fleet: &Fleet, reclaimed_region: Option<&str>) {
    let version = fleet.directory().version;
    println!(
        "the directory: continues from version {version}. Later changes of nodes, tenants and keys are lost"
    );
    if let Some(region) = reclaimed_region {
        let other = fleet.directory().active_region().unwrap_or_default();
        let line =
            format!("{region} becomes the active region again, and {other} is given up until it rejoins");
        println!("{}", printable(&line));
    }
}

fn describe_empty(fleet: &Fleet, shard: ShardId) {
    println!(
        "{}: restarts empty. All its rooms are lost, and their names are free again",
        heading(fleet, shard)
    );

    let directory = fleet.directory();
    if !directory.exists() || directory.tenants_on(shard).any(|tenant| tenant.shards[0] == shard) {
        println!(
            "{}: its profiles, blocks and revocations are lost too, so revoked tokens are valid again",
            title(shard)
        );
    }
}

/// A shard with its tenants.
fn heading(fleet: &Fleet, shard: ShardId) -> String {
    let tenants: Vec<&str> = fleet.directory().tenants_on(shard).map(|tenant| tenant.name.as_str()).collect();
    if tenants.is_empty() {
        return title(shard);
    }
    printable(&format!("{} (tenants: {})", title(shard), tenants.join(", ")))
}

pub(in crate::ctl) fn describe(fleet: &Fleet, shard: ShardId, from: &str, head: u64, time: u64) {
    let time = humantime::format_rfc3339_seconds(SystemTime::UNIX_EPOCH + Duration::from_nanos(time));
    println!(
        "{}: continues from {}, whose log ends at op {head} of {time}",
        heading(fleet, shard),
        printable(from)
    );
}

//! The recoveries of a cluster without a directory. Each node keeps the list, and asks the others for theirs.
//!
//! Invariant: a node takes a recovery's replica ids only at a start, together with its fork. So an edge never serves the
//! new group under the old cluster id.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tigerchat_core::shard::lineage::{ForkPlan, ID_STRIDE};
use tigerchat_runtime::disk;
use tigerchat_runtime::error::Failure;
use tigerchat_runtime::net::tls::Credentials;
use tigerchat_runtime::{channel, thread};

use super::files;
use super::order::Order;
use crate::config::Config;
use crate::control::client::Remote;
use crate::control::protocol::Request;
use crate::data_file::{self, superblock_of};

const FILE: &str = "recoveries.json";
/// How long to wait for a node that neither answers nor refuses the connection.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// The stored list, oldest first. If it is lost, the other nodes supply it.
pub(crate) fn read(config: &Config) -> Vec<Order> {
    let bytes = std::fs::read(config.state_folder().join(FILE)).unwrap_or_default();
    serde_json::from_slice(&bytes).unwrap_or_default()
}

pub(crate) fn write(config: &Config, orders: &[Order]) -> io::Result<()> {
    disk::create_private_folder(&config.state_folder())?;
    disk::replace_file(&config.state_folder().join(FILE), &serde_json::to_vec(orders)?)
}

pub fn plans(orders: &[Order]) -> Vec<ForkPlan> {
    orders.iter().filter_map(|order| order.plan().ok()).collect()
}

/// The list of another node, if it ends with a later recovery than `known`.
pub(crate) fn fetch(config: &Config, credentials: &Arc<Credentials>, known: &[Order]) -> Option<Vec<Order>> {
    let (sender, answers) = channel::unbounded();
    for mut remote in
        Remote::all(config, credentials, |node| node.replica.is_some() && node.name != config.node.name)
    {
        let sender = sender.clone();
        thread::spawn(move || {
            remote.ask::<Vec<Order>>(&Request::Recoveries).map(|list| sender.send(list)).is_ok()
        });
    }
    drop(sender);
    let (end, rank) = (Instant::now() + ANSWER_WITHIN, |list: &[Order]| list.last().map(|it| it.generation));
    let lists =
        std::iter::from_fn(|| answers.recv_timeout(end.saturating_duration_since(Instant::now())).ok());
    lists.filter(|list| rank(list) > rank(known)).max_by_key(|list| rank(list))
}

/// Brings a starting node's list up to date, and gives the nodes their ids.
pub fn learn(config: &mut Config, credentials: Option<&Arc<Credentials>>) -> Result<(), Failure> {
    config.recoveries = read(config);
    if let Some(newer) = credentials.and_then(|credentials| fetch(config, credentials, &config.recoveries)) {
        // An edge without a writable folder asks again at its next start.
        if let Err(error) = write(config, &newer) {
            tracing::debug!("cannot store the recoveries: {error}");
        }
        config.recoveries = newer;
    }
    let mut ids = config.recoveries.last().map(Order::replica_ids).unwrap_or_default();
    // A volume from before a recovery does not know of it, but the record beside the configuration has the new id.
    let own = ids.get(&config.node.name).copied().max(config.node.replica.map(|id| id.0)).unwrap_or(0);
    if let Some(begun) = config.begun().filter(|begun| begun.replica / ID_STRIDE > own / ID_STRIDE) {
        ids.insert(config.node.name.clone(), begun.replica);
    }
    if config.assign(&ids)?
        && let Err(error) = config.write_assigned()
    {
        tracing::debug!("cannot store the replica ids: {error}");
    }
    Ok(())
}

/// Forks the node's file if it is the source of the last recovery.
pub fn fork_own_file(config: &Config) -> Result<(), Failure> {
    let own = plans(&config.recoveries).pop().filter(|plan| Some(plan.first) == config.node.replica);
    let Some(plan) = own.filter(|plan| !config.expects_file(plan.first)) else { return Ok(()) };
    let target = &config.data_file(plan.first);
    if superblock_of(target).is_ok_and(|found| found.config.replica == plan.first) {
        return Ok(());
    }
    if !plan.restarts_empty() {
        return files::fork(config, &plan, &[], target);
    }

    files::set_aside(target);
    data_file::create_folder_of(target)?;
    let key = config.master_key_for(None)?;
    Ok(data_file::format(target, &config.shard(plan.first), plan.empty_members(plan.replicas), key.as_ref())?)
}

/// Sets the files from before the last recovery aside. Call it once the new group serves: until then, another attempt may
/// need them.
pub fn set_old_files_aside(config: &Config) {
    let Some(last) = config.recoveries.last() else { return };
    let old =
        files::list(config).into_iter().filter(|(_, shard, id)| shard.0 == last.shard && *id < last.first);
    old.for_each(|(path, ..)| files::set_aside(&path));
}

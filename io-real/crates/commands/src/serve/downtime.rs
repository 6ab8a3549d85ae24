//! The check of `node.max_downtime`. A machine that boots with its clock far ahead cannot tell that from a long stop, and
//! retention would remove all that is too old by the wrong time.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tigerchat_core::directory::health::roughly;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::wire::retention::FOREVER;
use tigerchat_node::config::Config;
use tigerchat_node::control::client::{Remote, each};
use tigerchat_node::control::protocol::{NodeStatus, Request};
use tigerchat_node::recovery::files;
use tigerchat_node::retention::Age;
use tigerchat_runtime::clock;
use tigerchat_runtime::error::numbered;
use tigerchat_runtime::net::tls::Credentials;

#[derive(Debug, thiserror::Error)]
#[error("{}", numbered(ErrorCode::ClockUncertain, format_args!(
    "by the system clock this node last ran {} ago, which exceeds node.max_downtime, and no running node has the \
     cluster's time. If the clock is wrong, correct it: retention would remove messages early. If it is right, start \
     once with --set node.max_downtime=forever", roughly(*.0))))]
pub(super) struct LongDowntime(Duration);

/// Call it after the node has resumed its time, and before it writes to its audit log.
pub(super) fn check(config: &Config, credentials: Option<&Arc<Credentials>>) -> Result<(), LongDowntime> {
    let Age(limit_s) = config.values.parsed("node.max_downtime");
    let Some(credentials) = credentials else { return Ok(()) };
    if limit_s == FOREVER || config.node.replica.is_none() || clock::status().agreed {
        return Ok(());
    }

    let downtime = last_run(config).and_then(|time| time.elapsed().ok()).unwrap_or_default();
    if downtime.as_secs() <= limit_s.into() || has_peer_with_time(config, credentials) {
        return Ok(());
    }
    Err(LongDowntime(downtime))
}

/// An idle replica does not write its data file, but adds a line to the audit log at least once a day. If that log is
/// missing, the data files can only overstate the downtime. A node without either has no messages to lose.
fn last_run(config: &Config) -> Option<SystemTime> {
    let audit_files = std::fs::read_dir(config.audit_folder()).into_iter().flatten().flatten();
    let last_audited = audit_files.filter_map(|file| modified(&file.path())).max();
    last_audited.or_else(|| files::list(config).iter().filter_map(|(path, ..)| modified(path)).max())
}

fn modified(path: &Path) -> Option<SystemTime> {
    path.metadata().ok()?.modified().ok()
}

/// A starting node takes the time of such a peer. Nodes compare their times only within a region.
fn has_peer_with_time(config: &Config, credentials: &Arc<Credentials>) -> bool {
    let own = &config.node;
    let mut peers = Remote::all(config, credentials, |node| {
        node.replica.is_some() && node.name != own.name && node.region() == own.region()
    });
    let answers = each(&mut peers, |peer| peer.ask::<NodeStatus>(&Request::Status).ok());
    answers.iter().flatten().any(|status| status.clock.is_some_and(|clock| clock.agreed))
}

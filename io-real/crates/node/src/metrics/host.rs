//! The metrics that do not come from the loop: the node's identity, the configured nodes, the certificate and disk space.

use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use tigerchat_gateway::certificate::{Served, Validity};
use tigerchat_runtime::work::{Work, process_cpu_time};

use super::snapshot::{Label, Snapshot};
use crate::config::Config;
use crate::config::nodes::Node;

#[derive(Clone, Debug, Default)]
pub struct Host {
    /// Empty for a process without a configuration file, like `cluster`.
    pub name: String,
    cluster: String,
    pub nodes: Vec<Node>,
    pub certificate: Arc<Served>,
    /// The connections that the control service has accepted.
    pub control_connections: u64,
    /// The requests that the control service has received.
    pub control_requests: u64,
}

impl Host {
    pub fn of(config: &Config) -> Self {
        Self {
            name: config.node.name.clone(),
            cluster: config.cluster.to_string(),
            nodes: config.nodes.clone(),
            ..Self::default()
        }
    }

    pub fn set_nodes(&mut self, nodes: &[Node]) {
        self.nodes = nodes.to_vec();
    }

    /// Adds its metrics to those of the loop. It asks the file system, which may block.
    pub(crate) fn complete(&self, out: &mut Snapshot, not_ready: Option<&str>) {
        let version = env!("CARGO_PKG_VERSION");
        let labels: [Label<'_>; 3] =
            [("cluster_id", &self.cluster), ("node", &self.name), ("version", &version)];
        out.add("info", "Always 1. The labels identify this process.", &labels, true);
        out.add("ready", "1 if /readyz succeeds.", &[], not_ready.is_none());
        out.add("cpu_seconds_total", "The CPU time of this process.", &[], process_cpu_time());
        out.add("control_connections_total", "Accepted control connections.", &[], self.control_connections);
        out.add("control_requests_total", "Requests on control connections.", &[], self.control_requests);
        for (kind, count) in Work::totals() {
            out.add("work_total", "The costly steps of replication.", &[("kind", &kind)], count);
        }
        if let Some(Validity { start, end }) = self.certificate.validity() {
            let since = |time| end.duration_since(time).unwrap_or_default().as_secs();
            let help = "The Unix time at which the certificate in use expires.";
            out.add("certificate_expiry_timestamp_seconds", help, &[], since(UNIX_EPOCH));
            out.add(
                "certificate_lifetime_seconds",
                "The time from its start to its expiry.",
                &[],
                since(start),
            );
        }
        for node in self.nodes.iter().filter(|node| node.edge || node.replica.is_some()) {
            let replica = node.replica.map(|id| id.0.to_string()).unwrap_or_default();
            let labels: [Label<'_>; 3] = [("peer", &node.name), ("replica", &replica), ("edge", &node.edge)];
            let is_linked = node.name == self.name || out.linked.contains(&node.name);
            let help = "For each configured node, 1 if it is this one or has an authenticated link with it.";
            out.add("node_linked", help, &labels, is_linked);
        }
        for (shard, path) in &std::mem::take(&mut out.files) {
            let labels: [Label<'_>; 1] = [("shard", &shard.0)];
            if let Ok(file) = path.metadata() {
                out.add(
                    "data_file_bytes",
                    "Disk space that the data file takes.",
                    &labels,
                    file.blocks() * 512,
                );
            }
            if let Ok(disk) = rustix::fs::statvfs(path) {
                let [available, size] =
                    [disk.f_bavail, disk.f_blocks].map(|blocks| blocks.saturating_mul(disk.f_frsize));
                out.add(
                    "disk_available_bytes",
                    "Free space in the data file's file system.",
                    &labels,
                    available,
                );
                out.add("disk_size_bytes", "The size of that file system.", &labels, size);
            }
        }
    }
}

//! Tests of bootstrap, recovery, reconfiguration and upgrades.

mod bootstrap;
mod edge_limit;
mod membership;
mod reconfigure_faults;
mod recovery;
mod single_replica;
mod stale_files;
mod upgrade;

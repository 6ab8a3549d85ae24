//! The `cluster-retention` checker (I47): after all operations, a tenant's rule of retention is in force on each of its shards.

use io_sim::cluster::record::Record;

use super::{Checker, Run, require};

#[derive(Debug)]
pub(super) struct Retention;

impl Checker for Retention {
    fn name(&self) -> &'static str {
        "cluster-retention"
    }

    fn check(&mut self, _: &Run, record: &Record) -> Result<(), String> {
        let Record::TenantRule { tenant, shard, set, found } = record else { return Ok(()) };
        require(set == found, || {
            format!("tenant {} has the rule {set:?}, but shard {} has {found:?}", tenant.0, shard.0)
        })
    }
}

//! The `cluster-blocks` checker (I98): a block from before a fork that the tenant's first shard lists is in force on every shard.

use io_sim::cluster::record::Record;

use super::{Checker, Run};

#[derive(Debug)]
pub(super) struct Blocks;

impl Checker for Blocks {
    fn name(&self) -> &'static str {
        "cluster-blocks"
    }

    fn check(&mut self, _: &Run, record: &Record) -> Result<(), String> {
        let Record::Blocks { tenant, shard, listed, copied } = record else { return Ok(()) };
        match listed.iter().find(|user| !copied.contains(user)) {
            Some(user) => {
                Err(format!("tenant {} lists a block of {user}, which shard {} lacks", tenant.0, shard.0))
            }
            None => Ok(()),
        }
    }
}

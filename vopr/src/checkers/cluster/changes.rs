//! The `cluster-changes` checker (I59): of the changes that race for a version of the directory, one makes it, and each
//! operator learns correctly whether that was theirs.

use std::collections::BTreeMap;

use io_sim::cluster::record::Record;
use tigerchat_core::directory::Settings;

use super::{Checker, Run, require};

#[derive(Debug, Default)]
pub(super) struct Changes {
    /// By version, as a node has cached them or an operator was told.
    settings: BTreeMap<u64, Settings>,
}

impl Checker for Changes {
    fn name(&self) -> &'static str {
        "cluster-changes"
    }

    fn check(&mut self, _: &Run, record: &Record) -> Result<(), String> {
        let (version, settings) = match record {
            Record::Directory(directory) => (directory.version, &directory.settings),
            Record::Decided { version, settings, is_committed: true } => (*version, settings),
            Record::Decided { version, settings, .. } => {
                return require(self.settings.get(version) != Some(settings), || {
                    format!("the change that made version {version} was reported as superseded")
                });
            }
            _ => return Ok(()),
        };
        let first = self.settings.entry(version).or_insert_with(|| settings.clone());
        require(first == settings, || format!("version {version} has both {first:?} and {settings:?}"))
    }
}

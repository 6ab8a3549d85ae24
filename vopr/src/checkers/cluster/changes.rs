//! The `cluster-changes` checker (I59): of the changes that race for a version of the directory, one makes it, and each
//! operator learns correctly whether that was theirs.

use std::collections::BTreeMap;

use io_sim::cluster::record::Record;
use tigerchat_core::directory::Settings;

use super::{Checker, DIRECTORY, Run, require};

#[derive(Debug, Default)]
pub(super) struct Changes {
    /// By history and version, as a node has cached them or an operator was told.
    settings: BTreeMap<(Option<usize>, u64), Settings>,
    /// The numbers of the histories that the directory's forks have begun. `None` stands for the history before them.
    forks: Vec<usize>,
}

impl Checker for Changes {
    fn name(&self) -> &'static str {
        "cluster-changes"
    }

    fn on_restore(&mut self) {
        *self = Self::default();
    }

    fn check(&mut self, _: &Run, record: &Record) -> Result<(), String> {
        let (number, record) = record.in_history();
        let asked_in = self.forks.contains(&number).then_some(number);
        let (history, version, settings) = match record {
            Record::Branched(branch) if branch.fork.shard == DIRECTORY => {
                self.forks.push(branch.history.number);
                return Ok(());
            }
            Record::Directory(directory) => {
                (self.forks.last().copied(), directory.version, &directory.settings)
            }
            Record::Decided { version, settings, is_committed: true } => (asked_in, *version, settings),
            Record::Decided { version, settings, .. } => {
                return require(self.settings.get(&(asked_in, *version)) != Some(settings), || {
                    format!("the change that made version {version} was reported as superseded")
                });
            }
            _ => return Ok(()),
        };
        let first = self.settings.entry((history, version)).or_insert_with(|| settings.clone());
        require(first == settings, || format!("version {version} has both {first:?} and {settings:?}"))
    }
}

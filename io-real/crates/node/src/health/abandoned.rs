//! The data files that a recovery, a promotion or a replacement has left behind.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};

use tigerchat_core::order;
use tigerchat_core::types::ReplicaId;

use crate::config::Config;

/// The unlisted files that could not be set aside. Each start finds them again, so no stored mark can outlive its file.
static UNLISTED: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

fn unlisted() -> MutexGuard<'static, BTreeSet<PathBuf>> {
    UNLISTED.lock().expect("nothing panics with the lock")
}

/// Counts a file as abandoned although it keeps its name. That does not make it a witness.
pub fn report_unlisted(path: &Path) {
    unlisted().insert(path.into());
}

/// Ends that report, because a replica now uses the name.
pub fn forget_unlisted(path: &Path) {
    unlisted().remove(path);
}

fn is_unlisted(path: &Path) -> bool {
    unlisted().contains(path)
}

/// Their names in the node's data folder, in order. No file is opened, because a damaged file holds text too.
pub fn abandoned_files(config: &Config) -> Vec<String> {
    let entries = std::fs::read_dir(config.state_folder()).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    let mut abandoned = Vec::from_iter(names.filter(|name| is_abandoned(config, name)));
    order::sort(&mut abandoned);
    abandoned
}

fn is_abandoned(config: &Config, name: &str) -> bool {
    if is_unlisted(&config.state_folder().join(name)) {
        return true;
    }

    let Some((stem, extension)) = name.rsplit_once('.') else { return false };
    let id_after = |text: &str, prefix: &str| text.strip_prefix(prefix)?.parse().ok().map(ReplicaId);
    match extension {
        "abandoned" => true,
        // Under the default name, a node's new replica gets a new file, and the old file keeps its name.
        "tigerchat" if !config.values.is_given("storage.data_file") => {
            let is_used = |id| config.nodes.iter().any(|node| node.replica == Some(id));
            id_after(stem, "replica-").is_some_and(|id| Some(id) < config.node.replica && !is_used(id))
        }
        _ => id_after(extension, "replaced-").is_some(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unlisted_file_is_reported_until_a_replica_uses_its_name() {
        let path = Path::new("a/shard-2-replica-100.tigerchat");
        report_unlisted(path);
        assert!(is_unlisted(path));
        assert!(!is_unlisted(Path::new("b/shard-2-replica-100.tigerchat")));

        forget_unlisted(path);
        assert!(!is_unlisted(path));
    }
}

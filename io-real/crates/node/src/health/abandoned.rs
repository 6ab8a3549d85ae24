//! The data files that a recovery, a promotion or a replacement has left behind.

use tigerchat_core::order;
use tigerchat_core::types::ReplicaId;

use crate::config::Config;

/// Their names in the node's data folder, in order. No file is opened, because a damaged file holds text too.
pub fn abandoned_files(config: &Config) -> Vec<String> {
    let entries = std::fs::read_dir(config.state_folder()).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    let mut abandoned = Vec::from_iter(names.filter(|name| is_abandoned(config, name)));
    order::sort(&mut abandoned);
    abandoned
}

fn is_abandoned(config: &Config, name: &str) -> bool {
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

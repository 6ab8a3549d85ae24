//! The empty file that a restore leaves beside its data files, so that the new cluster holds the original's webhooks.
//! A copy beside the configuration outlives the volume.
//!
//! Invariant: it is durable before a restored file gets its name.

use std::path::{Path, PathBuf};

use tigerchat_core::types::ClusterId;
use tigerchat_runtime::disk;
use tigerchat_runtime::error::{Failure, cannot};

use crate::config::Config;

/// The name has the new cluster's id, because the folder may also hold files of the original.
fn path(folder: &Path, cluster: ClusterId) -> PathBuf {
    folder.join(format!("restored-{cluster}"))
}

pub fn write(folder: &Path, cluster: ClusterId) -> Result<(), Failure> {
    let path = path(folder, cluster);
    disk::replace_file(&path, &[]).map_err(cannot("create", &path))?;
    Ok(())
}

/// Writes the marker beside a node's data files, and beside its configuration if that folder is writable.
pub(super) fn write_for(config: &Config) -> Result<(), Failure> {
    write(&config.state_folder(), config.cluster)?;
    keep(config);
    Ok(())
}

fn folders(config: &Config) -> [PathBuf; 2] {
    [config.state_folder(), config.values.folder().into()]
}

pub(crate) fn exists(config: &Config) -> bool {
    folders(config).iter().any(|folder| path(folder, config.cluster).exists())
}

/// Writes a node's missing copies. A folder may be read-only.
pub(crate) fn keep(config: &Config) {
    for folder in folders(config).iter().filter(|folder| !path(folder, config.cluster).exists()) {
        if let Err(error) = write(folder, config.cluster) {
            tracing::debug!("cannot record that the cluster was restored: {error}");
        }
    }
}

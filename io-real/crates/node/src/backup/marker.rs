//! The empty file that a restore leaves beside its data files, so that the new cluster holds the original's webhooks.
//! A node that is added later stores the same file, or one that says that there was no restore.
//!
//! Invariant: it is durable before a restored file gets its name.

use std::path::{Path, PathBuf};

use tigerchat_core::types::ClusterId;
use tigerchat_runtime::disk;
use tigerchat_runtime::error::{Failure, cannot};

/// The name has the new cluster's id, because the folder may also hold files of the original.
fn path(folder: &Path, cluster: ClusterId, is_restored: bool) -> PathBuf {
    let origin = if is_restored { "restored" } else { "original" };
    folder.join(format!("{origin}-{cluster}"))
}

/// Whether the cluster was restored. `None` if the folder has no marker.
pub(crate) fn read(folder: &Path, cluster: ClusterId) -> Option<bool> {
    [true, false].into_iter().find(|is_restored| path(folder, cluster, *is_restored).exists())
}

/// Records a restore.
pub fn write(folder: &Path, cluster: ClusterId) -> Result<(), Failure> {
    create(&path(folder, cluster, true))
}

/// Records what a node has learned, unless the folder has that marker.
pub(crate) fn ensure(folder: &Path, cluster: ClusterId, is_restored: bool) -> Result<(), Failure> {
    let path = path(folder, cluster, is_restored);
    if path.exists() { Ok(()) } else { create(&path) }
}

fn create(path: &Path) -> Result<(), Failure> {
    disk::replace_file(path, &[]).map_err(cannot("create", path))?;
    Ok(())
}

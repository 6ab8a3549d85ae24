//! The empty file that a restore leaves beside its data files, so that the new cluster holds the original's webhooks.
//!
//! Invariant: it is durable before a restored file gets its name.

use std::path::{Path, PathBuf};

use tigerchat_core::types::ClusterId;
use tigerchat_runtime::disk;
use tigerchat_runtime::error::{Failure, cannot};

/// The name has the new cluster's id, because the folder may also hold files of the original.
pub(crate) fn path(folder: &Path, cluster: ClusterId) -> PathBuf {
    folder.join(format!("restored-{cluster}"))
}

pub fn write(folder: &Path, cluster: ClusterId) -> Result<(), Failure> {
    let path = path(folder, cluster);
    disk::replace_file(&path, &[]).map_err(cannot("create", &path))?;
    Ok(())
}

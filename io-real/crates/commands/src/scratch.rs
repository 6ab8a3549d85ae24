//! The temporary folders of operator commands.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use tempfile::{Builder, TempDir};
use tigerchat_runtime::error::{Failure, cannot};

/// A private folder in the usual place, or else in `fallback`. A container may have no `/tmp`, and no writable file system
/// but `/dev/shm`.
pub(crate) fn temporary_folder(fallback: &Path) -> Result<TempDir, Failure> {
    let create = |parent: &Path| {
        Builder::new().prefix("tigerchat-").permissions(Permissions::from_mode(0o700)).tempdir_in(parent)
    };
    let usual = std::env::temp_dir();
    let mut others = [fallback, Path::new("/dev/shm")].into_iter();

    let folder = create(&usual).or_else(|error| others.find_map(|parent| create(parent).ok()).ok_or(error));
    Ok(folder.map_err(cannot("create a temporary folder (TMPDIR names another place)", &usual))?)
}

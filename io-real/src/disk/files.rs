//! Creation of files and folders that only their owner can read, with names that survive a power failure.

use std::fs::{DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

const FOLDER_MODE: u32 = 0o700;

/// Creates a folder and its missing parents with mode 0700, and flushes the name of each. Existing folders keep their mode.
pub fn create_private_folder(path: &Path) -> io::Result<()> {
    let is_missing = |folder: &&Path| !folder.as_os_str().is_empty() && !folder.is_dir();
    let missing: Vec<&Path> = path.ancestors().take_while(is_missing).collect();
    for folder in missing.into_iter().rev() {
        match DirBuilder::new().mode(FOLDER_MODE).create(folder) {
            // Another process created it, and may not have flushed its name yet.
            Err(error) if error.kind() == ErrorKind::AlreadyExists && folder.is_dir() => {}
            created => created?,
        }
        flush_folder_of(folder)?;
    }
    Ok(())
}

/// Makes the name of a new file or folder durable.
pub fn flush_folder_of(path: &Path) -> io::Result<()> {
    File::open(folder_of(path))?.sync_all()
}

fn folder_of(path: &Path) -> &Path {
    path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o777
    }

    #[test]
    fn new_folders_are_private_and_existing_ones_keep_their_mode() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        fs::set_permissions(root, Permissions::from_mode(0o755)).unwrap();
        for _ in 0..2 {
            create_private_folder(&root.join("a/b/")).unwrap();
            assert_eq!([root, &root.join("a"), &root.join("a/b")].map(mode), [0o755, 0o700, 0o700]);
        }
        create_private_folder(Path::new("")).unwrap();
        fs::write(root.join("file"), "").unwrap();
        assert_eq!(create_private_folder(&root.join("file")).unwrap_err().kind(), ErrorKind::AlreadyExists);
    }
}

//! Creation of files and folders that only their owner can read, with names that survive a power failure.

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use super::platform;

const FILE_MODE: u32 = 0o600;
const READABLE_MODE: u32 = 0o644;
const FOLDER_MODE: u32 = 0o700;
/// Appended to the name of a [`NewFile`] until it is complete.
const PARTIAL: &str = ".tigerchat-partial";

/// Options for reading and writing. A file that they create has mode 0600.
pub fn private_file() -> OpenOptions {
    let mut options = File::options();
    options.read(true).write(true).mode(FILE_MODE);
    options
}

/// A builder of folders with mode 0700.
pub fn private_folder() -> DirBuilder {
    let mut builder = DirBuilder::new();
    builder.mode(FOLDER_MODE);
    builder
}

/// Creates a folder and its missing parents with mode 0700, and flushes the name of each. Existing folders keep their mode.
pub fn create_private_folder(path: &Path) -> io::Result<()> {
    let is_missing = |folder: &&Path| !folder.as_os_str().is_empty() && !folder.is_dir();
    let missing: Vec<&Path> = path.ancestors().take_while(is_missing).collect();
    for folder in missing.into_iter().rev() {
        match private_folder().create(folder) {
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

/// The path with `suffix` appended to its last component.
pub fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

pub fn folder_of(path: &Path) -> &Path {
    path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// A private file that gets its name only when it is complete and durable. Dropping it earlier removes it.
///
/// It is written under a fixed temporary name, so that the next attempt finds and removes what a killed process left.
/// Invariant: only the process that holds the file's lock renames or removes the temporary name.
#[derive(Debug)]
pub struct NewFile {
    file: File,
    path: PathBuf,
    temporary: PathBuf,
}

impl NewFile {
    /// Deletes what a crash has left of one.
    pub fn remove_leftover(path: &Path) -> io::Result<()> {
        let mut name = path.as_os_str().to_owned();
        name.push(PARTIAL);
        fs::remove_file(name)
    }

    /// Fails with `AlreadyExists` if `path` exists, and with `ResourceBusy` if another process is creating it.
    pub fn create(path: &Path) -> io::Result<Self> {
        match path.symlink_metadata() {
            Ok(_) => return Err(rustix::io::Errno::EXIST.into()),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
        let temporary = with_suffix(path, PARTIAL);
        // A leftover is never reused: it may be a second link to a complete file.
        if let Ok(leftover) = private_file().open(&temporary) {
            claim(&leftover, &temporary)?;
            fs::remove_file(&temporary)?;
        }
        let file = private_file().create_new(true).open(&temporary).map_err(|error| match error.kind() {
            ErrorKind::AlreadyExists => busy(&temporary),
            _ => error,
        })?;
        claim(&file, &temporary)?;
        Ok(Self { file, path: path.into(), temporary })
    }

    pub fn file(&self) -> &File {
        &self.file
    }

    /// Flushes the file and gives it its name, unless that name was taken in the meantime.
    pub fn finish(self) -> io::Result<()> {
        self.file.sync_all()?;
        platform::rename_no_replace(&self.temporary, &self.path)?;
        flush_folder_of(&self.path).inspect_err(|_| {
            let _ = fs::remove_file(&self.path);
        })
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        if is_named(&self.file, &self.temporary) {
            let _ = fs::remove_file(&self.temporary);
        }
        // Closing alone would keep the lock while a child process that is being started shares the descriptor.
        let _ = self.file.unlock();
    }
}

/// Locks a file, and checks that no other process replaced it between the open and the lock.
fn claim(file: &File, path: &Path) -> io::Result<()> {
    match file.try_lock() {
        Ok(()) if is_named(file, path) => Ok(()),
        Ok(()) | Err(TryLockError::WouldBlock) => Err(busy(path)),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

fn is_named(file: &File, path: &Path) -> bool {
    let (Ok(open), Ok(named)) = (file.metadata(), path.symlink_metadata()) else { return false };
    (open.dev(), open.ino()) == (named.dev(), named.ino())
}

fn busy(temporary: &Path) -> io::Error {
    let what =
        format!("another process is creating it as {}; if none is, remove that file", temporary.display());
    io::Error::new(ErrorKind::ResourceBusy, what)
}

/// Replaces a small file atomically and durably.
pub fn replace_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    replace_with(tempfile::NamedTempFile::new_in(folder_of(path))?, path, bytes)
}

/// Like [`replace_file`], for a file without secrets that another user must be able to read.
pub fn replace_readable_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let file = tempfile::NamedTempFile::new_in(folder_of(path))?;
    file.as_file().set_permissions(Permissions::from_mode(READABLE_MODE))?;
    replace_with(file, path, bytes)
}

fn replace_with(mut file: tempfile::NamedTempFile, path: &Path, bytes: &[u8]) -> io::Result<()> {
    io::Write::write_all(&mut file, bytes)?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    flush_folder_of(path)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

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

    fn names_in(folder: &Path) -> Vec<String> {
        let name = |entry: io::Result<fs::DirEntry>| entry.unwrap().file_name().into_string().unwrap();
        let mut names: Vec<String> = fs::read_dir(folder).unwrap().map(name).collect();
        names.sort();
        names
    }

    #[test]
    fn a_new_file_has_its_name_only_when_it_is_finished() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("data");
        drop(NewFile::create(&path).unwrap());
        assert_eq!(names_in(folder.path()), [""; 0]);

        let new = NewFile::create(&path).unwrap();
        new.file().write_all(b"complete").unwrap();
        assert_eq!(NewFile::create(&path).unwrap_err().kind(), ErrorKind::ResourceBusy);
        assert_eq!(names_in(folder.path()), ["data.tigerchat-partial"]);
        new.finish().unwrap();
        assert_eq!(names_in(folder.path()), ["data"]);
        assert_eq!((fs::read(&path).unwrap(), mode(&path)), (b"complete".to_vec(), 0o600));
        assert_eq!(NewFile::create(&path).unwrap_err().kind(), ErrorKind::AlreadyExists);
    }

    #[test]
    fn a_new_file_does_not_replace_one_that_appeared_meanwhile() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("data");
        let new = NewFile::create(&path).unwrap();
        fs::write(&path, "theirs").unwrap();
        assert_eq!(new.finish().unwrap_err().kind(), ErrorKind::AlreadyExists);
        assert_eq!(names_in(folder.path()), ["data"]);
        assert_eq!(fs::read(&path).unwrap(), b"theirs");
    }

    #[test]
    fn a_leftover_is_removed_without_touching_its_other_links() {
        let folder = tempfile::tempdir().unwrap();
        let [path, leftover, moved] =
            ["data", "data.tigerchat-partial", "moved"].map(|name| folder.path().join(name));
        fs::write(&moved, "in use").unwrap();
        fs::hard_link(&moved, leftover).unwrap();
        NewFile::create(&path).unwrap().finish().unwrap();
        assert_eq!(names_in(folder.path()), ["data", "moved"]);
        assert_eq!((fs::read(path).unwrap(), fs::read(moved).unwrap()), (Vec::new(), b"in use".to_vec()));
    }
}

//! A data file's identity in the file system.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::time::UNIX_EPOCH;

use tigerchat_core::store::home::Home;

/// The inode and creation time, which distinguish a file from any copy of it.
pub fn identity(file: &File) -> io::Result<Home> {
    let about = file.metadata()?;
    // Some file systems do not record the creation time.
    let made = about.created().ok().and_then(|made| made.duration_since(UNIX_EPOCH).ok());
    let made = made.and_then(|since| u64::try_from(since.as_nanos()).ok()).unwrap_or(0);
    Ok(Home { inode: about.ino(), made })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn h23_a_rename_keeps_the_file_identity_and_a_copy_never_does() {
        let folder = tempfile::tempdir().unwrap();
        let [first, second] = ["first", "second"].map(|name| folder.path().join(name));
        let identity_of = |path| identity(&File::open(path).unwrap()).unwrap();
        std::fs::write(&first, "something").unwrap();
        let before = identity_of(&first);
        std::fs::rename(&first, &second).unwrap();
        assert!(identity_of(&second).is(&before), "renamed");
        std::fs::copy(&second, &first).unwrap();
        assert!(!identity_of(&first).is(&before), "copied");
        // The inode of a removed file may be reused.
        let kept = std::fs::read(&second).unwrap();
        std::fs::remove_file(&second).unwrap();
        std::fs::write(&second, kept).unwrap();
        assert!(!identity_of(&second).is(&before), "put back");
    }
}

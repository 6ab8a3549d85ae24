//! A data file's identity in the file system, and `tigerchat moved`, which adopts a copy.
//!
//! Invariant: only the operator can confirm that a copy is the replica's latest state. It is never inferred from
//! the file's content or path (`docs/internals/decisions/0014-copies.md`).

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::time::UNIX_EPOCH;

use tigerchat_core::store::home::Home;
use tigerchat_core::store::rotation;

use super::Failure;
use crate::cli::Moved;
use crate::commands::key::OnDisk;
use crate::disk::{self, Mode};
use crate::error::InFileExt as _;

#[derive(Debug, thiserror::Error)]
#[error(
    "expected --stopped-before-copying, to confirm that the replica had stopped before this copy was made and will \
     never run on another copy. An older copy lacks writes that the replica acknowledged, so messages could be \
     lost: in that case, use `replace-replica`"
)]
struct Unconfirmed;

/// The inode and creation time, which distinguish a file from any copy of it.
pub fn home(file: &File) -> io::Result<Home> {
    let about = file.metadata()?;
    // Some file systems do not record the creation time.
    let made = about.created().ok().and_then(|made| made.duration_since(UNIX_EPOCH).ok());
    let made = made.and_then(|since| u64::try_from(since.as_nanos()).ok()).unwrap_or(0);
    Ok(Home { inode: about.ino(), made })
}

pub fn run(args: &Moved) -> Result<(), Failure> {
    let (path, name) = (&args.file, args.file.display());
    // The lock ensures that no replica is using the file.
    let (file, _) = disk::open(&args.file, Mode::Buffered)?;
    let here = home(&file).in_file(path)?;
    let mut file = OnDisk { file };
    let noted = rotation::superblock(&mut file).in_file(path)?.home;
    if noted.is_none_or(|noted| noted.is(&here)) {
        println!("{name}: not a copy, or never started: nothing to do");
        return Ok(());
    }
    if !args.stopped_before_copying {
        return Ok(Err(Unconfirmed).in_file(path)?);
    }
    rotation::change(&mut file, |superblock| superblock.home = Some(here)).in_file(path)?;
    println!("{name}: this is now the replica's data file. Remove the file that it was copied from.");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn h23_a_rename_keeps_the_file_identity_and_a_copy_never_does() {
        let folder = tempfile::tempdir().unwrap();
        let [first, second] = ["first", "second"].map(|name| folder.path().join(name));
        let home_of = |path| home(&File::open(path).unwrap()).unwrap();
        std::fs::write(&first, "something").unwrap();
        let before = home_of(&first);
        std::fs::rename(&first, &second).unwrap();
        assert!(home_of(&second).is(&before), "renamed");
        std::fs::copy(&second, &first).unwrap();
        assert!(!home_of(&first).is(&before), "copied");
        // The inode of a removed file may be reused.
        let kept = std::fs::read(&second).unwrap();
        std::fs::remove_file(&second).unwrap();
        std::fs::write(&second, kept).unwrap();
        assert!(!home_of(&second).is(&before), "put back");
    }
}

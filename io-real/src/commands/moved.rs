//! Where a data file lies, and how it is told that it was moved.
//!
//! The one law: **only a person can say that a copy is the last state of its replica**; so it is never taken from the file,
//! nor from its place (`docs/decisions/0014-copies.md`).

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::time::UNIX_EPOCH;

use tigerchat_core::store::home::Home;
use tigerchat_core::store::rotation;

use crate::cli::Moved;
use crate::commands::key::OnDisk;
use crate::disk::{self, Mode};

/// What tells an open file from any copy of it.
pub fn home(file: &File) -> io::Result<Home> {
    let about = file.metadata()?;
    // Some file systems do not keep it.
    let made = about.created().ok().and_then(|made| made.duration_since(UNIX_EPOCH).ok());
    let made = made.and_then(|since| u64::try_from(since.as_nanos()).ok()).unwrap_or(0);
    Ok(Home { inode: about.ino(), made })
}

pub fn run(args: &Moved) -> Result<(), String> {
    let name = args.file.display();
    let fail = |error: &dyn std::fmt::Display| format!("{name}: {error}");
    // Takes the lock: no replica has it.
    let (file, _) = disk::open(&args.file, Mode::Buffered)?;
    let here = home(&file).map_err(|error| fail(&error))?;
    let mut file = OnDisk { file };
    let noted = rotation::superblock(&mut file).map_err(|error| fail(&error))?.home;
    if noted.is_none_or(|noted| noted.is(&here)) {
        println!("{name}: lies where its replica left it, or was never started: nothing to do");
        return Ok(());
    }
    if !args.stopped_before_copying {
        return Err(fail(
            &"expected --stopped-before-copying: that its replica had stopped for the last time before this copy was made, and \
              will never run on another one. Of an older copy it would forget what it has acknowledged, and messages would be \
              lost: then put another replica in its place (`replace-replica`)",
        ));
    }
    rotation::change(&mut file, |superblock| superblock.home = Some(here)).map_err(|error| fail(&error))?;
    println!("{name}: this is the file of its replica now. Remove the one that it was copied from.");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn h23_a_file_is_at_home_under_another_name_and_no_copy_is_even_where_it_lay() {
        let folder = std::env::temp_dir().join(format!("tigerchat-home-{}", std::process::id()));
        std::fs::create_dir_all(&folder).unwrap();
        let [first, second] = ["first", "second"].map(|name| folder.join(name));
        let home_of = |path| home(&File::open(path).unwrap()).unwrap();
        std::fs::write(&first, "something").unwrap();
        let before = home_of(&first);
        std::fs::rename(&first, &second).unwrap();
        assert!(home_of(&second).is(&before), "renamed");
        std::fs::copy(&second, &first).unwrap();
        assert!(!home_of(&first).is(&before), "copied");
        // The number of a file that is removed may be given to the next one.
        let kept = std::fs::read(&second).unwrap();
        std::fs::remove_file(&second).unwrap();
        std::fs::write(&second, kept).unwrap();
        assert!(!home_of(&second).is(&before), "put back");
        std::fs::remove_dir_all(&folder).unwrap();
    }
}

//! `tigerchat moved`: adopts a copy of a data file.
//!
//! Invariant: only the operator can confirm that a copy is the replica's latest state. It is never inferred from
//! the file's content or path (`docs/internals/decisions/0014-copies.md`).

use tigerchat_core::store::rotation;
use tigerchat_runtime::disk::{self, Mode, OnDisk};
use tigerchat_runtime::error::{Failure, InFileExt as _};

use crate::cli::Moved;

#[derive(Debug, thiserror::Error)]
#[error(
    "expected --stopped-before-copying, to confirm that the replica had stopped before this copy was made and will \
     never run on another copy. An older copy lacks writes that the replica acknowledged, so messages could be \
     lost: in that case, use `replace-replica`"
)]
struct Unconfirmed;

pub(crate) fn run(args: &Moved) -> Result<(), Failure> {
    let (path, name) = (&args.file, args.file.display());
    // The lock ensures that no replica is using the file.
    let (file, _) = disk::open(&args.file, Mode::Buffered)?;
    let here = disk::identity(&file).in_file(path)?;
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

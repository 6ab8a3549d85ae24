//! File operations for Linux. Where a file system lacks one, the portable version is used.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use rustix::fs::{
    Advice, CWD, FallocateFlags, FsWord, OFlags, RenameFlags, fadvise, fallocate, fstatfs, renameat_with,
};
use rustix::io::{Errno, retry_on_intr};

use super::portable;

/// Opens a file so that IO bypasses the page cache. `None` if its file system does not support that.
pub fn open_direct(options: &OpenOptions, path: &Path) -> io::Result<Option<File>> {
    match options.clone().custom_flags(OFlags::DIRECT.bits().cast_signed()).open(path) {
        Err(error) if Errno::from_io_error(&error) == Some(Errno::INVAL) => Ok(None),
        opened => opened.map(Some),
    }
}

/// Makes the next reads show what is on the disk (H31).
///
/// Linux keeps a page that it failed to write and marks it clean, so a reader would rely on data that no later flush writes.
/// Dirty pages stay cached; the first flush after opening covers them, and fails if writing them does.
pub fn drop_cached_pages(file: &File) -> io::Result<()> {
    Ok(fadvise(file, 0, None, Advice::DontNeed)?)
}

/// Extends a file to `to`, and reserves the space after `from` where that is quick. On tmpfs a reservation touches every
/// page while commits wait, so there each write takes its own space.
pub fn allocate(file: &File, from: u64, to: u64) -> io::Result<()> {
    if is_in_memory(file) {
        return portable::allocate(file, from, to);
    }
    or_portable(retry_on_intr(|| fallocate(file, FallocateFlags::empty(), from, to - from)), file, from, to)
}

/// Some file systems cannot reserve space, for example NFS before 4.2.
fn or_portable(allocated: rustix::io::Result<()>, file: &File, from: u64, to: u64) -> io::Result<()> {
    match allocated {
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => portable::allocate(file, from, to),
        other => Ok(other?),
    }
}

pub(crate) fn is_in_memory(file: &File) -> bool {
    const TMPFS: FsWord = 0x0102_1994;
    fstatfs(file).is_ok_and(|system| system.f_type == TMPFS)
}

/// Returns a range to the file system. It then reads as zeros, and the file keeps its length.
pub fn discard(file: &File, offset: u64, len: u64) -> io::Result<()> {
    let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    Ok(retry_on_intr(|| fallocate(file, hole, offset, len))?)
}

/// Reserves space for later appends, if the file system can. The length stays.
pub fn reserve(file: &File, offset: u64, len: u64) {
    let _ = fallocate(file, FallocateFlags::KEEP_SIZE, offset, len);
}

/// Renames a file, and fails if the new name exists.
pub fn rename_no_replace(from: &Path, to: &Path) -> io::Result<()> {
    match renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE) {
        Err(Errno::INVAL | Errno::NOSYS | Errno::NOTSUP) => portable::rename_no_replace(from, to),
        renamed => Ok(renamed?),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[test]
    fn a_file_system_that_cannot_reserve_space_gets_a_sparse_file() {
        const LEN: u64 = 1 << 20;
        for unsupported in [Errno::OPNOTSUPP, Errno::NOSYS] {
            let file = tempfile::tempfile().unwrap();
            let full = or_portable(Err(Errno::NOSPC), &file, 0, LEN).unwrap_err();
            assert_eq!((full.kind(), file.metadata().unwrap().len()), (io::ErrorKind::StorageFull, 0));
            or_portable(Err(unsupported), &file, 0, LEN).unwrap();
            let metadata = file.metadata().unwrap();
            assert!(metadata.len() == LEN && metadata.blocks() * 512 < LEN, "{metadata:?}");
        }
    }
}

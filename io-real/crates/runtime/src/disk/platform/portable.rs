//! File operations for any Unix. The standard library already flushes with `F_FULLFSYNC` on macOS.

#![cfg_attr(
    target_os = "linux",
    allow(dead_code, unreachable_pub, reason = "on Linux, only tests call some of these")
)]

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::path::Path;

/// Opens a file so that IO bypasses the page cache. `None` if that is not supported.
pub fn open_direct(options: &OpenOptions, path: &Path) -> io::Result<Option<File>> {
    let file = options.open(path)?;
    Ok(bypass_cache(&file).then_some(file))
}

#[cfg(target_vendor = "apple")]
fn bypass_cache(file: &File) -> bool {
    rustix::fs::fcntl_nocache(file, true).is_ok()
}

#[cfg(not(target_vendor = "apple"))]
fn bypass_cache(_: &File) -> bool {
    false
}

/// Does nothing, because POSIX has no call that evicts the pages of a file.
///
/// After a failed flush, a restarted replica must not read data that will never reach the disk (H31). Here that depends on
/// the kernel, which must invalidate such pages or keep them dirty. If it may do neither, reboot after a failed flush.
pub fn drop_cached_pages(_: &File) -> io::Result<()> {
    Ok(())
}

/// Extends a file to `to` without reserving space, so a full disk refuses a later write instead. Writing zeros would
/// reserve the space, but commits would wait for it.
pub fn allocate(file: &File, _from: u64, to: u64) -> io::Result<()> {
    file.set_len(file.metadata()?.len().max(to))
}

/// Reserves nothing, so appends fail as soon as the disk is full.
#[cfg(not(target_os = "linux"))]
pub fn reserve(_: &File, _offset: u64, _len: u64) {}

/// Always refused: the replica reuses the space, but does not return it to the file system.
pub fn discard(_: &File, _offset: u64, _len: u64) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}

/// Renames a file, and fails if the new name exists. A crash can leave both names.
pub fn rename_no_replace(from: &Path, to: &Path) -> io::Result<()> {
    fs::hard_link(from, to)?;
    fs::remove_file(from)
}

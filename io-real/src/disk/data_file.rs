//! Creating a data file, and opening it for a replica.

use std::fs::{File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::path::Path;
use std::sync::Arc;

use signal_hook::consts::SIGXFSZ;
use tigerchat_core::io::DiskError;

use super::files::NewFile;
use super::{platform, refusal};

/// How a file is written and read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Mode {
    /// Direct where the file system allows it, else buffered.
    Auto,
    /// Past the page cache; refused where the file system does not allow it.
    Direct,
    /// Through the page cache.
    Buffered,
}

/// Makes a write beyond the file size limit (`ulimit -f`) fail like one to a full disk, instead of killing the process.
pub fn ignore_file_size_signal() {
    signal_hook::flag::register(SIGXFSZ, Arc::default()).expect("SIGXFSZ can be handled");
}

/// Opens a data file and takes its lock. Also returns whether it uses direct IO.
pub fn open(path: &Path, mode: Mode) -> Result<(File, bool), String> {
    let name = path.display();
    let cannot_open = |error: io::Error| match error.kind() {
        ErrorKind::NotFound => format!(
            "{name}: expected a data file, found none that can be opened ({error}): make one with `tigerchat format`"
        ),
        _ => format!("{name}: the data file cannot be opened for reading and writing: {error}"),
    };
    let mut options = File::options();
    options.read(true).write(true);
    let direct = match mode {
        Mode::Buffered => None,
        Mode::Auto => platform::open_direct(&options, path).unwrap_or(None),
        Mode::Direct => {
            Some(platform::open_direct(&options, path).map_err(cannot_open)?.ok_or_else(|| {
                format!("{name}: its file system does not allow direct IO: use --io buffered or --io auto")
            })?)
        }
    };
    let is_direct = direct.is_some();
    let file = direct.map_or_else(|| options.open(path), Ok).map_err(cannot_open)?;
    file.try_lock().map_err(|error| match error {
        TryLockError::WouldBlock => format!("{name}: another process has this data file open: stop it first"),
        TryLockError::Error(error) => format!("{name}: can't be locked: {error}"),
    })?;
    platform::drop_cached_pages(&file)
        .map_err(|error| format!("{name}: its cached pages cannot be dropped: {error}"))?;
    let permissions = file.metadata().map_err(cannot_open)?.permissions().mode() & 0o777;
    if permissions & 0o004 != 0 {
        let mode = format_args!("{permissions:03o}");
        tracing::warn!(file = %name, mode, "the data file is readable by other users: chmod 600 it");
    }
    Ok((file, is_direct))
}

/// Creates a data file: the superblock zone, and zeros in the part that is overwritten all the time. The grid grows later.
/// The file appears complete or not at all, and never replaces another.
pub fn format(path: &Path, superblock_zone: &[u8], hot_size: u64) -> Result<(), String> {
    let new = begin_format(path, hot_size)?;
    let written = new.file().write_all_at(superblock_zone, 0);
    written.map_err(|error| format!("{}: can't be written: {error}", path.display()))?;
    finish_format(new, path)
}

/// A data file of zeros that does not have its name yet.
pub fn begin_format(path: &Path, hot_size: u64) -> Result<NewFile, String> {
    let new = NewFile::create(path).map_err(|error| cannot_create(path, &error))?;
    let filled = platform::allocate(new.file(), 0, hot_size).and_then(|()| write_zeros(new.file(), hot_size));
    filled.map_err(|error| match refusal(&error) {
        DiskError::Full => format!("{}: no room for its {hot_size} bytes: {error}", path.display()),
        _ => format!("{}: its {hot_size} bytes can't be filled: {error}", path.display()),
    })?;
    Ok(new)
}

/// Flushes the file of [`begin_format`] and gives it its name.
pub fn finish_format(new: NewFile, path: &Path) -> Result<(), String> {
    new.finish().map_err(|error| cannot_create(path, &error))
}

fn cannot_create(path: &Path, error: &io::Error) -> String {
    let name = path.display();
    match error.kind() {
        ErrorKind::AlreadyExists => {
            format!(
                "{name}: exists already; format never overwrites: choose another name or remove it yourself"
            )
        }
        _ => format!("{name}: can't be made: {error}"),
    }
}

/// Writes zeros from the beginning up to an offset.
fn write_zeros(file: &File, to: u64) -> io::Result<()> {
    const PIECE: usize = 1 << 20;
    let zeros = vec![0; PIECE];
    (0..to).step_by(PIECE).try_for_each(|from| {
        let len = usize::try_from(to - from).unwrap_or(PIECE).min(PIECE);
        file.write_all_at(&zeros[..len], from)
    })
}

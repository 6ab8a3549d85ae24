//! Read-only access to a data file, without its lock.

use std::fs::File;
use std::io::{self, ErrorKind, Seek as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use tigerchat_core::store::layout::SECTOR;

use super::platform;

/// Opens a data file for buffered reads at any offset, which a pipe does not allow.
pub fn open_read_only(path: &Path) -> io::Result<File> {
    let mut file = File::open(path)?;
    match file.stream_position() {
        Ok(_) => Ok(file),
        Err(_) => Err(io::Error::new(ErrorKind::NotSeekable, "this needs a regular file, found a pipe")),
    }
}

/// Reads a file that a replica may be writing with direct IO. It bypasses the page cache where the file system allows it,
/// because cached pages can be stale, and every write of the replica would have to invalidate them.
#[derive(Debug)]
pub struct DirectReader {
    file: File,
    /// Holds a sector-aligned range, which direct IO requires.
    buffer: Vec<u8>,
}

impl DirectReader {
    pub fn open(path: &Path) -> io::Result<Self> {
        let buffered = open_read_only(path)?;
        let file = platform::open_direct(File::options().read(true), path)?.unwrap_or(buffered);
        Ok(Self { file, buffer: Vec::new() })
    }

    /// Fills `into` from `offset`. Both the offset and the length are multiples of the sector size.
    pub fn read_exact_at(&mut self, into: &mut [u8], offset: u64) -> io::Result<()> {
        self.buffer.resize(self.buffer.len().max(into.len() + SECTOR), 0);
        let start = self.buffer.as_ptr().addr().wrapping_neg() % SECTOR;
        let aligned = &mut self.buffer[start..start + into.len()];
        self.file.read_exact_at(aligned, offset)?;
        into.copy_from_slice(aligned);
        Ok(())
    }
}

//! Blocking access to the data file of a stopped replica.

use std::fs::File;
use std::io::Error;
use std::os::unix::fs::FileExt as _;

use tigerchat_core::io::DiskError;
use tigerchat_core::store::rotation::DataFile;

/// A data file that this process has locked.
pub struct OnDisk {
    pub file: File,
}

/// Prints the system's error, because [`DiskError`] cannot carry it to the caller.
fn report(error: Error, kind: DiskError) -> DiskError {
    eprintln!("{kind:?}: {error}");
    kind
}

impl DataFile for OnDisk {
    fn size(&mut self) -> Result<u64, DiskError> {
        self.file.metadata().map(|data| data.len()).map_err(|error| report(error, DiskError::Read))
    }

    fn read(&mut self, offset: u64, into: &mut [u8]) -> Result<(), DiskError> {
        self.file.read_exact_at(into, offset).map_err(|error| report(error, DiskError::Read))
    }

    fn write(&mut self, offset: u64, sectors: &[u8]) -> Result<(), DiskError> {
        self.file.write_all_at(sectors, offset).map_err(|error| report(error, DiskError::Write))
    }

    fn flush(&mut self) -> Result<(), DiskError> {
        self.file.sync_data().map_err(|error| report(error, DiskError::Fsync))?;
        // Best effort: if the file system keeps the pages, the next pass reads them instead of the disk.
        let _ = super::platform::drop_cached_pages(&self.file);
        Ok(())
    }
}

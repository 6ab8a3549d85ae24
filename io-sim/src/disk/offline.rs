//! The data file of a stopped replica, as an operator's tool sees it.

use tigerchat_core::io::DiskError;
use tigerchat_core::store::rotation::DataFile;

use super::Disk;

pub(crate) struct Offline<'a> {
    pub(crate) disk: &'a mut Disk,
    /// Writes and flushes until the tool is killed.
    pub(crate) left: u64,
    /// Sees the offset and the bytes of each write.
    pub(crate) check: &'a dyn Fn(u64, &[u8]),
}

impl DataFile for Offline<'_> {
    fn size(&mut self) -> Result<u64, DiskError> {
        // No key decrypts anything beyond this.
        Ok(self.disk.reach())
    }

    fn read(&mut self, offset: u64, into: &mut [u8]) -> Result<(), DiskError> {
        self.disk.read_now(offset, into)
    }

    fn write(&mut self, offset: u64, sectors: &[u8]) -> Result<(), DiskError> {
        self.left = self.left.checked_sub(1).ok_or(DiskError::Write)?;
        (self.check)(offset, sectors);
        self.disk.write_now(offset, sectors);
        Ok(())
    }

    fn flush(&mut self) -> Result<(), DiskError> {
        self.left = self.left.checked_sub(1).ok_or(DiskError::Fsync)?;
        self.disk.flush_now();
        Ok(())
    }
}

//! The operator's file of lost entries.
//!
//! Invariant: the file only grows. One that exists is continued if it begins like the new output, and refused otherwise.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read as _, Take, Write as _};
use std::path::{Path, PathBuf};

use serde_json::Value;
use tigerchat_core::errors::ErrorCode;
use tigerchat_runtime::disk;
use tigerchat_runtime::error::{Failure, cannot, numbered};

pub(super) struct Saved {
    path: PathBuf,
    /// What an earlier run has written, and this one has not yet produced.
    earlier: Take<BufReader<File>>,
    file: BufWriter<File>,
}

impl Saved {
    pub(super) fn open(path: &Path) -> Result<Self, Failure> {
        let open = || -> io::Result<Self> {
            let file = disk::private_file().create(true).append(true).open(path)?;
            let earlier = BufReader::new(File::open(path)?).take(file.metadata()?.len());
            Ok(Self { path: path.into(), earlier, file: BufWriter::new(file) })
        };
        Ok(open().map_err(cannot("create", path))?)
    }

    pub(super) fn add(&mut self, line: &Value) -> Result<(), Failure> {
        let line = format!("{line}\n");
        let mut found = Vec::new();
        self.earlier
            .by_ref()
            .take(line.len() as u64)
            .read_to_end(&mut found)
            .map_err(cannot("read", &self.path))?;

        let rest = line.as_bytes().strip_prefix(&found[..]).ok_or_else(|| {
            let cause = format!(
                "{} has other content, which stays: give --out with another name",
                self.path.display()
            );
            numbered(ErrorCode::CannotCreate, cause)
        })?;
        Ok(self.file.write_all(rest).map_err(cannot("write", &self.path))?)
    }

    pub(super) fn finish(mut self) -> Result<(), Failure> {
        let synced = self.file.flush().and_then(|()| self.file.get_ref().sync_all());
        synced.and_then(|()| disk::flush_folder_of(&self.path)).map_err(cannot("write", &self.path))?;
        println!("the lost entries are in {}, which erasures do not reach", self.path.display());
        Ok(())
    }
}

//! A one-byte file per replica that shows whether it is writing a checkpoint. Benchmarks read it to measure what
//! checkpoints add to commit latency.
//!
//! Invariant: the byte is written only when it changes, so the flag does not disturb the measurement.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use tigerchat_core::node::Node;
use tigerchat_runtime::error::{FileError, cannot};

/// The replica's side.
#[derive(Debug)]
pub struct FlagWriter {
    file: Option<File>,
    written: Option<bool>,
}

impl FlagWriter {
    pub fn new(path: Option<&Path>) -> Result<Self, FileError> {
        let make = |path: &Path| create(path).map_err(cannot("create", path));
        Ok(Self { file: path.map(make).transpose()?, written: None })
    }

    pub fn update(&mut self, node: &Node) {
        let Some(file) = &self.file else { return };
        let is_checkpointing = node.replicas().any(|(_, replica)| replica.is_checkpointing());
        if self.written != Some(is_checkpointing) {
            self.written = Some(is_checkpointing);
            // A failed write affects only the measurement.
            let _ = file.write_all_at(&[u8::from(is_checkpointing)], 0);
        }
    }
}

/// Replaces the flag of an earlier run, but no other file: the argument beside it on the command line is a data file.
fn create(path: &Path) -> io::Result<File> {
    if path.metadata().is_ok_and(|file| file.len() > 1) {
        return Err(io::Error::other(
            "expected a new file or an earlier flag, found a file with other content",
        ));
    }
    File::create(path)
}

/// The benchmark's side.
#[derive(Debug)]
pub struct FlagReader(Vec<File>);

impl FlagReader {
    pub fn new(paths: &[PathBuf]) -> Result<Self, FileError> {
        let open = |path: &PathBuf| File::open(path).map_err(cannot("read", path));
        Ok(Self(paths.iter().map(open).collect::<Result<_, _>>()?))
    }

    /// Whether any replica is writing a checkpoint now.
    pub fn is_any_set(&self) -> bool {
        self.0.iter().any(|file| {
            let mut byte = [0];
            file.read_exact_at(&mut byte, 0).is_ok() && byte[0] == 1
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_set_flag_is_enough_and_an_empty_file_counts_as_unset() {
        let temporary = tempfile::tempdir().unwrap();
        let folder = temporary.path();
        let paths: Vec<PathBuf> = (0..3).map(|at| folder.join(at.to_string())).collect();
        let writers: Vec<FlagWriter> =
            paths.iter().map(|path| FlagWriter::new(Some(path)).unwrap()).collect();
        let reader = FlagReader::new(&paths).unwrap();
        assert!(!reader.is_any_set(), "the files are empty");
        writers[1].file.as_ref().unwrap().write_all_at(&[0], 0).unwrap();
        assert!(!reader.is_any_set());
        writers[2].file.as_ref().unwrap().write_all_at(&[1], 0).unwrap();
        assert!(reader.is_any_set());
        assert!(FlagReader::new(&[folder.join("none")]).is_err());
    }
}

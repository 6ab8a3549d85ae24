//! Records beside an outbox's file, each in a numbered file: a header line, a line with the key, and the text.
//!
//! Invariant: a file is replaced atomically, so it is never torn and never holds an earlier text.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use super::RecordStore;
use super::file::{named, replace, sibling, sync_folder_of};
use crate::Record;

const HEADER: &str = "tigerchat record 1\n";

/// The outbox's lock covers these files.
pub(super) struct RecordFiles {
    /// The path of each file, without its number.
    prefix: PathBuf,
    numbers: BTreeMap<String, u64>,
}

impl RecordFiles {
    pub(super) fn beside(outbox: &Path) -> Self {
        Self { prefix: sibling(outbox, ".record-"), numbers: BTreeMap::new() }
    }

    fn temporary(&self) -> PathBuf {
        sibling(&self.prefix, "new")
    }

    fn number_of(&self, path: &Path) -> Option<u64> {
        let prefix = self.prefix.file_name()?.as_encoded_bytes();
        str::from_utf8(path.file_name()?.as_encoded_bytes().strip_prefix(prefix)?).ok()?.parse().ok()
    }

    fn write(&mut self, key: &str, value: &str) -> io::Result<()> {
        let unused = self.numbers.values().max().map_or(1, |last| last + 1);
        let number = *self.numbers.entry(key.into()).or_insert(unused);

        let content = format!("{HEADER}{key}\n{value}");
        replace(&sibling(&self.prefix, &number.to_string()), &self.temporary(), content.as_bytes()).map(drop)
    }

    fn delete(&mut self, key: &str) -> io::Result<()> {
        let Some(number) = self.numbers.remove(key) else { return Ok(()) };
        remove_if_present(&sibling(&self.prefix, &number.to_string()))?;
        sync_folder_of(&self.prefix)
    }
}

impl RecordStore for RecordFiles {
    fn load(&mut self) -> io::Result<BTreeMap<String, String>> {
        // A crash may have left text there, which a logout would miss.
        remove_if_present(&self.temporary())?;

        let mut records = BTreeMap::new();
        for file in fs::read_dir(self.prefix.parent().expect("the path is absolute"))? {
            let path = file?.path();
            let Some(number) = self.number_of(&path) else { continue };

            let content = fs::read_to_string(&path).map_err(|error| named(&path, &error))?;
            let Some((key, value)) = content.strip_prefix(HEADER).and_then(|rest| rest.split_once('\n'))
            else {
                let what = "the file is not a record of a client; move it away";
                return Err(named(&path, &io::Error::new(ErrorKind::InvalidData, what)));
            };
            self.numbers.insert(key.into(), number);
            records.insert(key.into(), value.into());
        }
        Ok(records)
    }

    fn put(&mut self, record: &Record) -> io::Result<()> {
        let result = match &record.value {
            Some(value) => self.write(&record.key, value),
            None => self.delete(&record.key),
        };
        result.map_err(|error| named(&self.prefix, &error))
    }
}

fn remove_if_present(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

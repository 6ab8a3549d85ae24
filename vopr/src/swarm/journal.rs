//! A file with the results of a swarm, from which it resumes, and by which the parts of several machines are joined.
//!
//! It has JSON lines: a header, and then one line for each seed. Only the build that wrote it can read it.
//!
//! Invariant: a line counts only once its newline is written, so the process may be killed at any time.

use std::fs::{File, TryLockError};
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::SeedResult;
use super::saved::SavedSeed;
use crate::BUILD;

#[derive(Debug, thiserror::Error)]
pub enum JournalError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("another swarm is writing to it")]
    InUse,
    #[error("it is not the journal of a swarm")]
    Foreign,
    #[error("it has the results of {found}, not of {expected}; use another file")]
    OtherSwarm { found: Header, expected: Header },
    #[error("line {0} is damaged; delete that line to run its seed again")]
    Damaged(usize),
}

/// All that a seed's result depends on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    sources: String,
    plan: String,
    check_determinism: bool,
}

impl Header {
    #[must_use]
    pub fn new(plan: &str, check_determinism: bool) -> Self {
        let sources = BUILD.rsplit(' ').next().expect("the digest is its last word");
        Self { sources: sources.into(), plan: plan.into(), check_determinism }
    }
}

impl std::fmt::Display for Header {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let flag = if self.check_determinism { " --check-determinism" } else { "" };
        write!(f, "--plan {}{flag} with sources {}", self.plan, self.sources)
    }
}

#[derive(Debug)]
pub struct Journal(File);

impl Journal {
    /// Opens or creates a journal, and passes on the results that it has.
    pub fn open(path: &Path, header: &Header, take: impl FnMut(SeedResult)) -> Result<Self, JournalError> {
        let file = File::options().read(true).append(true).create(true).open(path)?;
        file.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => JournalError::InUse,
            TryLockError::Error(error) => error.into(),
        })?;

        let mut journal = Self(file);
        if journal.0.metadata()?.len() == 0 {
            journal.write_line(header)?;
        } else {
            let complete = read_lines(&journal.0, header, take)?;
            journal.0.set_len(complete)?;
        }
        Ok(journal)
    }

    /// Passes on the results of a journal, and leaves it unchanged.
    pub fn read(path: &Path, header: &Header, take: impl FnMut(SeedResult)) -> Result<(), JournalError> {
        read_lines(&File::open(path)?, header, take).map(drop)
    }

    pub fn append(&mut self, result: &SeedResult) -> Result<(), JournalError> {
        self.write_line(&SavedSeed::of(result))
    }

    fn write_line(&mut self, value: &impl Serialize) -> Result<(), JournalError> {
        let mut line = serde_json::to_vec(value).expect("its keys are strings");
        line.push(b'\n');
        Ok(self.0.write_all(&line)?)
    }
}

/// Returns the length of the complete lines.
fn read_lines(file: &File, expected: &Header, mut take: impl FnMut(SeedResult)) -> Result<u64, JournalError> {
    let mut reader = BufReader::new(file);
    let mut line = Vec::new();
    let mut complete = reader.read_until(b'\n', &mut line)?;
    if complete == 0 {
        return Ok(0);
    }

    let header = serde_json::from_slice::<Header>(&line).ok().filter(|_| line.ends_with(b"\n"));
    let found = header.ok_or(JournalError::Foreign)?;
    if found != *expected {
        return Err(JournalError::OtherSwarm { found, expected: expected.clone() });
    }

    for number in 2.. {
        line.clear();
        reader.read_until(b'\n', &mut line)?;
        if !line.ends_with(b"\n") {
            break;
        }
        let saved: SavedSeed = serde_json::from_slice(&line).map_err(|_| JournalError::Damaged(number))?;
        take(saved.into_result());
        complete += line.len();
    }
    Ok(complete as u64)
}

//! Building blocks of the typed errors: registry numbers, and the file that an error is about.

use std::path::{Path, PathBuf};
use std::{fmt, io};

use tigerchat_core::errors::ErrorCode;

/// An error that its receiver only reports, such as why a command failed.
pub type Failure = Box<dyn std::error::Error>;

/// Prefixes a message with the number and name of its entry in the error registry.
pub fn numbered(code: ErrorCode, what: impl fmt::Display) -> String {
    let entry = code.entry();
    format!("{} {}: {what}", entry.code, entry.name)
}

/// Formats a list for a message.
pub fn joined(items: &[impl fmt::Display], separator: &str) -> String {
    items.iter().map(ToString::to_string).collect::<Vec<_>>().join(separator)
}

/// An error about one file or folder.
#[derive(Debug, thiserror::Error)]
#[error("{path}: {source}")]
pub struct InFile<E> {
    pub path: PathBuf,
    /// Boxed to keep results small.
    pub source: Box<E>,
}

/// A failed system call on a file or folder.
#[derive(Debug, thiserror::Error)]
#[error("{path}: cannot {action}: {source}")]
pub struct FileError {
    path: PathBuf,
    action: &'static str,
    source: io::Error,
}

/// Attaches a path to any error.
pub trait InFileExt<T, E> {
    fn in_file(self, path: &Path) -> Result<T, InFile<E>>;
}

impl<T, E> InFileExt<T, E> for Result<T, E> {
    fn in_file(self, path: &Path) -> Result<T, InFile<E>> {
        self.map_err(|source| InFile { path: path.into(), source: Box::new(source) })
    }
}

/// For `map_err`: `action` completes "cannot ...".
pub fn cannot<'a>(action: &'static str, path: &'a Path) -> impl Fn(io::Error) -> FileError + Copy + 'a {
    move |source| FileError { path: path.into(), action, source }
}

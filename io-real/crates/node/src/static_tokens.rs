//! The tokens files of edges: reading and extending them.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use tigerchat_core::edge::TokenEntry;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::order;
use tigerchat_runtime::error::numbered;
use tigerchat_runtime::input::text::{self, TextError};
use tigerchat_runtime::input::tokens_file::{Invalid, parse_tokens};

/// Why a tokens file cannot be used. The message never quotes the file's content.
#[derive(Debug, thiserror::Error)]
#[error("{}", numbered(ErrorCode::TokensInvalid, format_args!("{}:{cause}", path.display())))]
pub struct TokensError {
    path: PathBuf,
    cause: Cause,
}

#[derive(Debug, thiserror::Error)]
enum Cause {
    #[error(" expected a tokens file: {0}: `tigerchat token USER` prints a line for it")]
    Unreadable(io::Error),
    #[error(" cannot append to the tokens file: {0}")]
    Unwritable(io::Error),
    #[error("{line}: {0}", line = .0.line)]
    Text(TextError),
    #[error("{0}: {1}")]
    Line(usize, Invalid),
}

impl Cause {
    fn of(self, path: &Path) -> TokensError {
        TokensError { path: path.into(), cause: self }
    }
}

pub fn read_tokens(path: &Path) -> Result<Vec<TokenEntry>, TokensError> {
    let bytes = std::fs::read(path).map_err(Cause::Unreadable);
    bytes.and_then(|bytes| entries(&bytes)).map_err(|cause| cause.of(path))
}

fn entries(bytes: &[u8]) -> Result<Vec<TokenEntry>, Cause> {
    let text = text::decode_lossy(bytes).map_err(Cause::Text)?;
    parse_tokens(&text).map_err(|(line, why)| Cause::Line(line, why))
}

/// Appends a line to all files, or to none.
pub fn append(paths: &[PathBuf], line: &str) -> Result<(), TokensError> {
    let mut files = Vec::new();
    for path in paths {
        let (identity, file) = open_to_append(path).map_err(|error| Cause::Unwritable(error).of(path))?;
        files.push((identity, file, path));
    }
    // Each file is locked once, and in the same order by every process.
    order::sort_by_key(&mut files, |(identity, ..)| *identity);
    files.dedup_by_key(|(identity, ..)| *identity);
    let mut checked = Vec::new();
    for (_, mut file, path) in files {
        let mut bytes = Vec::new();
        let read = file.lock().and_then(|()| file.read_to_end(&mut bytes)).map_err(Cause::Unreadable);
        read.and_then(|_| entries(&bytes)).map_err(|cause| cause.of(path))?;
        checked.push((file, path, bytes.len() as u64, text::line_to_append(&bytes, line)));
    }
    for (at, (file, path, _, addition)) in checked.iter().enumerate() {
        if let Err(error) = { file }.write_all(addition).and_then(|()| file.sync_all()) {
            // A partial line would make the whole file invalid.
            for (file, _, len, _) in &checked[..=at] {
                let _ = file.set_len(*len).and_then(|()| file.sync_all());
            }
            return Err(Cause::Unwritable(error).of(path));
        }
    }
    Ok(())
}

/// An existing regular file, with its device and inode.
fn open_to_append(path: &Path) -> io::Result<((u64, u64), File)> {
    let file = File::options().read(true).append(true).open(path)?;
    let metadata = file.metadata()?;
    if !metadata.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    Ok(((metadata.dev(), metadata.ino()), file))
}

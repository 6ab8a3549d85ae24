//! A backup in transit between a node and an operator: pieces of its files, each one line of JSON.
//!
//! Invariant: a receiver writes only the files of a backup, and only into its own folder.

use std::cell::RefCell;
use std::fs::File;
use std::io::{self, BufWriter, ErrorKind, Stdout, Write};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use data_encoding::BASE64;
use litemap::LiteMap;
use serde::{Deserialize, Serialize};
use tigerchat_runtime::crypto::keys::BackupKey;
use tigerchat_runtime::disk;

use super::manifest::About;
use super::record_file::Sink;
use super::{PARTS, SUMS};

/// Bytes of a file in one piece. In Base64 they fit a message of the control channel.
pub const PIECE: usize = 512 << 10;
/// An attempt at a snapshot must end before the replica's next checkpoint. With this much buffered, the last attempt
/// runs at the speed of the disk, however slow the link is.
const BUFFER: usize = 64 << 20;

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Piece {
    /// Starts a file, or starts it again.
    Begin(String),
    /// A file's name, and its next bytes in Base64.
    Data(String, String),
    End(Box<Trailer>),
}

/// What the receiver of `blocks` and `log` needs to complete the backup.
#[derive(Debug, Serialize, Deserialize)]
pub struct Trailer {
    pub about: About,
    /// The superblock zone in Base64.
    pub superblock: String,
    pub blocks: [u8; 32],
    pub log: [u8; 32],
    pub key: BackupKey,
}

/// Sends pieces to standard output.
#[derive(Clone)]
pub struct Sender(Rc<RefCell<BufWriter<Stdout>>>);

impl Sender {
    pub fn to_stdout() -> Self {
        Self(Rc::new(RefCell::new(BufWriter::with_capacity(BUFFER, io::stdout()))))
    }

    pub fn send(&self, piece: &Piece) -> io::Result<()> {
        writeln!(self.0.borrow_mut(), "{}", serde_json::to_string(piece)?)
    }

    pub fn flush(&self) -> io::Result<()> {
        self.0.borrow_mut().flush()
    }

    pub fn begin(&self, name: &'static str) -> io::Result<Box<dyn Sink>> {
        self.send(&Piece::Begin(name.into()))?;
        Ok(Box::new(SentFile { sender: self.clone(), name }))
    }
}

struct SentFile {
    sender: Sender,
    name: &'static str,
}

impl Sink for SentFile {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        bytes
            .chunks(PIECE)
            .try_for_each(|it| self.sender.send(&Piece::Data(self.name.into(), BASE64.encode(it))))
    }

    /// Durability is up to the receiver.
    fn end(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Writes pieces into a folder.
#[derive(Debug)]
pub struct Receiver {
    folder: PathBuf,
    files: LiteMap<String, File>,
    pub bytes: u64,
    pub trailer: Option<Box<Trailer>>,
}

impl Receiver {
    pub fn new(folder: &Path) -> Self {
        Self { folder: folder.into(), files: LiteMap::new(), bytes: 0, trailer: None }
    }

    pub fn take(&mut self, piece: Piece) -> io::Result<()> {
        let malformed = || io::Error::new(ErrorKind::InvalidData, "expected a piece of a backup");
        match piece {
            Piece::Begin(name) if name == SUMS || PARTS.contains(&name.as_str()) => {
                let file = disk::private_file().create(true).truncate(true).open(self.folder.join(&name))?;
                self.files.insert(name, file);
            }
            Piece::Begin(_) => return Err(malformed()),
            Piece::Data(name, text) => {
                let bytes = BASE64.decode(text.as_bytes()).map_err(|_| malformed())?;
                self.files.get_mut(&name).ok_or_else(malformed)?.write_all(&bytes)?;
                self.bytes += bytes.len() as u64;
            }
            Piece::End(trailer) => self.trailer = Some(trailer),
        }
        Ok(())
    }

    pub fn flush(&self) -> io::Result<()> {
        self.files.values().try_for_each(File::sync_all)
    }
}

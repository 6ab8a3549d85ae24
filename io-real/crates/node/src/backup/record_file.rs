//! The files of a backup that hold messages: a sequence of records, optionally encrypted.
//!
//! Invariant: each key encrypts one attempt at one file. It is derived from the backup's key, the file's name and a
//! fresh salt, and a record's number is its nonce. A file that is rewritten because the replica advanced therefore
//! never reuses a nonce (H41). Format: `docs/reference/backup-format.md`.

use std::fs::File;
use std::io::{BufReader, BufWriter, Error, ErrorKind, Read as _, Result, Write};
use std::os::unix::fs::FileExt as _;

use ring::aead::{Aad, LessSafeKey, Nonce, Tag};
use tigerchat_core::sha256::Sha256;
use tigerchat_core::store::sealing::{SALT, TAG};
use tigerchat_core::wire::entry::Digest;
use tigerchat_runtime::crypto::entropy;
use tigerchat_runtime::crypto::keys::BackupKey;

#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    #[error("cannot read: {0}")]
    Io(#[from] Error),
    #[error("expected a record of at most {size_max} bytes at offset {offset}")]
    Malformed { offset: u64, size_max: usize },
    #[error(
        "the record at offset {offset} fails authentication: it was altered, or belongs to another backup"
    )]
    Altered { offset: u64 },
}

/// The length of a record's header: id u64 (a block's address or an entry's op), size u32, zero u32.
pub(crate) const HEAD: usize = 16;

fn head(id: u64, size: usize) -> [u8; HEAD] {
    let mut head = [0; HEAD];
    head[..8].copy_from_slice(&id.to_le_bytes());
    head[8..12].copy_from_slice(&u32::try_from(size).expect("a record is small").to_le_bytes());
    head
}

fn nonce(number: u32) -> Nonce {
    let mut nonce = [0; 12];
    nonce[..4].copy_from_slice(&number.to_le_bytes());
    Nonce::assume_unique_for_key(nonce)
}

/// Where the bytes of a record file go.
pub trait Sink {
    fn append(&mut self, bytes: &[u8]) -> Result<()>;
    fn end(&mut self) -> Result<()>;
}

impl Sink for File {
    fn append(&mut self, bytes: &[u8]) -> Result<()> {
        self.write_all(bytes)
    }

    fn end(&mut self) -> Result<()> {
        self.sync_all()
    }
}

/// A file whose digest is that of what was written to it, not of what is read back.
struct Hashed {
    file: Box<dyn Sink>,
    hash: Sha256,
}

impl Write for Hashed {
    fn write(&mut self, bytes: &[u8]) -> Result<usize> {
        self.file.append(bytes)?;
        self.hash.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> Result<()> {
        Ok(())
    }
}

/// Writes a record file.
pub struct Writer {
    to: BufWriter<Hashed>,
    key: Option<LessSafeKey>,
    records: u32,
    scratch: Vec<u8>,
}

impl Writer {
    /// Starts a file, encrypted if there is a key.
    pub fn begin(to: Box<dyn Sink>, backup: Option<&BackupKey>, name: &str) -> Result<Self> {
        let mut to = BufWriter::with_capacity(1 << 18, Hashed { file: to, hash: Sha256::new() });
        let key = match backup {
            None => None,
            Some(backup) => {
                let salt = entropy::<SALT>();
                to.write_all(&salt)?;
                Some(backup.part_key(name, &salt))
            }
        };
        Ok(Self { to, key, records: 0, scratch: Vec::new() })
    }

    /// Appends a record. An encrypted record always has a header, a plain one only if `has_head` is set.
    pub fn append(&mut self, id: u64, record: &[u8], has_head: bool) -> Result<()> {
        let head = head(id, record.len());
        let Some(key) = &self.key else {
            if has_head {
                self.to.write_all(&head)?;
            }
            return self.to.write_all(record);
        };
        self.scratch.clear();
        self.scratch.extend_from_slice(record);
        let nonce = nonce(self.records);
        self.records = self.records.checked_add(1).ok_or(ErrorKind::FileTooLarge)?;
        let tag = key.seal_in_place_separate_tag(nonce, Aad::from(head), &mut self.scratch);
        let tag = tag.expect("a record is not too long");
        self.to.write_all(&head)?;
        self.to.write_all(&self.scratch)?;
        self.to.write_all(tag.as_ref())
    }

    /// Flushes the file to disk, and returns its digest.
    pub fn end(self) -> Result<Digest> {
        let Hashed { mut file, hash } = self.to.into_inner().map_err(std::io::IntoInnerError::into_error)?;
        file.end()?;
        Ok(Digest(hash.finalize()))
    }
}

/// The location of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct At {
    offset: u64,
    id: u64,
    size: usize,
    number: u32,
}

impl At {
    /// The id in the record's header.
    pub(crate) fn id(&self) -> u64 {
        self.id
    }
}

/// Reads a file whose records have headers.
pub(crate) struct Reader {
    file: File,
    key: Option<LessSafeKey>,
    begins: u64,
}

impl Reader {
    pub(crate) fn open(file: File, backup: Option<&BackupKey>, name: &str) -> Result<Self> {
        let Some(backup) = backup else { return Ok(Self { file, key: None, begins: 0 }) };
        let mut salt = [0; SALT];
        file.read_exact_at(&mut salt, 0)?;
        Ok(Self { file, key: Some(backup.part_key(name, &salt)), begins: SALT as u64 })
    }

    /// Calls `visit` with each decrypted record in order, and stops at its first error. Records may have up to
    /// `size_max` bytes. `wrap` converts this file's own errors.
    pub(crate) fn each<E>(
        &self,
        size_max: usize,
        wrap: impl Fn(RecordError) -> E,
        mut visit: impl FnMut(At, &[u8]) -> std::result::Result<(), E>,
    ) -> std::result::Result<(), E> {
        let len = self.file.metadata().map_err(|error| wrap(error.into()))?.len();
        let (mut offset, mut number) = (self.begins, 0_u32);
        let after = if self.key.is_some() { TAG } else { 0 };
        let mut bytes = vec![0; size_max + TAG];
        let mut from = BufReader::with_capacity(1 << 16, Section { file: &self.file, at: offset });
        while offset < len {
            let begins = offset;
            let expected = || wrap(RecordError::Malformed { offset: begins, size_max });
            let mut head = [0; HEAD];
            from.read_exact(&mut head).map_err(|_| expected())?;
            let id = u64::from_le_bytes(head[..8].try_into().expect("8 bytes"));
            let size = u32::from_le_bytes(head[8..12].try_into().expect("4 bytes")) as usize;
            if size > size_max || head[12..] != [0; 4] {
                return Err(expected());
            }
            let bytes = &mut bytes[..size + after];
            from.read_exact(bytes).map_err(|_| expected())?;
            let at = At { offset: offset + HEAD as u64, id, size, number };
            let opened = self.unseal(at, bytes).map_err(|_| wrap(RecordError::Altered { offset: begins }))?;
            visit(at, opened)?;
            offset = at.offset + bytes.len() as u64;
            number = number.checked_add(1).ok_or_else(expected)?;
        }
        Ok(())
    }

    /// Reads a record that [`Self::each`] visited.
    pub(crate) fn read(&self, at: At) -> Option<Vec<u8>> {
        let after = if self.key.is_some() { TAG } else { 0 };
        let mut bytes = vec![0; at.size + after];
        self.file.read_exact_at(&mut bytes, at.offset).ok()?;
        self.unseal(at, &mut bytes).ok()?;
        bytes.truncate(at.size);
        Some(bytes)
    }

    fn unseal<'a>(&self, at: At, bytes: &'a mut [u8]) -> Result<&'a [u8]> {
        let Some(key) = &self.key else { return Ok(bytes) };
        let wrong = || Error::from(ErrorKind::InvalidData);
        let (record, tag) = bytes.split_at_mut_checked(at.size).ok_or_else(wrong)?;
        let tag = Tag::try_from(&*tag).map_err(|_| wrong())?;
        let bound = Aad::from(head(at.id, at.size));
        key.open_in_place_separate_tag(nonce(at.number), bound, tag, record, 0..).map_err(|_| wrong())?;
        Ok(record)
    }
}

/// Reads a file from an offset without moving its shared cursor.
struct Section<'a> {
    file: &'a File,
    at: u64,
}

impl std::io::Read for Section<'_> {
    fn read(&mut self, into: &mut [u8]) -> Result<usize> {
        let read = self.file.read_at(into, self.at)?;
        self.at += read as u64;
        Ok(read)
    }
}

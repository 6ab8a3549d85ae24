//! Backups: their files (`docs/reference/backup-format.md`), and how they are sent, verified and restored.

pub mod archive;
pub mod cluster;
pub mod manifest;
pub mod marker;
pub mod record_file;
pub mod restore;
pub mod stream;
pub mod trust;

use std::fs::File;
use std::io::{Read, Write};
use std::path::Path;

use data_encoding::HEXLOWER;
use tigerchat_core::sha256::Sha256;
use tigerchat_core::store::superblock::Superblock;
use tigerchat_core::wire::entry::Digest;
use tigerchat_runtime::crypto::keys::{BackupKey, MasterKey, Wrapped};
use tigerchat_runtime::crypto::signing::{Signed, Signer};
use tigerchat_runtime::disk;
use tigerchat_runtime::error::{FileError, cannot};
use tigerchat_runtime::input::parse::parse_hex;

use crate::backup::manifest::{About, SealedWith};

/// Version of the format.
pub const VERSION: u32 = 1;
/// The version of an encrypted backup.
pub const SEALED_VERSION: u32 = 2;

/// The files of a backup, in the order of the checksum file.
pub const PARTS: [&str; 4] = ["backup.json", "superblock", "blocks", "log"];
/// The checksum file, in the format of `sha256sum -c`.
pub const SUMS: &str = "SHA256SUMS";
/// The signature over the checksum file.
pub const SIGNATURE: &str = "SHA256SUMS.sig";
/// The numbers of the cluster's other shards, in the backup of one shard of a cluster with a directory.
pub const OTHER_SHARDS: &str = "other-shards";

impl SealedWith {
    fn new(key: &Wrapped) -> Self {
        Self { master: HEXLOWER.encode(&key.master), wrapped: HEXLOWER.encode(&key.wrapped) }
    }

    pub fn key(&self) -> Option<Wrapped> {
        Some(Wrapped { master: parse_hex(&self.master)?, wrapped: parse_hex(&self.wrapped)? })
    }
}

/// A backup whose `blocks` and `log` are written, with their digests.
pub struct Snapshot {
    pub about: About,
    pub superblock: Superblock,
    pub blocks: Digest,
    pub log: Digest,
}

impl Snapshot {
    /// Writes the remaining files. Returns the manifest and the digest of the checksum file. The checksums cover the bytes as
    /// written, not as read back, so storage that returns other bytes gets no signature.
    pub fn finish(
        self,
        folder: &Path,
        keys: Option<(&MasterKey, &BackupKey)>,
        signer: Option<&Signer>,
    ) -> Result<(About, Digest), FileError> {
        let Self { mut about, superblock, blocks, log } = self;
        if let Some((master, key)) = keys {
            about.tigerchat_backup = SEALED_VERSION;
            about.sealed = Some(SealedWith::new(&master.for_backup(&superblock.config, key)));
        }
        let (json, zone) =
            (serde_json::to_string_pretty(&about).expect("texts and numbers") + "\n", superblock.zone());
        write(&folder.join("backup.json"), json.as_bytes())?;
        write(&folder.join("superblock"), &zone)?;
        let sums = sums_of(&[Digest::of(json.as_bytes()), Digest::of(&zone), blocks, log]);
        if let Some(signer) = signer {
            write(&folder.join(SIGNATURE), signer.sign(Signed::Sums(&sums)).as_bytes())?;
        }
        write(&folder.join(SUMS), sums.as_bytes())?;
        disk::flush_folder_of(&folder.join(SUMS)).map_err(cannot("flush", folder))?;
        Ok((about, Digest::of(sums.as_bytes())))
    }
}

/// The content of the checksum file.
pub(crate) fn sums_of(digests: &[Digest; PARTS.len()]) -> String {
    PARTS.iter().zip(digests).map(|(name, digest)| format!("{digest}  {name}\n")).collect()
}

pub fn write(path: &Path, bytes: &[u8]) -> Result<(), FileError> {
    let file = disk::private_file().create_new(true).open(path);
    let written = file.and_then(|mut file| file.write_all(bytes).and(file.sync_all()));
    written.map_err(cannot("write", path))
}

/// SHA-256 of a file.
pub fn digest_of(path: &Path) -> Result<Digest, FileError> {
    let fail = cannot("read", path);
    let mut file = File::open(path).map_err(fail)?;
    let (mut hash, mut buffer) = (Sha256::new(), vec![0; 1 << 20]);
    loop {
        match file.read(&mut buffer).map_err(fail)? {
            0 => return Ok(Digest(hash.finalize())),
            read => hash.update(&buffer[..read]),
        }
    }
}

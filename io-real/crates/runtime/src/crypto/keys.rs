//! Keys and ciphers of encrypted data files: master keys in files or the environment, and file keys in superblocks.
//!
//! Invariant: no byte of a key is ever printed, by an error or by `Debug`. Output shows only a key's id.
//! `docs/reference/data-file.md` describes the key derivation.

use std::fmt;
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use data_encoding::HEXLOWER;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, Tag, UnboundKey};
use ring::hkdf::{HKDF_SHA256, KeyType, Prk, Salt};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::store::layout::{PAYLOAD, SUPERBLOCK_ZONE};
use tigerchat_core::store::sealing::{
    BOUND, Envelope, KeyId, NodeKeyBefore, SALT, Sealer, Sealing, SectorKey, TAG, WRAPPED, WrongKey,
};
use tigerchat_core::store::superblock::{OpenError, ShardConfig, Superblock};
use tigerchat_core::types::ClusterId;
use tigerchat_core::types::ReplicaId;
use zeroize::Zeroizing;

use crate::crypto::entropy;
use crate::disk;
use crate::error::{FileError, cannot, numbered};
use crate::input::parse::{MASTER_KEY_WORD, parse_secret};
use crate::input::text::{self, Encoding, TextError};

/// The length of a master key and of a file key, in bytes.
const KEY: usize = 32;
/// The largest key file, in bytes. A data file that is named by mistake is not read to its end.
const KEY_FILE_MAX: u64 = 64 << 10;

/// The variable that names the master key's file when `--key` is absent.
pub(crate) const KEY_FILE: &str = "TIGERCHAT_MASTER_KEY_FILE";
/// The variable that holds the master key itself, as 64 hexadecimal digits.
pub(crate) const KEY_ITSELF: &str = "TIGERCHAT_MASTER_KEY";

/// Labels that give each use of a master key its own wrapping keys.
const FOR_FILE: &[u8] = b"tigerchat.v1.wrap";
const FOR_BACKUP: &[u8] = b"tigerchat.v1.wrap-backup";

/// Why a key is not available. No variant holds key material.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    #[error("{}", unreadable(format_args!("expected one of {KEY_FILE} and {KEY_ITSELF}, found both")))]
    BothVariables,
    #[error("{}", unreadable(format_args!("expected 64 hexadecimal digits in {KEY_ITSELF}, found {}", found_in_variable(*.0))))]
    Variable(Encoding),
    #[error("{}", unreadable(format_args!("{}: {cause}", path.display())))]
    File { path: PathBuf, cause: BadKeyFile },
    #[error("{}", unreadable(format_args!("{}:{}: {source}", path.display(), source.line)))]
    Text { path: PathBuf, source: TextError },
    #[error("{}", numbered(ErrorCode::KeyFileExposed, format_args!(
        "{}: expected a key file that only its owner can read, found mode {mode:o}: {MODE_ADVICE}, \
         and consider whether the key has leaked", path.display())))]
    Exposed { path: PathBuf, mode: u32 },
    #[error("{}", numbered(ErrorCode::WrongKey, format_args!(
        "{subject} is encrypted with master key {}, found master key {} in {origin}", KeyId(expected), KeyId(found))))]
    WrongKey { subject: Subject, expected: [u8; 8], found: [u8; 8], origin: String },
    #[error("{}", numbered(ErrorCode::ForeignKey, format_args!(
        "the wrapped key was not created for {}: it was altered, or copied from another file or backup", .0)))]
    Foreign(Subject),
    #[error("{}", numbered(ErrorCode::KeyUnneeded, format_args!("{}: leave --key out", WrongKey::NotSealed)))]
    Unneeded,
    #[error("{}", missing("expected a master key, found none"))]
    Missing,
    #[error("{}", missing(WrongKey::Missing { master: *.0 }))]
    MissingForFile([u8; 8]),
    #[error("{}; or use --backup-key", missing(format_args!(
        "the backup is encrypted: expected master key {}, found none", KeyId(.0))))]
    MissingForBackup([u8; 8]),
    #[error(
        "{}",
        missing(
            "expected a master key to encrypt the file with, found none (`tigerchat key make FILE` creates one; \
         --unsealed turns encryption off)"
        )
    )]
    MissingForNewFile,
}

#[derive(Debug, thiserror::Error)]
pub enum BadKeyFile {
    #[error("expected a key file: {source}: `tigerchat {maker} FILE` creates one")]
    Unreadable { maker: &'static str, source: io::Error },
    #[error("expected a key file, found more than {KEY_FILE_MAX} bytes")]
    TooLarge,
    #[error("expected a key file, found an empty file")]
    Empty,
    #[error("expected one line of 64 hexadecimal digits, found something else")]
    NotMasterKey,
    #[error(
        "expected one line with `ed25519-secret` and 64 hexadecimal digits, found something else: `tigerchat key \
         make-signing FILE` creates one"
    )]
    NotSigningKey,
}

impl BadKeyFile {
    pub(crate) fn at(self, path: &Path) -> KeyError {
        KeyError::File { path: path.into(), cause: self }
    }
}

fn unreadable(what: impl fmt::Display) -> String {
    numbered(ErrorCode::KeyUnreadable, what)
}

fn missing(what: impl fmt::Display) -> String {
    let how = format!("name the key's file with --key or {KEY_FILE}, or put the key in {KEY_ITSELF}");
    numbered(ErrorCode::KeyMissing, format!("{what}: {how}"))
}

/// A variable cannot hold zero bytes, so UTF-16 arrives mangled and can only be named.
fn found_in_variable(encoding: Encoding) -> String {
    match encoding {
        Encoding::Utf8 | Encoding::Utf8WithMark => "something else".to_owned(),
        other => format!("text encoded as {other}"),
    }
}

/// The data file or backup that a wrapped key belongs to.
#[derive(Clone, Copy, Debug)]
pub struct Subject {
    kind: &'static str,
    cluster: ClusterId,
    shard: u32,
    replica: u16,
}

impl Subject {
    fn new(kind: &'static str, config: &ShardConfig) -> Self {
        Self { kind, cluster: config.cluster, shard: config.shard.0, replica: config.replica.0 }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, cluster, shard, replica } = self;
        write!(f, "the {kind} of replica {replica} of shard {shard} in cluster {cluster}")
    }
}

/// Why [`of_file`] failed. The caller adds the data file's path.
#[derive(Debug, thiserror::Error)]
pub enum UnlockError {
    #[error("cannot read the superblock: {0}")]
    Read(#[from] io::Error),
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Key(#[from] KeyError),
}

/// Wraps and unwraps the keys of data files and backups.
pub struct MasterKey {
    prk: Prk,
    /// Where it came from, for errors.
    name: String,
    /// Whether `--key` named it, as opposed to the environment.
    is_explicit: bool,
}

impl fmt::Debug for MasterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "MasterKey({})", KeyId(&self.id()))
    }
}

impl MasterKey {
    /// The key of `--key`, else that of the environment, if there is one.
    pub fn find(flag: Option<&Path>) -> Result<Option<Self>, KeyError> {
        let variable = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
        match (flag, variable(KEY_FILE), variable(KEY_ITSELF)) {
            (Some(path), _, _) => Ok(Some(Self { is_explicit: true, ..Self::read(path)? })),
            (None, Some(_), Some(_)) => Err(KeyError::BothVariables),
            (None, Some(path), None) => Self::read(Path::new(&path)).map(Some),
            (None, None, Some(value)) => Self::from_variable(value.as_encoded_bytes()).map(Some),
            (None, None, None) => Ok(None),
        }
    }

    /// A key that is stored nowhere, for a temporary copy.
    pub fn ephemeral() -> Self {
        Self::new(&entropy(), "this process".into())
    }

    fn from_variable(value: &[u8]) -> Result<Self, KeyError> {
        let key = str::from_utf8(value)
            .ok()
            .and_then(|text| parse_secret(text, MASTER_KEY_WORD))
            .ok_or_else(|| KeyError::Variable(Encoding::detect(value).0))?;
        Ok(Self::new(&key, format!("the environment ({KEY_ITSELF})")))
    }

    /// Reads a key file. Errors never quote its content.
    pub fn read(path: &Path) -> Result<Self, KeyError> {
        let name = path.display().to_string();
        let text = Zeroizing::new(read_secret(path, "key make")?);
        let key = parse_secret(&text, MASTER_KEY_WORD).ok_or_else(|| BadKeyFile::NotMasterKey.at(path))?;
        Ok(Self::new(&key, name))
    }

    fn new(key: &[u8; KEY], name: String) -> Self {
        Self { prk: Salt::new(HKDF_SHA256, b"tigerchat.v1.master").extract(key), name, is_explicit: false }
    }

    /// A public identifier, derived from the key.
    pub fn id(&self) -> [u8; 8] {
        short(&self.prk, b"tigerchat.v1.id")
    }

    fn wrap(&self, label: &[u8], bound: &[u8], key: &[u8; KEY]) -> [u8; WRAPPED] {
        let (salt, mut key) = (entropy::<SALT>(), *key);
        let nonce = Nonce::assume_unique_for_key([0; 12]);
        let wrapping = write_key(&self.prk, label, &salt);
        let tag = wrapping.seal_in_place_separate_tag(nonce, Aad::from(bound), &mut key);
        let tag = tag.expect("32 bytes are not too many");
        let mut wrapped = [0; WRAPPED];
        wrapped[..SALT].copy_from_slice(&salt);
        wrapped[SALT..SALT + KEY].copy_from_slice(&key);
        wrapped[SALT + KEY..].copy_from_slice(tag.as_ref());
        wrapped
    }

    /// `None` if another master key wrapped it, or wrapped it for another `label` or `bound`.
    fn unwrap(&self, label: &[u8], bound: &[u8], wrapped: &[u8; WRAPPED]) -> Option<[u8; KEY]> {
        let (salt, rest) = wrapped.split_first_chunk::<SALT>()?;
        let (key, tag) = rest.split_first_chunk::<KEY>()?;
        let (mut key, tag) = (*key, Tag::try_from(tag).ok()?);
        let nonce = Nonce::assume_unique_for_key([0; 12]);
        let wrapping = write_key(&self.prk, label, salt);
        wrapping.open_in_place_separate_tag(nonce, Aad::from(bound), tag, &mut key, 0..).ok()?;
        Some(key)
    }

    /// Generates and wraps the file key of a new data file.
    pub fn envelope(&self, config: &ShardConfig) -> Envelope {
        let key = entropy::<KEY>();
        let wrapped = self.wrap(FOR_FILE, &identity(config), &key);
        Envelope { master: self.id(), check: FileKey::new(&key).check(), wrapped, before: None }
    }

    /// Starts a key rotation: adds a new file key, and keeps the old one until no sector uses it.
    pub fn another(&self, config: &ShardConfig, old: &Envelope) -> Envelope {
        let before = Some(NodeKeyBefore { check: old.check, wrapped: old.wrapped });
        Envelope { before, ..self.envelope(config) }
    }

    /// Wraps the same file keys with another master key.
    pub fn rewrap(&self, to: &Self, config: &ShardConfig, envelope: &Envelope) -> Result<Envelope, KeyError> {
        self.rewrap_for(to, config.replica, config, envelope)
    }

    /// The same for a file that gets another replica id.
    pub fn rewrap_for(
        &self,
        to: &Self,
        replica: ReplicaId,
        config: &ShardConfig,
        envelope: &Envelope,
    ) -> Result<Envelope, KeyError> {
        self.check_id(envelope.master, Subject::new("file", config))?;
        let bound = identity(&ShardConfig { replica, ..config.clone() });
        let again = |check: &[u8; 8], wrapped: &[u8; WRAPPED]| {
            let key = self.file_key(config, check, wrapped)?;
            Ok::<_, KeyError>(to.wrap(FOR_FILE, &bound, &key))
        };
        let wrapped = again(&envelope.check, &envelope.wrapped)?;
        let before = envelope
            .before
            .map(|before| {
                Ok::<_, KeyError>(NodeKeyBefore { wrapped: again(&before.check, &before.wrapped)?, ..before })
            })
            .transpose()?;
        Ok(Envelope { master: to.id(), check: envelope.check, wrapped, before })
    }

    fn check_id(&self, expected: [u8; 8], subject: Subject) -> Result<(), KeyError> {
        if expected == self.id() {
            return Ok(());
        }
        Err(KeyError::WrongKey { subject, expected, found: self.id(), origin: self.name.clone() })
    }

    fn file_key(
        &self,
        config: &ShardConfig,
        check: &[u8; 8],
        wrapped: &[u8; WRAPPED],
    ) -> Result<[u8; KEY], KeyError> {
        let key = self.unwrap(FOR_FILE, &identity(config), wrapped);
        key.filter(|key| FileKey::new(key).check() == *check)
            .ok_or_else(|| KeyError::Foreign(Subject::new("file", config)))
    }

    fn open(&self, envelope: &Envelope, config: &ShardConfig) -> Result<FileKey, KeyError> {
        self.check_id(envelope.master, Subject::new("file", config))?;
        let key = FileKey::new(&self.file_key(config, &envelope.check, &envelope.wrapped)?);
        let before = envelope
            .before
            .map(|before| self.file_key(config, &before.check, &before.wrapped))
            .transpose()?;
        Ok(FileKey { before: before.map(|before| Box::new(FileKey::new(&before))), ..key })
    }

    /// Wraps the key of a backup, to be stored in it.
    pub fn for_backup(&self, config: &ShardConfig, key: &BackupKey) -> Wrapped {
        Wrapped { master: self.id(), wrapped: self.wrap(FOR_BACKUP, &identity(config), &key.0) }
    }

    /// Unwraps the key of a backup.
    pub fn of_backup(&self, config: &ShardConfig, wrapped: &Wrapped) -> Result<BackupKey, KeyError> {
        let subject = Subject::new("backup", config);
        self.check_id(wrapped.master, subject)?;
        let key =
            self.unwrap(FOR_BACKUP, &identity(config), &wrapped.wrapped).ok_or(KeyError::Foreign(subject))?;
        Ok(BackupKey(key))
    }
}

/// The key of one shard's backup. It is serialized only for a pipe and for the control channel, which is encrypted.
#[derive(Clone, serde::Serialize, serde::Deserialize)]
pub struct BackupKey([u8; KEY]);

impl fmt::Debug for BackupKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("BackupKey")
    }
}

impl BackupKey {
    pub fn generate() -> Self {
        Self(entropy())
    }

    /// Derives the key of one of the backup's files from the salt at that file's start.
    pub fn part_key(&self, name: &str, salt: &[u8; SALT]) -> LessSafeKey {
        let prk = Salt::new(HKDF_SHA256, b"tigerchat.v1.backup").extract(&self.0);
        write_key(&prk, &[b"tigerchat.v1.part.", name.as_bytes()].concat(), salt)
    }
}

/// The key of a backup, wrapped by the master key with the id `master`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wrapped {
    pub master: [u8; 8],
    pub wrapped: [u8; WRAPPED],
}

/// Creates a file with a new master key. Never overwrites.
pub fn make_file(path: &Path) -> Result<MasterKey, FileError> {
    let key = entropy::<KEY>();
    write_secret(path, &format!("{}\n", HEXLOWER.encode(&key)))?;
    Ok(MasterKey::new(&key, path.display().to_string()))
}

/// Creates a file that only its owner can read, and never overwrites. The file is durable on return, before
/// anything is encrypted with it.
pub fn write_secret(path: &Path, line: &str) -> Result<(), FileError> {
    let fail = cannot("create", path);
    path.parent().map_or(Ok(()), disk::create_private_folder).map_err(fail)?;
    let new = disk::NewFile::create(path).map_err(fail)?;
    new.file().write_all(line.as_bytes()).map_err(fail)?;
    new.finish().map_err(fail)
}

/// Reads the text of a key file, which the command `maker` creates. Refuses a file that other users can access.
pub fn read_secret(path: &Path, maker: &'static str) -> Result<String, KeyError> {
    let no_key_file = |source| BadKeyFile::Unreadable { maker, source: with_access_advice(source) }.at(path);
    let file = std::fs::File::open(path).map_err(no_key_file)?;
    let mut bytes = Zeroizing::new(Vec::with_capacity(1024));
    if (&file).take(KEY_FILE_MAX + 1).read_to_end(&mut bytes).map_err(no_key_file)? as u64 > KEY_FILE_MAX {
        return Err(BadKeyFile::TooLarge.at(path));
    }
    if bytes.is_empty() {
        return Err(BadKeyFile::Empty.at(path));
    }
    if let Some(mode) = exposed_mode(&file.metadata().map_err(no_key_file)?) {
        return Err(KeyError::Exposed { path: path.into(), mode });
    }
    text::decode(&bytes).map_err(|source| KeyError::Text { path: path.into(), source })
}

/// What to do about the mode of a file with a secret.
pub const MODE_ADVICE: &str = "chmod 600 it (440 if its group must read it)";

/// The mode of a file, if other users can access it.
pub fn exposed_mode(file: &std::fs::Metadata) -> Option<u32> {
    let mode = file.mode() & 0o777;
    // Mounted secrets are often read-only. Those in /etc belong to root and the service's group.
    let is_for_service = mode == 0o440 || (mode == 0o640 && file.uid() == 0 && file.gid() != 0);
    (mode & 0o077 != 0 && !is_for_service).then_some(mode)
}

/// Adds a remedy that [`exposed_mode`] accepts to the refusal to open a file.
pub fn with_access_advice(error: io::Error) -> io::Error {
    if error.kind() != io::ErrorKind::PermissionDenied {
        return error;
    }
    io::Error::new(error.kind(), format!("{error}: give it to the service's group, and chmod 440 it"))
}

/// The cipher of a data file, or `None` if it is not encrypted. A needless key from the environment is ignored,
/// because it may be meant for other files.
pub fn sealer(superblock: &Superblock, key: Option<&MasterKey>) -> Result<Sealer, KeyError> {
    match (&superblock.envelope, key) {
        (None, Some(key)) if key.is_explicit => Err(KeyError::Unneeded),
        (None, _) => Ok(None),
        (Some(envelope), None) => Err(KeyError::MissingForFile(envelope.master)),
        (Some(envelope), Some(key)) => Ok(Some(Arc::new(key.open(envelope, &superblock.config)?))),
    }
}

/// Generates the cipher of a new data file, and the envelope for its superblock.
pub fn new_sealer(key: &MasterKey, config: &ShardConfig) -> Result<(Envelope, Arc<dyn Sealing>), KeyError> {
    let envelope = key.envelope(config);
    Ok((envelope, Arc::new(key.open(&envelope, config)?)))
}

/// [`sealer`] for an open data file. `key` is the value of `--key`.
pub fn of_file(file: &std::fs::File, key: Option<&Path>) -> Result<Sealer, UnlockError> {
    let mut zone = vec![0; SUPERBLOCK_ZONE];
    file.read_exact_at(&mut zone, 0)?;
    Ok(sealer(&Superblock::open(&zone)?, MasterKey::find(key)?.as_ref())?)
}

/// The associated data that binds a wrapped key to one replica.
fn identity(config: &ShardConfig) -> [u8; 22] {
    let mut bound = [0; 22];
    bound[..16].copy_from_slice(&config.cluster.0.to_le_bytes());
    bound[16..20].copy_from_slice(&config.shard.0.to_le_bytes());
    bound[20..].copy_from_slice(&config.replica.0.to_le_bytes());
    bound
}

/// Encrypts the sectors of one data file. `before` is the previous key during a rotation.
struct FileKey {
    prk: Prk,
    before: Option<Box<Self>>,
}

impl fmt::Debug for FileKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FileKey")
    }
}

impl FileKey {
    fn new(key: &[u8; KEY]) -> Self {
        Self { prk: Salt::new(HKDF_SHA256, b"tigerchat.v1.node").extract(key), before: None }
    }
}

impl Sealing for FileKey {
    fn draw_salt(&self) -> [u8; SALT] {
        entropy()
    }

    fn with_key(&self, salt: &[u8; SALT], with: &mut dyn FnMut(&dyn SectorKey)) {
        with(&WriteKey(write_key(&self.prk, b"tigerchat.v1.sector", salt)));
    }

    fn check(&self) -> [u8; 8] {
        short(&self.prk, b"tigerchat.v1.check")
    }

    fn before(&self) -> Option<&dyn Sealing> {
        self.before.as_deref().map(|before| before as &dyn Sealing)
    }
}

struct WriteKey(LessSafeKey);

fn nonce(index: u32) -> Nonce {
    let mut nonce = [0; 12];
    nonce[..4].copy_from_slice(&index.to_le_bytes());
    Nonce::assume_unique_for_key(nonce)
}

impl SectorKey for WriteKey {
    fn seal(&self, index: u32, bound: &[u8; BOUND], payload: &mut [u8; PAYLOAD]) -> [u8; TAG] {
        let tag = self.0.seal_in_place_separate_tag(nonce(index), Aad::from(bound), payload);
        tag.expect("a sector is not too long").as_ref().try_into().expect("a tag has 16 bytes")
    }

    fn open(&self, index: u32, bound: &[u8; BOUND], tag: &[u8; TAG], payload: &mut [u8; PAYLOAD]) -> bool {
        let tag = Tag::from(*tag);
        self.0.open_in_place_separate_tag(nonce(index), Aad::from(bound), tag, payload, 0..).is_ok()
    }
}

/// Derives an AES key from a salt.
fn write_key(prk: &Prk, label: &[u8], salt: &[u8; SALT]) -> LessSafeKey {
    let info = [label, salt];
    let okm = prk.expand(&info, &AES_256_GCM).expect("32 bytes are not too many");
    LessSafeKey::new(UnboundKey::from(okm))
}

struct Short;

impl KeyType for Short {
    fn len(&self) -> usize {
        8
    }
}

/// Derives eight bytes that reveal nothing about the key.
fn short(prk: &Prk, label: &[u8]) -> [u8; 8] {
    let mut bytes = [0; 8];
    let info = [label];
    let okm = prk.expand(&info, Short).expect("8 bytes are not too many");
    okm.fill(&mut bytes).expect("it has that length");
    bytes
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;
    use crate::shard::fixture::test_config;
    use tigerchat_core::shard::membership::Members;
    use tigerchat_core::store::layout::SECTOR;
    use tigerchat_core::store::sector::{Found, Stamp, Zone, open, seal};
    use tigerchat_core::types::ReplicaId;

    const STAMP: Stamp = Stamp { op: 5, view: 3, witness: 4, index: 0 };

    fn master(byte: u8) -> MasterKey {
        MasterKey { is_explicit: true, ..MasterKey::new(&[byte; KEY], "a file".into()) }
    }

    fn config(replica: u16) -> ShardConfig {
        test_config(ClusterId(7), ReplicaId(replica))
    }

    fn superblock(master: &MasterKey, replica: u16) -> Superblock {
        let members = Members::first(3, 2).expect("a majority");
        let envelope = Some(master.envelope(&config(replica)));
        Superblock { envelope, ..Superblock::format(config(replica), members) }
    }

    #[test]
    fn h42_a_sector_decrypts_only_with_its_own_key_at_its_own_offset() {
        let (one, other) = (FileKey::new(&[1; KEY]), FileKey::new(&[2; KEY]));
        let plain = config(0).place(Zone::Wal);
        let place = plain.under(Some(&one));
        let payload = [9; 2 * PAYLOAD];
        let mut image = vec![0; 2 * SECTOR];
        seal(place, 8192, STAMP, &payload, &mut image);
        assert!(!image.windows(8).any(|bytes| bytes == [9; 8]));
        assert_ne!(image[..PAYLOAD], image[SECTOR..SECTOR + PAYLOAD], "equal payloads, different nonces");
        let mut again = image.clone();
        seal(place, 8192, STAMP, &payload, &mut again);
        assert_ne!(image[..PAYLOAD], again[..PAYLOAD], "different salts");

        let mut out = Vec::new();
        assert_eq!(open(place, 8192, &image[..SECTOR], &mut out), Found::Valid(STAMP));
        let second = Found::Valid(Stamp { index: 1, ..STAMP });
        assert_eq!(open(place, 8192 + 4096, &image[SECTOR..], &mut out), second);
        assert_eq!(out, payload);
        for (place, offset) in [(place, 4096), (plain.under(Some(&other)), 8192), (plain, 8192)] {
            assert_eq!(open(place, offset, &image[..SECTOR], &mut out), Found::Corrupt);
        }
        for at in 0..SECTOR {
            image[at] ^= 0x10;
            assert_eq!(open(place, 8192, &image[..SECTOR], &mut out), Found::Corrupt, "byte {at}");
            image[at] ^= 0x10;
        }
        assert_eq!(out.len(), payload.len());
    }

    #[test]
    fn a_file_key_unwraps_only_with_its_master_key_for_its_own_file() {
        let superblock = superblock(&master(1), 1);
        let sealing = sealer(&superblock, Some(&master(1))).unwrap().expect("it is sealed");
        assert_eq!(Some(sealing.check()), superblock.envelope.map(|envelope| envelope.check));
        assert!(format!("{sealing:?} {:?}", master(1)).len() < 64, "no key in it");

        let wrong = sealer(&superblock, Some(&master(2))).unwrap_err().to_string();
        assert!(
            wrong.contains("17002 wrong_key: the file of replica 1") && wrong.contains("in a file"),
            "{wrong}"
        );
        let missing = sealer(&superblock, None).unwrap_err().to_string();
        assert!(
            missing.contains("17001") && missing.contains("found none") && missing.contains("--key"),
            "{missing}"
        );
        // The envelope of another replica's file, under the same master key.
        let swapped = Superblock { config: config(2), ..superblock.clone() };
        let wrong = sealer(&swapped, Some(&master(1))).unwrap_err().to_string();
        assert!(
            wrong.contains("17003") && wrong.contains("not created for the file of replica 2"),
            "{wrong}"
        );
        let plain = Superblock { envelope: None, ..superblock };
        assert!(sealer(&plain, None).unwrap().is_none());
        let unneeded = sealer(&plain, Some(&master(1))).unwrap_err().to_string();
        assert!(
            unneeded.contains("17006")
                && unneeded.ends_with(&format!("{}: leave --key out", WrongKey::NotSealed)),
            "{unneeded}"
        );
        let from_environment = MasterKey { is_explicit: false, ..master(1) };
        assert!(sealer(&plain, Some(&from_environment)).unwrap().is_none());
    }

    #[test]
    fn a_new_key_file_is_private_and_a_world_readable_one_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key");
        let made = make_file(&path).unwrap();
        assert_eq!(MasterKey::read(&path).unwrap().id(), made.id());
        assert!(make_file(&path).unwrap_err().to_string().contains("cannot create"), "never overwritten");
        let line = std::fs::read_to_string(&path).unwrap();

        std::fs::write(&path, &line[2..]).unwrap();
        let short = MasterKey::read(&path).unwrap_err().to_string();
        assert!(
            short.contains("17005")
                && short.contains("64 hexadecimal digits")
                && !short.contains(&line[2..20]),
            "{short}"
        );
        std::fs::write(&path, &line).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o640)).unwrap();
        let exposed = MasterKey::read(&path).unwrap_err().to_string();
        assert!(
            exposed.contains("17004 key_file_exposed") && exposed.contains("found mode 640"),
            "{exposed}"
        );
    }

    #[test]
    fn a_key_file_may_be_readable_by_its_group_only_if_it_is_read_only() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key");
        make_file(&path).unwrap();
        let read = |mode| {
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
            MasterKey::read(&path)
        };
        for mode in [0o600, 0o400, 0o440] {
            assert!(read(mode).is_ok(), "{mode:o}");
        }
        for mode in [0o640, 0o460, 0o444, 0o404, 0o602, 0o644] {
            assert!(read(mode).unwrap_err().to_string().starts_with("17004"), "{mode:o}");
        }
    }

    #[test]
    fn a_key_that_an_editor_saved_is_read_or_its_encoding_is_named() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key");
        make_file(&path).unwrap();
        let read = |bytes: &[u8]| {
            std::fs::write(&path, bytes).unwrap();
            MasterKey::read(&path).map(|key| key.id())
        };
        let text = format!("\u{feff} {}\r\n", "01".repeat(KEY));
        let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(read(text.as_bytes()).unwrap(), master(1).id());
        assert_eq!(read(&utf16).unwrap(), master(1).id());
        assert!(read(&utf16[2..]).unwrap_err().to_string().contains("UTF-16 without a byte order mark"));
        assert!(read(b"").unwrap_err().to_string().contains("found an empty file"));
        assert!(read(&vec![b' '; 70_000]).unwrap_err().to_string().contains("more than 65536 bytes"));

        assert_eq!(MasterKey::from_variable(text.as_bytes()).unwrap().id(), master(1).id());
        let through_a_shell: Vec<u8> = utf16.into_iter().filter(|byte| *byte != 0).collect();
        assert!(
            MasterKey::from_variable(&through_a_shell)
                .unwrap_err()
                .to_string()
                .ends_with("encoded as UTF-16")
        );
    }

    #[test]
    fn file_keys_can_be_rotated_and_rewrapped() {
        let first = superblock(&master(1), 1);
        let envelope = first.envelope.unwrap();
        let both = master(1).another(&first.config, &envelope);
        let rotating = Superblock { envelope: Some(both), ..first.clone() };
        let sealing = sealer(&rotating, Some(&master(1))).unwrap().unwrap();
        assert_eq!(sealing.before().map(Sealing::check), Some(envelope.check));
        assert_ne!(sealing.check(), envelope.check);
        // Sectors under the old key stay readable, and the old key cannot read new ones.
        let old = sealer(&first, Some(&master(1))).unwrap().unwrap();
        let plain = first.config.place(Zone::Grid);
        let (mut image, mut out) = (vec![0; SECTOR], Vec::new());
        seal(plain.under(Some(&*old)), 8192, STAMP, &[9; 10], &mut image);
        assert_eq!(open(plain.under(Some(&*sealing)), 8192, &image, &mut out), Found::Valid(STAMP));
        seal(plain.under(Some(&*sealing)), 8192, STAMP, &[9; 10], &mut image);
        assert_eq!(open(plain.under(Some(&*old)), 8192, &image, &mut out), Found::Corrupt);

        let rewrapped = master(1).rewrap(&master(2), &first.config, &both).unwrap();
        let moved = Superblock { envelope: Some(rewrapped), ..first.clone() };
        let same = sealer(&moved, Some(&master(2))).unwrap().unwrap();
        assert_eq!(
            (same.check(), same.before().map(Sealing::check)),
            (sealing.check(), Some(envelope.check))
        );
        assert!(sealer(&moved, Some(&master(1))).unwrap_err().to_string().contains("17002"));
        assert!(
            master(3).rewrap(&master(2), &first.config, &both).unwrap_err().to_string().contains("17002")
        );
    }

    #[test]
    fn a_backup_key_is_not_a_file_key_and_belongs_to_one_replica() {
        let wrapped = master(1).for_backup(&config(0), &BackupKey::generate());
        assert!(master(1).of_backup(&config(0), &wrapped).is_ok());
        assert!(master(1).of_backup(&config(1), &wrapped).unwrap_err().to_string().contains("17003"));
        assert!(master(2).of_backup(&config(0), &wrapped).unwrap_err().to_string().contains("17002"));
        let as_file = Envelope { wrapped: wrapped.wrapped, ..master(1).envelope(&config(0)) };
        assert!(master(1).open(&as_file, &config(0)).unwrap_err().to_string().contains("17003"));
    }
}

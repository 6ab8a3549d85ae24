//! The keys that a backup is opened with: those that may have signed it, and those that may decrypt it.

use std::path::{Path, PathBuf};

use tigerchat_core::store::superblock::ShardConfig;
use tigerchat_runtime::crypto::keys::{BackupKey, KeyError, MasterKey};
use tigerchat_runtime::crypto::signing::{self, PublicKey, Signed, signer_of};
use tigerchat_runtime::error::cannot;

use super::SIGNATURE;
use super::manifest::SealedWith;
use super::restore::{Invalid, RestoreError, invalid, read_small};
use crate::config::Config;
use crate::config::nodes::Node;

/// The master key of fetched backups, in the operator's folder.
pub const KEY_FILE: &str = "backup.key";

// The flags of every command that reads a backup.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct BackupKeys {
    /// The file of the key that the backup is encrypted with: the operator's `backup.key`, or the master key of each node that
    /// wrote a shard into its own folder. Repeatable.
    #[arg(long, value_name = "KEY FILE")]
    pub backup_key: Vec<PathBuf>,
    /// The public key that must have signed the backup, as `tigerchat key public` prints it.
    #[arg(long, value_name = "PUBLIC KEY")]
    pub signed_by: Option<PublicKey>,
    /// Accept a backup that is unsigned, or signed by any key.
    #[arg(long, conflicts_with = "signed_by")]
    pub unverified: bool,
}

#[derive(Debug, Default)]
pub struct Trust {
    signers: Vec<PublicKey>,
    unverified: bool,
    masters: Vec<PathBuf>,
    unwrapped: Option<BackupKey>,
}

impl Trust {
    /// `fallback` is the master key to use if the flags name none.
    pub fn new(flags: &BackupKeys, fallback: Option<PathBuf>) -> Self {
        let masters =
            if flags.backup_key.is_empty() { Vec::from_iter(fallback) } else { flags.backup_key.clone() };
        Self {
            signers: Vec::from_iter(flags.signed_by),
            unverified: flags.unverified,
            masters,
            unwrapped: None,
        }
    }

    /// Where the flags are silent: the operator's backup key, and the signature of any key that can read all data.
    pub(crate) fn of_operator(flags: &BackupKeys, config: &Config) -> Self {
        let mut trust =
            Self::new(flags, Some(config.values.folder().join(KEY_FILE)).filter(|path| path.exists()));
        let may_sign = |node: &&Node| {
            let may_fetch = node.role.as_ref().is_none_or(|role| role.commands.contains(&"backup-fetch"));
            node.replica.is_some() || (node.operator && may_fetch)
        };
        if trust.signers.is_empty() && !trust.unverified {
            trust.signers.extend(config.nodes.iter().filter(may_sign).flat_map(|node| &node.keys));
        }
        trust
    }

    /// For a backup that came with its key, and whose checksums are known. It trusts no signature.
    pub fn of_key(key: Option<BackupKey>) -> Self {
        Self { unwrapped: key, ..Self::default() }
    }

    pub(super) fn check_signature(&self, folder: &Path, sums: &str) -> Result<(), RestoreError> {
        let path = folder.join(SIGNATURE);
        let mut found = None;
        if path.try_exists().map_err(cannot("read", &path))? {
            let line = signing::decode(&path, &read_small(&path)?)?;
            found =
                Some(Box::new(signer_of(&line, Signed::Sums(sums)).map_err(|error| invalid(&path, error))?));
        }
        let expected = match &self.signers[..] {
            signers if self.unverified || found.as_ref().is_some_and(|key| signers.contains(key)) => {
                return Ok(());
            }
            [] => return Err(invalid(folder, Invalid::SignerUnnamed(found))),
            [key] => key.to_string(),
            _ => "a node or administrator of the configuration (--signed-by names another key)".into(),
        };
        Err(invalid(&path, Invalid::OtherSigner { expected, found }))
    }

    /// Unwraps the key of an encrypted backup.
    pub(super) fn key(&self, with: &SealedWith, config: &ShardConfig) -> Result<BackupKey, Invalid> {
        if let Some(key) = &self.unwrapped {
            return Ok(key.clone());
        }
        let wrapped = with.key().ok_or(Invalid::KeyDigits)?;
        let mut keys =
            self.masters.iter().map(|path| MasterKey::read(path)).collect::<Result<Vec<_>, _>>()?;
        // If none fits, the first one gives the error that names the required id.
        let at = keys.iter().position(|key| key.id() == wrapped.master).unwrap_or(0);
        let key = if keys.is_empty() { MasterKey::find(None)? } else { Some(keys.swap_remove(at)) };
        Ok(key.ok_or(KeyError::MissingForBackup(wrapped.master))?.of_backup(config, &wrapped)?)
    }
}

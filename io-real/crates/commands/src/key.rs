//! `tigerchat key`: creates and identifies keys, and rotates the keys of a stopped replica's data file.
//!
//! Invariant: the file can be opened at every moment of a rotation, even after a crash or power loss. Running the
//! command again resumes it (`tigerchat_core::store::rotation`).

use std::io::{IsTerminal as _, stdin};
use std::path::Path;

use tigerchat_core::store::rotation::{self, Failed};
use tigerchat_core::store::sealing::KeyId;
use tigerchat_core::store::superblock::Superblock;
use tigerchat_runtime::crypto::jwt::key_file;
use tigerchat_runtime::crypto::keys::{self, KeyError, MasterKey};
use tigerchat_runtime::crypto::signing::Signer;
use tigerchat_runtime::disk::{self, Mode, OnDisk};
use tigerchat_runtime::error::{Failure, InFileExt as _};

use crate::cli::{Key, KeyCommand, Rotate};
use crate::ctl::terminal::{NotConfirmed, confirm};

#[derive(Debug, thiserror::Error)]
enum RotateError {
    #[error("the file is not encrypted, so it has no key to rotate")]
    NotEncrypted,
    #[error(
        "a key rotation is already in progress: start the replica to continue it, or run this without --begin"
    )]
    InProgress,
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error(transparent)]
    Rotation(#[from] Failed),
}

pub(crate) fn key(args: &Key) -> Result<(), Failure> {
    match &args.what {
        KeyCommand::Make { file } => make(file),
        KeyCommand::Id { file } => {
            let key = MasterKey::find(file.as_deref())?;
            let key = key.ok_or(KeyError::Missing)?;
            println!("{}", KeyId(&key.id()));
            Ok(())
        }
        KeyCommand::MakeSigning { file } => make_signing(file),
        KeyCommand::Public { file } => {
            println!("{}", public_key(file)?);
            Ok(())
        }
        KeyCommand::Rotate(args) => rotate(args),
        KeyCommand::RotateMaster(args) => super::rotate_master::run(args),
    }
}

/// An edge's `token.key` holds the public key itself.
fn public_key(file: &Path) -> Result<String, Failure> {
    let pem = key_file::read_text(file).ok().filter(|(text, _)| text.contains("PUBLIC KEY"));
    Ok(match pem.and_then(|(text, _)| key_file::parse_public(&text, jsonwebtoken::Algorithm::EdDSA)) {
        Some(keys) => data_encoding::HEXLOWER.encode(keys[0].verifying.try_get_as_bytes()?),
        None => Signer::read(file)?.public().to_string(),
    })
}

fn make(file: &Path) -> Result<(), Failure> {
    let key = keys::make_file(file)?;
    println!("{}: master key {}", file.display(), KeyId(&key.id()));
    println!();
    println!(
        "Keep a copy away from the data files. Without this key, the data that it encrypts cannot be read."
    );
    Ok(())
}

fn make_signing(file: &Path) -> Result<(), Failure> {
    let signer = Signer::make_file(file)?;
    println!("{}: public key {}", file.display(), signer.public());
    println!();
    println!(
        "Keep this file where backups are made, and the public key on the other machine where they are restored."
    );
    Ok(())
}

fn rotate(args: &Rotate) -> Result<(), Failure> {
    let name = args.file.display();
    // The lock ensures that no replica is using the file.
    let (file, _) = disk::open(&args.file, Mode::Buffered)?;
    let mut file = OnDisk { file };
    let path = &args.file;
    let superblock = rotation::superblock(&mut file).in_file(path)?;
    let key = MasterKey::find(args.key.as_deref())?;
    // A repeated command finds the file under the new key.
    let is_in_use = |to: &MasterKey| superblock.envelope.is_some_and(|envelope| envelope.master == to.id());
    let key = args.to.as_deref().map(MasterKey::read).transpose()?.filter(is_in_use).or(key);
    // Fails if the key is missing or wrong.
    keys::sealer(&superblock, key.as_ref()).in_file(path)?;
    let (Some(envelope), Some(key)) = (superblock.envelope, key) else {
        return Ok(Err(RotateError::NotEncrypted).in_file(path)?);
    };
    if let Some(to) = &args.to {
        let to = MasterKey::read(to)?;
        let rewrapped = key.rewrap(&to, &superblock.config, &envelope).in_file(path)?;
        rotation::replace(&mut file, rewrapped).in_file(path)?;
        let former =
            if key.id() == to.id() { "as before".into() } else { format!("instead of {}", KeyId(&key.id())) };
        println!("{name}: now encrypted with master key {} {former}", KeyId(&to.id()));
        return Ok(());
    }
    if args.begin && envelope.before.is_some() {
        return Ok(Err(RotateError::InProgress).in_file(path)?);
    }
    if envelope.before.is_some() {
        println!("{name}: resuming an unfinished key rotation");
    } else {
        confirm_only_copy(&superblock)?;
        let both = key.another(&superblock.config, &envelope);
        rotation::replace(&mut file, both).in_file(path)?;
    }
    if args.begin {
        println!(
            "{name}: added a new file key; start the replica, which re-encrypts the file while it runs and logs when it is done"
        );
        return Ok(());
    }
    let counts = reencrypt(&mut file, &key).in_file(path)?;
    println!("{name}: re-encrypted {} sectors; the old key is no longer used", counts.rewritten);
    if counts.damaged > 0 {
        println!(
            "{name}: {} damaged sectors decrypt with neither key; they were left for the replica to repair from its peers",
            counts.damaged
        );
    }
    Ok(())
}

/// A rotation rewrites every sector in place, and a drive that loses power may damage the one that it is writing.
fn confirm_only_copy(superblock: &Superblock) -> Result<(), NotConfirmed> {
    if superblock.members.list().len() != 1 {
        return Ok(());
    }
    eprintln!("warning: this shard has no other replica to repair a sector that a power failure damages");
    if stdin().is_terminal() { confirm("Do you have a current backup?") } else { Ok(()) }
}

fn reencrypt(file: &mut OnDisk, key: &MasterKey) -> Result<rotation::Counts, RotateError> {
    let superblock: Superblock = rotation::superblock(file)?;
    let sealing = keys::sealer(&superblock, Some(key))?.ok_or(RotateError::NotEncrypted)?;
    let (mut tenth, mut pass) = (0, 1);
    rotation::finish(file, &*sealing, &mut |done, of| {
        let now = done.saturating_mul(10) / of.max(1);
        if now < tenth {
            pass += 1;
        }
        if now != tenth {
            tenth = now;
            eprintln!("pass {pass}: {} % of {} MiB", 10 * now, of >> 20);
        }
    })
    .map_err(RotateError::from)
}

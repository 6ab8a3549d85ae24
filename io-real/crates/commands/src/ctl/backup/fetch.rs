//! `tigerctl backup --to`: a backup on the operator's machine or in an object store, under the operator's keys.
//!
//! Invariant: a shard stays in the folder only if it was read back and verified. No master key crosses the network: a node
//! sends the key of its one stream, which is wrapped here.

use std::cell::RefCell;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::OnceLock;
use std::time::{Duration, UNIX_EPOCH};

use data_encoding::BASE64;
use serde_json::Value;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::shard::map::FIRST_SHARD;
use tigerchat_core::store::sealing::KeyId;
use tigerchat_core::store::superblock::Superblock;
use tigerchat_core::types::ShardId;
use tigerchat_core::wire::entry::Digest;
use tigerchat_node::audit::statement::Action;
use tigerchat_node::backup::restore::Backup;
use tigerchat_node::backup::stream::{Receiver, Trailer};
use tigerchat_node::backup::trust::{KEY_FILE, Trust};
use tigerchat_node::backup::{PARTS, SIGNATURE, SUMS, Snapshot, cluster, digest_of};
use tigerchat_node::config::Overrides;
use tigerchat_node::control::client::Remote;
use tigerchat_runtime::crypto::keys::{self, MasterKey};
use tigerchat_runtime::disk;
use tigerchat_runtime::error::{Failure, cannot};
use tigerchat_runtime::input::parse::parse_hex;
use tigerchat_runtime::net::tls::Credentials;
use tigerchat_runtime::object;

use super::sources::{Outcome, copy_all};
use super::{print_json, text};
use crate::backup::store::Destination;
use crate::cli::ctl;
use crate::ctl::fleet::{Fleet, FleetError};
use crate::ctl::terminal::Progress;

struct Fetch<'a> {
    folder: &'a Path,
    key: &'a MasterKey,
    credentials: &'a Credentials,
    /// Why the folder cannot be written. No other replica is tried then.
    unwritable: OnceLock<String>,
}

pub(super) fn run(fleet: &mut Fleet, to: &Path, args: &ctl::Backup) -> Result<Outcome, Failure> {
    let store = Destination::open(to, &fleet.config)?;
    if store.is_none() && args.keep.is_some() {
        return Err(FleetError::Refused(
            ErrorCode::ConfigConflict,
            "--keep needs --to s3://BUCKET/PREFIX".into(),
        )
        .into());
    }
    let folder = store.as_ref().map_or(to, |store| store.folder.path());
    let key_file = args.backup_key.clone().unwrap_or_else(|| fleet.config.values.folder().join(KEY_FILE));
    let key = if args.backup_key.is_some() || key_file.exists() {
        MasterKey::read(&key_file)?
    } else {
        make_key(&key_file)?
    };
    let credentials =
        fleet.config.credentials(&Overrides::from_process(Vec::new()))?.expect("the fleet has them");
    let _lock = claim(folder).map_err(|error| {
        FleetError::Refused(ErrorCode::CannotCreate, format!("{}: {error}", folder.display()))
    })?;
    let fetch = Fetch { folder, key: &key, credentials: &credentials, unwritable: OnceLock::new() };
    let outcome =
        copy_all(fleet, args.node.as_deref(), &|remote, shard, show| fetch.shard(remote, shard, show))?;
    if !folder.join(SUMS).exists() {
        let sums = |done| Digest(parse_hex(&text(done, "sums_sha256")).expect("a digest"));
        let shards: Vec<_> = outcome.taken.iter().map(|(shard, done)| (*shard, sums(done))).collect();
        cluster::write(folder, fleet.log(), &shards, &credentials.signer).map_err(cannot("write", folder))?;
    }
    let is_whole = outcome.missing.is_empty();
    let name =
        store.as_ref().map_or_else(|| Ok(folder.display().to_string()), |store| store.send(is_whole))?;

    // A replica that is behind can lack messages of which an earlier backup has the only copy.
    let is_current = outcome.taken.values().all(|done| done["current"] == true);
    if args.keep.is_some() && !is_current {
        eprintln!("--keep removes nothing, because an earlier backup may have messages that this one lacks");
    }

    let pruned = store
        .as_ref()
        .zip(args.keep)
        .filter(|_| is_whole && is_current)
        .map(|(store, keep)| store.prune(&name, keep as usize, args.remove_versions));
    let removed =
        pruned.transpose().inspect_err(|_| eprintln!("{name} is complete, but older backups remain"))?;
    let (signer, id) = (credentials.signer.public().to_string(), KeyId(&key.id()).to_string());
    if args.json {
        let sums = digest_of(&folder.join(SUMS))?.to_string();
        let mut done = object!({"folder": name, "sums_sha256": sums, "signed_by": signer, "backup_key": id});
        removed.into_iter().for_each(|removed| done["removed"] = removed.into());
        print_json(done, &outcome);
        return Ok(outcome);
    }
    for (shard, done) in &outcome.taken {
        println!(
            "shard {}: up to op {}, from node {}, {} bytes",
            shard.0,
            done["head"],
            text(done, "node"),
            done["bytes"]
        );
    }
    println!("{name}: verified, and signed by {signer}");
    removed.iter().flatten().for_each(|name| println!("{name}: removed"));
    println!(
        "a restore needs {} (key {id}): keep a copy of the operator's folder apart from the backups",
        key_file.display()
    );
    Ok(outcome)
}

/// Copies one of a node's data files into an empty folder, under a key that only this process has.
pub(in crate::ctl) fn fetch_survivor(
    fleet: &mut Fleet,
    node: &str,
    shard: ShardId,
    file: &str,
    folder: &Path,
) -> Result<Backup, Failure> {
    let credentials =
        fleet.config.credentials(&Overrides::from_process(Vec::new()))?.expect("the fleet has them");
    let key = MasterKey::ephemeral();
    let fetch = Fetch { folder, key: &key, credentials: &credentials, unwritable: OnceLock::new() };

    fleet.node(node)?;
    let remote = fleet.remotes.iter_mut().find(|remote| remote.name == node).expect("checked");
    let progress = RefCell::new(Progress::new());
    let action = Action::SurvivorFetch { file: file.into() };
    let (backup, _) =
        fetch.download(remote, Some(shard), action, folder, &|text| progress.borrow_mut().show(text))?;
    Ok(backup)
}

/// For an operator's folder that has no backup key yet.
fn make_key(path: &Path) -> Result<MasterKey, FleetError> {
    let key = keys::make_file(path).map_err(|error| {
        let cause = format!("{error}: create a key with `tigerchat key make FILE`, and give --backup-key");
        FleetError::Refused(ErrorCode::KeyMissing, cause)
    })?;
    eprintln!("created {}: no backup can be read without it, so keep a copy elsewhere", path.display());
    Ok(key)
}

/// Locks a new or empty folder. It may be the mount point of a volume, so it is filled in place.
fn claim(folder: &Path) -> io::Result<fs::File> {
    disk::create_private_folder(folder)?;
    let lock = fs::File::open(folder)?;
    // Some network file systems cannot lock a folder.
    let is_busy = matches!(lock.try_lock(), Err(fs::TryLockError::WouldBlock));
    if is_busy || fs::read_dir(folder)?.flatten().any(|entry| entry.file_name() != "lost+found") {
        return Err(io::Error::other("expected a new or empty folder, because backup never overwrites"));
    }
    Ok(lock)
}

impl Fetch<'_> {
    fn shard(
        &self,
        remote: &mut Remote,
        shard: Option<ShardId>,
        show: &dyn Fn(&str),
    ) -> Result<Value, Failure> {
        if let Some(cause) = self.unwritable.get() {
            return Err(FleetError::Refused(ErrorCode::CannotCreate, cause.clone()).into());
        }
        let folder = shard.map_or(self.folder.into(), |shard| self.folder.join(cluster::shard_folder(shard)));
        self.receive(remote, shard, &folder, show).inspect_err(|_| {
            PARTS.iter().chain(&[SUMS, SIGNATURE]).for_each(|name| drop(fs::remove_file(folder.join(name))));
            if shard.is_some() {
                let _ = fs::remove_dir(&folder);
            }
        })
    }

    fn receive(
        &self,
        remote: &mut Remote,
        shard: Option<ShardId>,
        folder: &Path,
        show: &dyn Fn(&str),
    ) -> Result<Value, Failure> {
        let (backup, bytes) = self.download(remote, shard, Action::BackupFetch, folder, show)?;
        let tip = backup.verify()?;
        let time = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_nanos(tip.time)).to_string();
        Ok(
            object!({"head": tip.head, "view": tip.view, "last_entry": time, "bytes": bytes, "sums_sha256": backup.sums.to_string()}),
        )
    }

    /// Stores the backup that a node sends for an action. Also returns its size in bytes.
    fn download(
        &self,
        remote: &mut Remote,
        shard: Option<ShardId>,
        action: Action,
        folder: &Path,
        show: &dyn Fn(&str),
    ) -> Result<(Backup, u64), Failure> {
        let (id, node, fail) = (shard.unwrap_or(FIRST_SHARD), remote.name.clone(), cannot("write", folder));
        disk::create_private_folder(folder).map_err(fail)?;
        let (mut receiver, mut written) = (Receiver::new(folder), Ok(()));
        let sent = remote.act_on::<Value>(shard, action, |piece| {
            // Other replies only keep the connection alive. A piece that is skipped fails the checksums.
            if let (Ok(piece), Ok(())) = (serde_json::from_value(piece), &written) {
                written = receiver.take(piece);
            }
            show(&format!("shard {}: {} MiB from node {node}", id.0, receiver.bytes >> 20));
        });
        sent.map_err(|error| FleetError::call(remote, error))?;
        if let Err(error) = written.and_then(|()| receiver.flush()) {
            let (is_local, error) = (error.kind() != ErrorKind::InvalidData, fail(error));
            if is_local {
                let _ = self.unwritable.set(error.to_string());
            }
            return Err(error.into());
        }
        show(&format!("shard {}: verifying", id.0));
        let unfinished = || {
            FleetError::Refused(ErrorCode::ControlFailed, format!("node {node} sent an unfinished backup"))
        };
        let Trailer { about, superblock, blocks, log, key } = *receiver.trailer.ok_or_else(unfinished)?;
        let superblock = Superblock::open(&BASE64.decode(superblock.as_bytes())?)?;
        let snapshot = Snapshot { about, superblock, blocks: Digest(blocks), log: Digest(log) };
        let (_, sums) = snapshot.finish(folder, Some((self.key, &key)), Some(&self.credentials.signer))?;
        let backup = Backup::open(folder, &Trust::of_key(Some(key)), Some(sums))?;
        backup.require(self.credentials.cluster, id)?;
        Ok((backup, receiver.bytes))
    }
}

//! `tigerchat key rotate-master`: a new master key for all data files of a stopped node.
//!
//! Invariant: no file changes before all are locked and known to open, and at every moment the key of each is in a durable
//! key file. Running the command again completes it.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::{Path, PathBuf};

use tigerchat_core::errors::ErrorCode;
use tigerchat_core::order;
use tigerchat_core::store::rotation;
use tigerchat_core::store::sealing::KeyId;
use tigerchat_core::store::superblock::Superblock;
use tigerchat_node::config::{Config, Overrides};
use tigerchat_runtime::crypto::keys::{self, MasterKey};
use tigerchat_runtime::disk::{self, Mode, OnDisk};
use tigerchat_runtime::error::{Failure, FileError, InFileExt as _, cannot, numbered};

use crate::cli::RotateMaster;

#[derive(Debug, thiserror::Error)]
enum RotateError {
    #[error("{}", numbered(ErrorCode::KeyUnneeded, format_args!(
        "expected encrypted data files in {}, found none: run this on the node's host, with its volume and environment", .0.display())))]
    NoFiles(PathBuf),
    #[error("{}", numbered(ErrorCode::ConfigConflict, format_args!("the environment gives the master key: {USE_TO}")))]
    FromEnvironment,
    #[error("{}", numbered(ErrorCode::CannotCreate, format_args!("{}: {USE_TO}", .0)))]
    ReadOnly(FileError),
}

const USE_TO: &str = "create the new key with `tigerchat key make FILE`, and name it with --to";

pub(crate) fn run(args: &RotateMaster) -> Result<(), Failure> {
    let overrides = Overrides::from_process(Vec::new());
    let config = Config::load(&args.config, &overrides)?;
    let mut files = lock_files(&config)?;
    let mut known = vec![config.master_key()?];
    let (next, replaced) = match &args.to {
        Some(to) => (to.clone(), None),
        None => {
            let path = config.master_key_file(&overrides).ok_or(RotateError::FromEnvironment)?;
            let path = path.canonicalize().map_err(cannot("read", &path))?;
            (disk::with_suffix(&path, ".next"), Some(path))
        }
    };
    let must_generate = replaced.is_some() && !next.exists();
    for path in args.key.iter().chain((!must_generate).then_some(&next)) {
        known.push(MasterKey::read(path)?);
    }
    let (old, mut unlocking) = (&known[0], Vec::new());
    for (path, _, superblock) in &files {
        let envelope = superblock.envelope.expect("only encrypted files are listed");
        let key = known.iter().find(|key| key.id() == envelope.master).unwrap_or(old);
        keys::sealer(superblock, Some(key)).in_file(path)?;
        unlocking.push((key, envelope));
    }
    let new = if must_generate {
        keys::make_file(&next).map_err(RotateError::ReadOnly)?
    } else {
        MasterKey::read(&next)?
    };
    // Files that have the new key are written too: an interrupted run may have left copies of the old superblock.
    for ((path, file, superblock), (key, envelope)) in files.iter_mut().zip(unlocking) {
        rotation::replace(file, key.rewrap(&new, &superblock.config, &envelope)?).in_file(path)?;
        println!("{}: encrypted with master key {}", path.display(), KeyId(&new.id()));
    }
    if let Some(path) = replaced {
        let former = disk::with_suffix(&path, &format!(".{}", KeyId(&old.id())));
        install(&next, &path, &former).map_err(cannot("replace", &path))?;
        println!("{} now holds that key: keep a copy elsewhere, and start the node", path.display());
        println!(
            "{} is the former key: only backups that the node wrote into its own folder need it",
            former.display()
        );
    } else if old.id() != new.id() {
        println!("give the node the key in {}, and start it", next.display());
    }
    Ok(())
}

/// The node's encrypted data files. They are found by name, because the cached directory may be missing.
fn lock_files(config: &Config) -> Result<Vec<(PathBuf, OnDisk, Superblock)>, Failure> {
    let folder = config.state_folder();
    let mut paths =
        Vec::from_iter(config.node.replica.map(|id| config.data_file(id)).filter(|path| path.exists()));
    let first = paths.first().and_then(|path| path.file_name()).map(ToOwned::to_owned);
    let entries =
        folder.exists().then(|| fs::read_dir(&folder)).transpose().map_err(cannot("read", &folder))?;
    for entry in entries.into_iter().flatten() {
        let name = entry.map_err(cannot("read", &folder))?.file_name();
        let is_shard =
            name.to_str().is_some_and(|name| name.starts_with("shard-") && name.ends_with(".tigerchat"));
        if is_shard && first.as_ref() != Some(&name) {
            paths.push(folder.join(name));
        }
    }
    order::sort(&mut paths);
    let mut files = Vec::new();
    for path in paths {
        let mut file = OnDisk { file: disk::open(&path, Mode::Buffered)?.0 };
        let superblock = rotation::superblock(&mut file).in_file(&path)?;
        if superblock.envelope.is_some() && superblock.config.cluster == config.cluster {
            files.push((path, file, superblock));
        }
    }
    if files.is_empty() { Err(RotateError::NoFiles(folder).into()) } else { Ok(files) }
}

/// The new key gets the old one's owner and mode, so that the node can read it after root has run the command.
fn install(next: &Path, path: &Path, former: &Path) -> io::Result<()> {
    let old = path.metadata()?;
    chown(next, Some(old.uid()), Some(old.gid()))?;
    fs::set_permissions(next, old.permissions())?;
    if !former.exists() {
        fs::hard_link(path, former)?;
    }
    disk::flush_folder_of(former)?;
    fs::rename(next, path)?;
    disk::flush_folder_of(path)
}

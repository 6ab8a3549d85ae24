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
use tigerchat_node::health::abandoned_files;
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

/// A data file that no replica can open meanwhile.
type Locked = (PathBuf, OnDisk, Superblock);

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
    let skipped = lock_abandoned(&config, &known, &mut files);
    if files.is_empty() {
        return Err(RotateError::NoFiles(config.state_folder()).into());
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
    for error in skipped {
        eprintln!("warning: an abandoned file was skipped, and still needs its former key: {error}");
    }
    Ok(())
}

/// The node's encrypted data files. They are found by name, because the cached directory may be missing.
fn lock_files(config: &Config) -> Result<Vec<Locked>, Failure> {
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
        files.extend(lock(config, path)?);
    }
    Ok(files)
}

/// Adds the abandoned files, which may have the only copy of lost messages. One that is damaged or has another key does not
/// hold the rotation up. Returns the errors of those.
fn lock_abandoned(config: &Config, known: &[MasterKey], files: &mut Vec<Locked>) -> Vec<Failure> {
    let mut add = |name: &String| -> Result<(), Failure> {
        let Some((path, file, superblock)) = lock(config, config.state_folder().join(name))? else {
            return Ok(());
        };
        let is_its_key = |key: &&MasterKey| superblock.envelope.is_some_and(|it| it.master == key.id());
        keys::sealer(&superblock, known.iter().find(is_its_key).or(known.first())).in_file(&path)?;
        files.push((path, file, superblock));
        Ok(())
    };
    abandoned_files(config).iter().filter_map(|name| add(name).err()).collect()
}

/// `None` for a file that is not encrypted, or belongs to another cluster.
fn lock(config: &Config, path: PathBuf) -> Result<Option<Locked>, Failure> {
    let mut file = OnDisk { file: disk::open(&path, Mode::Buffered)?.0 };
    let superblock = rotation::superblock(&mut file).in_file(&path)?;
    let is_ours = superblock.envelope.is_some() && superblock.config.cluster == config.cluster;
    Ok(is_ours.then_some((path, file, superblock)))
}

/// The new key gets the old one's owner and mode, so that the node can read it after root has run the command.
fn install(next: &Path, path: &Path, former: &Path) -> io::Result<()> {
    let old = path.metadata()?;
    chown(next, Some(old.uid()), Some(old.gid()))?;
    fs::set_permissions(next, old.permissions())?;
    if !former.exists() {
        fs::hard_link(path, former)?;
    }
    let id = |path: &Path| MasterKey::read(path).ok().map(|key| key.id());
    if former.is_symlink() || id(former) != id(path) {
        let cause = format!(
            "{} is not a copy of the former key: move it away, and repeat the command",
            former.display()
        );
        return Err(io::Error::other(cause));
    }
    disk::flush_folder_of(former)?;
    fs::rename(next, path)?;
    disk::flush_folder_of(path)
}

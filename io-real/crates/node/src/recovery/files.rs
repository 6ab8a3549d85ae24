//! The data files of a recovery: assessed, forked, and set aside.
//!
//! Invariant: a recovery deletes no data file. One that it leaves behind may hold the only copy of lost entries.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use tigerchat_core::fork::{self, ForkError};
use tigerchat_core::shard::lineage::{ForkPlan, MirrorTerms, Survivor};
use tigerchat_core::store::rotation::DataFile as _;
use tigerchat_core::store::sealing::{Envelope, Sealer};
use tigerchat_core::store::superblock::ShardConfig;
use tigerchat_core::types::{ReplicaId, ShardId};
use tigerchat_runtime::crypto::keys;
use tigerchat_runtime::disk::{self, DirectReader, Mode, OnDisk};
use tigerchat_runtime::error::{Failure, InFileExt as _, cannot};
use tracing::{info, warn};

use super::lost::{is_settled, marker_of};
use super::order::Assessed;
use crate::config::Config;
use crate::data_file::{is_absent, superblock_of};

/// How long a replica that has just been stopped may take to release its file.
const RELEASED_WITHIN: Duration = Duration::from_secs(5);

pub(super) fn sealer(config: &Config, path: &Path) -> Result<Sealer, Failure> {
    let superblock = superblock_of(path)?;
    let key = config.master_key_for(Some(superblock.envelope.is_some()))?;
    Ok(keys::sealer(&superblock, key.as_ref()).in_file(path)?)
}

/// The data files of this cluster that a node has, with their shards and replica ids.
pub fn list(config: &Config) -> Vec<(PathBuf, ShardId, u16)> {
    Vec::from_iter(list_with_abandoned(config).into_iter().filter(|(path, ..)| !is_abandoned(path)))
}

pub(super) fn is_abandoned(path: &Path) -> bool {
    path.extension().is_some_and(|it| it == "abandoned")
}

/// A file that one recovery has left behind may be all that remains for the next.
pub(super) fn list_with_abandoned(config: &Config) -> Vec<(PathBuf, ShardId, u16)> {
    let all =
        std::fs::read_dir(config.state_folder()).into_iter().flatten().flatten().map(|entry| entry.path());
    let configured = config.values.path("storage.data_file");
    let is_data = |path: &PathBuf| {
        is_abandoned(path)
            || path.extension().is_some_and(|it| it == "tigerchat")
            || configured.as_ref().is_some_and(|it| it.file_name() == path.file_name())
    };
    let described = all.filter(is_data).filter_map(|path| {
        let found = superblock_of(&path).ok()?.config;
        // Several nodes may share a folder.
        let own = [
            config.replica_file(found.shard, found.replica),
            config.data_file(found.replica),
            config.recovered_file(found.shard),
        ];
        let is_own = is_abandoned(&path)
            || own.iter().any(|own| own.file_name() == path.file_name())
            || awaits_rename(config, &path, &found);
        (is_own && found.cluster == config.cluster).then_some((path, found.shard, found.replica.0))
    });
    described.collect()
}

/// Whether a fork has given a file its new id, and the node stopped before it renamed the file.
fn awaits_rename(config: &Config, path: &Path, found: &ShardConfig) -> bool {
    let named = path.file_stem().and_then(|stem| stem.to_str()?.rsplit('-').next()?.parse().ok());
    named.map(ReplicaId).filter(|old| *old < found.replica).is_some_and(|old| {
        [config.replica_file(found.shard, old), config.data_file(old)]
            .iter()
            .any(|own| own.file_name() == path.file_name())
    })
}

/// The file of a shard that [`assess`] has listed under this name.
pub(crate) fn find(config: &Config, shard: ShardId, name: &str) -> Option<PathBuf> {
    let files = list_with_abandoned(config).into_iter().filter(|(_, of, _)| *of == shard);
    files.map(|(path, ..)| path).find(|path| path.display().to_string() == name)
}

pub(super) fn survivor(config: &Config, path: &Path) -> Result<Survivor, Failure> {
    let mut file = DirectReader::open(path).in_file(path)?;
    Ok(fork::assess(sealer(config, path)?, &mut |offset, into| file.read_exact_at(into, offset).is_ok())?)
}

pub(crate) fn assess(config: &Config, shard: ShardId) -> Vec<Assessed> {
    let files = list_with_abandoned(config).into_iter().filter(|(_, of, _)| *of == shard);
    files
        .map(|(path, ..)| {
            let result = survivor(config, &path).map_err(|error| error.to_string());
            Assessed::new(path.display().to_string(), path == config.recovered_file(shard), result)
        })
        .collect()
}

fn open_when_released(path: &Path) -> Result<OnDisk, Failure> {
    let began = Instant::now();
    loop {
        match disk::open(path, Mode::Buffered) {
            Err(_) if began.elapsed() < RELEASED_WITHIN => std::thread::sleep(Duration::from_millis(20)),
            opened => return Ok(OnDisk { file: opened?.0 }),
        }
    }
}

/// Makes a file [a mirror](fork::make_mirror_on), or sets it aside if that could destroy the only copy of an entry.
pub fn make_mirror(config: &Config, path: &Path, terms: &MirrorTerms) -> Result<(), Failure> {
    let mut file = open_when_released(path)?;
    let terms = &terms.for_file(&superblock_of(path)?.checkpoint.header, is_settled(path));
    let made = fork::make_mirror_on(&mut file, sealer(config, path)?, terms);
    drop(file);

    if made == Err(ForkError::Ahead) {
        set_aside(path);
        if is_absent(path) {
            return Ok(());
        }
    }
    made.in_file(path)?;
    let _ = std::fs::remove_file(marker_of(path));
    Ok(())
}

/// See [`fork::is_ahead`].
pub fn is_ahead(config: &Config, path: &Path, forks: &[ForkPlan]) -> Result<bool, Failure> {
    let mut file = open_when_released(path)?;
    let read = &mut |offset, into: &mut [u8]| file.read(offset, into).is_ok();
    Ok(fork::is_ahead(&sealer(config, path)?, read, forks).in_file(path)?)
}

/// The file that a plan forks, if this node has it.
fn source_of(config: &Config, plan: &ForkPlan, forks: &[ForkPlan]) -> Option<PathBuf> {
    let upload = config.recovered_file(plan.fork.shard);
    let is_source = |(path, of, id): &(PathBuf, ShardId, u16)| match plan.source {
        Some(source) => *of == plan.fork.shard && [source.0, plan.first.0].contains(id) && *path != upload,
        None => *path == upload,
    };
    let mut sources =
        Vec::from_iter(list_with_abandoned(config).into_iter().filter(is_source).map(|it| it.0));
    // A file that cannot be read stays, so that the fork reports why.
    sources.retain(|path| {
        !is_abandoned(path) || survivor(config, path).ok().is_none_or(|it| plan.fits(&it, forks))
    });
    if sources.len() <= 1 {
        return sources.pop();
    }

    // A mirror that was set aside has the same id as its successor, which may still be empty.
    sources.into_iter().max_by_key(|path| {
        let is_forked = superblock_of(path).is_ok_and(|it| fork::is_applied(&it, plan));
        let usable = survivor(config, path).ok().filter(|it| it.head >= plan.fork.op);
        let has_tail = usable.is_some_and(|it| it.tail == plan.tail);
        (
            is_forked,
            has_tail,
            usable.is_some(),
            !is_abandoned(path),
            usable.map(|it| (it.highest, it.view, it.head)),
        )
    })
}

/// Forks the plan's source, if it is here, and renames it to `target`. It can be repeated after a crash.
/// `forks` are the shard's forks, as far as they are known.
pub fn fork(config: &Config, plan: &ForkPlan, forks: &[ForkPlan], target: &Path) -> Result<(), Failure> {
    let shard = plan.fork.shard;
    let Some(source) = source_of(config, plan, forks) else { return Ok(()) };
    let (sealing, mut file) = (sealer(config, &source)?, open_when_released(&source)?);
    fork::apply(&mut file, sealing, envelope_for(config, &source, plan.first)?, plan).in_file(&source)?;
    drop(file);
    rename(&source, target)?;
    info!(shard = shard.0, replica = plan.first.0, file = %source.display(), "recovered a shard from this data file");
    Ok(())
}

/// Makes a former mirror's file [that of a new member](fork::make_successor), if it is here and can be used.
pub fn reuse_mirror(
    config: &Config,
    mirror: ReplicaId,
    new: &ShardConfig,
    forks: &[ForkPlan],
) -> Result<(), Failure> {
    let source = &config.replica_file(new.shard, mirror);
    if !superblock_of(source).is_ok_and(|it| ShardConfig { replica: new.replica, ..it.config } == *new) {
        return Ok(());
    }

    let mut file = open_when_released(source)?;
    let envelope = envelope_for(config, source, new.replica)?;
    let made = fork::make_successor(&mut file, sealer(config, source)?, envelope, new.replica, forks);
    drop(file);

    if made.in_file(source)? {
        rename(source, &config.replica_file(new.shard, new.replica))?;
        info!(shard = new.shard.0, replica = new.replica.0, "a replica continues on its mirror's data file");
    }
    Ok(())
}

/// The keys of an encrypted file, wrapped for another replica id.
fn envelope_for(config: &Config, path: &Path, replica: ReplicaId) -> Result<Option<Envelope>, Failure> {
    let old = superblock_of(path)?;
    let keys = old.envelope.zip(config.master_key_for(Some(old.envelope.is_some()))?);
    Ok(keys.map(|(envelope, key)| key.rewrap_for(&key, replica, &old.config, &envelope)).transpose()?)
}

fn rename(source: &Path, target: &Path) -> Result<(), Failure> {
    if source.file_name() != target.file_name() {
        set_aside(target);
        let renamed = disk::platform::rename_no_replace(source, target);
        renamed.and_then(|()| disk::flush_folder_of(target)).map_err(cannot("rename it", source))?;
    }
    Ok(())
}

pub fn set_aside(path: &Path) {
    let named = |number: u32| {
        let suffix = if number == 1 { ".abandoned".into() } else { format!(".{number}.abandoned") };
        disk::with_suffix(path, &suffix)
    };
    let Some(aside) = (1..1000).map(named).find(|aside| is_absent(aside)) else { return };

    // A settled file stays so.
    if let Err(error) = std::fs::rename(marker_of(path), marker_of(&aside))
        && error.kind() != ErrorKind::NotFound
    {
        return warn!(file = %path.display(), "cannot set a data file aside: {error}");
    }

    match disk::platform::rename_no_replace(path, &aside).and_then(|()| disk::flush_folder_of(path)) {
        Ok(()) => warn!(
            file = %aside.display(),
            "set a data file aside, because it may have entries that its shard has lost: export those, and delete it"
        ),
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => {
            warn!(file = %path.display(), "cannot set a data file aside: {error}");
        }
    }
}

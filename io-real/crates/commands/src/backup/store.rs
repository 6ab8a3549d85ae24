//! Backups in an object store. Each is a prefix with the files of a backup's folder.
//!
//! Invariant: a backup has its top checksum file exactly while all its other objects are there and have been read back.
//! Old backups are removed only after a new one with all shards is complete, and only those of the same cluster.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use tempfile::TempDir;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::sha256::Sha256;
use tigerchat_core::types::ClusterId;
use tigerchat_node::backup::{SIGNATURE, SUMS, digest_of};
use tigerchat_node::config::Config;
use tigerchat_runtime::crypto::signing::{PublicKey, Signed, signer_of};
use tigerchat_runtime::disk;
use tigerchat_runtime::error::{Failure, cannot};
use tigerchat_runtime::net::objects::{Bucket, Location, StoreError};

use crate::ctl::fleet::FleetError;
use crate::ctl::terminal::Progress;
use crate::scratch::temporary_folder;

/// The end of the name of a backup that lacks shards.
pub(super) const PARTIAL: &str = "-partial";
/// The length of the time with which a name begins.
const TIME: usize = "2026-01-31t23-59-59.999z".len();
/// The bytes of a checksum file that are read to find its signer.
const SUMS_MAX: u64 = 1 << 20;

/// A backup as a folder on this machine.
pub(crate) struct Local {
    pub(crate) path: PathBuf,
    /// That of a backup from a store.
    _copy: Option<TempDir>,
}

/// The place of a new backup.
pub(crate) struct Destination {
    bucket: Bucket,
    /// What the names of this cluster's backups have after their time.
    mark: String,
    /// The backup is made and verified here first.
    pub(crate) folder: TempDir,
}

/// Whose backup is chosen under a prefix, which several clusters may share.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Wanted<'a> {
    Of(ClusterId),
    /// Those that this key has signed, or any without a key.
    SignedBy(Option<&'a PublicKey>),
}

/// The files and sizes of each backup, by its name, which sorts by time.
pub(super) type Backups<'a> = BTreeMap<&'a str, Vec<(&'a str, u64)>>;

/// The name of the backup that an object belongs to, and its file there.
pub(super) fn backup_of(object: &str) -> Option<(&str, &str)> {
    let is_like = |(byte, model): (u8, u8)| if model == b'0' { byte.is_ascii_digit() } else { byte == model };
    object.split_once('/').filter(|(name, _)| {
        name.len() > TIME && name.bytes().zip(*b"0000-00-00t00-00-00.000z-").all(is_like) && is_plain(name)
    })
}

/// The cluster id in a backup's name.
pub(super) fn cluster_of(name: &str) -> &str {
    name[TIME + 1..].trim_end_matches(PARTIAL)
}

pub(super) fn backups(objects: &[(String, u64)]) -> Backups<'_> {
    let mut all = Backups::new();
    for (object, size) in objects {
        if let Some((name, file)) = backup_of(object) {
            all.entry(name).or_default().push((file, *size));
        }
    }
    all
}

/// Whether a store's name is safe as a relative path, and in a terminal.
pub(super) fn is_plain(path: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-".contains(&byte);
    path.split('/').all(|part| !part.is_empty() && !part.starts_with('.') && part.bytes().all(is_allowed))
}

pub(super) fn is_finished(files: &[(&str, u64)]) -> bool {
    files.iter().any(|(file, _)| *file == SUMS)
}

/// The name of the newest backup that is wanted and has all its shards.
fn choose<'a>(bucket: &Bucket, all: &Backups<'a>, wanted: Wanted<'_>) -> Result<&'a str, Failure> {
    let mut others: Vec<&str> = Vec::new();
    for (name, files) in
        all.iter().rev().filter(|(name, files)| is_finished(files) && !name.ends_with(PARTIAL))
    {
        // Only each cluster's newest counts, so that a wrong signature never leads to an older backup unnoticed.
        if others.iter().any(|other| cluster_of(other) == cluster_of(name)) {
            continue;
        }

        let is_wanted = match wanted {
            Wanted::Of(cluster) => cluster_of(name) == cluster.to_string(),
            Wanted::SignedBy(Some(key)) => signer(bucket, name, files)?.as_ref() == Some(key),
            Wanted::SignedBy(None) => true,
        };
        if is_wanted {
            return Ok(name);
        }
        others.push(name);
    }

    let whose = match (wanted, others.first()) {
        // The restore names the key that has signed it.
        (Wanted::SignedBy(_), Some(newest)) => return Ok(newest),
        (Wanted::SignedBy(_), None) => String::new(),
        (Wanted::Of(cluster), _) => format!(" of cluster {cluster}"),
    };
    let cause = format!("{} has no finished backup{whose} with all its shards", bucket.location());
    Err(FleetError::Refused(ErrorCode::BackupIncomplete, cause).into())
}

fn signer(bucket: &Bucket, name: &str, files: &[(&str, u64)]) -> Result<Option<PublicKey>, Failure> {
    let read = |wanted: &str| -> Result<String, Failure> {
        let size = files.iter().find(|(file, _)| *file == wanted).map_or(0, |(_, size)| *size);
        let mut bytes = Vec::new();
        bucket.get(&format!("{name}/{wanted}"), size.min(SUMS_MAX), &mut bytes, &mut drop)?;
        Ok(String::from_utf8_lossy(&bytes).into())
    };
    Ok(signer_of(&read(SIGNATURE)?, Signed::Sums(&read(SUMS)?)).ok())
}

/// The folder that an argument names, or a copy of a backup in a store: the one that is named, or else the newest whole one.
pub(crate) fn fetch(from: &Path, wanted: Wanted<'_>) -> Result<Local, Failure> {
    let Some(location) = Location::of_argument(from)? else {
        return Ok(Local { path: from.into(), _copy: None });
    };
    let bucket = Bucket::from_environment(location)?;
    let (objects, location) = (bucket.list()?, bucket.location());
    let mut files: Vec<_> = objects.iter().map(|(file, size)| (file.as_str(), *size)).collect();
    let all = backups(&objects);
    let mut prefix = String::new();
    if !is_finished(&files) {
        let name = choose(&bucket, &all, wanted)?;
        prefix = format!("{name}/");
        files.clone_from(&all[name]);
    }
    eprintln!("reading the backup {location}{}", prefix.trim_end_matches('/'));
    let (copy, mut progress) = (temporary_folder(Path::new("."))?, Progress::new());
    for (file, size) in files.into_iter().filter(|(file, _)| is_plain(file)) {
        let path = copy.path().join(file);
        let created = disk::create_private_folder(disk::folder_of(&path))
            .and_then(|()| disk::private_file().create_new(true).open(&path));
        let mut show = |bytes: u64| progress.show(&format!("{file}: {} MiB read", bytes >> 20));
        bucket.get(
            &format!("{prefix}{file}"),
            size,
            &mut created.map_err(cannot("create", &path))?,
            &mut show,
        )?;
    }
    if let Some(file) = first_damaged(copy.path(), "") {
        let mut cause = format!("{location}{prefix}{file} is missing or damaged");
        let damaged = prefix.trim_end_matches('/');
        let mut earlier = all.range(..damaged).filter(|(name, _)| cluster_of(name) == cluster_of(damaged));
        if let Some((name, _)) = earlier.rfind(|(_, files)| is_finished(files)) {
            cause += &format!(": the backup before it is {location}{name}");
        }
        return Err(FleetError::Refused(ErrorCode::BackupIncomplete, cause).into());
    }
    Ok(Local { path: copy.path().into(), _copy: Some(copy) })
}

/// A file that differs from its checksum. The restore would find it too, but could name only its temporary copy. It also
/// judges the signature, and shards that are absent as a whole.
fn first_damaged(folder: &Path, prefix: &str) -> Option<String> {
    let sums = std::fs::read_to_string(folder.join(prefix).join(SUMS)).ok()?;
    let mut listed = sums.lines().filter_map(|line| line.split_once("  ")).filter(|(_, name)| is_plain(name));
    listed.find_map(|(digest, name)| {
        let file = [prefix, name].concat();
        let path = folder.join(&file);
        if digest_of(&path).is_ok_and(|found| found.to_string() == digest) {
            first_damaged(folder, file.strip_suffix(SUMS).filter(|_| name != SUMS)?)
        } else {
            disk::folder_of(&path).exists().then_some(file)
        }
    })
}

impl Destination {
    /// `None` if the argument is a folder. A store that cannot be used is found out before any node is asked.
    pub(crate) fn open(to: &Path, config: &Config) -> Result<Option<Self>, Failure> {
        let Some(location) = Location::of_argument(to)? else { return Ok(None) };
        let bucket = Bucket::from_environment(location)?;
        bucket.list()?;
        Ok(Some(Self {
            bucket,
            mark: format!("-{}", config.cluster),
            folder: temporary_folder(config.values.folder())?,
        }))
    }

    /// Copies the folder to the store, reads it back, and returns its location.
    pub(crate) fn send(&self, is_whole: bool) -> Result<String, Failure> {
        let time =
            humantime::format_rfc3339_millis(SystemTime::now()).to_string().replace(':', "-").to_lowercase();
        let name = [time.as_str(), &self.mark, if is_whole { "" } else { PARTIAL }].concat();
        let (folder, mut progress) = (self.folder.path(), Progress::new());
        let mut files = Vec::new();
        list_files(folder, "", &mut files).map_err(cannot("read", folder))?;
        files.retain(|(file, _)| file != SUMS);
        let sums = folder.join(SUMS);
        files.push((SUMS.into(), sums.metadata().map_err(cannot("read", &sums))?.len()));
        for (file, size) in files {
            let (object, path) = (format!("{name}/{file}"), folder.join(&file));
            let mut show = |bytes: u64, done| progress.show(&format!("{file}: {} MiB {done}", bytes >> 20));
            self.bucket.put(&object, &path, &mut |bytes| show(bytes, "sent"))?;
            let mut read = Hashed(Sha256::new());
            self.bucket.get(&object, size, &mut read, &mut |bytes| show(bytes, "read back"))?;
            if read.0.finalize() != digest_of(&path)?.0 {
                let _ = self.bucket.remove(&object);
                let cause = format!("{}{object} differs from what was sent", self.bucket.location());
                return Err(StoreError::Failed(cause).into());
            }
        }
        Ok(format!("{}{name}", self.bucket.location()))
    }

    /// Removes this cluster's backups but for the newest, and returns their locations. `sent` is the result of `send`.
    pub(crate) fn prune(
        &self,
        sent: &str,
        keep: usize,
        with_versions: bool,
    ) -> Result<Vec<String>, StoreError> {
        super::prune::prune(&self.bucket, sent.rsplit('/').next().unwrap_or_default(), keep, with_versions)
    }
}

fn list_files(folder: &Path, prefix: &str, files: &mut Vec<(String, u64)>) -> io::Result<()> {
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        let (name, metadata) = (format!("{prefix}{}", entry.file_name().display()), entry.metadata()?);
        if metadata.is_dir() {
            list_files(&entry.path(), &format!("{name}/"), files)?;
        } else {
            files.push((name, metadata.len()));
        }
    }
    Ok(())
}

struct Hashed(Sha256);

impl Write for Hashed {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_in_a_store_cannot_leave_the_folder() {
        assert!(is_plain("shard-1/SHA256SUMS.sig"));
        assert!(!["../a", "a/../b", "/a", "a/", "a\nb"].into_iter().any(is_plain));
    }
}

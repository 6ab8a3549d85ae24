//! The removal of old backups from an object store.
//!
//! Invariant: only this cluster's backups are removed, and never the one that has just been made.

use tigerchat_node::backup::SUMS;
use tigerchat_runtime::net::objects::{Bucket, StoreError};

use super::store::{Backups, PARTIAL, backup_of, backups, cluster_of, is_finished, is_plain};

/// The name of the oldest backup to keep. Every backup of the cluster with a lower name is removed.
fn oldest_kept<'a>(all: &Backups<'a>, new: &'a str, keep: usize) -> &'a str {
    let own = all.iter().rev().filter(|(name, _)| cluster_of(name) == cluster_of(new));
    let mut complete = own.filter(|(name, files)| is_finished(files) && !name.ends_with(PARTIAL));

    // A wrong clock may have dated earlier backups after the new one.
    complete.nth(keep.saturating_sub(1)).map_or("", |(name, _)| new.min(name))
}

/// Keeps the newest complete backups of the cluster whose backup `new` is. Returns the locations of the others.
pub(super) fn prune(
    bucket: &Bucket,
    new: &str,
    keep: usize,
    with_versions: bool,
) -> Result<Vec<String>, StoreError> {
    let objects = bucket.list()?;
    let all = backups(&objects);
    let oldest = oldest_kept(&all, new, keep);
    let is_old = |name: &str| cluster_of(name) == cluster_of(new) && name < oldest;

    let mut removed = Vec::new();
    for (name, files) in all.iter().filter(|(name, _)| is_old(name)) {
        let others = files.iter().map(|(file, _)| *file).filter(|file| *file != SUMS && is_plain(file));
        for file in [SUMS].into_iter().chain(others) {
            bucket.delete(&format!("{name}/{file}"))?;
        }
        removed.push(format!("{}{name}", bucket.location()));
    }

    let is_old_object =
        |object: &str| is_plain(object) && backup_of(object).is_some_and(|(name, _)| is_old(name));
    if let Err(error) = prune_versions(bucket, &is_old_object, with_versions) {
        eprintln!("warning: the store keeps versions of removed backups: {error}");
    }
    if let Err(error) = bucket.abort_uploads(&is_old_object) {
        eprintln!("warning: the store may keep parts of interrupted backups: {error}");
    }

    let mut foreign = all.keys().filter(|name| cluster_of(name) != cluster_of(new));
    if let Some(first) = foreign.next() {
        let count = 1 + foreign.count();
        eprintln!(
            "--keep leaves the backups of other clusters: {count}, from {}{first} on",
            bucket.location()
        );
    }
    Ok(removed)
}

/// Removes or reports the versions of old backups, also those that were still locked at an earlier attempt.
fn prune_versions(bucket: &Bucket, is_old: &dyn Fn(&str) -> bool, removes: bool) -> Result<(), StoreError> {
    let mut hidden = Vec::new();
    bucket.each_hidden(&mut |object| hidden.push(object.name))?;
    hidden.retain(|object| is_old(object));
    if !removes && !hidden.is_empty() {
        eprintln!(
            "the bucket keeps {} files of removed backups as old versions: --remove-versions removes them",
            hidden.len()
        );
        return Ok(());
    }

    let mut result = Ok(());
    for object in &hidden {
        match bucket.remove(object) {
            kept @ Err(StoreError::VersionKept(_)) => result = kept,
            other => other?,
        }
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(day: u8, end: &str) -> String {
        format!("2026-01-{day:02}t00-00-00.000z-{end}")
    }

    fn objects() -> [(String, u64); 9] {
        let objects = [
            (name(1, "aa"), "log"),
            (name(2, "aa-partial"), SUMS),
            (name(3, "aa"), SUMS),
            (name(5, "aa"), SUMS),
            (name(6, "bb"), SUMS),
            (name(6, "aa-partial"), SUMS),
            (name(7, "aa"), "log"),
            (name(8, "aa"), SUMS),
            ("monday-aa".into(), SUMS),
        ];
        objects.map(|(name, file)| (format!("{name}/{file}"), 1))
    }

    #[test]
    fn only_complete_backups_of_the_cluster_count() {
        assert_eq!(oldest_kept(&backups(&objects()), &name(8, "aa"), 2), name(5, "aa"));
        assert_eq!(oldest_kept(&backups(&objects()), &name(8, "aa"), 4), "");
    }

    #[test]
    fn the_new_backup_stays_although_others_are_dated_later() {
        assert_eq!(oldest_kept(&backups(&objects()), &name(3, "aa"), 1), name(3, "aa"));
    }
}

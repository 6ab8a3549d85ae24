//! A scratch copy of the tracked files, with its own build directory, for planted bugs and mutants.
//!
//! Invariant: the working tree is never modified, and no two copies share a build directory. Cargo detects
//! changes by modification time, so it would reuse one copy's binaries for the other.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::repository::Outcome;

#[derive(Debug)]
pub(crate) struct ScratchCopy {
    pub(crate) tree: PathBuf,
    pub(crate) target: PathBuf,
}

impl ScratchCopy {
    /// A copy under the build directory. `name` separates the copies of different tasks.
    pub(crate) fn new(root: &Path, name: &str) -> Outcome<Self> {
        let target = build_folder(root);
        let copy = Self { tree: target.join(name).join("tree"), target: target.join(name).join("target") };
        fs::create_dir_all(&copy.tree)?;
        Ok(copy)
    }

    /// Syncs the copy with the tracked files. Unchanged files keep their timestamps, which avoids rebuilds.
    pub(crate) fn renew(&self, root: &Path) -> Outcome<()> {
        self.renew_except(root, &|_| false)
    }

    /// Like [`Self::renew`], but skips the files for which `written` is true. The caller writes those.
    pub(crate) fn renew_except(&self, root: &Path, written: &dyn Fn(&str) -> bool) -> Outcome<()> {
        let listed = Command::new("git").args(["ls-files", "-z"]).current_dir(root).output()?;
        if !listed.status.success() {
            return Err("git ls-files failed".into());
        }
        let listed = String::from_utf8(listed.stdout)?;
        let tracked: BTreeSet<&str> = listed.split('\0').filter(|path| !path.is_empty()).collect();
        for path in tracked.iter().filter(|path| !written(path)) {
            if root.join(path).is_dir() {
                self.link(path, &fs::read_link(root.join(path))?)?;
                continue;
            }
            // A tracked file may have been removed from the working tree.
            let Ok(wanted) = fs::read(root.join(path)) else { continue };
            self.write(path, &wanted)?;
        }
        self.remove_untracked(&self.tree, &tracked, written)
    }

    /// Copies a link to a folder as a link, so that a change in that folder shows under both names.
    fn link(&self, path: &str, target: &Path) -> Outcome<()> {
        let link = self.tree.join(path);
        if !link.is_symlink() {
            fs::create_dir_all(link.parent().ok_or("a link has no parent folder")?)?;
            std::os::unix::fs::symlink(target, link)?;
        }
        Ok(())
    }

    /// Writes one file of the copy, unless it already has that content.
    pub(crate) fn write(&self, path: &str, wanted: &[u8]) -> Outcome<()> {
        let to = self.tree.join(path);
        if fs::read(&to).ok().as_deref() != Some(wanted) {
            fs::create_dir_all(to.parent().ok_or("a file has no parent folder")?)?;
            fs::write(&to, wanted)?;
        }
        Ok(())
    }

    fn remove_untracked(
        &self,
        folder: &Path,
        tracked: &BTreeSet<&str>,
        written: &dyn Fn(&str) -> bool,
    ) -> Outcome<()> {
        for entry in fs::read_dir(folder)? {
            let path = entry?.path();
            let name = path.strip_prefix(&self.tree)?.to_string_lossy().replace('\\', "/");
            if path.is_dir() && !path.is_symlink() {
                self.remove_untracked(&path, tracked, written)?;
            } else if !tracked.contains(name.as_str()) && name != "Cargo.lock" && !written(&name) {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }

    /// A cargo command that runs in the copy.
    pub(crate) fn cargo(&self) -> Command {
        let mut cargo = Command::new("cargo");
        cargo.current_dir(&self.tree).env("CARGO_TARGET_DIR", &self.target);
        // These binaries run too briefly for LTO to pay off.
        cargo.env("CARGO_PROFILE_DEV_LTO", "false");
        cargo
    }
}

/// The workspace's build directory.
pub(crate) fn build_folder(root: &Path) -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root.join("target"), PathBuf::from)
}

/// Replaces a file atomically, so an interruption leaves either the old or the new text.
pub(crate) fn write_atomically(path: &Path, text: &str) -> Outcome<()> {
    let draft = path.with_extension("draft");
    fs::write(&draft, text)?;
    fs::rename(draft, path)?;
    Ok(())
}

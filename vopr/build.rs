//! The build identifier printed in reports. A seed reproduces a run only with the same sources.
//!
//! The commit is informational, and may be an older one with the same sources. The digest shows whether two
//! builds have the same simulator and checkers, whatever the profile or machine.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Everything that a run and its verdict depend on.
const SOURCES: [&str; 6] =
    ["../core/crates", "../core/src", "../io-sim/crates", "../io-sim/src", "src", "../Cargo.lock"];

fn main() {
    let mut files = Vec::new();
    for source in SOURCES {
        println!("cargo::rerun-if-changed={source}");
        gather(Path::new(source), &mut files);
    }
    files.sort();
    let mut digest = Digest::default();
    for file in files {
        digest.add(file.to_string_lossy().as_bytes());
        digest.add(&fs::read(&file).unwrap_or_default());
    }
    println!("cargo::rustc-env=VOPR_BUILD={}sources {:016x}", commit().unwrap_or_default(), digest.0);
}

fn gather(at: &Path, files: &mut Vec<PathBuf>) {
    let Ok(folder) = fs::read_dir(at) else { return files.push(at.into()) };
    folder.map_while(Result::ok).for_each(|entry| gather(&entry.path(), files));
}

/// `None` outside a git checkout, including in a copy that sits inside another repository.
fn commit() -> Option<String> {
    let git = |words: &[&str]| {
        let output = Command::new("git").args(words).output().ok()?;
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    if git(&["rev-parse", "--show-prefix"])? != "vopr/" {
        return None;
    }
    let changed = !git(&[&["status", "--porcelain", "--"], &SOURCES[..]].concat())?.is_empty();
    let commit = git(&["rev-parse", "--short=10", "HEAD"])?;
    Some(format!("{commit}{}, ", if changed { " with changes" } else { "" }))
}

/// FNV-1a over each part and its length. That is enough for an identifier, and needs no dependency.
struct Digest(u64);

impl Default for Digest {
    fn default() -> Self {
        Self(0xCBF2_9CE4_8422_2325)
    }
}

impl Digest {
    fn add(&mut self, bytes: &[u8]) {
        for byte in bytes.iter().chain(&bytes.len().to_le_bytes()) {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01B3);
        }
    }
}

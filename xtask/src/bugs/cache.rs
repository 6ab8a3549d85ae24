//! The cache of earlier results, which lets an interrupted run resume.
//!
//! Invariant: a result is reused only if the digests of the unpatched sources and of the patch are the same,
//! and only if it holds for the requested number of seeds.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::{Bug, Finding};
use crate::repository::Outcome;
use crate::scratch_copy::write_atomically;

/// Cached results, by bug name.
#[derive(Debug)]
pub(super) struct Cache {
    path: PathBuf,
    sound: String,
    bugs: BTreeMap<String, Value>,
}

impl Cache {
    /// Opens the cache for the unpatched sources `sound`.
    pub(super) fn open(path: PathBuf, sound: &[u8]) -> Self {
        // An unreadable cache is treated as empty.
        let bugs = fs::read(&path).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        Self { path, sound: digest(sound), bugs: bugs.unwrap_or_default() }
    }

    /// The cached outcome of a search through `seeds` seeds.
    pub(super) fn get(&self, bug: &Bug, seeds: u64) -> Option<Finding> {
        let cache = self.bugs.get(&bug.name)?;
        if cache["sound"] != self.sound || cache["patch"] != digest(bug.diff.as_bytes()) {
            return None;
        }
        let found = cache["seed"].as_u64().filter(|seed| *seed < seeds);
        if let (Some(seed), Some(checker)) = (found, cache["checker"].as_str()) {
            return Some(Finding::Found { seed, checker: checker.to_owned() });
        }
        cache["survived"].as_u64().filter(|asked| *asked >= seeds).map(|_| Finding::Survived)
    }

    pub(super) fn keep(&mut self, bug: &Bug, seeds: u64, finding: &Finding) -> Outcome<()> {
        let (sound, patch) = (&self.sound, digest(bug.diff.as_bytes()));
        let cache = match finding {
            Finding::Found { seed, checker } => {
                json!({"sound": sound, "patch": patch, "seed": seed, "checker": checker})
            }
            Finding::Survived => json!({"sound": sound, "patch": patch, "survived": seeds}),
            Finding::Tested(_) | Finding::Broken(_) => return Ok(()),
        };
        self.bugs.insert(bug.name.clone(), cache);
        write_atomically(&self.path, &serde_json::to_string_pretty(&self.bugs)?)
    }
}

pub(super) fn digest(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::super::tests::bug;
    use super::*;

    #[test]
    fn a_cached_result_needs_the_same_swarm_patch_and_seeds() {
        let path = std::env::temp_dir().join(format!("tigerchat-test-bugs-{}.json", std::process::id()));
        let mut cache = Cache::open(path.clone(), b"swarm");
        let found = Finding::Found { seed: 40, checker: "chain".into() };
        cache.keep(&bug("one", "patch"), 2_000, &found).unwrap();
        cache.keep(&bug("other", "patch"), 2_000, &Finding::Survived).unwrap();
        let cache = Cache::open(path.clone(), b"swarm");
        let seed = |finding: Option<Finding>| matches!(finding, Some(Finding::Found { seed: 40, .. }));
        assert!(seed(cache.get(&bug("one", "patch"), 100)) && cache.get(&bug("one", "patch"), 40).is_none());
        assert!(
            cache.get(&bug("one", "another patch"), 100).is_none()
                && cache.get(&bug("two", "patch"), 100).is_none()
        );
        assert!(matches!(cache.get(&bug("other", "patch"), 2_000), Some(Finding::Survived)));
        assert!(cache.get(&bug("other", "patch"), 20_000).is_none(), "fewer seeds were tried");
        assert!(Cache::open(path.clone(), b"another swarm").get(&bug("one", "patch"), 100).is_none());
        fs::remove_file(path).unwrap();
    }
}

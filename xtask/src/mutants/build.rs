//! The build that contains the selected mutants. It rewrites a copy of the sources, drops sites that do not
//! compile, and builds the core tests and `vopr`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::sites::{Mutation, Rewritten, Source};
use crate::cargo_output;
use crate::repository::Outcome;
use crate::scratch_copy::{ScratchCopy, build_folder, write_atomically};

/// The paths that can be mutated.
pub(crate) const FOLDERS: [&str; 6] = [
    "core/src/vsr",
    "core/src/store",
    "core/src/shard",
    "core/src/machine.rs",
    "core/src/offline.rs",
    "core/src/restore.rs",
];
/// The maximum number of compile attempts, far more than should be needed.
const ATTEMPTS: usize = 40;

/// A mutation that can be selected by number.
#[derive(Clone, Debug)]
pub(crate) struct Mutant {
    pub(crate) number: u32,
    /// The number of the first mutant at its site. Reaching that point reaches all mutants of the site.
    pub(crate) point: u32,
    pub(crate) file: String,
    pub(crate) mutation: Mutation,
    /// A name that is stable when lines move: file, function, change, and an index if that is ambiguous.
    pub(crate) name: String,
}

/// A file and its mutation sites. A site that does not compile has no number.
#[derive(Debug)]
struct File {
    path: String,
    source: Source,
    numbers: Vec<Option<u32>>,
}

impl File {
    /// Its text with a switch at each of `points`. Other sites get none, because switches slow the compiler down.
    fn rewrite(&self, points: &BTreeSet<u32>) -> Rewritten {
        let numbers = self.numbers.iter().map(|number| number.filter(|point| points.contains(point)));
        self.source.rewrite(&Vec::from_iter(numbers))
    }
}

/// Chooses the mutants to build and test.
pub(crate) type Select<'a> = &'a dyn Fn(Vec<Mutant>) -> Vec<Mutant>;

/// The mutants, and the executables that contain the selected ones.
#[derive(Debug)]
pub(crate) struct Build {
    /// All mutants but those that are known not to compile.
    pub(crate) mutants: Vec<Mutant>,
    pub(crate) selected: Vec<Mutant>,
    pub(crate) dropped: usize,
    /// The test binaries of core.
    pub(crate) tests: Vec<Program>,
    pub(crate) swarm: Program,
    /// The working directory for core's tests.
    pub(crate) folder: PathBuf,
}

/// An executable that may catch mutants.
#[derive(Debug)]
pub(crate) struct Program {
    pub(crate) name: String,
    pub(crate) path: PathBuf,
    /// The digest of the binary, which identifies its behavior under every mutant.
    pub(crate) digest: String,
}

impl Program {
    fn new(name: String, path: PathBuf) -> Outcome<Self> {
        let digest = Sha256::digest(fs::read(&path)?);
        let digest = digest.iter().take(8).map(|byte| format!("{byte:02x}")).collect();
        Ok(Self { name, path, digest })
    }
}

/// Finds all mutation sites without building anything.
fn files(root: &Path) -> Outcome<Vec<File>> {
    let mut files = Vec::new();
    for path in crate::repository::files(root)? {
        let is_test = path.ends_with("/tests.rs") || path.contains("/tests/");
        if FOLDERS.iter().any(|folder| is_below(&path, folder)) && path.ends_with(".rs") && !is_test {
            let source = Source::parse(fs::read_to_string(root.join(&path))?)?;
            files.push(File { path, source, numbers: Vec::new() });
        }
    }
    let mut next = 0;
    for file in &mut files {
        for mutations in file.source.mutations() {
            file.numbers.push(Some(next));
            next += u32::try_from(mutations.len())?;
        }
    }
    Ok(files)
}

/// Whether `path` is `folder` or is inside it.
pub(crate) fn is_below(path: &str, folder: &str) -> bool {
    path.strip_prefix(folder.trim_end_matches('/'))
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// The path as used in mutant names: relative to the first of [`FOLDERS`], or else to `core/src`.
fn short(path: &str) -> &str {
    let rest = FOLDERS[..1].iter().chain(&["core/src"]).find_map(|folder| path.strip_prefix(folder));
    rest.unwrap_or(path).trim_start_matches('/')
}

fn mutants(files: &[File]) -> Vec<Mutant> {
    let mut mutants = Vec::new();
    let mut seen: BTreeMap<String, u32> = BTreeMap::new();
    for file in files {
        let short = short(&file.path);
        for (mutations, number) in file.source.mutations().zip(&file.numbers) {
            for (at, mutation) in (0..).zip(mutations) {
                let name = format!("{short} {}: {}", mutation.function, mutation.what);
                let same = seen.entry(name.clone()).or_default();
                *same += 1;
                let name = if *same == 1 { name } else { format!("{name} ({same})") };
                if let Some(number) = number {
                    let (file, mutation) = (file.path.clone(), mutation.clone());
                    mutants.push(Mutant { number: number + at, point: *number, file, mutation, name });
                }
            }
        }
    }
    mutants
}

/// All mutants, whether or not they compile.
pub(crate) fn list(root: &Path) -> Outcome<Vec<Mutant>> {
    Ok(mutants(&files(root)?))
}

impl Build {
    pub(crate) fn new(root: &Path, select: Select<'_>) -> Outcome<Self> {
        let copy = ScratchCopy::new(root, "mutants")?;
        let mut files = files(root)?;
        let written = |path: &str| {
            path == "core/src/lib.rs"
                || path == "core/src/mutant.rs"
                || files.iter().any(|file| file.path == path)
        };
        copy.renew_except(root, &written)?;
        let lib = fs::read_to_string(root.join("core/src/lib.rs"))?;
        copy.write("core/src/lib.rs", format!("{lib}\npub mod mutant;\n").as_bytes())?;
        copy.write("core/src/mutant.rs", include_bytes!("mutant.rs"))?;

        let all = mutants(&files).len();
        let known = build_folder(root).join("mutants/unfit.json");
        drop_cached_unfit(&known, &mut files);
        let selected = settle(&copy, &mut files, select)?;
        keep_unfit(&known, &files)?;
        let mutants = mutants(&files);
        eprintln!("building {} of {} mutants", selected.len(), mutants.len());

        let tests = tests(&copy)?;
        let built = copy.cargo().args(["build", "--quiet", "--package", "vopr"]).output()?;
        if !built.status.success() {
            return Err(String::from_utf8_lossy(&built.stderr).into());
        }
        let swarm = copy.target.join("debug").join(format!("vopr{}", std::env::consts::EXE_SUFFIX));
        let swarm = Program::new("swarm".to_owned(), swarm)?;
        let dropped = all - mutants.len();
        Ok(Self { mutants, selected, dropped, tests, swarm, folder: copy.tree.join("core") })
    }

    pub(crate) fn programs(&self) -> impl Iterator<Item = &Program> {
        self.tests.iter().chain([&self.swarm])
    }
}

/// Rewrites the selected sites until they compile, and returns their mutants. Each attempt drops the sites that
/// caused errors and selects again, so a sample keeps its size.
fn settle(copy: &ScratchCopy, files: &mut [File], select: Select<'_>) -> Outcome<Vec<Mutant>> {
    for _ in 0..ATTEMPTS {
        let selected = select(mutants(files));
        let points = BTreeSet::from_iter(selected.iter().map(|mutant| mutant.point));

        let mut rewritten = BTreeMap::new();
        for (index, file) in files.iter().enumerate() {
            let new = file.rewrite(&points);
            copy.write(&file.path, new.text.as_bytes())?;
            rewritten.insert(file.path.clone(), (index, new));
        }
        let checked = copy
            .cargo()
            .args(["check", "--quiet", "--package", "tigerchat-core", "--message-format", "json"])
            .output()?;
        if checked.status.success() {
            return Ok(selected);
        }

        let problems = cargo_output::error_sites(&checked.stdout, |file, byte| {
            let (index, new): &(usize, Rewritten) = rewritten.get(file)?;
            Some((*index, new.site_at(byte)?))
        });
        eprintln!("{} sites do not compile", problems.len());
        if problems.is_empty() {
            return Err(cargo_output::errors(&checked.stdout).into());
        }
        for (file, site) in problems {
            files[file].numbers[site] = None;
        }
    }
    Err("the build still fails after dropping mutation sites".into())
}

/// Drops the sites that failed to compile last time, in unchanged files. The rewritten text is then the same,
/// which avoids a rebuild and keeps the binaries' digests.
fn drop_cached_unfit(kept: &Path, files: &mut [File]) {
    let kept: Value =
        fs::read(kept).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default();
    for file in files {
        let of = &kept[file.path.as_str()];
        if of["digest"] != *file.source.digest() {
            continue;
        }
        for site in of["sites"].as_array().map_or(&[][..], Vec::as_slice) {
            let at = site.as_u64().and_then(|site| usize::try_from(site).ok());
            if let Some(number) = at.and_then(|at| file.numbers.get_mut(at)) {
                *number = None;
            }
        }
    }
}

fn keep_unfit(kept: &Path, files: &[File]) -> Outcome<()> {
    let of = |file: &File| {
        let sites: Vec<usize> =
            (0..).zip(&file.numbers).filter(|(_, number)| number.is_none()).map(|(at, _)| at).collect();
        (file.path.clone(), json!({ "digest": file.source.digest(), "sites": sites }))
    };
    write_atomically(kept, &serde_json::to_string(&files.iter().map(of).collect::<serde_json::Map<_, _>>())?)
}

/// Builds the test binaries of core.
fn tests(copy: &ScratchCopy) -> Outcome<Vec<Program>> {
    let built = copy
        .cargo()
        .args([
            "test",
            "--quiet",
            "--package",
            "tigerchat-core",
            "--lib",
            "--tests",
            "--no-run",
            "--message-format",
            "json",
            "--config",
            "profile.test.package.tigerchat-core.opt-level=3",
            "--config",
            "profile.test.package.tigerchat-protocol.opt-level=3",
        ])
        .output()?;
    if !built.status.success() {
        return Err(String::from_utf8_lossy(&built.stderr).into());
    }
    cargo_output::programs(&built.stdout).into_iter().map(|(name, path)| Program::new(name, path)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_selected_sites_get_a_switch() {
        let files = files(&crate::repository::root()).unwrap();
        let selected = mutants(&files).swap_remove(1000);
        let points = BTreeSet::from([selected.point]);

        let changed = files.iter().filter(|file| file.rewrite(&points).text.contains("crate::mutant::"));
        assert_eq!(Vec::from_iter(changed.map(|file| &file.path)), [&selected.file]);
    }
}

//! The programs to compare. The other systems come from `PATH` if they are new enough, and otherwise are installed under
//! `target/tools`: Redis and PostgreSQL from conda-forge, and NATS from Debian testing.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::repository::{Outcome, output_of, target};
use crate::static_build::{SERVER, host_triple};

const DEBIAN_KEYRING: &str = "/usr/share/keyrings/debian-archive-keyring.gpg";

pub(super) struct Program {
    pub(super) path: PathBuf,
    pub(super) version: String,
}

/// The given binary, or the static build of this checkout.
pub(super) fn tigerchat(binary: Option<&Path>) -> Outcome<Program> {
    let path = match binary {
        Some(binary) => std::path::absolute(binary)?,
        None => SERVER.build(&host_triple()?)?,
    };
    let printed = output_of(Command::new(&path).arg("--version"))?;
    Ok(Program { version: version_in(&printed).ok_or("tigerchat printed no version")?.into(), path })
}

pub(super) fn redis() -> Outcome<Program> {
    find("redis-server", "bin", [8, 0], |folder| install_from_conda_forge("redis-server=8", folder))
}

/// The server. Its tools, such as `pgbench`, are next to it.
pub(super) fn postgres() -> Outcome<Program> {
    find("postgres", "bin", [18, 0], |folder| install_from_conda_forge("postgresql=18", folder))
}

/// Versions before 2.15 are much slower when they flush every write.
pub(super) fn nats() -> Outcome<Program> {
    find("nats-server", "usr/sbin", [2, 15], |folder| unpack_from_testing("nats-server", folder))
}

fn find(name: &str, bin: &str, oldest: [u32; 2], install: fn(&Path) -> Outcome<()>) -> Outcome<Program> {
    let folder = target().join("tools").join(name);
    let installed = folder.join(bin).join(name);
    let check = |path: &Path| -> Outcome<Program> {
        let printed = output_of(Command::new(path).arg("--version"))?;
        let version = version_in(&printed).filter(|version| is_at_least(version, oldest));
        let version = version.ok_or_else(|| format!("found only {}", printed.trim()))?;
        Ok(Program { path: path.into(), version: version.into() })
    };
    check(&installed).or_else(|_| check(Path::new(name))).or_else(|_| {
        eprintln!("installing {name} in {}", folder.display());
        fs::create_dir_all(target().join("tools"))?;
        install(&folder).and_then(|()| check(&installed)).map_err(|error| {
            let [major, minor] = oldest;
            format!("cannot install {name} {major}.{minor} or newer; put one on PATH. {error}").into()
        })
    })
}

fn install_from_conda_forge(package: &str, folder: &Path) -> Outcome<()> {
    let mut create = Command::new("micromamba");
    create.args(["create", "--yes", "--quiet", "--override-channels", "--channel", "conda-forge"]);
    output_of(create.arg("--prefix").arg(folder).arg(package)).map(drop)
}

/// Downloads from the machine's Debian archive with private package lists, so the machine's own stay as they are.
/// apt verifies the archive's signature.
fn unpack_from_testing(package: &str, folder: &Path) -> Outcome<()> {
    let archives = output_of(Command::new("apt-get").args([
        "indextargets",
        "--format",
        "$(REPO_URI)",
        "Label: Debian",
    ]))?;
    let archive = archives.lines().next().ok_or("apt knows no Debian archive: run `apt-get update`")?;
    let state = tempfile::tempdir_in(target())?;
    let state = state.path();
    fs::create_dir_all(state.join("lists/partial"))?;
    fs::write(
        state.join("sources.list"),
        format!("deb [signed-by={DEBIAN_KEYRING}] {archive} testing main\n"),
    )?;
    for arguments in [&["update", "--error-on=any"][..], &["download", package]] {
        let mut apt = Command::new("apt-get");
        apt.args(["-o", "Dir::Etc::SourceParts=/dev/null", "-o", "Dir::State::status=/dev/null"]);
        for (option, name) in [("Etc::SourceList", "sources.list"), ("State::Lists", "lists"), ("Cache", "")]
        {
            apt.arg("-o").arg(format!("Dir::{option}={}", state.join(name).display()));
        }
        output_of(apt.args(arguments).current_dir(state))?;
    }
    let mut files = fs::read_dir(state)?.flatten().map(|entry| entry.path());
    let file = files.find(|file| file.extension().is_some_and(|extension| extension == "deb"));
    output_of(
        Command::new("dpkg-deb").arg("--extract").arg(file.ok_or("apt downloaded nothing")?).arg(folder),
    )?;
    Ok(())
}

fn version_in(printed: &str) -> Option<&str> {
    printed.split(|c: char| !c.is_ascii_digit() && c != '.').find(|word| word.trim_matches('.').contains('.'))
}

fn is_at_least(version: &str, oldest: [u32; 2]) -> bool {
    version.split('.').map(|part| part.parse().unwrap_or(0)).ge(oldest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_found_and_compared_as_numbers() {
        assert_eq!(version_in("Redis server v=8.8.0 sha=00000000:1 malloc=jemalloc-5.3.0"), Some("8.8.0"));
        assert_eq!(version_in("nats-server: v2.15.1\n"), Some("2.15.1"));
        assert_eq!(version_in("postgres (PostgreSQL) 18.6\n"), Some("18.6"));
        assert_eq!(version_in("usage: nats-server"), None);
        let verdicts = ["2.9.10", "2.15.0", "3.0.0"].map(|version| is_at_least(version, [2, 15]));
        assert_eq!(verdicts, [false, true, true]);
    }
}

//! `cargo xtask install`: the static binary, as `tigerchat` and `tigerctl` in a `bin` folder.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

use crate::repository::Outcome;
use crate::static_build::{SERVER, host_triple, require_static};

const USAGE: &str = "usage: cargo xtask install [--root DIR]";
/// The server runs its operator commands when it is called by this name.
const CONTROL: &str = "tigerctl";

pub(crate) fn run(arguments: &[String]) -> Outcome<bool> {
    let root = match arguments {
        [] => default_root().ok_or("there is no home folder: give --root DIR")?,
        [flag, folder] if flag == "--root" => std::path::absolute(folder)?,
        _ => return Err(USAGE.into()),
    };
    if !cfg!(target_os = "linux") {
        return Err("the static binary needs Linux: use `cargo install --locked --path io-real`".into());
    }

    // The build takes minutes, so a folder that cannot be written is reported first.
    let bin = root.join("bin");
    let cannot_write = |error: io::Error| format!("cannot write to {}: {error}", bin.display());
    fs::create_dir_all(&bin).map_err(cannot_write)?;
    tempfile::tempfile_in(&bin).map_err(cannot_write)?;

    let binary = SERVER.build(&host_triple()?)?;
    require_static(&binary)?;
    place(&binary, &bin).map_err(cannot_write)?;

    println!("installed {} and {CONTROL} in {}", SERVER.name, bin.display());
    if !env::split_paths(&env::var_os("PATH").unwrap_or_default()).any(|folder| folder == bin) {
        println!("add that folder to PATH to run them by name");
    }
    Ok(true)
}

/// The folder that `cargo install` uses.
fn default_root() -> Option<PathBuf> {
    let named = env::var_os("CARGO_INSTALL_ROOT").or_else(|| env::var_os("CARGO_HOME"));
    named.map(PathBuf::from).or_else(|| Some(env::home_dir()?.join(".cargo")))
}

/// Renames both files into place, so that a running server keeps its binary and no name ever has half a file.
fn place(binary: &Path, bin: &Path) -> io::Result<()> {
    let staging = tempfile::tempdir_in(bin)?;
    fs::copy(binary, staging.path().join(SERVER.name))?;
    symlink(SERVER.name, staging.path().join(CONTROL))?;

    for name in [SERVER.name, CONTROL] {
        fs::rename(staging.path().join(name), bin.join(name))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_installation_replaces_both_names_and_leaves_an_open_binary_intact() {
        let built = tempfile::NamedTempFile::new().unwrap();
        let bin = tempfile::tempdir().unwrap();
        fs::write(&built, "old").unwrap();
        place(built.path(), bin.path()).unwrap();
        let running = fs::File::open(bin.path().join("tigerchat")).unwrap();

        fs::write(&built, "new").unwrap();
        place(built.path(), bin.path()).unwrap();

        assert_eq!(io::read_to_string(running).unwrap(), "old");
        assert_eq!(fs::read_to_string(bin.path().join("tigerctl")).unwrap(), "new");
        assert_eq!(fs::read_dir(&bin).unwrap().count(), 2);
    }
}

//! The release archive: the static binaries, the deployment files and the manual.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use sha2::{Digest as _, Sha256};

use crate::licenses::Licenses;
use crate::repository::{Outcome, cargo, root, target};
use crate::static_build::{Program, SERVER, host_triple, require_static};

/// The tracked files under these paths go into the archive. Untracked ones may be a cluster's keys.
const INCLUDED: [&str; 7] =
    ["CHANGELOG.md", "LICENSE-APACHE", "LICENSE-MIT", "README.md", "deploy", "docs", "proto/tigerchat.proto"];

const RELAY: Program = Program { name: "tigerchat-relay", manifest: "services/relay/Cargo.toml" };
const BRIDGE: Program = Program { name: "tigerchat-matrix", manifest: "services/matrix/Cargo.toml" };
const SEARCH: Program = Program { name: "tigerchat-search", manifest: "services/search/Cargo.toml" };
const USAGE: &str = "usage: cargo xtask dist [--target TRIPLE] [--binary STATIC-SERVER] [--relay STATIC-RELAY] [--matrix STATIC-BRIDGE] [--search STATIC-SEARCH]";

pub(crate) fn run(arguments: &[String]) -> Outcome<bool> {
    let mut triple = host_triple()?;
    let mut server = None;
    let mut relay = None;
    let mut bridge = None;
    let mut search = None;
    for option in arguments.chunks(2) {
        match option {
            [flag, path] if flag == "--binary" => server = Some(PathBuf::from(path)),
            [flag, path] if flag == "--relay" => relay = Some(PathBuf::from(path)),
            [flag, path] if flag == "--matrix" => bridge = Some(PathBuf::from(path)),
            [flag, path] if flag == "--search" => search = Some(PathBuf::from(path)),
            [flag, name] if flag == "--target" => triple.clone_from(name),
            _ => return Err(USAGE.into()),
        }
    }

    let server = server.map_or_else(|| SERVER.build(&triple), Ok)?;
    let relay = relay.map_or_else(|| RELAY.build(&triple), Ok)?;
    let bridge = bridge.map_or_else(|| BRIDGE.build(&triple), Ok)?;
    let search = search.map_or_else(|| SEARCH.build(&triple), Ok)?;

    let name = format!("tigerchat-{}-{triple}", env!("CARGO_PKG_VERSION"));
    let staging = tempfile::tempdir()?;
    let binaries = [(SERVER, server), (RELAY, relay), (BRIDGE, bridge), (SEARCH, search)];
    stage(&binaries, &triple, &staging.path().join(&name))?;

    let folder = target().join("dist");
    let file = format!("{name}.tar.gz");
    fs::create_dir_all(&folder)?;
    // With a fixed order, owner and time, the same files give the same archive.
    let time = output(Command::new("git").args(["log", "-1", "--format=--mtime=@%ct"]).current_dir(root()))?;
    let mut tar = Command::new("tar");
    tar.args([
        "--create",
        "--gzip",
        "--sort=name",
        "--owner=0",
        "--group=0",
        "--numeric-owner",
        "--mode=u=rwX,go=rX",
    ]);
    output(tar.arg(time).arg("--file").arg(folder.join(&file)).arg(&name).current_dir(staging.path()))?;

    let digest = Sha256::digest(fs::read(folder.join(&file))?);
    let digest: String = digest.iter().map(|byte| format!("{byte:02x}")).collect();
    fs::write(folder.join(format!("{file}.sha256")), format!("{digest}  {file}\n"))?;
    println!("{}", folder.join(file).display());
    Ok(true)
}

fn stage(binaries: &[(Program, PathBuf)], triple: &str, folder: &Path) -> Outcome<()> {
    let mut crates = BTreeSet::new();
    let mut licenses = Licenses::default();
    for (program, binary) in binaries {
        copy(binary, &folder.join("bin").join(program.name))?;
        require_static(binary)?;

        let rows = dependencies(program, triple)?;
        licenses.add(program.manifest, triple, &rows)?;
        crates.extend(rows);
    }

    manuals(&folder.join("bin/tigerchat"), triple, &folder.join("share"))?;
    fs::write(folder.join("DEPENDENCIES.txt"), String::from_iter(crates))?;
    fs::write(folder.join("LICENSES.txt"), licenses.into_text())?;
    symlink("tigerchat", folder.join("bin/tigerctl"))?;
    let names =
        output(Command::new("git").args(["ls-files", "-z", "--"]).args(INCLUDED).current_dir(root()))?;
    names.split_terminator('\0').try_for_each(|name| copy(&root().join(name), &folder.join(name)))
}

/// One line for each crate in the binary: its name, version and license.
fn dependencies(program: &Program, triple: &str) -> Outcome<Vec<String>> {
    let mut cargo = cargo();
    cargo.args(["tree", "--locked", "--edges=normal,no-proc-macro", "--prefix=none"]);
    cargo.args(["--manifest-path", program.manifest]);
    let tree = output(cargo.args(["--format={p}|{l}|", "--target", triple]).current_dir(root()))?;
    let row = |line: &str| {
        let mut columns = line.split('|');
        // A crate of the workspace is followed by its path.
        Some(format!("{} {}\n", columns.next()?.split(" (").next()?, columns.next()?))
    };
    Ok(tree.lines().filter_map(row).collect())
}

/// The binary, under the emulator that cargo's variable names for its architecture, if any.
fn runnable(binary: &Path, triple: &str) -> Command {
    let variable = format!("CARGO_TARGET_{}_RUNNER", triple.to_uppercase().replace('-', "_"));
    let runner = std::env::var(variable).unwrap_or_default();
    let mut command = Command::new("env");
    command.args(runner.split_whitespace()).arg(binary);
    command
}

/// Man pages and shell completions, where they belong under a prefix such as `/usr/local/share`.
fn manuals(binary: &Path, triple: &str, share: &Path) -> Outcome<()> {
    output(runnable(binary, triple).args(["ctl", "man"]).arg(share.join("man/man1")))?;
    for program in ["tigerchat", "tigerctl"] {
        let scripts = [
            ("bash", "bash-completion/completions", program.to_owned()),
            ("fish", "fish/vendor_completions.d", format!("{program}.fish")),
            ("zsh", "zsh/site-functions", format!("_{program}")),
        ];
        for (shell, folder, name) in scripts {
            let script =
                output(runnable(binary, triple).args(["ctl", "completions", shell, "--program", program]))?;
            fs::create_dir_all(share.join(folder))?;
            fs::write(share.join(folder).join(name), script + "\n")?;
        }
    }
    Ok(())
}

fn copy(from: &Path, to: &Path) -> Outcome<()> {
    to.parent().map_or(Ok(()), fs::create_dir_all)?;
    fs::copy(from, to).map_err(|error| format!("cannot copy {}: {error}", from.display()))?;
    Ok(())
}

/// Runs a command that must succeed, and returns what it printed.
fn output(command: &mut Command) -> Outcome<String> {
    let program = command.get_program().display().to_string();
    let output = command
        .stderr(Stdio::inherit())
        .output()
        .map_err(|error| format!("cannot run {program}: {error}"))?;
    if !output.status.success() {
        return Err(format!("{program} failed: {}", output.status).into());
    }
    Ok(String::from_utf8(output.stdout)?.trim_end().into())
}

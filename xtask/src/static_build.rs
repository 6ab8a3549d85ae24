//! The static build, which installations, the release archive and published measurements all use.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::repository::{Outcome, cargo, output_of, target};

/// A binary, and the manifest of the package that has it.
pub(crate) struct Program {
    pub(crate) name: &'static str,
    pub(crate) manifest: &'static str,
}

pub(crate) const SERVER: Program = Program { name: "tigerchat", manifest: "io-real/Cargo.toml" };

impl Program {
    /// Builds the static binary, and returns its path.
    pub(crate) fn build(&self, triple: &str) -> Outcome<PathBuf> {
        if !self.cargo("build", triple).status()?.success() {
            return Err(format!("the static build of {} failed", self.name).into());
        }
        Ok(target().join(triple).join("release").join(self.name))
    }

    /// A cargo command for this package, with the settings of the static build.
    pub(crate) fn cargo(&self, subcommand: &str, triple: &str) -> Command {
        let mut command = cargo();
        command.args([subcommand, "--locked", "--release", "--config", ".cargo/static.toml"]);
        command.args(["--manifest-path", self.manifest, "--target", triple]);
        command.env("CARGO_TARGET_DIR", target());

        // These variables would replace the file's flags.
        command.env_remove("RUSTFLAGS").env_remove("CARGO_ENCODED_RUSTFLAGS");
        command
    }
}

/// The target triple of this machine.
pub(crate) fn host_triple() -> Outcome<String> {
    let printed = output_of(Command::new("rustc").args(["--print", "host-tuple"]))?;
    Ok(printed.trim().to_owned())
}

/// Fails if the binary needs shared libraries.
pub(crate) fn require_static(binary: &Path) -> Outcome<()> {
    // `ldd` takes every binary of another architecture for a static one.
    if output_of(Command::new("readelf").arg("--dynamic").arg(binary))?.contains("(NEEDED)") {
        return Err(format!(
            "{} needs shared libraries: expected a static binary. `rustflags` in a `[target]` table of \
             cargo's configuration replace those of .cargo/static.toml",
            binary.display()
        )
        .into());
    }
    Ok(())
}

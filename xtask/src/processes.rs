//! The full process tests (`io-real/tests/{faults,growth,hosts}`), on a release build.

use std::process::Command;

use crate::repository::{Outcome, root};

pub(crate) fn run(test: &str, arguments: &[String]) -> Outcome<bool> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    command.args(["test", "--quiet", "--release", "--package", "io-real", "--test", test, "--", "--full"]);
    // `--plot` takes a folder; in this repository plots go to `docs`.
    let with_folder = arguments.iter().flat_map(|argument| {
        let folder = (argument == "--plot").then(|| root().join("docs").into_os_string());
        [std::ffi::OsString::from(argument)].into_iter().chain(folder)
    });
    Ok(command.args(with_folder).current_dir(root()).status()?.success())
}

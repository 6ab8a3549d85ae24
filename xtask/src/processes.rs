//! The full process tests (`io-real/tests/{faults,growth,hosts}`), on the static build.

use crate::repository::{Outcome, root};
use crate::static_build::{SERVER, host_triple};

pub(crate) fn run(test: &str, arguments: &[String]) -> Outcome<bool> {
    let mut command = SERVER.cargo("test", &host_triple()?);
    command.args(["--quiet", "--test", test, "--", "--full"]);

    // `--plot` takes a folder; in this repository plots go to `docs`.
    let with_folder = arguments.iter().flat_map(|argument| {
        let folder = (argument == "--plot").then(|| root().join("docs").into_os_string());
        [std::ffi::OsString::from(argument)].into_iter().chain(folder)
    });
    Ok(command.args(with_folder).status()?.success())
}

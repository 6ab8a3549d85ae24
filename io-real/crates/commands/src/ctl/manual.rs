//! Shell completions and man pages, generated from the definitions of the arguments.

use std::path::Path;

use clap::CommandFactory as _;
use tigerchat_runtime::error::{FileError, cannot};

use crate::cli::Cli;
use crate::cli::ctl::{Completions, Ctl, Program};

pub(crate) fn completions(args: &Completions) {
    let mut command = match args.program {
        Program::Tigerctl => Ctl::command(),
        Program::Tigerchat => Cli::command(),
    };
    let (name, mut script) = (command.get_name().to_owned(), Vec::new());
    clap_complete::generate(args.shell, &mut command, name, &mut script);
    println!("{}", String::from_utf8_lossy(&script).trim_end());
}

pub(crate) fn man(dir: &Path) -> Result<(), FileError> {
    let fail = cannot("write man pages", dir);
    std::fs::create_dir_all(dir).map_err(fail)?;
    // The pages of `tigerctl` cover `tigerchat ctl`.
    let tigerchat = Cli::command().mut_subcommand("ctl", |ctl| ctl.hide(true));
    [Ctl::command(), tigerchat]
        .into_iter()
        .try_for_each(|command| clap_mangen::generate_to(command, dir))
        .map_err(fail)?;
    println!("wrote the man pages to {}", dir.display());
    Ok(())
}

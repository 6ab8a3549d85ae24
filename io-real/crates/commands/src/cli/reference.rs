//! Generates `docs/reference/cli.md` from the help texts. `UPDATE_DOCS=1 cargo test --workspace reference` rewrites it.

use std::fmt::Write as _;
use std::path::Path;

use clap::{Arg, Command, CommandFactory as _};

use super::Cli;
use super::ctl::{Ctl, GLOBAL};

const HEAD: &str = "\
<!-- Generated from io-real/crates/commands/src/cli by `UPDATE_DOCS=1 cargo test --workspace reference`. Do not edit. -->

# Command line

`tigerchat COMMAND --help` prints the same text, with more detail for some commands. [`tigerchat ctl`](tigerctl.md) has its own page.
";

const CTL_HEAD: &str = "\
<!-- Generated from io-real/crates/commands/src/cli by `UPDATE_DOCS=1 cargo test --workspace reference`. Do not edit. -->

# tigerctl

`tigerctl COMMAND` is the same as `tigerchat ctl COMMAND`. [Operate a cluster](../operating/tigerctl.md) has examples. All commands take:

- `--config <FILE>`: The operator's configuration. Default: `tigerchat.toml`. Variable: `TIGERCTL_CONFIG`.
- `--yes`: Do not ask before a destructive command.
";

fn sentence(text: Option<&clap::builder::StyledStr>) -> String {
    let text = text.map(ToString::to_string).unwrap_or_default();
    if text.ends_with('.') { text } else { text + "." }
}

fn option(arg: &Arg) -> String {
    let mut line = format!("- `{arg}`: {}", sentence(arg.get_help()));
    if !arg.get_action().takes_values() {
        return line;
    }
    let values: Vec<_> =
        arg.get_possible_values().iter().map(|value| format!("`{}`", value.get_name())).collect();
    if !values.is_empty() {
        write!(line, " One of {}.", values.join(", ")).unwrap();
    }
    if let [default] = arg.get_default_values() {
        write!(line, " Default: `{}`.", default.to_string_lossy()).unwrap();
    }
    if let Some(variable) = arg.get_env() {
        write!(line, " Variable: `{}`.", variable.to_string_lossy()).unwrap();
    }
    line
}

fn describe(page: &mut String, prefix: &str, parent: &mut Command) {
    for command in
        parent.get_subcommands_mut().filter(|command| !matches!(command.get_name(), "help" | "ctl"))
    {
        let name = format!("{prefix}{}", command.get_name());
        if command.has_subcommands() {
            describe(page, &format!("{name} "), command);
            continue;
        }
        let usage = command.render_usage().to_string().replace("Usage: ", "");
        writeln!(page, "\n## {name}\n\n{}\n\n```text\n{usage}\n```", sentence(command.get_about())).unwrap();
        let mut current = None;
        let is_listed = |arg: &&Arg| {
            arg.get_id() != "help" && !arg.is_hide_set() && arg.get_help_heading() != Some(GLOBAL)
        };
        for arg in command.get_arguments().filter(is_listed) {
            let heading = arg.get_help_heading();
            if current.replace(heading) != Some(heading) {
                page.push_str(&heading.map_or("\n".into(), |heading| format!("\n{heading}:\n\n")));
            }
            writeln!(page, "{}", option(arg)).unwrap();
        }
    }
}

#[test]
fn the_reference_pages_are_current() {
    for (name, head, mut command) in
        [("cli.md", HEAD, Cli::command()), ("tigerctl.md", CTL_HEAD, Ctl::command())]
    {
        let mut page = head.to_owned();
        command.build();
        describe(&mut page, "", &mut command);
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference").join(name);
        if std::env::var_os("UPDATE_DOCS").is_some() {
            std::fs::write(&path, &page).unwrap();
        }
        assert!(
            std::fs::read_to_string(&path).unwrap() == page,
            "{name} is out of date: run with UPDATE_DOCS=1"
        );
    }
}

//! Generates the commands' pages in `docs/reference` from the help texts. `UPDATE_DOCS=1 cargo test --workspace reference` rewrites them.

use std::fmt::Write as _;
use std::path::Path;

use clap::{Arg, Command, CommandFactory as _};

use super::Cli;
use super::ctl::{Ctl, GLOBAL};

const GENERATED: &str = "<!-- Generated from io-real/crates/commands/src/cli by `UPDATE_DOCS=1 cargo test --workspace reference`. Do not edit. -->\n\n";

const MAIN: &str = "\
# Command line

`tigerchat COMMAND --help` prints the same text, with more detail for some commands. Other pages have the commands for
[data files, keys and audit logs](cli-files.md), those for [single replicas, edges and shards](cli-shards.md), and
[`tigerchat ctl`](tigerctl.md).
";

const FILES: &str = "\
# Commands for data files, keys and audit logs

These belong to the [command line](cli.md) of `tigerchat`.
";

const SHARDS: &str = "\
# Commands for single replicas, edges and shards

These belong to the [command line](cli.md) of `tigerchat`.
";

const CTL_MAIN: &str = "\
# tigerctl

`tigerctl COMMAND` is the same as `tigerchat ctl COMMAND`. [Operate a cluster](../operating/tigerctl.md) has examples. The commands for
[tenants, rooms and users](tigerctl-tenants.md) have their own page. All commands take:

- `--config <FILE>`: The operator's configuration. Default: `tigerchat.toml`. Variable: `TIGERCTL_CONFIG`.
- `--yes`: Do not ask before a destructive command.
";

const CTL_TENANTS: &str = "\
# tigerctl for tenants, rooms and users

These commands also take the [common flags](tigerctl.md) of `tigerctl`.
";

/// A page with some of a program's commands.
struct Topic {
    file: &'static str,
    head: &'static str,
    commands: &'static [&'static str],
}

/// The first page has the commands that no other page names.
const TOPICS: &[Topic] = &[
    Topic { file: "cli.md", head: MAIN, commands: &[] },
    Topic {
        file: "cli-files.md",
        head: FILES,
        commands: &["audit", "inspect", "key", "moved", "export", "sign", "verify", "backup", "restore"],
    },
    Topic {
        file: "cli-shards.md",
        head: SHARDS,
        commands: &[
            "format",
            "start",
            "edge",
            "members",
            "standby",
            "promote",
            "remove",
            "replace-replica",
            "transfer-leader",
            "erase",
            "retention",
            "capacity",
        ],
    },
];

const CTL_TOPICS: &[Topic] = &[
    Topic { file: "tigerctl.md", head: CTL_MAIN, commands: &[] },
    Topic {
        file: "tigerctl-tenants.md",
        head: CTL_TENANTS,
        commands: &[
            "tenant",
            "attachments",
            "rooms",
            "connections",
            "tail",
            "disconnect",
            "revoke",
            "webhooks",
            "retention",
            "erase",
        ],
    },
];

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

fn describe(page: &mut String, prefix: &str, command: &mut Command) {
    if matches!(command.get_name(), "help" | "ctl") {
        return;
    }

    let name = format!("{prefix}{}", command.get_name());
    if command.has_subcommands() {
        for child in command.get_subcommands_mut() {
            describe(page, &format!("{name} "), child);
        }
        return;
    }

    let usage = command.render_usage().to_string().replace("Usage: ", "");
    writeln!(page, "\n## {name}\n\n{}\n\n```text\n{usage}\n```", sentence(command.get_about())).unwrap();

    let mut current = None;
    let is_listed =
        |arg: &&Arg| arg.get_id() != "help" && !arg.is_hide_set() && arg.get_help_heading() != Some(GLOBAL);
    for arg in command.get_arguments().filter(is_listed) {
        let heading = arg.get_help_heading();
        if current.replace(heading) != Some(heading) {
            page.push_str(&heading.map_or("\n".into(), |heading| format!("\n{heading}:\n\n")));
        }
        writeln!(page, "{}", option(arg)).unwrap();
    }
}

/// The text of each topic's page.
fn pages(mut program: Command, topics: &[Topic]) -> Vec<String> {
    program.build();
    for name in topics.iter().flat_map(|topic| topic.commands) {
        assert!(program.find_subcommand(name).is_some(), "there is no command {name}");
    }

    let mut pages: Vec<String> = topics.iter().map(|topic| format!("{GENERATED}{}", topic.head)).collect();
    for command in program.get_subcommands_mut() {
        let topic = topics.iter().position(|topic| topic.commands.contains(&command.get_name()));
        describe(&mut pages[topic.unwrap_or(0)], "", command);
    }
    pages
}

fn assert_current(program: Command, topics: &[Topic]) {
    for (Topic { file, .. }, page) in topics.iter().zip(pages(program, topics)) {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference").join(file);
        if std::env::var_os("UPDATE_DOCS").is_some() {
            std::fs::write(&path, &page).unwrap();
        }
        assert!(
            std::fs::read_to_string(&path).unwrap() == page,
            "{file} is out of date: run with UPDATE_DOCS=1"
        );
    }
}

#[test]
fn the_reference_pages_are_current() {
    assert_current(Cli::command(), TOPICS);
    assert_current(Ctl::command(), CTL_TOPICS);
}

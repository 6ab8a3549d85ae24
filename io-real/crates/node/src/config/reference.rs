//! Generates the reference pages from the tables of settings. `UPDATE_DOCS=1 cargo test --workspace reference` rewrites them.

use std::fmt::Write as _;
use std::path::Path;

use super::AllTimeouts;
use super::agreement::Agreement;
use super::nodes::FIELDS;
use super::settings::{Kind, SETTINGS, Setting, Unset, show_duration};
use super::tenants::{KEY_FIELDS, RULE_FIELDS, TENANT_FIELDS};
use super::timeouts::{ORDER, TIMEOUTS};
use super::webhooks::WEBHOOK_FIELDS;

const GENERATED: &str = "<!-- Generated from io-real/crates/node/src/config by `UPDATE_DOCS=1 cargo test --workspace reference`. Do not edit. -->\n\n";

const CONFIGURATION: &str = "\
# Configuration

`tigerchat init` writes a `tigerchat.toml` for each node, and `tigerchat check-config --config FILE` validates one. A setting
comes from the first of these that has it:

1. a flag: `--set edge.max_connections=50000`;
2. an environment variable: `TIGERCHAT_EDGE_MAX_CONNECTIONS=50000` (an empty one counts as unset);
3. the file: `max_connections = 50000` under `[edge]`;
4. the default.

Unknown settings and invalid values are refused with the file, the line and the valid range. A relative path in the file is
relative to the file's folder. The file may have up to 1 MiB.

Secrets are never part of the file. `TIGERCHAT_NODE_KEY` (the line of a key file) replaces `node.key_file`.
`TIGERCHAT_MASTER_KEY` or `TIGERCHAT_MASTER_KEY_FILE` replaces `storage.master_key_file`.

In a flag or a variable, the items of a list are separated by commas.

SIGHUP reloads `[nodes]`, `[operator_roles]`, `[tenants]`, the key, certificate and tokens files, and the settings that are marked ↻. The others need a restart. `[shard]` must be
the same on all nodes, and is used only when a data file is formatted; [sizing](../operating/sizing.md) lists the sizes.

Nodes [compare](../operating/configuration-checks.md#settings-that-differ) the settings that are marked ≡.

The [edge's settings](edge-settings.md), [tenants](tenant-settings.md) and [timeouts](timeouts.md) have their own pages.
";

const EDGE_PAGE: &str = "\
# Edge settings

These sections of the [configuration](configuration.md) decide how clients are served. SIGHUP reloads the settings that are marked ↻.
Nodes [compare](../operating/configuration-checks.md#settings-that-differ) those that are marked ≡.
";

const EDGE_SECTIONS: &[&str] =
    &["edge", "tls", "http", "limits", "global_rooms", "redis", "attachments", "search"];

const TIMEOUTS_PAGE: &str = "\
# Timeouts

These settings belong in the `[timeouts]` section of the [configuration](configuration.md). `preset` chooses a column of
defaults, and single values override it. Use the same values on all nodes. They decide how fast failures are detected; no value
can cause the loss of an acknowledged message.

| setting | `lan` | `wan` | range | meaning |
|---|---|---|---|---|
";

const TENANTS_PAGE: &str = "\
# Tenant settings

These tables belong in the [configuration](configuration.md). They are read from the file only, and SIGHUP reloads them. A key
inherits the settings that can be [in either table](#in-either-table) from its tenant. [Tenants and token keys](../operating/tenants.md) has examples.
Edges [compare](../operating/configuration-checks.md#settings-that-differ) the settings that are marked ≡.
";

impl Agreement {
    fn mark(self) -> &'static str {
        if self == Self::Own { "" } else { " ≡" }
    }
}

/// A page with a table for each section that `is_wanted` accepts.
fn sections_page(head: &str, is_wanted: impl Fn(&str) -> bool) -> String {
    let mut page = format!("{GENERATED}{head}");
    let mut current = "";
    for setting in SETTINGS.iter().filter(|setting| TIMEOUTS.iter().all(|timeout| timeout.key != setting.key))
    {
        let Setting { key, agreement, kind, default, help } = setting;
        let (section, name) = key.split_once('.').unwrap();
        if !is_wanted(section) {
            continue;
        }

        if std::mem::replace(&mut current, section) != section {
            writeln!(
                page,
                "\n## `[{section}]`\n\n| setting | values | default | meaning |\n|---|---|---|---|"
            )
            .unwrap();
        }
        let default = match default {
            Unset::Required => "required".into(),
            Unset::Value(value) => format!("`{value}`"),
            Unset::Derived(how) => (*how).to_owned(),
        };
        let reloads = if setting.reloads() { " ↻" } else { "" };
        writeln!(page, "| `{name}`{reloads}{} | {kind} | {default} | {help} |", agreement.mark()).unwrap();
    }
    page
}

fn edge_page() -> String {
    sections_page(EDGE_PAGE, |section| EDGE_SECTIONS.contains(&section))
}

fn configuration_page() -> String {
    let mut page = sections_page(CONFIGURATION, |section| !EDGE_SECTIONS.contains(&section));
    page += "\n## `[nodes.NAME]`\n\nOne table for each node and each operator, this node included. It is read from the file only.\n\n";
    page += "| setting | values | meaning |\n|---|---|---|\n";
    for (name, agreement, values, help) in FIELDS {
        writeln!(page, "| `{name}`{} | {values} | {help} |", agreement.mark()).unwrap();
    }
    page += "\n## `[operator_roles.NAME]`\n\n| setting | values | meaning |\n|---|---|---|\n";
    for (name, agreement, values, help) in super::roles::ROLE_FIELDS {
        writeln!(page, "| `{name}`{} | {values} | {help} |", agreement.mark()).unwrap();
    }
    page
}

fn tenants_page() -> String {
    let mut page = format!("{GENERATED}{TENANTS_PAGE}");
    for (title, fields) in [
        ("`[tenants.NAME]`", TENANT_FIELDS),
        ("`[tenants.NAME.keys.NAME]`", KEY_FIELDS),
        ("In either table", RULE_FIELDS),
        ("`[tenants.NAME.webhooks.NAME]`", WEBHOOK_FIELDS),
    ] {
        writeln!(page, "\n## {title}\n\n| setting | values | meaning |\n|---|---|---|").unwrap();
        for (name, agreement, values, help) in fields {
            writeln!(page, "| `{name}`{} | {values} | {help} |", agreement.mark()).unwrap();
        }
    }
    page
}

fn timeouts_page() -> String {
    let mut page = format!("{GENERATED}{TIMEOUTS_PAGE}");
    for timeout in TIMEOUTS {
        let presets = [AllTimeouts::default(), AllTimeouts::wan()];
        let [lan, wan] = presets.map(|mut preset| show_duration(*(timeout.field)(&mut preset)));
        let (name, range) =
            (timeout.key.split_once('.').unwrap().1, Kind::Duration(timeout.least, timeout.most));
        writeln!(page, "| `{name}` | {lan} | {wan} | {range} | {} |", timeout.help).unwrap();
    }
    page += "\n## Required order\n\nA configuration that breaks one of these rules is refused.\n\n";
    for (short, factor, long) in ORDER {
        let times = if *factor == 1 { String::new() } else { format!("{factor} × ") };
        writeln!(page, "- {times}`{short}` ≤ `{long}`").unwrap();
    }
    page
}

#[test]
fn the_reference_pages_are_current() {
    for (name, page) in [
        ("configuration.md", configuration_page()),
        ("edge-settings.md", edge_page()),
        ("timeouts.md", timeouts_page()),
        ("tenant-settings.md", tenants_page()),
    ] {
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

//! Runs the shell blocks of the tutorial and the README's client example, and compares their output with the pages.
//!
//! A `text` block states the output of the block before it, with `...` for anything. The commands run in network and process
//! namespaces of their own, so their ports are free and nothing outlives them. That needs root.

use std::env;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use pulldown_cmark::{CodeBlockKind, Event, Parser, Tag, TagEnd};

use crate::repository::{Outcome, root, verdict};

/// Printed after each block, to tell their outputs apart.
const SEPARATOR: &str = "--- end of block ---";
const TIMEOUT: &str = "120";

#[derive(Debug, PartialEq, Eq)]
struct Step {
    commands: String,
    expected: String,
}

pub(crate) fn run(arguments: &[String]) -> Outcome<bool> {
    let [binary] = arguments else { return Err("expected the path of a tigerchat binary".into()) };
    let binary = fs::canonicalize(binary)?;
    let mut steps = steps_of(&fs::read_to_string(root().join("docs/getting-started.md"))?, "sh");
    let readme = steps_of(&fs::read_to_string(root().join("README.md"))?, "sh");
    let example = readme.into_iter().find(|step| !step.expected.is_empty()).and_then(in_two_terminals);
    let Some(example) = example.filter(|_| !steps.is_empty()) else {
        return Err("expected commands in the tutorial and an example in the README".into());
    };
    steps.push(example);
    let outputs = execute(&steps, binary.parent().unwrap_or(Path::new(".")))?;
    let mut outputs = outputs.split_inclusive(SEPARATOR);
    let failed = steps.iter().find_map(|Step { commands, expected }| {
        let output = outputs.next().unwrap_or_default();
        let passed = output.ends_with(SEPARATOR) && matches(expected, output);
        (!passed).then(|| format!("these commands failed:\n{commands}expected:\n{expected}found:\n{output}"))
    });
    Ok(verdict("tutorial", failed.as_slice()))
}

/// Runs the first line until it has subscribed, then the second, and shows the first message that the first receives.
fn in_two_terminals(Step { commands, expected }: Step) -> Option<Step> {
    let (follow, publish) = commands.split_once('\n')?;
    let commands = format!(
        "tigerchat dev --ephemeral >/dev/null &\nready localhost:7878\nexec 3< <({follow} --silent)\n\
         while read -r line <&3 && [ \"$line\" != 'event: subscribe' ]; do :; done\n\
         {publish}grep --max-count 1 '\"body\"' <&3\n"
    );
    Some(Step { commands, expected })
}

fn steps_of(page: &str, language: &str) -> Vec<Step> {
    let (mut steps, mut block, mut follows_step) = (Vec::<Step>::new(), None, false);
    for event in Parser::new(page) {
        match (event, &mut block) {
            (Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(kind))), _) => {
                block = Some((kind, String::new()));
            }
            (Event::Text(more), Some((_, text))) => text.push_str(&more),
            (Event::End(TagEnd::CodeBlock), _) => {
                let Some((kind, text)) = block.take() else { continue };
                match steps.last_mut() {
                    _ if *kind == *language => steps.push(Step { commands: text, expected: String::new() }),
                    Some(step) if follows_step && &*kind == "text" => step.expected = text,
                    _ => {}
                }
                follows_step = *kind == *language;
            }
            _ => {}
        }
    }
    steps
}

/// Returns the standard output of all steps, up to the first command that fails.
fn execute(steps: &[Step], binaries: &Path) -> Outcome<String> {
    let folder = tempfile::tempdir()?;
    let blocks: String = steps.iter().map(|step| format!("{}echo '{SEPARATOR}'\n", step.commands)).collect();
    let path = env::var_os("PATH").unwrap_or_default();
    let output = Command::new("timeout")
        .args([
            "--signal=KILL",
            TIMEOUT,
            "unshare",
            "--net",
            "--pid",
            "--kill-child",
            "bash",
            "-euo",
            "pipefail",
            "-c",
        ])
        .arg(format!("ip link set lo up\n{blocks}"))
        .env_clear()
        .env("PATH", env::join_paths([binaries.into()].into_iter().chain(env::split_paths(&path)))?)
        .env("TMPDIR", folder.path())
        .current_dir(&folder)
        .stderr(Stdio::inherit())
        .output()?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Whether the pieces of `expected` occur in `output`, in order.
fn matches(expected: &str, output: &str) -> bool {
    let mut pieces = expected.lines().flat_map(|line| line.split("..."));
    pieces.try_fold(output, |rest, piece| Some(rest.split_once(piece)?.1)).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_block_is_the_output_of_the_commands_right_before_it() {
        let page =
            "```sh\none\n```\n```text\n1\n```\n```sh\ntwo\n```\n```toml\n```\n```text\nunrelated\n```\n";
        let step =
            |commands: &str, expected: &str| Step { commands: commands.into(), expected: expected.into() };
        assert_eq!(steps_of(page, "sh"), [step("one\n", "1\n"), step("two\n", "")]);
    }

    #[test]
    fn output_must_have_all_pieces_in_order() {
        assert!(matches("a...c\nd\n", "abc\nd\n"));
        assert!(!matches("a...c\n", "cba\n") && !matches("a\na\n", "a\n"));
    }
}

//! A swarm that is stopped, resumed or divided gives the report of one that is not.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use serde_json::Value;

/// These seeds are in two parts, and have runs with one shard, with a directory and with global rooms.
const SWARM: &str = "--start 38 --seeds 4 --json";

fn vopr(folder: &Path, arguments: &str) -> Output {
    Command::new(env!("CARGO_BIN_EXE_vopr"))
        .current_dir(folder)
        .args(arguments.split_whitespace())
        .output()
        .unwrap()
}

/// The report without its measured times.
fn report(folder: &Path, options: &str) -> Value {
    let mut report: Value =
        serde_json::from_slice(&vopr(folder, &format!("{SWARM} {options}")).stdout).unwrap();
    report.as_object_mut().unwrap().retain(|name, _| !name.starts_with("cpu_") && !name.contains("second"));
    report
}

#[test]
fn parts_and_interruptions_do_not_change_the_report() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let whole = report(folder, "");

    assert_eq!(report(folder, "--part 1/2 --journal first")["seeds"], 2);
    assert_eq!(report(folder, "--part 2/2 --journal second")["seeds"], 2);
    fs::write(folder.join("empty"), "").unwrap();
    assert_eq!(report(folder, "--merge first second first empty"), whole);

    let first = fs::read(folder.join("first")).unwrap();
    fs::write(folder.join("first"), &first[..first.len() - 10]).unwrap();
    let incomplete = report(folder, "--merge first second");
    assert_eq!(incomplete["missed"][0], "the journals lack 1 of the 4 seeds");

    assert_eq!(report(folder, "--part 1/2 --journal first")["seeds"], 2);
    assert_eq!(fs::read_to_string(folder.join("first")).unwrap().lines().count(), 3);
    assert_eq!(report(folder, "--merge first second"), whole);
}

#[test]
fn a_file_of_something_else_is_refused_and_kept() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    fs::write(folder.join("notes"), "no newline").unwrap();
    assert!(vopr(folder, "--plan calm --seeds 1 --journal calm").status.success());

    for (file, complaint) in [("notes", "not the journal"), ("calm", "the results of --plan calm")] {
        let before = fs::read(folder.join(file)).unwrap();
        let output = vopr(folder, &format!("--seeds 1 --journal {file}"));
        assert_eq!(output.status.code(), Some(2));
        assert!(String::from_utf8_lossy(&output.stderr).contains(complaint), "{output:?}");
        assert_eq!(fs::read(folder.join(file)).unwrap(), before);
    }
}

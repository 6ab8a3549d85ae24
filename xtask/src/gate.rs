//! `cargo xtask gate`: the instructions that the workloads of `core/examples/gate` take, against a committed baseline.
//!
//! Invariant: counts are compared only with counts from the same environment. Where the baseline's differs from this
//! machine's, the commit that last changed the baseline is built and counted here instead.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::cargo_output;
use crate::compare::counts;
use crate::repository::{Outcome, cargo, output_of, root, target, verdict};

const BASELINE: &str = "core/examples/gate/baseline.json";
const TOLERANCE_PERCENT: f64 = 2.0;
/// Parts of the names of SHA-256's block functions. Valgrind hides the processor's SHA instructions, so hashing would
/// outweigh everything else if it had no count of its own.
const HASHING: [&str; 2] = ["sha256_block_data_order", "sha2::sha256::"];

/// Instructions by workload, with hashing apart. For a cold read, the bytes from the disk.
type Counts = BTreeMap<String, u64>;

struct Measured {
    /// What the counts depend on besides the source.
    environment: Value,
    counts: Counts,
}

pub(crate) fn run(arguments: &[String]) -> Outcome<bool> {
    let (update, others): (Vec<_>, Vec<_>) = arguments.iter().partition(|it| *it == "--update");
    let is_update = !update.is_empty();
    match others[..] {
        [] => {}
        [flag, binary] if flag == "--binary" => return counts::gate(Path::new(binary), is_update),
        _ => return Err("gate takes only --binary FILE and --update".into()),
    }
    let measured = measure(&root(), &target())?;
    if is_update {
        let baseline = json!({"environment": measured.environment, "instructions": measured.counts});
        fs::write(root().join(BASELINE), format!("{baseline:#}\n"))?;
        println!("gate: wrote {BASELINE}");
        return Ok(true);
    }
    let mut baseline: Value = serde_json::from_slice(&fs::read(root().join(BASELINE))?)?;
    let expected = if baseline["environment"] == measured.environment {
        serde_json::from_value(baseline["instructions"].take())?
    } else {
        println!("gate: the baseline is from {}", baseline["environment"]);
        println!("gate: this machine has {}", measured.environment);
        recount_baseline()?
    };
    for (name, count) in &measured.counts {
        let change = expected.get(name).map_or(f64::NAN, |expected| change_percent(*expected, *count));
        println!("{name:<20} {count:>12} {:<12}  {change:+.2} %", unit_of(name));
    }
    Ok(verdict("gate", &problems_of(&expected, &measured.counts)))
}

fn unit_of(workload: &str) -> &'static str {
    if workload.starts_with("cold ") { "bytes" } else { "instructions" }
}

fn change_percent(expected: u64, found: u64) -> f64 {
    100.0 * (found as f64 - expected as f64) / expected.max(1) as f64
}

fn problems_of(expected: &Counts, found: &Counts) -> Vec<String> {
    let update = "run `cargo xtask gate --update` and commit the baseline";
    if !expected.keys().eq(found.keys()) {
        return vec![format!("the workloads are not those of the baseline: {update}")];
    }
    let problem = |(name, count): (&String, &u64)| match change_percent(expected[name], *count) {
        change if change > TOLERANCE_PERCENT => {
            Some(format!("{name} takes {change:.2} % more {}. If that is intended, {update}", unit_of(name)))
        }
        change if change < -TOLERANCE_PERCENT => Some(format!(
            "{name} takes {:.2} % fewer {}. To keep that gain, {update}",
            -change,
            unit_of(name)
        )),
        _ => None,
    };
    found.iter().filter_map(problem).collect()
}

/// Builds and counts the commit that last changed the baseline.
fn recount_baseline() -> Outcome<Counts> {
    let git = |arguments: &[&str]| output_of(Command::new("git").args(arguments).current_dir(root()));
    // There, the oldest commit would pass for the baseline's.
    if git(&["rev-parse", "--is-shallow-repository"])?.trim() == "true" {
        return Err("the baseline's commit must be counted here, which needs `git fetch --unshallow`".into());
    }
    let commit = git(&["log", "-1", "--format=%H", "--", BASELINE])?;
    let (commit, folder) = (commit.trim(), target().join("gate-baseline"));
    if commit.is_empty() {
        return Err(format!("{BASELINE} has never been committed").into());
    }
    println!("gate: counting the baseline's commit {commit} here");
    let source = folder.join(commit);
    if !source.exists() {
        fs::create_dir_all(&folder)?;
        let unpacked = tempfile::tempdir_in(&folder)?;
        let archive = unpacked.path().join("source.tar");
        git(&["archive", "--output", &archive.to_string_lossy(), commit])?;
        output_of(Command::new("tar").arg("-xf").arg(archive).current_dir(&unpacked))?;
        fs::rename(&unpacked, &source)?;
    }
    Ok(measure(&source, &source.join("target"))?.counts)
}

/// Leaves callgrind's profiles in `gate` under `target`.
fn measure(source: &Path, target: &Path) -> Outcome<Measured> {
    let valgrind = output_of(Command::new("valgrind").arg("--version"))?;
    // The whole workspace, so that the features are those of the tests' build, and it is reused.
    let mut build = cargo();
    build.args(["build", "--locked", "--profile", "test", "--workspace", "--example", "gate"]);
    build.arg("--message-format=json-render-diagnostics").stderr(Stdio::inherit());
    let built = output_of(build.current_dir(source).env("CARGO_TARGET_DIR", target))?;
    let (_, program) = cargo_output::programs(built.as_bytes()).pop().ok_or("cargo built no workload")?;

    let folder = target.join("gate");
    if folder.exists() {
        fs::remove_dir_all(&folder)?;
    }
    fs::create_dir_all(&folder)?;
    let mut callgrind = Command::new("valgrind");
    // Variables such as `GLIBC_TUNABLES` and `VALGRIND_OPTS` would change the counts.
    callgrind.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    callgrind.args(["--quiet", "--tool=callgrind", "--callgrind-out-file=profile", "--compress-strings=no"]);
    callgrind.args(["--toggle-collect=gate::cluster::counted", "--dump-after=gate::workload_ended"]);
    let printed = output_of(callgrind.arg(&program).current_dir(&folder))?;
    let mut lines = printed.lines();
    let environment = json!({
        "compiler": output_of(Command::new("rustc").arg("--version").current_dir(source))?.trim(),
        "flags": std::env::var("RUSTFLAGS").unwrap_or_default(),
        "libc": output_of(Command::new("getconf").arg("GNU_LIBC_VERSION"))?.trim(),
        "processor": format!("{} {}", std::env::consts::ARCH, lines.next().unwrap_or_default()),
        "valgrind": valgrind.trim(),
    });
    let mut counts = Counts::new();
    for (at, workload) in lines.enumerate() {
        let profile = fs::read_to_string(folder.join(format!("profile.{}", at + 1)))?;
        // `callgrind_annotate` would take a call that began in an earlier workload for the caller's own cost.
        fs::write(folder.join(workload), profile.replace("\ncalls=0 ", "\ncalls=1 "))?;
        let (hashing, rest) = split_profile(&profile)?;
        counts.extend([(workload.to_owned(), rest), (format!("{workload} hashing"), hashing)]);
    }

    let printed = output_of(Command::new(program).arg("disk"))?;
    for (workload, bytes) in printed.lines().filter_map(|line| line.split_once(": ")) {
        counts.insert(workload.to_owned(), bytes.parse()?);
    }
    Ok(Measured { environment, counts })
}

/// The instructions of a callgrind profile in hashing, and in everything else.
fn split_profile(profile: &str) -> Outcome<(u64, u64)> {
    let (mut hashing, mut total, mut is_hashing) = (0, 0, false);
    let mut lines = profile.lines();
    while let Some(line) = lines.next() {
        if let Some(function) = line.strip_prefix("fn=") {
            is_hashing = HASHING.iter().any(|name| function.contains(name));
        } else if line.starts_with("calls=") {
            // The cost of the call, which the callee's own lines have too.
            lines.next();
        } else if line.starts_with(|c: char| c.is_ascii_digit() || "+-*".contains(c)) {
            let cost: u64 = line.split(' ').nth(1).unwrap_or("0").parse()?;
            total += cost;
            hashing += if is_hashing { cost } else { 0 };
        }
    }
    if hashing == 0 || hashing == total {
        return Err("a profile lacks the workload or its hashing: has a function been renamed?".into());
    }
    Ok((hashing, total - hashing))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_than_two_percent_either_way_fails() {
        let counts = |name: &str, count| Counts::from([(name.to_owned(), count)]);
        let judge = |name, count| problems_of(&counts("publish", 10_000), &counts(name, count)).concat();
        assert_eq!([judge("publish", 10_200), judge("publish", 9_800)], ["", ""]);
        assert!(judge("publish", 10_201).starts_with("publish takes 2.01 % more instructions"));
        assert!(judge("publish", 9_799).starts_with("publish takes 2.01 % fewer instructions"));
        assert!(judge("history", 10_000).starts_with("the workloads are not those of the baseline"));
    }

    #[test]
    fn a_call_is_counted_once_and_hashing_apart() {
        let profile = "events: Ir\nsummary: 112\n\nfn=turn\n16 5\n+2 4\ncfn=sha256_block_data_order_avx\n\
            calls=1 0\n* 100\n-1 3\n\nfn=sha256_block_data_order_avx\n0 100\n\ntotals: 112\n";
        assert_eq!(split_profile(profile).unwrap(), (100, 12));
        assert!(split_profile("events: Ir\ntotals: 0\n").is_err(), "nothing was collected");
    }
}

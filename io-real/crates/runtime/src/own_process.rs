//! For tests that change or measure something that the whole process shares.

use std::process::Command;

/// Set in the process that runs a single test.
const OWN_PROCESS: &str = "TIGERCHAT_TEST_OWN_PROCESS";

/// Runs the calling test again in a process of its own, and returns true only there.
pub(crate) fn is_own_process() -> bool {
    if std::env::var_os(OWN_PROCESS).is_some() {
        return true;
    }
    let again = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", std::thread::current().name().expect("a test's thread has its name")])
        .env(OWN_PROCESS, "1")
        .output()
        .unwrap();
    let output = String::from_utf8_lossy(&again.stdout);
    assert!(again.status.success() && output.contains("1 passed"), "{output}");
    false
}

//! Linker options that make a release binary smaller. Each is used only if a program that is linked with it runs here.

use std::path::PathBuf;
use std::process::Command;
use std::{env, fs, io};

const OPTIONS: [&str; 2] = [
    // Needs glibc 2.36. With an older one, lld links a program that cannot start.
    "-Wl,-z,pack-relative-relocs",
    // Folds identical functions. GNU ld lacks it.
    "-Wl,--icf=all",
];

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let is_native_linux =
        variable("HOST") == variable("TARGET") && variable("CARGO_CFG_TARGET_OS") == "linux";
    if variable("PROFILE") == "release" && is_native_linux {
        for option in OPTIONS.into_iter().filter(|option| works(option).unwrap_or(false)) {
            println!("cargo::rustc-link-arg-bins={option}");
        }
    }
}

fn works(option: &str) -> io::Result<bool> {
    let folder = PathBuf::from(variable("OUT_DIR"));
    let (source, program) = (folder.join("probe.rs"), folder.join("probe"));
    fs::write(&source, "fn main() {}")?;
    let mut rustc = Command::new(variable("RUSTC"));
    rustc.args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    rustc.args(variable("CARGO_ENCODED_RUSTFLAGS").split_terminator('\x1f'));
    rustc.arg(format!("-Clink-arg={option}")).arg(source).arg("-o").arg(&program);
    Ok(rustc.output()?.status.success() && Command::new(program).output()?.status.success())
}

fn variable(name: &str) -> String {
    env::var(name).unwrap_or_default()
}

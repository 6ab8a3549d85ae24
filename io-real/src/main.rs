//! The `tigerchat` binary: real sockets and disks around the logic in `tigerchat_core`.
//!
//! Nearly all of it is in `crates/`. `bench` is here because a load generator must not be optimized for size alone, as the other
//! commands are.

// Replaces `println!`.
#[macro_use]
extern crate tigerchat_runtime;

mod bench;
#[cfg(test)]
mod corpus;

fn main() -> std::process::ExitCode {
    tigerchat_commands::program::main(bench::run)
}

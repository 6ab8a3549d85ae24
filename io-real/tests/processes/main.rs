//! The binary as its users have it: processes, sockets, files. One program for all of it, so that tests that wait do so at
//! the same time. What breaks on purpose while somebody watches is in `tests/faults`.

#[path = "../support/mod.rs"]
mod support;

mod backup;
#[cfg(target_os = "linux")]
mod descriptors;
mod dev;
mod erase;
mod export;
mod files;
mod format;
mod golden;
mod init;
mod inspect;
mod logging;
mod members;
mod retention;
mod sealed;
mod serve;
mod signals;
mod signed;
mod tokens;
mod transfer;

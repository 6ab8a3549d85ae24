//! Tests of the binary from outside, through processes, sockets and files. They form one test program, so that their
//! waiting overlaps. Fault injection under load is in `tests/faults`.

#[path = "../support/mod.rs"]
mod support;

mod backup;
mod bench;
mod chat;
#[cfg(target_os = "linux")]
mod descriptors;
mod dev;
mod encryption;
mod erase;
mod export;
mod files;
mod format;
mod golden;
mod hosting;
mod init;
mod inspect;
mod logging;
mod members;
mod retention;
mod sdk;
mod serve;
mod signals;
mod signed;
mod tokens;
mod transfer;

//! The restart of a node in its own process, for a change that only a start applies. It needs no supervisor.

use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

static IS_WANTED: AtomicBool = AtomicBool::new(false);
static IS_CANCELLED: AtomicBool = AtomicBool::new(false);

/// Asks for an orderly stop, and a start after it.
pub fn request(cause: &str) {
    if !IS_WANTED.swap(true, Ordering::SeqCst) {
        tracing::warn!("restarting, because {cause}");
    }
}

/// A signal to stop outranks any request.
pub fn cancel() {
    IS_CANCELLED.store(true, Ordering::SeqCst);
}

pub fn is_wanted() -> bool {
    IS_WANTED.load(Ordering::SeqCst) && !IS_CANCELLED.load(Ordering::SeqCst)
}

/// Replaces the process by a new run of its command line. Returns only if that fails.
pub fn execute() -> io::Error {
    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_default();
    // After an upgrade, the running file no longer has a path.
    let program = std::env::current_exe().ok().filter(|path| path.exists());
    Command::new(program.unwrap_or_else(|| name.clone().into())).arg0(name).args(arguments).exec()
}

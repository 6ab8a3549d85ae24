//! SIGINT and SIGTERM stop a process in order, and a second one stops it at once. SIGHUP reloads or stops it.

use std::io;

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use tigerchat_runtime::thread;

use super::reactor::Handle;

/// The exit code of a process that was interrupted twice.
const INTERRUPTED: i32 = 130;

#[derive(Debug, thiserror::Error)]
#[error("cannot install signal handlers: {0}")]
pub struct SignalError(#[from] io::Error);

/// Installed handlers. Signals wait until [`Self::handle`] is called, so one that arrives during startup is not fatal.
#[derive(Debug)]
pub struct Signals(signal_hook::iterator::Signals);

impl Signals {
    /// For a process that reloads on SIGHUP.
    pub fn with_reload() -> Result<Self, SignalError> {
        Ok(Self(signal_hook::iterator::Signals::new([SIGINT, SIGTERM, SIGHUP])?))
    }

    /// For a process that has nothing to reload. SIGHUP stops it, unless it was started with `nohup`.
    pub fn without_reload() -> Result<Self, SignalError> {
        let hangup = (!is_hangup_ignored()).then_some(SIGHUP);
        Ok(Self(signal_hook::iterator::Signals::new([SIGINT, SIGTERM].into_iter().chain(hangup))?))
    }

    /// Handles signals on a thread of their own, where `reload` may block on files.
    pub fn handle(mut self, loops: Vec<Handle>, mut reload: Option<Box<dyn FnMut() + Send>>) {
        thread::spawn(move || {
            let mut is_stopping = false;
            for signal in self.0.forever() {
                match (signal, &mut reload) {
                    // A closing terminal may send it twice.
                    (SIGHUP, _) if is_stopping => {}
                    (SIGHUP, Some(reload)) => reload(),
                    _ if is_stopping => std::process::exit(INTERRUPTED),
                    _ => {
                        is_stopping = true;
                        tigerchat_node::restart::cancel();
                        loops.iter().for_each(Handle::stop);
                    }
                }
            }
        });
    }
}

fn is_hangup_ignored() -> bool {
    // SAFETY: all zeros is a valid `sigaction`, and with a null second argument the call only reads the disposition into it.
    unsafe {
        let mut current: libc::sigaction = std::mem::zeroed();
        libc::sigaction(SIGHUP, std::ptr::null(), &raw mut current) == 0
            && current.sa_sigaction == libc::SIG_IGN
    }
}

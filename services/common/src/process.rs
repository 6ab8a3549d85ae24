//! A service's event loop, exit status and signals.

use std::fmt::Arguments;
use std::io::{self, ErrorKind, Write as _};
use std::process::ExitCode;

use tokio::signal::unix::{self, SignalKind};

use crate::{Code, Result};

/// Tells systemd that a restart will not help.
const EXIT_CONFIG: u8 = 78;

/// As `println!`, for a report whose reader may stop early, as `head` does. The command keeps its exit status.
#[macro_export]
macro_rules! report {
    ($($argument:tt)*) => {
        $crate::process::report_line(format_args!($($argument)*))
    };
}

pub fn report_line(line: Arguments<'_>) {
    if let Err(error) = writeln!(io::stdout(), "{line}")
        && error.kind() != ErrorKind::BrokenPipe
    {
        eprintln!("cannot write to standard output: {error}");
        std::process::exit(1);
    }
}

/// Runs a command on one thread, and prints its error.
pub fn run(program: &str, command: impl Future<Output = Result<()>>) -> ExitCode {
    #[cfg(all(target_os = "linux", target_env = "gnu", target_feature = "crt-static"))]
    use_builtin_name_services();
    // A service that has lost a task would look alive and do nothing.
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        std::process::exit(101);
    }));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("an event loop");
    let result = runtime.block_on(command);
    // A name lookup cannot be cancelled.
    runtime.shutdown_background();
    let Err(error) = result else { return ExitCode::SUCCESS };
    eprintln!("{program}: {error}");
    let is_config =
        error.is(Code::KeyFileExposed) || (error.code / 1000 == 18 && !error.is(Code::CannotListen));
    if is_config && std::env::var_os("NOTIFY_SOCKET").is_some() {
        EXIT_CONFIG.into()
    } else {
        ExitCode::FAILURE
    }
}

/// A static glibc crashes in `getaddrinfo` when `nsswitch.conf` makes it load a module of another glibc version.
#[cfg(all(target_os = "linux", target_env = "gnu", target_feature = "crt-static"))]
#[allow(unsafe_code, reason = "no crate wraps this function")]
fn use_builtin_name_services() {
    use std::ffi::{c_char, c_int};
    unsafe extern "C" {
        fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
    }
    // SAFETY: both arguments are static C strings, and no lookup has started yet.
    unsafe { __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr()) };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    Stop,
    Reload,
}

#[derive(Debug)]
pub struct Signals([unix::Signal; 3]);

impl Signals {
    pub fn listen() -> Self {
        let kinds = [SignalKind::terminate(), SignalKind::interrupt(), SignalKind::hangup()];
        Self(kinds.map(|kind| unix::signal(kind).expect("these signals can be handled")))
    }

    /// Waits for a valid reload, or for the signal to stop.
    pub async fn next_config<T>(&mut self, load: impl Fn() -> Result<T>) -> Option<T> {
        while self.next().await == Signal::Reload {
            match load() {
                Ok(config) => return Some(config),
                Err(error) => tracing::error!(%error, "reload failed"),
            }
        }
        None
    }

    pub async fn next(&mut self) -> Signal {
        let [terminate, interrupt, hangup] = &mut self.0;
        tokio::select! {
            _ = terminate.recv() => Signal::Stop,
            _ = interrupt.recv() => Signal::Stop,
            _ = hangup.recv() => Signal::Reload,
        }
    }
}

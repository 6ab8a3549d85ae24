//! Questions and progress. Both go to standard error, so that standard output holds only results.

use std::io::{IsTerminal as _, Write as _, stderr, stdin};
use std::time::{Duration, Instant};

use tigerchat_core::errors::ErrorCode;

use crate::cli::stdout::printable;
use crate::error::numbered;

/// The time between two progress lines that go to a file or a pipe.
const LINE_EVERY: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
pub enum NotConfirmed {
    #[error("{}", numbered(ErrorCode::NotConfirmed, format_args!(
        "standard input is not a terminal, so give --yes to confirm: {}", .0)))]
    NoTerminal(String),
    #[error("{}", numbered(ErrorCode::NotConfirmed, "nothing was changed"))]
    Declined,
}

pub fn confirm(question: &str) -> Result<(), NotConfirmed> {
    if !stdin().is_terminal() {
        return Err(NotConfirmed::NoTerminal(printable(question)));
    }
    let _ = write!(stderr(), "{} [y/N] ", printable(question));
    let mut answer = String::new();
    let _ = stdin().read_line(&mut answer);
    matches!(answer.trim().to_lowercase().as_str(), "y" | "yes").then_some(()).ok_or(NotConfirmed::Declined)
}

/// One line that is rewritten on a terminal, and repeated at intervals elsewhere.
#[derive(Debug)]
pub struct Progress {
    began: Instant,
    shown: Option<Instant>,
}

impl Progress {
    pub fn new() -> Self {
        Self { began: Instant::now(), shown: None }
    }

    pub fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    pub fn show(&mut self, text: &str) {
        let line = format!("[{} s] {}", self.elapsed().as_secs(), printable(text));
        if stderr().is_terminal() {
            // Wrapping is off meanwhile, because only the last row of a wrapped line would be cleared.
            let _ = write!(stderr(), "\r\x1b[K\x1b[?7l{line}\x1b[?7h");
        } else if self.shown.is_none_or(|at| at.elapsed() >= LINE_EVERY) {
            let _ = writeln!(stderr(), "{line}");
        } else {
            return;
        }
        self.shown = Some(Instant::now());
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.shown.is_some() && stderr().is_terminal() {
            let _ = write!(stderr(), "\r\x1b[K");
        }
    }
}

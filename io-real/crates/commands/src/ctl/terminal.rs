//! Tables, questions and progress. The last two go to standard error, so that standard output holds only results.

use std::io::{IsTerminal as _, Write as _, stderr, stdin};
use std::time::{Duration, Instant};

use tigerchat_core::errors::ErrorCode;
use tigerchat_runtime::error::numbered;
use tigerchat_runtime::stdout::printable;

/// The time between two progress lines that go to a file or a pipe.
const LINE_EVERY: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
pub(crate) enum NotConfirmed {
    #[error("{}", numbered(ErrorCode::NotConfirmed, format_args!(
        "standard input is not a terminal, so give --yes to confirm: {}", .0)))]
    NoTerminal(String),
    #[error("{}", numbered(ErrorCode::NotConfirmed, "nothing was changed"))]
    Declined,
}

pub(crate) fn confirm(question: &str) -> Result<(), NotConfirmed> {
    if !stdin().is_terminal() {
        return Err(NotConfirmed::NoTerminal(printable(question)));
    }
    let _ = write!(stderr(), "{} [y/N] ", printable(question));
    let mut answer = String::new();
    let _ = stdin().read_line(&mut answer);
    matches!(answer.trim().to_lowercase().as_str(), "y" | "yes").then_some(()).ok_or(NotConfirmed::Declined)
}

/// The lines of a table with aligned columns.
pub(crate) fn table(heading: &[&str], mut rows: Vec<Vec<String>>) -> Vec<String> {
    rows.insert(0, heading.iter().map(ToString::to_string).collect());
    let widths: Vec<usize> =
        (0..heading.len()).map(|at| rows.iter().map(|row| row[at].len()).max().unwrap_or(0)).collect();
    let line = |row: &Vec<String>| {
        let cells = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}  "));
        cells.collect::<String>().trim_end().to_owned()
    };
    rows.iter().map(line).collect()
}

/// One line that is rewritten on a terminal, and repeated at intervals elsewhere.
#[derive(Debug)]
pub(crate) struct Progress {
    began: Instant,
    shown: Option<Instant>,
}

impl Progress {
    pub(crate) fn new() -> Self {
        Self { began: Instant::now(), shown: None }
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    pub(crate) fn show(&mut self, text: &str) {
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

//! What commands answer goes to standard output.
//!
//! The one law: **who stops reading ends the command, and is no fault of it** (`tigerchat inspect FILE | head`). The
//! standard `println!` panics there; this module's takes its place in the whole crate.

use std::fmt::Arguments;
use std::io::{ErrorKind, Write as _};

/// As a shell shows a command that a closed pipe has ended: 128 and the number of `SIGPIPE`.
const NOBODY_READS: i32 = 141;

macro_rules! println {
    () => {
        crate::cli::stdout::line(format_args!(""))
    };
    ($($words:tt)*) => {
        crate::cli::stdout::line(format_args!($($words)*))
    };
}

pub fn line(words: Arguments<'_>) {
    match writeln!(std::io::stdout(), "{words}") {
        Ok(()) => {}
        Err(error) if error.kind() == ErrorKind::BrokenPipe => std::process::exit(NOBODY_READS),
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "tigerchat: the answer can't be written: {error}");
            std::process::exit(1);
        }
    }
}

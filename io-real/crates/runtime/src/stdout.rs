//! Standard output of commands.
//!
//! Invariant: a closed pipe ends the command silently (`tigerchat inspect FILE | head`). The standard `println!`
//! would panic there, so this module's macro replaces it in every crate that prints.

use std::fmt::Arguments;
use std::io::{ErrorKind, Write as _};

/// The exit code that a shell reports for a process killed by `SIGPIPE`: 128 + 13.
const EXIT_BROKEN_PIPE: i32 = 141;

#[macro_export]
macro_rules! println {
    () => {
        $crate::stdout::line(format_args!(""))
    };
    ($($words:tt)*) => {
        $crate::stdout::line(format_args!($($words)*))
    };
}

pub fn line(words: Arguments<'_>) {
    match writeln!(std::io::stdout(), "{words}") {
        Ok(()) => {}
        Err(error) if error.kind() == ErrorKind::BrokenPipe => std::process::exit(EXIT_BROKEN_PIPE),
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "tigerchat: cannot write to standard output: {error}");
            std::process::exit(1);
        }
    }
}

/// Escapes what a terminal would not show as text: control characters, and those that reorder or hide others.
pub fn printable(text: &str) -> String {
    let is_hidden = |letter: char| {
        letter.is_control()
            || matches!(letter, '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    text.chars()
        .map(|letter| if is_hidden(letter) { letter.escape_default().to_string() } else { letter.into() })
        .collect()
}

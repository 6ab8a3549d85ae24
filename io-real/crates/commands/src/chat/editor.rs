//! The input line at the bottom of the terminal, which arriving messages do not disturb.

use std::io::{self, Write as _};
use std::sync::{Mutex, MutexGuard, PoisonError};

use rustix::termios::{self, LocalModes, OptionalActions, SpecialCodeIndex, Termios};

use super::input::LINE_MAX;
use super::text::one_line;

const CLEAR_LINE: &str = "\r\x1b[K";

/// Turns off the terminal's own line editing, until it is dropped.
pub(super) struct RawMode(Termios);

impl RawMode {
    pub(super) fn enter() -> io::Result<Self> {
        let before = termios::tcgetattr(io::stdin())?;
        let mut raw = before.clone();
        raw.local_modes -= LocalModes::ICANON | LocalModes::ECHO | LocalModes::ISIG;
        (raw.special_codes[SpecialCodeIndex::VMIN], raw.special_codes[SpecialCodeIndex::VTIME]) = (1, 0);
        termios::tcsetattr(io::stdin(), OptionalActions::Now, &raw)?;
        Ok(Self(before))
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        let _ = termios::tcsetattr(io::stdin(), OptionalActions::Now, &self.0);
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Keystroke {
    Enter(String),
    Quit,
    Other,
}

#[derive(Debug, Default)]
struct Line {
    before_cursor: String,
    after_cursor: String,
    /// The start of a character or of an escape sequence.
    partial: Vec<u8>,
    /// The last line that was entered.
    previous: String,
}

impl Line {
    fn press(&mut self, byte: u8) -> Keystroke {
        let mut key = std::mem::take(&mut self.partial);
        // A control key is never part of a longer key, so that a lone Escape cannot swallow it.
        if byte.is_ascii_control() {
            key.clear();
        }
        key.push(byte);
        let Self { before_cursor: before, after_cursor: after, .. } = self;
        match &key[..] {
            b"\r" | b"\n" => {
                self.previous = std::mem::take(before) + &std::mem::take(after);
                return Keystroke::Enter(self.previous.clone());
            }
            b"\x03" => return Keystroke::Quit,
            b"\x04" if before.is_empty() && after.is_empty() => return Keystroke::Quit,
            b"\x04" | b"\x1b[3~" => drop(take_first(after)),
            b"\x7f" | b"\x08" => drop(before.pop()),
            b"\x15" => before.clear(),
            b"\x17" => before.truncate(before.trim_end().rfind(' ').map_or(0, |space| space + 1)),
            b"\x1b[D" => after.insert_str(0, &String::from_iter(before.pop())),
            b"\x1b[C" => before.extend(take_first(after)),
            b"\x01" | b"\x1b[H" => after.insert_str(0, &std::mem::take(before)),
            b"\x05" | b"\x1b[F" => before.push_str(&std::mem::take(after)),
            b"\x1b[A" if before.is_empty() && after.is_empty() => before.clone_from(&self.previous),
            b"\x1b" | b"\x1b[" | b"\x1bO" | [0x1b, b'[', .., b'0'..=b'?'] => self.partial = key,
            [..0x20, ..] if key != b"\t" => {}
            _ => match std::str::from_utf8(&key) {
                Ok(character) if before.len() + after.len() < LINE_MAX => before.push_str(character),
                Err(error) if error.error_len().is_none() => self.partial = key,
                _ => {}
            },
        }
        Keystroke::Other
    }
}

fn take_first(text: &mut String) -> Option<char> {
    (!text.is_empty()).then(|| text.remove(0))
}

/// The first characters that surely fit in `columns`. Any beyond the alphabets may take two.
fn fitting(characters: impl Iterator<Item = char>, columns: &mut usize) -> Vec<char> {
    let fits = |character: &char| {
        let left = columns.checked_sub(if *character < '\u{1100}' { 1 } else { 2 });
        left.map(|left| *columns = left).is_some()
    };
    characters.map(|character| if character == '\t' { ' ' } else { character }).take_while(fits).collect()
}

#[derive(Debug, Default)]
struct Display {
    line: Line,
    room: String,
    is_offline: bool,
    is_hidden: bool,
}

impl Display {
    /// Draws the line on one row, scrolled to its cursor, after any text that is to stay above it.
    fn draw(&self, above: &str) {
        if self.is_hidden {
            return;
        }
        let size = termios::tcgetwinsize(io::stdout()).ok().filter(|size| size.ws_col > 0);
        let mut columns = size.map_or(80, |size| usize::from(size.ws_col)) - 1;
        let room: String = self.room.chars().take(16).collect();
        let prompt = format!("{room}{}> ", if self.is_offline { " (offline)" } else { "" });
        let prompt = String::from_iter(fitting(prompt.chars(), &mut columns));
        let before = fitting(self.line.before_cursor.chars().rev(), &mut columns);
        let before = one_line(&(prompt + &String::from_iter(before.iter().rev())));
        let after = one_line(&String::from_iter(fitting(self.line.after_cursor.chars(), &mut columns)));
        // Writing the first part again puts the cursor behind it, whatever its width.
        write(&format!("{CLEAR_LINE}{above}{before}{after}\r{before}"));
    }
}

/// A terminal that is gone also ends the input, so errors need no handling here.
fn write(text: &str) {
    let mut stdout = io::stdout().lock();
    let _ = stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush());
}

#[derive(Debug, Default)]
pub(super) struct Editor(Mutex<Display>);

impl Editor {
    fn lock(&self) -> MutexGuard<'_, Display> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Handles keys up to the end of a line. Returns the number of bytes used.
    pub(super) fn type_in(&self, bytes: &[u8]) -> (usize, Keystroke) {
        let mut display = self.lock();
        let mut keystrokes = (1..).zip(bytes).map(|(used, byte)| (used, display.line.press(*byte)));
        let last = keystrokes.find(|(_, keystroke)| *keystroke != Keystroke::Other);
        display.draw("");
        last.unwrap_or((bytes.len(), Keystroke::Other))
    }

    pub(super) fn print(&self, text: &str) {
        self.lock().draw(&format!("{text}\n"));
    }

    pub(super) fn set_room(&self, room: &str) {
        room.clone_into(&mut self.lock().room);
    }

    pub(super) fn set_offline(&self, is_offline: bool) {
        self.lock().is_offline = is_offline;
    }

    pub(super) fn hide(&self) {
        self.lock().is_hidden = true;
        write(CLEAR_LINE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn typed(keys: &str) -> Keystroke {
        let mut line = Line::default();
        keys.bytes().map(|byte| line.press(byte)).last().unwrap()
    }

    #[test]
    fn keys_edit_characters_and_unknown_sequences_are_ignored() {
        for (keys, line) in [
            ("h🐯\x7fé\r", "hé"),
            ("ac\x1b[Db\x1b[Cd\r", "abcd"),
            ("one two \x17three\x01\x1b[3~\x05!\r", "ne three!"),
            ("gone\x15a\x1b[1;5Q\x1bOPb\x1b\r", "ab"),
            ("again\r\x1b[A\r", "again"),
        ] {
            assert_eq!(typed(keys), Keystroke::Enter(line.into()), "{keys:?}");
        }
    }

    #[test]
    fn control_d_quits_only_on_an_empty_line() {
        assert_eq!(
            ["\x04", "a\x04", "a\x03"].map(typed),
            [Keystroke::Quit, Keystroke::Other, Keystroke::Quit]
        );
    }
}

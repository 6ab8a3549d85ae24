//! Standard input, read on a thread of its own.

use std::io::{self, BufRead, Read};
use std::sync::Arc;

use tigerchat_runtime::thread;
use tokio::sync::{Notify, mpsc};

use super::editor::{Editor, Keystroke};

/// The longest line. It is far above any edge's frame limit.
pub(super) const LINE_MAX: usize = 1 << 20;
/// The most lines that are read ahead.
const LINES_MAX: usize = 64;

#[derive(Debug, thiserror::Error)]
pub(super) enum InputError {
    #[error("the line is longer than {LINE_MAX} bytes")]
    TooLong,
    #[error("the line is not UTF-8")]
    NotText,
    #[error("cannot read standard input: {0}")]
    Io(#[from] io::Error),
}

pub(super) type Lines = mpsc::Receiver<Result<String, InputError>>;

/// Reads lines, through the editor if there is one. `quit` is notified of the editor's keys for that.
pub(super) fn start(editor: Option<Arc<Editor>>, quit: Arc<Notify>) -> Lines {
    let (sender, lines) = mpsc::channel(LINES_MAX);
    thread::spawn(move || {
        let stdin = &mut io::stdin().lock();
        loop {
            let line = if let Some(editor) = &editor { edit_line(stdin, editor) } else { read_line(stdin) };
            let Some(line) = line else { break };
            let is_broken = matches!(line, Err(InputError::Io(_)));
            if sender.blocking_send(line).is_err() || is_broken {
                break;
            }
        }
        if editor.is_some() {
            quit.notify_one();
        }
    });
    lines
}

fn read_line(input: &mut impl BufRead) -> Option<Result<String, InputError>> {
    let mut line = Vec::new();
    match input.by_ref().take(LINE_MAX as u64 + 1).read_until(b'\n', &mut line) {
        Ok(0) => return None,
        Ok(_) => {}
        Err(error) => return Some(Err(error.into())),
    }
    if line.pop_if(|last| *last == b'\n').is_none() && line.len() > LINE_MAX {
        return Some(Err(input.skip_until(b'\n').map_or_else(Into::into, |_| InputError::TooLong)));
    }
    line.pop_if(|last| *last == b'\r');
    Some(String::from_utf8(line).map_err(|_| InputError::NotText))
}

fn edit_line(input: &mut impl BufRead, editor: &Editor) -> Option<Result<String, InputError>> {
    loop {
        let bytes = input.fill_buf().ok().filter(|bytes| !bytes.is_empty())?;
        let (used, keystroke) = editor.type_in(bytes);
        input.consume(used);
        match keystroke {
            Keystroke::Enter(line) => return Some(Ok(line)),
            Keystroke::Quit => return None,
            Keystroke::Other => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bad_line_does_not_affect_the_next() {
        let bytes = [&vec![b'x'; LINE_MAX + 9][..], b"\n\xff\nhello\r\nlast"].concat();
        let input = &mut &bytes[..];
        assert!(matches!(read_line(input), Some(Err(InputError::TooLong))));
        assert!(matches!(read_line(input), Some(Err(InputError::NotText))));
        assert_eq!(std::iter::from_fn(|| read_line(input)?.ok()).collect::<Vec<_>>(), ["hello", "last"]);
    }
}

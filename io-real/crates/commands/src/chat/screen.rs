//! The output: JSON, plain lines, or lines above the editor.

use std::sync::Arc;

use tigerchat_client::{Discontinuity, Entry, Error, Failure, Json, State, Update};
use tigerchat_runtime::object;

use super::editor::Editor;
use super::request::RequestError;
use super::{json, text};

#[derive(Debug)]
pub(super) struct Screen {
    pub(super) is_json: bool,
    editor: Option<Arc<Editor>>,
    has_color: bool,
}

impl Screen {
    pub(super) fn new(is_json: bool, editor: Option<Arc<Editor>>) -> Self {
        let has_color = editor.is_some() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
        Self { is_json, editor, has_color }
    }

    pub(super) fn is_interactive(&self) -> bool {
        self.editor.is_some()
    }

    fn print(&self, line: &str) {
        match &self.editor {
            Some(editor) => editor.print(line),
            None => println!("{line}"),
        }
    }

    /// Prints a line that is not an entry. JSON output has none.
    pub(super) fn notice(&self, text: &str) {
        let (dim, normal) = if self.has_color { ("\x1b[2m", "\x1b[0m") } else { ("", "") };
        if !self.is_json {
            self.print(&format!("{dim}* {}{normal}", text::one_line(text)));
        }
    }

    pub(super) fn entered(&self, room: &str) {
        self.editor.iter().for_each(|editor| editor.set_room(room));
        let hint = if self.is_interactive() { "; /help lists the commands" } else { "" };
        self.notice(&format!("in {room}; times are UTC{hint}"));
    }

    pub(super) fn entry(&self, entry: &Entry) {
        self.print(&text::entry(entry, self.has_color));
    }

    pub(super) fn update(&self, room: &str, update: &Update) {
        if self.is_json {
            return json::update(room, update).iter().for_each(|line| self.print(line));
        }
        match update {
            Update::Entry(entry) => self.entry(entry),
            Update::Discontinuity(Discontinuity::Retention { from, to }) => {
                self.notice(&format!("#{from} to #{to} are no longer available"));
            }
            Update::Discontinuity(Discontinuity::Retracted { from }) => {
                self.notice(&format!("the room was recovered; messages above from #{from} on are retracted"));
            }
            Update::Discontinuity(Discontinuity::Restored) => {
                self.notice("the cluster was restored from a backup; messages above may be gone");
            }
            _ => {}
        }
    }

    pub(super) fn state(&self, state: &State) {
        if self.is_json {
            return json::state(state).iter().for_each(|line| self.print(line));
        }
        self.editor.iter().for_each(|editor| editor.set_offline(!matches!(state, State::Connected(_))));
        match state {
            State::Connected(connected) => self.notice(&format!("connected as {}", connected.user)),
            State::Reconnecting(cause) => {
                self.notice(&format!("reconnecting; your messages will wait ({cause})"));
            }
            _ => {}
        }
    }

    /// Reports the result of a line of input, or with line 0 that of a write from an earlier run.
    pub(super) fn result(&self, line: u64, result: &Json) {
        if self.is_json {
            self.print(&json::line(&object!({"type": "result", "line": line}), Some(("result", result))));
        }
    }

    /// Reports the failure of a line of input. Line 0 stands for anything else.
    pub(super) fn error(&self, line: u64, error: &RequestError) {
        let message = text::one_line(&error.to_string());
        if self.is_json {
            let client = if let RequestError::Client(error) = error { Some(error) } else { None };
            let server = client.and_then(Error::server_error);
            let is_uncertain = matches!(
                client,
                Some(Error::Failed(
                    Failure::Uncertain(_) | Failure::TimedOut | Failure::Disconnected | Failure::Closed
                ))
            );
            let (code, name) = (server.map(|it| it.code), server.map(|it| &it.name));
            let object = object!({
                "type": "error", "line": line, "code": code, "name": name, "message": message, "uncertain": is_uncertain,
            });
            self.print(&json::line(&object, None));
        } else if self.is_interactive() {
            self.print(&format!("! {message}"));
        } else if line > 0 {
            eprintln!("tigerchat: line {line}: {message}");
        } else {
            eprintln!("tigerchat: {message}");
        }
    }
}

//! The commands of the workloads in JSON, and what their refusals mean.
//!
//! Invariant: each room and user that a command names begins with the workload's prefix.

use std::fmt::{self, Write as _};

use tigerchat_core::errors::ErrorCode;

use super::population::{Population, SEATS};

pub(super) const FILLER_BYTES: usize = 8_192;
/// The bytes of a body without its text.
pub(super) const BODY_MIN: usize = r#"{"text":""}"#.len();
pub(super) const NEWEST_PAGE: Action = Action::Page { before: None, limit: 20 };

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Connect,
    Identify,
    Create,
    Delete,
    Publish { bytes: usize },
    Page { before: Option<u64>, limit: u64 },
    Inbox,
    Mark { seq: Option<u64> },
    Subscribe,
    Type,
}

#[derive(Clone, Copy)]
pub(super) struct Command {
    pub action: Action,
    pub room: u64,
    /// The user that the server token acts as.
    pub user: Option<u64>,
}

pub(super) struct Encoder<'a> {
    population: &'a Population,
    token: &'a str,
    text: String,
    out: String,
}

impl<'a> Encoder<'a> {
    pub(super) fn new(population: &'a Population, token: &'a str) -> Self {
        Self { population, token, text: "x".repeat(FILLER_BYTES), out: String::new() }
    }

    pub(super) fn encode(&mut self, id: usize, command: Command, key: u128) -> &str {
        self.out.clear();
        self.write(id, command, key).expect("a string grows");
        &self.out
    }

    fn write(&mut self, id: usize, command: Command, key: u128) -> fmt::Result {
        let Command { action, room, user } = command;
        let prefix = &self.population.prefix;

        write!(self.out, r#"{{"id":{id},"{}":{{"#, action.method())?;
        if !matches!(action, Action::Connect | Action::Identify | Action::Inbox) {
            write!(self.out, r#""room":"{prefix}-{room}""#)?;
        }
        self.write_parameters(command, key)?;

        // `connect` takes the user as a parameter, and the other methods in the envelope.
        match user {
            Some(user) if action == Action::Connect => write!(self.out, r#","as":"{prefix}-u{user}"}}}}"#),
            Some(user) => write!(self.out, r#"}},"as":"{prefix}-u{user}"}}"#),
            None => self.out.write_str("}}"),
        }
    }

    fn write_parameters(&mut self, command: Command, key: u128) -> fmt::Result {
        let Self { population, token, text, out } = self;
        match command.action {
            Action::Connect => write!(out, r#""token":"{token}""#),
            Action::Create if command.room >= population.private_rooms => out.write_str(r#","kind":"open""#),
            Action::Create => {
                for seat in 0..SEATS {
                    out.push_str(if seat == 0 { r#","members":["# } else { "," });
                    write!(out, r#""{}-u{}""#, population.prefix, population.member(command.room, seat))?;
                }
                out.write_str("]")
            }
            Action::Publish { bytes } => {
                write!(out, r#","key":"{key:032x}","body":{{"text":"{}"}}"#, &text[BODY_MIN..bytes])
            }
            Action::Page { before, limit } => {
                write!(out, r#","current":true,"limit":{limit}"#)?;
                before.map_or(Ok(()), |before| write!(out, r#","before":{before}"#))
            }
            Action::Mark { seq: Some(seq) } => write!(out, r#","seq":{seq}"#),
            Action::Subscribe => out.write_str(r#","markers":true"#),
            Action::Type => out.write_str(r#","body":{"typing":true}"#),
            Action::Identify | Action::Delete | Action::Inbox | Action::Mark { seq: None } => Ok(()),
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Remedy {
    /// What the command should achieve is already so.
    Accept,
    Retry,
    Stop,
}

impl Action {
    pub(super) fn method(self) -> &'static str {
        match self {
            Self::Connect => "connect",
            Self::Identify => "whoami",
            Self::Create => "room_create",
            Self::Delete => "room_delete",
            Self::Publish { .. } => "publish",
            Self::Page { .. } => "history",
            Self::Inbox => "rooms",
            Self::Mark { .. } => "read",
            Self::Subscribe => "subscribe",
            Self::Type => "signal",
        }
    }

    pub(super) fn remedy(self, error: ErrorCode, is_retry: bool) -> Remedy {
        match (self, error) {
            (Self::Delete, ErrorCode::RoomUnknown) => Remedy::Accept,
            (Self::Create, ErrorCode::RoomExists) if is_retry => Remedy::Accept,
            // The table of rooms may be about to grow.
            (Self::Create, ErrorCode::TooManyRooms | ErrorCode::QuotaExceeded) => Remedy::Retry,
            (_, ErrorCode::KeyTooOld) => Remedy::Retry,
            // A retry would take the space that the cluster's users are waiting for.
            (_, ErrorCode::StorageFull) => Remedy::Stop,
            _ if error.entry().temporary => Remedy::Retry,
            _ => Remedy::Stop,
        }
    }

    /// The request for what a reply has left out, so that a short page or a partial inbox does not count as complete.
    pub(super) fn remainder(self, reply: &str) -> Option<Self> {
        match self {
            Self::Page { limit, .. } => {
                let from = number_after(reply, r#""from":""#)?;
                let received = number_after(reply, r#""to":""#)?.checked_sub(from)? + 1;
                let is_short = received < limit && reply.contains(r#""older":true"#);
                is_short.then(|| Self::Page { before: Some(from), limit: limit - received })
            }
            Self::Inbox => reply.contains(r#""partial":true"#).then_some(self),
            _ => None,
        }
    }
}

/// The number that follows the first `label`. Parsing all of each frame would make the load generator the bottleneck.
pub(super) fn number_after(frame: &str, label: &str) -> Option<u64> {
    let rest = frame.split_once(label)?.1;
    rest[..rest.bytes().take_while(u8::is_ascii_digit).count()].parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_page_is_continued_while_the_room_has_older_messages() {
        let remainder = |older: bool, from: u64| {
            NEWEST_PAGE.remainder(&format!(r#""older":{older},"from":"{from}","to":"30""#))
        };
        assert_eq!(remainder(true, 25), Some(Action::Page { before: Some(25), limit: 14 }));
        assert_eq!(remainder(false, 25), None);
        assert_eq!(remainder(true, 11), None);
    }

    #[test]
    fn full_storage_stops_the_load_although_the_error_is_temporary() {
        let publish = Action::Publish { bytes: 100 };
        assert_eq!(publish.remedy(ErrorCode::StorageFull, false), Remedy::Stop);
        assert_eq!(publish.remedy(ErrorCode::Overloaded, false), Remedy::Retry);
    }
}

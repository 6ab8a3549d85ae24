//! The meaning of a line of input.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tigerchat_client::Json;

use super::input::InputError;

/// Each command's form, and what it does.
pub(super) const COMMANDS: &[(&str, &str)] = &[
    ("/join ROOM", "move to another room"),
    ("/dm USER...", "move to the direct room with these users"),
    ("/create ROOM [USER...]", "create a private room, and move to it"),
    ("/rooms", "list your rooms, with their unread messages"),
    ("/who", "list who is here"),
    ("/more", "show older entries"),
    ("/reply N TEXT", "reply to message N"),
    ("/edit N TEXT", "replace your message N"),
    ("/react N EMOJI", "react to message N"),
    ("/erase N", "erase message N"),
    ("/invite USER", "add a member"),
    ("/remove USER", "remove a member"),
    ("/quit", "leave, as Ctrl-C and Ctrl-D do"),
    ("//TEXT", "send a message that begins with a slash"),
];

#[derive(Debug, thiserror::Error)]
pub(super) enum RequestError {
    #[error("expected {0}")]
    Usage(&'static str),
    #[error("there is no such command; /help lists them, and // begins a message with a slash")]
    Unknown,
    #[error(r#"expected a JSON object such as {{"body":"Hello"}}: {0}"#)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Input(#[from] InputError),
    #[error(transparent)]
    Client(#[from] tigerchat_client::Error),
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Request<'a> {
    /// A method of the protocol, and its parameters.
    Send(String, Json),
    Join(&'a str),
    Direct(Vec<&'a str>),
    Create(&'a str, Vec<&'a str>),
    Rooms,
    Who,
    More,
    Help,
    Quit,
}

impl<'a> Request<'a> {
    pub(super) fn from_text(line: &'a str, room: &str) -> Result<Self, RequestError> {
        let send = |method: &str, mut params: Value| {
            params["room"] = room.into();
            Ok(Self::Send(method.into(), Json::of(&params)?))
        };
        if !line.starts_with('/') || line.starts_with("//") {
            return send("publish", json!({"body": {"text": line.strip_prefix('/').unwrap_or(line)}}));
        }
        let (command, rest) = first_word(line);
        let (words, (number, text)) = (rest.split_whitespace().collect::<Vec<_>>(), first_word(rest));
        let seq = number.trim_start_matches('#').parse::<u64>().ok().filter(|seq| *seq > 0);
        match (command, seq, &words[..]) {
            ("/join", _, [room]) => Ok(Self::Join(room)),
            ("/dm", _, [_, ..]) => Ok(Self::Direct(words)),
            ("/create", _, [room, users @ ..]) => Ok(Self::Create(room, users.to_vec())),
            ("/rooms", _, []) => Ok(Self::Rooms),
            ("/who", _, []) => Ok(Self::Who),
            ("/more", _, []) => Ok(Self::More),
            ("/help", ..) => Ok(Self::Help),
            ("/quit", _, []) => Ok(Self::Quit),
            ("/reply", Some(seq), [_, _, ..]) => {
                send("publish", json!({"parent": seq, "body": {"text": text}}))
            }
            ("/edit", Some(seq), [_, _, ..]) => send("edit", json!({"seq": seq, "body": {"text": text}})),
            ("/react", Some(seq), [_, emoji]) => send("react", json!({"seq": seq, "emoji": emoji})),
            ("/erase", Some(seq), [_]) => send("erase", json!({"seq": seq})),
            ("/invite", _, [user]) => send("member_set", json!({"user": user, "role": "member"})),
            ("/remove", _, [user]) => send("member_remove", json!({"user": user})),
            _ => {
                let known = COMMANDS.iter().find(|(form, _)| first_word(form).0 == command);
                Err(known.map_or(RequestError::Unknown, |(form, _)| RequestError::Usage(form)))
            }
        }
    }

    /// An object has a method's parameters. `method` defaults to `publish`, and `room` to the current one.
    pub(super) fn from_json(line: &str, room: &str) -> Result<Self, RequestError> {
        let mut params: BTreeMap<String, Json> = serde_json::from_str(line)?;
        let method = params.remove("method").map_or(Ok("publish".into()), |method| method.parse())?;
        params.entry("room".into()).or_insert(Json::of(room)?);
        Ok(Self::Send(method, Json::of(&params)?))
    }
}

fn first_word(text: &str) -> (&str, &str) {
    text.split_once(char::is_whitespace).map_or((text, ""), |(word, rest)| (word, rest.trim_start()))
}

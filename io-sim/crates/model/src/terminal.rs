//! The client of the line protocol. A *visit* logs in, joins a room, reads its history, and tries what the user must be
//! refused. Then it follows the room like any subscriber.
//!
//! Invariant: a visit changes nothing, and no call is in flight meanwhile, so the state is exact. The reply to a line has
//! neither the op nor the time that the model would need for a write.

use std::collections::VecDeque;

use serde_json::{Value, json};

use crate::call::{Call, Login, When};
use crate::generator::Generator;
use crate::json::Members as _;
use crate::refusals::Refusals;
use crate::shards::Shards;
use crate::state::{EDIT, ERASURE, Entry, HANDSHAKE, MEMBER, MESSAGE, REACTION, Room};
use crate::streams::Stream;
use crate::{Setup, Verdict, require, writes};

pub(crate) const ERASED: &str = ": (erased)";
const PAGE: u64 = 3;
/// The starts of the lines that answer a command.
const ANSWERS: [&str; 6] = ["! ", "* you are ", "* joined ", "* floor ", "* sent ", "* erased"];

#[derive(Debug)]
pub(crate) struct Visit {
    pub(crate) room: String,
    pub(crate) login: Login,
    /// The unanswered commands. The first is in flight.
    script: VecDeque<(String, Refusals)>,
    page: Vec<String>,
}

/// What a line means for a visit.
#[derive(Debug)]
pub(crate) enum Progress {
    None,
    Answered,
    /// The connection is of no more use: the user may not join, or the error is not one of the room's.
    Ended {
        is_refused: bool,
    },
}

/// The name in `! 13001 room_unknown: ...`.
pub(crate) fn error_name(line: &str) -> Option<&str> {
    line.strip_prefix("! ")?.split([' ', ':']).nth(1)
}

impl Visit {
    pub(crate) fn plan(
        setup: &Setup,
        shards: &Shards,
        login: Login,
        token: &str,
        generator: &mut Generator,
    ) -> Option<Self> {
        let (state, ops) = (shards.latest(), shards.ops());
        let name = generator.pick_any(state.rooms.keys())?;
        let others = ops.0.iter().filter(|(shard, _)| **shard != 1);
        let floors = others.fold(ops.of(1).to_string(), |text, (shard, op)| format!("{text},{shard}:{op}"));
        let entered = state.enter(name, login.user(), login.is_admin());
        let mut script = VecDeque::from([
            (format!("login {token} {floors}"), Refusals::default()),
            (format!("join {name}"), entered.err().map(Refusals::only).unwrap_or_default()),
        ]);
        if let Ok(room) = entered {
            if generator.percent(20) {
                script.push_back((format!("login {token}"), Refusals::only("already_connected")));
            }
            // Only the answer to another command shows where a page ends.
            script.push_back((format!("history {PAGE}\nfloor"), Refusals::default()));
            let seq = generator.seq(room);
            let tries = [
                ("send hello".to_owned(), "publish", json!({"room": name})),
                (format!("reply {seq} hello"), "publish", json!({"room": name, "parent": seq})),
                (format!("erase {seq}"), "erase", json!({"room": name, "seq": seq})),
            ];
            for (line, method, members) in tries {
                let call = Call { login: login.clone(), method, members, ..Call::default() };
                let mut refusals = writes::refusals_in(room, &state.people, &call, When::ANY);
                refusals.when(!login.may("write", name), "forbidden");
                setup.tables.allow(&call, setup, &mut refusals);
                script.extend(refusals.is_certain().then_some((line, refusals)));
            }
        }
        Some(Self { room: name.clone(), login, script, page: Vec::new() })
    }

    /// The lines of the next command.
    pub(crate) fn command(&self) -> Option<&str> {
        self.script.front().map(|(line, _)| &**line)
    }

    /// Whether the command in flight could change something if it were executed late.
    pub(crate) fn may_write(&self) -> bool {
        let writes = |line: &str| !line.starts_with("login") && !line.starts_with("history");
        self.login.may("write", &self.room) && self.command().is_some_and(writes)
    }

    /// Judges a line that arrives while a command is in flight.
    pub(crate) fn judge(&mut self, shards: &Shards, line: &str) -> Verdict<Progress> {
        self.page.extend(line.starts_with('[').then(|| line.to_owned()));
        let is_answer = ANSWERS.iter().any(|start| line.starts_with(start));
        let Some((command, refusals)) = self.script.front().filter(|_| is_answer) else {
            return Ok(Progress::None);
        };
        let outcome = error_name(line).map_or(Ok(Value::Null), |name| Err(json!({"name": name})));
        let mut verdict = refusals.judge(&outcome).map(drop);
        // Limits and availability.
        let is_temporary = line.starts_with("! 11") || line.starts_with("! 12");
        if verdict.is_err() && (is_temporary || error_name(line) == Some("token_expired")) {
            return Ok(Progress::Ended { is_refused: false });
        }
        if command.starts_with("history") {
            verdict = verdict.and_then(|()| self.check_page(&shards.latest().rooms[&self.room]));
        }
        let (user, room) = (self.login.user(), &self.room);
        verdict
            .map_err(|it| it.within(format_args!("{user} typed {command:?} for {room} and got {line:?}")))?;
        if outcome.is_err() && command.starts_with("join") {
            return Ok(Progress::Ended { is_refused: true });
        }
        self.script.pop_front();
        Ok(Progress::Answered)
    }

    fn check_page(&self, room: &Room) -> Verdict {
        let [least, most] = [room.removed.1, room.removed.0].map(|removed| PAGE.min(room.head() - removed));
        require!((least..=most).contains(&(self.page.len() as u64)), "the page is {:?}", self.page);
        let mut newest = room.entries.iter().rev().zip(self.page.iter().rev());
        newest.try_for_each(|(entry, line)| {
            check_line(&self.room, entry, room.erased.contains(&entry.seq), line)
        })
    }

    /// What the connection is owed once all commands are answered.
    pub(crate) fn stream(&self, shards: &Shards) -> Stream {
        let (mut stream, state) =
            (Stream::new(self.login.clone()), shards.get(shards.home(&self.room)).latest());
        let (room, call) =
            (&state.rooms[&self.room], Call { members: json!({"room": self.room}), ..Call::default() });
        stream.subscribed(&call, state.op, &json!({"epoch": room.epoch, "next": room.head() + 1}));
        stream.lacks_inbox = true;
        stream
    }
}

/// Checks an entry as a line shows it.
pub(crate) fn check_line(room: &str, entry: &Entry, is_erased: bool, line: &str) -> Verdict {
    let Entry { seq, parent, body, .. } = entry;
    let author = entry.author_that(|it| line.starts_with(&format!("[{room} #{seq}] {it}")));
    let (text, json) = match entry.kind {
        _ if is_erased => (ERASED.into(), None),
        MESSAGE => (format!(": {}", body.as_str().unwrap_or(body.text("text"))), None),
        ERASURE => (format!(" erased #{}", body.number("erased")), None),
        EDIT if body["mls"].is_string() => (format!(" edited #{parent}: "), Some(body)),
        EDIT => (format!(" edited #{parent}: {}", body.text("text")), None),
        REACTION => (format!(" reacted to #{parent}: "), Some(body)),
        HANDSHAKE => (" sent a handshake".into(), None),
        MEMBER => (" changed a member: ".into(), Some(body)),
        _ => (" changed the room: ".into(), Some(body)),
    };
    let start = format!("[{room} #{seq}] {author}{text}");
    let fits =
        |rest: &str| json.map_or(rest.is_empty(), |body| rest.parse::<Value>().is_ok_and(|it| it == *body));
    require!(
        line.strip_prefix(&start).is_some_and(fits),
        "expected {start}{}",
        json.map(Value::to_string).unwrap_or_default()
    );
    Ok(())
}

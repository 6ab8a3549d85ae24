//! The writes of the backend and the bridge, and what the bridge was told of retention. The checkers learn from them
//! what a fork or retention may have taken away.

use std::collections::BTreeMap;
use std::ops::Range;

use io_sim::application::number;
use serde_json::Value;

use crate::ledger::{ROOMS, draft_in_body};

const METHODS: [&str; 4] = ["publish", "edit", "react", "erase"];
const DENIALS: [&str; 3] = ["forbidden", "not_member", "banned"];

/// A command with all its attempts between two forks.
#[derive(Debug)]
pub(crate) struct Write {
    pub(crate) room: usize,
    pub(crate) is_erasure: bool,
    /// The user whose reaction it takes back.
    pub(crate) withdrawn_by: Option<String>,
    /// The entry that it changes, or zero.
    pub(crate) target: u64,
    pub(crate) draft: Option<usize>,
    /// The number of forks before it.
    pub(crate) forks: usize,
    /// Null unless it was acknowledged.
    pub(crate) result: Value,
    /// The user whom the cluster has denied the right to it.
    pub(crate) denied_user: Option<String>,
}

#[derive(Debug, Default)]
pub(crate) struct Writes {
    /// When the application has learned of each fork.
    pub(crate) forked_at: Vec<u64>,
    /// By room, the entries that had expired when the bridge asked for them.
    pub(crate) gaps: [Vec<Range<u64>>; 3],
    /// By room, the highest first entry that the bridge had been told of at the last fork.
    pub(crate) first_at_fork: [u64; 3],
    /// By room, the first entry when the bridge first read a page after the last fork, with its present database.
    pub(crate) first_after_fork: [Option<u64>; 3],
    /// By room, whether it has. Until then it only looks for its position, and begins again after a crash.
    has_read_page: [bool; 3],
    /// By room, the highest first entry at which a rebuild of the database has found that entries had expired.
    pub(crate) first_at_rebuild: [Option<u64>; 3],
    /// By room, the highest first entry that the bridge has been told of.
    pub(crate) first: [u64; 3],
    /// By the number of forks and the key.
    all: BTreeMap<(usize, String), Write>,
}

fn room_of(params: &Value) -> Option<usize> {
    ROOMS.iter().position(|it| params["room"] == *it)
}

impl Writes {
    pub(crate) fn forks(&self) -> usize {
        self.forked_at.len()
    }

    pub(crate) fn of_room(&self, room: usize) -> impl Iterator<Item = &Write> {
        self.all.values().filter(move |it| it.room == room)
    }

    pub(crate) fn on_fork(&mut self, now: u64) {
        self.forked_at.push(now);
        self.first_at_fork = self.first;
        self.first_after_fork = [None; 3];
        self.has_read_page = [false; 3];
    }

    /// The database may have a position in a lost history, so the bridge meets the fork again.
    pub(crate) fn on_older_database(&mut self) {
        self.first_after_fork = [None; 3];
        self.has_read_page = [false; 3];
    }

    /// The bridge is rebuilding this room's link.
    pub(crate) fn note_rebuild(&mut self, room: &Value) {
        let room = ROOMS.iter().position(|it| room == *it).expect("there is no other room");
        let first = self.gaps[room].last().map(|it| it.end);
        // A fork moves the first entry back, but what an earlier rebuild has passed over stays handled.
        self.first_at_rebuild[room] = self.first_at_rebuild[room].max(first);
    }

    /// Takes any command, with its reply or with null.
    pub(crate) fn note(&mut self, command: &Value, reply: &Value) {
        let Some(method) = METHODS.into_iter().find(|it| command[it].is_object()) else { return };
        let params = &command[method];
        let key = params.get("key").or(params.get("idempotency_key")).unwrap_or(params).to_string();

        let forks = self.forks();
        let write = self.all.entry((forks, key)).or_insert_with(|| Write {
            room: room_of(params).expect("there is no other room"),
            is_erasure: method == "erase",
            withdrawn_by: command["as"].as_str().filter(|_| params["remove"] == true).map(String::from),
            target: number(&params["seq"]),
            draft: draft_in_body(&params["body"]),
            forks,
            result: Value::Null,
            denied_user: None,
        });
        if let Some(result) = reply.get(method) {
            write.result = result.clone();
        }
        if DENIALS.iter().any(|it| reply["error"]["name"] == *it) {
            write.denied_user = command["as"].as_str().map(String::from);
        }
    }

    /// Takes any command of the bridge, with its reply.
    pub(crate) fn note_retention(&mut self, command: &Value, reply: &Value) {
        let query = &command["history"];
        let Some(room) = room_of(query) else { return };
        let is_gone = reply["error"]["name"] == "position_gone";
        let first = number(if is_gone { &reply["error"]["seq"] } else { &reply["history"]["first"] });

        self.first[room] = self.first[room].max(first);
        if self.forks() > 0 && first > 0 && !self.has_read_page[room] {
            self.first_after_fork[room] = Some(first);
            self.has_read_page[room] = query["limit"] != 1;
        }

        // With a limit of one, it only looks an entry up. After a fork, that is also how it finds its position.
        if is_gone && (query["limit"] != 1 || self.forks() > 0) {
            self.gaps[room].push(number(&query["from"])..first);
        }
    }
}

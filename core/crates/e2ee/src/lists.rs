//! The members of a room's audiences, as lists that can travel with copied texts.
//!
//! Invariant: a list is stored under the digest that this device has computed of it, so its source cannot change an audience.
//! A large audience is a Merkle tree, whose inner lists have the ids of further lists.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::answers::AUDIENCE_ID_BYTES;
use crate::api::{Text, Write};
use crate::envelope::{digest, hex};
use crate::storage::{Records, Table};

/// A list that is in use is written again once in this many entries.
const LEASE: u64 = 1_000;
/// The bytes of an encoded list.
pub(crate) const LINE_MAX: usize = 1_024;
const BRANCHES: u8 = 4;
/// With this many lists, a room takes no more from messages and answers.
const LISTS_MAX: usize = 10_000;

#[derive(Clone, Serialize, Deserialize)]
struct List {
    /// A member's name has a space, and the id of a list has none.
    names: Vec<String>,
    /// No text after this sequence names it.
    until: u64,
}

pub(crate) struct Lists {
    by_id: Table<List>,
}

fn id_of(names: &[String]) -> String {
    let digests = Vec::from_iter(names.iter().flat_map(|it| digest(it.as_bytes())));
    hex(&digest(&digests)[..AUDIENCE_ID_BYTES])
}

fn encode(names: &[String]) -> String {
    serde_json::to_string(names).expect("it has no map") + "\n"
}

fn decode(line: &str) -> Option<Vec<String>> {
    serde_json::from_str(line).ok().filter(|_| line.len() <= LINE_MAX)
}

pub(crate) fn id_of_line(line: &str) -> String {
    id_of(&decode(line).unwrap_or_default())
}

/// Joins as many of the first lines as fit this many bytes.
pub(crate) fn join_fitting(lines: &[String], space: usize) -> String {
    let mut joined = String::new();
    for line in lines {
        if joined.len() + line.len() > space {
            break;
        }
        joined.push_str(line);
    }
    joined
}

impl Lists {
    pub(crate) fn load(records: &mut Records, prefix: String) -> Self {
        Self { by_id: Table::load(records, prefix) }
    }

    pub(crate) fn save(&mut self, writes: &mut Vec<Write>) {
        self.by_id.save(writes);
    }

    pub(crate) fn expire(&mut self, first: u64) {
        if self.by_id.values().all(|it| it.until >= first) {
            return;
        }

        // A text extends only the lease of its tree's root.
        let leased = self.by_id.iter().filter(|(_, it)| it.until >= first);
        for id in self.reachable(leased.map(|(id, _)| id.clone()).collect()) {
            self.extend_lease(&id, first);
        }
        self.by_id.remove_all(&|it| it.until < first);
    }

    pub(crate) fn is_leased(&self, id: &str, seq: u64) -> bool {
        self.by_id.get(id).is_some_and(|it| seq <= it.until)
    }

    pub(crate) fn extend_lease(&mut self, id: &str, seq: u64) {
        if let Some(list) = self.by_id.get(id).filter(|it| it.until < seq).cloned() {
            self.by_id.insert(id.into(), List { until: seq.saturating_add(LEASE), ..list });
        }
    }

    fn insert(&mut self, names: Vec<String>, seq: u64) -> String {
        let id = id_of(&names);
        if self.by_id.contains_key(&id) {
            self.extend_lease(&id, seq);
        } else {
            self.by_id.insert(id.clone(), List { names, until: seq.saturating_add(LEASE) });
        }
        id
    }

    /// Returns the id of the audience with these members.
    pub(crate) fn record(&mut self, names: &BTreeSet<String>, seq: u64) -> String {
        self.record_branch(names.iter().cloned().collect(), 0, seq)
    }

    /// A name's digest chooses its branch, so a change of one member leaves most lists as they are.
    fn record_branch(&mut self, names: Vec<String>, depth: u32, seq: u64) -> String {
        if names.len() == 1 || encode(&names).len() <= LINE_MAX {
            return self.insert(names, seq);
        }

        let mut branches = [const { Vec::new() }; BRANCHES as usize];
        for name in names {
            let branch = digest(format!("{depth} {name}").as_bytes())[0] % BRANCHES;
            branches[usize::from(branch)].push(name);
        }
        let ids = branches.map(|it| self.record_branch(it, depth + 1, seq));
        self.insert(ids.into(), seq)
    }

    /// Takes another device's lists for texts up to this sequence.
    pub(crate) fn import(&mut self, lines: &str, seq: u64) {
        for names in lines.lines().filter_map(decode) {
            self.insert(names, seq);
        }
    }

    /// Lists stay in memory, so a member must not be able to add them without end.
    pub(crate) fn import_bounded(&mut self, lines: &str, seq: u64) {
        if self.by_id.len() < LISTS_MAX {
            self.import(lines, seq);
        }
    }

    /// The ids of the known lists of these audiences, each before its branches.
    fn reachable(&self, mut pending: Vec<String>) -> Vec<String> {
        let mut seen = BTreeSet::new();
        let mut ids = Vec::new();
        while let Some(id) = pending.pop() {
            if let Some(list) = self.by_id.get(&id).filter(|_| seen.insert(id.clone())) {
                pending.extend(list.names.iter().filter(|it| !it.contains(' ')).cloned());
                ids.push(id);
            }
        }
        ids
    }

    pub(crate) fn has_member(&self, audiences: &[String], matches: &dyn Fn(&str) -> bool) -> bool {
        self.reachable(audiences.into()).iter().any(|id| self.by_id[id].names.iter().any(|it| matches(it)))
    }

    /// The encoded lists of these audiences.
    pub(crate) fn lines(&self, audiences: Vec<String>) -> Vec<String> {
        let ids = self.reachable(audiences);
        ids.iter().map(|id| encode(&self.by_id[id].names)).filter(|it| it.len() <= LINE_MAX).collect()
    }

    pub(crate) fn lines_of(&self, texts: &[Text]) -> Vec<String> {
        let mut audiences = Vec::new();
        texts.iter().for_each(|it| audiences.extend_from_slice(&it.audiences));
        self.lines(audiences)
    }
}

//! What a subscription with `"reactions":"counts"` must learn of the entries that it does not get.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::json::{self, Members as _};
use crate::shards::Versions;
use crate::state::{ERASURE, Entry, MEMBER, REACTION, Room, plain_emoji};
use crate::{Verdict, Violation, require};

#[derive(Debug, Default)]
pub(crate) struct Counts {
    user: String,
    thread: u64,
    counted: u64,
    /// The `as_of` of each message's last totals.
    totals: BTreeMap<u64, u64>,
    /// The position of the last summary with `members_changed`.
    members_changed: u64,
}

impl Counts {
    pub(crate) fn new(user: &str, thread: u64, counted: u64) -> Self {
        Self { user: user.into(), thread, counted, ..Self::default() }
    }

    fn is_of_another(&self, entry: &Entry) -> bool {
        match entry.kind {
            REACTION => entry.author != self.user,
            MEMBER => entry.body.text("user") != self.user,
            _ => false,
        }
    }

    /// Whether an entry is no event. An erased change of a member names no user, but it may have been sent before its
    /// erasure: then it is the one that has `arrived`.
    pub(crate) fn leaves_out(&self, room: &Room, entry: &Entry, arrived: u64) -> bool {
        self.is_of_another(entry)
            || (entry.kind == MEMBER && room.erased.contains(&entry.seq) && entry.seq != arrived)
    }

    /// Judges all of a summary but its position. No room of the model is large enough for `stale`.
    pub(crate) fn judge(&mut self, versions: &Versions, name: &str, room: &Room, summary: &Value) -> Verdict {
        let position = summary.number("seq");
        summary.has("stale", Value::Null)?;
        if summary["members_changed"] == true {
            self.members_changed = position;
        }

        for totals in json::items(&summary["messages"]) {
            let message = totals.number("seq");
            let as_of =
                totals.has_between("as_of", self.totals.get(&message).map_or(1, |last| *last), position)?;
            for entry in &room.entries[as_of as usize..position as usize] {
                let is_own = entry.kind == REACTION && entry.parent == message && !self.is_of_another(entry);
                require!(!is_own && entry.kind != ERASURE, "totals are older than entry {}", entry.seq);
            }

            let mut states = versions.since(0).filter_map(|state| state.rooms.get(name));
            let then = states.find(|it| it.epoch == room.epoch && it.head() == as_of);
            let then = then.ok_or(Violation(format!("the room has never had the head {as_of}")))?;
            check_totals(then, totals, message <= room.removed.1)?;
            self.totals.insert(message, as_of);
        }

        let counted = summary.has_between("counted", self.counted, position)?;
        self.check_covered(room, counted)?;
        self.counted = counted;
        Ok(())
    }

    /// Checks that summaries have covered the entries up to `last`.
    pub(crate) fn check_covered(&self, room: &Room, last: u64) -> Verdict {
        let entries = room.entries.iter().take(last as usize).skip(self.counted as usize);
        for entry in entries.filter(|entry| entry.parent >= self.thread) {
            let is_covered = match entry.kind {
                REACTION => entry.seq <= room.removed.1 || self.totals.get(&entry.parent) >= Some(&entry.seq),
                _ => !self.is_of_another(entry) || self.members_changed >= entry.seq,
            };
            require!(is_covered, "no summary has covered entry {}", entry.seq);
        }
        Ok(())
    }
}

fn check_totals(room: &Room, totals: &Value, may_have_expired: bool) -> Verdict {
    let mut expected = BTreeMap::<String, u64>::new();
    for (_, emoji, _) in room.reactions.iter().filter(|(message, ..)| *message == totals.number("seq")) {
        *expected.entry(emoji.clone()).or_default() += 1;
    }

    let listed = json::items(&totals["reactions"]);
    let found: BTreeMap<_, _> =
        listed.iter().map(|it| (plain_emoji(it.text("emoji")), it.number("count"))).collect();
    let is_right = found == expected && listed.len() == found.len();
    require!(is_right || (may_have_expired && listed.is_empty()), "{totals} should have {expected:?}");
    Ok(())
}

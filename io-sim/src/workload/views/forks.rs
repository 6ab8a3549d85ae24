//! Recoveries and restores that a proxy imitates, so that clients meet them in runs with one shard.
//!
//! For a while, the proxy gives each pushed entry a false chain value and a false count of replies. Those entries are a
//! history that is then lost: the proxy takes a new cluster id, and checks positions as an edge does.
//!
//! Invariant: a fork follows the last false entry before an audit, so a correct client then has none.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tigerchat_client_sim::ErrorCode;

use super::proxy::{Command, PUSHES_WITH_OP, error};
use super::turn::{Turn, number, text};
use crate::world::SHARD;

/// How the chain value of a false entry begins. The number of its history follows, in four digits.
const FALSE_CHAIN: &str = "deaddeaddead";
const FALSE_REPLIES: u64 = 999;

/// The end of a history.
struct Loss {
    /// The last op that is kept.
    op: u64,
    /// The first false entry of each room, by name and epoch.
    firsts: BTreeMap<(String, u64), u64>,
}

/// A history's number is its cluster id.
#[derive(Default)]
pub(super) struct Forks {
    /// By history. The next one is current.
    losses: Vec<Loss>,
    /// What the current history is going to lose.
    doomed: Option<Loss>,
    /// The history that began with the last restore.
    restored: usize,
    /// The id that the client had before it learned of a recovery, until it connects again.
    former_id: Option<usize>,
    /// The highest op that the client has had. The real shard loses nothing, so its floor must not fall.
    floor: u64,
    has_diverged: bool,
}

impl Forks {
    fn current(&self) -> usize {
        self.losses.len()
    }

    pub(super) fn has_forked(&self) -> bool {
        self.current() > 0
    }

    /// Whether the client has had a reason to report a restore.
    pub(super) fn has_voided_positions(&self) -> bool {
        self.restored > 0 || self.has_diverged
    }

    pub(super) fn begin_false_history(&mut self) {
        self.doomed.get_or_insert(Loss { op: self.floor, firsts: BTreeMap::new() });
    }

    /// Loses the false entries. Returns whether it has forked, after which the connection must end.
    pub(super) fn fork(&mut self, turn: &mut Turn<'_, '_>) -> bool {
        let Some(loss) = self.doomed.take() else { return false };
        turn.note(format_args!("loses the entries from {:?}", loss.firsts));
        self.losses.push(loss);
        if turn.percent(30) {
            self.restored = self.current();
        }
        true
    }

    /// Changes a frame of the edge, and its text. The text of an entry's body stays as it is.
    pub(super) fn falsify(&mut self, frame: &mut Value, frame_text: &mut String) {
        let current = self.current();
        if let Some(welcome) = frame.get_mut("connect") {
            welcome["cluster"] = json!(current.to_string());
            welcome["recoveries"] = json!(current - self.restored);
            *frame_text = frame.to_string();
            return;
        }

        self.floor =
            PUSHES_WITH_OP.iter().map(|name| number(&frame["push"][name]["op"])).fold(self.floor, u64::max);
        let Some(loss) = self.doomed.as_mut().filter(|_| frame["push"]["event"].is_object()) else { return };
        let room = text(&frame["push"]["room"]).to_owned();
        let entry = &frame["push"]["event"];
        let first = loss.firsts.entry((room, number(&entry["epoch"]))).or_insert(u64::MAX);
        *first = number(&entry["seq"]).min(*first);

        let mark = false_chain(current);
        let true_start = format!(r#""chain":"{}"#, &text(&entry["chain"])[..mark.len()]);
        let false_start = format!(r#""replies":{FALSE_REPLIES},"chain":"{mark}"#);
        assert!(frame_text.contains(&true_start), "an edge writes JSON without spaces");
        *frame_text = frame_text.replacen(&true_start, &false_start, 1);
        *frame = serde_json::from_str(frame_text).expect("it is still JSON");
    }

    /// Refuses a command, or else removes from it what the real edge does not know.
    pub(super) fn check(&mut self, turn: &mut Turn<'_, '_>, command: &mut Command) -> Option<Value> {
        let params = &mut command.params;
        if command.method == "connect" {
            let floor = &mut params["floors"][SHARD.0.to_string()];
            self.floor = self.floor.max(number(floor));
            *floor = json!(self.floor.to_string());
            return self.check_id(turn, take_id(params)?);
        }

        // The real shard has lost nothing, so each number of a write still names its entry.
        take_id(params);

        let room = text(&params["room"]).to_owned();
        self.check_position(turn, room, params.get_mut("since")?)
    }

    fn check_id(&mut self, turn: &mut Turn<'_, '_>, seen: usize) -> Option<Value> {
        let former_id = self.former_id.take();
        if seen == self.current() {
            // The answer of an edge that has yet to learn of the recovery.
            return former_id.filter(|_| turn.percent(30)).map(replaced_by);
        }

        let mut refusal = replaced_by(self.current());
        if seen >= self.restored {
            refusal["forks"] = json!([{"shard": SHARD.0, "op": self.losses[seen].op.to_string()}]);
            self.former_id = Some(seen);
        }
        Some(refusal)
    }

    fn check_position(&mut self, turn: &Turn<'_, '_>, room: String, since: &mut Value) -> Option<Value> {
        let seen = take_id(since).unwrap_or(self.current());
        if seen < self.restored {
            return Some(error(ErrorCode::ClusterReplaced, 0));
        }

        let chain = text(&since["chain"]);
        let is_false = chain.starts_with(FALSE_CHAIN);
        if chain.starts_with(&false_chain(self.current())) {
            since["chain"] = Value::Null;
            return None;
        }
        if !chain.is_empty() && !is_false {
            return None;
        }

        let oldest = turn.scene.rooms.firsts().get(&*room).copied().unwrap_or(0);
        let incarnation = (room, number(&since["epoch"]));
        let firsts = self.losses[seen..].iter().filter_map(|loss| loss.firsts.get(&incarnation).copied());
        match firsts.min().filter(|first| *first <= number(&since["seq"])) {
            None if !is_false => None,
            Some(first) if first >= oldest && !self.is_before_restore(chain) => {
                let mut refusal = error(ErrorCode::PositionRetracted, 0);
                refusal["seq"] = json!(first.to_string());
                Some(refusal)
            }
            first => {
                // Without a first entry, the client has given a wrong id, unless there was a restore.
                self.has_diverged |= first.is_some();
                Some(error(ErrorCode::PositionDiverged, 0))
            }
        }
    }

    fn is_before_restore(&self, chain: &str) -> bool {
        (0..self.restored).any(|history| chain.starts_with(&false_chain(history)))
    }
}

fn false_chain(history: usize) -> String {
    format!("{FALSE_CHAIN}{history:04}")
}

fn take_id(fields: &mut Value) -> Option<usize> {
    Some(number(&fields.as_object_mut()?.remove("cluster")?) as usize)
}

fn replaced_by(history: usize) -> Value {
    let mut refusal = error(ErrorCode::ClusterReplaced, 0);
    refusal["cluster"] = json!(history.to_string());
    refusal
}

//! The fields that name entries and positions.

use serde_json::{Value, json};

use super::{Context, EMOJIS, Generator};
use crate::call::Call;
use crate::request::POSITIONS;
use crate::state::{MESSAGE, Room};

impl Generator {
    /// A recent entry of any kind, a recent message, or a position beyond the head.
    pub(crate) fn seq(&mut self, room: &Room) -> u64 {
        match self.below(20) {
            0 => room.head() + 1 + self.below(2),
            1..9 => self.message(room),
            _ => room.head().saturating_sub(self.below(10)).max(1),
        }
    }

    pub(super) fn position(&mut self, room: &Room, call: &Call) -> u64 {
        if call.gives("thread") { 1 + self.below(3) } else { self.seq(room) }
    }

    pub(super) fn message(&mut self, room: &Room) -> u64 {
        let messages = room.entries.iter().rev().filter(|entry| entry.kind == MESSAGE).take(4);
        self.pick_any(messages.map(|entry| entry.seq)).unwrap_or(room.head() + 1_000)
    }

    pub(super) fn time(&mut self, room: &Room, chance: u64) -> Option<Value> {
        let time = self
            .pick_any(room.entries.iter().filter_map(|entry| entry.time))
            .filter(|_| self.percent(chance));
        time.map(|time| (time + self.below(2)).to_string().into())
    }

    /// A position with its chain value, or with a wrong one.
    fn chained_position(&mut self, room: &Room) -> Option<Value> {
        let entry = room.entry(self.seq(room))?;
        let chain = if self.percent(60) { entry.chain.clone()? } else { "1".repeat(64) };
        entry.chain.is_some().then(|| json!({"epoch": room.epoch, "seq": entry.seq, "chain": chain}))
    }

    /// The members that name entries, or choose among them.
    pub(super) fn of_entries(
        &mut self,
        context: Context<'_>,
        room: &Room,
        call: &Call,
        name: &str,
    ) -> Option<Value> {
        match name {
            "seq" if ["read", "receipt"].contains(&call.method) && self.percent(40) => None,
            "seq" => {
                let own = room.entries.iter().rev().filter(|entry| entry.author == call.user()).take(4);
                let own = self
                    .pick_any(own.map(|it| it.seq))
                    .filter(|_| call.method != "react" && self.percent(50));
                let message = (call.method == "react" && self.percent(70)).then(|| self.message(room));
                Some(own.or(message).unwrap_or_else(|| self.seq(room)).into())
            }
            "parent" => self.percent(35).then(|| self.seq(room).into()),
            "thread" => self.percent(if call.method == "read" { 25 } else { 12 }).then(|| {
                let parents = room.entries.iter().filter(|it| it.kind == MESSAGE && it.parent > 0);
                self.pick_any(parents.map(|reply| reply.parent)).unwrap_or_else(|| self.message(room)).into()
            }),
            "from" | "before" | "around" => self.percent(14).then(|| self.position(room, call).into()),
            "since_time" | "until_time" => self.time(room, 14),
            "current" => self.percent(60).then(|| self.percent(90).into()),
            "replies" => {
                self.percent(if call.gives("thread") { 3 } else { 25 }).then(|| self.percent(10).into())
            }
            "around_unread" => {
                let has_position = POSITIONS.iter().any(|name| call.gives(name)) || call.gives("until_time");
                self.percent(if has_position { 2 } else { 45 }).then(|| self.percent(90).into())
            }
            "emoji" => Some(self.pick(&EMOJIS).into()),
            "remove" => self.percent(35).then(|| self.percent(90).into()),
            "since" if context.setup.focuses && self.percent(15) => self.chained_position(room),
            "since" => self.percent(50).then(|| {
                match context.auditor.positions.get(&(call.client, call.room().into())) {
                    Some((epoch, seq)) => json!({"epoch": epoch, "seq": seq}),
                    None => json!({"seq": self.seq(room) - 1}),
                }
            }),
            "last" => self.percent(if call.gives("since") { 3 } else { 60 }).then(|| self.below(4).into()),
            "immutable" if context.may_expire(room) && self.percent(60) => Some(true.into()),
            "presence" => self.percent(60).then(|| self.pick(&["users", "counts", "counts", "none"]).into()),
            "reactions" => {
                self.percent(60).then(|| self.pick(&["entries", "counts", "counts", "counts"]).into())
            }
            "counted" => {
                let resumes_counts = call.gives("since") && call.text("reactions") == "counts";
                self.percent(if resumes_counts { 70 } else { 1 }).then(|| self.below(room.head() + 2).into())
            }
            _ => self.of_rooms(room, call, name),
        }
    }
}

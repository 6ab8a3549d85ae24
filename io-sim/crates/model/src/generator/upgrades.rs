//! The calls before an upgrade from release 2.

use serde_json::json;

use super::{Context, EMOJIS, Generator};
use crate::call::{Call, WRITES};
use crate::state::MESSAGE;

const EARLY_CALLS: u32 = 60;

impl Generator {
    pub(crate) fn expect_upgrade(&mut self) {
        self.early_calls = Some(EARLY_CALLS);
    }

    pub(crate) fn has_early_calls(&self) -> bool {
        self.early_calls > Some(0)
    }

    pub(crate) fn choose_early(&mut self, context: Context<'_>) -> Call {
        self.early_calls = self.early_calls.map(|left| left.saturating_sub(1));
        Call { is_early: true, ..self.choose_addition(context) }
    }

    /// A call that adds members, a thread, an edit or a reaction, under the same rules as in release 2.
    pub(crate) fn choose_addition(
        &mut self,
        Context { client, login, now, floors, auditor, .. }: Context<'_>,
    ) -> Call {
        let (name, body) = (self.pick(self.focus.rooms()), json!({"text": self.text()}));
        let room = auditor.shards.latest().rooms.get(&self.name(name));
        let message =
            self.pick_any(room.into_iter().flat_map(|room| &room.entries).filter(|it| it.kind == MESSAGE));
        let (method, mut members) = match (message, self.below(10)) {
            _ if login.token.is_short() => ("members", json!({})),
            _ if room.is_none() => ("room_create", json!({"kind": "open", "members": self.first_members()})),
            (Some(it), 0..4) if it.author == login.user() => ("edit", json!({"seq": it.seq, "body": body})),
            (Some(it), 0..7) => ("react", json!({"seq": it.seq, "emoji": self.pick(&EMOJIS[1..])})),
            (Some(it), 7) => ("publish", json!({"parent": it.seq, "body": body})),
            _ => ("publish", json!({"body": body})),
        };
        members["room"] = self.name(name).into();
        if WRITES.contains(&method) {
            members["key"] = format!("{:032x}", u128::from(now) << 80 | u128::from(self.serial)).into();
        }
        Call { client, login: login.clone(), method, members, floors: floors.clone(), ..Call::default() }
    }
}

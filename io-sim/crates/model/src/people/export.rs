//! Exports. Each item must be true in its round, and the last page must complete all that has been true since the first.

use std::collections::BTreeSet;

use serde_json::Value;

use super::reports::REPORTS;
use crate::call::Call;
use crate::json::{self, Members as _};
use crate::reads::check_entry;
use crate::shards::{Floors, Shards};
use crate::state::{Role, State};
use crate::{Setup, Verdict, Violation, attention, require};

/// The pages up to a cursor.
#[derive(Clone, Debug, Default)]
pub(crate) struct Export {
    pub(crate) user: String,
    pub(crate) cursor: String,
    began: Floors,
    items: BTreeSet<Item>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Item {
    Room(String),
    Block(String),
    /// A room, an epoch and a sequence.
    Entry(String, u64, u64),
}

impl Item {
    fn entry(room: &str, position: &Value) -> Self {
        Self::Entry(room.into(), position.number("epoch"), position.number("seq"))
    }
}

impl Export {
    /// Judges a page, and returns the export after it unless that is complete.
    pub(crate) fn judge(
        earlier: Option<Self>,
        (setup, shards, start): (&Setup, &Shards, &Floors),
        call: &Call,
        page: &Value,
    ) -> Verdict<Option<Self>> {
        let user = call.text("user");
        let in_round = |room: &str, check: &dyn Fn(&State) -> Verdict| {
            let shard = shards.home(room);
            shards.judge_some(&State::default(), &[[shard, start.of(shard), u64::MAX]], check)
        };
        let mut export = if call.gives("after") {
            page.has("profile", Value::Null)?;
            earlier.expect("the cursor was chosen from it")
        } else {
            in_round("", &|state| state.people.check_profile(user, &page["profile"]))?;
            Self { user: user.into(), began: start.clone(), ..Self::default() }
        };
        for item in json::items(&page["rooms"]) {
            in_round(item.text("room"), &|state| check_room(state, user, item))?;
            export.items.insert(Item::Room(item.text("room").into()));
        }
        for item in json::items(&page["inbox"]) {
            in_round(item.text("room"), &|state| check_settings(state, user, item))?;
        }
        for item in json::items(&page["threads"]) {
            in_round(item.text("room"), &|state| attention::check_exported(state, user, item))?;
        }
        for blocked in json::names(&page["blocks"]) {
            in_round("", &|state| {
                require!(state.people.has_blocked(user, blocked), "{blocked} is not blocked");
                Ok(())
            })?;
            export.items.insert(Item::Block(blocked.into()));
        }
        for item in json::items(&page["entries"]) {
            in_round(item.text("room"), &|state| check_text(state, user, item))?;
            let is_new = export.items.insert(Item::entry(item.text("room"), &item["event"]));
            require!(is_new || shards.is_new(shards.home(item.text("room"))), "{item} has come before");
        }
        if page["more"] == true {
            return Ok(Some(Self { cursor: page.text("cursor").into(), ..export }));
        }
        export.check_complete(setup, shards).map(|()| None)
    }

    fn check_complete(&self, setup: &Setup, shards: &Shards) -> Verdict {
        for item in self.owed(setup, shards.latest()).difference(&self.items) {
            let shard =
                shards.home(if let Item::Room(room) | Item::Entry(room, ..) = item { room } else { "" });
            let mut states = shards.get(shard).since(shards.floor(&self.began, shard));
            require!(states.any(|state| !self.owed(setup, state).contains(item)), "{item:?} is missing");
        }
        Ok(())
    }

    /// What a state surely has of the user.
    fn owed(&self, setup: &Setup, state: &State) -> BTreeSet<Item> {
        let mut items: BTreeSet<_> =
            state.people.blocked_by(&self.user).map(|it| Item::Block(it.into())).collect();
        for (name, room) in &state.rooms {
            items.extend((room.standing(&self.user).role != Role::None).then(|| Item::Room(name.clone())));
            let retained = room.texts_of(&self.user).filter(|entry| entry.seq > room.removed.1);
            items.extend(retained.map(|entry| Item::Entry(name.clone(), room.epoch, entry.seq)));
        }
        let reports =
            state.people.reports.iter().filter(|it| it.call.user() == self.user && setup.kept.is_none());
        items.extend(reports.map(|report| Item::entry(REPORTS, &report.result)));
        items
    }
}

pub(super) fn check_room(state: &State, user: &str, item: &Value) -> Verdict {
    let standing = state.rooms.get(item.text("room")).map(|room| room.standing(user)).unwrap_or_default();
    require!(standing.role != Role::None, "the user has no role in {}", item["room"]);
    item.has("role", standing.role.name())?;
    item.has("read", standing.role.is_member().then_some(standing.marker))
}

fn check_settings(state: &State, user: &str, item: &Value) -> Verdict {
    let standing = state.rooms.get(item.text("room")).map(|room| room.standing(user)).unwrap_or_default();
    item.has("hidden", standing.hidden.map(|_| true))?;
    item.has("silenced", standing.is_silenced.then_some(true))
}

pub(super) fn check_text(state: &State, user: &str, item: &Value) -> Verdict {
    let (event, seq) = (&item["event"], item["event"].number("seq"));
    event.has("author", user).and(item.has("epoch", event.number("epoch")))?;
    if let Some(report) = state.people.report_in(item) {
        return report.check(event);
    }
    let room = state.rooms.get(item.text("room")).filter(|room| seq > room.removed.0);
    let found = room.and_then(|room| Some((room, room.texts_of(user).find(|entry| entry.seq == seq)?)));
    let (room, entry) =
        found.ok_or_else(|| Violation(format!("entry {seq} of {} has no text", item["room"])))?;
    check_entry(room, entry, event, false)
}

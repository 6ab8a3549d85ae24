//! A user's deletion, which ends a scene. A backend orders it, waits until it is done, and reads what is left.
//!
//! Invariant: only that backend calls meanwhile, so every other change since the last round is the deletion's.

mod effects;
mod epilogue;
mod forks;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

use serde_json::{Value, json};

use self::epilogue::Epilogue;
use self::forks::AcrossFork;
use super::export;
use crate::call::{Answer, Call, Token, When};
use crate::json::{self, Members as _};
use crate::refusals::Refusals;
use crate::state::{EDIT, ERASURE, MEMBER, REACTION, Role, Room, SECOND, SETTINGS, State};
use crate::writes;
use crate::{Setup, Verdict, reads, require};

const POLL: u64 = SECOND / 4;

#[derive(Debug)]
pub(crate) struct Deletion {
    user: String,
    erases: bool,
    keeps_settings: bool,
    /// The order gives the options of release 4, so all shards had that release.
    has_options: bool,
    /// The new owner of each room that gets one.
    appointed: BTreeMap<String, String>,
    epilogue: Epilogue,
    before: State,
    /// It lacks the deletion's own entries, and the retention that they cause.
    after: State,
    /// The calls that have no answer yet, and when the first may be made.
    script: VecDeque<Call>,
    due: u64,
    /// The time of the revocation in Unix milliseconds.
    revoked: Option<u64>,
    /// The room and the body of each new entry.
    added: BTreeSet<(String, String)>,
    /// The backend's writes for the time in which an edge works on the deletion.
    overlapping: Vec<Call>,
    /// The bodies of its new messages, by room and sequence.
    published: BTreeMap<(String, u64), Value>,
    /// The entries that it has tried to erase itself.
    contested: BTreeSet<(String, u64)>,
    /// The rooms of the overlapping writes, once those have begun.
    written: BTreeSet<String>,
    /// The result of the order.
    order: Option<Value>,
    across_fork: Option<AcrossFork>,
}

fn call(method: &'static str, members: Value) -> Call {
    Call { method, members, ..Call::default() }
}

fn read(method: &'static str, mut members: Value) -> Call {
    members["consistency"] = "linearizable".into();
    call(method, members)
}

fn poll(user: &str) -> Call {
    call("user_deletion", json!({"user": user}))
}

/// The calls that show what the deletion of a user has left of this state.
fn checks(state: &State, user: &str) -> Vec<Call> {
    let people = &state.people;
    let profiles = Vec::from_iter([user].into_iter().chain(people.profiles.keys().map(String::as_str)));
    let mut calls = vec![
        call("user_export", json!({"user": user})),
        read("devices", json!({"users": [user]})),
        read("users", json!({"users": profiles})),
    ];

    let acting = |user: &str, call| Call { acting: Some(user.into()), ..call };
    calls.extend(people.blocks.keys().map(|blocker| acting(blocker, read("blocks", json!({})))));
    for room in state.rooms.keys() {
        calls.extend(["members", "room_info", "history"].map(|it| read(it, json!({"room": room}))));
    }

    // Only a write shows that a block's copy has ended.
    calls.extend(people.blocked_by(user).map(|it| acting(it, call("direct_open", json!({"users": [user]})))));
    calls
}

fn without(mut state: State, user: &str, erases: bool, keeps_settings: bool) -> State {
    let people = state.people_mut();
    people.profiles.remove(user);
    people.devices.remove_all(user);
    people.blocks.remove(user);
    people.reports.retain(|report| !erases || report.call.user() != user);
    for room in state.rooms.values_mut().map(Rc::make_mut) {
        if room.standing(user).role.is_member() {
            room.standing_mut(user).role = Role::None;
        }
        if erases && !room.settings.is_immutable {
            let spares = keeps_settings && (room.kind == "open" || room.members().next().is_some());
            let erased = room.texts_of(user).filter(|entry| !spares || entry.kind != SETTINGS);
            for seq in erased.map(|entry| entry.seq).collect::<Vec<_>>() {
                writes::erase(room, seq);
            }
        }
    }
    state
}

impl Deletion {
    /// `order` has the members of `user_delete`.
    pub(crate) fn plan(state: &State, order: Value, overlapping: Vec<Call>) -> Self {
        let user = order.text("user").to_owned();
        let erases = order["erase"] == true;
        let has_options = order.get("keep_settings").is_some();
        let keeps_settings = order["keep_settings"] == true;
        let appointed = effects::appointments(state, &order);
        let mut script = VecDeque::from([
            call("user_delete", order.clone()),
            poll(&user),
            // A late retry starts nothing.
            call("user_delete", order),
            call("user_deletion", json!({"user": user, "after": "api.b", "rooms_after": "api.b"})),
        ]);
        script.extend(checks(state, &user));

        let before = state.clone();
        let mut after = without(state.clone(), &user, erases, keeps_settings);
        for (room, owner) in &appointed {
            after.room_mut(room).standing_mut(owner).role = Role::Owner;
        }

        Self {
            user,
            erases,
            keeps_settings,
            has_options,
            appointed,
            epilogue: Epilogue::default(),
            before,
            after,
            script,
            due: 0,
            revoked: None,
            added: BTreeSet::new(),
            overlapping,
            published: BTreeMap::new(),
            contested: BTreeSet::new(),
            written: BTreeSet::new(),
            order: None,
            across_fork: None,
        }
    }

    /// Makes the overlapping writes the next calls, if the script is between two polls. No call may be in flight.
    pub(crate) fn overlap(&mut self) {
        let polls = self.script.front().is_some_and(|it| it.method == "user_deletion");
        if polls && !self.overlapping.is_empty() {
            self.written.extend(self.overlapping.iter().map(|call| call.room().to_owned()));
            self.overlapping.drain(..).rev().for_each(|call| self.script.push_front(call));
            self.due = 0;
        }
    }

    /// The texts that a finished deletion has surely erased. It does not find those that retention has removed.
    pub(crate) fn erased_texts(&self, setup: &Setup) -> Vec<&str> {
        if !self.is_judged() || self.revoked.is_none() {
            return Vec::new();
        }

        let mut texts = vec![self.before.people.profile(&self.user).text("name")];
        if self.erases && setup.kept.is_none() {
            let keeps_all = |room: &&Rc<Room>| {
                room.removed.1 == 0 && room.settings.retain_bytes == 0 && !room.settings.retain_until_read
            };
            texts.extend(self.after.rooms.values().filter(keeps_all).flat_map(|room| room.erased_texts()));

            let reports = self.before.people.reports.iter().filter(|it| it.call.user() == self.user);
            texts.extend(reports.map(|it| it.call.text("reason")));
        }
        texts
    }

    pub(crate) fn next_call(&self, now: u64) -> Option<&Call> {
        self.script
            .front()
            .or(self.epilogue.next_call())
            .filter(|_| self.due <= now && !self.awaits_comparison())
    }

    pub(crate) fn is_judged(&self) -> bool {
        self.script.is_empty() && self.epilogue.next_call().is_none()
    }

    pub(crate) fn has_revoked(&self, token: &Token) -> bool {
        token.subject == self.user && Some(token.issued) < self.revoked
    }

    /// Judges the answer to the next call.
    pub(crate) fn judge(&mut self, setup: &Setup, call: &Call, answer: &Answer, now: u64) -> Verdict {
        let verdict = if self.script.pop_front().is_some() {
            let verdict = self.judge_outcome(setup, call, &answer.outcome, now);
            if self.script.is_empty()
                && setup.has_accounts
                && self.across_fork.is_none()
                && self.revoked.is_some()
            {
                self.epilogue = Epilogue::plan(setup, &self.after, &self.user);
            }
            verdict
        } else {
            self.epilogue.judge(setup, &answer.outcome)
        };
        verdict.map_err(|it| {
            it.within(format_args!("in the deletion of {}, {call} and got {answer}", self.user))
        })
    }

    fn judge_outcome(
        &mut self,
        setup: &Setup,
        call: &Call,
        outcome: &Result<Value, Value>,
        now: u64,
    ) -> Verdict {
        if call.method == "erase" {
            self.contested.insert((call.room().into(), call.members.number("seq")));
        }

        let mut refusals = Refusals::default();
        setup.tables.allow(call, setup, &mut refusals);
        // The deletion competes for the entry, and its own entries move retention on.
        for name in ["position_gone", "too_many_erasures"] {
            refusals.perhaps(call.method == "erase", name);
        }
        refusals.perhaps(call.method == "direct_open", "quota_exceeded");
        refusals.perhaps(call.gives("before"), "position_gone");
        let Some(result) = refusals.judge(outcome)? else {
            self.script.retain(|_| self.revoked.is_some());
            return Ok(());
        };
        if self.is_exact() {
            self.check_effects(call, result)?;
        }
        match call.method {
            "user_delete" => {
                self.order.get_or_insert_with(|| result.clone());
                result.has_known("duplicate", self.revoked.map(|_| true))?;
                result.has("before", *self.revoked.get_or_insert(result.number("before")))
            }
            "user_deletion"
                if matches!(result.text("state"), "waiting" | "running") && !call.gives("after") =>
            {
                self.script.push_front(call.clone());
                self.due = now + POLL;
                result.has_between("percent", 0, 99).and(result.has("erase", self.erases))
            }
            "user_deletion" if self.across_fork.is_some() => self.check_survival(result),
            "user_deletion" => self.check_result(call, result),
            "user_export" => self.check_export(call, result),
            "history" => self.check_history(call, result),
            "room_info" if result.number("first") == 1 => {
                let settings = &self.after.rooms[call.room()].settings;
                result.has("title", &*settings.title).and(result.has("meta", settings.meta.clone()))
            }
            "publish" => {
                self.published
                    .insert((call.room().into(), result.number("seq")), call.members["body"].clone());
                Ok(())
            }
            "room_delete" => {
                self.after.rooms.remove(call.room());
                self.script.retain(|it| it.room() != call.room());
                Ok(())
            }
            "room_info" | "direct_open" | "erase" => Ok(()),
            _ => reads::judge(&self.after, call, outcome, When::ANY),
        }
    }

    fn check_result(&self, call: &Call, result: &Value) -> Verdict {
        let (user, rooms) = (&*self.user, &self.before.rooms);
        result.has("state", "done").and(result.has("erase", self.erases))?;
        result.has("percent", 100_u64).and(result.has("more", false))?;
        let memberships = rooms.values().filter(|room| room.standing(user).role.is_member()).count();
        result.has_between("rooms_left", 0, memberships as u64)?;
        let texts =
            |it: &State| it.rooms.values().flat_map(|it| it.texts_of(user)).count() + it.people.reports.len();
        result.has_between("erased", 0, (texts(&self.before) - texts(&self.after)) as u64)?;
        let kept: Vec<_> = json::names(&result["kept"]).collect();
        let is_kept = |name: &str, room: &Room| {
            let removed = if kept.contains(&name) { room.removed.0 } else { room.removed.1 };
            self.erases && room.settings.is_immutable && room.texts_of(user).any(|entry| entry.seq > removed)
        };
        let expected =
            rooms.iter().filter(|(name, room)| name.as_str() > call.text("after") && is_kept(name, room));
        let expected: Vec<_> = expected.map(|(name, _)| name.as_str()).collect();
        require!(kept == expected, "expected {expected:?} to be kept");
        Ok(())
    }

    fn continue_with(&mut self, call: &Call, name: &str, value: Value) {
        self.script.push_front(call.clone());
        self.script[0].members[name] = value;
    }

    fn check_export(&mut self, call: &Call, page: &Value) -> Verdict {
        if page["more"] == true {
            self.continue_with(call, "after", page["cursor"].clone());
        }
        require!(json::items(&page["blocks"]).is_empty(), "a block is left");
        for item in json::items(&page["rooms"]) {
            self.check_rewound_room(item)
                .unwrap_or_else(|| export::check_room(&self.after, &self.user, item))?;
        }
        for item in json::items(&page["entries"]) {
            self.check_rewound_text(item)
                .unwrap_or_else(|| export::check_text(&self.after, &self.user, item))?;
        }
        Ok(())
    }

    fn check_history(&mut self, call: &Call, page: &Value) -> Verdict {
        let (before, after) = (&self.before.rooms[call.room()], &self.after.rooms[call.room()]);
        let items = json::items(&page["messages"]);
        for item in items {
            let Some(entry) = after.entry(item.number("seq")) else {
                self.check_added(call.room(), item)?;
                let added = match &mut self.across_fork {
                    Some(across) if item["author"] == "operator" && item.number("kind") == ERASURE => {
                        &mut across.repeated_erasures
                    }
                    _ => &mut self.added,
                };
                require!(added.insert((call.room().into(), item["body"].to_string())), "{item} is a repeat");
                continue;
            };
            // Retention may have removed the user's message before it was found.
            let may_stay =
                entry.kind == REACTION && entry.author != self.user && entry.parent < page.number("first");
            let room = if may_stay && item["erased"] != true { before } else { after };
            reads::check_entry(room, entry, item, room.erased.contains(&entry.seq))?;
        }
        if let Some(oldest) = items.first().filter(|_| page["older"] == true) {
            self.continue_with(call, "before", oldest.number("seq").into());
        }
        Ok(())
    }

    /// A new entry is the user's departure, the erasure of one of their texts, or a message of the backend.
    fn check_added(&self, name: &str, item: &Value) -> Verdict {
        if let Some(body) = self.published.get(&(name.into(), item.number("seq"))) {
            return item.has("body", body.clone());
        }

        let room = &self.before.rooms[name];
        let (user, body) = (&*self.user, &item["body"]);
        let erased = body.number("erased");
        // A moderator's removal of a file repeats the text of the user's message, which may have expired.
        let copied = room.entry(erased).filter(|it| it.kind == EDIT).map(|it| it.parent);
        let is_due = match item.number("kind") {
            MEMBER if body["role"] == "owner" => {
                self.appointed.get(name).is_some_and(|it| body["user"] == **it)
            }
            MEMBER => room.standing(user).role.is_member() && *body == json!({"user": user, "role": "none"}),
            ERASURE => {
                self.erases
                    && room.texts_of(user).any(|entry| entry.seq == erased || copied == Some(entry.seq))
            }
            _ => false,
        };
        require!(is_due, "entry {} has no cause", item["seq"]);
        if self.across_fork.is_some() && item["author"] == "operator" {
            return Ok(());
        }

        let is_contested = self.contested.contains(&(name.into(), erased));
        item.has_known("author", (!is_contested).then_some(user))
    }
}

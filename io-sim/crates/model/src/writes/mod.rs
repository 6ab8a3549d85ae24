//! The judgement of a write at one position in the commit order: its key, its conditions, and its method's rules.

mod members;
mod messages;
mod quotas;
mod repeats;
mod rooms;

use std::rc::Rc;

use serde_json::Value;

pub(crate) use self::messages::{REACTIONS_MAX, erase, target};
use crate::call::{Answer, Call, When};
use crate::encryption::{self, DEVICE_WRITES};
use crate::forks::repeats::OPERATOR;
use crate::forks::targets;
use crate::json::{self, Members as _};
use crate::people::{People, reports};
use crate::refusals::Refusals;
use crate::shards::Versions;
use crate::state::{EDIT, Entry, HANDSHAKE, MESSAGE, Room, State, UsedKey};
use crate::{Setup, Verdict, attachments, attention, global, request, require};

/// A write with its answer.
#[derive(Clone, Copy)]
pub(crate) struct Write<'a> {
    pub(crate) setup: &'a Setup,
    pub(crate) call: &'a Call,
    pub(crate) answer: &'a Answer,
    pub(crate) when: When,
    /// The client's floor for the write's shard.
    pub(crate) floor: u64,
    /// The state before all writes that were concurrent with it.
    pub(crate) start: &'a State,
    /// The same for all shards together.
    pub(crate) tenant: &'a State,
    /// The states of its room's shard, if it may have been sent in an earlier round.
    pub(crate) earlier: Option<&'a Versions>,
    /// The operator has repeated a lost change in the room that it reports or forwards from, in the same round.
    pub(crate) races_repeat: bool,
}

impl<'a> Write<'a> {
    /// The oldest state in which the edge may have read this room for the write. `None` stands for its creation.
    fn room_before(self, room: &Room) -> Option<&'a Room> {
        let oldest = self.earlier.and_then(|it| it.since(self.floor).next()).unwrap_or(self.start);
        oldest.rooms.get(self.call.room()).map(|it| &**it).filter(|it| it.epoch == room.epoch)
    }

    /// A late write, or one of the operator, can share a round with one that has changed the users.
    pub(crate) fn people(self, state: &State) -> Rc<People> {
        let has_newer = state.people.version > self.tenant.people.version;
        if has_newer { &state.people } else { &self.tenant.people }.clone()
    }

    /// The state at the write's op, still without its effect.
    pub(crate) fn successor(self, state: &State, result: &Value) -> Verdict<State> {
        let op = result.has_between("op", state.op.max(self.start.op + 1), u64::MAX)?;
        let time = state.time.max(result.number("time"));
        let may_be_early =
            self.call.sets_state() || (self.call.method == "read" && self.answer.follows_unknown);
        Ok(State { op, time, people: self.people(state), may_be_early, ..state.clone() })
    }
}

/// Returns the state after the write, or `None` if it was refused or repeated.
pub(crate) fn judge(state: &State, mut write: Write<'_>) -> Verdict<Option<State>> {
    let (Write { setup, call, .. }, outcome) = (write, &write.answer.outcome);
    if let (OPERATOR, Ok(result)) = (call.client, outcome) {
        return repeats::judge(state, write, result).map(Some);
    }
    let early = request::refusals(call, setup);
    if early.is_certain() {
        return early.judge(outcome).map(|_| None);
    }
    if call.method == "report" {
        return reports::judge(state, write);
    }
    let is_same_key = |used: &&Rc<UsedKey>| {
        (used.call.key(), used.call.user(), used.call.room()) == (call.key(), call.user(), call.room())
    };
    if let Some(used) = state.keys.iter().rfind(is_same_key) {
        let repeat = judge_repeat(state, used, write);
        // A forgotten key with a time is refused, and one without is never forgotten.
        if repeat.is_ok() || !setup.has_small_tables || outcome.is_ok() || !call.gives("key") {
            return repeat.map(|()| None);
        }
        let is_stored = used.has_entry && room_of(state, used).is_some();
        require!(
            !is_stored || outcome.as_ref().err().is_none_or(|it| it["committed"] != false),
            "it is stored"
        );
        let is_searched = is_stored && used.call.method == "publish" && can_search(state, call);
        if is_searched {
            return repeat.map(|()| None);
        }
    }
    let is_open = |error: &Value| error["name"] == "key_too_old" && error["committed"] != false;
    require!(
        !(outcome.as_ref().is_err_and(is_open) && can_search(state, call)),
        "the history has the answer"
    );
    match outcome {
        Ok(result) if result.get("time").is_some() => write.when = When::at(result.number("time")),
        _ => write.when.earliest = write.when.earliest.max(state.time),
    }
    let mut refusals = refusals(state, write);
    targets::check(state, write, &mut refusals);
    setup.tables.allow(call, setup, &mut refusals);
    attachments::check_original(write, &mut refusals);
    attachments::check_bytes(state, call, setup, &mut refusals);
    if setup.has_tenant_share {
        quotas::check_tenant(state, call, setup.has_earlier_rooms, &mut refusals);
    }
    setup.shares.inspect(|shares| quotas::check(state, call, *shares, &mut refusals));
    let Some(result) = refusals.judge(outcome)? else { return Ok(None) };
    let mut next = write.successor(state, result)?;
    let head = |state: &State| state.rooms.get(call.room()).map_or(0, |room| room.head());
    apply(&mut next, write, result)?;
    let has_entry = head(&next) > head(state);
    if setup.shares.is_some() {
        quotas::charge(&mut next, write, result);
    }
    // In release 2, a command that changes nothing leaves its key unused.
    if call.key().is_some() && (has_entry || !call.is_early) {
        next.keys.push(Rc::new(UsedKey { call: call.clone(), result: result.clone(), has_entry }));
    }
    if let Some(room) = next.rooms.get_mut(result["room"].as_str().unwrap_or(call.room())) {
        Rc::make_mut(room).predates_release_4 |= call.is_early || next.op <= setup.release_3_through;
        let is_change = has_entry && ["member_set", "member_remove", "room_update"].contains(&call.method);
        rooms::retain(
            Rc::make_mut(room),
            setup,
            is_change || (call.method == "read" && !call.gives("thread")),
        );
    }
    Ok(Some(next))
}

/// Whether a write could have an effect if it were executed in this state.
pub(crate) fn may_execute(state: &State, setup: &Setup, call: &Call, when: When) -> bool {
    let answer = &Answer { outcome: Ok(Value::Null), follows_unknown: true };
    let write = Write {
        setup,
        call,
        answer,
        when,
        floor: 0,
        start: state,
        tenant: state,
        earlier: None,
        races_repeat: false,
    };
    let mut refusals = refusals(state, write);
    setup.shares.inspect(|shares| quotas::check(state, call, *shares, &mut refusals));

    !refusals.is_certain() && !state.keys.iter().any(|used| used.call.key() == call.key())
}

/// Whether the room's history surely tells what became of a publish whose key is forgotten.
fn can_search(state: &State, call: &Call) -> bool {
    let is_complete =
        |room: &Room| room.removed.1 == 0 && call.number("epoch").is_none_or(|it| it == room.epoch);
    call.method == "publish" && call.gives("key") && state.enter_for(call).is_ok_and(is_complete)
}

/// The room in which a key was used, unless it has been deleted.
fn room_of<'a>(state: &'a State, used: &UsedKey) -> Option<&'a Room> {
    state.rooms.get(used.call.room()).map(|room| &**room).filter(|it| it.epoch == used.result.number("epoch"))
}

/// A key gets its first result, whatever has happened since, but is never executed in another room of the same name.
fn judge_repeat(state: &State, used: &UsedKey, write: Write<'_>) -> Verdict {
    let (call, room) = (write.call, room_of(state, used));
    let is_same = (call.method, &call.members) == (used.call.method, &used.call.members);
    let outlives_room = call.method == "revoke" || (call.method == "room_delete" && is_same);
    let mut refusals = Refusals::default();
    if room.is_none() && !outlives_room {
        refusals.when(true, "room_deleted");
        if !state.rooms.contains_key(call.room()) && call.method != "room_create" {
            refusals
                .perhaps(true, state.enter(call.room(), call.user(), call.is_admin()).err().unwrap_or(""));
        }
    } else {
        // Nothing is left of an erased entry to compare with, nor of an expired one whose key is on disk.
        let seq = used.result.number("seq").max(used.result.number("head"));
        let is_erased = used.has_entry && room.is_some_and(|room| room.erased.contains(&seq));
        let may_be_gone =
            used.has_entry && !call.gives("key") && room.is_some_and(|room| seq <= room.removed.1);
        refusals.when(!is_same && !is_erased && !may_be_gone, "key_conflict");
        // The edits and reactions of an erased message follow it a little later.
        let is_part = ["edit", "react", "attachment_remove"].contains(&used.call.method);
        refusals.perhaps(!is_same && (!is_erased || is_part), "key_conflict");
    }
    let Some(result) = refusals.judge(&write.answer.outcome)? else { return Ok(()) };
    for name in ["op", "index", "time", "seq", "head", "epoch", "chain", "before"] {
        // A number has another form in Protobuf.
        let first = used.result.get(name).map(|it| json::number(it).map_or_else(|| it.clone(), Value::from));
        result.has_known(name, first.filter(|_| result.get(name).is_some()))?;
    }
    result.has_known("duplicate", (call.method != "room_create").then_some(true))
}

fn refusals(state: &State, write: Write<'_>) -> Refusals {
    let (call, people) = (write.call, &write.tenant.people);
    let room = match call.method {
        "revoke" | "user_set" | "block" | "unblock" => return Refusals::default(),
        name if DEVICE_WRITES.contains(&name) => return people.devices.refusals(call),
        "direct_open" => return rooms::refusals_of_direct(state, people, call),
        "room_create" => return rooms::refusals_of_creation(state, people, call),
        "room_open" if !state.rooms.contains_key(call.room()) && !call.room().starts_with('@') => {
            return Refusals::default();
        }
        _ => state.enter_for(call),
    };
    let is_stranger = |room: &Rc<Room>| !room.standing(call.user()).role.is_member();
    let mut refusals = match room {
        Err(refusals) => refusals,
        Ok(room) if call.number("epoch").is_some_and(|epoch| epoch != room.epoch) => {
            Refusals::only("epoch_mismatch")
        }
        // An entry is read before it is erased. If retention removes it meanwhile, its bytes are still wiped.
        Ok(room) if call.method == "erase" => {
            let earlier = write.room_before(room);
            let removed = (earlier.map_or(0, |it| it.removed.0), room.removed.1);
            refusals_in(&Room { removed, ..room.clone() }, people, call, write.when)
        }
        Ok(room) => {
            let mut refusals = refusals_in(room, people, call, write.when);
            // Release 2 has a limit of edits.
            let was_edited = || room.children(call.members.number("seq"), EDIT).next().is_some();
            refusals.perhaps(write.setup.upgrades && call.method == "edit" && was_edited(), "message_limit");
            global::check_peer_releases(room, call, write.setup, &mut refusals);
            attachments::check_encrypted(state, room, write, &mut refusals);
            refusals
        }
    };
    refusals.perhaps(
        matches!(call.method, "read" | "inbox_set") && state.rooms.get(call.room()).is_some_and(is_stranger),
        "not_member",
    );
    // These read first, and fail if the room is replaced meanwhile. A marker is read from any replica.
    let was_replaced = |room: &Rc<Room>| {
        let since = if call.method == "read" { write.floor } else { write.start.op };
        room.epoch > since && state.deleted.iter().any(|(name, _)| name == call.room())
    };
    let reads_first =
        ["edit", "erase", "react", "read", "room_delete", "attachment_remove"].contains(&call.method);
    refusals.perhaps(reads_first && state.rooms.get(call.room()).is_some_and(was_replaced), "epoch_mismatch");
    refusals
}

pub(crate) fn refusals_in(room: &Room, people: &People, call: &Call, when: When) -> Refusals {
    let mut refusals = Refusals::default();
    refusals.when(call.number("expect_seq").is_some_and(|seq| seq != room.head()), "expectation_failed");
    let adds_content = matches!(call.method, "publish" | "edit" | "react" | "upload" | "forward")
        || (call.method == "attachment_remove" && room.is_encrypted);
    refusals.when(adds_content && people.stops_in(room, call), "blocked");
    encryption::check_basis(room, call, &mut refusals);
    match call.method {
        "publish" => messages::check_publish(room, call, when, &mut refusals),
        "report" => _ = target(room, call, &mut refusals),
        "attachment_remove" => attachments::check_removal(room, call, when, &mut refusals),
        "upload" | "forward" => room.check_writer(call, when, &mut refusals),
        "edit" | "react" => messages::check_annotation(room, call, when, &mut refusals),
        "erase" => messages::check_erasure(room, call, when, &mut refusals),
        "read" | "inbox_set" => members::check_marker(room, call, &mut refusals),
        "member_set" | "member_remove" => members::check_change(room, people, call, when, &mut refusals),
        "room_update" => rooms::check_update(room, call, when, &mut refusals),
        "room_delete" => rooms::check_deletion(room, call, when, &mut refusals),
        _ => {}
    }
    refusals
}

fn apply(state: &mut State, write: Write<'_>, result: &Value) -> Verdict {
    let call = write.call;
    match call.method {
        "revoke" => {
            let (earliest, latest) = (write.when.earliest / 1_000_000, write.when.latest / 1_000_000);
            state.revoked.insert(call.text("user").into(), result.has_between("before", earliest, latest)?);
        }
        "user_set" => state.people_mut().set_profile(call),
        "block" | "unblock" => state.people_mut().set_block(call),
        "key_package_claim" if write.earlier.is_some() => state.people_mut().devices.lose_claim(call),
        name if DEVICE_WRITES.contains(&name) => {
            // "A restore or a fork drops all one-time packages."
            if !write.setup.lineage.0.is_empty() {
                state.people_mut().devices.lose_claim(call);
            }
            return state.people_mut().devices.apply(call, result, write.answer.follows_unknown);
        }
        "upload_cancel" => attachments::cancel(state.room_mut(call.room()), call),
        "inbox_set" => members::set_inbox(state.room_mut(call.room()), call),
        "upload" | "forward" => return attachments::begin(state.room_mut(call.room()), write, result),
        "room_open" => return rooms::open(state, call, result),
        "room_create" => return rooms::create(state, write.setup, call, result),
        "direct_open" => return rooms::open_direct(state, call, result),
        "room_delete" => return rooms::delete(state, call, result),
        "read" if call.gives("thread") => {
            return attention::mark_thread(state.room_mut(call.room()), call, result);
        }
        "read" => return members::mark(state.room_mut(call.room()), write, result),
        _ => return add_entry(state.room_mut(call.room()), write, result),
    }
    Ok(())
}

fn add_entry(room: &mut Room, write: Write<'_>, result: &Value) -> Verdict {
    let (call, seq, time) = (write.call, room.head() + 1, result.number("time"));
    if call.gives("mentions") {
        messages::mention(room, &write.tenant.people, call, call.number("seq").unwrap_or(seq));
    }
    let content = match call.method {
        "publish" => {
            let last_early = write.setup.release_3_commits.get(&result.number("shard"));
            let has_group_blocks = last_early.is_none_or(|last| result.number("op") > *last);
            let ignoring =
                if has_group_blocks { write.tenant.people.ignoring(room, call) } else { Vec::new() };
            messages::publish(room, &ignoring, call, seq, time)
        }
        "edit" => messages::edit(call),
        "attachment_remove" => Some((EDIT, call.members.number("seq"), attachments::remove(room, call))),
        "handshake" => Some((HANDSHAKE, 0, encryption::handshake_body(call))),
        "react" => messages::react(room, call),
        "erase" if call.client == OPERATOR => messages::repeat_erasure(room, call),
        "erase" => erase(room, call.members.number("seq")),
        "room_update" => rooms::update(room, call),
        _ => members::change(room, call, seq, time),
    };
    let is_unchanged = content.is_none();
    content.into_iter().for_each(|content| append(room, call, content, result));
    result.has("epoch", room.epoch)?;
    result.has("seq", room.head())?;
    result.has_known("chain", room.entries.last().and_then(|entry| entry.chain.clone()))?;
    // The reply to an attempt that was lost is repeated as a duplicate.
    result.has_known("duplicate", (is_unchanged || !write.answer.follows_unknown).then_some(is_unchanged))
}

/// The kind, parent and body of a new entry.
type Content = (u64, u64, Value);

fn append(room: &mut Room, call: &Call, (kind, parent, body): Content, result: &Value) {
    room.was_vacant = room.members().all(|(user, _)| kind != MESSAGE && *user == call.text("user"))
        || (kind != MESSAGE && room.was_vacant);
    room.entries.push(Rc::new(Entry {
        seq: room.head() + 1,
        op: result.number("op"),
        time: result.get("time").map(|_| result.number("time")),
        chain: result["chain"].as_str().map(str::to_owned),
        author: call.user().to_owned(),
        rivals: Vec::new(),
        key: call.members["key"].as_str().map(str::to_owned),
        kind,
        parent,
        body,
    }));
}

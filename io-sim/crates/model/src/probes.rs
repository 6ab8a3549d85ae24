//! The calls that a backend makes around an operation: an audit after it, and restrictions that a fork is about to lose.
//!
//! Invariant: a probe carries no expected answer. It is judged like any other call, by the state of its own round.

mod continuations;
pub(crate) mod departure;
pub(crate) mod inventory;

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::auditor::Auditor;
use crate::call::{Call, When};
use crate::changes::Consumer;
use crate::forks::Loss;
use crate::forks::uncompared::Uncompared;
use crate::generator::{Generator, attachments};
use crate::json::Members as _;
use crate::state::{MESSAGE, Role, Room, State, UsedKey};
use crate::{Setup, encryption, writes};

/// The most probes of each kind whose number grows with a scene's length.
const KEYS_MAX: usize = 8;
const CURSORS_MAX: usize = 3;
const RESTRICTIONS_MAX: usize = 8;
/// Stands for the value of a field until [`complete`] takes it from the state.
pub(crate) const CURRENT: &str = "(current)";

#[derive(Clone, Debug)]
pub(crate) enum Probe {
    Call(Box<Call>),
    /// A read that resolves uncompared blocks or devices. Any other call that depends on them is left out.
    Resolve(Box<Call>),
    /// A call that [`departure::Departure`] judges.
    Departure(Box<Call>),
    /// The end of an audit, with the kinds of state from before the operation.
    Audited(Vec<String>),
    /// A login with a revoked token, which was issued at this time in Unix milliseconds.
    Login {
        subject: String,
        issued: u64,
    },
}

pub(crate) fn call(method: &'static str, members: Value) -> Call {
    Call { method, members, ..Call::default() }
}

pub(crate) fn call_as(user: &str, method: &'static str, members: Value) -> Call {
    Call { acting: Some(user.into()), ..call(method, members) }
}

pub(crate) fn probes(calls: Vec<Call>) -> impl Iterator<Item = Probe> {
    calls.into_iter().map(|call| Probe::Call(call.into()))
}

/// Replaces each [`CURRENT`] in a call. Returns `None` if the scene has no such value.
pub(crate) fn complete(auditor: &Auditor, mut call: Call) -> Option<Call> {
    let room = auditor.shards.latest().rooms.get(call.room()).map(|room| &**room);
    let adds_files = call.members["attachments"] == CURRENT;

    for (name, value) in call.members.as_object_mut()?.iter_mut().filter(|(_, it)| **it == CURRENT) {
        *value = match name.as_str() {
            "after" => {
                json!(auditor.consumers.last().filter(|it| it.prefix.is_empty() && !it.is_global)?.cursor)
            }
            "epoch" => room?.epoch.into(),
            "expect_seq" => room?.head().into(),
            "basis" => encryption::basis(room?).into(),
            "seq" | "parent" => room?.entries.iter().rfind(|it| it.kind == MESSAGE)?.seq.into(),
            "attachment" => json!(room?.uploads.iter().find(|(_, it)| it.seq > 0 && !it.is_removed)?.0),
            "attachments" => {
                let unused = room?.uploads.iter().filter(|(_, it)| it.seq == 0).take(2);
                let ids = Vec::from_iter(unused.map(|(id, _)| id));
                (!ids.is_empty()).then(|| json!(ids))?
            }
            other => unreachable!("the field {other} has no current value"),
        };
    }

    if adds_files {
        attachments::describe(room, &mut call);
    }
    Some(call)
}

/// At most this many of the items, in a random order.
pub(crate) fn sample<T>(generator: &mut Generator, mut items: Vec<T>, most: usize) -> Vec<T> {
    let count = items.len().min(most);
    (0..count).map(|_| items.swap_remove(generator.below(items.len() as u64) as usize)).collect()
}

/// The users that the model knows anything about.
fn users(state: &State) -> BTreeSet<&str> {
    let in_rooms = state.rooms.values().flat_map(|room| room.users.keys());
    let with_devices = state.people.devices.ids().map(|(user, _)| user);
    in_rooms.chain(with_devices).map(String::as_str).chain(state.people.users()).collect()
}

/// Reads all that the model knows, and tries all that it forbids.
pub(crate) fn audit(setup: &Setup, auditor: &Auditor, generator: &mut Generator) -> Vec<Probe> {
    let state = auditor.shards.latest();
    let losses = || auditor.losses.iter().filter(|loss| !loss.is_audited);
    let mut calls = Vec::new();

    if let Some(export) = &auditor.export {
        calls.push(call("user_export", json!({"user": export.user, "after": export.cursor})));
    }
    calls.extend(state.rooms.iter().flat_map(|(name, room)| read_room(name, room)));
    calls.extend(
        state.deleted.iter().map(|(name, epoch)| call("history", json!({"room": name, "epoch": epoch}))),
    );
    calls.extend(read_users(state, generator));
    calls.extend(losses().flat_map(|loss| resume_subscriptions(loss, generator)));

    let sampled = sample(generator, Vec::from_iter(&auditor.consumers), CURSORS_MAX);
    for consumer in Consumer::around_fork(&auditor.consumers).chain(sampled) {
        let members =
            json!({"after": consumer.cursor, "prefix": consumer.prefix, "global": consumer.is_global});
        calls.push(call("changes", members));
    }
    calls.push(call("changes", json!({"after": "start"})));
    if setup.regions.is_some() {
        calls.push(call("changes", json!({"after": "start", "global": true})));
    }

    calls.extend(state.rooms.iter().flat_map(|(name, room)| try_forbidden(state, name, room)));
    calls.extend(try_blocked(state));

    // A kept key must get its first result, and a lost one must be executed again.
    let kept_keys = state.keys.iter().filter(|used| can_repeat(setup, state, used));
    calls.extend(sample(generator, kept_keys.collect(), KEYS_MAX).into_iter().map(|used| repeat(&used.call)));
    for loss in losses() {
        let lost_keys = &loss.last().keys[loss.kept().keys.len()..];
        calls.extend(
            lost_keys.iter().find(|used| used.call.method == "publish").map(|used| repeat(&used.call)),
        );
    }
    calls.extend(continuations::choose(setup, state, generator));
    calls.extend(losses().flat_map(|loss| write_from_outbox(state, loss)));

    // Each token is the newest that its user's or the tenant's revocation ends.
    let tenant_before = state.revoked.get("").copied().unwrap_or(0);
    let logins = state.revoked.iter().map(|(user, before)| Probe::Login {
        subject: if user.is_empty() { "anyone".into() } else { user.clone() },
        issued: tenant_before.max(*before) - 1,
    });
    logins.chain(probes(calls)).collect()
}

fn read_room(name: &str, room: &Room) -> Vec<Call> {
    let mut calls = Vec::from(["room_info", "members", "history"].map(|it| call(it, json!({"room": name}))));
    if room.entries.iter().any(|entry| entry.parent > 0) {
        calls.push(call("history", json!({"room": name, "current": true})));
    }

    let replies = room.entries.iter().filter(|entry| entry.kind == MESSAGE && entry.parent > 0);
    for thread in BTreeSet::from_iter(replies.map(|reply| reply.parent)) {
        calls.push(call("history", json!({"room": name, "thread": thread})));
    }
    for (id, _) in room.uploads.iter().filter(|(_, upload)| upload.seq > 0) {
        calls.push(call("download", json!({"room": name, "attachment": id})));
    }

    if let Some(regions) = &room.regions {
        calls.push(call("history", json!({"room": name, "order": "merged"})));
        calls.extend(regions.peers.keys().map(|peer| call("export", json!({"room": name, "to": peer}))));
    }

    // Only a user's own `room_info` has `first_joined`.
    if let Some((user, _)) = room.members().find(|(_, it)| room.is_encrypted && it.joined.is_some()) {
        calls.push(call_as(user, "room_info", json!({"room": name})));
    }
    calls
}

fn read_users(state: &State, generator: &mut Generator) -> Vec<Call> {
    let users = users(state);
    let Some(exported) = generator.pick_any(&users) else { return Vec::new() };
    let mut calls = vec![
        call("users", json!({"users": users})),
        call("devices", json!({"users": users})),
        call("user_export", json!({"user": exported})),
    ];

    for &user in &users {
        calls.push(call_as(user, "rooms", json!({})));
        if state.rooms.values().any(|room| room.standing(user).hidden.is_some()) {
            calls.push(call_as(user, "rooms", json!({"hidden": true})));
        }
        if state.people.block_pairs().any(|(blocker, _)| blocker == user) {
            calls.push(call_as(user, "blocks", json!({})));
        }
    }
    calls
}

/// Subscribes from each room's last kept entry, and from its last lost one.
fn resume_subscriptions(loss: &Loss, generator: &mut Generator) -> Vec<Call> {
    let mut calls = Vec::new();
    for (name, room) in &loss.last().rooms {
        let kept = room.entries.partition_point(|entry| entry.op <= loss.fork.op) as u64;
        for entry in BTreeSet::from([kept, room.head()]).into_iter().filter_map(|seq| room.entry(seq)) {
            let mut since = json!({"epoch": room.epoch, "seq": entry.seq, "cluster": loss.cluster});
            if let Some(chain) = entry.chain.as_deref().filter(|_| generator.percent(50)) {
                since["chain"] = chain.into();
            }
            calls.push(call("subscribe", json!({"room": name, "since": since})));
            calls.push(call("unsubscribe", json!({"room": name})));
        }
    }
    calls
}

/// Names a new message and a kept one under the cluster's earlier id, as an outbox does after a fork.
fn write_from_outbox(state: &State, loss: &Loss) -> Vec<Call> {
    let rooms =
        state.rooms.iter().filter(|(name, room)| loss.last().rooms.contains_key(*name) && !room.is_encrypted);
    let mut members = rooms.flat_map(|(name, room)| room.members().map(move |(user, _)| (name, room, user)));
    let writer = members.find(|(name, room, user)| {
        !writes::refusals_in(room, &state.people, &publish_as(user, name, room), When::ANY).is_certain()
    });
    let Some((name, room, user)) = writer else { return Vec::new() };

    let queued = |method, mut fields: Value| {
        fields["room"] = json!(name);
        fields["cluster"] = json!(loss.cluster);
        call_as(user, method, fields)
    };
    let body = json!({"text": "probe"});
    let mut calls = vec![
        publish_as(user, name, room),
        queued("publish", json!({"parent": CURRENT, "body": body})),
        queued("read", json!({"seq": CURRENT})),
        queued("edit", json!({"seq": CURRENT, "body": body})),
        queued("react", json!({"seq": CURRENT, "emoji": "👍"})),
        queued("erase", json!({"seq": CURRENT})),
    ];

    if let Some(kept) = room.entries.iter().rfind(|it| it.kind == MESSAGE && it.op <= loss.fork.certain_op) {
        calls.push(queued("publish", json!({"parent": kept.seq, "body": body})));
        calls.push(queued("read", json!({"seq": kept.seq})));
    }
    calls
}

fn publish_as(user: &str, name: &str, room: &Room) -> Call {
    let mut publish = call_as(user, "publish", json!({"room": name, "body": {"text": "probe"}}));
    if room.is_encrypted {
        publish.members["basis"] = encryption::basis(room).into();
    }
    publish
}

/// What bans, removals, roles, mutes, erasures and `immutable` forbid in a room.
fn try_forbidden(state: &State, name: &str, room: &Room) -> Vec<Call> {
    let mut calls = Vec::new();
    let when = When::at(room.entries.last().and_then(|entry| entry.time).unwrap_or(0));
    for user in room.users.keys() {
        let publish = publish_as(user, name, room);
        if room.admit(user).is_err() {
            calls.extend([call_as(user, "history", json!({"room": name})), publish]);
        } else if writes::refusals_in(room, &state.people, &publish, when).is_certain() {
            calls.push(publish);
        }
    }

    if let Some(seq) = room.erased.first() {
        calls.push(call("react", json!({"room": name, "seq": seq, "emoji": "👍"})));
    }
    if room.settings.is_immutable {
        calls.push(call("room_delete", json!({"room": name})));
    }
    calls
}

/// Only a write shows a block's copy. Each room's name leads to one of the shards.
pub(crate) fn try_blocked(state: &State) -> Vec<Call> {
    let mut calls = Vec::new();
    for (blocker, user) in state.people.block_pairs() {
        if state.people.blocked_by(blocker).any(|it| it == user) {
            let room = format!("api.blocked{}", calls.len());
            calls.push(call_as(user, "room_create", json!({"room": room, "members": [blocker]})));
        }

        let direct = state.rooms.iter().filter(|(_, room)| room.partner(user) == Some(blocker));
        calls.extend(direct.map(|(name, room)| publish_as(user, name, room)));
    }
    calls
}

/// Release 2 remembers only the key of an entry, and only while its room exists.
fn can_repeat(setup: &Setup, state: &State, used: &UsedKey) -> bool {
    let room = state.rooms.get(used.call.room()).filter(|room| room.epoch == used.result.number("epoch"));
    used.call.method != "revoke" && (!setup.upgrades || (used.has_entry && room.is_some()))
}

/// A write again, under its key and as its user.
fn repeat(write: &Call) -> Call {
    let acting = (!write.is_admin()).then(|| write.user().into());
    Call { acting, ..call(write.method, write.members.clone()) }
}

/// The reads that resolve all uncompared blocks and devices.
pub(crate) fn resolve(uncompared: &Uncompared) -> Vec<Probe> {
    let blocks = uncompared.blockers().into_iter().map(|user| call_as(user, "blocks", json!({})));
    let devices =
        uncompared.device_owners().into_iter().map(|user| call("devices", json!({"users": [user]})));
    blocks.chain(devices).map(|call| Probe::Resolve(linearizable(call).into())).collect()
}

fn linearizable(mut call: Call) -> Call {
    call.members["consistency"] = "linearizable".into();
    call
}

/// Some changes of the kinds that the operator repeats after a fork.
pub(crate) fn restrictions(setup: &Setup, state: &State, generator: &mut Generator) -> Vec<Probe> {
    let mut changes = Vec::new();
    for (name, room) in &state.rooms {
        changes.extend(restrict_room(name, room, generator));
    }

    let users = Vec::from_iter(users(state).into_iter().filter(|user| !user.starts_with("backend")));
    if let [one, other] = sample(generator, users, 2)[..] {
        changes.push(call_as(one, "block", json!({"user": other})));
        if setup.skew.is_some() && !setup.has_full_revocations {
            changes.push(call("revoke", json!({"user": other})));
        }
    }
    if let Some((user, id)) = generator.pick_any(state.people.devices.ids()) {
        changes.push(call("device_remove", json!({"user": user, "device": id})));
    }

    // Each waits until its shard has a primary, because the outcome of a slow write is less certain.
    let mut calls = Vec::new();
    for change in sample(generator, changes, RESTRICTIONS_MAX) {
        let read = match change.room() {
            "" => call("users", json!({"users": [change.text("user")]})),
            room => call("room_info", json!({"room": room})),
        };
        let adds_entry = matches!(change.method, "publish" | "member_set" | "member_remove");
        calls.extend([linearizable(read), change]);

        // The fork must void a cursor that includes the lost entry.
        if adds_entry {
            calls.push(call("changes", json!({"after": "now"})));
        }
    }
    probes(calls).collect()
}

fn restrict_room(name: &str, room: &Room, generator: &mut Generator) -> Vec<Call> {
    let mut calls = Vec::new();
    if let Some(entry) = generator.pick_any(&room.entries) {
        calls.push(call("erase", json!({"room": name, "seq": entry.seq})));
    }

    for (user, _) in sample(generator, room.members().collect(), 2) {
        calls.push(match generator.below(5) {
            0 => call("member_remove", json!({"room": name, "user": user})),
            1 => call("member_set", json!({"room": name, "user": user, "muted": 600})),
            2 => call("member_set", json!({"room": name, "user": user, "role": Role::Reader.name()})),
            3 => call("member_set", json!({"room": name, "user": user, "role": Role::Banned.name()})),
            _ => publish_as(user, name, room),
        });
    }

    match generator.below(8) {
        0 | 1 => calls.push(call("room_delete", json!({"room": name}))),
        2 if room.regions.is_none() => {
            calls.push(call("room_update", json!({"room": name, "immutable": true})));
        }
        _ => {}
    }
    calls
}

//! The writes of an audit that continue from earlier state. They show the indexes and counters that no read returns.

use serde_json::json;

use super::{CURRENT, call, call_as, publish_as, repeat, sample};
use crate::Setup;
use crate::call::Call;
use crate::generator::Generator;
use crate::state::{MESSAGE, Role, Room, State};

/// The most continuations in one audit. Each takes a commit.
const CONTINUATIONS_MAX: usize = 12;

/// A write, and the reads that show its effect.
type Continuation = Vec<Call>;

pub(super) fn choose(setup: &Setup, state: &State, generator: &mut Generator) -> Vec<Call> {
    let mut all = of_people(state, generator);
    for (name, room) in &state.rooms {
        all.extend(of_messages(name, room, generator));
        all.extend(of_members(name, room));

        // The bytes of earlier attachments must still count.
        let attached = room.uploads.values().find(|it| it.seq > 0);
        if let Some((rules, upload)) = setup.attachments.zip(attached) {
            let mut fields = rules.largest_upload();
            fields["room"] = json!(name);
            if room.is_encrypted {
                fields["content_type"] = json!(crate::attachments::OPAQUE);
            }
            all.push(vec![call_as(&upload.owner, "upload", fields)]);
        }
    }

    // The room's count of owners must keep the last one.
    let owners = state.rooms.iter().filter_map(|(name, room)| Some((name, only_owner(room)?)));
    if let Some((name, owner)) = generator.pick_any(owners) {
        all.push(vec![call_as(owner, "member_remove", json!({"room": name, "user": owner}))]);
    }
    sample(generator, all, CONTINUATIONS_MAX).concat()
}

fn only_owner(room: &Room) -> Option<&String> {
    let mut owners = room.members().filter(|(_, it)| it.role == Role::Owner).map(|(user, _)| user);
    owners.next().filter(|_| owners.next().is_none())
}

fn of_people(state: &State, generator: &mut Generator) -> Vec<Continuation> {
    let mut all = Vec::new();
    if let Some((user, id)) = generator.pick_any(state.people.devices.ids()) {
        all.push(vec![call("key_package_claim", json!({"user": user, "device": id}))]);
    }
    if let Some((users, is_encrypted)) = generator.pick_any(state.direct_ids.keys()) {
        all.push(vec![call("direct_open", json!({"users": users, "encrypted": is_encrypted}))]);
    }
    if let Some(report) = state.people.reports.last() {
        let next = call("report", json!({"room": report.call.room(), "seq": CURRENT}));
        all.push(vec![repeat(&report.call), next]);
    }
    all
}

fn of_messages(name: &str, room: &Room, generator: &mut Generator) -> Vec<Continuation> {
    let mut all = Vec::new();
    if let Some((seq, emoji, user)) = generator.pick_any(&room.reactions) {
        let fields = json!({"room": name, "seq": seq, "emoji": emoji, "remove": generator.percent(50)});
        let page = json!({"room": name, "from": seq, "current": true});
        all.push(vec![call_as(user, "react", fields), call_as(user, "history", page)]);
    }

    let children = || room.entries.iter().filter(|it| it.parent > 0 && !room.erased.contains(&it.parent));
    if let Some(reply) = generator.pick_any(children().filter(|it| it.kind == MESSAGE)) {
        let mut publish = publish_as(&reply.author, name, room);
        publish.members["parent"] = reply.parent.into();
        all.push(vec![publish, call("history", json!({"room": name, "thread": reply.parent}))]);
    }

    // An erasure must find the message's edits and reactions.
    if let Some(part) = generator.pick_any(children().filter(|it| it.kind != MESSAGE)) {
        all.push(vec![
            call("erase", json!({"room": name, "seq": part.parent})),
            call("history", json!({"room": name, "from": part.seq})),
        ]);
    }
    all
}

/// The lowest marker moves, which ends mentions and lets a room drop what all have read.
fn of_members(name: &str, room: &Room) -> Option<Continuation> {
    let (user, _) = room.members().min_by_key(|(_, it)| (it.has_read, it.marker))?;
    (room.settings.retain_until_read || !room.mentions.is_empty()).then(|| {
        vec![
            call_as(user, "read", json!({"room": name, "seq": room.head()})),
            call_as(user, "room_info", json!({"room": name})),
        ]
    })
}

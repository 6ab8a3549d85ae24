//! Openings: short scripts that build a kind of state, or reach a limit, which random calls seldom would.
//!
//! Invariant: an opening expects no answer. If one of its calls is refused, the others are judged all the same.

use serde_json::{Value, json};

use super::{EMOJIS, FIELD_MARK, Generator, USERS};
use crate::Setup;
use crate::auditor::SIGNAL_MAX;
use crate::call::Call;
use crate::encryption::DEVICES_MAX;
use crate::probes::{CURRENT, call, call_as, sample};
use crate::writes::REACTIONS_MAX;

type Opening = fn(&mut Writer<'_>);

/// Together they build every kind of state that an operation must carry.
const STATES: [Opening; 9] =
    [conversation, moderation, people, encryption, retention, immutable, deleted, attachments, global];
const LIMITS: [Opening; 4] = [page_limit, reaction_limit, device_limit, refusals];
/// One for each of [`STATES`]. The random calls use the first three.
const ROOMS: [&str; STATES.len()] =
    ["api.a", "api.b", "api.c", "api.d", "api.e", "api.f", "api.g", "api.h", "api.i"];
/// The openings of a scene that awaits operations. Each lengthens the audits.
const BEFORE_OPERATIONS: usize = 7;
/// The percentage of short openings that are [`revocations`], where the model can judge them.
const WITH_REVOCATIONS: u64 = 15;
/// The number and the length of messages that fill more than a page.
const LONG_MESSAGES: usize = 8;
const LONG_TEXT: usize = 700;
/// More than a connection to a single shard's edge may have.
const SUBSCRIPTIONS: usize = 9;

/// The calls of openings, and the room of the present one.
struct Writer<'a> {
    generator: &'a mut Generator,
    setup: &'a Setup,
    room: String,
    calls: Vec<Call>,
}

impl Writer<'_> {
    fn users(&self) -> [String; USERS.len()] {
        USERS.map(|user| self.generator.name(user))
    }

    /// Adds a call of the backend in the room.
    fn backend(&mut self, method: &'static str, mut fields: Value) {
        fields["room"] = json!(self.room);
        if ["publish", "edit"].contains(&method) {
            fields["body"]["text"] = self.generator.text().into();
        }
        self.calls.push(call(method, fields));
    }

    /// Adds a call of a user in the room.
    fn user(&mut self, user: &str, method: &'static str, fields: Value) {
        if method == "report" && self.setup.quotes_reports {
            return;
        }
        self.backend(method, fields);
        self.calls.last_mut().expect("it was just added").acting = Some(user.into());
    }

    /// The first user creates the room, by default with the next three as members.
    fn create(&mut self, mut settings: Value) {
        let users = self.users();
        if settings["members"].is_null() {
            settings["members"] = json!(users[1..4]);
        }
        settings["title"] = self.generator.marked(FIELD_MARK).into();
        self.user(&users[0], "room_create", settings);
    }

    fn add_device(&mut self, user: &str, id: usize) {
        let fields = json!({
            "device": format!("{id:032x}"),
            "version": 1,
            "certificate": self.generator.base64(24),
            "last_resort": self.generator.base64(480),
            "key_packages": [self.generator.base64(240), self.generator.base64(240)],
        });
        self.calls.push(call_as(user, "device_set", fields));
    }
}

fn conversation(script: &mut Writer<'_>) {
    let [ada, bob, cy, dee, _] = &script.users();
    script.create(json!({"meta": {"topic": "x"}}));
    script.user(bob, "publish", json!({"mentions": [cy]}));
    script.user(bob, "edit", json!({"seq": CURRENT, "mentions": [cy, dee], "epoch": CURRENT}));
    script.user(cy, "react", json!({"seq": CURRENT, "emoji": EMOJIS[2]}));

    // The subscriber has passed that reaction without its totals.
    script.backend("subscribe", json!({"reactions": "counts", "since": {"seq": 4}, "counted": 1}));

    // The edge resolves the marker from the page's counts.
    script.user(dee, "history", json!({}));
    script.user(dee, "read", json!({"seq": CURRENT}));
    script.user(ada, "publish", json!({"parent": CURRENT}));

    // An unread message that is erased no longer counts.
    script.user(ada, "publish", json!({"mentions": [dee]}));
    script.user(ada, "erase", json!({"seq": CURRENT, "expect_seq": CURRENT}));

    // The first message has the thread.
    script.user(ada, "publish", json!({"parent": 2, "mention_room": true}));
    script.user(ada, "history", json!({"replies": false}));
    script.user(cy, "read", json!({"thread": 2, "seq": 5}));
}

fn moderation(script: &mut Writer<'_>) {
    let [ada, bob, cy, dee, eve] = &script.users();
    let members = json!([bob, cy, {"user": dee, "role": "reader"}, {"user": eve, "role": "banned"}]);
    script.create(json!({"kind": "open", "members": members, "slow_mode": 600}));
    script.user(bob, "publish", json!({}));
    script.user(bob, "publish", json!({}));
    script.user(cy, "report", json!({"seq": CURRENT, "epoch": CURRENT}));
    script.user(ada, "member_set", json!({"user": cy, "muted": 600}));
    script.user(dee, "member_remove", json!({"user": dee}));

    let setting = script.generator.pick(&["hidden", "silenced"]);
    script.user(cy, "inbox_set", json!({setting: true}));
}

fn people(script: &mut Writer<'_>) {
    let [_, bob, cy, _, eve] = &script.users();
    let profile = json!({"name": script.generator.marked(FIELD_MARK), "avatar": "a".repeat(300)});
    script.calls.extend([
        call_as(bob, "user_set", profile),
        call_as(bob, "direct_open", json!({"users": [cy]})),
        call_as(bob, "block", json!({"user": cy})),
    ]);

    if can_revoke(script.setup) {
        script.calls.push(call("revoke", json!({"user": eve})));
    }
    script.calls.push(call("changes", json!({"after": "start"})));
}

fn can_revoke(setup: &Setup) -> bool {
    setup.skew.is_some() && !setup.has_full_revocations
}

/// The users log in again during the conversation, so only the second of their two revocations ends those tokens.
fn revocations(script: &mut Writer<'_>) {
    let [ada, bob, cy, ..] = script.users();
    script.calls.extend([ada, bob, cy].map(|user| call("revoke", json!({"user": user}))));
    conversation(script);
    script.calls.push(call("revoke", json!({"all": true})));
}

fn encryption(script: &mut Writer<'_>) {
    let [ada, bob, .., eve] = &script.users();
    script.add_device(bob, 0);
    script.create(json!({"encrypted": true}));
    script.user(ada, "member_set", json!({"user": eve}));

    let data = script.generator.base64(12);
    script.user(ada, "handshake", json!({"basis": CURRENT, "fence": true, "data": data}));
    script.user(bob, "publish", json!({"basis": CURRENT}));
    script.user(bob, "edit", json!({"basis": CURRENT, "seq": CURRENT}));
}

/// One message has expired, and another waits for a reader.
fn retention(script: &mut Writer<'_>) {
    let [ada, bob, ..] = &script.users();
    script.create(json!({"members": [bob], "retain_until_read": true}));
    script.user(ada, "room_update", json!({"kind": "private", "retain_bytes": 1_000_000}));
    script.user(ada, "publish", json!({}));
    script.user(bob, "read", json!({"seq": CURRENT}));
    script.user(ada, "publish", json!({}));
}

fn immutable(script: &mut Writer<'_>) {
    let [ada, bob, ..] = &script.users();
    // A global room would wait for its peers.
    if script.setup.regions.is_none() && script.generator.percent(50) {
        script.create(json!({}));
        script.user(ada, "room_update", json!({"immutable": true}));
    } else {
        script.create(json!({"immutable": true}));
    }
    script.user(bob, "publish", json!({}));
    script.user(bob, "erase", json!({"seq": CURRENT}));
}

/// The deletion is the last change that a consumer gets. The creation is then repeated.
fn deleted(script: &mut Writer<'_>) {
    let creation = json!({"idempotency_key": script.generator.unique("key")});
    script.backend("room_create", creation.clone());
    script.calls.push(call("changes", json!({"after": "now"})));
    script.backend("room_delete", json!({"epoch": CURRENT, "expect_seq": CURRENT}));
    script.calls.push(call("changes", json!({"after": CURRENT})));
    script.backend("room_create", creation);
}

/// The last upload exceeds a small share, and otherwise stays unused.
fn attachments(script: &mut Writer<'_>) {
    let Some(rules) = script.setup.attachments else { return };
    let [ada, bob, cy, ..] = &script.users();
    script.create(json!({}));
    script.user(bob, "upload", rules.largest_upload());
    script.user(bob, "upload", rules.largest_upload());
    script.user(bob, "publish", json!({"attachments": CURRENT}));

    // The copy outlives its original.
    let remover = script.generator.pick(&[ada, bob]);
    script.user(cy, "forward", json!({"from_room": script.room, "attachment": CURRENT}));
    script.user(
        remover,
        "attachment_remove",
        json!({"seq": CURRENT, "attachment": CURRENT, "epoch": CURRENT}),
    );
    script.user(cy, "publish", json!({"attachments": CURRENT}));
    script.user(bob, "upload", rules.largest_upload());
    script.user(bob, "upload", rules.largest_upload());
}

fn global(script: &mut Writer<'_>) {
    let Some(regions) = &script.setup.regions else { return };
    let [first, second, ..] = Vec::from_iter(regions.peers.keys())[..] else { return };
    let [_, bob, ..] = &script.users();
    script.create(json!({"regions": [regions.own, first]}));
    script.user(bob, "publish", json!({}));
    script.backend("room_update", json!({"regions": [regions.own, first, second]}));
    script.backend("room_update", json!({"detach": first}));
    script.backend("export", json!({"to": second}));
}

/// An export needs several pages for these messages.
fn page_limit(script: &mut Writer<'_>) {
    let [ada, ..] = &script.users();
    script.create(json!({}));
    for _ in 0..LONG_MESSAGES {
        let text = format!("{:x<LONG_TEXT$}", script.generator.unique("long"));
        script.calls.push(call_as(ada, "publish", json!({"room": script.room, "body": {"text": text}})));
    }
    script.calls.push(call("user_export", json!({"user": ada})));
}

fn reaction_limit(script: &mut Writer<'_>) {
    let [ada, bob, ..] = &script.users();
    script.create(json!({}));
    script.user(ada, "publish", json!({}));
    script.backend("subscribe", json!({"reactions": "counts"}));
    for emoji in 0..=REACTIONS_MAX {
        script.user(bob, "react", json!({"seq": CURRENT, "emoji": format!(":{emoji}:")}));
    }
}

fn device_limit(script: &mut Writer<'_>) {
    let [ada, ..] = &script.users();
    (0..=DEVICES_MAX).for_each(|id| script.add_device(ada, id));

    // The free place is not for the removed device.
    let removal = json!({"device": "0".repeat(32), "permanent": script.setup.has_accounts});
    script.calls.push(call_as(ada, "device_remove", removal));
    script.add_device(ada, 0);
}

fn refusals(script: &mut Writer<'_>) {
    script.create(json!({}));
    script.backend("subscribe", json!({"presence": "counts"}));
    script.backend("subscribe", json!({}));
    script.backend("signal", json!({"body": "x".repeat(SIGNAL_MAX)}));
    script.backend("history", json!({"since_time": "2", "until_time": "1"}));
    script.backend("import", json!({"batch": "AAAA"}));
    script.backend("history", json!({"epoch": u32::MAX}));
    script.calls.push(call("room_create", json!({"room": super::methods::UNKNOWN_DIRECT})));
}

impl Generator {
    /// Most kinds of state, in a random order.
    pub(crate) fn long_opening(&mut self, setup: &Setup) -> Vec<Call> {
        let openings = sample(self, STATES.into(), BEFORE_OPERATIONS);
        let rooms = sample(self, ROOMS.into(), BEFORE_OPERATIONS);
        openings.into_iter().zip(rooms).flat_map(|(it, room)| self.write_opening(setup, it, room)).collect()
    }

    /// One kind of state or one limit. It leaves the busiest room to the seed's focus.
    pub(crate) fn short_opening(&mut self, setup: &Setup) -> Vec<Call> {
        // Few seeds have peers.
        let is_global = setup.regions.is_some() && self.percent(50);
        let opening = if is_global {
            global
        } else if can_revoke(setup) && self.percent(WITH_REVOCATIONS) {
            revocations
        } else {
            self.pick(&[&STATES[..], &LIMITS[..]].concat())
        };
        self.write_opening(setup, opening, ROOMS[1])
    }

    fn write_opening(&mut self, setup: &Setup, opening: Opening, room: &str) -> Vec<Call> {
        let mut script = Writer { room: self.name(room), generator: self, setup, calls: Vec::new() };
        opening(&mut script);
        script.calls
    }

    /// Exceeds a table of `size` rooms, a connection's subscriptions, and the list of deleted rooms.
    pub(crate) fn room_flood(&self, size: u32) -> Vec<Call> {
        let rooms = Vec::from_iter((0..=size).map(|at| self.name(&format!("api.flood{at}."))));
        let in_each = |method| rooms.iter().map(move |room| call(method, json!({"room": room})));

        let mut calls = Vec::from_iter(in_each("room_open"));
        calls.extend(in_each("subscribe").take(SUBSCRIPTIONS));
        calls.push(call("changes", json!({"after": "now"})));
        calls.extend(in_each("room_delete"));

        // Other rooms have taken a part of the table, so the list is not full yet.
        let again = in_each("room_open").zip(in_each("room_delete")).take(rooms.len() / 2);
        calls.extend(again.flat_map(<[Call; 2]>::from));
        calls.push(call("changes", json!({"after": CURRENT})));
        calls
    }
}

//! The choice of calls. Anyone tries anything, whatever their role, and old calls are repeated late.
//!
//! Invariant: methods and members come from the method table. One that has no values here stops the run, so a new
//! one cannot go untested.

mod attachments;
mod deletions;
mod focus;

use std::rc::Rc;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};
use serde_json::{Map, Value, json};

use self::focus::Focus;
use crate::auditor::{Auditor, SIGNAL_MAX};
use crate::call::{Call, Login, Token, WRITES};
use crate::global::{RELAY_METHODS, changes_regions};
use crate::people::reports::REPORTS;
use crate::request::{self, SETTINGS};
use crate::shards::Floors;
use crate::state::{MESSAGE, Role, Room, State};
use crate::{Method, Setup, encryption};

const USERS: [&str; 5] = ["ada", "bob", "cy", "dee", "eve"];
const ROOMS: [&str; 4] = ["api.a", "api.a", "api.b", "api.c"];
const ROLES: [&str; 8] =
    ["member", "member", "reader", "reader", "moderator", "moderator", "owner", "banned"];
const EMOJIS: [&str; 4] = ["\u{2764}", "\u{2764}\u{fe0f}", "👍", "👍🏽"];
/// The id of a direct room that does not exist.
const UNKNOWN_DIRECT: &str = "@00000000000000000000000000000000";
const UNKNOWN_REGION: &str = "moon";
const EARLY_CALLS: u32 = 60;
/// The starts of the unique texts of entries, and of profiles and titles. A driver can search disks for them.
const ENTRY_MARK: &str = "mtext";
const FIELD_MARK: &str = "ptext";
/// A frame is made too large only up to this limit, far below that at which a server stops reading it.
const SMALL_FRAME: usize = 4096;
/// The percentage of futile calls that are replaced.
const CHOSEN_AGAIN: u64 = 75;
const DAY_MS: u64 = 86_400_000;
/// The methods that a request of its own cannot have.
const OF_CONNECTIONS: [&str; 6] = ["refresh", "ping", "status", "subscribe", "unsubscribe", "signal"];

pub(crate) fn is_marked(text: &str) -> bool {
    text.starts_with(ENTRY_MARK) || text.starts_with(FIELD_MARK)
}

/// Whether a call will be refused for its form, for want of access, or for an entry that does not exist. The other
/// refusals depend on finer rules, so they are not made rarer.
fn is_futile(context: Context<'_>, call: &Call) -> bool {
    if request::refusals(call, context.setup).is_certain() {
        let has_range = call.gives("since_time") && call.gives("until_time");
        let is_rare = has_range || matches!(call.method, "import" | "upload" | "download");
        return call.mistake.is_none() && !is_rare;
    }

    let creates = matches!(call.method, "room_create" | "room_open");
    match context.state().enter_for(call) {
        Ok(room) => call.number("seq").or(call.number("parent")) > Some(room.head()),
        Err(_) => call.gives("room") && !creates,
    }
}

fn weight(method: &str) -> u64 {
    match method {
        "connect" => 0,
        "ping" | "status" | "whoami" | "revoke" | "refresh" | "unsubscribe" | "presence" | "changes" => 1,
        "users" | "blocks" | "user_export" | "user_delete" | "user_deletion" => 1,
        "room_open" | "room_create" | "direct_open" | "room_delete" | "receipt" => 2,
        "user_set" | "unblock" | "report" => 2,
        "import" | "confirm" | "upload" | "download" => 1,
        "device_remove" => 1,
        "devices" | "key_package_claim" | "handshake" => 2,
        "device_set" => 3,
        "export" => 5,
        "block" | "inbox_set" => 5,
        "room_info" | "members" | "signal" | "room_update" | "rooms" | "edit" => 5,
        "subscribe" | "read" | "member_remove" | "erase" => 7,
        "react" | "history" => 10,
        "member_set" | "publish" => 18,
        other => panic!("the generator does not know the method {other}"),
    }
}

/// A member of another method that would change this one's result if it were honored.
fn foreign_member(method: &str) -> Option<(&'static str, Value)> {
    Some(match method {
        "room_open" | "room_update" => ("members", json!(["ada"])),
        "direct_open" => ("title", json!("ours")),
        "room_delete" => ("user", json!("bob")),
        "publish" => ("thread", json!(1)),
        "edit" => ("attachments", json!(["0".repeat(48)])),
        "history" => ("last", json!(1)),
        "block" => ("remove", json!(true)),
        "inbox_set" => ("muted", json!(true)),
        _ => return None,
    })
}

#[derive(Debug)]
pub(crate) struct Generator {
    random: ChaCha8Rng,
    /// It is part of all names, so that one scene cannot affect another.
    scene: u32,
    /// Makes bodies and keys unique.
    serial: u64,
    /// The scene's writes that have a key.
    keyed: Vec<Call>,
    /// In a run with an upgrade, how many more calls may precede it.
    early_calls: Option<u32>,
    label: u64,
    focus: Focus,
}

/// What a call is chosen for.
#[derive(Clone, Copy)]
pub(crate) struct Context<'a> {
    pub(crate) setup: &'a Setup,
    pub(crate) auditor: &'a Auditor,
    pub(crate) client: usize,
    pub(crate) login: &'a Login,
    /// Unix milliseconds, by the client's clock.
    pub(crate) now: u64,
    pub(crate) floors: &'a Floors,
    /// The limit of a body that `connect` has announced.
    pub(crate) body_max: usize,
    pub(crate) frame_max: usize,
}

impl Context<'_> {
    fn state(&self) -> &State {
        self.auditor.shards.latest()
    }

    fn floods(&self) -> bool {
        self.setup.floods_keys && self.client == 0
    }

    /// Whether entries of a room may just have expired. Retention's clock moves in whole seconds.
    fn may_expire(&self, room: &Room) -> bool {
        let oldest = room.entries.iter().find_map(|entry| entry.time).filter(|_| !room.settings.is_immutable);
        self.setup.kept == Some(0)
            && self.now % 1_000 < 100
            && oldest.is_some_and(|time| time / 1_000_000 + 1_000 < self.now)
    }

    fn is_stateless(&self) -> bool {
        self.setup.stateless.contains(&self.client)
    }

    fn is_typed(&self) -> bool {
        self.is_stateless() || self.setup.typed.contains(&self.client)
    }

    fn subscriptions(&self) -> Vec<&String> {
        self.auditor.streams.get(&self.client).into_iter().flat_map(|it| it.subscriptions.keys()).collect()
    }
}

impl Generator {
    pub(crate) fn new(seed: u64, label: u64) -> Self {
        Self {
            random: ChaCha8Rng::seed_from_u64(seed),
            scene: 0,
            serial: 0,
            keyed: Vec::new(),
            early_calls: None,
            label,
            focus: Focus::default(),
        }
    }

    pub(crate) fn begin_scene(&mut self, scene: u32) {
        (self.scene, self.keyed) = (scene, Vec::new());
    }

    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.random.next_u64() % bound.max(1)
    }

    pub(crate) fn percent(&mut self, chance: u64) -> bool {
        self.below(100) < chance
    }

    fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.below(items.len() as u64) as usize].clone()
    }

    pub(crate) fn pick_any<T: Clone>(&mut self, items: impl IntoIterator<Item = T>) -> Option<T> {
        let items: Vec<T> = items.into_iter().collect();
        (!items.is_empty()).then(|| self.pick(&items))
    }

    fn name(&self, name: &str) -> String {
        // In every other scene, one user has a name of the greatest length.
        let width =
            if name == USERS[1] && self.scene % 2 == 1 && self.early_calls.is_none() { 255 } else { 0 };
        format!("{:~<width$}", format!("{name}{}", self.scene))
    }

    fn user(&mut self) -> String {
        let user = self.pick(&USERS);
        self.name(user)
    }

    fn unique(&mut self, kind: &str) -> String {
        self.serial += 1;
        format!("{kind} {}", self.serial)
    }

    fn marked(&mut self, mark: &str) -> String {
        self.serial += 1;
        format!("{mark}-{}-{:06}.", self.label, self.serial)
    }

    /// A unique text for an entry.
    pub(crate) fn text(&mut self) -> String {
        self.marked(ENTRY_MARK)
    }

    /// Clients 0 to 2 are users, 3 is a backend, and 4 is a backend that has connected as a user.
    pub(crate) fn login(&mut self, client: usize, setup: &Setup, issued: u64) -> Login {
        let subject = self.name(if client < 3 { USERS[client] } else { "backend" });
        let cap = (client == 2 || self.percent(10)).then(|| self.cap());
        let margin = if setup.skew.is_some() { 0 } else { 10 * DAY_MS };
        let (issued, expires) = (issued - margin, issued + margin + DAY_MS / 2);
        let token = Token {
            subject,
            is_server: client >= 3,
            is_relay: client >= 3 && self.percent(80),
            cap,
            issued,
            expires,
        };
        Login { token, acting: (client == 4).then(|| self.name(USERS[3])) }
    }

    fn cap(&mut self) -> Map<String, Value> {
        let patterns = ["*".into(), "api.*".into(), "@*".into(), self.name("api.a"), self.name("api.b")];
        let grant = |pattern| {
            let rights: Vec<_> =
                ["read", "write", "manage"].into_iter().filter(|_| self.percent(40)).collect();
            (pattern, rights.into())
        };
        patterns.into_iter().map(grant).collect()
    }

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

    pub(crate) fn choose(&mut self, context: Context<'_>) -> Call {
        let login = context.login;
        self.early_calls = self.early_calls.and(Some(0));
        let floors = if context.is_stateless() { Floors::default() } else { context.floors.clone() };
        if !login.token.is_short()
            && self.percent(if context.floods() { 30 } else { 12 })
            && let Some(old) = self.earlier_call(context)
        {
            return self.repeat(Call { login: login.clone(), floors, ..old });
        }

        // Most random calls would be refused, and would build no state.
        let mut call = self.new_call(context, floors.clone());
        while is_futile(context, &call) && self.percent(CHOSEN_AGAIN) {
            call = self.new_call(context, floors.clone());
        }
        if call.key().is_some() && call.mistake.is_none() {
            self.keyed.push(call.clone());
        }
        call
    }

    fn new_call(&mut self, context: Context<'_>, floors: Floors) -> Call {
        let Context { client, login, .. } = context;
        let room = self.room(context);
        let (method, names) = self.method(context, &room);
        let acts = if login.is_admin() { self.percent(40) } else { self.percent(1) };
        let acts = acts
            && !["ping", "status"].contains(&method)
            && (!["subscribe", "revoke", "changes", "user_export"].contains(&method) || self.percent(10));
        let (login, acting, members) = (login.clone(), acts.then(|| self.user()), json!({}));
        let mut call = Call { client, login, acting, method, members, floors, ..Call::default() };
        for name in names {
            let value =
                if *name == "room" { Some(json!(room)) } else { self.member(context, &mut call, name) };
            value.into_iter().for_each(|value| call.members[name] = value);
        }
        self.adapt_to_regions(context, &mut call);
        attachments::describe(context.state().rooms.get(&room).map(|it| &**it), &mut call);
        let is_typed = context.is_typed();
        if let Some((name, value)) = foreign_member(method).filter(|_| !is_typed && self.percent(3)) {
            call.members[name] = value;
        }
        if !context.is_stateless() && call.acting.is_none() && self.percent(6) {
            call.mistake = self.spoil(context, &mut call, is_typed);
        }
        call
    }

    /// Makes the combinations of members that global rooms need.
    fn adapt_to_regions(&mut self, context: Context<'_>, call: &mut Call) {
        if call.method == "room_update" && call.is_set("immutable") && context.setup.regions.is_some() {
            // The room may be global when the call arrives, and no peer would ever confirm the update.
            call.members.as_object_mut().expect("it has one").remove("immutable");
        }

        if changes_regions(call) {
            let keeps_settings = self.percent(10);
            let members = call.members.as_object_mut().expect("it has one");
            members.retain(|name, _| name != "kind" && (keeps_settings || !SETTINGS.contains(&&**name)));
        } else if call.gives("regions") && self.percent(4) && context.frame_max >= 16 * 1024 {
            call.members["members"] = (0..49).map(|at| format!("{at:~<255}")).collect();
        } else if call.method == "react" && self.percent(60) {
            // Reactions pile up on one message, towards their limit.
            let room = context.state().rooms.get(call.room()).filter(|room| room.regions.is_some());
            if let Some((seq, ..)) = room.and_then(|room| room.reactions.first()) {
                call.members["seq"] = json!(seq);
                call.members["emoji"] = format!(":{}:", self.below(20)).into();
            }
        }
    }

    /// Perhaps puts a mistake into a call, and returns its error.
    fn spoil(&mut self, context: Context<'_>, call: &mut Call, is_typed: bool) -> Option<&'static str> {
        let (name, value, error) = match (call.method, self.below(4)) {
            ("ping" | "status" | "whoami", _) if !is_typed => {
                call.method = "shout";
                return Some("unknown_method");
            }
            ("publish", 0) => return call.members.as_object_mut()?.remove("body").map(|_| "body_missing"),
            ("publish", 1) => ("body", (0..40).fold(json!(1), |inner, _| json!([inner])), "body_unfit"),
            ("publish", 2) => ("body", "x".repeat(context.body_max).into(), "body_too_large"),
            ("edit", 0..3) if context.frame_max <= SMALL_FRAME => {
                ("body", "x".repeat(context.frame_max).into(), "frame_too_large")
            }
            ("refresh", _) if context.setup.focuses => {
                call.new_token = None;
                ("token", "no.valid.token".into(), "unauthenticated")
            }
            ("member_set" | "member_remove", 0) => ("user", "two words".into(), "user_name_invalid"),
            ("block", 0) => ("user", "two words".into(), "user_name_invalid"),
            ("user_set", 0) => ("name", "two\nlines".into(), "malformed"),
            ("report", 0) => ("reason", "x".repeat(1025).into(), "malformed"),
            (_, 3) if call.gives("key") => ("key", "short".into(), "key_invalid"),
            _ => return None,
        };
        call.members[name] = value;
        Some(error)
    }

    /// One of the client's calls with a key. A flood repeats stored messages, whose keys are searched for.
    fn earlier_call(&mut self, context: Context<'_>) -> Option<Call> {
        if context.floods() {
            let calls = context.state().keys.iter().map(|used| &used.call);
            return self
                .pick_any(calls.filter(|it| it.client == context.client && it.method == "publish"))
                .cloned();
        }
        let own: Vec<_> =
            (0..self.keyed.len()).filter(|at| self.keyed[*at].client == context.client).collect();
        self.pick_any(own).map(|at| self.keyed[at].clone())
    }

    /// The same call again, or now and then a new message under its key.
    fn repeat(&mut self, mut call: Call) -> Call {
        if call.gives("room") && call.method != "report" && self.percent(10) {
            let key = if call.gives("key") { "key" } else { "idempotency_key" };
            call.members = json!({"room": call.room(), key: call.members[key], "body": self.unique("other")});
            call.method = "publish";
        }
        call
    }

    fn room(&mut self, context: Context<'_>) -> String {
        let direct = self.pick_any(context.state().direct_ids.values());
        match self.below(100) {
            // To a user, it is like a direct room of others.
            0 if !context.login.is_admin() => REPORTS.into(),
            0..2 => UNKNOWN_DIRECT.into(),
            chance if direct.is_some() && chance < 2 + self.focus.direct_percent() => {
                direct.cloned().unwrap_or_default()
            }
            _ => {
                let name = self.pick(self.focus.rooms());
                self.name(name)
            }
        }
    }

    fn method(&mut self, context: Context<'_>, room: &str) -> Method {
        let (state, is_subscribed) = (context.state(), context.subscriptions().iter().any(|it| *it == room));
        let is_missing = !state.rooms.contains_key(room) && !room.starts_with('@');
        let is_global = state.rooms.get(room).is_some_and(|it| it.regions.is_some());
        let has_unused =
            |room: &Rc<Room>| room.uploads.values().any(|it| it.seq == 0 && it.owner == context.login.user());
        let rows = context.setup.methods.iter().map(|row| {
            let factor = match row.0 {
                name if context.is_stateless() && OF_CONNECTIONS.contains(&name) => 0,
                // A write that is cut off by the expiry could end the scene.
                name if context.login.token.is_short() && WRITES.contains(&name) => 0,
                "refresh" if context.login.token.is_short() => 80,
                // A new token must be dated after the revocation, which needs a clock.
                "revoke" if context.setup.skew.is_none() => 0,
                "revoke" if context.setup.has_full_revocations => 0,
                "revoke" if context.login.is_admin() => 60,
                // One that succeeds is planned apart.
                "user_delete" if context.login.is_admin() => 0,
                "user_export" if context.login.is_admin() && context.auditor.export.is_some() => 600,
                "user_export" if context.login.is_admin() => 100,
                "user_export" | "user_delete" | "user_deletion" => 2,
                "export" if context.login.is_admin() && is_global => 300,
                name if RELAY_METHODS.contains(&name) => {
                    if context.login.is_admin() {
                        30
                    } else {
                        1
                    }
                }
                "room_delete" if context.login.is_admin() => 20,
                "changes" if context.login.is_admin() => 700,
                "room_create" | "room_open" if is_missing => 500,
                "upload" if context.setup.attachments.is_some() => 180,
                "download" if state.rooms.get(room).is_some_and(|it| !it.uploads.is_empty()) => 90,
                "upload" | "download" => 3,
                "publish" if context.floods() => 150,
                "publish" if state.rooms.get(room).is_some_and(has_unused) => 40,
                "room_update" if state.rooms.get(room).is_some_and(|room| context.may_expire(room)) => 400,
                // Few rooms are global, and only a server token detaches their peers.
                "room_update" if context.login.is_admin() && is_global => 400,
                "handshake" if state.rooms.get(room).is_some_and(|it| it.is_encrypted) => 70,
                "subscribe" if is_subscribed => 1,
                "signal" if !is_subscribed => 1,
                name => state.rooms.get(room).and_then(|it| focus::retention_factor(it, name)).unwrap_or(10),
            };
            (*row, self.focus.weight(context.setup, row.0, weight(row.0)) * factor)
        });
        let rows: Vec<(Method, u64)> = rows.collect();
        let mut left = self.below(rows.iter().map(|(_, weight)| weight).sum());
        let chosen =
            rows.into_iter().find(|(_, weight)| left.checked_sub(*weight).map(|it| left = it).is_none());
        chosen.expect("the table has methods").0
    }

    /// The value of a member, or `None` to leave it out.
    fn member(&mut self, context: Context<'_>, call: &mut Call, name: &str) -> Option<Value> {
        let empty = Room::default();
        let room = context.state().rooms.get(call.room()).map_or(&empty, |room| room);
        if let Some(value) = self.of_focus(room, call, name) {
            return Some(value);
        }

        match name {
            // Without an answer, it could void the tokens of any later scene.
            "key" if call.is_set("all") => None,
            "idempotency_key" if !call.gives("key") && (call.is_set("all") || context.setup.keeps_scene) => {
                Some(self.unique("key").into())
            }
            "until_message" if context.setup.keeps_scene => None,
            "seq" if call.method == "read" && context.setup.keeps_scene => Some(self.seq(room).into()),
            // Just after an upgrade, the outcome of a reply to another entry stays unknown for seconds.
            "parent" if context.setup.upgrades => self.percent(35).then(|| self.message(room).into()),
            _ if call.method == "changes" => self.of_changes(context, call, name),
            "key" => self.percent(70).then(|| {
                let random = u128::from(self.random.next_u64());
                // Some keys are behind the horizon at their first use, and some are ahead of their entry.
                let old = if context.setup.has_small_tables { -2_000 } else { 0 };
                let ahead =
                    if call.method == "publish" { self.pick(&[old, 40, 40, 40, 0, 0, 0, 0]) } else { 0 };
                json!(format!("{:032x}", u128::from(context.now.saturating_add_signed(ahead)) << 80 | random))
            }),
            "idempotency_key" => {
                self.percent(if call.gives("key") { 1 } else { 85 }).then(|| self.unique("key").into())
            }
            "epoch" => self.percent(25).then(|| {
                let former = context.state().deleted.iter().filter(|(name, _)| name == call.room());
                let former = self.pick_any(former.map(|(_, epoch)| *epoch)).filter(|_| self.percent(40));
                json!(former.unwrap_or(room.epoch.max(1)))
            }),
            "expect_seq" => {
                // These seldom succeed.
                let chance =
                    if ["edit", "room_update", "room_delete"].contains(&call.method) { 25 } else { 8 };
                self.percent(chance).then(|| json!(room.head() + self.below(4) / 3))
            }
            "floor" | "floors" if self.percent(if context.is_stateless() { 50 } else { 10 }) => {
                call.floors
                    .0
                    .extend(context.floors.0.iter().filter(|(shard, _)| name == "floors" || **shard == 1));
                Some(if name == "floor" { json!(call.floors.of(1)) } else { call.floors.to_json() })
            }
            "floor" | "floors" => None,
            "consistency" => {
                self.percent(40).then(|| self.pick(&["linearizable", "linearizable", "local"]).into())
            }
            "token" => {
                call.new_token = Some(self.new_token(context));
                None
            }
            "body" if call.method == "signal" && self.percent(8) => Some("x".repeat(SIGNAL_MAX).into()),
            "body" => Some(json!({"text": self.text()})),
            "limit" => self.percent(75).then(|| json!(1 + self.below(5))),
            "before" if call.method == "rooms" => {
                self.pick_any(context.state().rooms.values()).and_then(|room| self.time(room, 25))
            }
            _ => self.of_attachments(context, room, call, name),
        }
    }

    fn of_global_rooms(
        &mut self,
        context: Context<'_>,
        room: &Room,
        call: &Call,
        name: &str,
    ) -> Option<Value> {
        let (configured, is_global) = (context.setup.regions.as_ref(), room.regions.is_some());
        match (call.method, name) {
            ("room_update", "regions") => {
                let fits = is_global && call.is_admin() && !call.gives("detach");
                self.percent(if fits { 70 } else { 2 }).then(|| {
                    let is_attached = |peer: &String| {
                        room.regions.as_ref().is_some_and(|it| it.peers.get(peer) == Some(&false))
                    };
                    let peers = configured.iter().flat_map(|it| it.peers.keys());
                    let peers = peers.filter(|peer| self.percent(if is_attached(peer) { 95 } else { 40 }));
                    peers
                        .map(String::as_str)
                        .chain([configured.map_or(UNKNOWN_REGION, |it| it.own.as_str())])
                        .collect()
                })
            }
            (_, "regions") => self.percent(if configured.is_some() { 45 } else { 2 }).then(|| {
                let mut names = Vec::from_iter(configured.filter(|_| self.percent(95)).map(|it| &it.own));
                names.extend(configured.iter().flat_map(|it| it.peers.keys()).filter(|_| self.percent(50)));
                let unknown = (names.is_empty() || self.percent(5)).then_some(UNKNOWN_REGION);
                names.into_iter().map(String::as_str).chain(unknown).collect()
            }),
            (_, "detach") if !self.percent(if is_global && call.is_admin() { 55 } else { 4 }) => None,
            (_, "home") if !self.percent(if is_global { 8 } else { 1 }) => None,
            (_, "to" | "detach" | "home") => {
                let regions = room.regions.as_ref().filter(|_| self.percent(85)).or(configured);
                let peer = self.pick_any(regions.iter().flat_map(|it| it.peers.keys()));
                Some(peer.map_or(UNKNOWN_REGION, String::as_str).into())
            }
            ("export", "after") if self.percent(90) => None,
            ("export", "after") | (_, "batch" | "position") => Some(self.pick(&["AAAA", "no base64"]).into()),
            (_, "order") => self.percent(50).then(|| self.pick(&["merged", "merged", "arrival"]).into()),
            ("history", "after") => {
                let chance = if call.text("order") == "merged" { 25 } else { 2 };
                self.percent(chance).then(|| self.position(room, call).into())
            }
            _ => self.of_encryption(context, room, call, name),
        }
    }

    fn of_encryption(&mut self, context: Context<'_>, room: &Room, call: &Call, name: &str) -> Option<Value> {
        let mut devices =
            context.state().people.devices.of(call.members["user"].as_str().unwrap_or(call.user()));
        match name {
            "encrypted" => self
                .percent(if call.text("kind") == "open" || call.gives("regions") { 2 } else { 35 })
                .then_some(true.into()),
            "basis" => (call.method == "handshake" || self.percent(if room.is_encrypted { 95 } else { 1 }))
                .then(|| json!(if self.percent(90) { encryption::basis(room) } else { self.seq(room) })),
            "fence" | "replace" => self.percent(60).then(|| self.percent(70).into()),
            "user" if call.method == "device_remove" && self.percent(60) => {
                context.is_stateless().then(|| call.user().into())
            }
            "device" => {
                let known = self.pick_any(devices.map(|(id, _)| id.to_owned())).filter(|_| self.percent(80));
                Some(known.unwrap_or_else(|| format!("{:032x}", self.below(16))).into())
            }
            "version" => {
                let stored =
                    devices.find(|(id, _)| *id == call.text("device")).map_or(0, |(_, it)| it.version);
                Some(json!((stored + self.pick(&[0, 1, 1, 1, 1, 2])).max(1)))
            }
            "data" => Some(self.base64(12)),
            "certificate" => self.percent(90).then(|| self.base64(24)),
            "last_resort" => self.percent(60).then(|| self.base64(480)),
            "key_packages" => {
                self.percent(70).then(|| (0..=self.below(3)).map(|_| self.base64(240)).collect())
            }
            _ => self.of_people(context, room, call, name),
        }
    }

    /// Unique bytes, often exactly `most`.
    fn base64(&mut self, most: usize) -> Value {
        self.serial += 1;
        let width = self.pick(&[12, most / 3 * 4]);
        format!("{:A<width$}", self.serial).into()
    }

    /// The members about users and their inboxes.
    fn of_people(&mut self, context: Context<'_>, room: &Room, call: &Call, name: &str) -> Option<Value> {
        let export = context.auditor.export.as_ref();
        match (call.method, name) {
            ("user_export", "user") => Some(export.map_or_else(|| self.user(), |it| it.user.clone()).into()),
            ("user_export", "after") => export.map(|it| json!(it.cursor)),
            ("user_deletion", "after") => None,
            // A route has the user in its path.
            ("user_set", "user") if !context.is_stateless() && self.percent(50) => None,
            ("user_set", "user") if !call.is_admin() && self.percent(70) => Some(call.user().into()),
            ("unblock", "user") => {
                let blocked = self.pick_any(context.state().people.blocked_by(call.user()));
                Some(blocked.map_or_else(|| self.user(), str::to_owned).into())
            }
            ("block", "user") => Some(self.user().into()),
            ("users" | "devices", "users") => Some((0..=self.below(5)).map(|_| self.user()).collect()),
            (_, "mentions") => self.percent(45).then(|| {
                // Protobuf has no empty list.
                (0..self.below(5).max(context.is_typed().into())).map(|_| self.user()).collect()
            }),
            (_, "name") if self.percent(40) => Some(self.marked(FIELD_MARK).into()),
            (_, "reason") if self.percent(40) => Some(self.text().into()),
            (_, "name" | "reason") => self.percent(75).then(|| self.pick(&["", "Ada L.", "\"🐯\""]).into()),
            (_, "avatar") => self.percent(50).then(|| "a".repeat(self.pick(&[0, 20, 300, 512])).into()),
            ("rooms", "hidden") | (_, "erase") => self.percent(25).then(|| self.percent(80).into()),
            (_, "hidden" | "silenced" | "markers") => self.percent(70).then(|| self.percent(65).into()),
            (_, "until_message") => {
                self.percent(if call.is_set("hidden") { 60 } else { 4 }).then(|| self.percent(90).into())
            }
            _ => self.of_entries(context, room, call, name),
        }
    }

    /// Most calls continue the latest page, and some an earlier one.
    fn of_changes(&mut self, context: Context<'_>, call: &Call, name: &str) -> Option<Value> {
        let consumers = &context.auditor.consumers;
        match name {
            "after" => {
                let earlier = if self.percent(80) { consumers.last() } else { self.pick_any(consumers) };
                let cursor = earlier.filter(|_| self.percent(90)).map(|it| &*it.cursor);
                cursor.or_else(|| self.pick(&[None, Some("start"), Some("now")])).map(Value::from)
            }
            "prefix" => match consumers.iter().rfind(|it| it.cursor == call.text("after")) {
                Some(consumer) => Some(json!(consumer.prefix)),
                None => self.percent(25).then(|| self.pick(&["api.", "api.a", "@"]).into()),
            },
            "limit" => self.percent(50).then(|| json!(1 + self.below(5))),
            "global" => {
                let consumer = consumers.iter().rfind(|it| it.cursor == call.text("after"));
                consumer.map_or_else(|| self.percent(25), |it| it.is_global).then_some(true.into())
            }
            "wait_ms" => self.percent(30).then(|| json!(self.below(30))),
            other => panic!("the generator does not know the member {other} of changes"),
        }
    }

    fn new_token(&mut self, context: Context<'_>) -> Token {
        let client = if self.percent(10) { (context.client + 2) % USERS.len() } else { context.client };
        let token = self.login(client, context.setup, context.now).token;
        let issued = token.issued.max(context.state().revoked.values().max().map_or(0, |before| before + 1));
        let expired = context.login.token.issued - DAY_MS;
        if self.percent(20) {
            Token { issued: expired - 1_000, expires: expired, ..token }
        } else {
            Token { issued, ..token }
        }
    }

    /// A recent entry of any kind, a recent message, or a position beyond the head.
    pub(crate) fn seq(&mut self, room: &Room) -> u64 {
        match self.below(20) {
            0 => room.head() + 1 + self.below(2),
            1..9 => self.message(room),
            _ => room.head().saturating_sub(self.below(10)).max(1),
        }
    }

    fn position(&mut self, room: &Room, call: &Call) -> u64 {
        if call.gives("thread") { 1 + self.below(3) } else { self.seq(room) }
    }

    fn message(&mut self, room: &Room) -> u64 {
        let messages = room.entries.iter().rev().filter(|entry| entry.kind == MESSAGE).take(4);
        self.pick_any(messages.map(|entry| entry.seq)).unwrap_or(room.head() + 1_000)
    }

    fn time(&mut self, room: &Room, chance: u64) -> Option<Value> {
        let time = self
            .pick_any(room.entries.iter().filter_map(|entry| entry.time))
            .filter(|_| self.percent(chance));
        time.map(|time| (time + self.below(2)).to_string().into())
    }

    /// The members that name entries, or choose among them.
    fn of_entries(&mut self, context: Context<'_>, room: &Room, call: &Call, name: &str) -> Option<Value> {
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
            "thread" => self.percent(12).then(|| {
                let parents = room.entries.iter().filter(|it| it.kind == MESSAGE && it.parent > 0);
                self.pick_any(parents.map(|reply| reply.parent)).unwrap_or_else(|| self.message(room)).into()
            }),
            "from" | "before" | "around" => self.percent(14).then(|| self.position(room, call).into()),
            "since_time" | "until_time" => self.time(room, 14),
            "current" => self.percent(60).then(|| self.percent(90).into()),
            "emoji" => Some(self.pick(&EMOJIS).into()),
            "remove" => self.percent(35).then(|| self.percent(90).into()),
            "since" => self.percent(50).then(|| {
                match context.auditor.positions.get(&(call.client, call.room().into())) {
                    Some((epoch, seq)) => json!({"epoch": epoch, "seq": seq}),
                    None => json!({"seq": self.seq(room) - 1}),
                }
            }),
            "last" => self.percent(if call.gives("since") { 3 } else { 60 }).then(|| self.below(4).into()),
            "immutable" if context.may_expire(room) && self.percent(60) => Some(true.into()),
            "presence" => self.percent(20).then(|| self.pick(&["users", "counts"]).into()),
            _ => self.of_rooms(room, call, name),
        }
    }

    /// The members that name users, roles and settings.
    fn of_rooms(&mut self, room: &Room, call: &Call, name: &str) -> Option<Value> {
        let chance = if call.method == "room_create" { 20 } else { 30 };
        match name {
            "user" if call.method == "revoke" => self.percent(55).then(|| self.user().into()),
            "user" => {
                let is_reader = room.standing(call.user()).role == Role::Reader;
                Some(if self.percent(if is_reader { 70 } else { 30 }) {
                    call.user().into()
                } else {
                    self.user().into()
                })
            }
            "all" => self.percent(if call.gives("user") { 5 } else { 90 }).then_some(true.into()),
            "after" => self.percent(25).then(|| self.user().into()),
            "role" => self.percent(55).then(|| self.pick(&ROLES).into()),
            "muted" => self
                .percent(30)
                .then(|| self.pick(&[json!(true), json!(false), json!(false), json!(1), json!(600)])),
            "users" => Some(json!([self.name(USERS[0]), self.name(USERS[1])]))
                .filter(|_| self.percent(65))
                .or_else(|| Some(json!([self.name(USERS[0])]))),
            "kind" => self
                .percent(if call.method == "room_create" { 85 } else { 15 })
                .then(|| self.pick(&["open", "private"]).into()),
            "members" => self.percent(90).then(|| self.first_members()),
            "title" if self.percent(chance) => Some(self.marked(FIELD_MARK).into()),
            "title" => self.percent(chance).then(|| self.pick(&["", "Team", "Launch 🐯"]).into()),
            "meta" => {
                self.percent(chance).then(|| self.pick(&[json!(null), json!({"topic": "x"}), json!([1])]))
            }
            "slow_mode" => self.percent(chance).then(|| self.pick(&[0, 0, 1, 600]).into()),
            "retain_bytes" => self.percent(chance / 3).then(|| self.pick(&[0, 300, 1_000_000]).into()),
            // In release 2, joining counted as reading.
            "retain_until_read" if self.early_calls.is_some() => None,
            "retain_until_read" => self.percent(chance / 2).then(|| self.percent(70).into()),
            "immutable" => self.percent(4).then(|| self.percent(50).into()),
            other => panic!("the generator does not know the member {other} of {}", call.method),
        }
    }

    fn first_members(&mut self) -> Value {
        let item = |user: &&str| match (self.name(user), self.below(10)) {
            (_, 0..2) => None,
            (user, 2..6) => Some(json!(user)),
            (user, _) => Some(json!({"user": user, "role": self.pick(&ROLES)})),
        };
        USERS[..4].iter().filter_map(item).collect()
    }
}

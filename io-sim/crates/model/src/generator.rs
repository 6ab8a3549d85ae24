//! The choice of calls. Anyone tries anything, whatever their role, and old calls are repeated late.
//!
//! Invariant: methods and members come from the method table. One that has no values here stops the run, so a new
//! one cannot go untested.

mod aims;
pub(crate) mod attachments;
mod changes;
mod deletions;
mod encryption;
mod entries;
mod focus;
mod global;
mod methods;
mod mistakes;
mod openings;
mod people;
mod rooms;
mod tokens;
mod upgrades;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};

use self::aims::{Aim, FIELD_TRIES};
use self::focus::Focus;
use self::mistakes::foreign_member;
use crate::auditor::{Auditor, SIGNAL_MAX};
use crate::call::{Call, Login};
use crate::shards::Floors;
use crate::state::{Room, State};
use crate::{Method, Setup, request};

const USERS: [&str; 5] = ["ada", "bob", "cy", "dee", "eve"];
pub(crate) const LONG_NAME: usize = 255;
const ROOMS: [&str; 4] = ["api.a", "api.a", "api.b", "api.c"];
const EMOJIS: [&str; 4] = ["\u{2764}", "\u{2764}\u{fe0f}", "👍", "👍🏽"];
/// The starts of the unique texts of entries, and of profiles and titles. A driver can search disks for them.
const ENTRY_MARK: &str = "mtext";
const FIELD_MARK: &str = "ptext";
/// The percentage of futile calls that are replaced.
const CHOSEN_AGAIN: u64 = 75;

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
    aims: Vec<Aim>,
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
            aims: Vec::new(),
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
            if name == USERS[1] && self.scene % 2 == 1 && self.early_calls.is_none() { LONG_NAME } else { 0 };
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
        let aimed = self.aimed_call(context, &floors);
        let mut call = aimed.unwrap_or_else(|| self.new_call(context, floors.clone()));
        while is_futile(context, &call) && self.percent(CHOSEN_AGAIN) {
            call = self.new_call(context, floors.clone());
        }
        if call.key().is_some() && call.mistake.is_none() {
            self.keyed.push(call.clone());
        }
        call
    }

    fn new_call(&mut self, context: Context<'_>, floors: Floors) -> Call {
        let room = self.room(context);
        let method = self.method(context, &room);
        self.fill_call(context, floors, method, &room, None)
    }

    /// Chooses the fields of a call, if possible with the `wanted` one.
    fn fill_call(
        &mut self,
        context: Context<'_>,
        floors: Floors,
        (method, names): Method,
        room: &str,
        wanted: Option<&str>,
    ) -> Call {
        let Context { client, login, .. } = context;
        let acts = if login.is_admin() { self.percent(40) } else { self.percent(1) };
        let acts = acts
            && !["ping", "status"].contains(&method)
            && (!["subscribe", "revoke", "changes", "user_export"].contains(&method) || self.percent(10));
        let (login, acting, members) = (login.clone(), acts.then(|| self.user()), json!({}));
        let mut call = Call { client, login, acting, method, members, floors, ..Call::default() };
        for name in names {
            let value = match *name {
                "room" => Some(json!(room)),
                // It takes no sample, so that recorded seeds keep their commands.
                "cluster" => {
                    context.setup.cluster.clone().filter(|_| self.serial.is_multiple_of(2)).map(Value::from)
                }
                "key" if wanted == Some("idempotency_key") => None,
                _ if wanted == Some(*name) => {
                    (0..FIELD_TRIES).find_map(|_| self.member(context, &mut call, name))
                }
                _ => self.member(context, &mut call, name),
            };
            value.into_iter().for_each(|value| call.members[name] = value);
        }
        self.adapt_to_regions(context, &mut call);
        people::leave_to_script(context, &mut call);
        attachments::describe(context.state().rooms.get(room).map(|it| &**it), &mut call);
        let is_typed = context.is_typed();
        if let Some((name, value)) = foreign_member(method).filter(|_| !is_typed && self.percent(3)) {
            call.members[name] = value;
        }
        if !context.is_stateless() && call.acting.is_none() && self.percent(6) {
            call.mistake = self.spoil(context, &mut call, is_typed);
        }
        call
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
            "idempotency_key" if !call.gives("key") && call.is_set("all") => Some(self.unique("key").into()),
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
            // It depends on another field's sample, so that recorded seeds keep their commands.
            "fail_fast" => (call.text("consistency") == "local").then(|| true.into()),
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
}

//! A test bed: several devices and one small server in one thread, with a clock of their own.
//!
//! Invariant: time passes only while all devices are idle, so a test does not depend on the machine's speed.

mod app;
mod room;
mod seeds;
mod server;

use std::fmt;

use serde_json::{Value, json};
use tigerchat_e2ee_core::{Call, Command, Device, Draft, Failure, Input, Options, Text};

pub use self::app::{App, Store};
pub use self::room::{Member, Room};
pub use self::seeds::run_seed;
pub use self::server::{BACKEND, Change, Registered, Reply, Server, refusal};
use crate::{Suite, number};

/// In Unix milliseconds.
const START: u64 = 1_800_000_000_000;
/// Longer than the devices' short pauses, and shorter than the validity of a list of devices.
const SETTLE_MS: u64 = 15_000;
/// More polls than this without a pause are a busy loop.
const POLLS_MAX: u32 = 100_000;

/// Answers the call of the application with this index and user.
type Hook = Box<dyn FnMut(&mut Server, usize, &str, &Call) -> Reply>;

/// An application is named by its index.
pub struct Bed<S: Suite> {
    pub suite: S,
    pub server: Server,
    pub apps: Vec<App<S::Crypto>>,
    /// In Unix milliseconds.
    pub now: u64,
    hook: Option<Hook>,
    last_command: u64,
}

impl<S: Suite> fmt::Debug for Bed<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Bed").field("apps", &self.apps).finish_non_exhaustive()
    }
}

/// Applications.
impl<S: Suite> Bed<S> {
    pub fn new(suite: S) -> Self {
        let mut server = Server::default();
        server.set_clock(START);
        Self { suite, server, apps: Vec::new(), now: START, hook: None, last_command: 0 }
    }

    /// Starts a user's first device.
    pub fn add(&mut self, user: &str) -> usize {
        self.add_with(user, Options::default())
    }

    pub fn add_with(&mut self, user: &str, options: Options) -> usize {
        self.apps.push(App::new(user, options));
        self.start(self.apps.len() - 1);
        self.apps.len() - 1
    }

    /// Starts another device of a running application's user, with the recovery key.
    pub fn add_sibling(&mut self, app: usize) -> usize {
        let mut options = Options::default();
        options.recovery_key = Some(self.recovery_key(app));
        self.add_with(&self.apps[app].user.clone(), options)
    }

    pub fn recovery_key(&mut self, app: usize) -> String {
        server::text(&self.run(app, Command::Describe).expect("the device is ready")["recovery_key"]).into()
    }

    pub fn stop(&mut self, app: usize) {
        self.apps[app].device = None;
    }

    /// Opens the device from its store. It does nothing until time passes.
    pub fn open(&mut self, app: usize) -> Result<(), Failure> {
        let app = &mut self.apps[app];
        let device =
            Device::open(self.suite.crypto(), &app.user, app.options.clone(), app.store.records.clone())?;
        app.id = device.id().into();
        app.device = Some(device);
        app.inputs = vec![Input::Connected];
        Ok(())
    }

    pub fn start(&mut self, app: usize) {
        self.open(app).expect("its store is valid");
        self.settle();
    }

    /// Gives a command to a device, and returns its id. No time passes.
    pub fn begin(&mut self, app: usize, command: Command) -> String {
        self.last_command += 1;
        let id = format!("{:08}", self.last_command);
        self.apps[app].inputs.push(Input::Command(id.clone(), command));
        id
    }

    #[track_caller]
    pub fn run(&mut self, app: usize, command: Command) -> Result<Value, Failure> {
        let id = self.begin(app, command);
        self.settle();
        self.apps[app].outcome(&id).expect("the command ends")
    }

    /// Sends a JSON string, and returns its sequence.
    #[track_caller]
    pub fn send(&mut self, app: usize, room: &str, text: &str) -> u64 {
        let draft = Draft { room: room.into(), body: Some(json!(text).to_string()), ..Draft::default() };
        number(&self.run(app, Command::Send(draft)).expect("the message is sent")["seq"])
    }

    #[must_use]
    pub fn text(&self, app: usize, room: &str, seq: u64) -> Option<&Text> {
        self.apps[app].store.texts.get(room)?.get(&seq)
    }

    /// The JSON strings that an application has of a room, in order.
    #[must_use]
    pub fn read(&self, app: usize, room: &str) -> Vec<String> {
        let texts = self.apps[app].store.texts.get(room).into_iter().flatten();
        texts.filter_map(|(_, it)| serde_json::from_str(it.body.as_ref()?).ok()).collect()
    }
}

/// The server and the clock.
impl<S: Suite> Bed<S> {
    /// A call with a server token.
    #[track_caller]
    pub fn backend(&mut self, method: &str, params: Value) -> Value {
        let result = self.server.call(BACKEND, method, &params).expect("the server accepts the call");
        self.settle();
        result
    }

    pub fn create_room(&mut self, room: &str, members: &[&str]) {
        self.backend("room_create", json!({"room": room, "encrypted": true, "members": members}));
    }

    /// Raising its `first` lets entries expire.
    pub fn room(&mut self, room: &str) -> &mut Room {
        self.server.rooms.get_mut(room).expect("the room exists")
    }

    /// Restores a clone of the server under a new cluster id. The running devices reconnect.
    pub fn restore(&mut self, backup: &Server) {
        self.server.restore(backup);
        self.apps.iter_mut().for_each(|it| it.inputs.push(Input::Connected));
        self.settle();
    }

    /// Lets a hook answer the devices' calls. It gets the application's index and user, and may use [`Server::call`].
    pub fn intercept(&mut self, hook: impl FnMut(&mut Server, usize, &str, &Call) -> Reply + 'static) {
        self.hook = Some(Box::new(hook));
    }

    pub fn stop_intercepting(&mut self) {
        self.hook = None;
    }

    pub fn settle(&mut self) {
        self.pass(SETTLE_MS);
    }

    /// Runs the devices for this long. To jump ahead without running them, raise `now`.
    pub fn pass(&mut self, duration_ms: u64) {
        let end = self.now + duration_ms;
        while self.now <= end {
            self.server.set_clock(self.now);
            assert!((0..POLLS_MAX).any(|_| !self.step()), "a device never pauses");
            self.now = self.apps.iter().map(App::deadline).min().unwrap_or(u64::MAX);
        }
        self.now = end;
        self.server.set_clock(end);
    }

    /// Polls each device that has work once, and answers its calls. Returns whether there was one.
    pub fn step(&mut self) -> bool {
        for Change { user, room, entry } in std::mem::take(&mut self.server.changes) {
            for app in self.apps.iter_mut().filter(|it| it.user == user && it.device.is_some()) {
                app.inputs.push(Input::Changed(room.clone(), entry.as_ref().map(|it| number(&it["seq"]))));
            }
        }

        let mut has_worked = false;
        for (index, app) in self.apps.iter_mut().enumerate().filter(|(_, it)| it.deadline() <= self.now) {
            has_worked = true;
            for call in app.step(self.now) {
                let reply = match &mut self.hook {
                    Some(hook) => hook(&mut self.server, index, &app.user, &call),
                    None => self.server.call(&app.user, call.method, &call.params),
                };
                let outcome = reply.map_err(|it| serde_json::from_value(it).expect("it is an error"));
                app.inputs.push(Input::Reply(call.id, outcome));
            }
        }
        has_worked
    }
}

//! A product's traffic on three `serve` nodes: private rooms of five, in which 2 % of the messages start a thread, 15 % get
//! a reaction or an edit, and 0.5 % are erased. It takes a sample at a tenth of the messages and at the end.

use std::io::Write as _;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tungstenite::{Message, WebSocket};

use crate::nodes::{Nodes, TIMEOUT};
use crate::process::key;
use crate::{Plan, median, millis, resident_mib};

pub const NODES: [&str; 3] = ["a", "b", "c"];
const MEMBERS: u64 = 5;
const CONNECTIONS: u64 = 12;
/// The messages that a connection sends at once, and the most commands among them that may read.
const BATCH: u64 = 80;
const READS: usize = 16;
const RUNS: u64 = 3;
/// The rooms of the user whose inbox is read, and the old messages that a sample erases, and that a deleted user has.
const INBOX_ROOMS: u64 = 1_000;
const ERASED: u64 = 10_000;
const SETTINGS: &str = r#"
[limits]
user_commands_per_second = 0
address_commands_per_second = 0

[tenants.quiet]
id = 2

[tenants.quiet.keys.main]
algorithm = "HS256"
key_file = "../quiet.key"
server_tokens = true
"#;

/// A user, a method and its members.
type Command = (String, &'static str, Value);

/// A backend's connection, which acts as any user.
pub struct Backend(WebSocket<TcpStream>);

impl Backend {
    pub fn connect(nodes: &Nodes, tenant: &str) -> Self {
        let token =
            nodes.operate(&format!("token backend --server --lifetime 12h --tenant {tenant}")).unwrap();
        let stream = TcpStream::connect(nodes.port("a", 1)).unwrap();
        stream.set_nodelay(true).and(stream.set_read_timeout(Some(TIMEOUT))).unwrap();
        let mut backend =
            Self(tungstenite::client(format!("ws://{}/v1/ws", nodes.port("a", 1)), stream).unwrap().0);
        backend.call("", "connect", json!({"token": token.trim()}));
        backend
    }

    pub fn call(&mut self, user: &str, method: &'static str, members: Value) -> Value {
        self.call_all(&[(user.into(), method, members)]).remove(0)
    }

    /// Sends the commands together, and again after a temporary error. Returns their results.
    pub fn call_all(&mut self, commands: &[Command]) -> Vec<Value> {
        let (mut results, began) = (vec![Value::Null; commands.len()], Instant::now());
        loop {
            let mut waiting = 0;
            for (at, (user, method, members)) in
                commands.iter().enumerate().filter(|it| results[it.0].is_null())
            {
                let acting = if user.is_empty() { String::new() } else { format!(r#""as":"{user}","#) };
                self.0
                    .write(Message::text(format!(r#"{{"id":{},{acting}"{method}":{members}}}"#, at + 1)))
                    .unwrap();
                waiting += 1;
            }
            self.0.flush().unwrap();
            let mut pause = None;
            while waiting > 0 {
                let Message::Text(text) = self.0.read().unwrap() else { continue };
                let mut reply: Value = serde_json::from_str(&text).unwrap();
                let Some(at) = reply["id"].as_u64().map(|id| id as usize - 1) else { continue };
                (results[at], waiting) = (reply[commands[at].1].take(), waiting - 1);
                if let Some(error) = reply.get("error") {
                    assert!(
                        error["temporary"] == true && began.elapsed() < TIMEOUT,
                        "{:?}: {error}",
                        commands[at]
                    );
                    pause = pause.max(error["retry_after_ms"].as_u64()).or(Some(0));
                }
            }
            let Some(pause) = pause else { return results };
            std::thread::sleep(Duration::from_millis(pause));
        }
    }

    /// The 99th percentile of a command's latency, in ms.
    fn p99(&mut self, count: usize, (user, method, members): &Command) -> f64 {
        let timed = |_| {
            let began = Instant::now();
            self.call(user, method, members.clone());
            began.elapsed()
        };
        let mut times: Vec<Duration> = (0..count).map(timed).collect();
        times.sort_unstable();
        times[count * 99 / 100].as_secs_f64() * 1e3
    }
}

struct Mix<'a> {
    plan: &'a Plan,
    nodes: Nodes,
    /// The batches so far, and the erasures of some early messages.
    batches: u64,
    old: Vec<Command>,
}

pub fn run(plan: &Plan) -> Value {
    let mut mix = Mix::start(plan);
    [plan.messages / 10, plan.messages].map(|goal| mix.grow_to(goal)).into()
}

impl<'a> Mix<'a> {
    fn start(plan: &'a Plan) -> Self {
        let mut nodes = Nodes::empty();
        let hosts = NODES.map(|name| nodes.host(name)).join(" ");
        nodes
            .run(&format!("init cluster --size {} {hosts}", if plan.full { "standard" } else { "dev" }))
            .unwrap();
        nodes.token = nodes.add_token("ada", &NODES);
        let secret = tempfile::NamedTempFile::new_in(&nodes.folder).unwrap();
        secret.persist(nodes.path("cluster/quiet.key")).unwrap().write_all(nodes.token.as_bytes()).unwrap();
        nodes.edit(&["a", "b", "c", "operator"], "[nodes.a]", &format!("{SETTINGS}\n[nodes.a]"));
        // A tenant has half of the table, and its share is not meant to run low.
        nodes.edit(&NODES, "[shard]\n", &format!("[shard]\nrooms = {}\n", 3 * plan.rooms));
        nodes.start_all(&NODES);
        let mix = Self { plan, nodes, batches: 0, old: Vec::new() };
        let create = |room| {
            let users = (0..MEMBERS).map(|nth| mix.member(room, nth));
            let members: Vec<_> =
                users.chain((room % plan.rooms.div_ceil(INBOX_ROOMS) == 0).then(|| "busy".into())).collect();
            (
                String::new(),
                "room_create",
                json!({"room": format!("r{room}"), "members": members, "key": key(room)}),
            )
        };
        let mut backend = Backend::connect(&mix.nodes, "default");
        for first in (0..plan.rooms).step_by(500) {
            backend.call_all(&(first..plan.rooms.min(first + 500)).map(create).collect::<Vec<_>>());
        }
        mix
    }

    /// There are as many users as rooms.
    fn member(&self, room: u64, nth: u64) -> String {
        format!("user{}", (room + nth % MEMBERS * 7_919) % self.plan.rooms)
    }

    /// Runs `work` on each connection. Returns what they return, and the seconds that they took.
    fn on_all<T: Send>(&self, work: impl Fn(u64, &mut Backend) -> T + Sync) -> (Vec<T>, f64) {
        let backends: Vec<_> = (0..CONNECTIONS).map(|_| Backend::connect(&self.nodes, "default")).collect();
        let (began, work) = (Instant::now(), &work);
        let results = std::thread::scope(|scope| {
            let threads: Vec<_> =
                (0..).zip(backends).map(|(nth, mut it)| scope.spawn(move || work(nth, &mut it))).collect();
            threads.into_iter().map(|thread| thread.join().unwrap()).collect()
        });
        (results, began.elapsed().as_secs_f64())
    }

    /// Sends a batch of messages with the commands that follow earlier ones. Returns one's erasure, for later.
    fn send_batch(&self, backend: &mut Backend, batch: u64, follow: &mut Vec<Command>) -> Command {
        let (numbers, body) = (batch * BATCH..(batch + 1) * BATCH, json!({"text": "x".repeat(88)}));
        let place =
            |number: u64| (number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 20) % (self.plan.rooms * MEMBERS);
        let command = |number: u64, other: u64, method, mut members: Value| {
            members["room"] = format!("r{}", place(number) / MEMBERS).into();
            (self.member(place(number) / MEMBERS, place(number) + other), method, members)
        };
        let messages =
            numbers.clone().map(|it| command(it, 0, "publish", json!({"key": key(it), "body": body})));
        let results =
            backend.call_all(&messages.chain(follow.drain(..follow.len().min(READS))).collect::<Vec<_>>());
        let mut untouched = None;
        for (number, seq) in numbers.zip(results.iter().map(|result| &result["seq"])) {
            match number * 37 % 200 {
                0 => follow.push(command(number, 0, "erase", json!({"seq": seq}))),
                1..5 => follow.push(command(number, 1, "publish", json!({"parent": seq, "body": body}))),
                5..15 => follow.push(command(number, 0, "edit", json!({"seq": seq, "body": body}))),
                15..35 => follow.push(command(number, 1, "react", json!({"seq": seq, "emoji": "👍"}))),
                _ => untouched = Some((number, seq)),
            }
        }
        untouched.map(|(number, seq)| command(number, 0, "erase", json!({"seq": seq}))).unwrap()
    }

    /// Publishes until there are this many batches, and returns the messages per second.
    fn publish_until(&mut self, end: u64) -> f64 {
        let (old, seconds) = self.on_all(|nth, backend| {
            let (batches, mut follow) = ((self.batches + nth..end).step_by(CONNECTIONS as usize), Vec::new());
            let old: Vec<_> = batches.map(|batch| self.send_batch(backend, batch, &mut follow)).collect();
            follow.chunks(READS).for_each(|commands| drop(backend.call_all(commands)));
            old
        });
        self.old.extend(old.into_iter().flatten().take((2 * ERASED as usize).saturating_sub(self.old.len())));
        let rate = ((end - std::mem::replace(&mut self.batches, end)) * BATCH) as f64 / seconds;
        eprintln!("{} of {} messages, {rate:.0} a second", end * BATCH, self.plan.messages);
        rate
    }

    fn grow_to(&mut self, goal: u64) -> Value {
        let (end, run) = (goal / BATCH, self.plan.messages / BATCH / 10 / (RUNS + 1));
        let leaver = self.add_leaver(goal);
        while self.batches < end - (RUNS + 1) * run {
            self.publish_until((self.batches + 4 * run).min(end - (RUNS + 1) * run));
        }
        let (mut quiet, count) =
            (Backend::connect(&self.nodes, "quiet"), if self.plan.full { 200 } else { 5 });
        quiet.call("", "room_open", json!({"room": "quiet"}));
        let message = ("ada".into(), "publish", json!({"room": "quiet", "body": 1}));
        let alone = median((0..RUNS).map(|_| quiet.p99(count, &message)));
        let beside = std::thread::scope(|scope| {
            scope.spawn(|| self.publish_until(self.batches + run));
            quiet.p99(count, &message)
        });
        let rate = median((0..RUNS).map(|_| self.publish_until(self.batches + run)));
        let memory = self.nodes.processes.values().map(|process| resident_mib(process.0.id()).0).max();
        let (mut backend, inbox) =
            (Backend::connect(&self.nodes, "default"), ("busy".into(), "rooms", json!({})));
        assert_eq!(backend.call("busy", "rooms", json!({}))["more"], true);
        let sample = json!({
            "messages": goal, "messages_per_second": rate, "memory_mib": memory,
            "quiet_p99_ms": alone, "quiet_p99_beside_ms": beside,
            "rooms_p99_ms": median((0..RUNS).map(|_| backend.p99(count, &inbox))),
            "changes_per_second": median((0..RUNS).map(|_| read_changes(&mut backend))),
            "erasure": self.erase_old(),
            "user_deletion": delete_user(&mut backend, &leaver),
        });
        eprintln!("{sample}");
        sample
    }

    /// Returns a new user who has written in up to 100 rooms.
    fn add_leaver(&self, goal: u64) -> String {
        let (mut backend, user) = (Backend::connect(&self.nodes, "default"), format!("leaver{goal}"));
        for room in (0..self.plan.rooms).step_by(self.plan.rooms.div_ceil(100) as usize) {
            let room = format!("r{room}");
            backend.call("", "member_set", json!({"room": room, "user": user}));
            let message = (user.clone(), "publish", json!({"room": room, "body": "x".repeat(98)}));
            backend.call_all(&vec![message; if self.plan.full { ERASED as usize / 100 } else { 1 }]);
        }
        user
    }

    fn erase_old(&mut self) -> Value {
        let old: Vec<_> = self.old.drain(..self.old.len().min(ERASED as usize)).collect();
        let (_, seconds) = self.on_all(|nth, backend| {
            let own = old.chunks(READS).skip(nth as usize).step_by(CONNECTIONS as usize);
            assert!(own.flat_map(|commands| backend.call_all(commands)).all(|it| it["seq"].is_string()));
        });
        json!({"messages": old.len(), "seconds": seconds})
    }
}

fn delete_user(backend: &mut Backend, user: &str) -> Value {
    let began = Instant::now();
    backend.call("", "user_delete", json!({"user": user, "erase": true}));
    loop {
        let status = backend.call("", "user_deletion", json!({"user": user}));
        if status["state"] == "done" {
            return json!({"messages": status["erased"], "seconds": began.elapsed().as_secs_f64()});
        }
        assert!(began.elapsed() < 30 * TIMEOUT, "{status}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// Reads the change stream from its start for up to three seconds, and returns the entries per second.
fn read_changes(backend: &mut Backend) -> f64 {
    let (began, mut page, mut count) = (Instant::now(), json!({"cursor": "start", "more": true}), 0);
    while page["more"] == true && millis(began) < 3_000 {
        page = backend.call("", "changes", json!({"after": page["cursor"], "limit": 1_000}));
        count += page["items"].as_array().unwrap().len();
    }
    assert!(count > 0);
    count as f64 / began.elapsed().as_secs_f64()
}

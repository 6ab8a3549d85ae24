//! The creation of many private rooms of five on three `serve` nodes, whose tables grow by themselves. Each room gets one
//! message. A bystander publishes to a room of its own, and its longest wait is the shard's longest pause.

use std::ops::Range;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::mix::{Backend, NODES};
use crate::nodes::Nodes;
use crate::process::key;
use crate::{Plan, resident_mib};

const MEMBERS: u64 = 5;
const CONNECTIONS: u64 = 4;
const BATCH: u64 = 64;
const SAMPLES: u64 = 10;
const BYSTANDER_PAUSE: Duration = Duration::from_millis(5);
const LIMITS: &str = "[limits]\nuser_commands_per_second = 0\naddress_commands_per_second = 0\n";

pub fn run(plan: &Plan) -> Value {
    let mut nodes = Nodes::empty();
    let hosts = NODES.map(|name| nodes.host(name)).join(" ");
    nodes
        .run(&format!("init cluster --size {} {hosts}", if plan.full { "standard" } else { "dev" }))
        .unwrap();
    nodes.token = nodes.add_token("ada", &NODES);
    nodes.edit(&NODES, "[nodes.a]", &format!("{LIMITS}\n[nodes.a]"));
    // Each replica then has only its reserve of blocks.
    nodes.edit(&NODES, "[storage]\n", "[storage]\ncache_mib = 0\n");
    nodes.start_all(&NODES);

    let samples = if plan.full { SAMPLES } else { 1 };
    let rooms_at = |nth: u64| plan.rooms * nth / samples;
    (0..samples).map(|nth| measure(&nodes, rooms_at(nth)..rooms_at(nth + 1), plan.rooms)).collect()
}

fn measure(nodes: &Nodes, rooms: Range<u64>, users: u64) -> Value {
    let backends = Vec::from_iter((0..CONNECTIONS).map(|_| Backend::connect(nodes, "default")));
    let mut bystander = Backend::connect(nodes, "default");
    bystander.call("", "room_open", json!({"room": "aside"}));

    let began = Instant::now();
    let mut longest = Duration::ZERO;
    std::thread::scope(|scope| {
        let mut threads = Vec::new();
        for (nth, mut backend) in backends.into_iter().enumerate() {
            let starts = rooms.clone().step_by(BATCH as usize).skip(nth).step_by(CONNECTIONS as usize);
            let batches = starts.map(|first| first..rooms.end.min(first + BATCH));
            threads
                .push(scope.spawn(move || batches.for_each(|batch| add_rooms(&mut backend, batch, users))));
        }

        while !threads.iter().all(|thread| thread.is_finished()) {
            let sent = Instant::now();
            bystander.call("ada", "publish", json!({"room": "aside", "body": 1}));
            longest = longest.max(sent.elapsed());
            std::thread::sleep(BYSTANDER_PAUSE);
        }
    });

    let memory = Vec::from_iter(nodes.processes.values().map(|process| resident_mib(process.0.id())));
    let sample = json!({
        "rooms": rooms.end,
        "rooms_per_second": (rooms.end - rooms.start) as f64 / began.elapsed().as_secs_f64(),
        "longest_pause_ms": longest.as_secs_f64() * 1e3,
        "memory_mib": memory.iter().map(|(now, _)| now).max(),
        "peak_memory_mib": memory.iter().map(|(_, peak)| peak).max(),
    });
    eprintln!("{sample}");
    sample
}

fn add_rooms(backend: &mut Backend, rooms: Range<u64>, users: u64) {
    let member = |room: u64, nth: u64| format!("user{}", (room + nth * 7_919) % users);
    let create = |room: u64| {
        let members = Vec::from_iter((0..MEMBERS).map(|nth| member(room, nth)));
        (
            String::new(),
            "room_create",
            json!({"room": format!("r{room}"), "members": members, "key": key(room)}),
        )
    };
    let publish = |room: u64| {
        (member(room, 0), "publish", json!({"room": format!("r{room}"), "body": "hello", "key": key(room)}))
    };

    backend.call_all(&Vec::from_iter(rooms.clone().map(create)));
    let results = backend.call_all(&Vec::from_iter(rooms.map(publish)));
    assert!(results.iter().all(|result| result["seq"] == "2"), "{results:?}");
}

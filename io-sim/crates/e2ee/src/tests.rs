//! A device against a scripted server.

use serde_json::{Value, json};
use tigerchat_e2ee_core::{Call, Device, Input, Options, Records, Write};

use crate::ModelCrypto;

const ROOM: &str = "room";
const SECOND: u64 = 1_000;
const HOUR: u64 = 3_600 * SECOND;

/// Each entry of its room has its sequence as its time.
struct Script {
    device: Device<ModelCrypto>,
    now: u64,
    cluster: &'static str,
    head: u64,
    registered: Vec<Value>,
    unanswered: Vec<Call>,
    writes: Vec<Write>,
}

impl Script {
    fn new() -> Self {
        Self {
            device: Device::open(ModelCrypto::new(1), "ada", Options::default(), Records::new()).unwrap(),
            now: 0,
            cluster: "first",
            head: 0,
            registered: Vec::new(),
            unanswered: Vec::new(),
            writes: Vec::new(),
        }
    }

    fn answer(&mut self, call: &Call) -> Value {
        let params = &call.params;
        match call.method {
            "status" | "whoami" => json!({"user": "ada", "tenant": "demo", "cluster": self.cluster}),
            "devices" => json!({"users": [{"user": "ada", "devices": self.registered}]}),
            "device_set" => {
                self.registered = vec![json!({
                    "device": params["device"],
                    "certificate": params["certificate"],
                    "version": params["version"],
                    "time": 1,
                    "key_packages": 100,
                })];
                json!({})
            }
            "room_info" => json!({"encrypted": true, "epoch": 1, "first": 1, "head": self.head, "basis": 1}),
            "history" => {
                let since = params["since_time"].as_str().map(|it| it.parse::<u64>().unwrap());
                let from = since.or(params["from"].as_u64()).unwrap().max(1);
                let entries = (from..=self.head).map(|seq| json!({"seq": seq, "time": seq, "erased": true}));
                json!({"first": 1, "head": self.head, "messages": Vec::from_iter(entries)})
            }
            _ => json!({}),
        }
    }

    /// Answers all calls but those of the `held` method.
    fn run(&mut self, held: Option<&str>) {
        for _ in 0..20 {
            self.now += SECOND;
            let output = self.device.poll(self.now);
            self.writes.extend(output.writes);
            self.unanswered.extend(output.calls);

            for call in Vec::from_iter(self.unanswered.extract_if(.., |it| Some(it.method) != held)) {
                let reply = self.answer(&call);
                self.device.handle(self.now, Input::Reply(call.id, Ok(reply)));
            }
        }
    }

    fn append(&mut self) {
        self.head += 1;
        self.device.handle(self.now, Input::Changed(ROOM.into(), Some(self.head)));
    }
}

#[test]
fn a_page_that_is_in_flight_when_the_cluster_id_changes_drops_no_text() {
    let mut script = Script::new();
    script.run(None);
    script.append();
    script.run(None);

    script.append();
    script.run(Some("history"));
    assert_eq!(script.unanswered.len(), 1);

    script.cluster = "second";
    script.now += HOUR;
    script.run(Some("history"));
    script.run(None);

    assert!(!script.writes.iter().any(|it| matches!(it, Write::Drop { .. })));
    assert_eq!(script.device.position(ROOM).map(|(time, _)| time), Some(2));
}

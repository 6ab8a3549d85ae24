//! The Autobahn test suite against the gateway's real connection code, with an echo in place of the edge.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tungstenite::protocol::frame::Frame;
use tungstenite::protocol::frame::coding::{Data, OpCode};

use super::super::turn::ClientEvent;
use super::{Harness, output};

/// Framing, pings, reserved bits, opcodes, fragmentation, UTF-8 and closing. The others measure speed and compression.
const CASES: [&str; 8] = ["1.*", "2.*", "3.*", "4.*", "5.*", "6.*", "7.*", "10.*"];
const CASE_COUNT: usize = 247;

#[test]
#[ignore = "needs the suite's `wstest`, which .ci/autobahn installs"]
fn the_autobahn_cases_pass() {
    let wstest = std::env::var_os("WSTEST").expect("WSTEST names the program");
    for loops in [1, 2] {
        let mut harness = Harness::new(loops, |settings| settings.frame_max = 1 << 20);
        let folder = tempfile::tempdir().unwrap();
        let servers = [json!({"agent": "tigerchat", "url": format!("ws://{}/v1/ws", harness.http)})];
        let specification = json!({"outdir": ".", "servers": servers, "cases": CASES});
        std::fs::write(folder.path().join("spec.json"), specification.to_string()).unwrap();
        let mut command = Command::new(&wstest);
        command
            .args(["--mode", "fuzzingclient", "--spec", "spec.json"])
            .current_dir(&folder)
            .stdout(Stdio::null());
        let (mut suite, began) = (command.spawn().unwrap(), Instant::now());
        while suite.try_wait().unwrap().is_none() && began.elapsed() < Duration::from_secs(600) {
            harness.turn_with(|gateway, id, event, bytes| {
                let kind = match event {
                    ClientEvent::Text(_) => Data::Text,
                    ClientEvent::Binary(_) => Data::Binary,
                    _ => return,
                };
                let mut echo = Vec::new();
                Frame::message(bytes.to_vec(), OpCode::Data(kind), true).format(&mut echo).unwrap();
                output(gateway, id, &echo);
            });
        }
        let _ = suite.kill();
        assert!(suite.wait().unwrap().success(), "the suite did not finish");

        let index: Value =
            serde_json::from_slice(&std::fs::read(folder.path().join("index.json")).unwrap()).unwrap();
        let cases = index["tigerchat"].as_object().unwrap();
        let with = |verdict: &str| -> Vec<&String> {
            let has = |case: &Value| case["behavior"] == verdict || case["behaviorClose"] == verdict;
            cases.iter().filter(|(_, case)| has(case)).map(|(name, _)| name).collect()
        };
        println!("{loops} loops: {} cases, non-strict: {:?}", cases.len(), with("NON-STRICT"));
        let passes =
            |verdict: &Value| matches!(verdict.as_str(), Some("OK" | "NON-STRICT" | "INFORMATIONAL"));
        let failed =
            cases.iter().filter(|(_, case)| !passes(&case["behavior"]) || !passes(&case["behaviorClose"]));
        assert_eq!(failed.collect::<Vec<_>>(), []);
        assert_eq!(cases.len(), CASE_COUNT);
    }
}

//! Cases of the SDK's views that need their tasks, against a scripted edge.

use serde_json::{Value, json};
use tigerchat_client_sim::views::{TimelineOptions, ViewStatus};
use tigerchat_client_sim::{Config, ErrorCode, Output, Process, Records};
use tigerchat_core::types::Instant;

use super::proxy::Command;

const NOW: Instant = Instant(0);

/// Connects the client, and refuses its other commands with this error, until it waits for a timer.
fn refuse_all(process: &Process, code: ErrorCode) {
    let mut outputs = Vec::new();
    loop {
        process.run_tasks();
        outputs.extend(process.input(|session| session.advance(NOW)));
        let Some(output) = outputs.pop() else { return };
        outputs.extend(process.input(|session| match output {
            Output::NeedToken => session.on_token(NOW, Ok("token".into())),
            Output::Dial(_) => session.on_open(NOW),
            Output::Send(frame) => session.on_frame(NOW, reply(&frame, code).to_string().as_bytes()),
            _ => {}
        }));
    }
}

fn reply(frame: &str, code: ErrorCode) -> Value {
    let Command { id, method, .. } = Command::parse(frame).unwrap();
    if method != "connect" {
        return json!({"id": id, "error": {"code": code.code()}});
    }

    let limits = json!({"frame": 4096, "body": 1024, "inflight": 8, "questions": 4, "rooms": 8});
    json!({"id": id, "connect": {"user": "ada", "cluster": "c", "ping_ms": 1000, "server_time": 1, "limits": limits}})
}

#[test]
fn the_timeline_of_an_expired_thread_fails() {
    let process = Process::start(Config::default(), [1; 32], NOW, Vec::new(), Records::default(), 8).unwrap();
    let _entered = process.enter(NOW);
    let timeline = process.client().timeline("a", TimelineOptions::default().thread(3));

    refuse_all(&process, ErrorCode::PositionGone);
    assert_eq!(timeline.current().status, ViewStatus::Failed(ErrorCode::ParentUnknown.into()));
}

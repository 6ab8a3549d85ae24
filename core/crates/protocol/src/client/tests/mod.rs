//! Tests of a session against a scripted edge.

mod attention;
mod conditions;
mod connection;
mod identity;
mod outbox;
mod subscription;

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use alloc::{format, vec};
use core::time::Duration;

use serde_json::{Value, json};

use super::*;
use crate::errors::ErrorCode;
use crate::types::Instant;

const SERVER_TIME: u64 = 1_800_000_000_000;

struct Harness {
    session: Session,
    now: Instant,
    /// The commands that were sent and not yet taken.
    sent: Vec<Value>,
    /// All other outputs.
    outputs: Vec<Output>,
}

impl Harness {
    fn new(config: Config, saved: Vec<QueuedWrite>) -> Self {
        let session = Session::new(config, [7; 32], Instant(0), saved).unwrap();
        let mut harness = Self { session, now: Instant(0), sent: Vec::new(), outputs: Vec::new() };
        harness.run();
        harness
    }

    fn connected(config: Config) -> Self {
        let mut harness = Self::new(config, Vec::new());
        harness.accept();
        harness
    }

    fn run(&mut self) {
        self.session.advance(self.now);
        while let Some(output) = self.session.poll() {
            match output {
                Output::Send(text) => self.sent.push(serde_json::from_str(&text).unwrap()),
                other => self.outputs.push(other),
            }
        }
    }

    /// Jumps to the next deadline, and returns the time that has passed.
    fn wait(&mut self) -> Duration {
        let before = core::mem::replace(&mut self.now, self.session.deadline().unwrap());
        self.run();
        self.now.since(before)
    }

    fn take<T>(&mut self, select: impl Fn(&Output) -> Option<T>) -> Vec<T> {
        let taken = self.outputs.iter().filter_map(&select).collect();
        self.outputs.retain(|output| select(output).is_none());
        taken
    }

    fn was_asked_for_token(&mut self) -> bool {
        !self.take(|output| (*output == Output::NeedToken).then_some(())).is_empty()
    }

    fn give_token(&mut self, token: &str) {
        self.session.on_token(self.now, Ok(token.into()));
        self.run();
    }

    /// Waits for the next attempt, and returns its edge.
    fn dial(&mut self) -> usize {
        loop {
            if self.was_asked_for_token() {
                self.give_token("token");
            }
            match self.take(|output| if let Output::Dial(edge) = output { Some(*edge) } else { None })[..] {
                [edge] => return edge,
                _ => self.wait(),
            };
        }
    }

    /// Opens the next connection, and returns its `connect`.
    fn open(&mut self) -> Value {
        self.dial();
        self.sent.clear();
        self.session.on_open(self.now);
        self.command("connect")
    }

    fn welcome(&mut self, connect: &Value, extra: Value) {
        let limits = json!({"frame": 4096, "body": 1024, "inflight": 64, "questions": 2, "rooms": 8});
        let mut welcome = json!({
            "user": "ada", "cluster": "c1", "ping_ms": 25000, "server_time": SERVER_TIME.to_string(), "limits": limits,
        });
        extra.as_object().unwrap().iter().for_each(|(name, value)| welcome[name] = value.clone());
        self.answer(connect, welcome);
    }

    fn accept(&mut self) -> Value {
        let connect = self.open();
        self.welcome(&connect, json!({}));
        connect
    }

    fn close_with(&mut self, cause: Cause) {
        self.session.on_close(self.now, cause);
        self.run();
    }

    fn reconnect(&mut self) -> Value {
        self.close_with(Cause::Transport("reset".into()));
        self.accept()
    }

    /// The parameters of the only command that was sent, with its id.
    #[track_caller]
    fn command(&mut self, method: &str) -> Value {
        self.run();
        let sent = core::mem::take(&mut self.sent);
        assert!(sent.len() == 1 && sent[0][method].is_object(), "expected only {method}: {sent:?}");
        let mut params = sent[0][method].clone();
        params["id"] = sent[0]["id"].clone();
        params
    }

    /// Like [`Self::command`], after a retry delay.
    #[track_caller]
    fn retried(&mut self, method: &str) -> Value {
        if self.sent.is_empty() {
            self.wait();
        }
        self.command(method)
    }

    fn frame(&mut self, frame: &Value) {
        self.session.on_frame(self.now, frame.to_string().as_bytes());
        self.run();
    }

    fn answer(&mut self, command: &Value, result: Value) {
        self.frame(&json!({"id": command["id"], "result": result}));
    }

    fn refuse(&mut self, command: &Value, code: ErrorCode, mut error: Value) {
        (error["code"], error["temporary"]) = (code.code().into(), code.entry().temporary.into());
        self.frame(&json!({"id": command["id"], "error": error}));
    }

    fn state(&mut self) -> State {
        let select =
            |output: &Output| if let Output::State(state) = output { Some(state.clone()) } else { None };
        self.take(select).pop().unwrap()
    }
}

fn params(value: Value) -> Json {
    Json::of(&value).unwrap()
}

fn entry(seq: u64, key: &str) -> Value {
    json!({
        "seq": seq.to_string(), "epoch": "3", "op": (100 + seq).to_string(), "shard": 1, "index": 0, "time": "1",
        "author": "ada", "key": key, "kind": 1, "chain": "00".repeat(32), "salt": "00".repeat(16),
        "content_type": "application/json", "body": null,
    })
}

fn code(failure: &Failure) -> Option<ErrorCode> {
    failure.server_error()?.kind()
}

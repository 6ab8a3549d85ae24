//! The driver of a Rust SDK's client in one region.

use std::collections::VecDeque;
use std::time::Duration;

use serde_json::json;
use tigerchat_client_sim::{Backoff, Cause, Config, Output, Process, Records, Session};
use tigerchat_core::types::Instant;

use super::wan::PipeId;
use super::{REDIAL, Relays, TENANT};
use crate::observe::global::REGIONS;
use crate::world::random::Random;
use crate::world::sockets::signed_token;

const BACKLOG: usize = 1_024;

#[derive(Debug)]
pub(super) struct SdkClient {
    pub(super) region: usize,
    pub(super) process: Process,
    user: &'static str,
    pipe: Option<PipeId>,
}

impl SdkClient {
    /// Starts a client in a random region.
    pub(super) fn start(user: &'static str, random: &mut Random) -> Self {
        let mut config = Config::default();
        config.reconnect = Backoff { first: REDIAL, max: Duration::from_millis(400) };
        config.reply_timeout = Duration::from_secs(3);
        config.call_timeout = Duration::from_secs(4);
        config.has_token_source = true;
        config.takes_notices = true;

        let process =
            Process::start(config, random.bytes(), Instant(0), Vec::new(), Records::default(), BACKLOG);
        Self {
            region: random.index(REGIONS.len()),
            process: process.expect("the store is empty"),
            user,
            pipe: None,
        }
    }

    /// Passes on the frames that have arrived, and does all that is due.
    pub(super) fn run(&mut self, relays: &mut Relays) {
        let now = relays.now;
        let _entered = self.process.enter(now);

        while let Some(arrival) = self.pipe.and_then(|pipe| relays.receive(pipe)) {
            if let Some((_, frame)) = arrival {
                self.input(relays, |session| session.on_frame(now, frame.as_bytes()));
            } else {
                self.hang_up(relays);
                self.input(relays, |session| session.on_close(now, Cause::Transport("closed".into())));
            }
        }

        loop {
            self.process.run_tasks();
            self.input(relays, |session| session.advance(now));
            if !self.process.has_work() {
                return;
            }
        }
    }

    pub(super) fn hang_up(&mut self, relays: &mut Relays) {
        if let Some(pipe) = self.pipe.take() {
            relays.send(pipe, None);
        }
    }

    fn input(&mut self, relays: &mut Relays, input: impl FnOnce(&mut Session)) {
        let now = relays.now;
        let mut outputs = VecDeque::from(self.process.input(input));
        while let Some(output) = outputs.pop_front() {
            match (output, self.pipe) {
                (Output::NeedToken, _) => {
                    let token = signed_token(TENANT, json!({"sub": self.user, "server": false}));
                    outputs.extend(self.process.input(|session| session.on_token(now, Ok(token))));
                }
                (Output::Dial(_), pipe) => {
                    assert!(pipe.is_none(), "a client hangs up before it dials again");
                    self.pipe = Some(relays.open_pipe(self.region, self.region));
                    outputs.extend(self.process.input(|session| session.on_open(now)));
                }
                (Output::Send(frame), Some(pipe)) => relays.send(pipe, Some(frame)),
                (Output::HangUp, _) => self.hang_up(relays),
                _ => {}
            }
        }
    }
}

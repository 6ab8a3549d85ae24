//! The simulator's scenarios, with OpenMLS and a real server. `SEEDS` sets their number.

use std::collections::VecDeque;
use std::net::TcpStream;
use std::time::Duration;

use tigerchat_e2ee_scenarios::{Network, Scenario};
use tungstenite::{Message, WebSocket};

use crate::bed::OpenMls;
use crate::server::Server;

const TICK_MS: usize = 4;

/// A command is answered within its tick, so the scenario's time does not depend on the machine's speed.
struct Sockets<'a> {
    address: &'a str,
    all: Vec<(Option<WebSocket<TcpStream>>, VecDeque<String>)>,
}

impl Network for Sockets<'_> {
    fn open(&mut self) -> u64 {
        let stream = TcpStream::connect(self.address).unwrap();
        stream.set_nodelay(true).and(stream.set_read_timeout(Some(Duration::from_secs(60)))).unwrap();
        self.all.push((
            Some(tungstenite::client(format!("ws://{}/v1/ws", self.address), stream).unwrap().0),
            VecDeque::new(),
        ));
        self.all.len() as u64 - 1
    }

    fn send(&mut self, connection: u64, frame: String) {
        let ((socket, frames), mut is_waiting) = (&mut self.all[connection as usize], frame != "{}");
        socket.take_if(|it| it.get_ref().set_nonblocking(false).is_err() || it.send(frame.into()).is_err());
        while let Some(open) = socket.as_mut().filter(|_| is_waiting) {
            match open.read() {
                Ok(Message::Text(text)) => {
                    is_waiting = !text.starts_with(r#"{"id""#);
                    frames.push_back(text.to_string());
                }
                _ => *socket = None,
            }
        }
    }

    fn receive(&mut self, connection: u64) -> Option<Option<String>> {
        let (Some(socket), frames) = &mut self.all[connection as usize] else { return Some(None) };
        socket.get_ref().set_nonblocking(true).unwrap();
        frames
            .pop_front()
            .map(Some)
            .or_else(|| socket.read().ok().map(|it| it.is_text().then(|| it.to_string())))
    }

    fn close(&mut self, connection: u64) {
        self.all[connection as usize].0 = None;
    }
}

#[test]
fn the_scenarios_pass_with_real_cryptography() {
    let (server, seeds) = (Server::start(), std::env::var("SEEDS").map_or(1, |it| it.parse().unwrap()));
    // Odd seeds have a hostile member, and every fifth has retention.
    for seed in 1..=seeds {
        let (mut scenario, mut sockets) =
            (Scenario::new(OpenMls, seed), Sockets { address: &server.address, all: Vec::new() });
        let end =
            (0..).step_by(TICK_MS).map(|now| scenario.tick(&mut sockets, now)).find(|it| *it != Ok(false));
        assert_eq!(end, Some(Ok(true)), "seed {seed}");
        assert!(scenario.counts()["deliveries that were required"] >= 16);
    }
}

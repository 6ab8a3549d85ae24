//! A publisher and a subscriber on different nodes. Each moves to another node when its own stops answering.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::support::process::{key, wait_until};
use crate::support::websocket::{Client, sequence};

/// In the text of every message.
pub const MARKER: &str = "plaintext-marker";
/// A client gives a node up after this.
const TIMEOUT: Duration = Duration::from_secs(2);
const PUBLISHER: usize = 0;
const SUBSCRIBER: usize = 1;

#[derive(Default)]
pub struct Shared {
    pub edges: Mutex<Vec<SocketAddr>>,
    token: String,
    /// The node of the publisher, and that of the subscriber.
    places: Mutex<[usize; 2]>,
    /// The sequence number and time of each acknowledgement, in the order of publishing.
    acknowledged: Mutex<Vec<(u64, Instant)>>,
    received: Mutex<Vec<Value>>,
    stop: [AtomicBool; 2],
}

pub struct Traffic {
    pub shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

fn text(number: usize) -> String {
    format!("{MARKER} {number}")
}

impl Shared {
    /// Connects to the client's node, or to the next one that the other client does not use.
    fn connect(&self, client: usize, moves: bool) -> Option<Client> {
        let edges = self.edges.lock().unwrap().clone();
        let mut places = self.places.lock().unwrap();
        if moves {
            places[client] = (0..edges.len()).find(|place| !places.contains(place)).unwrap();
        }
        let edge = edges[places[client]];
        drop(places);
        Client::connect(edge, &self.token, TIMEOUT)
    }

    fn publish(&self) {
        let mut client = self.connect(PUBLISHER, false);
        for number in (1..).take_while(|_| !self.stop[PUBLISHER].load(SeqCst)) {
            let message =
                json!({"room": "general", "key": key(number as u64), "body": {"text": text(number)}});
            let mut reply = None;
            while reply.is_none() {
                match client.as_mut().and_then(|client| client.call("publish", &message)) {
                    Some(Ok(done)) => reply = Some(done),
                    Some(Err(error)) => assert_eq!(error["temporary"], true, "{error}"),
                    None => client = self.connect(PUBLISHER, true),
                }
            }
            self.acknowledged.lock().unwrap().push((sequence(&reply.unwrap()), Instant::now()));
        }
    }

    fn subscribe(&self) {
        let mut moves = false;
        while !self.stop[SUBSCRIBER].load(SeqCst) {
            let Some(mut client) = self.connect(SUBSCRIBER, std::mem::replace(&mut moves, true)) else {
                continue;
            };
            let seq = self.received.lock().unwrap().last().map_or(0, sequence).to_string();
            if let Some(Ok(_)) = client.call("subscribe", &json!({"room": "general", "since": {"seq": seq}}))
            {
                while let Some(event) = client.event() {
                    self.received.lock().unwrap().push(event);
                }
            }
        }
    }
}

impl Traffic {
    /// The publisher starts on the second of the three edges, and the subscriber on the third.
    pub fn start(edges: Vec<SocketAddr>, token: &str) -> Self {
        let shared =
            Shared { edges: edges.into(), token: token.into(), places: [1, 2].into(), ..Shared::default() };
        let shared = Arc::new(shared);
        let threads = [Shared::publish, Shared::subscribe].map(|client| {
            let shared = Arc::clone(&shared);
            thread::spawn(move || client(&shared))
        });
        Self { shared, threads: threads.into() }
    }

    pub fn acknowledged(&self) -> usize {
        self.shared.acknowledged.lock().unwrap().len()
    }

    /// Waits until 100 more messages have been acknowledged and received.
    pub fn flows(&self) {
        let target = self.acknowledged() + 100;
        wait_until("messages flow", || {
            self.acknowledged().min(self.shared.received.lock().unwrap().len()) >= target
        });
    }

    /// The longest time between two acknowledgements, from the one with this number on.
    pub fn longest_gap(&self, from: usize) -> Duration {
        let acknowledged = self.shared.acknowledged.lock().unwrap();
        acknowledged[from - 1..].windows(2).map(|pair| pair[1].1 - pair[0].1).max().unwrap()
    }

    /// Stops, and checks that every message has one place, in order, in the acknowledgements and in what the subscriber saw.
    pub fn finish(mut self) -> usize {
        self.shared.stop[PUBLISHER].store(true, SeqCst);
        wait_until("the publisher stops", || self.threads[PUBLISHER].is_finished());
        let count = self.acknowledged();
        wait_until("the subscriber has all", || self.shared.received.lock().unwrap().len() >= count);
        self.shared.stop[SUBSCRIBER].store(true, SeqCst);
        self.threads.drain(..).for_each(|thread| thread.join().unwrap());
        assert!(self.shared.acknowledged.lock().unwrap().iter().map(|(seq, _)| *seq).eq(1..=count as u64));
        assert_all_once_in_order(&self.shared.received.lock().unwrap(), count);
        count
    }
}

pub fn assert_all_once_in_order(messages: &[Value], count: usize) {
    for (number, message) in (1..).zip(messages) {
        assert_eq!((sequence(message), &message["body"]["text"]), (number as u64, &json!(text(number))));
    }
    assert_eq!(messages.len(), count);
}

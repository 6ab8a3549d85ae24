//! A WebSocket client of an edge.

use std::collections::VecDeque;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use serde_json::{Value, json};
use tungstenite::{Message, WebSocket};

use super::process::key;

pub struct Client {
    socket: WebSocket<TcpStream>,
    /// What the edge answered to `connect`.
    pub welcome: Value,
    next_id: u64,
    pushes: VecDeque<Value>,
}

impl Client {
    /// `None` if the edge is not reached or refuses the token. Every later read waits up to `timeout` too.
    pub fn connect(edge: SocketAddr, token: &str, timeout: Duration) -> Option<Self> {
        let stream = TcpStream::connect_timeout(&edge, timeout).ok()?;
        stream.set_read_timeout(Some(timeout)).unwrap();
        stream.set_nodelay(true).unwrap();
        let (socket, _) = tungstenite::client(format!("ws://{edge}/v1/ws"), stream).ok()?;
        let mut client = Self { socket, welcome: Value::Null, next_id: 1, pushes: VecDeque::new() };
        client.welcome = client.call("connect", &json!({"token": token}))?.ok()?;
        Some(client)
    }

    /// The result or the error. `None` if the connection broke or timed out.
    pub fn call(&mut self, method: &str, parameters: &Value) -> Option<Result<Value, Value>> {
        self.next_id += 1;
        self.socket.send(Message::text(json!({"id": self.next_id, method: parameters}).to_string())).ok()?;
        loop {
            let mut frame = self.read()?;
            if frame["id"] == self.next_id {
                return Some(frame.get(method).cloned().ok_or_else(|| frame["error"].take()));
            }
            self.pushes.extend(frame.get("push").cloned());
        }
    }

    /// Publishes to the room `general` under a new key, and returns the sequence number or the error's name.
    #[track_caller]
    pub fn publish(&mut self, text: &str) -> Result<u64, String> {
        let parameters =
            json!({"room": "general", "key": key(getrandom::u64().unwrap()), "body": {"text": text}});
        let reply = self.call("publish", &parameters).expect("the connection is open");
        reply.map(|reply| sequence(&reply)).map_err(|error| error["name"].as_str().unwrap().into())
    }

    /// The next message of a subscribed room.
    pub fn event(&mut self) -> Option<Value> {
        loop {
            let mut push = match self.pushes.pop_front() {
                Some(push) => push,
                None => self.read()?["push"].take(),
            };
            if let Some(event) = push.get_mut("event") {
                return Some(event.take());
            }
        }
    }

    pub fn read(&mut self) -> Option<Value> {
        loop {
            if let Message::Text(text) = self.socket.read().ok()? {
                return serde_json::from_str(&text).ok();
            }
        }
    }
}

pub fn sequence(value: &Value) -> u64 {
    value["seq"].as_str().and_then(|seq| seq.parse().ok()).unwrap_or_else(|| panic!("no seq in {value}"))
}

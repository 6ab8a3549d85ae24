//! A client's connection, which logs in and reconnects.

use serde_json::{Value, json};

const LOGIN: u64 = 1 << 40;
const REDIAL_MS: u64 = 40;
/// How often the pause before a new connection is doubled while logins fail.
const DOUBLINGS_MAX: u32 = 3;

/// WebSocket connections to a cluster, and its store of attachments.
pub trait Network {
    fn open(&mut self) -> u64;
    fn send(&mut self, connection: u64, frame: String);
    /// The next frame, or `Some(None)` if the connection has ended.
    fn receive(&mut self, connection: u64) -> Option<Option<String>>;
    fn close(&mut self, connection: u64);

    /// The token that stands for a demo token in this cluster.
    fn token(&self, demo: &str) -> String {
        demo.into()
    }

    /// Puts a file into the store, with the reply to its `upload`. Returns whether the store has taken it.
    fn put_object(&mut self, _upload: &Value) -> bool {
        true
    }

    /// Whether the store serves the URL of a `download`.
    fn has_object(&mut self, _url: &str) -> bool {
        true
    }
}

#[derive(Debug)]
pub enum Arrival {
    /// With the result of `connect`.
    Connected(Value),
    Frame(Value),
}

#[derive(Debug, Default)]
pub struct Link {
    connection: Option<u64>,
    pub is_open: bool,
    dials_at: u64,
    /// The connections that have ended since the last login.
    failures: u32,
}

impl Link {
    pub fn receive(&mut self, network: &mut dyn Network, now: u64, token: &str) -> Option<Arrival> {
        if self.connection.is_none() && now >= self.dials_at {
            self.connection = Some(network.open());
            let token = network.token(token);
            self.send(network, &json!({"id": LOGIN, "connect": {"token": token}}));
        }
        let frame = network
            .receive(self.connection?)?
            .map(|it| serde_json::from_str::<Value>(&it).expect("it is JSON"));
        match frame {
            Some(frame) if frame == json!({}) => self.send(network, &frame),
            Some(mut frame) if frame["connect"].is_object() => {
                self.is_open = true;
                self.failures = 0;
                return Some(Arrival::Connected(frame["connect"].take()));
            }
            Some(frame) if frame["id"] != LOGIN => return Some(Arrival::Frame(frame)),
            _ => {
                self.close(network, now + (REDIAL_MS << self.failures.min(DOUBLINGS_MAX)));
                self.failures += 1;
            }
        }
        None
    }

    /// When it dials, if it has no connection, or else `work_at` if it has logged in.
    #[must_use]
    pub fn deadline(&self, work_at: u64) -> u64 {
        match self.connection {
            None => self.dials_at,
            Some(_) if self.is_open => work_at,
            Some(_) => u64::MAX,
        }
    }

    pub fn send(&self, network: &mut dyn Network, frame: &Value) {
        self.connection.inspect(|it| network.send(*it, frame.to_string()));
    }

    pub fn close(&mut self, network: &mut dyn Network, until: u64) {
        self.connection.inspect(|it| network.close(*it));
        *self = Self { dials_at: until, failures: self.failures, ..Self::default() };
    }
}

/// A number in either of its forms, or zero.
#[must_use]
pub fn number(value: &Value) -> u64 {
    value.as_u64().or_else(|| value.as_str()?.parse().ok()).unwrap_or(0)
}

pub(crate) fn bytes(value: &Value) -> Vec<u8> {
    data_encoding::BASE64.decode(value.as_str().unwrap_or_default().as_bytes()).unwrap_or_default()
}

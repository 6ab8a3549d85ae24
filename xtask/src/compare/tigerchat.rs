//! TigerChat as `init` sets it up: three nodes that encrypt their files, with TLS and signatures between them. Clients
//! use JSON over WebSocket, each as a user of its own, and give every message an idempotency key.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::Value;
use sha2::{Digest, Sha256};

use super::driver::{BODY, Codec, Decoded, Driver, Reply, Room, SILENCE_MAX, refusal};
use super::servers::{NODES, Servers, random_secret, write_secret};
use super::workloads::{Cluster, USERS_MAX};
use crate::repository::{Outcome, output_of};

/// Where `init` puts a node's other ports, counted from the one for peers.
const CLIENTS: u16 = 1;
const ADMIN: u16 = 3;
/// The rate limits that one address or user would exceed.
const LIMITS: [&str; 3] = ["user_commands", "address_commands", "address_connections"];
const UPGRADE: &str = "GET /v1/ws HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
    Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\r\n";
/// The first bytes of WebSocket frames.
const TEXT: u8 = 0x81;
const PING: u8 = 0x89;

pub(super) struct TigerChat {
    pub(super) servers: Servers,
    /// Random, and part of every token.
    secret: u128,
    openings: AtomicU32,
}

impl TigerChat {
    /// Without `shards`, the cluster has one shard and no directory. `settings` are arguments for `serve --set`.
    pub(super) fn start(program: &Path, shards: Option<u32>, settings: &[String]) -> Outcome<Self> {
        Self::with_users(program, shards, settings, USERS_MAX)
    }

    /// Like [`Self::start`], with tokens for this many users.
    pub(super) fn with_users(
        program: &Path,
        shards: Option<u32>,
        settings: &[String],
        users: usize,
    ) -> Outcome<Self> {
        let secret = random_secret()?;
        let mut servers = Servers::new()?;
        let folder = servers.folder().join("cluster");
        let mut init = Command::new(program);
        init.arg("init").arg(&folder).args(shards.map(|shards| format!("--shards={shards}")));
        output_of(init.args((0..NODES).map(|node| format!("--node=n{node}={}", servers.address(node, 0)))))?;
        let mut tokens = String::new();
        for user in 0..users {
            write!(tokens, "user-{user} ")?;
            Sha256::digest(token(secret, user)).iter().try_for_each(|byte| write!(tokens, "{byte:02x}"))?;
            tokens.push('\n');
        }
        for node in 0..NODES {
            let folder = folder.join(format!("n{node}"));
            std::fs::write(folder.join("tokens"), &tokens)?;
            let mut serve = Command::new(program);
            serve.arg("serve").arg("--config").arg(folder.join("tigerchat.toml"));
            serve.args(LIMITS.map(|limit| format!("--set=limits.{limit}_per_second=100000000")));
            servers.spawn(serve.args(settings.iter().map(|setting| format!("--set={setting}"))))?;
        }
        for node in 0..NODES {
            let admin = servers.address(node, ADMIN);
            servers.wait_for(|| get(admin, "/readyz"))?;
        }
        Ok(Self { servers, secret, openings: AtomicU32::new(0) })
    }

    pub(super) fn token(&self, user: usize) -> String {
        token(self.secret, user)
    }

    fn server_token(&self, program: &Path) -> Outcome<String> {
        let config = self.servers.folder().join("cluster/operator/tigerchat.toml");
        let mut mint = Command::new(program);
        output_of(mint.args(["token", "bench", "--server", "--lifetime=12h", "--config"]).arg(config))
    }

    /// A connection to the first edge with a server token.
    pub(super) fn backend(&self, program: &Path) -> Outcome<Driver> {
        let token = self.server_token(program)?;
        Driver::to(self.edge(0), &|_| Box::new(WebSocket::new(token.trim().into())))
    }

    pub(super) fn metric(&self, node: usize, name: &str) -> Outcome<u64> {
        metric(self.admins()[node], name)
    }

    /// Waits until the metrics of each node show that it has executed `op`.
    pub(super) fn wait_for_commit(&mut self, op: u64) -> Outcome<()> {
        for admin in self.admins() {
            self.servers.wait_for(|| match metric(admin, "replica_commit")? {
                commit if commit < op => Err(format!("expected op {op}, found {commit}").into()),
                _ => Ok(()),
            })?;
        }
        Ok(())
    }

    /// `tigerchat bench` for all edges of this cluster, with a server token.
    pub(super) fn bench_command(&self, program: &Path) -> Outcome<Command> {
        let token_file = self.servers.folder().join("token");
        write_secret(&token_file, &self.server_token(program)?)?;

        let mut bench = Command::new(program);
        bench.args(["bench", "--token-file"]).arg(token_file);
        bench.args((0..NODES).map(|node| format!("--edge={}", self.edge(node))));
        bench.args(self.admins().map(|admin| format!("--admin={admin}")));
        Ok(bench)
    }

    /// The nodes' sums of `tigerchat_work_total`, by kind.
    pub(super) fn work(&self) -> Outcome<BTreeMap<String, u64>> {
        let mut sums = BTreeMap::new();
        for admin in self.admins() {
            let metrics = get(admin, "/metrics")?;
            let series = metrics.lines().filter_map(|line| line.strip_prefix("tigerchat_work_total{kind=\""));
            for (kind, count) in series.filter_map(|line| line.split_once("\"} ")) {
                *sums.entry(kind.to_owned()).or_default() += count.parse::<u64>()?;
            }
        }
        Ok(sums)
    }

    pub(super) fn admins(&self) -> [SocketAddr; NODES] {
        std::array::from_fn(|node| self.servers.address(node, ADMIN))
    }

    /// Opens the rooms, and returns the results.
    pub(super) fn open(&self, rooms: &[Room]) -> Outcome<Vec<Value>> {
        // One user's share of rooms would not last for many rounds.
        let creator = self.openings.fetch_add(1, Ordering::Relaxed) as usize % USERS_MAX;
        let mut driver = Driver::to(self.edge(0), &|_| self.codec(creator))?;
        let open = |room: &Room| {
            let request = framed(&format!(r#"{{"id":1,"room_open":{{"room":"{}"}}}}"#, room.name));
            Ok(serde_json::from_str::<Value>(&driver.ask(&request, SILENCE_MAX)?)?["room_open"].take())
        };
        rooms.iter().map(open).collect()
    }
}

impl Cluster for TigerChat {
    fn servers(&self) -> &Servers {
        &self.servers
    }

    fn leader(&self) -> Outcome<SocketAddr> {
        let node = leaders(self.admins())?.iter().position(|shards| !shards.is_empty());
        Ok(self.edge(node.ok_or("the shard has no primary")?))
    }

    fn edge(&self, node: usize) -> SocketAddr {
        self.servers.address(node, CLIENTS)
    }

    fn codec(&self, user: usize) -> Box<dyn Codec> {
        Box::new(WebSocket::new(self.token(user)))
    }

    fn create(&self, rooms: &[Room]) -> Outcome<()> {
        self.open(rooms).map(drop)
    }

    fn stored(&self, rooms: &[Room]) -> Outcome<u64> {
        let head =
            |opened: &Value| -> Outcome<u64> { Ok(opened["head"].as_str().ok_or("no head")?.parse()?) };
        self.open(rooms)?.iter().map(head).sum()
    }
}

fn token(secret: u128, user: usize) -> String {
    format!("{secret:032x}{user:08x}")
}

/// For each node, the shards that it leads, without the directory.
pub(super) fn leaders(admins: [SocketAddr; NODES]) -> Outcome<Vec<Vec<u64>>> {
    admins.iter().map(|admin| Ok(led_shards(&get(*admin, "/metrics")?))).collect()
}

fn led_shards(metrics: &str) -> Vec<u64> {
    let led = |line: &str| {
        line.strip_prefix("tigerchat_replica_is_primary{shard=\"")?.strip_suffix("\"} 1")?.parse().ok()
    };
    metrics.lines().filter_map(led).filter(|shard| *shard != 0).collect()
}

/// The value of a metric for the first shard.
fn metric(admin: SocketAddr, name: &str) -> Outcome<u64> {
    let series = format!("tigerchat_{name}{{shard=\"1\"}} ");
    let metrics = get(admin, "/metrics")?;
    let value = metrics.lines().find_map(|line| line.strip_prefix(&series));
    Ok(value.ok_or_else(|| format!("there is no metric {name}"))?.parse()?)
}

fn get(server: SocketAddr, path: &str) -> Outcome<String> {
    let (mut stream, mut response) = (TcpStream::connect(server)?, String::new());
    stream.set_read_timeout(Some(SILENCE_MAX))?;
    stream.write_all(
        format!("GET {path} HTTP/1.1\r\nHost: {server}\r\nConnection: close\r\n\r\n").as_bytes(),
    )?;
    stream.read_to_string(&mut response)?;
    if response.starts_with("HTTP/1.1 200") { Ok(response) } else { Err(refusal(response.as_bytes())) }
}

pub(super) struct WebSocket {
    token: String,
    is_upgraded: bool,
    /// With the time and `published`, it makes keys unique.
    serial: u32,
    published: u64,
    /// The time for the keys of this batch, in Unix milliseconds.
    millis: Option<u64>,
}

impl WebSocket {
    pub(super) fn new(token: String) -> Self {
        static SERIAL: AtomicU32 = AtomicU32::new(0);
        let serial = SERIAL.fetch_add(1, Ordering::Relaxed);
        Self { token, is_upgraded: false, serial, published: 0, millis: None }
    }

    /// Decodes the first frame. `classify` gets its text, and returns `None` for an error.
    pub(super) fn decode_with<'a>(
        &mut self,
        input: &'a [u8],
        output: &mut Vec<u8>,
        classify: impl FnOnce(&'a [u8]) -> Option<Reply<'a>>,
    ) -> Decoded<'a> {
        if !self.is_upgraded {
            let Some(end) = input.windows(4).position(|four| four == b"\r\n\r\n") else { return Ok(None) };
            self.is_upgraded = input.starts_with(b"HTTP/1.1 101");
            let head = &input[..end];
            return if self.is_upgraded {
                Ok(Some((Reply::Answer(head), end + 4)))
            } else {
                Err(refusal(head))
            };
        }
        let (start, size) = match *input {
            [_, 127, ..] => return Err("the server sent a frame of more than 64 KiB".into()),
            [_, 126, high, low, ..] => (4, usize::from(u16::from_be_bytes([high, low]))),
            [_, size @ ..=125, ..] => (2, usize::from(size)),
            _ => return Ok(None),
        };
        let Some(payload) = input.get(start..start + size) else { return Ok(None) };
        let reply = match input[0] {
            TEXT => classify(payload).ok_or_else(|| refusal(payload))?,
            PING => {
                output.extend(framed("{}"));
                Reply::Other
            }
            _ => return Err(refusal(payload)),
        };
        Ok(Some((reply, start + size)))
    }
}

impl Codec for WebSocket {
    fn greetings(&mut self) -> Vec<Vec<u8>> {
        vec![UPGRADE.into(), framed(&format!(r#"{{"id":1,"connect":{{"token":"{}"}}}}"#, self.token))]
    }

    fn subscribe(&mut self, room: &Room) -> Vec<u8> {
        framed(&format!(r#"{{"id":1,"subscribe":{{"room":"{}"}}}}"#, room.name))
    }

    fn publish(&mut self, room: &Room, output: &mut Vec<u8>) {
        let now = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
        let millis = *self.millis.get_or_insert_with(now);
        self.published += 1;
        let key = u128::from(millis) << 80 | u128::from(self.serial) << 48 | u128::from(self.published);
        // The body alone is almost too long for the short form of the length.
        output.extend_from_slice(&[TEXT, 0x80 | 126, 0, 0, 0, 0, 0, 0]);
        let (start, id, name) = (output.len(), self.published, &room.name);
        write!(output, r#"{{"id":{id},"publish":{{"room":"{name}","key":"{key:032x}","body":"#)
            .expect("a vector grows");
        output.extend_from_slice(&BODY);
        output.extend_from_slice(b"}}");
        let len = (output.len() - start) as u16;
        output[start - 6..start - 4].copy_from_slice(&len.to_be_bytes());
    }

    fn end_batch(&mut self, _output: &mut Vec<u8>) {
        self.millis = None;
    }

    fn decode<'a>(&mut self, input: &'a [u8], output: &mut Vec<u8>) -> Decoded<'a> {
        self.decode_with(input, output, classify)
    }
}

/// Recognizes an envelope by the member that follows its `id` or `room`. `None` is an error or an ended subscription.
fn classify(envelope: &[u8]) -> Option<Reply<'_>> {
    let member = envelope.iter().position(|byte| *byte == b',').map_or(&[][..], |at| &envelope[at + 1..]);
    if envelope.starts_with(br#"{"push":{"room""#) {
        let has_ended = member.starts_with(br#""resync""#);
        if member.starts_with(br#""event""#) {
            Some(Reply::Delivery)
        } else {
            (!has_ended).then_some(Reply::Other)
        }
    } else if !envelope.starts_with(br#"{"id""#) {
        (!envelope.starts_with(br#"{"error""#)).then_some(Reply::Other)
    } else if member.starts_with(br#""publish""#) {
        Some(Reply::Acknowledged(1))
    } else {
        (!member.starts_with(br#""error""#)).then_some(Reply::Answer(envelope))
    }
}

/// A text frame of less than 64 KiB. A mask of zeros leaves the payload as it is.
pub(super) fn framed(text: &str) -> Vec<u8> {
    let [high, low] = u16::try_from(text.len()).expect("requests are short").to_be_bytes();
    let length: &[u8] = if text.len() < 126 { &[0x80 | low] } else { &[0x80 | 126, high, low] };
    [&[TEXT], length, &[0; 4], text.as_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::super::driver::decode_all;
    use super::*;

    #[test]
    fn a_publish_is_one_frame_with_a_key_of_its_own() {
        let keys = [0, 1].map(|_| {
            let mut output = Vec::new();
            WebSocket::new("t".into())
                .publish(&Room { name: "a".into(), has_subscribers: false }, &mut output);
            assert_eq!(usize::from(u16::from_be_bytes([output[2], output[3]])), output.len() - 8);
            let publish = serde_json::from_slice::<Value>(&output[8..]).unwrap()["publish"].take();
            assert_eq!((publish["room"].as_str(), publish["body"].to_string().len()), (Some("a"), 100));
            publish["key"].as_str().unwrap().to_owned()
        });
        assert!(keys[0] != keys[1] && keys[0].len() == 32);
    }

    #[test]
    fn replies_are_told_apart_and_pings_are_answered() {
        let (mut codec, mut output) = (WebSocket::new("t".into()), Vec::new());
        let event = format!(r#"{{"push":{{"room":"a","event":{{"body":"{}"}}}}}}"#, "x".repeat(200));
        let mut input =
            b"HTTP/1.1 101\r\n\r\n\x89\x00\x81\x02{}\x81\x15{\"id\":7,\"publish\":{}}\x81\x7e".to_vec();
        input.extend((event.len() as u16).to_be_bytes().into_iter().chain(event.bytes()));
        let expected = [
            Reply::Answer(b"HTTP/1.1 101"),
            Reply::Other,
            Reply::Other,
            Reply::Acknowledged(1),
            Reply::Delivery,
        ];
        assert_eq!(decode_all(&mut codec, &input, &mut output), expected);
        assert_eq!(output, framed("{}"));
        assert_eq!(classify(br#"{"push":{"room":"a","presence":{}}}"#), Some(Reply::Other));
        assert_eq!(classify(br#"{"push":{"room":"a","resync":{}}}"#), None);
        assert_eq!(classify(br#"{"id":7,"error":{"code":11013}}"#), None);
    }

    #[test]
    fn the_directory_is_not_among_the_led_shards() {
        let metrics = [(0, 1), (1, 0), (12, 1)]
            .map(|(shard, value)| format!("tigerchat_replica_is_primary{{shard=\"{shard}\"}} {value}\n"));
        assert_eq!(led_shards(&metrics.concat()), [12]);
    }
}

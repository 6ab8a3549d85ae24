//! NATS JetStream: three servers with one replicated stream that flushes every write, and a subject for each room.
//!
//! Publishes are asynchronous. The stream republishes what it has committed to plain subscriptions, which costs much
//! less than a consumer for each subscriber.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};

use super::driver::{BODY, Codec, Decoded, Driver, Reply, Room, SILENCE_MAX, decimal, line, refusal};
use super::servers::{NODES, Servers};
use super::workloads::Cluster;
use crate::repository::Outcome;

/// JetStream drops requests until it has elected a leader.
const CREATE_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Nats {
    servers: Servers,
}

impl Nats {
    pub(super) fn start(program: &Path) -> Outcome<Self> {
        let mut servers = Servers::new()?;
        let routes: Vec<String> =
            (0..NODES).map(|node| format!("nats://{}", servers.address(node, 1))).collect();
        for node in 0..NODES {
            let settings = json!({
                "server_name": node.to_string(),
                "listen": servers.address(node, 0),
                "jetstream": {"store_dir": servers.folder().join(node.to_string()), "sync_interval": "always"},
                "cluster": {"name": "compare", "listen": servers.address(node, 1), "routes": routes},
            });
            let file = servers.folder().join(format!("{node}.conf"));
            std::fs::write(&file, format!("{settings:#}"))?;
            servers.spawn(Command::new(program).arg("--config").arg(file))?;
        }
        let stream = json!({"name": "chat", "subjects": ["quiet.*", "live.*"], "storage": "file",
            "num_replicas": NODES, "republish": {"src": "live.*", "dest": "out.{{wildcard(1)}}"}});
        let server = servers.address(0, 0);
        servers.wait_for(|| {
            request(server, "CREATE", &stream, CREATE_TIMEOUT)?;
            let info = request(server, "INFO", &json!({}), CREATE_TIMEOUT)?;
            let followers = info["cluster"]["replicas"].as_array().into_iter().flatten();
            let current = followers.filter(|follower| follower["current"] == true).count();
            if current == NODES - 1 { Ok(()) } else { Err("a replica is not in sync".into()) }
        })?;
        Ok(Self { servers })
    }
}

/// Calls the stream API.
fn request(server: SocketAddr, verb: &str, body: &Value, timeout: Duration) -> Outcome<Value> {
    let body = body.to_string();
    let request = format!("SUB api 3\r\nPUB $JS.API.STREAM.{verb}.chat api {}\r\n{body}\r\n", body.len());
    let answer = Driver::to(server, &|user| Box::new(Text::new(user)))?.ask(request.as_bytes(), timeout)?;
    let parsed: Value = serde_json::from_str(&answer)?;
    if parsed["error"].is_null() { Ok(parsed) } else { Err(refusal(answer.as_bytes())) }
}

fn subject_prefix(room: &Room) -> &'static str {
    if room.has_subscribers { "live." } else { "quiet." }
}

impl Cluster for Nats {
    fn servers(&self) -> &Servers {
        &self.servers
    }

    fn leader(&self) -> Outcome<SocketAddr> {
        let info = request(self.servers.address(0, 0), "INFO", &json!({}), SILENCE_MAX)?;
        let node = info["cluster"]["leader"].as_str().ok_or("the stream has no leader")?;
        Ok(self.servers.address(node.parse()?, 0))
    }

    fn codec(&self, user: usize) -> Box<dyn Codec> {
        Box::new(Text::new(user))
    }

    fn stored(&self, rooms: &[Room]) -> Outcome<u64> {
        let info = request(self.leader()?, "INFO", &json!({"subjects_filter": ">"}), SILENCE_MAX)?;
        let count =
            |room: &Room| info["state"]["subjects"][subject_prefix(room).to_owned() + &room.name].as_u64();
        Ok(rooms.iter().filter_map(count).sum())
    }
}

/// The client protocol. Subscription 1 receives acknowledgements, 2 deliveries, and any other answers.
struct Text {
    inbox: String,
    /// What follows the subject in a publish.
    tail: Vec<u8>,
    has_inbox: bool,
}

impl Text {
    fn new(user: usize) -> Self {
        let inbox = format!("ack.{user}");
        let tail = [format!(" {inbox} {}\r\n", BODY.len()).as_bytes(), &BODY, b"\r\n"].concat();
        Self { inbox, tail, has_inbox: false }
    }
}

impl Codec for Text {
    fn greetings(&mut self) -> Vec<Vec<u8>> {
        vec![b"CONNECT {\"verbose\":false,\"pedantic\":false,\"headers\":false}\r\nPING\r\n".into()]
    }

    fn subscribe(&mut self, room: &Room) -> Vec<u8> {
        format!("SUB out.{} 2\r\nPING\r\n", room.name).into()
    }

    fn publish(&mut self, room: &Room, output: &mut Vec<u8>) {
        // Only now, so that an idle connection has one subscription, as in the other systems.
        if !std::mem::replace(&mut self.has_inbox, true) {
            output.extend_from_slice(format!("SUB {} 1\r\n", self.inbox).as_bytes());
        }
        for part in [b"PUB ", subject_prefix(room).as_bytes(), room.name.as_bytes(), &self.tail] {
            output.extend_from_slice(part);
        }
    }

    fn decode<'a>(&mut self, input: &'a [u8], output: &mut Vec<u8>) -> Decoded<'a> {
        let Some((head, head_len)) = line(input) else { return Ok(None) };
        let mut words = head.split(|byte| *byte == b' ');
        let reply = match words.next().unwrap_or_default() {
            b"MSG" => {
                let (subscription, size) = (words.nth(1), decimal(words.next_back().unwrap_or_default())?);
                let len = head_len + size + 2;
                let Some(payload) = input.get(..len).map(|all| &all[head_len..len - 2]) else {
                    return Ok(None);
                };
                let reply = match subscription {
                    Some(b"1") if payload.starts_with(br#"{"stream""#) => Reply::Acknowledged(1),
                    Some(b"1") => return Err(refusal(payload)),
                    Some(b"2") => Reply::Delivery,
                    _ => Reply::Answer(payload),
                };
                return Ok(Some((reply, len)));
            }
            b"PONG" => Reply::Answer(head),
            b"PING" => {
                output.extend_from_slice(b"PONG\r\n");
                Reply::Other
            }
            b"INFO" => Reply::Other,
            _ => return Err(refusal(head)),
        };
        Ok(Some((reply, head_len)))
    }
}

#[cfg(test)]
mod tests {
    use super::super::driver::decode_all;
    use super::*;

    #[test]
    fn the_first_publish_subscribes_to_its_acknowledgements() {
        let (mut codec, mut output) = (Text::new(7), Vec::new());
        codec.publish(&Room { name: "a".into(), has_subscribers: true }, &mut output);
        codec.publish(&Room { name: "b".into(), has_subscribers: false }, &mut output);
        let text = String::from_utf8(output).unwrap().replace(str::from_utf8(&BODY).unwrap(), "BODY");
        assert_eq!(text, "SUB ack.7 1\r\nPUB live.a ack.7 100\r\nBODY\r\nPUB quiet.b ack.7 100\r\nBODY\r\n");
    }

    #[test]
    fn replies_are_told_apart_and_pings_are_answered() {
        let (mut codec, mut output) = (Text::new(0), Vec::new());
        let input = b"INFO {}\r\nPING\r\nMSG ack.0 1 25\r\n{\"stream\":\"chat\",\"seq\":1}\r\n\
            MSG out.a 2 4\r\na\r\nb\r\nMSG api 3 reply 2\r\n{}\r\n";
        let expected =
            [Reply::Other, Reply::Other, Reply::Acknowledged(1), Reply::Delivery, Reply::Answer(b"{}")];
        assert_eq!(decode_all(&mut codec, input, &mut output), expected);
        assert_eq!(output, b"PONG\r\n");
        assert!(codec.decode(b"MSG ack.0 1 12\r\n{\"error\":{}}\r\n", &mut output).is_err());
        assert!(codec.decode(b"-ERR 'Slow Consumer'\r\n", &mut output).is_err());
    }
}

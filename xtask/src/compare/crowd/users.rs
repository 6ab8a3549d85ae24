//! The users of a crowd: their commands, and what they receive. Frames are searched and not parsed, to save CPU time.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use super::figures::Figures;
use crate::compare::driver::{Codec, Decoded, Driver, Reply, Room};
use crate::compare::tigerchat::{WebSocket, framed};

pub(super) const ROOM: &str = "crowd";
const CONNECT_ID: u64 = 1;
const RETRY_PAUSE: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Default)]
struct Progress {
    pushes: u64,
    messages: usize,
    /// The position of the last message received.
    seq: u64,
    /// The marker in flight. As in the SDKs, the next waits for it.
    marking: Option<u64>,
}

struct Command {
    user: usize,
    method: &'static str,
    frame: Vec<u8>,
    began: Instant,
}

struct Retry {
    id: u64,
    at: Instant,
}

#[derive(Default)]
pub(super) struct Users {
    /// The users subscribe without the options for large rooms.
    is_plain: bool,
    pub(super) marks: bool,
    progress: Vec<Progress>,
    commands: u64,
    unanswered: BTreeMap<u64, Command>,
    unsent: Vec<u64>,
    retries: VecDeque<Retry>,
    /// When each message was due. Its body has its index.
    published: Vec<Instant>,
    delivered: usize,
    figures: Figures,
}

impl Users {
    pub(super) fn new(size: usize, is_plain: bool) -> Self {
        Self { is_plain, progress: vec![Progress::default(); size], ..Self::default() }
    }

    pub(super) fn last_message(&self) -> u64 {
        self.progress[0].seq
    }

    pub(super) fn publish(&mut self, user: usize, due: Instant) {
        let body = format!(r#"{{"number":{},"text":"{}"}}"#, self.published.len(), "x".repeat(80));
        self.published.push(due);
        self.submit(
            user,
            "publish",
            &format!(r#""room":"{ROOM}","key":"{}","body":{body}"#, self.next_key()),
        );
    }

    pub(super) fn react(&mut self, user: usize, seq: u64) {
        let key = self.next_key();
        self.submit(user, "react", &format!(r#""room":"{ROOM}","key":"{key}","seq":{seq},"emoji":"👍""#));
    }

    pub(super) fn send_due(&mut self, driver: &mut Driver) {
        let now = Instant::now();
        let due = self.retries.partition_point(|retry| retry.at <= now);
        for id in self.retries.drain(..due).map(|retry| retry.id).chain(self.unsent.drain(..)) {
            let command = &self.unanswered[&id];
            driver.send(command.user, &command.frame);
        }
    }

    /// What the users still wait for.
    pub(super) fn missing(&self) -> Option<String> {
        let replies = self.unanswered.len();
        let deliveries = self.published.len() * self.progress.len() - self.delivered;
        (replies + deliveries > 0).then(|| format!("{replies} replies and {deliveries} deliveries"))
    }

    pub(super) fn take_figures(&mut self) -> Figures {
        let pushes = self.progress.iter_mut().map(|user| std::mem::take(&mut user.pushes)).collect();
        Figures { pushes, ..std::mem::take(&mut self.figures) }
    }

    fn next_key(&self) -> String {
        let millis = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        format!("{millis:012x}{:020x}", self.commands)
    }

    fn submit(&mut self, user: usize, method: &'static str, fields: &str) {
        self.commands += 1;
        let id = CONNECT_ID + self.commands;
        let frame = framed(&format!(r#"{{"id":{id},"{method}":{{{fields}}}}}"#));
        self.unanswered.insert(id, Command { user, method, frame, began: Instant::now() });
        self.unsent.push(id);
    }

    /// `None` means that the frame ends the run. Only the reply to `connect` is an answer for the driver.
    fn receive<'a>(&mut self, user: usize, bytes: &'a [u8]) -> Option<Reply<'a>> {
        // The edge writes the id or the room first, and the name of the content second.
        let frame = str::from_utf8(bytes).ok()?;
        let (head, content) = frame.split_once(',').unwrap_or((frame, ""));

        if head.starts_with(r#"{"push""#) {
            self.on_push(user, content)?;
        } else if content.starts_with(r#""connect""#) {
            self.submit(user, "rooms", "");
            return Some(Reply::Answer(bytes));
        } else if frame != "{}" {
            self.on_reply(number_after(head, r#"{"id":"#)?, content)?;
        }
        Some(Reply::Other)
    }

    fn on_reply(&mut self, id: u64, content: &str) -> Option<()> {
        if content.starts_with(r#""error""#) {
            self.figures.retries += 1;
            let may_retry = self.unanswered.contains_key(&id) && content.contains(r#""temporary":true"#);
            return may_retry.then(|| self.retries.push_back(Retry { id, at: Instant::now() + RETRY_PAUSE }));
        }

        let Command { user, method, began, .. } = self.unanswered.remove(&id)?;
        self.figures.commands.push(began.elapsed());
        match method {
            "rooms" => self.submit(user, "history", &format!(r#""room":"{ROOM}","current":true,"limit":20"#)),
            "history" => {
                let options = if self.is_plain { "" } else { r#","presence":"none","reactions":"counts""# };
                self.submit(user, "subscribe", &format!(r#""room":"{ROOM}"{options}"#));
            }
            "read" => self.on_marked(user),
            _ => {}
        }
        Some(())
    }

    fn on_push(&mut self, user: usize, content: &str) -> Option<()> {
        let progress = &mut self.progress[user];
        progress.pushes += 1;
        if !content.starts_with(r#""event""#) {
            return (!content.starts_with(r#""resync""#)).then_some(());
        }

        let Some(number) = number_after(content, r#""number":"#) else { return Some(()) };
        progress.seq = number_after(content, r#""seq":""#).filter(|seq| *seq > progress.seq)?;
        progress.messages += 1;
        if progress.messages > self.published.len() {
            return None;
        }

        self.delivered += 1;
        self.figures.deliveries.push(self.published.get(number as usize)?.elapsed());
        if self.marks && progress.marking.is_none() {
            self.mark(user);
        }
        Some(())
    }

    fn on_marked(&mut self, user: usize) {
        let progress = &mut self.progress[user];
        if progress.marking.take() < Some(progress.seq) {
            self.mark(user);
        }
    }

    fn mark(&mut self, user: usize) {
        let seq = self.progress[user].seq;
        self.progress[user].marking = Some(seq);
        self.submit(user, "read", &format!(r#""room":"{ROOM}","seq":{seq}"#));
    }
}

fn number_after(text: &str, prefix: &str) -> Option<u64> {
    text.split_once(prefix)?.1.split(|it: char| !it.is_ascii_digit()).next()?.parse().ok()
}

/// One user's connection. It passes each frame to [`Users`], also while the driver is opening other connections.
pub(super) struct User {
    number: usize,
    socket: WebSocket,
    users: Rc<RefCell<Users>>,
}

impl User {
    pub(super) fn new(number: usize, token: String, users: Rc<RefCell<Users>>) -> Self {
        Self { number, socket: WebSocket::new(token), users }
    }
}

impl Codec for User {
    fn greetings(&mut self) -> Vec<Vec<u8>> {
        self.socket.greetings()
    }

    fn subscribe(&mut self, room: &Room) -> Vec<u8> {
        self.socket.subscribe(room)
    }

    fn publish(&mut self, room: &Room, output: &mut Vec<u8>) {
        self.socket.publish(room, output);
    }

    fn decode<'a>(&mut self, input: &'a [u8], output: &mut Vec<u8>) -> Decoded<'a> {
        self.socket.decode_with(input, output, |frame| self.users.borrow_mut().receive(self.number, frame))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_awaited_for_each_user_and_may_not_repeat() {
        let mut users = Users::new(2, false);
        users.publish(0, Instant::now());
        let event = br#"{"push":{"room":"crowd","event":{"seq":"7","body":{"number":0}}}}"#;

        assert!(users.receive(1, event).is_some());
        assert_eq!(users.missing().unwrap(), "1 replies and 1 deliveries");
        assert!(users.receive(1, event).is_none());
    }
}

//! Threads and history pages of every kind.
//!
//! Half of the runs have them. They use their own random stream, so they do not affect other choices.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::observe::history::{Asked, Ends, SeenMessage, Way};
use crate::workload::users::{Kind, PAGE, Request, User};
use crate::world::World;
use crate::world::clock::BEGINNING;
use crate::world::network::Place;
use crate::world::random::{Ppm, Random};

/// The share of messages that are replies.
const REPLIES: Ppm = 350_000;
/// The share of reads that use the page kinds here.
const PAGES: Ppm = 700_000;
/// The share of those that read a thread.
const THREADS: Ppm = 400_000;
/// The distance between messages that start threads, so that each thread gets several replies.
const THREAD_SPACING: u64 = 8;
/// Commit times kept per room.
const TIMES: usize = 64;

/// The generator of replies and page requests.
#[derive(Debug)]
pub(crate) struct Readers {
    random: Random,
    /// Whether this run uses it.
    enabled: bool,
    /// When messages were committed, by room.
    times: BTreeMap<String, Vec<u64>>,
}

impl Readers {
    pub(crate) fn new(seed: u64) -> Self {
        let mut random = Random::new(seed, "readers", 0);
        let enabled = random.chance(500_000);
        Self { random, enabled, times: BTreeMap::new() }
    }

    /// The parent of the next message, or 0.
    pub(crate) fn parent(&mut self, head: u64) -> u64 {
        if !self.enabled || head == 0 || !self.random.chance(REPLIES) {
            return 0;
        }
        self.parent_near(head)
    }

    /// One of the last few messages that have a thread.
    fn parent_near(&mut self, head: u64) -> u64 {
        let newest = head / THREAD_SPACING * THREAD_SPACING;
        newest.saturating_sub(self.random.below(4) * THREAD_SPACING).clamp(1, head.max(1))
    }

    /// Records the commit time of an acknowledged message.
    pub(crate) fn note_time(&mut self, room: &str, time: u64) {
        if self.enabled {
            let times = self.times.entry(room.to_owned()).or_default();
            if times.len() < TIMES {
                times.push(time);
            } else {
                let at = self.random.index(TIMES);
                times[at] = time;
            }
        }
    }

    /// Sometimes chooses a page request in place of a plain read from a sequence number.
    pub(crate) fn page(&mut self, room: &str, head: u64) -> Option<Asked> {
        if !self.enabled || !self.random.chance(PAGES) {
            return None;
        }
        let thread = if head > 0 && self.random.chance(THREADS) { self.parent_near(head) } else { 0 };
        // The number of replies is unknown.
        let at = if thread > 0 { self.random.within(0..=9) } else { self.random.within(0..=head + 2) };
        let (time, other) = (self.time(room), self.time(room));
        let way = match self.random.below(7) {
            0 => Way::Newest,
            1 => Way::From(at.max(1)),
            2 => Way::Before(at),
            3 => Way::Around(at),
            4 => Way::Since(time),
            5 if time != other => Way::Between(time.min(other), time.max(other)),
            _ => Way::Until(time),
        };
        let limit = u32::try_from(self.random.within(1..=u64::from(PAGE) * 2)).expect("it is small");
        Some(Asked { thread, way, limit })
    }

    /// A time within a nanosecond of a known commit.
    fn time(&mut self, room: &str) -> u64 {
        let off = self.random.below(3);
        match self.times.get(room) {
            Some(times) => self.random.pick(times).saturating_add(off) - 1,
            None => BEGINNING.0.saturating_add(off),
        }
    }
}

/// The JSON fields of a history request that follow the room.
pub(crate) fn request_fields(asked: &Asked) -> String {
    let Asked { thread, way, limit } = *asked;
    let of = if thread > 0 { format!(r#","thread":"{thread}""#) } else { String::new() };
    let at = match way {
        Way::Newest => String::new(),
        Way::From(seq) => format!(r#","from":"{seq}""#),
        Way::Before(seq) => format!(r#","before":"{seq}""#),
        Way::Around(seq) => format!(r#","around":"{seq}""#),
        Way::Since(time) => format!(r#","since_time":"{time}""#),
        Way::Between(since, until) => format!(r#","since_time":"{since}","until_time":"{until}""#),
        Way::Until(time) => format!(r#","until_time":"{time}""#),
    };
    format!(r#"{of}{at},"limit":{limit}"#)
}

/// Parses a scenario's `thread=SEQ from=N before=N around=N since=TIME until=TIME limit=N`.
pub(crate) fn scripted(words: &[&str]) -> Result<Asked, String> {
    let mut asked = Asked { thread: 0, way: Way::Newest, limit: PAGE };
    for word in words {
        let (what, number) = word.split_once('=').ok_or("expected a page option as KEY=NUMBER")?;
        let number: u64 = number.parse().map_err(|_| format!("{what} is not a number"))?;
        match (what, asked.way) {
            ("thread", _) => asked.thread = number,
            ("limit", _) => asked.limit = number.try_into().map_err(|_| "the limit is too large")?,
            ("from", _) => asked.way = Way::From(number),
            ("before", _) => asked.way = Way::Before(number),
            ("around", _) => asked.way = Way::Around(number),
            ("since", _) => asked.way = Way::Since(number),
            ("until", Way::Since(since)) => asked.way = Way::Between(since, number),
            ("until", _) => asked.way = Way::Until(number),
            _ => return Err(format!("unknown page option: {what}")),
        }
    }
    Ok(asked)
}

/// Formats a page for a transcript: its sequence numbers, the thread's range, and whether more exist.
pub(crate) fn describe_page(ends: &Ends, messages: &[Arc<SeenMessage>]) -> String {
    let number = |message: &Arc<SeenMessage>| match ends.thread {
        Some(_) => format!(" {}={}", message.thread_seq, message.seq),
        None => format!(" {}", message.seq),
    };
    let mut text: String = messages.iter().map(number).collect();
    if !text.is_empty() {
        text.insert(0, ':');
    }
    if let Some((first, head)) = ends.thread {
        text.push_str(&format!(", of the thread {first} to {head}"));
    }
    for (is, end) in [(ends.older, ", older"), (ends.newer, ", newer")] {
        text.push_str(if is { end } else { "" });
    }
    text
}

impl World<'_> {
    /// Makes a user of this edge read a room's newest messages linearizably.
    pub(crate) fn read_through_edge(&mut self, edge: Place) {
        let served = |user: &User| {
            let home = user.attachment.as_ref().filter(|home| home.open && user.kind == Kind::App);
            home.and_then(|home| self.connections.edge_of(home.connection)) == Some(edge)
        };
        let users = &self.users;
        let Some(user) = users.users.iter().position(served) else { return };
        // Only rooms with an acknowledged message are sure to exist.
        let rooms: Vec<&String> = users.heads.keys().filter(|room| users.has_access(user, room)).collect();
        if rooms.is_empty() {
            return;
        }
        let room = (*self.random.pick(&rooms)).clone();
        let asked = Asked { thread: 0, way: Way::Newest, limit: PAGE };
        self.make_call(user, Request::History { room, asked, linearizable: true });
    }
}

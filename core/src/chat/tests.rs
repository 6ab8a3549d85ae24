//! Tests of the whole state machine: one scenario per guarantee, and hazards by number.

mod deleted_users;
pub(crate) mod disk;
mod erase;
mod export;
mod misses;
mod model;
mod pages;
mod ranges;
mod restarts;
mod retention;
mod returned_files;
mod revocations;
mod stale_findings;
mod withholding;

use alloc::format;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;

use self::disk::{Disk, assert_written};
use super::*;
use crate::errors::ErrorCode;
use crate::store::grid::block::BlockRef;
use crate::store::history;
use crate::store::history::reader::NoBlocks;
use crate::types::{FIRST_RELEASE, TenantId};
use crate::wire::chat::{
    AnswerHead, CONTENT_TYPE_MAX, Command, KIND_MESSAGE, Key, MessageEvent, OUTCOME, Outcome, Publish, Query,
    ROOM_NAME_MAX, RoomEvent, SHORT_NAME_MAX, Thread,
};
use crate::wire::entry::Digest;
use crate::wire::rooms::{Action, Context, ROOMS_RELEASE, RoomCommand, STRICT_RELEASE};

/// One-sector blocks and two runs per level, so that a few hundred messages exercise every path.
pub(crate) const LAYOUT: Layout =
    Layout { wal_slots: 16, slot_sectors: 2, block_sectors: 1, blocks_max: 2000, grid_step: 16 };

const TENANT: TenantId = TenantId(7);
/// Unix time of the tests' first op, in milliseconds.
const NOW_MS: u64 = 1_800_000_000_000;

/// A state machine and a log whose ops are one second apart.
struct Harness {
    chat: Chat,
    disk: Disk,
    op: u64,
    feed: Vec<u8>,
}

impl Harness {
    fn new(limits: Limits) -> Self {
        Self { chat: Chat::new(limits, &LAYOUT), disk: Disk::default(), op: 0, feed: Vec::new() }
    }

    fn at(&self) -> At {
        At { op: self.op, index: 0, time: NOW_MS * 1_000_000 + self.op * SECOND }
    }

    fn run(&mut self, session: u64, commands: &[Command<'_>]) -> Vec<Outcome> {
        self.op += 1;
        let mut bytes = Vec::new();
        commands.iter().for_each(|command| command.encode(&mut bytes).unwrap());
        assert!(self.chat.check(&bytes));
        let mut reply = Vec::new();
        self.feed.clear();
        let count = self.chat.apply(self.at(), session, &bytes, &mut reply, &mut self.feed);
        assert_eq!((count as usize, reply.len()), (commands.len(), commands.len() * OUTCOME));
        let mut reader = Reader::new(&reply);
        commands.iter().map(|_| Outcome::decode(&mut reader).unwrap()).collect()
    }

    fn one(&mut self, command: Command<'_>) -> Outcome {
        self.run(1, &[command])[0]
    }

    fn open(&mut self, room: &str) -> Outcome {
        self.one(Command::RoomOpen { tenant: TENANT, room, user: "ann" })
    }

    fn events(&self) -> Vec<RoomEvent<'_>> {
        let mut reader = Reader::new(&self.feed);
        core::iter::from_fn(|| (!reader.is_empty()).then(|| RoomEvent::decode(&mut reader).unwrap()))
            .collect()
    }

    fn encoded(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.chat.encode(&mut bytes);
        assert_written(&self.chat);
        bytes
    }

    /// Replaces the machine with one restored from a checkpoint.
    fn restart(&mut self) {
        self.op += 1;
        let before = self.encoded();
        self.chat = self.disk.restarted(&mut self.chat, self.op, self.op);
        assert_eq!(self.encoded(), before);
    }

    /// Sequences, chain values and bodies of the messages in history.
    fn messages(&mut self) -> Vec<(u64, Digest, Vec<u8>)> {
        let mut seen = Vec::new();
        let mut sink = |message: MessageEvent<'_>| {
            seen.push((message.seq, message.chain, message.body.to_vec()));
        };
        self.chat.messages(TENANT, "r", &mut self.disk, &mut sink).expect("all blocks are here");
        seen
    }
}

fn key(ms: i64, number: u8) -> Key {
    Key::new(NOW_MS.saturating_add_signed(ms), [number; 10])
}

fn message<'a>(key: Key, body: &'a [u8]) -> Publish<'a> {
    Publish {
        tenant: TENANT,
        room: "r",
        user: "ann",
        key,
        kind: KIND_MESSAGE,
        parent: 0,
        expect_seq: None,
        salt: [3; 16],
        content_type: "text/plain",
        body,
    }
}

fn publish(publish: Publish<'_>) -> Command<'_> {
    Command::Publish(publish)
}

fn error(outcome: Outcome) -> ErrorCode {
    outcome.error.unwrap()
}

/// Commands are decoded [several at a time](crate::prefetch::AHEAD), before the first of them is executed.
#[test]
fn execution_stops_at_a_malformed_command_or_at_the_request_limit() {
    let executed = |before: usize, between: &[u8]| {
        let (mut shard, mut one) = (Harness::new(Limits::tiny()), Vec::new());
        Command::RoomOpen { tenant: TENANT, room: "a", user: "ann" }.encode(&mut one).unwrap();
        let (bytes, mut reply) = ([&one.repeat(before), between, &one].concat(), Vec::new());
        let count = shard.chat.apply(shard.at(), 1, &bytes, &mut reply, &mut shard.feed) as usize;
        assert_eq!(reply.len(), count * OUTCOME);
        count
    };
    for before in 0..=2 * crate::prefetch::AHEAD {
        assert_eq!(executed(before, &[]), before + 1);
        // However many of these bytes the decoder consumes, one length puts the next command right after them.
        (1..=8).for_each(|len| assert_eq!(executed(before, &vec![0xff; len]), before));
    }
    assert_eq!(executed(COMMANDS_MAX, &[]), COMMANDS_MAX);
}

#[test]
fn opening_a_room_twice_yields_the_same_room() {
    let mut shard = Harness::new(Limits::tiny());
    let first = shard.open("r");
    assert_eq!((first.error, first.epoch, first.seq, first.chain), (None, 1, 0, Digest::ZERO));
    assert_eq!(shard.events(), [RoomEvent::Opened { tenant: TENANT, room: "r", epoch: 1 }]);
    let sent = shard.one(publish(message(key(0, 1), b"hi")));
    let again = shard.open("r");
    assert_eq!((again.epoch, again.seq, again.chain), (1, 1, sent.chain));
    assert!(shard.events().is_empty());
    let elsewhere = shard.one(Command::RoomOpen { tenant: TenantId(8), room: "r", user: "ann" });
    assert_eq!((elsewhere.epoch, elsewhere.seq), (4, 0), "another tenant's room is another room");
}

#[test]
fn messages_get_consecutive_sequences_and_timestamps() {
    let mut shard = Harness::new(Limits::tiny());
    shard.open("r");
    let commands = [1, 2, 3].map(|number| publish(message(key(0, number), b"hi")));
    let outcomes = shard.run(1, &commands);
    for (at, outcome) in outcomes.iter().enumerate() {
        assert_eq!((outcome.seq, outcome.index, outcome.op), (at as u64 + 1, at as u32, 2));
        assert_eq!(outcome.time, shard.at().time + at as u64);
    }
    assert_eq!(shard.events().len(), 3);
    let chains = shard.messages().into_iter().map(|message| message.1);
    assert!(outcomes.iter().map(|outcome| outcome.chain).eq(chains));
}

#[test]
fn h43_a_retry_through_another_edge_yields_the_first_result() {
    let mut shard = Harness::new(Limits::tiny());
    shard.open("r");
    let first = shard.one(publish(message(key(0, 1), b"hi")));
    let before = shard.encoded();
    let retry = Publish { salt: [9; 16], expect_seq: Some(99), ..message(key(0, 1), b"hi") };
    assert_eq!(shard.one(publish(retry)), Outcome { duplicate: true, ..first });
    assert!(shard.events().is_empty());
    let conflicts = [
        message(key(0, 1), b"ho"),
        Publish { content_type: "text/html", ..message(key(0, 1), b"hi") },
        Publish { parent: 1, ..message(key(0, 1), b"hi") },
    ];
    for conflict in conflicts {
        let outcome = shard.one(publish(conflict));
        assert_eq!((error(outcome), outcome.seq), (ErrorCode::KeyConflict, 1));
    }
    assert_eq!(shard.encoded(), before);
    let other = shard.one(publish(Publish { user: "bob", ..message(key(0, 1), b"hi") }));
    assert_eq!(
        (other.error, other.duplicate, other.seq),
        (None, false, 2),
        "another user's key is another key"
    );
}

#[test]
fn a_duplicate_is_answered_when_its_message_has_left_history() {
    let mut shard = Harness::new(Limits { room_messages: 2, ..Limits::tiny() });
    shard.open("r");
    let first = shard.one(publish(message(key(0, 1), b"hi")));
    for number in 2..6 {
        shard.one(publish(message(key(0, number), b"hi")));
    }
    assert_eq!(shard.chat.room(TENANT, "r").unwrap().first, 4);
    let retry = shard.one(publish(message(key(0, 1), b"hi")));
    assert_eq!(retry, Outcome { duplicate: true, ..first });
}

#[test]
fn refused_commands_report_their_error_and_change_nothing() {
    let mut shard = Harness::new(Limits::tiny());
    shard.open("r");
    shard.one(publish(message(key(0, 1), b"hi")));
    let before = shard.encoded();
    let ok = message(key(0, 2), b"hi");
    let large = vec![0; Limits::tiny().body_max as usize + 1];
    let day = i64::try_from(Limits::tiny().key_horizon_ms).unwrap();
    let long = "b".repeat(SHORT_NAME_MAX + 1);
    let cases = [
        (Publish { user: &long, ..ok }, ErrorCode::UpgradePending),
        (Publish { room: "a b", ..ok }, ErrorCode::RoomNameInvalid),
        (Publish { user: "", ..ok }, ErrorCode::UserNameInvalid),
        (Publish { kind: 2, ..ok }, ErrorCode::KindUnknown),
        (Publish { room: "other", ..ok }, ErrorCode::RoomUnknown),
        (Publish { parent: 2, ..ok }, ErrorCode::ParentUnknown),
        (Publish { expect_seq: Some(0), ..ok }, ErrorCode::ExpectationFailed),
        (Publish { key: key(-day, 2), ..ok }, ErrorCode::KeyTooOld),
        (Publish { key: key(100_000, 2), ..ok }, ErrorCode::KeyFromFuture),
    ];
    for (command, expected) in cases {
        let outcome = shard.one(publish(command));
        assert_eq!(error(outcome), expected);
        let seq = if expected == ErrorCode::ExpectationFailed { 1 } else { 0 };
        assert_eq!(outcome.seq, seq);
    }
    let unknown = Command::Leave { tenant: TENANT, room: "other", user: "ann" };
    assert_eq!(error(shard.one(unknown)), ErrorCode::RoomUnknown);
    let mut bytes = Vec::new();
    publish(Publish { body: &large, ..ok }).encode(&mut bytes).unwrap();
    assert!(!shard.chat.check(&bytes), "a primary refuses it");
    let mut reply = Vec::new();
    shard.chat.apply(shard.at(), 1, &bytes, &mut reply, &mut Vec::new());
    let outcome = Outcome::decode(&mut Reader::new(&reply)).unwrap();
    assert_eq!(error(outcome), ErrorCode::BodyTooLarge, "and execution refuses it too");
    assert_eq!(shard.encoded(), before);
}

#[test]
fn users_are_present_from_their_first_enter_to_their_last_leave() {
    let mut shard = Harness::new(Limits::tiny());
    shard.open("r");
    let enter = Command::Enter { tenant: TENANT, room: "r", user: "ann" };
    let leave = Command::Leave { tenant: TENANT, room: "r", user: "ann" };
    let presence = |present| RoomEvent::Presence { tenant: TENANT, room: "r", user: "ann", present };
    shard.run(1, &[enter, enter]);
    assert_eq!(shard.events(), [presence(true)]);
    shard.run(2, &[enter, Command::Enter { tenant: TENANT, room: "r", user: "Bob" }]);
    assert_eq!(shard.chat.present(TENANT, "r"), ["Bob", "ann"]);
    shard.run(1, &[leave, leave]);
    assert!(shard.events().is_empty(), "another session still holds her");
    let mut feed = Vec::new();
    shard.chat.session_closed(shard.at(), 2, &mut feed);
    shard.feed = feed;
    let bob = RoomEvent::Presence { tenant: TENANT, room: "r", user: "Bob", present: false };
    assert_eq!(shard.events(), [presence(false), bob]);
    assert!(shard.chat.present(TENANT, "r").is_empty());
}

fn ask(chat: &Chat, query: Query<'_>, room: usize, blocks: &mut dyn Blocks) -> (AnswerHead, Vec<u8>) {
    let mut bytes = Vec::new();
    query.encode(&mut bytes).unwrap();
    let pool = crate::pool::Pool::new(&[crate::pool::Class { size: room, count: 1 }]);
    let mut answer = pool.draft(room).unwrap();
    chat.query(&bytes, blocks, &mut answer).expect("all blocks are here");
    let mut reader = Reader::new(answer.bytes());
    (AnswerHead::decode(&mut reader).unwrap(), reader.rest().to_vec())
}

#[test]
fn history_pages_are_contiguous_and_report_removed_messages() {
    let mut shard = Harness::new(Limits { room_messages: 8, ..Limits::tiny() });
    shard.open("r");
    for number in 1..=12 {
        shard.one(publish(message(key(0, number), &[number])));
    }
    let page = |from, limit, room| {
        let query = Query::History { tenant: TENANT, room: "r", from, limit };
        let (head, items) = ask(&shard.chat, query, room, &mut NoBlocks);
        let mut reader = Reader::new(&items);
        let seqs: Vec<_> = core::iter::from_fn(|| match RoomEvent::decode(&mut reader) {
            Ok(RoomEvent::Message(message)) => Some(message.seq),
            _ => None,
        })
        .collect();
        assert_eq!(head.count as usize, seqs.len());
        (head.error, (head.first, head.head), seqs, head.more)
    };
    let around = (5, 12);
    assert_eq!(page(5, 3, 9000), (None, around, vec![5, 6, 7], true));
    assert_eq!(page(8, 100, 9000), (None, around, vec![8, 9, 10, 11, 12], false));
    assert_eq!(page(0, 2, 9000), (None, around, vec![11, 12], false));
    assert_eq!(page(0, 100, 9000), (None, around, (5..=12).collect(), false));
    assert_eq!(page(13, 5, 9000), (None, around, vec![], false));
    assert_eq!(page(4, 5, 9000), (Some(ErrorCode::PositionGone), around, vec![], false));
    assert_eq!(page(14, 5, 9000), (Some(ErrorCode::PositionAhead), around, vec![], false));
    assert_eq!(page(u64::MAX, u32::MAX, 9000), (Some(ErrorCode::PositionAhead), around, vec![], false));
    assert_eq!(page(5, 100, 300), (None, around, vec![5], true), "a page ends where the answer ends");
}

#[test]
fn presence_is_sorted_and_invalid_queries_get_error_codes() {
    let mut shard = Harness::new(Limits::tiny());
    shard.open("r");
    for user in ["cy", "ann", "bob"] {
        shard.one(Command::Enter { tenant: TENANT, room: "r", user });
    }
    let query = Query::Presence { tenant: TENANT, room: "r" };
    let (head, items) = ask(&shard.chat, query, 1000, &mut NoBlocks);
    assert_eq!((head.count, head.more, &items[..]), (3, false, &b"\x03ann\x03bob\x02cy"[..]));
    let (head, items) = ask(&shard.chat, query, crate::wire::chat::ANSWER_HEAD + 9, &mut NoBlocks);
    assert_eq!((head.count, head.more, &items[..]), (2, true, &b"\x03ann\x03bob"[..]));
    let unknown = Query::Presence { tenant: TENANT, room: "x" };
    let (head, _) = ask(&shard.chat, unknown, 1000, &mut NoBlocks);
    assert_eq!(head.error, Some(ErrorCode::RoomUnknown));
    let mut answer = Vec::new();
    shard.chat.query(b"\xffnonsense", &mut NoBlocks, &mut answer).unwrap();
    let head = AnswerHead::decode(&mut Reader::new(&answer)).unwrap();
    assert_eq!(head.error, Some(ErrorCode::Malformed));
}

#[test]
fn full_tables_refuse_new_rows_and_keep_working() {
    let mut shard = Harness::new(Limits { rooms: 2, present: 2, ..Limits::tiny() });
    for name in ["r", "s"] {
        assert_eq!(shard.open(name).error, None);
    }
    assert_eq!(error(shard.open("t")), ErrorCode::TooManyRooms);
    assert_eq!(shard.open("r").error, None);
    let users: Vec<String> = (0..3).map(|number| format!("u{number}")).collect();
    let outcomes: Vec<_> = users
        .iter()
        .map(|user| shard.one(Command::Enter { tenant: TENANT, room: "r", user }).error)
        .collect();
    assert_eq!(outcomes, [None, None, Some(ErrorCode::TooManyPresent)]);
    shard.one(Command::Leave { tenant: TENANT, room: "r", user: "u0" });
    assert_eq!(shard.one(Command::Enter { tenant: TENANT, room: "s", user: "u2" }).error, None);
}

/// An independent implementation, written only from `docs/reference/chat-format.md`.
fn chain_by_hand(previous: [u8; 32], seen: &MessageEvent<'_>) -> [u8; 32] {
    fn field(bytes: &mut Vec<u8>, value: &[u8]) {
        bytes.extend((value.len() as u32).to_le_bytes());
        bytes.extend(value);
    }
    let mut body = seen.salt.to_vec();
    body.extend(seen.body);
    let mut bytes = b"tigerchat.v1.message".to_vec();
    field(&mut bytes, &seen.tenant.0.to_le_bytes());
    field(&mut bytes, seen.room.as_bytes());
    field(&mut bytes, &seen.epoch.to_le_bytes());
    field(&mut bytes, &seen.seq.to_le_bytes());
    field(&mut bytes, &previous);
    field(&mut bytes, seen.author.as_bytes());
    field(&mut bytes, &seen.time.to_le_bytes());
    field(&mut bytes, &seen.key.0);
    field(&mut bytes, &seen.parent.to_le_bytes());
    field(&mut bytes, &[seen.kind]);
    field(&mut bytes, seen.content_type.as_bytes());
    field(&mut bytes, &Digest::of(&body).0);
    Digest::of(&bytes).0
}

#[test]
fn the_hash_chain_continues_across_a_retention_cut() {
    let mut shard = Harness::new(Limits { room_messages: 5, ..Limits::tiny() });
    shard.open("r");
    let mut previous = [0; 32];
    for number in 1..=9u8 {
        let parent = u64::from(number / 2);
        shard.one(publish(Publish { parent, ..message(key(0, number), &[number; 40]) }));
        let RoomEvent::Message(seen) = shard.events()[0] else { panic!("a message was published") };
        assert_eq!(seen.chain.0, chain_by_hand(previous, &seen));
        previous = seen.chain.0;
    }
    let room = shard.chat.room(TENANT, "r").unwrap();
    assert_eq!((room.first, room.head, room.chain.0), (5, 9, previous));
    let chain = room.chain;
    // First from memory, then from blocks, where only the anchor remains of the records before the cut.
    for _ in 0..2 {
        let mut previous = shard.chat.anchor(TENANT, "r", &mut shard.disk).unwrap();
        assert_ne!(previous, Digest::ZERO);
        let mut sink = |message: MessageEvent<'_>| {
            assert_eq!(message.chain, chain::next(previous, &message));
            previous = message.chain;
        };
        shard.chat.messages(TENANT, "r", &mut shard.disk, &mut sink).unwrap();
        assert_eq!(previous, chain);
        shard.restart();
    }
    assert_eq!(shard.chat.anchor(TENANT, "unknown", &mut NoBlocks), Ok(Digest::ZERO));
}

#[test]
fn h44_a_retry_after_a_checkpoint_yields_the_first_result() {
    let mut shard = Harness::new(Limits::tiny());
    shard.open("r");
    let first = shard.one(publish(message(key(0, 1), b"hi")));
    shard.restart();
    let retry = Publish { salt: [9; 16], ..message(key(0, 1), b"hi") };
    assert_eq!(shard.one(publish(retry)), Outcome { duplicate: true, ..first });
}

#[test]
fn h45_an_evicted_key_is_refused_and_not_executed_again() {
    let mut shard = Harness::new(Limits { keys: 8, ..Limits::tiny() });
    shard.open("r");
    let users: Vec<String> = (0..10).map(|number| format!("u{number}")).collect();
    let of = |number: i64| Publish { user: &users[number as usize], ..message(key(number, 1), b"hi") };
    for number in [3, 1, 0, 2, 4, 5, 6, 7] {
        assert_eq!(shard.one(publish(of(number))).error, None);
    }
    assert_eq!(shard.chat.usage().key_horizon_ms, 0);
    assert_eq!(shard.one(publish(of(8))).error, None);
    assert_eq!(shard.chat.usage().key_horizon_ms, NOW_MS + 1, "the oldest key by its own time has left");
    let before = shard.encoded();
    assert_eq!(error(shard.one(publish(of(0)))), ErrorCode::KeyTooOld);
    assert!((1..9).all(|number| shard.one(publish(of(number))).duplicate));
    assert_eq!(shard.encoded(), before);
}

#[test]
fn h45_an_author_who_floods_the_table_moves_only_their_own_horizon() {
    let mut shard = Harness::new(Limits { keys: 32, ..Limits::tiny() });
    shard.open("r");
    let bob = |number| Publish { user: "bob", ..message(key(-20_000, number), b"hi") };
    assert_eq!(shard.one(publish(bob(1))).error, None);
    let outcomes: Vec<_> =
        (0..100).map(|number| shard.one(publish(message(key(number, 1), b"spam")))).collect();
    assert!(outcomes.iter().all(|outcome| outcome.error.is_none()));
    assert_eq!((shard.chat.usage().keys, shard.chat.usage().key_horizon_ms), (5, 0));
    assert_eq!(error(shard.one(publish(message(key(95, 1), b"spam")))), ErrorCode::KeyTooOld);
    assert_eq!(error(shard.one(publish(message(key(-1, 9), b"new")))), ErrorCode::KeyTooOld);
    assert!(shard.one(publish(message(key(96, 1), b"spam"))).duplicate);
    assert!(shard.one(publish(bob(1))).duplicate);
    assert_eq!(shard.one(publish(bob(2))).error, None, "and bob may use keys from before the flood");
}

/// Eight users fill the key table with keys dated almost a minute ahead.
#[test]
fn h45_future_keys_do_not_expire_the_keys_of_other_authors() {
    let mut shard = Harness::new(Limits { keys: 32, ..Limits::tiny() });
    shard.open("r");
    let users: Vec<String> = (0..8).map(|number| format!("u{number}")).collect();
    for number in 0..32_u8 {
        // An op is a second.
        let ahead = i64::from(number) * 1_000 + 59_000;
        let early =
            Publish { user: &users[usize::from(number / 4)], ..message(key(ahead, number), b"early") };
        assert_eq!(shard.one(publish(early)).error, None, "{number}");
    }
    let now = |shard: &Harness| i64::try_from(shard.op).unwrap() * 1_000;
    let send = |shard: &mut Harness, user, number| {
        let made = key(now(shard) + 900, number);
        shard.one(publish(Publish { user, ..message(made, b"hi") })).error
    };
    assert_eq!(send(&mut shard, "bob", 100), Some(ErrorCode::Overloaded));
    assert_eq!(send(&mut shard, "carol", 101), Some(ErrorCode::Overloaded));
    assert_eq!(shard.chat.usage().key_horizon_ms, 0);
    // They cannot continue with such keys, even though each holds a full share.
    for (number, user) in (200..).zip(&users) {
        let late = Publish { user, ..message(key(now(&shard) + 59_000, number), b"late") };
        assert_eq!(shard.one(publish(late)).error, Some(ErrorCode::Overloaded), "{user}");
    }
    // The first of these keys is now in the past.
    shard.op += 30;
    for number in 102..110 {
        assert_eq!(send(&mut shard, "bob", number), None);
        assert_eq!(send(&mut shard, "carol", number), None);
    }
}

/// Rows and records fit the largest legal value in every table.
#[test]
fn the_largest_state_fits_its_tables() {
    let limits = Limits { rooms: 3, keys: 16, present: 5, ..Limits::tiny() };
    let mut shard = Harness::new(limits);
    let room = |number: u8| format!("{number}{}", "r".repeat(ROOM_NAME_MAX - 1));
    let user = |number: u8| format!("{:0>width$}", number, width = SHORT_NAME_MAX);
    let (body, content_type) = (vec![7; limits.body_max as usize], "t".repeat(CONTENT_TYPE_MAX));
    for number in 0..5 {
        let (room, user) = (room(number % 3), user(number));
        shard.one(Command::RoomOpen { tenant: TENANT, room: &room, user: &user });
        let entered = shard.one(Command::Enter { tenant: TENANT, room: &room, user: &user });
        assert_eq!(entered.error, None);
    }
    for number in 0..100 {
        let (room, user) = (room(number % 3), user(number));
        let (content_type, body) = (&*content_type, &*body);
        let key = key(i64::from(number), 1);
        let parent = u64::from(number >= 3);
        let sent = Publish { room: &room, user: &user, content_type, body, parent, ..message(key, b"") };
        assert_eq!(shard.one(publish(sent)).error, None);
    }
    let usage = shard.chat.usage();
    assert_eq!((usage.rooms, usage.keys, usage.present), (3, 16, 5));
    let view = shard.chat.forest().view();
    let largest = view.memory[1].get(history::Key { room: 0, seq: 2 }).unwrap().size();
    assert_eq!(largest as u32, shard.chat.forest().shape().record_max);
    shard.restart();
    assert!(shard.chat.usage().blocks > 100 / 3);
}

#[test]
fn shapes_follow_from_limits_and_layout() {
    let real = Layout { wal_slots: 1024, slot_sectors: 256, block_sectors: 16, ..LAYOUT };
    assert!(shape_is_sane(&Limits::tiny(), &LAYOUT) && shape_is_sane(&Limits::default(), &real));
    let (tiny, large) = (forest_shape(&Limits::tiny(), &LAYOUT), forest_shape(&Limits::default(), &real));
    assert_eq!((tiny.fan_out, tiny.interval_bytes), (2, 8 * 2 * 4032 / 2));
    assert_eq!((large.fan_out, large.interval_bytes, large.page_bytes), (24, 32 << 20, 4000));
    assert!(!shape_is_sane(&Limits::default(), &LAYOUT), "a block holds three of the largest messages");
    assert!(
        !shape_is_sane(&Limits::tiny(), &Layout { block_sectors: 3, ..LAYOUT }),
        "a block is no larger than a slot"
    );
    let dev = Chat::new(Limits::dev(), &real);
    assert!(dev.forest().pages().bytes().len() < 10 << 20);
}

#[test]
fn retention_keeps_the_configured_count_across_a_restart() {
    let mut shard = Harness::new(Limits { room_messages: 3, ..Limits::tiny() });
    shard.open("r");
    for number in 1..=20u64 {
        shard.one(publish(message(key(0, number as u8), &[number as u8])));
        let left: Vec<_> = shard.messages().into_iter().map(|message| message.0).collect();
        assert!(left.into_iter().eq(number.saturating_sub(2).max(1)..=number));
        if number % 4 == 0 {
            shard.restart();
        }
    }
    let room = shard.chat.room(TENANT, "r").unwrap();
    assert_eq!((room.first, room.head), (18, 20));
}

#[test]
fn releases_and_horizons_are_part_of_the_state() {
    let mut shard = Harness::new(Limits { keys: 8, ..Limits::tiny() });
    shard.open("r");
    let users: Vec<String> = (0..10).map(|number| format!("u{number}")).collect();
    for user in &users {
        shard.one(publish(Publish { user, ..message(key(0, 1), b"hi") }));
    }
    shard.chat.set_release(FIRST_RELEASE + 1);
    shard.restart();
    assert_eq!(shard.chat.release(), FIRST_RELEASE + 1);
    assert_eq!(shard.chat.usage().key_horizon_ms, NOW_MS + 1);
    let mut empty = Chat::new(Limits::tiny(), &LAYOUT);
    let nothing = Forest::new(empty.forest().shape().clone());
    assert_eq!(empty.restore(nothing), Ok(()), "an empty forest is the empty state");
    assert_eq!(empty.release(), FIRST_RELEASE);
    let other = forest_shape(&Limits { rooms: 1, ..Limits::tiny() }, &LAYOUT);
    assert_eq!(empty.restore(Forest::new(other)), Err(Malformed));
}

/// Retention would cut there and count records as dead that never existed. Fuzzer regression:
/// `chat_state/a-cut-beyond-all-history`.
#[test]
fn a_checkpoint_whose_room_goes_beyond_its_history_is_refused() {
    for room_messages in [0, 3] {
        for (head, expected) in [(6, Ok(())), (7, Err(Malformed)), (1 << 61, Err(Malformed))] {
            let mut shard = Harness::new(Limits { room_messages, ..Limits::tiny() });
            shard.open("r");
            for number in 0..6 {
                shard.one(publish(message(key(0, number), b"hi")));
                shard.restart();
            }
            let mut forest = shard.disk.pass_through(&mut shard.chat, shard.op + 1);
            let chain = tables::room(&forest, ids::RoomId(0)).chain;
            tables::put_head(&mut forest, ids::RoomId(0), head, &chain);
            assert_eq!(shard.chat.restore(forest), expected, "head {head}, {room_messages} kept");
        }
    }
}

/// A block source that counts requests and serves only the first `here`.
struct Counted<'a> {
    disk: &'a mut Disk,
    here: usize,
    asked: usize,
}

impl Blocks for Counted<'_> {
    fn get(&mut self, reference: &BlockRef) -> Option<&[u8]> {
        self.asked += 1;
        if self.asked > self.here { None } else { self.disk.get(reference) }
    }
}

/// A fixture with 200 messages in blocks, four per block.
fn long_history() -> Harness {
    let mut shard = Harness::new(Limits::tiny());
    shard.open("r");
    for number in 1..=200u8 {
        shard.one(publish(message(key(0, number), &[number; 900])));
        if number % 10 == 0 {
            shard.restart();
        }
    }
    shard
}

#[test]
fn answers_stay_within_the_block_budget_and_are_contiguous() {
    let mut shard = long_history();
    let (mut from, mut answers, mut seen) = (1, 0, Vec::new());
    loop {
        let mut blocks = Counted { disk: &mut shard.disk, here: usize::MAX, asked: 0 };
        let query = Query::History { tenant: TENANT, room: "r", from, limit: 1000 };
        let (head, items) = ask(&shard.chat, query, 1 << 20, &mut blocks);
        assert!(blocks.asked <= 24 && head.count > 0);
        assert!(blocks.asked == 24 || !head.more);
        let mut reader = Reader::new(&items);
        for _ in 0..head.count {
            let Ok(RoomEvent::Message(message)) = RoomEvent::decode(&mut reader) else { panic!("a message") };
            assert_eq!((message.author, message.room, message.content_type), ("ann", "r", "text/plain"));
            assert_eq!((message.salt, message.key), ([3; 16], key(0, message.seq as u8)));
            assert_eq!((message.kind, message.body), (KIND_MESSAGE, &[message.seq as u8; 900][..]));
            seen.push(message.seq);
        }
        answers += 1;
        if !head.more {
            break;
        }
        from += u64::from(head.count);
    }
    assert!(answers >= 3 && seen.into_iter().eq(1..=200));
}

#[test]
fn a_missing_block_is_reported_unless_the_answer_is_full() {
    let mut shard = long_history();
    let query = |limit| {
        let mut bytes = Vec::new();
        Query::History { tenant: TENANT, room: "r", from: 1, limit }.encode(&mut bytes).unwrap();
        bytes
    };
    for here in 0..5 {
        let mut blocks = Counted { disk: &mut shard.disk, here, asked: 0 };
        let missing = shard.chat.query(&query(20), &mut blocks, &mut Vec::new());
        let Err(Unanswered::Needs(reference)) = missing else {
            panic!("block {here} is missing: {missing:?}")
        };
        assert!(shard.disk.get(&reference).is_some(), "it is one of ours");
    }
    let mut blocks = Counted { disk: &mut shard.disk, here: 1, asked: 0 };
    assert_eq!(shard.chat.query(&query(3), &mut blocks, &mut Vec::new()), Ok(()));
    let mut sink = |_: MessageEvent<'_>| panic!("nothing is here");
    let missing = shard.chat.messages(TENANT, "r", &mut NoBlocks, &mut sink);
    assert!(matches!(missing, Err(Unanswered::Needs(_))));
    assert_eq!(shard.messages().len(), 200);
}

#[test]
fn erasure_removes_only_the_content() {
    let mut shard = Harness::new(Limits::tiny());
    shard.open("r");
    for number in 1..=3 {
        shard.one(publish(message(key(0, number), b"secret")));
    }
    let before = shard.messages();
    assert!(shard.chat.forest_mut().erase(history::Key { room: 0, seq: 2 }));
    for _ in 0..3 {
        let left = shard.messages();
        assert_eq!((&left[0], &left[2]), (&before[0], &before[2]));
        assert_eq!(left[1], (2, before[1].1, Vec::new()));
        shard.restart();
    }
}

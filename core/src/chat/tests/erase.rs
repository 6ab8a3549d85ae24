//! Tests of erasure in the state machine.

use super::*;
use crate::wire::chat::{Erase, KIND_ERASURE};

const SECRET: &[u8] = b"the secret of bob";

fn erase<'a>(key: Key, seq: u64) -> Erase<'a> {
    let (author, of) = ("ann", super::key(0, 2));
    Erase {
        tenant: TENANT,
        room: "r",
        user: "ann",
        key,
        epoch: 1,
        seq,
        author,
        of,
        salt: [9; 16],
        now: false,
    }
}

/// Three messages, of which the second is the secret.
fn three() -> Harness {
    let mut shard = Harness::new(Limits::tiny());
    shard.open("r");
    for (number, body) in [(1, &b"one"[..]), (2, SECRET), (3, b"three")] {
        assert_eq!(shard.one(publish(message(key(0, number), body))).error, None);
    }
    shard
}

fn contains(bytes: &[u8], what: &[u8]) -> bool {
    bytes.windows(what.len()).any(|window| window == what)
}

/// The room's history as served. Asserts that its chain verifies.
fn served(shard: &mut Harness) -> Vec<(u64, u8, Vec<u8>, bool)> {
    let (mut seen, mut chain) = (Vec::new(), Digest::ZERO);
    let mut sink = |message: MessageEvent<'_>| {
        chain = chain::next(chain, &message);
        assert_eq!(chain, message.chain, "the chain verifies at {}", message.seq);
        seen.push((message.seq, message.kind, message.body.to_vec(), message.erased.is_some()));
    };
    shard.chat.messages(TENANT, "r", &mut shard.disk, &mut sink).expect("all blocks are here");
    assert_eq!(shard.chat.room(TENANT, "r").unwrap().chain, chain);
    seen
}

/// The row of one of ann's keys in the room `r`.
fn key_row(shard: &Harness, number: u8) -> tables::KeyRow {
    let room = Some(shard.chat.key_scope(ids::RoomId(0)));
    let tag = tables::name_tag("r");
    *shard.chat.dedup.find(&shard.chat.forest, tag, room, TENANT, "ann", key(0, number)).unwrap().unwrap()
}

#[test]
fn h48_erased_content_is_not_served_and_the_room_records_the_erasure() {
    let mut shard = three();
    let done = shard.one(Command::Erase(erase(key(0, 50), 2)));
    assert_eq!((done.error, done.seq, done.duplicate), (None, 4, false));
    let [RoomEvent::Message(entry)] = shard.events()[..] else { panic!("expected one entry") };
    assert_eq!((entry.kind, entry.body, entry.author), (KIND_ERASURE, &br#"{"erased":"2"}"#[..], "ann"));
    let expected = [
        (1, KIND_MESSAGE, b"one".to_vec(), false),
        (2, KIND_MESSAGE, vec![], true),
        (3, KIND_MESSAGE, b"three".to_vec(), false),
        (4, KIND_ERASURE, br#"{"erased":"2"}"#.to_vec(), false),
    ];
    assert_eq!(served(&mut shard), expected);
    // The encoded history page does not contain the secret either.
    let (mut query, mut answer) = (Vec::new(), Vec::new());
    Query::History { tenant: TENANT, room: "r", from: 1, limit: 9 }.encode(&mut query).unwrap();
    shard.chat.query(&query, &mut shard.disk, &mut answer).unwrap();
    assert!(!contains(&answer, SECRET));
    // The same holds after restoring from checkpoints.
    for _ in 0..3 {
        shard.restart();
        assert_eq!(served(&mut shard), expected);
    }
}

#[test]
fn an_erasure_is_retried_safely_and_its_refusals_leave_no_trace() {
    let mut shard = three();
    let first = shard.one(Command::Erase(erase(key(0, 50), 2)));
    let before = shard.encoded();
    let again = shard.one(Command::Erase(erase(key(0, 50), 2)));
    assert_eq!(again, Outcome { duplicate: true, ..first });
    assert_eq!(error(shard.one(Command::Erase(erase(key(0, 50), 1)))), ErrorCode::KeyConflict);
    assert_eq!(error(shard.one(Command::Erase(erase(key(0, 51), 9)))), ErrorCode::PositionAhead);
    assert_eq!(error(shard.one(Command::Erase(erase(key(0, 51), 0)))), ErrorCode::PositionGone);
    let other = Erase { epoch: 2, ..erase(key(0, 51), 1) };
    assert_eq!(error(shard.one(Command::Erase(other))), ErrorCode::EpochMismatch);
    let early = key(-48 * 3_600_000, 51);
    assert_eq!(error(shard.one(Command::Erase(erase(early, 1)))), ErrorCode::KeyTooOld);
    assert_eq!(shard.encoded(), before);
    assert_eq!(served(&mut shard).len(), 4);
}

#[test]
fn retrying_an_erased_publish_does_not_publish_it_again() {
    let mut shard = three();
    let first = shard.one(Command::Erase(erase(key(0, 50), 2)));
    assert_eq!(first.error, None);
    let retried = shard.one(publish(message(key(0, 2), SECRET)));
    assert_eq!((retried.error, retried.duplicate, retried.seq), (None, true, 2));
    assert!(shard.events().is_empty());
    // Nothing remains that could confirm a guess of the content.
    let rows = shard.encoded();
    let content = chain::salted(&[3; 16], SECRET);
    assert!(!contains(&rows, &content.0));
    let used = key_row(&shard, 2);
    assert_eq!((used.salt, used.content), ([0; 16], [0; _]));
    shard.restart();
    assert_eq!(shard.one(publish(message(key(0, 2), SECRET))).seq, 2);
}

/// The bytes stay on disk until compaction, and the key table holds a digest. An operator can erase them
/// without being able to read the message; an ordinary user cannot.
#[test]
fn an_expired_message_can_be_erased() {
    let mut shard = Harness::new(Limits { room_messages: 2, ..Limits::tiny() });
    shard.open("r");
    for (number, body) in [(1, &b"one"[..]), (2, SECRET), (3, b"three"), (4, b"four")] {
        assert_eq!(shard.one(publish(message(key(0, number), body))).error, None);
    }
    let unread = Erase { epoch: 0, ..erase(key(0, 50), 2) };
    assert_eq!(error(shard.one(Command::Erase(unread))), ErrorCode::PositionGone);
    assert!(!key_row(&shard, 2).is_erased());
    let without_author = Erase { user: "operator", author: "", of: Key([0; 16]), ..erase(key(0, 51), 2) };
    let done = shard.one(Command::Erase(without_author));
    assert_eq!((done.error, done.seq), (None, 5));
    assert!(key_row(&shard, 2).is_erased());
    assert!(!key_row(&shard, 3).is_erased());
    let entries =
        [(4, KIND_MESSAGE, b"four".to_vec(), false), (5, KIND_ERASURE, br#"{"erased":"2"}"#.to_vec(), false)];
    assert_eq!(shard.chat.room(TENANT, "r").unwrap().head, 5);
    for _ in 0..2 {
        shard.restart();
        let (mut query, mut answer) = (Vec::new(), Vec::new());
        Query::History { tenant: TENANT, room: "r", from: 4, limit: 9 }.encode(&mut query).unwrap();
        shard.chat.query(&query, &mut shard.disk, &mut answer).unwrap();
        let mut reader = Reader::new(&answer);
        assert_eq!(AnswerHead::decode(&mut reader).unwrap().count, 2);
        for (seq, kind, body, _) in &entries {
            let Ok(RoomEvent::Message(message)) = RoomEvent::decode(&mut reader) else { panic!("messages") };
            assert_eq!((message.seq, message.kind, message.body), (*seq, *kind, &body[..]));
        }
    }
}

#[test]
fn pending_erasures_are_limited() {
    let mut shard = Harness::new(Limits::tiny());
    shard.open("r");
    for number in 1..=40 {
        shard.one(publish(message(key(0, number), b"x")));
    }
    let most = shard.chat.forest.shape().erasures_max;
    for number in 0..most {
        assert_eq!(shard.one(Command::Erase(erase(key(1, number as u8), u64::from(number) + 1))).error, None);
    }
    let next = erase(key(1, 200), u64::from(most) + 1);
    let before = shard.encoded();
    assert_eq!(error(shard.one(Command::Erase(next))), ErrorCode::TooManyErasures);
    assert_eq!(shard.encoded(), before);
    // Checkpoints free the erasure slots.
    shard.restart();
    shard.restart();
    assert_eq!(shard.one(Command::Erase(next)).error, None);
}

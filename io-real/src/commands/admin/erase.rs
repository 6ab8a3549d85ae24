//! The operator erases a message, and sees to it that it is gone from every disk.
//!
//! The one law: **done is what every replica says of its own disk.** The erasure itself is a command like any other, with
//! one key however often it is sent. That the bytes are gone each replica knows by itself
//! (`Replica::cleared`); what is not heard is not claimed.

use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use tigerchat_core::errors::ErrorCode;
use tigerchat_core::types::{ReplicaId, TenantId};
use tigerchat_core::vsr::LINEARIZABLE;
use tigerchat_core::vsr::edges::sessions::NO_ROOM;
use tigerchat_core::wire::chat::{
    AnswerHead, Command as ChatCommand, Erase, KIND_MESSAGE, Key, Outcome, Query, RoomEvent,
};
use tigerchat_core::wire::codec::Reader;
use tigerchat_core::wire::entry::{REQUEST_HEADER, RequestHeader, RequestKind};
use tigerchat_core::wire::frame::{Command, Frame};
use zerocopy::IntoBytes;

use super::{IO, Operator, PATIENCE, PAUSE, ask, obstacle, refusal};
use crate::cli;
use crate::crypto::keys::numbered;
use crate::net::client::Client;
use crate::server::launch::{entropy, replica_address};

/// Ops between two looks at how far the replicas are.
const OPS: u32 = 64;
/// How long the log may stand still meanwhile, and a replica be silent.
const STANDSTILL: Duration = Duration::from_secs(60);
/// Empty ops after which every disk is clean that is going to be: those of 19 intervals at most (`docs/storage.md`,
/// "Erasure"), and of 16 more for the longest range.
const OPS_MAX: u32 = 40 * 4096;
/// Between two words of how it gets on.
const TOLD_EVERY: Duration = Duration::from_secs(5);
/// Messages of one command: as many as may be pending.
const RANGE_MAX: u64 = 256;
/// By whom the entry of the erasure is.
const OPERATOR: &str = "operator";

/// A session with the shard, as an edge has one. Its id is its own: a replica answers an edge where it last heard of it, and
/// the operator's questions go over other connections; and who registers again under one id is given the session before.
#[derive(Debug)]
pub(super) struct Session {
    client: Client,
    primary: ReplicaId,
    session: u64,
    next: u64,
    /// The id of the last query.
    queries: u128,
}

/// Why a message is not erased.
#[derive(Debug)]
struct Refused {
    error: ErrorCode,
    /// The room's last sequence.
    head: u64,
}

impl Refused {
    fn told(&self, args: &cli::Erase, seq: u64) -> String {
        let (error, room) = (self.error, &args.room);
        match error {
            ErrorCode::PositionAhead => numbered(
                error,
                format!(
                    "expected the sequence of a message of room {room}, whose last one is {}, found {seq}: look at the number \
                     that clients show for the message",
                    self.head
                ),
            ),
            ErrorCode::NotErasable => numbered(
                error,
                format!(
                    "expected a message, found at {seq} of room {room} the entry of an erasure, which stays"
                ),
            ),
            _ => refusal(error, args.tenant, room),
        }
    }
}

pub fn run(args: &cli::Erase) -> Result<(), String> {
    let (first, last) = range(args)?;
    let mut operator = Operator::new(&args.shard)?;
    let (mut session, mut op, mut count) = (None, 0, 0);
    let mut failed = None;
    for seq in first..=last {
        match operator.erase(args, seq, &mut session) {
            Ok(Ok(outcome)) => (op, count) = (outcome.op, count + 1),
            // Of a range they are the entries that say what was erased.
            Ok(Err(Refused { error: ErrorCode::NotErasable, .. })) if args.from.is_some() => {}
            Ok(Err(refused)) if count == 0 => return Err(refused.told(args, seq)),
            Err(why) if count == 0 => return Err(why),
            Ok(Err(refused)) => {
                failed = Some(format!("{}; those before {seq} are erased", refused.told(args, seq)));
            }
            Err(why) => failed = Some(format!("{why}; those before {seq} are erased")),
        }
        if failed.is_some() {
            break;
        }
    }
    let room = &args.room;
    if args.from.is_none() {
        println!("message {first} of room {room} is erased as of op {op}: nobody is served it");
    } else if count == 0 {
        println!("none of messages {first} to {last} of room {room} is there to be erased");
        return Ok(());
    } else {
        println!(
            "of messages {first} to {last} of room {room} {count} are erased as of op {op}: nobody is served them"
        );
    }
    // Also if the rest of a range could not be erased: what was, was to be gone.
    if args.now {
        operator.clear(op, session)?;
    } else {
        println!(
            "its bytes are overwritten by what the shard does next (docs/storage.md, \"Erasure\"); `--now` does it now"
        );
    }
    failed.map_or(Ok(()), Err)
}

/// The first and the last sequence that are to be erased.
fn range(args: &cli::Erase) -> Result<(u64, u64), String> {
    let ends = args.from.zip(args.to).or(args.seq.zip(args.seq));
    let (first, last) = ends.ok_or("expected --seq, or --from and --to")?;
    if first == 0 || last < first || last - first >= RANGE_MAX {
        return Err(format!("expected 1 to {RANGE_MAX} messages, from sequence 1 on: not {first} to {last}"));
    }
    Ok((first, last))
}

impl Operator {
    fn erase(
        &mut self,
        args: &cli::Erase,
        seq: u64,
        session: &mut Option<Session>,
    ) -> Result<Result<Outcome, Refused>, String> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis());
        let key = Key::new(u64::try_from(now).unwrap_or(u64::MAX), entropy());
        let salt = entropy();
        let (end, mut last) = (Instant::now() + PATIENCE, String::from("no primary answers"));
        while Instant::now() < end {
            match self.try_erase(args, seq, (key, salt), session) {
                Ok(Err(Refused { error, .. })) if error.entry().temporary => {
                    last = obstacle(error);
                    if error == ErrorCode::TooManyErasures {
                        // A checkpoint does away with some of them, and there is none where nothing is said.
                        self.drive(session);
                        continue;
                    }
                }
                Ok(done) => return Ok(done),
                Err(why) => last = why,
            }
            sleep(PAUSE);
        }
        Err(format!(
            "not done after {} s: {last} (is a quorum there? `tigerchat members` shows who is)",
            PATIENCE.as_secs()
        ))
    }

    /// Looks the message up and erases it; an error text: no answer, and the same may be asked again.
    fn try_erase(
        &mut self,
        args: &cli::Erase,
        seq: u64,
        (key, salt): (Key, [u8; 16]),
        kept: &mut Option<Session>,
    ) -> Result<Result<Outcome, Refused>, String> {
        // One that does not answer is not kept.
        let mut session = kept.take().map_or_else(|| self.open(), Ok)?;
        let (tenant, room) = (TenantId(args.tenant), args.room.as_str());
        let mut query = Vec::new();
        let limit = 1;
        Query::History { tenant, room, from: seq, limit }.encode(&mut query).expect("a Vec is never full");
        let answer = self.exchange(&mut session, Command::Query, &query, Command::Answer)?;
        let mut reader = Reader::new(answer.body());
        let head = AnswerHead::decode(&mut reader).map_err(|_| "an answer that nobody understands")?;
        let refused = |error| Refused { error, head: head.head };
        let (author, of) = match (head.error, RoomEvent::decode(&mut reader)) {
            // Retention removed it, and its bytes may lie on disks for long.
            (Some(ErrorCode::PositionGone), _) => ("", Key([0; 16])),
            (Some(error), _) => {
                *kept = Some(session);
                return Ok(Err(refused(error)));
            }
            (None, Ok(RoomEvent::Message(message))) if message.seq == seq => {
                if message.kind != KIND_MESSAGE {
                    *kept = Some(session);
                    return Ok(Err(refused(ErrorCode::NotErasable)));
                }
                (message.author, message.key)
            }
            _ => return Ok(Err(refused(ErrorCode::PositionAhead))),
        };
        let (epoch, user) = (head.epoch, OPERATOR);
        let erase = Erase { tenant, room, user, key, epoch, seq, author, of, salt, now: args.now };
        let mut commands = Vec::new();
        ChatCommand::Erase(erase).encode(&mut commands).expect("a Vec is never full");
        let reply = self.request(&mut session, RequestKind::Commands, &commands)?;
        let outcome = Outcome::decode(&mut Reader::new(reply.body())).map_err(|_| "an empty reply")?;
        *kept = Some(session);
        Ok(outcome.error.map_or(Ok(outcome), |error| Err(refused(error))))
    }

    /// Drives the log on until every member says that its disk holds nothing of what was erased up to `op`.
    fn clear(&mut self, op: u64, mut session: Option<Session>) -> Result<(), String> {
        let began = Instant::now();
        let (mut clean, mut ops) = (Vec::<u16>::new(), 0);
        let (mut moved, mut told) = (began, began);
        loop {
            let members = self.look()?.members;
            // Who is away need not be waited for as long as the others take.
            let mut heard = false;
            let waiting: Vec<u16> =
                members.list().iter().map(|member| member.id.0).filter(|id| !clean.contains(id)).collect();
            for &id in &waiting {
                let Ok(answer) = ask(&self.cluster, ReplicaId(id), None) else { continue };
                heard = true;
                if answer.cleared >= op {
                    println!("replica {id}: gone from its disk after {} ms", began.elapsed().as_millis());
                    clean.push(id);
                }
            }
            let waiting: Vec<u16> = waiting.into_iter().filter(|id| !clean.contains(id)).collect();
            if waiting.is_empty() {
                return Ok(());
            }
            if moved.elapsed() > STANDSTILL || ops > OPS_MAX {
                return Err(format!(
                    "replicas {waiting:?} did not say within {} s, in which the log went on by {ops} ops, that it is gone \
                     from their disks: bring them back and run the same command again",
                    began.elapsed().as_secs()
                ));
            }
            if told.elapsed() > TOLD_EVERY {
                eprintln!("waiting for replicas {waiting:?}, {ops} ops so far");
                told = Instant::now();
            }
            let driven = self.drive(&mut session);
            ops += driven;
            if driven > 0 && heard {
                moved = Instant::now();
            }
        }
    }

    /// Empty ops: checkpoints are made and slots of the log written over because the log goes on. Says how many were answered.
    fn drive(&mut self, session: &mut Option<Session>) -> u32 {
        let mut answered = 0;
        for _ in 0..OPS {
            let Ok(mut open) = session.take().map_or_else(|| self.open(), Ok) else {
                sleep(PAUSE);
                return answered;
            };
            // Whoever does not answer is looked for anew.
            if self.request(&mut open, RequestKind::Commands, &[]).is_ok() {
                (*session, answered) = (Some(open), answered + 1);
            }
        }
        answered
    }

    /// A session with the primary.
    pub(super) fn open(&mut self) -> Result<Session, String> {
        let primary = self.look()?.primary;
        let client = self.cluster.connect(primary).map_err(|error| error.to_string())?;
        let mut session = Session { client, primary, session: 0, next: 0, queries: 0 };
        let reply = self.request(&mut session, RequestKind::Register, &[])?;
        (session.session, session.next) = (reply.header.session(), reply.header.request_number() + 1);
        Ok(session)
    }

    pub(super) fn request(
        &mut self,
        session: &mut Session,
        kind: RequestKind,
        commands: &[u8],
    ) -> Result<Frame, String> {
        let header = RequestHeader {
            client: session.client.id.0.into(),
            session: session.session.into(),
            number: session.next.into(),
            size: u32::try_from(commands.len()).expect("one command").into(),
            kind: (kind as u32).into(),
            digest: RequestHeader::digest_of(commands).into(),
        };
        let payload = [header.as_bytes(), commands].concat();
        debug_assert_eq!(payload.len(), REQUEST_HEADER + commands.len());
        let reply = self.exchange(session, Command::Request, &payload, Command::Reply)?;
        session.next += 1;
        Ok(reply)
    }

    /// Sends a frame and waits for the answer to it.
    pub(super) fn exchange(
        &mut self,
        session: &mut Session,
        command: Command,
        payload: &[u8],
        answer: Command,
    ) -> Result<Frame, String> {
        let mut header = self.cluster.header(command);
        if command == Command::Query {
            session.queries += 1;
            header.set_question_id(session.queries);
            header.flags = LINEARIZABLE.into();
        }
        session
            .client
            .send(replica_address(session.primary.0), header, payload)
            .map_err(|error| error.to_string())?;
        let deadline = Instant::now() + IO;
        loop {
            let frame = session.client.receive(deadline).map_err(|error| error.to_string())?;
            let header = frame.header;
            let fits = || match answer {
                Command::Reply => {
                    let registers = session.session == 0 && header.request_number() == 0;
                    registers
                        || (header.session() == session.session && header.request_number() == session.next)
                }
                _ => header.question_id() == session.queries,
            };
            match header.command() {
                command if command == answer && fits() => return Ok(frame),
                Command::Eviction if frame.header.flags.get() == NO_ROOM => {
                    return Err(ErrorCode::TooManyEdges.to_string());
                }
                Command::PongClient | Command::Eviction => return Err("the primary leads no more".into()),
                _ => {}
            }
        }
    }
}

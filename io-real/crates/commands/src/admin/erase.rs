//! `tigerchat erase`: erases messages, and with `--now` waits until they are gone from every disk.
//!
//! Invariant: a disk is reported clean only when its own replica confirms it (`Replica::cleared`). The erasure itself
//! is an ordinary command, which keeps its idempotency key across retries.

use std::thread::sleep;
use std::time::{Duration, Instant};

use tigerchat_core::errors::ErrorCode;
use tigerchat_core::types::{ReplicaId, TenantId};
use tigerchat_core::wire::Withdrawal;
use tigerchat_core::wire::chat::{
    AnswerHead, Command as ChatCommand, Erase, KIND_ERASURE, KIND_MESSAGE, Key, Outcome, Query, RoomEvent,
};
use tigerchat_core::wire::codec::Reader;
use tigerchat_core::wire::entry::{REQUEST_HEADER, RequestHeader, RequestKind};
use tigerchat_core::wire::flags::eviction::SESSIONS_FULL;
use tigerchat_core::wire::flags::pong_client::SHARD_FULL;
use tigerchat_core::wire::flags::query::LINEARIZABLE;
use tigerchat_core::wire::frame::{Command, Frame};
use tigerchat_core::wire::rooms::{Asker, STRICT_RELEASE, encode_erasure, encode_withdrawing_erasure};
use tigerchat_node::audit::statement::Action;
use tigerchat_node::control::frames::{Needs, needs};
use tigerchat_node::control::permits::RENEW_AFTER;
use tigerchat_runtime::clock::system_time;
use tigerchat_runtime::crypto::entropy;
use tigerchat_runtime::error::{Failure, numbered};
use tigerchat_runtime::net::client::Client;
use zerocopy::IntoBytes;

use super::peers::Copies;
use super::rooms::Source;
use super::{AdminError, IO, Operator, PAUSE, TIMEOUT, ask};
use crate::cli;

/// Empty ops between two polls of the replicas.
const OPS: u32 = 64;
/// How long the log may stall, or the remaining replicas stay silent, before `--now` gives up.
const STALL_MAX: Duration = Duration::from_secs(60);
/// Empty ops after which every working disk is clean: at most 19 checkpoint intervals
/// (`docs/internals/storage/erasure.md`), and 16 more for the longest range.
const OPS_MAX: u32 = 40 * 4096;
/// The time between two progress lines.
const PROGRESS_EVERY: Duration = Duration::from_secs(5);
/// The most messages per command, which is the limit on pending erasures.
const RANGE_MAX: u64 = 256;
/// The author of the erasure record.
pub(super) const OPERATOR: &str = "operator";
/// The same for an entry of a user who has that name.
const OTHER_OPERATOR: &str = "cluster-operator";

/// A session with the shard, like an edge's. It has its own client id for two reasons: a replica replies on the
/// connection where it last saw an id, and the operator's other requests use other connections; and registering
/// again under one id returns the previous session.
#[derive(Debug)]
pub(super) struct Session {
    client: Client,
    primary: ReplicaId,
    session: u64,
    next: u64,
    /// The id of the last query.
    queries: u128,
    /// The action that the primary's node last permitted, and when.
    permitted: Option<(Action, Instant)>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum EraseError {
    #[error("expected 1 to {RANGE_MAX} messages, starting at sequence 1 or later, found {first} to {last}")]
    Range { first: u64, last: u64 },
    #[error("{}", numbered(ErrorCode::PositionAhead, format_args!(
        "expected a sequence number of room {room}, whose last one is {head}, found {seq}: check the number that \
         clients show for the message")))]
    Ahead { room: String, head: u64, seq: u64 },
    #[error("{}", numbered(ErrorCode::NotErasable, format_args!(
        "expected a message at {seq} of room {room}, found the record of an erasure or a handshake, which cannot be \
         erased")))]
    NotErasable { room: String, seq: u64 },
    #[error("{source}; the messages before {seq} are erased")]
    Partial { seq: u64, source: Box<Self> },
    #[error(
        "replicas {replicas:?} did not confirm the erasure within {seconds} s and {ops} ops: bring them back and run \
         the same command again"
    )]
    Unconfirmed { replicas: Vec<u16>, seconds: u64, ops: u32 },
    #[error("{}", numbered(ErrorCode::RegionNotReady, format_args!(
        "the erasure is complete in the active region, but does not reach the files of {region}, which a promotion has \
         given up: run `tigerctl region rejoin {region}`, and repeat this command")))]
    RegionLost { region: String },
    #[error(transparent)]
    Admin(#[from] AdminError),
}

/// The room in which entries are erased, and how.
#[derive(Clone, Copy, Debug)]
pub(super) struct Target<'a> {
    pub(super) tenant: TenantId,
    pub(super) room: &'a str,
    /// The epoch that it must have.
    pub(super) epoch: Option<u64>,
    pub(super) is_range: bool,
    pub(super) now: bool,
}

/// The shard's refusal to erase a message.
#[derive(Debug)]
pub(super) struct Refused {
    pub(super) error: ErrorCode,
    /// The room's last sequence number.
    head: u64,
}

impl Refused {
    fn explain(&self, args: &cli::Erase, tenant: TenantId, seq: u64) -> EraseError {
        let room = args.room.clone();
        match self.error {
            ErrorCode::PositionAhead => EraseError::Ahead { room, head: self.head, seq },
            ErrorCode::NotErasable => EraseError::NotErasable { room, seq },
            error => AdminError::in_room(error, tenant.0, &room).into(),
        }
    }
}

pub(crate) fn run(args: &cli::Erase) -> Result<(), Failure> {
    let (first, last) = range(args)?;
    let tenant = super::cluster::tenant_id(&args.shard, &args.tenant)?;
    let mut source = Source { operator: Operator::of_room(&args.shard, tenant, &args.room)?, session: None };
    let copies = Copies::read(&mut source, tenant, &args.room)?;
    let mut operator = source.operator;

    let (mut session, mut op, mut count) = (None, 0, 0);
    let mut last_erasure = 0;
    let mut failed = None;
    let mut erased = Vec::new();
    let target =
        Target { tenant, room: &args.room, epoch: None, is_range: args.from.is_some(), now: args.now };
    for seq in first..=last {
        let error = match operator.erase(target, seq, &mut session) {
            Ok(Ok(outcome)) => {
                (op, count) = (outcome.op, count + 1);
                last_erasure = outcome.seq;
                erased.push(Withdrawal { epoch: outcome.epoch, seq, ..Withdrawal::default() });
                continue;
            }
            // A range skips all but messages.
            Ok(Err(Refused { error: ErrorCode::NotErasable, .. })) if args.from.is_some() => continue,
            Ok(Err(refused)) => refused.explain(args, tenant, seq),
            Err(error) => error.into(),
        };
        if count == 0 {
            return Err(error.into());
        }
        failed = Some(EraseError::Partial { seq, source: Box::new(error) });
        break;
    }
    let room = &args.room;
    let place = if copies.is_global() { " in this region" } else { "" };
    if args.from.is_none() {
        println!("message {first} of room {room} is erased as of op {op}, and is no longer served{place}");
    } else if count == 0 {
        println!("room {room} has no message to erase from {first} to {last}");
        return Ok(());
    } else {
        println!(
            "{count} of messages {first} to {last} of room {room} are erased as of op {op}, and are no longer served{place}"
        );
    }
    let withdrawn = super::quotes::withdraw(args, tenant, &erased);

    // Even if the rest of a range failed, the erased part must leave the disks.
    if args.now {
        operator.clear(op, session)?;
        operator.cluster.await_split();
        crate::ctl::health::warn_of_abandoned_files(&args.shard);
    } else {
        println!(
            "the bytes on disk are overwritten as the shard continues (docs/operating/erasure.md); --now does it at once"
        );
    }

    let followed = copies.follow_erasure(args, tenant, first, last_erasure);
    failed.map_or(followed.and(withdrawn), |error| Err(error.into()))
}

/// The first and last sequence numbers to erase.
fn range(args: &cli::Erase) -> Result<(u64, u64), EraseError> {
    let ends = args.from.zip(args.to).or(args.seq.zip(args.seq));
    let (first, last) = ends.expect("clap requires --seq, or --from and --to");
    if first == 0 || last < first || last - first >= RANGE_MAX {
        return Err(EraseError::Range { first, last });
    }
    Ok((first, last))
}

impl Operator {
    pub(super) fn erase(
        &mut self,
        target: Target<'_>,
        seq: u64,
        session: &mut Option<Session>,
    ) -> Result<Result<Outcome, Refused>, AdminError> {
        let now = system_time().as_millis();
        let key = Key::new(u64::try_from(now).unwrap_or(u64::MAX), entropy());
        let salt = entropy();
        let (end, mut last) = (Instant::now() + TIMEOUT, AdminError::NoPrimary);
        while Instant::now() < end {
            match self.try_erase(target, seq, (key, salt), session) {
                Ok(Err(Refused { error, .. })) if error.entry().temporary => {
                    last = AdminError::Busy(error);
                    if error == ErrorCode::TooManyErasures {
                        // A checkpoint retires pending erasures, but an idle shard makes none.
                        self.drive(session);
                        continue;
                    }
                }
                Ok(done) => return Ok(done),
                Err(why) if why.is_final() => return Err(why),
                Err(why) => last = why,
            }
            sleep(PAUSE);
        }
        Err(last.timed_out())
    }

    /// Looks up the message and erases it. The outer error means that there was no answer, and a retry is safe.
    fn try_erase(
        &mut self,
        target: Target<'_>,
        seq: u64,
        (key, salt): (Key, [u8; 16]),
        kept: &mut Option<Session>,
    ) -> Result<Result<Outcome, Refused>, AdminError> {
        // The session is put back only if it answers.
        let mut session = kept.take().map_or_else(|| self.open(), Ok)?;
        let Target { tenant, room, is_range, now, .. } = target;
        let mut query = Vec::new();
        let limit = 1;
        Query::History { tenant, room, from: seq, limit }.encode(&mut query).expect("a Vec is never full");
        let answer = self.read_room(&mut session, &query)?;
        let mut reader = Reader::new(answer.body());
        let head = AnswerHead::decode(&mut reader).map_err(|_| AdminError::Malformed)?;
        let refused = |error| Refused { error, head: head.head };
        let entry = match (head.error, RoomEvent::decode(&mut reader)) {
            // Retention removed it, but its bytes may stay on disk for a long time.
            (Some(ErrorCode::PositionGone), _) => None,
            (Some(error), _) => {
                *kept = Some(session);
                return Ok(Err(refused(error)));
            }
            (None, Ok(RoomEvent::Message(message))) if message.seq == seq => {
                // A range takes only messages.
                let error = match message.kind {
                    KIND_MESSAGE => None,
                    kind if kind == KIND_ERASURE || is_range => Some(ErrorCode::NotErasable),
                    _ => (self.current()?.release < STRICT_RELEASE).then_some(ErrorCode::Unsupported),
                };
                if let Some(error) = error {
                    *kept = Some(session);
                    return Ok(Err(refused(error)));
                }
                Some(message)
            }
            _ => return Ok(Err(refused(ErrorCode::PositionAhead))),
        };
        let (epoch, user) = (target.epoch.unwrap_or(head.epoch), OPERATOR);
        let (author, of) = entry.map_or(("", Key([0; 16])), |entry| (entry.author, entry.key));
        // The shard takes an erasure under its author's name for that user's own, and would check their rights.
        let user = if author == user { OTHER_OPERATOR } else { user };
        let erase = Erase { tenant, room, user, key, epoch, seq, author, of, salt, now };
        let mut commands = Vec::new();
        let encoded = match &entry {
            _ if self.current()?.release >= Withdrawal::RELEASE => {
                encode_withdrawing_erasure(erase, entry.as_ref(), &mut commands)
            }
            Some(entry) => encode_erasure(erase, entry, &mut commands),
            None => ChatCommand::Erase(erase).encode(&mut commands),
        };
        encoded.expect("a Vec is never full");
        let reply = self.request(&mut session, RequestKind::Commands, &commands)?;
        let outcome = Outcome::decode(&mut Reader::new(reply.body())).map_err(|_| AdminError::Malformed)?;
        *kept = Some(session);
        if entry.is_none() && outcome.error.is_none() && !is_range {
            eprintln!(
                "note: retention had removed entry {seq}. If it set the room's title or `meta`, clear that with `room_update`"
            );
        }
        Ok(outcome.error.map_or(Ok(outcome), |error| Err(refused(error))))
    }

    /// Advances the log until every member and mirror confirms that its disk holds nothing that was erased up to `op`.
    pub(super) fn clear(&mut self, op: u64, mut session: Option<Session>) -> Result<(), EraseError> {
        let began = Instant::now();
        let (mut clean, mut ops) = (Vec::<u16>::new(), 0);
        let (mut progressed, mut printed) = (began, began);
        loop {
            let members = self.current()?.members;
            let lost_region = self.cluster.lost_region();
            // If only unreachable replicas remain, the stall timeout ends the wait early.
            let mut any_answered = false;
            let waiting: Vec<u16> = members
                .ids()
                .chain(self.cluster.mirrors.keys().copied().filter(|_| lost_region.is_none()))
                .map(|id| id.0)
                .filter(|id| !clean.contains(id))
                .collect();
            for &id in &waiting {
                let Ok(answer) = ask(&self.cluster, ReplicaId(id), None) else { continue };
                any_answered = true;
                if answer.cleared >= op {
                    println!("replica {id}: gone from its disk after {} ms", began.elapsed().as_millis());
                    clean.push(id);
                }
            }
            let waiting: Vec<u16> = waiting.into_iter().filter(|id| !clean.contains(id)).collect();
            if waiting.is_empty() {
                return lost_region.map_or(Ok(()), |region| Err(EraseError::RegionLost { region }));
            }
            if progressed.elapsed() > STALL_MAX || ops > OPS_MAX {
                return Err(EraseError::Unconfirmed {
                    replicas: waiting,
                    seconds: began.elapsed().as_secs(),
                    ops,
                });
            }
            if printed.elapsed() > PROGRESS_EVERY {
                eprintln!("waiting for replicas {waiting:?}, {ops} ops so far");
                printed = Instant::now();
            }
            let driven = self.drive(&mut session);
            ops += driven;
            if driven > 0 && any_answered {
                progressed = Instant::now();
            }
        }
    }

    /// Commits empty ops, which cause checkpoints and overwrite log slots. Returns how many were acknowledged.
    pub(super) fn drive(&mut self, session: &mut Option<Session>) -> u32 {
        let mut answered = 0;
        for _ in 0..OPS {
            let Ok(mut open) = session.take().map_or_else(|| self.open(), Ok) else {
                sleep(PAUSE);
                return answered;
            };
            // After a failure, the next round finds the primary again.
            if self.request(&mut open, RequestKind::Commands, &[]).is_ok() {
                (*session, answered) = (Some(open), answered + 1);
            }
        }
        answered
    }

    /// Connects to the primary, for queries only.
    pub(super) fn connect(&mut self) -> Result<Session, AdminError> {
        let primary = self.current()?.primary;
        let client = self.cluster.connect(primary)?;
        Ok(Session { client, primary, session: 0, next: 0, queries: 0, permitted: None })
    }

    /// Registers a session with the primary. That is a write, which full disks would hold up without an answer.
    pub(super) fn open(&mut self) -> Result<Session, AdminError> {
        let mut session = self.connect()?;
        if self.exchange(&mut session, Command::PingClient, &[], Command::PongClient)?.header.flags.get()
            & SHARD_FULL
            != 0
        {
            return Err(AdminError::DisksFull);
        }
        let reply = self.request(&mut session, RequestKind::Register, &[])?;
        (session.session, session.next) = (reply.header.session(), reply.header.request_number() + 1);
        Ok(session)
    }

    pub(super) fn request(
        &mut self,
        session: &mut Session,
        kind: RequestKind,
        commands: &[u8],
    ) -> Result<Frame, AdminError> {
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
    ) -> Result<Frame, AdminError> {
        let mut header = self.cluster.header(command);
        if command == Command::Query {
            session.queries += 1;
            header.set_question_id(session.queries);
            header.flags = LINEARIZABLE.into();
        }
        if let Needs::Permit(action) = needs(&header, payload)
            && session
                .permitted
                .as_ref()
                .is_none_or(|(last, at)| *last != action || at.elapsed() > RENEW_AFTER)
        {
            self.cluster.permit(session.primary, action.clone())?;
            session.permitted = Some((action, Instant::now()));
        }
        session.client.send(self.cluster.address(session.primary), header, payload)?;
        let deadline = Instant::now() + IO;
        loop {
            let frame = session.client.receive(deadline)?;
            let header = frame.header;
            let fits = || match answer {
                Command::Reply => {
                    let registers = session.session == 0 && header.request_number() == 0;
                    registers
                        || (header.session() == session.session && header.request_number() == session.next)
                }
                Command::PongClient => true,
                _ => header.question_id() == session.queries,
            };
            match header.command() {
                command if command == answer && fits() => return Ok(frame),
                Command::Eviction if frame.header.flags.get() == SESSIONS_FULL => {
                    return Err(AdminError::Refused(ErrorCode::TooManyEdges));
                }
                Command::PongClient | Command::Eviction => return Err(AdminError::PrimaryChanged),
                _ => {}
            }
        }
    }

    /// Asks a query about a room, also a private one. The plain form comes first, because every release knows it.
    pub(super) fn read_room(&mut self, session: &mut Session, query: &[u8]) -> Result<Frame, AdminError> {
        let answer = self.exchange(session, Command::Query, query, Command::Answer)?;
        let head = AnswerHead::decode(&mut Reader::new(answer.body()));
        if !head.is_ok_and(|head| head.error == Some(ErrorCode::Forbidden)) {
            return Ok(answer);
        }
        let mut trusted = Vec::new();
        Asker::TRUSTED.encode(&mut trusted).expect("a Vec is never full");
        trusted.extend_from_slice(query);
        self.exchange(session, Command::Query, &trusted, Command::Answer)
    }
}

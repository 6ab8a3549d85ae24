//! The operator's side of membership: asks the replicas who they are, and the primary for a change. What else an
//! operator asks of a running shard is in the rooms below: `lead`, `erase`, `retention`; `shown` is what they read of the members.
//!
//! The one law: **a change is for the members that were seen** (their number goes with it), so that asking again after
//! a lost answer can't do it twice.

pub mod erase;
mod members_output;
pub mod retention;
pub mod transfer_leader;

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::mpsc;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use tigerchat_core::errors::ErrorCode;
use tigerchat_core::pool::{Class, Pool};
use tigerchat_core::shard::membership::{ADDRESS_MAX, Change, Member, Members};
use tigerchat_core::types::{Address, ClusterId, EdgeId, ReplicaId};
use tigerchat_core::wire::codec::Reader;
use tigerchat_core::wire::frame::{Command, FRAME_HEADER, Frame, FrameHeader};
use zerocopy::IntoBytes;

use crate::cli;
use crate::cli::parse::{self, At};
use crate::crypto::keys::numbered;
use crate::server::launch::{self, SHARD, replica_address};

const PATIENCE: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(100);
const IO: Duration = Duration::from_secs(1);
const PAYLOAD_MAX: usize = 4096;
/// Replicas say something ten times a second.
const SILENT: Duration = Duration::from_secs(1);
/// How long others are waited for when the primary has answered: one that leads no more may not know it yet.
const OTHERS: Duration = Duration::from_millis(50);

/// What a replica says of the members.
#[derive(Debug)]
struct Answer {
    members: Members,
    /// What it knows of each.
    known: Vec<Known>,
    /// The release in force.
    release: u32,
    /// Erasures up to this op are gone from the disk of who answers.
    cleared: u64,
    /// Who answers.
    by: ReplicaId,
    /// Whom its view names.
    primary: ReplicaId,
    is_primary: bool,
    /// Whom it waits for, if it is one of a new shard that has not begun.
    unborn: Option<Vec<ReplicaId>>,
    view: u64,
    commit: u64,
    error: Option<ErrorCode>,
}

/// What the replica that answers knows of a member.
#[derive(Clone, Copy, Debug)]
struct Known {
    /// What its process that runs now acknowledged; zero if that is not known.
    acknowledged: u64,
    /// The newest release that it said it runs.
    runs: u32,
    /// How long ago it was heard; none if it never was.
    silent: Option<Duration>,
}

#[derive(Clone, Debug)]
struct Operator {
    cluster: ClusterId,
    replicas: Vec<At>,
    /// An edge whose id was drawn, so that nobody else has it.
    me: Address,
    asked: u64,
}

pub fn members(args: &cli::Members) -> Result<(), String> {
    let mut operator = Operator::new(&args.shard)?;
    let answer = operator.look()?;
    if args.json {
        println!("{}", operator.as_json(&answer));
    } else {
        operator.show(&answer);
    }
    Ok(())
}

pub fn change(args: &cli::Shard, change: &Change) -> Result<(), String> {
    let mut operator = Operator::new(args)?;
    let answer = operator.carry_through(change)?;
    operator.show(&answer);
    if let Change::Replace { id, .. } = change {
        println!(
            "replica {} becomes a voter as soon as it has caught up: `tigerchat members` shows it",
            id.0
        );
    }
    Ok(())
}

/// An address as the members carry it.
pub fn address(socket: SocketAddr) -> Result<Vec<u8>, String> {
    launch::must_be_loopback(socket)?;
    let bytes = socket.to_string().into_bytes();
    if bytes.len() > ADDRESS_MAX {
        return Err(format!("expected an address of at most {ADDRESS_MAX} bytes, found {socket}"));
    }
    Ok(bytes)
}

impl Operator {
    fn new(args: &cli::Shard) -> Result<Self, String> {
        args.replicas.iter().try_for_each(|at| launch::must_be_loopback(at.socket))?;
        let me = Address::Edge(EdgeId(u64::from_le_bytes(launch::entropy()) | 1));
        let replicas = parse::numbered(&args.replicas);
        Ok(Self { cluster: parse::parse_cluster(&args.cluster)?, replicas, me, asked: 0 })
    }

    /// Asks until some change is done or refused for good.
    fn carry_through(&mut self, change: &Change) -> Result<Answer, String> {
        let now = self.look()?;
        // Said again after an answer that was lost. Whoever is gone may never have been: that is worth an error.
        if !matches!(change, Change::Remove { .. }) && is_done(change, &now.members) {
            return Ok(now);
        }
        let base = now.members.number;
        let end = Instant::now() + PATIENCE;
        let mut last = String::from("no primary was found");
        while Instant::now() < end {
            let Some(answer) = self.ask_all(Some((base, change))) else {
                sleep(PAUSE);
                continue;
            };
            if answer.members.number > base {
                // Accepted by us or by a primary whose answer was lost; or somebody else was quicker.
                return if is_done(change, &answer.members) {
                    Ok(answer)
                } else {
                    Err(ErrorCode::ConfigChanged.to_string())
                };
            }
            match answer.error {
                Some(error) if !error.entry().temporary => return Err(error.to_string()),
                Some(error) => last = error.to_string(),
                None => {}
            }
            sleep(PAUSE);
        }
        Err(format!("not done after {} s: {last}", PATIENCE.as_secs()))
    }

    /// Who the members are, as the primary says; or, if there is none, whoever knows the newest ones.
    fn look(&mut self) -> Result<Answer, String> {
        let end = Instant::now() + IO;
        loop {
            match self.ask_all(None) {
                Some(answer) if answer.is_primary || Instant::now() >= end => return Ok(answer),
                None if Instant::now() >= end => {
                    return Err(
                        "no replica answers: are they running, and are --cluster and --replicas theirs?"
                            .into(),
                    );
                }
                _ => sleep(PAUSE),
            }
        }
    }

    /// Asks all replicas at the same time, so that one that is down or starting keeps nobody waiting who hears the primary;
    /// learns their addresses on the way.
    fn ask_all(&mut self, change: Option<(u32, &Change)>) -> Option<Answer> {
        let (tell, answers) = mpsc::channel();
        for at in self.replicas.clone() {
            let (mut asker, tell) = (self.clone(), tell.clone());
            // Its question takes the next number, and none is said twice.
            self.asked += 1;
            let change = change.map(|(base, change)| (base, change.clone()));
            thread::spawn(move || {
                let change = change.as_ref().map(|(base, change)| (*base, change));
                // Nobody may listen any more.
                let _ = tell.send(asker.ask(&at, change));
            });
        }
        drop(tell);
        let (mut best, mut end): (Option<Answer>, _) = (None, Instant::now() + 3 * IO);
        while let Ok(answer) = answers.recv_timeout(end.saturating_duration_since(Instant::now())) {
            let Some(answer) = answer else { continue };
            self.learn(&answer.members);
            if answer.is_primary {
                end = end.min(Instant::now() + OTHERS);
            }
            let rank = |answer: &Answer| {
                (answer.is_primary, answer.unborn.is_none(), answer.members.number, answer.view)
            };
            if best.as_ref().is_none_or(|best| rank(best) < rank(&answer)) {
                best = Some(answer);
            }
        }
        best
    }

    fn learn(&mut self, members: &Members) {
        for member in members.list() {
            let socket = std::str::from_utf8(&member.address).ok().and_then(|text| text.parse().ok());
            let known = self.replicas.iter().any(|at| at.id == Some(member.id.0));
            if let Some(socket) = socket.filter(|_| !known) {
                self.replicas.push(At { id: Some(member.id.0), socket });
            }
        }
    }

    /// Where a member is reached: as the operator said, or else as it joined.
    fn at(&self, id: ReplicaId) -> Option<At> {
        self.replicas.iter().find(|at| at.id == Some(id.0)).cloned()
    }

    fn ask(&mut self, at: &At, change: Option<(u32, &Change)>) -> Option<Answer> {
        let pool = Pool::new(&[Class { size: PAYLOAD_MAX, count: 2 }]);
        let mut frame =
            Frame { header: FrameHeader::new(Command::Reconfigure, self.cluster, SHARD), payload: None };
        if let Some((base, change)) = change {
            let mut draft = pool.draft(PAYLOAD_MAX)?;
            draft.extend(&change.encode()).ok()?;
            frame.payload = Some(draft.seal());
            frame.header.op = u64::from(base).into();
        }
        Answer::of(&self.converse(at, frame, &pool, Command::Members)?)
    }

    /// Says one thing to a replica and waits for its answer, on a connection that is made for it.
    fn converse(&mut self, at: &At, mut frame: Frame, pool: &Pool, wanted: Command) -> Option<Frame> {
        let mut stream = TcpStream::connect_timeout(&at.socket, IO).ok()?;
        stream.set_read_timeout(Some(IO)).ok()?;
        stream.set_write_timeout(Some(IO)).ok()?;
        self.asked += 1;
        frame.header.set_question_id(u128::from(self.asked));
        frame.seal(self.me, replica_address(at.id?), 1, self.asked);
        stream.write_all(frame.header.as_bytes()).ok()?;
        stream.write_all(frame.body()).ok()?;
        drop(frame);
        loop {
            let mut header = [0; FRAME_HEADER];
            stream.read_exact(&mut header).ok()?;
            let header = FrameHeader::decode(&header, PAYLOAD_MAX).ok()?;
            let mut draft = pool.draft(PAYLOAD_MAX)?;
            draft.resize(header.payload_len());
            stream.read_exact(draft.bytes_mut()).ok()?;
            let payload = (header.payload_len() > 0).then(|| draft.seal());
            let frame = Frame::join(header, payload).ok()?;
            if frame.header.command() == wanted && frame.header.question_id() == u128::from(self.asked) {
                return Some(frame);
            }
        }
    }
}

impl Answer {
    fn of(frame: &Frame) -> Option<Self> {
        let mut reader = Reader::new(frame.body());
        let members = Members::decode(&mut reader).ok()?;
        let mut known = Vec::new();
        for _ in members.list() {
            let (acknowledged, runs, silent) = (reader.u64().ok()?, reader.u32().ok()?, reader.u32().ok()?);
            let silent = (silent != u32::MAX).then(|| Duration::from_millis(silent.into()));
            known.push(Known { acknowledged, runs, silent });
        }
        let header = &frame.header;
        let (release, cleared) = (reader.u32().ok()?, reader.u64().ok()?);
        let missing = std::iter::from_fn(|| reader.u16().ok()).map(ReplicaId);
        let Some(Address::Replica { replica: by, .. }) = header.from() else { return None };
        Some(Self {
            by,
            unborn: (header.flags.get() & 2 == 2).then(|| missing.collect()),
            members,
            known,
            release,
            cleared,
            primary: header.primary()?,
            is_primary: header.flags.get() & 1 == 1,
            view: header.view.get(),
            commit: header.commit.get(),
            error: header.error(),
        })
    }
}

/// Why the shard refuses what is to be done in a room. The registry's advice is for chat clients where they meet the error too.
fn refusal(error: ErrorCode, tenant: u32, room: &str) -> String {
    match error {
        ErrorCode::RoomUnknown => numbered(
            error,
            format!(
                "expected a room of tenant {tenant}, found none that is called {room:?}: look at --room and --tenant \
                 (`tigerchat inspect FILE` lists the rooms that a stopped replica has)"
            ),
        ),
        _ => error.to_string(),
    }
}

/// What a command waits for that asks again by itself.
fn obstacle(error: ErrorCode) -> String {
    numbered(error, error.entry().message)
}

/// Whether the members are as the change wants them.
fn is_done(change: &Change, members: &Members) -> bool {
    let is_at = |id, address: &[u8]| members.get(id).is_some_and(|member: &Member| member.address == address);
    match change {
        Change::Standby { id, address } => is_at(*id, address),
        Change::Promote { id } => members.is_voter(*id),
        Change::Remove { id } => members.get(*id).is_none(),
        Change::Replace { lost, id, address } => members.get(*lost).is_none() && is_at(*id, address),
    }
}

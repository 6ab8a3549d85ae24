//! The operator's side of membership: asks the replicas who they are, and the primary for a change. What else an
//! operator asks of a running shard is in the rooms below: `lead`, `erase`, `retention`; `shown` is what they read of the members.
//!
//! The one law: **a change is for the members that were seen** (their number goes with it), so that asking again after
//! a lost answer can't do it twice.

mod cluster;
pub mod erase;
mod members_output;
pub mod retention;
pub mod transfer_leader;

use std::collections::BTreeMap;
use std::sync::mpsc;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use tigerchat_core::errors::ErrorCode;
use tigerchat_core::shard::membership::{ADDRESS_MAX, Change, Member, Members};
use tigerchat_core::types::{Address, ReplicaId};
use tigerchat_core::wire::codec::Reader;
use tigerchat_core::wire::frame::{Command, Frame};

use self::cluster::Cluster;
use super::Failure;
use crate::cli;
use crate::crypto::keys::numbered;
use crate::net::error::LinkError;
use crate::server::startup;

const PATIENCE: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(100);
const IO: Duration = Duration::from_secs(1);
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

#[derive(Debug)]
struct Operator {
    cluster: Cluster,
    /// Why each replica did not answer the last time that all were asked.
    failures: BTreeMap<ReplicaId, LinkError>,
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
    apply(Operator::new(args)?, change)
}

/// A change that adds a replica with its address.
pub fn join(args: &cli::Join, change: impl Fn(ReplicaId, Vec<u8>) -> Change) -> Result<(), Failure> {
    let (operator, id) = (Operator::new(&args.shard)?, ReplicaId(args.replica));
    let configured = operator.cluster.replicas.get(&id).map(|target| &target.endpoint);
    let address = match (&args.shard.config, &args.address, configured) {
        (Some(_), given, Some(configured)) if given.as_ref().is_none_or(|given| given == configured) => {
            configured
        }
        (None, Some(given), _) => startup::require_loopback(given).map(|()| given)?,
        _ => {
            let at = args.address.as_ref().map(|address| format!(" at {address}")).unwrap_or_default();
            let cause = format!(
                "expected a node with `replica = {}`{at} under [nodes]: `tigerchat init --add` creates one",
                id.0
            );
            return Err(numbered(ErrorCode::ConfigConflict, cause).into());
        }
    };
    // Configured nodes take addresses from their configuration, so a name that is too long for the log can be left out.
    let address = address.socket().map_or_else(|| address.to_string(), |socket| socket.to_string());
    let address =
        Some(address.into_bytes()).filter(|address| address.len() <= ADDRESS_MAX).unwrap_or_default();
    Ok(apply(operator, &change(id, address))?)
}

fn apply(mut operator: Operator, change: &Change) -> Result<(), String> {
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

impl Operator {
    fn new(args: &cli::Shard) -> Result<Self, String> {
        Ok(Self {
            cluster: Cluster::new(args).map_err(|error| error.to_string())?,
            failures: BTreeMap::new(),
        })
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
                None if Instant::now() >= end => return Err(self.unreachable()),
                _ => sleep(PAUSE),
            }
        }
    }

    /// The error when no replica answers, with the cause for each.
    fn unreachable(&self) -> String {
        let causes = self.failures.iter().map(|(id, error)| {
            let cause = numbered(error.rejection().unwrap_or(ErrorCode::PeerUnreachable), error);
            format!("\n  replica {} at {}: {cause}", id.0, self.cluster.replicas[id].endpoint)
        });
        let hint = match self.cluster.credentials {
            Some(_) => "are they running?",
            None => {
                "are they running, and are --cluster and --replicas theirs? Nodes that run `serve` need --config"
            }
        };
        format!("no replica answers: {hint}{}", causes.collect::<String>())
    }

    /// Asks all replicas at once, so that one that is down does not delay the primary's answer. Learns their addresses too.
    fn ask_all(&mut self, change: Option<(u32, &Change)>) -> Option<Answer> {
        let (sender, answers) = mpsc::channel();
        for &id in self.cluster.replicas.keys() {
            let (cluster, sender) = (self.cluster.clone(), sender.clone());
            let change = change.map(|(base, change)| (base, change.clone()));
            thread::spawn(move || {
                let change = change.as_ref().map(|(base, change)| (*base, change));
                // The caller may have stopped waiting.
                let _ = sender.send((id, ask(&cluster, id, change)));
            });
        }
        drop(sender);
        self.failures.clear();
        let (mut best, mut end): (Option<Answer>, _) = (None, Instant::now() + 3 * IO);
        while let Ok((id, answer)) = answers.recv_timeout(end.saturating_duration_since(Instant::now())) {
            let Ok(answer) = answer.map_err(|error| self.failures.insert(id, error)) else { continue };
            self.cluster.learn(&answer.members);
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
}

/// Asks one replica for the members, and for a change to those with the given config number.
fn ask(cluster: &Cluster, replica: ReplicaId, change: Option<(u32, &Change)>) -> Result<Answer, LinkError> {
    let mut header = cluster.header(Command::Reconfigure);
    header.op = change.map_or(0, |(base, _)| u64::from(base)).into();
    let payload = change.map(|(_, change)| change.encode()).unwrap_or_default();
    let answer = cluster.call(replica, header, &payload, Command::Members)?;
    Answer::of(&answer).ok_or(tigerchat_core::link::Rejection::Malformed.into())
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

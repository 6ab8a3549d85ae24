//! Operator commands for a running shard. This file lists and changes the members, and finds the primary for the
//! submodules.
//!
//! Invariant: a membership change names the config number that it is based on, so a retry after a lost reply cannot
//! apply it twice.

pub(crate) mod attachments;
pub(crate) mod capacity;
mod cluster;
pub(crate) mod erase;
mod error;
mod members_output;
mod peers;
mod quotes;
pub(crate) mod repairs;
pub(crate) mod retention;
pub(crate) mod revoke;
pub(crate) mod rooms;
pub(crate) mod transfer_leader;
pub(crate) mod webhooks;

use std::thread::sleep;
use std::time::{Duration, Instant};

use litemap::LiteMap;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::shard::map::FIRST_SHARD;
use tigerchat_core::shard::membership::{ADDRESS_MAX, Change, Member, Members};
use tigerchat_core::types::{Address, ReplicaId, ShardId, TenantId};
use tigerchat_core::vsr::edges::limit::EdgeUsage;
use tigerchat_core::wire::codec::Reader;
use tigerchat_core::wire::flags::members::{BOOTSTRAPPING, FROM_PRIMARY};
use tigerchat_core::wire::frame::{Command, Frame};
use tigerchat_node::control::protocol::Refusal;
use tigerchat_runtime::error::Failure;
use tigerchat_runtime::net::endpoint::Endpoint;
use tigerchat_runtime::net::error::LinkError;
use tigerchat_runtime::{channel, thread};
use tigerchat_server::startup;

use self::cluster::Cluster;
pub(crate) use self::cluster::tenant_id;
use self::error::AdminError;
use crate::cli;

/// How long a command keeps retrying.
const TIMEOUT: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(100);
const IO: Duration = Duration::from_secs(1);
/// A replica counts as down after this much silence. Replicas ping ten times a second by default.
const SILENT: Duration = Duration::from_secs(1);
/// How long to wait for other replies after a primary has answered, because a deposed primary may not know it yet.
const OTHERS: Duration = Duration::from_millis(50);

/// A replica, with its answer or the reason why it has given none.
type Replied = (ReplicaId, Result<Answer, LinkError>);

/// One replica's report on the members.
#[derive(Debug)]
struct Answer {
    members: Members,
    /// What it knows of each.
    known: Vec<Known>,
    /// The release in force.
    release: u32,
    /// Erasures up to this op are gone from this replica's disk.
    cleared: u64,
    /// Only from a primary whose release can raise the limit on edges.
    edges: Option<EdgeUsage>,
    /// The replica that answered.
    by: ReplicaId,
    /// The primary of its view.
    primary: ReplicaId,
    is_primary: bool,
    /// During bootstrap, the replicas that it waits for.
    bootstrapping: Option<Vec<ReplicaId>>,
    view: u64,
    commit: u64,
    error: Option<ErrorCode>,
}

/// What the answering replica knows about one member.
#[derive(Clone, Copy, Debug)]
struct Known {
    /// The op that its current incarnation acknowledged, or zero if unknown.
    acknowledged: u64,
    /// The newest release that it reported.
    runs: u32,
    /// The time since its last frame, or `None` if there was none.
    silent: Option<Duration>,
}

#[derive(Debug)]
struct Operator {
    cluster: Cluster,
    /// Why each replica did not answer the last time that all were asked.
    failures: LiteMap<ReplicaId, LinkError>,
    /// Then none answered, or one named a member without a known address.
    may_have_moved: bool,
}

pub(crate) fn members(args: &cli::Members) -> Result<(), Failure> {
    let mut operator = Operator::on(&args.shard, ShardId(args.which.number))?;
    let answer = operator.current()?;
    if args.json {
        println!("{}", operator.as_json(&answer));
    } else {
        operator.show(&answer);
    }
    Ok(())
}

pub(crate) fn standby(args: &cli::Join) -> Result<(), Failure> {
    join(args, |id, address| Change::Standby { id, address })
}

pub(crate) fn promote(shard: &cli::Shard, replica: u16) -> Result<(), Failure> {
    apply(Operator::for_members(shard)?, &Change::Promote { id: ReplicaId(replica) })
}

pub(crate) fn remove(shard: &cli::Shard, replica: u16) -> Result<(), Failure> {
    apply(Operator::for_members(shard)?, &Change::Remove { id: ReplicaId(replica) })
}

pub(crate) fn replace_replica(args: &cli::Replace) -> Result<(), Failure> {
    join(&args.join, |id, address| Change::Replace { lost: ReplicaId(args.lost), id, address })
}

/// A change that adds a replica with its address.
fn join(args: &cli::Join, change: impl Fn(ReplicaId, Vec<u8>) -> Change) -> Result<(), Failure> {
    let (operator, id) = (Operator::for_members(&args.shard)?, ReplicaId(args.replica));
    let configured = operator.cluster.replicas.get(&id).map(|target| &target.endpoint);
    let address = match (&args.shard.config, &args.address, configured) {
        (Some(_), given, Some(configured)) if given.as_ref().is_none_or(|given| given == configured) => {
            configured
        }
        (None, Some(given), _) => startup::require_loopback(given).map(|()| given)?,
        _ => return Err(AdminError::NotConfigured { replica: id.0, address: args.address.clone() }.into()),
    };
    let change = change(id, logged_address(address));
    apply(operator, &change)
}

/// Replaces a replica with one that need not be in the configuration. Prints nothing.
pub(crate) fn replace(
    args: &cli::Shard,
    lost: ReplicaId,
    id: ReplicaId,
    address: &Endpoint,
) -> Result<(), Failure> {
    Operator::for_members(args)?.reconfigure(&Change::Replace {
        lost,
        id,
        address: logged_address(address),
    })?;
    Ok(())
}

/// Fails unless the first shard has been upgraded to the release that a directory needs.
pub(crate) fn require_current_release(args: &cli::Shard) -> Result<(), Failure> {
    Ok(Operator::on(args, FIRST_SHARD)?.require_rooms_release()?)
}

/// Configured nodes take addresses from their configuration, so a name that is too long for the log can be left out.
fn logged_address(address: &Endpoint) -> Vec<u8> {
    let address = address.socket().map_or_else(|| address.to_string(), |socket| socket.to_string());
    Some(address.into_bytes()).filter(|address| address.len() <= ADDRESS_MAX).unwrap_or_default()
}

fn apply(mut operator: Operator, change: &Change) -> Result<(), Failure> {
    let answer = operator.reconfigure(change)?;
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
    fn new(cluster: Cluster) -> Self {
        Self { cluster, failures: LiteMap::new(), may_have_moved: false }
    }

    fn on(args: &cli::Shard, shard: ShardId) -> Result<Self, Failure> {
        Ok(Self::new(Cluster::new(args)?.select(shard)?))
    }

    /// On the shard that has a room.
    fn of_room(args: &cli::Shard, tenant: TenantId, room: &str) -> Result<Self, Failure> {
        let cluster = Cluster::new(args)?;
        Ok(Self::new(cluster.select(cluster.shard_of(tenant, room)?)?))
    }

    /// For a change of members, which the balancer would undo.
    fn for_members(args: &cli::Shard) -> Result<Self, Failure> {
        let cluster = Cluster::new(args)?;
        if cluster.has_directory() {
            Err(Refusal::placed_by_directory().into())
        } else {
            Ok(Self::new(cluster))
        }
    }

    /// Works on each of a tenant's shards. A failure does not keep the others from being tried.
    fn on_each(
        args: &cli::Shard,
        tenant: TenantId,
        work: &mut dyn FnMut(Self) -> Result<(), AdminError>,
    ) -> Result<(), Failure> {
        let (cluster, mut errors) = (Cluster::new(args)?, Vec::new());
        for shard in cluster.shards_of(tenant)? {
            match work(Self::new(cluster.select(shard)?)) {
                Err(error) if error.is_final() || !cluster.has_directory() => return Err(error.into()),
                Err(error) => errors.push(AdminError::OnShard { shard, source: Box::new(error) }),
                Ok(()) => {}
            }
        }
        if errors.is_empty() { Ok(()) } else { Err(AdminError::Several(errors).into()) }
    }

    /// Retries until the members have changed, the change is refused permanently, or time runs out.
    fn reconfigure(&mut self, change: &Change) -> Result<Answer, AdminError> {
        let now = self.current()?;
        // A repeated command succeeds, except for a removal: an absent id may be a typo, which deserves an error.
        if !matches!(change, Change::Remove { .. }) && is_done(change, &now.members) {
            return Ok(now);
        }
        let base = now.members.number;
        let end = Instant::now() + TIMEOUT;
        let (mut last, mut primary) = (AdminError::NoPrimary, now.primary);
        while Instant::now() < end {
            let answer = self.ask_all(Some((base, &change.encode())));
            primary = answer.as_ref().map_or(primary, |answer| answer.primary);
            // A backup's refusal decides nothing.
            if let Some(refusal @ LinkError::Refused(_)) = self.failures.remove(&primary) {
                return Err(refusal.into());
            }
            let Some(answer) = answer else {
                sleep(PAUSE);
                continue;
            };
            if answer.members.number > base {
                // Either our change was accepted, perhaps with a lost reply, or another change came first.
                return if is_done(change, &answer.members) {
                    Ok(answer)
                } else {
                    Err(AdminError::Refused(ErrorCode::ConfigChanged))
                };
            }
            match answer.error {
                Some(error) if !error.entry().temporary => return Err(AdminError::Refused(error)),
                Some(error) => last = AdminError::Refused(error),
                None => {}
            }
            sleep(PAUSE);
        }
        Err(last.timed_out())
    }

    /// The primary's report or, if no primary answers, the report with the newest members.
    fn current(&mut self) -> Result<Answer, AdminError> {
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
    fn unreachable(&mut self) -> AdminError {
        let failures = std::mem::take(&mut self.failures).into_iter();
        let causes = failures.map(|(id, error)| (id, self.cluster.replicas[&id].endpoint.clone(), error));
        AdminError::Unreachable { is_plain: self.cluster.credentials.is_none(), causes: causes.collect() }
    }

    /// Asks all replicas at once, so that one that is down does not delay the primary's answer. Learns their addresses too.
    fn ask_all(&mut self, change: Option<(u32, &[u8])>) -> Option<Answer> {
        if std::mem::take(&mut self.may_have_moved) {
            self.cluster.refresh();
        }
        let (sender, answers) = channel::unbounded();
        for &id in self.cluster.replicas.keys() {
            let (cluster, sender) = (self.cluster.clone(), sender.clone());
            let change = change.map(|(base, change)| (base, change.to_vec()));
            thread::spawn(move || {
                let change = change.as_ref().map(|(base, change)| (*base, change.as_slice()));
                // The caller may have stopped waiting.
                let _ = sender.send((id, ask(&cluster, id, change)));
            });
        }
        drop(sender);
        self.best_answer(&mut |timeout| answers.recv_timeout(timeout).ok())
    }

    /// `receive` waits for the next reply, at most for the given time.
    fn best_answer(&mut self, receive: &mut dyn FnMut(Duration) -> Option<Replied>) -> Option<Answer> {
        self.failures.clear();
        let (mut best, mut end): (Option<Answer>, _) = (None, Instant::now() + 3 * IO);
        while let Some((id, answer)) = receive(end.saturating_duration_since(Instant::now())) {
            let Ok(answer) = answer.map_err(|error| self.failures.insert(id, error)) else { continue };
            self.cluster.learn(&answer.members);
            if answer.is_primary {
                end = end.min(Instant::now() + OTHERS);
            }
            let rank = |answer: &Answer| {
                (answer.is_primary, answer.bootstrapping.is_none(), answer.members.number, answer.view)
            };
            if best.as_ref().is_none_or(|best| rank(best) < rank(&answer)) {
                best = Some(answer);
            }
        }
        let is_known = |id| self.cluster.replicas.contains_key(&id);
        self.may_have_moved = best.as_ref().is_none_or(|best| !best.members.ids().all(is_known));
        best
    }
}

/// Asks one replica for the members, and for an encoded change that is based on the given config number.
fn ask(cluster: &Cluster, replica: ReplicaId, change: Option<(u32, &[u8])>) -> Result<Answer, LinkError> {
    let mut header = cluster.header(Command::Reconfigure);
    header.op = change.map_or(0, |(base, _)| u64::from(base)).into();
    let payload = change.map(|(_, change)| change).unwrap_or_default();
    let answer = cluster.call(replica, header, payload, Command::Members)?;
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
        let is_primary = header.flags.get() & FROM_PRIMARY != 0;
        let edges = if is_primary { EdgeUsage::decode(&mut reader).ok() } else { None };
        let missing = std::iter::from_fn(|| reader.u16().ok()).map(ReplicaId);
        let Some(Address::Replica { replica: by, .. }) = header.from() else { return None };
        Some(Self {
            by,
            bootstrapping: (header.flags.get() & BOOTSTRAPPING != 0).then(|| missing.collect()),
            members,
            known,
            release,
            cleared,
            primary: header.primary()?,
            is_primary,
            edges,
            view: header.view.get(),
            commit: header.commit.get(),
            error: header.error(),
        })
    }
}

/// Whether the members already reflect the change.
fn is_done(change: &Change, members: &Members) -> bool {
    let is_at = |id, address: &[u8]| members.get(id).is_some_and(|member: &Member| member.address == address);
    match change {
        Change::Standby { id, address } => is_at(*id, address),
        Change::Promote { id } => members.is_voter(*id),
        Change::Remove { id } => members.get(*id).is_none(),
        Change::Replace { lost, id, address } => members.get(*lost).is_none() && is_at(*id, address),
    }
}

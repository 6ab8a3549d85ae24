//! `tigerchat transfer-leader`: moves leadership to another replica, and waits until that replica leads.
//!
//! Invariant: the transfer is done only when the new primary itself reports that it leads. The old primary only agrees
//! to try; if the target declines, nothing changes and the command retries until its timeout. Without `--to`, a replica
//! that took over from the first primary is never asked to transfer again (H58).

use std::thread::sleep;
use std::time::{Duration, Instant};

use tigerchat_core::errors::ErrorCode;
use tigerchat_core::types::{ReplicaId, ShardId};
use tigerchat_core::wire::frame::Command;
use tigerchat_runtime::error::Failure;
use tigerchat_runtime::net::error::LinkError;
use tigerchat_runtime::object;

use super::{Answer, Operator, PAUSE, ask};
use crate::cli;

/// A transfer takes milliseconds, but may have to wait for a view change, a reconfiguration or a lagging replica.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The longest that one attempt takes: the primary gives up after 100 ms, and a view change may follow.
const ATTEMPT: Duration = Duration::from_millis(500);
/// The time between two polls, and so the precision of the reported duration.
const POLL: Duration = Duration::from_millis(1);

#[derive(Debug, thiserror::Error)]
enum TransferError {
    #[error("{0}")]
    Refused(ErrorCode),
    #[error(transparent)]
    NotPermitted(LinkError),
    #[error("not done after {} s{}: {last}", after.as_secs(), describe_leader(*first, *now))]
    TimedOut { after: Duration, first: Option<ReplicaId>, now: Option<ReplicaId>, last: Obstacle },
}

/// Why the last attempt failed.
#[derive(Debug, thiserror::Error)]
enum Obstacle {
    #[error("no primary was found")]
    NoPrimary,
    #[error("replica {0} leads, but there was no time left to ask it")]
    NotAsked(u16),
    #[error("replica {0} began the transfer, but the target declined or did not take over in time")]
    Declined(u16),
    #[error("replica {0} leads, but does not answer")]
    NoAnswer(u16),
    #[error("{0}")]
    Refused(ErrorCode),
}

/// A completed transfer.
#[derive(Debug)]
struct Transferred {
    from: ReplicaId,
    to: ReplicaId,
    view: u64,
    took: Duration,
}

pub(crate) fn run(args: &cli::TransferLeader) -> Result<(), Failure> {
    let mut operator = Operator::on(&args.shard, ShardId(args.which.number))?;
    let done = operator.transfer(args.to.map(ReplicaId), TIMEOUT)?;
    let (from, to, view) = (done.from.0, done.to.0, done.view);
    let ms = (done.took.as_secs_f64() * 10_000.0).round() / 10.0;
    if args.json {
        println!("{}", object!({"from": from, "to": to, "view": view, "took_ms": ms}));
    } else if from == to {
        println!("replica {to} leads already, in view {view}");
    } else {
        println!("replica {to} leads, in view {view}: replica {from} transferred leadership in {ms} ms");
    }
    Ok(())
}

/// Compares the current primary, if one is known, with the first one.
fn describe_leader(first: Option<ReplicaId>, now: Option<ReplicaId>) -> String {
    match now {
        Some(now) if first == Some(now) => ", and the primary is unchanged".into(),
        Some(now) => format!(", and replica {} leads", now.0),
        None if first.is_some() => ", and no replica claims to lead now".into(),
        None => String::new(),
    }
}

impl Operator {
    /// Succeeds as soon as the target leads or, without a target, any replica but the first primary. The cause does not
    /// matter: a reply may be lost, and an attempt may finish after we stopped waiting for it.
    fn transfer(
        &mut self,
        target: Option<ReplicaId>,
        timeout: Duration,
    ) -> Result<Transferred, TransferError> {
        let (end, mut last) = (Instant::now() + timeout, Obstacle::NoPrimary);
        // The first primary that was found, and when.
        let mut first: Option<(ReplicaId, Instant)> = None;
        loop {
            let seen = self.ask_all(None).filter(|answer| answer.is_primary);
            let leads = seen.as_ref().map(|answer| answer.primary);
            if let Some(Answer { primary: to, view, .. }) = seen {
                let (from, began) = *first.get_or_insert_with(|| {
                    last = Obstacle::NotAsked(to.0);
                    (to, Instant::now())
                });
                if target.map_or(to != from, |target| to == target) {
                    let took = if to == from { Duration::ZERO } else { began.elapsed() };
                    return Ok(Transferred { from, to, view, took });
                }
            }
            if Instant::now() >= end {
                return Err(TransferError::TimedOut {
                    after: timeout,
                    first: first.map(|(from, _)| from),
                    now: leads,
                    last,
                });
            }
            if let (Some(leads), Some((from, began))) = (leads, first) {
                match self.ask_to_transfer(leads, target) {
                    Ok(None) => {
                        let until = Instant::now() + ATTEMPT;
                        if let Some((to, view)) = self.await_successor(leads, target, until) {
                            return Ok(Transferred { from, to, view, took: began.elapsed() });
                        }
                        last = Obstacle::Declined(leads.0);
                    }
                    Ok(Some(error)) if !error.entry().temporary => {
                        return Err(TransferError::Refused(error));
                    }
                    Ok(Some(error)) => last = Obstacle::Refused(error),
                    Err(refusal @ LinkError::Refused(_)) => return Err(TransferError::NotPermitted(refusal)),
                    Err(_) => last = Obstacle::NoAnswer(leads.0),
                }
            }
            sleep(PAUSE);
        }
    }

    /// Returns the primary's reason if it starts no transfer.
    fn ask_to_transfer(
        &mut self,
        primary: ReplicaId,
        target: Option<ReplicaId>,
    ) -> Result<Option<ErrorCode>, LinkError> {
        let mut header = self.cluster.header(Command::HandOver);
        header.set_transfer_target(target);
        Ok(self.cluster.call(primary, header, &[], Command::HandOver)?.header.error())
    }

    /// Polls until a replica other than `from` reports that it leads. Returns it and its view.
    fn await_successor(
        &mut self,
        from: ReplicaId,
        target: Option<ReplicaId>,
        until: Instant,
    ) -> Option<(ReplicaId, u64)> {
        let mut polled = target.unwrap_or(from);
        while Instant::now() < until {
            let answer = ask(&self.cluster, polled, None).ok();
            if let Some(answer) = &answer
                && answer.is_primary
                && answer.primary != from
            {
                return Some((answer.primary, answer.view));
            }
            // Without a target, follow the primary that each answer names.
            polled = target.unwrap_or_else(|| answer.map_or(from, |answer| answer.primary));
            sleep(POLL);
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::{Ipv4Addr, TcpListener, TcpStream};
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU16, Ordering::SeqCst};

    use tigerchat_core::pool::{Class, Pool};
    use tigerchat_core::shard::membership::Members;
    use tigerchat_core::types::ClusterId;
    use tigerchat_core::wire::frame::{FRAME_HEADER, Frame, FrameHeader};
    use tigerchat_runtime::net::dialer::Target;
    use tigerchat_runtime::shard::{SHARD, replica_address};
    use zerocopy::IntoBytes as _;

    use super::*;
    use crate::admin::cluster::Cluster;

    const CLUSTER: ClusterId = ClusterId(7);
    const PAYLOAD_MAX: usize = 4096;
    const NOBODY: u16 = u16::MAX;

    /// The state of three mock replicas: the primary's id, and the number of transfers.
    #[derive(Default)]
    struct Leadership {
        with: AtomicU16,
        given: AtomicU16,
    }

    /// Reports the primary. Asked to transfer, the primary passes leadership to the next replica and drops the reply.
    fn answer(mut stream: TcpStream, me: u16, lead: &Leadership) -> Option<()> {
        let mut header = [0; FRAME_HEADER];
        stream.read_exact(&mut header).ok()?;
        let asked = FrameHeader::decode(&header, PAYLOAD_MAX).ok()?;
        let leads = lead.with.load(SeqCst);
        if asked.command() == Command::HandOver {
            assert_eq!(leads, me, "only the primary is asked");
            lead.given.fetch_add(1, SeqCst);
            lead.with.store((me + 1) % 3, SeqCst);
            return None;
        }
        let mut body = Vec::new();
        let members = Members::first(3, 2).expect("a majority");
        members.encode(&mut body);
        body.extend([0; 3 * 16 + 12]);
        let pool = Pool::new(&[Class { size: PAYLOAD_MAX, count: 1 }]);
        let mut draft = pool.draft(body.len())?;
        draft.extend(&body).ok()?;
        let mut frame =
            Frame { header: FrameHeader::new(Command::Members, CLUSTER, SHARD), payload: Some(draft.seal()) };
        frame.header.nonce = asked.nonce;
        frame.header.b = u64::from(leads).into();
        frame.header.flags = u16::from(leads == me).into();
        frame.header.view = u64::from(lead.given.load(SeqCst)).into();
        frame.seal(replica_address(me), asked.from()?, 1, 1);
        stream.write_all(frame.header.as_bytes()).ok()?;
        stream.write_all(frame.body()).ok()
    }

    /// An operator of three such replicas. Their threads end with the process.
    fn operator(lead: &Arc<Leadership>) -> Operator {
        let replicas = (0..3).map(|me| {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
            let socket = listener.local_addr().expect("bound");
            let lead = Arc::clone(lead);
            std::thread::spawn(move || {
                listener.incoming().flatten().for_each(|stream| {
                    answer(stream, me, &lead);
                });
            });
            (ReplicaId(me), Target::unnamed(replica_address(me), socket))
        });
        let replicas = replicas.collect();
        Operator::new(Cluster {
            id: CLUSTER,
            shard: SHARD,
            replicas,
            mirrors: Default::default(),
            credentials: None,
            placement: None,
        })
    }

    #[test]
    fn h58_a_transfer_is_not_repeated_when_its_reply_is_lost() {
        let lead = Arc::new(Leadership::default());
        let done = operator(&lead).transfer(None, TIMEOUT).expect("another one leads");
        assert_eq!((done.from, done.to, done.view), (ReplicaId(0), ReplicaId(1), 1));
        assert_eq!(lead.given.load(SeqCst), 1, "once");
        // With a target, transfers continue until the target leads.
        let done = operator(&lead).transfer(Some(ReplicaId(0)), TIMEOUT).expect("it comes to them");
        assert_eq!((done.from, done.to, done.view), (ReplicaId(1), ReplicaId(0), 3));
    }

    /// A replica answers an id on its newest link, so a shared id would let a question draw a session's replies away.
    #[test]
    fn each_link_of_an_operator_has_its_own_id() {
        let operator = operator(&Arc::new(Leadership::default()));
        let first = operator.cluster.connect(ReplicaId(0)).expect("it listens");
        let second = operator.cluster.connect(ReplicaId(0)).expect("it listens");
        assert_ne!(first.id, second.id);
    }

    #[test]
    fn a_silent_replica_does_not_delay_the_answer_of_the_primary() {
        let mut operator = operator(&Arc::new(Leadership::default()));
        // It accepts connections and never answers, like a replica that is still reading its disk.
        let mute = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let target = Target::unnamed(replica_address(3), mute.local_addr().expect("bound"));
        operator.cluster.replicas.insert(ReplicaId(3), target);
        let answer = operator.current().expect("an answer");
        assert!(answer.is_primary);

        // A slow machine can only shorten the wait that the operator asks for.
        let mut reply = Some((answer.by, Ok(answer)));
        let mut waits = Vec::new();
        let best = operator.best_answer(&mut |timeout| {
            waits.push(timeout);
            reply.take()
        });
        assert!(best.is_some_and(|it| it.is_primary));
        assert!(matches!(waits[..], [_, wait] if wait <= super::super::OTHERS), "{waits:?}");
    }

    #[test]
    fn a_timeout_names_the_primary_only_if_it_is_known() {
        let lead = Arc::new(Leadership { with: NOBODY.into(), given: 0.into() });
        let why = operator(&lead).transfer(None, Duration::ZERO).expect_err("nobody leads");
        assert_eq!(why.to_string(), "not done after 0 s: no primary was found");
        lead.with.store(2, SeqCst);
        let why = operator(&lead).transfer(None, Duration::ZERO).expect_err("there was no time");
        assert!(why.to_string().contains("the primary is unchanged: replica 2 leads"), "{why}");
    }
}

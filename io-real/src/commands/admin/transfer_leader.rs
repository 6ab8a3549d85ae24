//! The operator gives the lead of a shard to a replica of their choice, and waits until it leads.
//!
//! The one law: **done is what the new primary says of itself.** The old one only promises to try: the replica that is
//! meant may decline, and then all is as it was, and is asked for again until it is done or there is no more time. Whoever
//! leads instead of the first primary is not asked to give the lead away again, unless somebody else was named.

use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::json;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::types::ReplicaId;
use tigerchat_core::wire::frame::Command;

use super::{Answer, Operator, PAUSE, ask};
use crate::cli;

/// It takes milliseconds; what may come first is a view change, a change of members or a replica that catches up.
const PATIENCE: Duration = Duration::from_secs(5);
/// What the primary has begun ends within so long: it gives up after 100 ms, and a view change may follow that.
const ATTEMPT: Duration = Duration::from_millis(500);
/// Between two looks at who leads: the time that is told is right to that.
const LOOK: Duration = Duration::from_millis(1);

/// Who led, who leads, since which view, and how long that took.
#[derive(Debug)]
struct Transferred {
    from: ReplicaId,
    to: ReplicaId,
    view: u64,
    took: Duration,
}

pub fn run(args: &cli::TransferLeader) -> Result<(), String> {
    let done = Operator::new(&args.shard)?.transfer(args.to.map(ReplicaId), PATIENCE)?;
    let (from, to, view) = (done.from.0, done.to.0, done.view);
    let ms = (done.took.as_secs_f64() * 10_000.0).round() / 10.0;
    if args.json {
        println!("{}", json!({"from": from, "to": to, "view": view, "took_ms": ms}));
    } else if from == to {
        println!("replica {to} leads already, in view {view}");
    } else {
        println!("replica {to} leads, in view {view}: replica {from} gave it the lead within {ms} ms");
    }
    Ok(())
}

/// For whoever waited in vain: who led at first, and who leads now, as far as anybody says so.
fn where_the_lead_is(first: Option<ReplicaId>, now: Option<ReplicaId>) -> String {
    match now {
        Some(now) if first == Some(now) => ", and the lead is where it was".into(),
        Some(now) => format!(", and replica {} leads", now.0),
        None if first.is_some() => ", and nobody says that they lead now".into(),
        None => String::new(),
    }
}

impl Operator {
    /// Done is when another replica leads than at first (the target, if there is one), however it came to that: an answer
    /// may be lost, and a hand-over may take longer than we wait for it.
    fn transfer(&mut self, target: Option<ReplicaId>, patience: Duration) -> Result<Transferred, String> {
        let (end, mut last) = (Instant::now() + patience, String::from("no primary was found"));
        // Who led when we first found a primary, and when that was.
        let mut first: Option<(ReplicaId, Instant)> = None;
        loop {
            let seen = self.ask_all(None).filter(|answer| answer.is_primary);
            let leads = seen.as_ref().map(|answer| answer.primary);
            if let Some(Answer { primary: to, view, .. }) = seen {
                let (from, began) = *first.get_or_insert_with(|| {
                    last = format!("replica {} leads, and there was no time to ask it", to.0);
                    (to, Instant::now())
                });
                if target.map_or(to != from, |target| to == target) {
                    let took = if to == from { Duration::ZERO } else { began.elapsed() };
                    return Ok(Transferred { from, to, view, took });
                }
            }
            if Instant::now() >= end {
                let stands = where_the_lead_is(first.map(|(from, _)| from), leads);
                return Err(format!("not done after {} s{stands}: {last}", patience.as_secs()));
            }
            if let (Some(leads), Some((from, began))) = (leads, first) {
                match self.ask_to_hand_over(leads, target) {
                    Some(Ok(())) => {
                        let until = Instant::now() + ATTEMPT;
                        if let Some((to, view)) = self.await_successor(leads, target, until) {
                            return Ok(Transferred { from, to, view, took: began.elapsed() });
                        }
                        last = format!(
                            "replica {} began to hand over, but who was to lead declined, or did not take it in time",
                            leads.0
                        );
                    }
                    Some(Err(error)) if !error.entry().temporary => return Err(error.to_string()),
                    Some(Err(error)) => last = error.to_string(),
                    None => last = format!("replica {} leads, and does not answer", leads.0),
                }
            }
            sleep(PAUSE);
        }
    }

    /// Whether the primary begins; nothing if it does not answer.
    fn ask_to_hand_over(
        &mut self,
        primary: ReplicaId,
        target: Option<ReplicaId>,
    ) -> Option<Result<(), ErrorCode>> {
        let mut header = self.cluster.header(Command::HandOver);
        header.set_transfer_target(target);
        let answer = self.cluster.call(primary, header, &[], Command::HandOver).ok()?;
        let error = answer.header.error();
        Some(error.map_or(Ok(()), Err))
    }

    /// Who leads instead of `from`, and in which view, as soon as they say so themselves.
    fn await_successor(
        &mut self,
        from: ReplicaId,
        target: Option<ReplicaId>,
        until: Instant,
    ) -> Option<(ReplicaId, u64)> {
        let mut whom = target.unwrap_or(from);
        while Instant::now() < until {
            let answer = ask(&self.cluster, whom, None).ok();
            if let Some(answer) = &answer
                && answer.is_primary
                && answer.primary != from
            {
                return Some((answer.primary, answer.view));
            }
            // Nobody was named: whoever leads now knows who leads next.
            whom = target.unwrap_or_else(|| answer.map_or(from, |answer| answer.primary));
            sleep(LOOK);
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
    use zerocopy::IntoBytes as _;

    use super::*;
    use crate::commands::admin::cluster::Cluster;
    use crate::net::dialer::Target;
    use crate::server::launch::{SHARD, replica_address};

    const CLUSTER: ClusterId = ClusterId(7);
    const PAYLOAD_MAX: usize = 4096;
    const NOBODY: u16 = u16::MAX;

    /// Three replicas of which one leads: its id, and how often it was given away.
    #[derive(Default)]
    struct Lead {
        with: AtomicU16,
        given: AtomicU16,
    }

    /// Answers who leads. Whoever does gives the lead to the next one when asked, and the answer to that is lost.
    fn answer(mut stream: TcpStream, me: u16, lead: &Lead) -> Option<()> {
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
        let mut said = Vec::new();
        let members = Members::first(3, 2).expect("a majority");
        members.encode(&mut said);
        said.extend([0; 3 * 16 + 12]);
        let pool = Pool::new(&[Class { size: PAYLOAD_MAX, count: 1 }]);
        let mut draft = pool.draft(said.len())?;
        draft.extend(&said).ok()?;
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
    fn operator(lead: &Arc<Lead>) -> Operator {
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
        let cluster = Cluster { id: CLUSTER, replicas: replicas.collect(), credentials: None };
        Operator { cluster, failures: Default::default() }
    }

    #[test]
    fn h58_a_lead_that_was_given_away_is_not_given_away_again_when_the_answer_is_lost() {
        let lead = Arc::new(Lead::default());
        let done = operator(&lead).transfer(None, PATIENCE).expect("another one leads");
        assert_eq!((done.from, done.to, done.view), (ReplicaId(0), ReplicaId(1), 1));
        assert_eq!(lead.given.load(SeqCst), 1, "once");
        // To somebody who is named it goes on until they lead.
        let done = operator(&lead).transfer(Some(ReplicaId(0)), PATIENCE).expect("it comes to them");
        assert_eq!((done.from, done.to, done.view), (ReplicaId(1), ReplicaId(0), 3));
    }

    #[test]
    fn who_does_not_answer_keeps_nobody_waiting_who_hears_the_primary() {
        let mut operator = operator(&Arc::new(Lead::default()));
        // It takes connections, and says nothing: so a replica looks that reads its disk.
        let mute = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let target = Target::unnamed(replica_address(3), mute.local_addr().expect("bound"));
        operator.cluster.replicas.insert(ReplicaId(3), target);
        let began = Instant::now();
        assert!(operator.look().expect("an answer").is_primary);
        assert!(began.elapsed() < super::super::IO, "{:?}", began.elapsed());
    }

    #[test]
    fn where_the_lead_is_is_said_only_if_it_is_known() {
        let lead = Arc::new(Lead { with: NOBODY.into(), given: 0.into() });
        let why = operator(&lead).transfer(None, Duration::ZERO).expect_err("nobody leads");
        assert_eq!(why, "not done after 0 s: no primary was found");
        lead.with.store(2, SeqCst);
        let why = operator(&lead).transfer(None, Duration::ZERO).expect_err("there was no time");
        assert!(why.contains("the lead is where it was: replica 2 leads"), "{why}");
    }
}

//! A stale acknowledgement: it is replayed after the primary has lost its unwritten entries, become primary
//! again and reused their ops.
//!
//! 1. The primary, with a stalled disk, is isolated with a witness, which acknowledges entries that exist
//!    nowhere else.
//! 2. The primary loses power, rejoins the others without those entries, and gets leadership back.
//! 3. It is isolated again with new entries, and receives the witness's old acknowledgements.
//! 4. It crashes. The log that the others choose must contain everything that was committed.
//!
//! This tests that an acknowledgement names an entry, not just an op (H08). Random faults did not produce it
//! in 20,000 seeds.

use std::time::Duration;

use tigerchat_core::types::Instant;
use tigerchat_core::wire::frame::Command;

use crate::nemesis::Trouble;
use crate::report::Fate;
use crate::world::links::SignedFrame;
use crate::world::network::Place;
use crate::world::process::Bytes;
use crate::world::random::{Ppm, Random};
use crate::world::{Event, World};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Alone,
    Returns,
    Leads,
    Crashes,
}

/// A stale acknowledgement in progress.
#[derive(Debug)]
pub(crate) struct StaleAck {
    since: Instant,
    stage: Stage,
    primary: Place,
    witness: Place,
    /// The view in which the witness acknowledges.
    view: u64,
    links: Vec<(Place, Place)>,
    acks: Vec<(Bytes, Option<SignedFrame>)>,
}

/// The share of runs with this fault.
const RUNS: Ppm = 300_000;
/// The attempt is given up if the view change and leader transfer take longer than this.
const TIMEOUT: Duration = Duration::from_millis(600);
/// The polling interval for the current primary.
const POLL: Duration = Duration::from_millis(2);
/// The number of acknowledgements recorded: enough for all entries in flight.
const REMEMBERED: usize = 8;

/// The mean time between stale acknowledgements, if this run has any.
pub(crate) fn sample(chance: Ppm, seed: u64) -> Option<Duration> {
    let random = &mut Random::new(seed, "echoes", 0);
    let drawn = random.chance(RUNS) && random.chance(chance);
    drawn.then(|| Duration::from_millis(random.within(150..=700)))
}

impl World<'_> {
    /// Needs a fixed membership, because otherwise the next primary is not predictable.
    pub(crate) fn begin_stale_ack(&mut self) {
        let Some(every) = self.drawn.echoes else { return };
        self.schedule_fault(every, Trouble::Echo);
        let shard = self.some_shard();
        let places = Vec::from_iter(self.replicas_of(shard));
        let replicas = places.len();
        let fixed = replicas == usize::from(self.drawn.shape.replicas) && replicas > 2;
        let possible = fixed && self.stale_ack.is_none() && self.drawn.shape.quorums().replication > 1;
        let Some(primary) = self.primary_of(shard).filter(|_| possible) else { return };
        let Some(view) = self.view_of(primary).map(|view| view.view) else { return };
        // The witness must not be the next primary, or the view change would wait for it.
        let at = places.iter().position(|place| *place == primary).expect("it is a replica");
        let witness = places[(at + 2 + self.random.index(replicas - 2)) % replicas];
        let links = self.links_between(&[primary, witness]);
        self.set_cut(&links, true);
        self.stall(primary, TIMEOUT);
        let (since, acks) = (self.now, Vec::new());
        self.stale_ack = Some(StaleAck { since, stage: Stage::Alone, primary, witness, view, links, acks });
        let lasting = Duration::from_millis(self.random.within(3..=15));
        self.schedule(self.now.after(lasting), Event::Trouble(Trouble::EchoGoesOn(since)));
    }

    /// The links, in both directions, between these replicas and the others of their shard.
    pub(crate) fn links_between(&self, some: &[Place]) -> Vec<(Place, Place)> {
        let others = || self.peers_of(some).into_iter();
        some.iter().flat_map(|one| others().flat_map(|other| [(*one, other), (other, *one)])).collect()
    }

    /// Records an outgoing frame if it is one of the witness's acknowledgements.
    pub(crate) fn record_stale_ack(
        &mut self,
        (from, to): (Place, Place),
        command: Command,
        bytes: &Bytes,
        signed: Option<&SignedFrame>,
    ) {
        let Some(fault) = &mut self.stale_ack else { return };
        let matches = command == Command::PrepareOk && (from, to) == (fault.witness, fault.primary);
        if matches && fault.stage == Stage::Alone {
            if fault.acks.len() == REMEMBERED {
                fault.acks.remove(0);
            }
            fault.acks.push((bytes.clone(), signed.cloned()));
        }
    }

    pub(crate) fn advance_stale_ack(&mut self, since: Instant) {
        let Some(mut fault) = self.stale_ack.take_if(|fault| fault.since == since) else { return };
        let next = match fault.stage {
            Stage::Alone => Some(self.primary_returns(&mut fault)),
            Stage::Returns => self.primary_leads_again(&mut fault),
            Stage::Leads => Some(self.replay_witness_acks(&mut fault)),
            Stage::Crashes => {
                self.crash(fault.primary, false);
                let away = Duration::from_millis(self.random.within(150..=400));
                self.start_after(fault.primary, away);
                None
            }
        };
        match next {
            Some(after) => {
                self.stale_ack = Some(fault);
                self.schedule(self.now.after(after), Event::Trouble(Trouble::EchoGoesOn(since)));
            }
            None => self.set_cut(&fault.links, false),
        }
    }

    /// Restarts the primary without its unwritten entries. Edges are cut off from the other replicas until it
    /// is primary again, so that no other entries are created.
    fn primary_returns(&mut self, fault: &mut StaleAck) -> Duration {
        self.set_cut(&fault.links, false);
        self.crash(fault.primary, true);
        self.stall(fault.primary, Duration::ZERO);
        self.start_after(fault.primary, Duration::from_micros(100));
        fault.links = self.links_between(&[fault.witness]);
        let edges = self.nodes()..self.hosts();
        let others = self.peers_of(&[fault.primary]).into_iter();
        fault.links.extend(
            others.flat_map(|place| edges.clone().flat_map(move |edge| [(place, edge), (edge, place)])),
        );
        self.set_cut(&fault.links, true);
        fault.stage = Stage::Returns;
        POLL
    }

    fn primary_leads_again(&mut self, fault: &mut StaleAck) -> Option<Duration> {
        if self.now.since(fault.since) > TIMEOUT {
            return None;
        }
        let newer = |place: &Place| self.view_of(*place).is_some_and(|view| view.view > fault.view);
        match self.primary_of(self.shard_at(fault.primary)).filter(newer) {
            Some(place) if place == fault.primary => {
                self.set_cut(&fault.links, false);
                fault.links = self.links_between(&[fault.primary]);
                self.set_cut(&fault.links, true);
                fault.stage = Stage::Leads;
                Some(Duration::from_millis(self.random.within(3..=15)))
            }
            // The transfer is rejected until the primary has executed the ops of earlier views, so retry.
            Some(_) => {
                let _ = self.hand_over(Some(fault.primary));
                Some(POLL)
            }
            None => Some(POLL),
        }
    }

    fn replay_witness_acks(&mut self, fault: &mut StaleAck) -> Duration {
        let (from, to, command) = (fault.witness, fault.primary, Command::PrepareOk);
        self.set_cut(&[(from, to)], false);
        fault.links.retain(|link| *link != (from, to));
        for (bytes, signed) in fault.acks.drain(..) {
            let at = self.soon(Duration::from_millis(1));
            let number = self.trace_sent((from, to), command, bytes.len(), (Fate::Replayed, Some(at)));
            let event = match signed.map(Box::new) {
                Some(sent) => Event::SignedArrival { from, sent, bytes, connection: None, number },
                None => Event::Arrival { from, to, command, bytes, connection: None, number },
            };
            self.schedule(at, event);
        }
        fault.stage = Stage::Crashes;
        Duration::from_millis(self.random.within(3..=10))
    }
}

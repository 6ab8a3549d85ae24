//! The comparison of a node's time with that of the *reference nodes*, a few of those that can host replicas.
//!
//! Invariant: an agreed time yields only to a majority of agreed times. A node that has just started has nothing but
//! its system clock, so it yields to any agreed time, and otherwise to a majority.

use alloc::vec::Vec;
use core::time::Duration;

use litemap::LiteMap;

use super::{NodeClock, Standing, is_close, origin_of};
use crate::order;
use crate::types::{Address, ClusterId, Instant, Now, ReplicaId, ShardId, UnixNanos};
use crate::wire::frame::{Command, Frame, FrameHeader};

/// The interval of questions with an agreed time, and without one.
const SLOW: Duration = Duration::from_secs(1);
const FAST: Duration = Duration::from_millis(100);
/// With more nodes to ask than this, an agreed time is compared half as often, when resting sessions are renewed.
const FEW_REFERENCES: usize = 4;
/// The longest round trip that gives a sample, and how long a node waits for the answers after the first.
const ANSWERS: Duration = Duration::from_secs(1);
/// Samples expire after this long.
const FRESH: Duration = Duration::from_secs(3);
/// A node that cannot use its system clock stays within this many nanoseconds of the others, so that its replicas'
/// clocks agree with theirs.
const DRIFT_MAX: u64 = 200_000_000;

/// The flags of a frame.
const ANSWER: u16 = 1;
const AGREED: u16 = 2;

#[derive(Debug, Default)]
pub(super) struct Comparison {
    due: Instant,
    /// The end of the period in which the agent last asked, on the agent's clock.
    period_end: Instant,
    /// The other reference nodes, and whether this node is one.
    samples: LiteMap<ReplicaId, Option<Sample>>,
    is_reference: bool,
    /// When the first question was sent or, later, the first answer after a silence came.
    waits_since: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    origin: i64,
    is_agreed: bool,
    asked: Instant,
}

/// The complement of the cluster's id marks these frames. Binaries that do not know them drop them as another cluster's.
fn marker(cluster: ClusterId) -> ClusterId {
    ClusterId(!cluster.0)
}

fn sealed(header: &FrameHeader, from: Address, to: Address) -> Frame {
    let mut frame = Frame { header: *header, payload: None };
    frame.seal(from, to, 0, 0);
    frame
}

/// The median and the size of the largest group of close origins. Of equal groups, the one nearest to `own` counts.
fn largest_group(mut origins: Vec<i64>, own: i64) -> Option<(i64, usize)> {
    order::sort(&mut origins);
    let groups = (0..origins.len()).map(|first| {
        let size = origins[first..].iter().take_while(|it| is_close(**it, origins[first])).count();
        (origins[first + (size - 1) / 2], size)
    });
    groups.max_by_key(|(median, size)| (*size, u64::MAX - median.abs_diff(own)))
}

impl NodeClock {
    /// Whether a frame is for [`Self::on_frame`], whatever its address.
    #[must_use]
    pub fn takes(cluster: ClusterId, frame: &Frame) -> bool {
        frame.header.cluster.get() == marker(cluster).0 && frame.header.command() == Command::Signal
    }

    /// Whether to start a round now. With the time of the node's loops, an agreed time is compared at the start of each
    /// period, so that the questions share batches with the node's pings.
    pub(crate) fn take_due_comparison(&mut self, loop_time: Option<Instant>) -> bool {
        if self.trusts_system {
            return false;
        }
        let Some(now) = loop_time.filter(|_| self.standing == Standing::Agreed) else {
            return self.comparison.due <= self.mono;
        };

        let period = if self.comparison.samples.len() > FEW_REFERENCES { SLOW * 2 } else { SLOW };
        let period_end = now.next_multiple(period);
        core::mem::replace(&mut self.comparison.period_end, period_end) != period_end
    }

    /// Starts a round, and returns its questions. The reference nodes are addressed as replicas of `shard`.
    pub fn compare(
        &mut self,
        (cluster, shard): (ClusterId, ShardId),
        own: Address,
        references: &[ReplicaId],
    ) -> Vec<Frame> {
        let address = |replica: &ReplicaId| Address::Replica { shard, replica: *replica };
        let others = || references.iter().filter(|id| address(id) != own);
        let Comparison { samples, is_reference, waits_since, .. } = &mut self.comparison;
        samples.retain(|id, _| references.contains(id));
        for id in others() {
            samples.entry(*id).or_default();
        }
        *is_reference = samples.len() < references.len();
        waits_since.get_or_insert(self.mono);
        self.decide();
        self.comparison.due = self.mono.after(if self.standing == Standing::Agreed { SLOW } else { FAST });
        let mut header = FrameHeader::new(Command::Signal, marker(cluster), shard);
        header.a = self.mono.0.into();
        others().map(|id| sealed(&header, own, address(id))).collect()
    }

    /// Takes a question or an answer, whose sender the driver has checked. Returns the answer to a question.
    pub fn on_frame(&mut self, frame: &Frame) -> Option<Frame> {
        let mut header = frame.header;
        let (from, flags, asked) = (header.from()?, header.flags.get(), Instant(header.a.get()));
        if flags & ANSWER == 0 {
            header.flags = (ANSWER | if self.standing == Standing::Agreed { AGREED } else { 0 }).into();
            header.b = self.time().0.into();
            return Some(sealed(&header, header.to()?, from));
        }
        let Address::Replica { replica, .. } = from else { return None };
        let (trip, is_first) = (self.mono.since(asked), self.samples().next().is_none());
        let known = self.comparison.samples.get_mut(&replica)?;

        // A node that has booted since its last answer has only its system clock. That answer may be all that is left of
        // the cluster's time.
        let has_agreed_sample = known.is_some_and(|it| it.is_agreed && self.mono.since(it.asked) <= FRESH);
        if has_agreed_sample && flags & AGREED == 0 && self.standing != Standing::Agreed {
            return None;
        }

        if asked <= self.mono && trip <= ANSWERS && known.is_none_or(|known| known.asked < asked) {
            let origin = origin_of(Now { mono: asked.after(trip / 2), wall: UnixNanos(header.b.get()) });
            *known = Some(Sample { origin, is_agreed: flags & AGREED != 0, asked });
            if is_first {
                self.comparison.waits_since = Some(self.mono);
            }
            self.decide();
        }
        None
    }

    /// How far the system clock is ahead of the cluster's time, in milliseconds.
    #[must_use]
    pub fn offset_ms(&self) -> i64 {
        let near = self.origins(false).into_iter().filter(|origin| is_close(*origin, self.origin));
        let cluster = largest_group(near.collect(), self.origin).map_or(self.origin, |(median, _)| median);
        self.system.saturating_sub(cluster) / 1_000_000
    }

    pub(super) fn lead_in_dispute(&self) -> Duration {
        if self.standing != Standing::Disputed {
            return Duration::ZERO;
        }

        let earliest = self.last_samples().map(|it| it.origin).fold(self.origin, i64::min);
        Duration::from_nanos(self.origin.abs_diff(earliest))
    }

    fn last_samples(&self) -> impl Iterator<Item = &Sample> {
        self.comparison.samples.values().flatten()
    }

    fn samples(&self) -> impl Iterator<Item = &Sample> {
        self.last_samples().filter(|sample| self.mono.since(sample.asked) <= FRESH)
    }

    /// The known origins of the reference nodes, this one included.
    fn origins(&self, only_agreed: bool) -> Vec<i64> {
        let counts = self.comparison.is_reference && (!only_agreed || self.standing == Standing::Agreed);
        let others = self.samples().filter(|sample| sample.is_agreed || !only_agreed);
        others.map(|sample| sample.origin).chain(counts.then_some(self.origin)).collect()
    }

    fn decide(&mut self) {
        let Comparison { ref samples, is_reference, waits_since, .. } = self.comparison;
        let is_majority = |(_, size): &(i64, usize)| 2 * size > samples.len() + usize::from(is_reference);
        let agreed = largest_group(self.origins(true), self.origin);
        if self.standing == Standing::Agreed {
            if let Some((origin, _)) = agreed.filter(is_majority)
                && origin.abs_diff(self.origin) > DRIFT_MAX
                && self.mono >= self.confirmed_until
            {
                self.move_to(origin);
            }
            return;
        }
        let is_complete = self.samples().count() == samples.len()
            || waits_since.is_some_and(|since| self.mono.since(since) >= ANSWERS);
        let found = if is_complete {
            // The system clock may have been ahead at the start, and corrected since. A step forward gets no vote: it
            // may be the mistake, and what it expires does not come back.
            let own = is_reference.then_some(self.system.min(self.origin));
            let corrected = self.samples().map(|it| it.origin).chain(own);
            let majority = |origins| largest_group(origins, self.origin).filter(is_majority);
            agreed.or_else(|| majority(self.origins(false))).or_else(|| majority(corrected.collect()))
        } else {
            agreed.filter(|group| is_majority(group) || is_close(group.0, self.origin))
        };
        self.standing = match found {
            Some((origin, _)) => return self.agree_on(origin),
            None if !is_complete => Standing::Checking,
            // Silence does not end a dispute, so expired samples count.
            None if self.last_samples().all(|it| is_close(it.origin, self.origin)) => Standing::Unchecked,
            None => Standing::Disputed,
        };
    }
}

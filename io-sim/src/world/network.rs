//! The network links between processes.
//!
//! Invariant: a frame in flight is only bytes, and its link alone decides whether it is dropped, duplicated,
//! delayed, reordered, corrupted or replayed seconds later. The network never invents a frame.

use std::time::Duration;

use tigerchat_core::types::Instant;
use tigerchat_core::wire::frame::Command;

use crate::faults::{Bandwidth, Drawn, FrameFaults, Latency};
use crate::nemesis::link_attacks::Attack;
use crate::report::{Fate, FrameCounts};
use crate::world::process::Bytes;
use crate::world::random::{Ppm, Random, nanos};

/// The index of a replica or an edge in a run. Without a directory each is a process, and replicas come first.
pub type Place = usize;

/// All links, with their faults and counters.
#[derive(Debug)]
pub struct Network {
    /// The number of hosts, and the host of each place. Links connect hosts.
    places: usize,
    hosts: Vec<Place>,
    latency: Latency,
    faults: Option<FrameFaults>,
    bandwidth: Option<Bandwidth>,
    /// The frame faults and the limit on bandwidth are suspended.
    is_calm: bool,
    /// By `from * places + to`.
    links: Vec<Link>,
    random: Random,
    counts: FrameCounts,
}

/// One direction between two processes.
#[derive(Clone, Copy, Debug, Default)]
struct Link {
    /// The number of active faults that cut it.
    cuts: u32,
    /// Cut permanently, or until an accident ends.
    broken: bool,
    /// Permanently healed: immune to further faults.
    sound: bool,
    base: Duration,
    /// Until this time, its latency is multiplied by `slowness`.
    slow_until: Instant,
    slowness: u32,
    /// Until this time, it is busy transmitting earlier frames.
    busy_until: Instant,
    /// The latest arrival time. On an ordered link, no later frame arrives before it.
    last: Instant,
    /// The number of the current connection. Frames in flight are lost with their connection.
    connection: u32,
}

impl Link {
    fn is_cut(&self) -> bool {
        self.broken || self.cuts > 0
    }
}

/// A frame that will arrive.
#[derive(Clone, Debug)]
pub struct Arriving {
    pub at: Instant,
    pub bytes: Bytes,
    /// The connection that carries it; `None` for a replayed frame, which survives resets.
    pub connection: Option<u32>,
    /// `Sent`, or the fault that hit it.
    pub fate: Fate,
}

/// The minimum chance of each fault for the first `FEW` frames of a command. Rare commands, some sent once in
/// twenty runs, would otherwise almost never be hit.
const RARE_FAULT_MIN: Ppm = 300_000;
const FEW: u64 = 4;
/// The chance that such a frame overflows a bandwidth-limited link, which few runs have.
const OVERFLOW: Ppm = 700_000;

impl Network {
    #[must_use]
    pub fn new(places: usize, drawn: &Drawn, mut random: Random) -> Self {
        let latency = drawn.latency.clone();
        let mut link = || {
            let times = match latency.uneven {
                1 => 1_000,
                most => random.within(1_000..=u64::from(most) * 1_000),
            };
            let base = Duration::from_nanos(nanos(latency.base) * times / 1_000);
            Link { base, ..Link::default() }
        };
        let links = (0..places * places).map(|_| link()).collect();
        Self {
            places,
            hosts: (0..places).collect(),
            faults: drawn.frames.clone(),
            bandwidth: drawn.bandwidth,
            is_calm: false,
            latency,
            links,
            random,
            counts: FrameCounts::default(),
        }
    }

    /// Sends a frame, and appends each of its deliveries to `arrivals`. Returns the reason if it is dropped.
    pub fn send(
        &mut self,
        now: Instant,
        (from, to): (Place, Place),
        command: Command,
        bytes: Bytes,
        arrivals: &mut Vec<Arriving>,
    ) -> Option<Fate> {
        if self.hosts[from] == self.hosts[to] {
            arrivals.push(Arriving { at: now, bytes, connection: None, fate: Fate::Sent });
            return None;
        }
        self.counts.count(command, Fate::Sent);
        let link = self.at(from, to);
        let Link { sound, connection, .. } = self.links[link];
        if self.links[link].is_cut() {
            return Some(self.drop(command, Fate::Dropped));
        }
        let faults = self.faults_for(command).filter(|_| !sound && !self.is_calm);
        let rare = faults.is_some() && self.is_rare(command);
        let in_order = faults.as_ref().is_none_or(|faults| !faults.reorder);
        let narrow = self.bandwidth.is_some() && !sound && self.is_rare(command);
        let overflows = narrow && self.random.chance(OVERFLOW);
        let Some(left) = self.leave(now, link, bytes.len()).filter(|_| !overflows) else {
            return Some(self.drop(command, Fate::Overflowed));
        };
        let at = self.arrival(left, link, in_order, (command, rare));
        let mut arrive =
            |at, bytes, connection, fate| arrivals.push(Arriving { at, bytes, connection, fate });
        let Some(faults) = faults else {
            arrive(at, bytes, Some(connection), Fate::Sent);
            return None;
        };
        let mut lost = None;
        if self.random.chance(faults.drop) {
            lost = Some(self.drop(command, Fate::Dropped));
        } else {
            if self.random.chance(faults.duplicate) {
                self.counts.count(command, Fate::Duplicated);
                let later = Duration::from_nanos(self.random.below(5_000_000));
                arrive(at.after(later), bytes.clone(), Some(connection), Fate::Duplicated);
            }
            let damaged = self.damaged(&faults, command, &bytes);
            let (bytes, fate) = damaged.unwrap_or_else(|| (bytes.clone(), Fate::Sent));
            arrive(at, bytes, Some(connection), fate);
        }
        if self.random.chance(faults.replay) {
            self.counts.count(command, Fate::Replayed);
            arrive(at.after(self.random.duration(&faults.replay_after)), bytes, None, Fate::Replayed);
        }
        lost
    }

    fn drop(&mut self, command: Command, fate: Fate) -> Fate {
        self.counts.count(command, fate);
        fate
    }

    /// Whether the link delivers frames now.
    #[must_use]
    pub fn is_up(&self, from: Place, to: Place) -> bool {
        !self.is_cut(from, to)
    }

    /// Whether the connection that carried a frame is still there.
    #[must_use]
    pub fn carries(&self, from: Place, to: Place, connection: Option<u32>) -> bool {
        let link = self.links[self.at(from, to)];
        !link.is_cut() && connection.is_none_or(|connection| connection == link.connection)
    }

    /// Replaces the connection between two processes, which loses the frames in flight.
    pub fn reset(&mut self, one: Place, other: Place) {
        for link in [self.at(one, other), self.at(other, one)] {
            if !self.links[link].sound {
                self.links[link].connection += 1;
            }
        }
    }

    /// Multiplies the latency of one direction by `factor` until `until`.
    pub fn slow_down(&mut self, from: Place, to: Place, until: Instant, factor: u32) {
        let link = self.at(from, to);
        (self.links[link].slow_until, self.links[link].slowness) = (until, factor);
    }

    /// Adds to the latency of one direction, permanently.
    pub(crate) fn lengthen(&mut self, from: Place, to: Place, by: Duration) {
        let link = self.at(from, to);
        self.links[link].base += by;
    }

    /// Cuts or restores one direction. Cuts nest.
    pub fn set_cut(&mut self, from: Place, to: Place, cut: bool) {
        let (link, cut) = (self.at(from, to), cut && self.hosts[from] != self.hosts[to]);
        let link = &mut self.links[link];
        link.cuts = if cut && !link.sound { link.cuts + 1 } else { link.cuts.saturating_sub(1) };
    }

    pub fn is_cut(&self, from: Place, to: Place) -> bool {
        self.links[self.at(from, to)].is_cut()
    }

    /// Cuts one direction permanently.
    pub fn break_link(&mut self, from: Place, to: Place) {
        let link = self.at(from, to);
        self.links[link] = Link { broken: true, ..self.links[link] };
    }

    /// Cuts or restores all links to and from a process.
    pub fn set_isolated(&mut self, place: Place, cut: bool) {
        for other in (0..self.places).filter(|other| *other != place) {
            self.set_cut(place, other, cut);
            self.set_cut(other, place, cut);
        }
    }

    /// Ends all faults between two processes, except for permanent cuts.
    pub fn heal(&mut self, one: Place, other: Place) {
        for link in [self.at(one, other), self.at(other, one)] {
            self.links[link].cuts = 0;
            self.links[link].sound = true;
        }
    }

    /// Suspends or resumes the frame faults. A suspension also ends the current cuts and delays.
    pub(crate) fn set_calm(&mut self, is_calm: bool) {
        self.is_calm = is_calm;
        for link in self.links.iter_mut().filter(|_| is_calm) {
            link.cuts = 0;
            link.slow_until = Instant(0);
        }
    }

    /// Breaks or repairs these links, whatever other faults do to them meanwhile.
    pub(crate) fn set_broken(&mut self, links: &[(Place, Place)], is_broken: bool) {
        for &(from, to) in links {
            let link = self.at(from, to);
            self.links[link].broken = is_broken;
        }
    }

    pub(crate) fn heal_all(&mut self) {
        self.links.iter_mut().for_each(|link| (link.cuts, link.sound) = (0, true));
    }

    /// Exposes healed links to cuts again, and to these faults.
    pub(crate) fn relapse(&mut self, faults: Option<FrameFaults>) {
        (self.faults, self.bandwidth) = (faults, None);
        self.links.iter_mut().for_each(|link| link.sound = false);
    }

    pub(crate) fn add_place(&mut self, host: Place) {
        self.hosts.push(host);
    }

    /// Counts a frame that was not delivered, because its link was cut or its receiver was down.
    pub fn lost(&mut self, command: Command) {
        self.counts.count(command, Fate::Dropped);
    }

    pub(crate) fn count_attack(&mut self, attack: Attack) {
        self.counts.count_attack(attack);
    }

    #[must_use]
    pub fn counts(&self) -> &FrameCounts {
        &self.counts
    }

    /// When the link finishes transmitting a frame; `None` if its buffer is full.
    fn leave(&mut self, now: Instant, link: usize, len: usize) -> Option<Instant> {
        let link = &mut self.links[link];
        let Some(bandwidth) = self.bandwidth.filter(|_| !link.sound && !self.is_calm) else {
            return Some(now);
        };
        let begins = link.busy_until.max(now);
        let waiting = nanos(begins.since(now)) / 1_000 * bandwidth.rate / 1_000_000;
        if waiting > bandwidth.buffer {
            return None;
        }
        link.busy_until = begins.after(Duration::from_nanos(len as u64 * 1_000_000_000 / bandwidth.rate));
        Some(link.busy_until)
    }

    /// Whether this command has been sent only a few times in this run.
    fn is_rare(&self, command: Command) -> bool {
        self.counts.of(command)[Fate::Sent as usize] <= FEW
    }

    /// The run's frame faults, amplified for rare commands.
    fn faults_for(&self, command: Command) -> Option<FrameFaults> {
        let drawn = self.faults.clone()?;
        if !self.is_rare(command) {
            return Some(drawn);
        }
        let FrameFaults { drop, duplicate, replay, corrupt, truncate, .. } = drawn;
        Some(FrameFaults {
            drop: drop.max(RARE_FAULT_MIN),
            duplicate: duplicate.max(RARE_FAULT_MIN),
            replay: replay.max(RARE_FAULT_MIN),
            corrupt: corrupt.max(RARE_FAULT_MIN),
            truncate: truncate.max(RARE_FAULT_MIN),
            ..drawn
        })
    }

    /// The corrupted or truncated frame, if either fault hits it.
    fn damaged(&mut self, faults: &FrameFaults, command: Command, bytes: &Bytes) -> Option<(Bytes, Fate)> {
        if self.random.chance(faults.corrupt) {
            self.counts.count(command, Fate::Corrupted);
            let mut bytes = bytes.to_vec();
            let at = self.random.index(bytes.len());
            bytes[at] ^= 1 << self.random.below(8);
            return Some((bytes.into(), Fate::Corrupted));
        }
        if self.random.chance(faults.truncate) {
            self.counts.count(command, Fate::Truncated);
            return Some((bytes[..self.random.index(bytes.len())].into(), Fate::Truncated));
        }
        None
    }

    fn arrival(
        &mut self,
        left: Instant,
        link: usize,
        in_order: bool,
        (command, rare): (Command, bool),
    ) -> Instant {
        let Latency { jitter, mut tail_chance, tail, .. } = self.latency;
        if rare {
            tail_chance = tail_chance.max(RARE_FAULT_MIN);
        }
        let Link { base, sound, slow_until, slowness, .. } = self.links[link];
        let mut usual = base + Duration::from_nanos(self.random.within(0..=nanos(jitter)));
        if !sound && left < slow_until {
            self.counts.count(command, Fate::Delayed);
            usual *= slowness;
        }
        let mut arrival = left.after(usual);
        if !sound && self.random.chance(tail_chance) {
            self.counts.count(command, Fate::Delayed);
            arrival = arrival.after(Duration::from_nanos(self.random.within(0..=nanos(tail))));
        }
        let link = &mut self.links[link];
        if in_order {
            arrival = arrival.max(link.last);
        }
        link.last = link.last.max(arrival);
        arrival
    }

    fn at(&self, from: Place, to: Place) -> usize {
        self.hosts[from] * self.places + self.hosts[to]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::faults::Plan;
    use crate::world::random::ALWAYS;

    const COMMAND: Command = Command::Prepare;
    const SENT: u64 = FEW + 1;

    fn network(frames: Option<FrameFaults>) -> Network {
        let (base, jitter) = (Duration::from_micros(100), Duration::from_micros(50));
        let tail = Duration::from_millis(20);
        let latency = Latency { base, uneven: 2, jitter, tail_chance: 200_000, tail };
        let drawn = Drawn { latency, frames, ..Plan::CALM.draw(0) };
        let mut network = Network::new(3, &drawn, Random::new(1, "network", 0));
        // Make the command a common one.
        (0..SENT).for_each(|_| network.counts.count(COMMAND, Fate::Sent));
        network
    }

    fn bytes() -> Bytes {
        [7; 1000].into()
    }

    fn faults() -> FrameFaults {
        let replay_after = Duration::from_secs(1)..=Duration::from_secs(2);
        FrameFaults { drop: 0, duplicate: 0, replay: 0, replay_after, corrupt: 0, truncate: 0, reorder: true }
    }

    /// Arrivals of a hundred frames, sent a microsecond apart.
    fn hundred(network: &mut Network, from: Place, to: Place) -> Vec<Instant> {
        arriving(network, from, to).iter().map(|arriving| arriving.at).collect()
    }

    fn arriving(network: &mut Network, from: Place, to: Place) -> Vec<Arriving> {
        let mut arrivals = Vec::new();
        for at in 0..100 {
            network.send(Instant(at * 1000), (from, to), COMMAND, bytes(), &mut arrivals);
        }
        arrivals
    }

    #[test]
    fn without_faults_every_frame_arrives_once_and_in_order() {
        let mut network = network(None);
        let arrivals = hundred(&mut network, 0, 1);
        assert_eq!(arrivals.len(), 100);
        assert!(arrivals.is_sorted());
        assert!(arrivals[0] >= Instant(100_000));
    }

    #[test]
    fn frames_are_reordered_only_if_reordering_is_enabled() {
        assert!(!hundred(&mut network(Some(faults())), 0, 1).is_sorted());
        let ordered = FrameFaults { reorder: false, ..faults() };
        assert!(hundred(&mut network(Some(ordered)), 0, 1).is_sorted());
    }

    #[test]
    fn dropped_doubled_and_replayed_frames_are_counted() {
        let mut network = network(Some(FrameFaults { drop: ALWAYS, ..faults() }));
        assert_eq!(hundred(&mut network, 0, 1), []);
        network.faults = Some(FrameFaults { duplicate: ALWAYS, ..faults() });
        assert_eq!(hundred(&mut network, 0, 1).len(), 200);
        network.faults = Some(FrameFaults { drop: ALWAYS, replay: ALWAYS, ..faults() });
        let replayed = hundred(&mut network, 0, 1);
        assert_eq!(replayed.len(), 100);
        assert!(replayed.iter().all(|at| *at >= Instant(1_000_000_000)));
        let [sent, dropped, duplicated, delayed, again, ..] = network.counts().of(COMMAND);
        assert_eq!((sent, dropped, duplicated, again), (300 + SENT, 200, 100, 100));
        assert!(delayed > 0);
    }

    #[test]
    fn rare_commands_get_more_faults() {
        let mut counts = [0; Fate::ALL.len()];
        for seed in 0..100 {
            let mut network = network(Some(faults()));
            network.random = Random::new(seed, "network", 0);
            network.counts = FrameCounts::default();
            for _ in 0..FEW {
                network.send(Instant(0), (0, 1), COMMAND, bytes(), &mut Vec::new());
            }
            let first = network.counts().of(COMMAND);
            counts.iter_mut().zip(first).for_each(|(sum, count)| *sum += count);
            hundred(&mut network, 0, 1);
            let [_, dropped, ..] = network.counts().of(COMMAND);
            assert_eq!(dropped, first[1], "what is said often is hurt as often as was drawn: never");
        }
        assert!(counts[..Fate::Overflowed as usize].iter().all(|count| *count > 20), "{counts:?}");
    }

    #[test]
    fn h18_a_link_may_be_cut_in_one_direction_only() {
        let mut network = network(None);
        network.set_cut(0, 1, true);
        assert_eq!(hundred(&mut network, 0, 1), []);
        assert_eq!(hundred(&mut network, 1, 0).len(), 100);
        network.set_isolated(2, true);
        assert_eq!(hundred(&mut network, 2, 1), []);
        assert_eq!(hundred(&mut network, 1, 2), []);
        network.set_isolated(2, false);
        assert_eq!(hundred(&mut network, 1, 2).len(), 100);
    }

    #[test]
    fn a_healed_link_has_no_faults() {
        let mut network = network(Some(FrameFaults { drop: ALWAYS, replay: ALWAYS, ..faults() }));
        network.set_cut(0, 1, true);
        network.heal(0, 1);
        network.set_cut(0, 1, true);
        let arrivals = hundred(&mut network, 0, 1);
        assert_eq!(arrivals.len(), 100);
        assert!(arrivals.is_sorted());
    }

    #[test]
    fn damaged_frames_differ_in_a_bit_or_lack_their_end() {
        let mut network = network(Some(FrameFaults { corrupt: ALWAYS, ..faults() }));
        let flipped = |one: &[u8], other: &[u8]| -> u32 {
            one.iter().zip(other).map(|(one, other)| (one ^ other).count_ones()).sum()
        };
        let corrupt = arriving(&mut network, 0, 1);
        assert!(
            corrupt.iter().all(|frame| frame.bytes.len() == 1000 && flipped(&frame.bytes, &bytes()) == 1)
        );
        network.faults = Some(FrameFaults { truncate: ALWAYS, ..faults() });
        let short = arriving(&mut network, 0, 1);
        assert!(short.iter().all(|frame| frame.bytes.len() < 1000 && bytes().starts_with(&frame.bytes)));
    }

    #[test]
    fn a_narrow_link_queues_frames_and_drops_the_overflow() {
        let mut network = network(None);
        network.bandwidth = Some(Bandwidth { rate: 1_000_000, buffer: 20_000 });
        let arrivals = hundred(&mut network, 0, 1);
        assert!((15..30).contains(&arrivals.len()), "{}", arrivals.len());
        assert!(arrivals.last().unwrap() >= &Instant(15_000_000));
        network.heal(0, 1);
        assert_eq!(hundred(&mut network, 0, 1).len(), 100);
    }

    #[test]
    fn a_slow_link_recovers_in_time_and_a_reset_loses_frames_in_flight() {
        let mut network = network(None);
        network.latency.tail_chance = 0;
        network.slow_down(0, 1, Instant(50_000), 100);
        let arrivals = arriving(&mut network, 0, 1);
        assert!(arrivals[0].at >= Instant(10_000_000));
        assert!(hundred(&mut network, 1, 0)[0] < Instant(1_000_000));
        assert!(network.carries(0, 1, arrivals[0].connection));
        network.reset(1, 0);
        assert!(!network.carries(0, 1, arrivals[0].connection));
        assert!(network.carries(0, 1, None));
        let after = arriving(&mut network, 0, 1);
        assert!(network.carries(0, 1, after[0].connection));
    }
}

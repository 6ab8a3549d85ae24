//! A mirror's end of the stream of committed entries.
//!
//! The mirror names the first op, and grants credit in bytes as entries arrive. A stream that stalls is replaced by a new one.
//! If no log has the next entry, an ordinary state transfer takes over.

use core::time::Duration;

use rand_chacha::rand_core::Rng;

use super::backlog::Backlog;
use super::sources::{Source, Sources};
use super::window::Window;
use super::{LAG_MAX, PROBE_EVERY, SILENT};
use crate::io::{Effect, Effects, Fatal};
use crate::machine::Machine;
use crate::shard::lineage::LogTail;
use crate::types::{Instant, ReplicaId};
use crate::vsr::replica::{Ignored, Replica, Status};
use crate::wire::entry::EntryHeader;
use crate::wire::flags::mirror::{COPYING, CURRENT};
use crate::wire::flags::prepare::COMMITTED;
use crate::wire::frame::{Command, Frame, FrameHeader};

/// Streams that must stall at the same op before a checkpoint is fetched instead.
const FAILURES_MAX: usize = 8;

#[derive(Debug, Default)]
pub(in crate::vsr) struct Mirror {
    pub(super) sources: Sources,
    stream: Option<Stream>,
    backlog: Backlog,
    window: Window,
    /// An op that others have and that has not come, since when, and the number of streams that have failed at it.
    missing: Option<(u64, Instant, usize)>,
    /// The copy that has sent the last block, and when.
    last_block: Option<(ReplicaId, Instant)>,
    attempts: usize,
    /// Tells the answers to this process's probes from those to an earlier one's.
    nonce: u32,
}

#[derive(Debug)]
struct Stream {
    source: ReplicaId,
    id: u128,
    /// Bytes since its start.
    arrived: u64,
    granted: u64,
}

/// How far a mirror has got.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MirrorProgress {
    /// The op through which its log is durable, and the timestamp of its last entry.
    pub(crate) durable: u64,
    pub(crate) time: u64,
    /// The [fingerprint](LogTail) of its last durable entry.
    pub(crate) fingerprint: u64,
    /// It follows no member, but is still writing.
    pub(crate) is_stopping: bool,
    /// It has all that was committed this long ago. `None` if it has not caught up since its start.
    pub(crate) lag: Option<Duration>,
    pub(crate) has_state: bool,
}

impl Mirror {
    fn source(&self, now: Instant) -> Option<&Source> {
        self.sources.get(self.copies_from(now).or(self.stream.as_ref().map(|it| it.source))?)
    }

    fn copies_from(&self, now: Instant) -> Option<ReplicaId> {
        self.last_block.filter(|(_, at)| now.since(*at) < SILENT).map(|(id, _)| id)
    }

    pub(in crate::vsr) fn timeout(&self) -> Duration {
        self.sources.all.iter().map(Source::timeout).max().unwrap_or(PROBE_EVERY).min(LAG_MAX)
    }

    fn credit(&self) -> u64 {
        self.window.bytes().min(self.backlog.space())
    }

    pub(in crate::vsr) fn window(&self) -> usize {
        self.window.bytes() as usize
    }

    pub(in crate::vsr) fn on_block(&mut self, from: ReplicaId, bytes: usize, now: Instant) {
        self.window.on_arrival(bytes);
        (self.last_block, self.attempts) = (Some((from, now)), 0);
    }

    /// The next copy to ask for a block or a damaged entry. A transfer first tries its source again.
    pub(in crate::vsr) fn next_source(&mut self, checkpoint: u64, now: Instant) -> Option<ReplicaId> {
        self.attempts += 1;
        let again = self.last_block.filter(|_| self.attempts == 1).map(|(id, _)| id);
        again.or_else(|| self.sources.for_blocks(checkpoint, self.attempts, now))
    }
}

impl<M: Machine> Replica<M> {
    pub(in crate::vsr) fn begin_mirroring(&mut self, effects: &mut Effects) {
        self.enter(Status::Normal);
        self.commit_max = self.journal.head;
        self.writes.advance(self.journal.head);
        self.mirror.iter_mut().for_each(|mirror| mirror.nonce = self.random.next_u32() | 1);
        self.on_ping_timer(effects);
    }

    pub(crate) fn mirror_progress(&self) -> Option<MirrorProgress> {
        let sources = &self.mirror.as_ref()?.sources;
        Some(MirrorProgress {
            durable: self.writes.durable_op(),
            time: self.journal.header(self.journal.head).map_or(0, |head| head.timestamp.get()),
            fingerprint: self.journal.header(self.writes.durable_op()).map_or(0, LogTail::fingerprint),
            is_stopping: self.mirroring.copies.members.is_empty()
                && self.writes.durable_op() < self.journal.head,
            lag: sources.current_at.map(|at| self.now.mono.since(at)),
            has_state: self.has_complete_state(),
        })
    }

    pub(super) fn has_complete_state(&self) -> bool {
        self.status != Status::Recovering && !self.state_lost && self.sync.is_none()
    }

    /// Whether this replica has no state that it may show to an edge.
    pub(crate) fn refuses_reads(&self) -> bool {
        let is_stale = |it: MirrorProgress| it.lag.is_none_or(|lag| lag > LAG_MAX);
        self.status == Status::Recovering
            || self.state_lost
            || self.has_inherited_state()
            || self.mirroring.copies.has_missed_split
            || self.mirror_progress().is_some_and(is_stale)
    }

    /// Whether a state transfer must wait. Once the members are lost, a mirror keeps what it has for the fork.
    pub(in crate::vsr) fn must_keep_state(&self) -> bool {
        let Some(mirror) = self.mirror.as_ref().filter(|_| !self.state_lost) else { return false };
        let copies = &self.mirroring.copies;
        let is_spare = copies.members.contains(&self.me)
            || mirror.sources.allow_transfer(self.journal.head, self.now.mono);
        copies.members.is_empty() || !is_spare || !self.superblock.wanted().members.is_mirror
    }

    /// The flags of a mirror's position.
    pub(super) fn mirror_flags(&self, mirror: &Mirror) -> u16 {
        let follows_member = mirror.stream.as_ref().is_some_and(|it| mirror.sources.is_member(it.source));
        let keeps_up = mirror.sources.current_at.is_some_and(|at| self.now.mono.since(at) < 2 * SILENT);
        let is_copying = mirror.copies_from(self.now.mono).is_some_and(|id| mirror.sources.is_member(id));
        (if follows_member && keeps_up && self.sync.is_none() { CURRENT } else { 0 })
            | if is_copying && self.sync.is_some() { COPYING } else { 0 }
    }

    /// Runs with each round of pings.
    pub(in crate::vsr) fn probe_sources(&mut self, effects: &mut Effects) {
        let (Some(mirror), now) = (&mut self.mirror, self.now.mono) else { return };
        mirror.window.adapt(mirror.source(now).map_or(Duration::ZERO, |it| it.trip), now);
        let nonce = u128::from(mirror.nonce) << 64 | u128::from(now.0);
        let mut probe = self.copy_position(Command::Ping);
        probe.header.set_probe(nonce);
        probe.header.view = self.mirroring.copies.handover.map_or(0, |it| it.view).into();
        self.mirror
            .iter()
            .flat_map(|it| &it.sources.all)
            .for_each(|it| self.send(it.id, probe.clone(), effects));
        self.note_stall();
        self.choose_source(effects);
        self.grant_credit(effects);
    }

    pub(super) fn on_source_position(&mut self, from: ReplicaId, pong: &FrameHeader, effects: &mut Effects) {
        let Some(mirror) = self.mirror.as_mut().filter(|it| u128::from(it.nonce) == pong.probe() >> 64)
        else {
            return;
        };
        let times = (Instant(pong.probe() as u64), Duration::from_millis(pong.view.get()));
        mirror.sources.record(from, pong, times, self.now.mono);
        self.learn_history_id(pong);
        self.choose_source(effects);
    }

    /// Stops a mirror that has executed the log differently from most members (H39).
    pub(super) fn on_source_checkpoint(
        &mut self,
        from: ReplicaId,
        header: &FrameHeader,
        effects: &mut Effects,
    ) {
        for source in self.mirror.iter_mut().flat_map(|it| &mut it.sources.all).filter(|it| it.id == from) {
            source.root = (header.op.get(), header.root_digest());
        }
        self.compare_with_sources(effects);
    }

    pub(in crate::vsr) fn compare_with_sources(&self, effects: &mut Effects) {
        let (Some(mirror), ours) = (&self.mirror, &self.superblock.durable().checkpoint) else { return };
        let differs = |it: &&Source| it.root.0 == ours.op() && it.root.1 != ours.root.digest.half();
        let members = mirror.sources.all.iter().filter(|it| mirror.sources.is_member(it.id));
        if 2 * members.clone().filter(differs).count() > members.count() {
            effects.push(Effect::Stop(Fatal::StateDiffers));
        }
    }

    /// Ends a stream that has not brought the next entry in time.
    fn note_stall(&mut self) {
        let (damaged, now) = (
            Some(self.first_missing()).filter(|op| *op <= self.journal.head && self.sync.is_none()),
            self.now.mono,
        );
        let Some(mirror) = &mut self.mirror else { return };
        let op = damaged.unwrap_or(mirror.backlog.next());
        let is_full = damaged.is_none() && mirror.credit() == 0 && mirror.backlog.front().is_some();
        let (is_owed, timeout) = (op <= mirror.sources.commit && !is_full, mirror.timeout());
        mirror.missing = is_owed.then(|| mirror.missing.filter(|it| it.0 == op).unwrap_or((op, now, 0)));
        if let Some((_, since, failures)) = &mut mirror.missing
            && now.since(*since) >= timeout
        {
            (*since, *failures, mirror.stream) = (now, *failures + 1, None);
            mirror.backlog.cut();
        }
    }

    fn choose_source(&mut self, effects: &mut Effects) {
        let (needed, now) = (self.first_missing(), self.now.mono);
        let Some(mirror) = &mut self.mirror else { return };
        let (current, (missing, _, failures)) =
            (mirror.stream.as_ref().map(|it| it.source), mirror.missing.unwrap_or_default());
        let source = mirror.sources.for_entries(mirror.backlog.next(), (current, failures), now);
        // A later mirror waits long enough to learn of an earlier one's transfer, and then copies from that one.
        let patience = if source.is_some() { FAILURES_MAX } else { 4 * mirror.sources.rank(now) as usize };
        let offers = mirror.sources.for_blocks(missing, 0, now).filter(|id| {
            missing == needed
                && failures >= patience
                && !(mirror.sources.is_member(*id) && mirror.sources.is_any_copying(now))
        });
        if source != current {
            let id = u128::from(self.superblock.durable().incarnation) << 64 | u128::from(now.0);
            mirror.stream = source.map(|source| Stream { source, id, arrived: 0, granted: 0 });
            self.grant_credit(effects);
        }
        offers.into_iter().for_each(|from| self.start_sync(from, effects));
    }

    fn grant_credit(&mut self, effects: &mut Effects) {
        let mut frame = self.frame(Command::Follow);
        let Some(mirror) = &mut self.mirror else { return };
        let (credit, Some(stream)) = (mirror.credit(), &mut mirror.stream) else { return };
        stream.granted = stream.arrived + credit;
        frame.header.op = mirror.backlog.next().into();
        frame.header.set_follow_id(stream.id);
        frame.header.set_credit(stream.arrived, credit);
        let to = stream.source;
        self.send(to, frame, effects);
    }

    pub(super) fn on_mirrored_entry(&mut self, frame: &Frame, effects: &mut Effects) {
        let entry = frame.payload.as_ref().filter(|_| frame.header.flags.get() & COMMITTED != 0);
        let Some((entry, (header, _))) = entry.and_then(|entry| Some((entry, EntryHeader::split(entry)?)))
        else {
            return self.ignore(Ignored::NotNow);
        };
        let Some(mirror) = self.mirror.as_mut().filter(|_| header.leaves_room()) else {
            return self.ignore(Ignored::Malformed);
        };
        mirror.window.on_arrival(entry.len());
        mirror.stream.iter_mut().for_each(|it| it.arrived += entry.len() as u64);
        mirror.backlog.insert(header.op.get(), entry);
        if header.op <= self.journal.head {
            self.fill(header, entry.clone(), true, effects);
        }

        // The stream of an earlier process may arrive before the first answer to a probe.
        self.learn_history_id(&frame.header);
    }

    /// Appends and executes what has arrived. Runs at the end of each turn.
    #[inline(never)]
    pub(in crate::vsr) fn mirror_turn(&mut self, effects: &mut Effects) {
        // Once the members are lost, the log stays as it was reported, unless a handover can still complete.
        let is_stopped = self.mirroring.copies.members.is_empty() && self.mirroring.copies.handover.is_none();
        while !is_stopped && !self.take_over() && self.append_next(effects) {
            self.execute_committed(effects);
        }
        let reached = self.commit_min().min(self.writes.durable_op());
        let Some(mirror) = &mut self.mirror else { return };
        mirror.sources.on_reached(reached);
        if mirror.stream.as_ref().is_some_and(|it| it.arrived + mirror.credit() / 4 * 3 > it.granted) {
            self.grant_credit(effects);
        }
    }

    fn append_next(&mut self, effects: &mut Effects) -> bool {
        // A restart executes the whole log. Without its id, it would derive the one from before a fork or a restore.
        if !self.is_history_id_durable() {
            return false;
        }

        let op = self.journal.head + 1;
        let is_wanted =
            op <= self.commit_min().min(self.writes.durable_op()) + 2 * u64::from(self.config.pipeline);
        let Some(mirror) = &mut self.mirror else { return false };
        match &self.sync {
            Some(sync) => {
                sync.target_op().into_iter().for_each(|target| mirror.backlog.start_at(op.max(target + 1)));
            }
            None => mirror.backlog.start_at(op),
        }
        let Some(bytes) = mirror
            .backlog
            .front()
            .filter(|_| is_wanted && self.sync.is_none() && self.journal.has_slot_for(op))
        else {
            return false;
        };
        let Some((header, mut draft)) =
            bytes.first_chunk().and_then(EntryHeader::decode).zip(self.pool.draft(bytes.len()))
        else {
            return false;
        };
        draft.extend(bytes).expect("measured");
        if self.journal.digest(op - 1) != Some(header.parent) {
            // Both entries are committed, so this file belongs to another log.
            effects.push(Effect::Stop(Fatal::StateDiffers));
            return false;
        }
        if !self.can_run(&header) {
            self.require_release_of(&header);
        }
        self.accept(header, draft.seal(), effects);
        self.commit_max = self.journal.head;
        self.journal.head == op
    }
}

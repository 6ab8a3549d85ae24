//! The primary's new entries: batching queued requests, and sending each entry in a `prepare`.

use zerocopy::IntoBytes;

use super::pipeline::Pending;
use crate::io::Effects;
use crate::machine::Machine;
use crate::pool::SharedBuffer;
use crate::shard::{PIPELINE_MAX, batching};
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::replica::{Ignored, Replica, Status, Timer};
use crate::wire::entry::{Digest, ENTRY_HEADER, ENTRY_VERSION, EntryHeader, RequestHeader, RequestKind};
use crate::wire::flags::prepare::{ANSWER, COMMITTED, OF_THE_VIEW};
use crate::wire::frame::{Command, Frame};
use crate::wire::rules::Rules;

impl<M: Machine> Replica<M> {
    /// Size in bytes of the next entry: as many queued requests as fit.
    fn next_entry_size(&self) -> usize {
        let max = self.config.layout.entry_max();
        let sizes = self.pipeline.queued().map(Pending::size);
        let sums = sizes.scan(ENTRY_HEADER, |sum, size| {
            *sum += size;
            Some(*sum)
        });
        sums.take_while(|sum| *sum <= max).last().unwrap_or(max)
    }

    fn admits_entries(&self) -> bool {
        // Committed entries keep their buffers too, while execution waits for a checkpoint or a block.
        let has_space = self.pipeline.entries_in_flight() < PIPELINE_MAX;
        has_space
            && !self.is_membership_unsettled()
            && !self.is_draining_for_handover()
            && !self.leader_transfer.is_active()
            && self.time_is_known()
    }

    /// Primary: batches queued requests into entries while the pipeline and the log have space.
    pub(in crate::vsr) fn build_entries(&mut self, effects: &mut Effects) {
        self.reconsider_upgrade();
        self.record_history_id();

        // Reset, so that only a lack of buffers counts as starvation.
        let mut starved = self.fitness.starved.take();
        while self.pipeline.has_queued() && self.admits_entries() {
            let in_flight = self.journal.head - self.commit_max;
            let wanted = self.may_prepare_small_entry()
                || batching::is_full(self.next_entry_size(), self.config.layout.entry_max());
            let allowed = self.pipeline_allowed();
            if wanted && allowed <= in_flight && allowed < u64::from(self.config.pipeline) {
                self.mark(Mark::PipelineHeld);
            }

            let next = self.journal.head + 1;
            if !wanted || in_flight >= allowed || !self.journal.has_slot_for(next) {
                return;
            }
            if next > self.shard_soft_op_limit() {
                return self.mark(Mark::EntriesHeld);
            }

            if !self.build_entry(effects) {
                self.fitness.starved = starved.or(Some(self.now.mono));
                return self.ignore(Ignored::NoRoom);
            }
            starved = None;
        }
    }

    /// Prepares one entry from the queue. Returns false if there is no buffer for the entry or for its disk write.
    fn build_entry(&mut self, effects: &mut Effects) -> bool {
        let max = self.config.layout.entry_max();
        let op = self.journal.head + 1;
        let Some(mut draft) = self.pool.draft(max) else { return false };
        if !self.can_write(op, self.next_entry_size()) {
            return false;
        }

        draft.resize(ENTRY_HEADER);
        let mut upgrade = 0;
        let is_handover = self.is_handover_next();
        while let Some(pending) = self.pipeline.pop(max - draft.len()) {
            match pending {
                Pending::Request { client, number, payload, arrived } => {
                    draft.extend(&payload).expect("measured");
                    self.pipeline.on_batched(op, client, number);
                    let waited = self.now.mono.since(arrived);
                    self.measures_mut().batch_wait.record(waited);
                    self.stages_mut().batch_wait += u64::try_from(waited.as_nanos()).unwrap_or(u64::MAX);
                    self.stages_mut().requests += 1;
                }
                Pending::Reconfigure { body } => {
                    let commit = if is_handover { self.commit_max } else { 0 };
                    let request = own_request(RequestKind::Reconfigure, 0, commit, &body);
                    draft.extend(request.as_bytes()).expect("measured");
                    draft.extend(&body).expect("measured");
                    self.reconfiguration.was_proposed(op, &body);
                }
                Pending::Expire { client, session } => {
                    let request = own_request(RequestKind::Expire, client, session, &[]);
                    draft.extend(request.as_bytes()).expect("measured");
                }
                Pending::Maintain { order } => {
                    // A reconfiguration without a body is a no-op, and its session field carries the order.
                    let request = own_request(RequestKind::Reconfigure, 0, order, &[]);
                    draft.extend(request.as_bytes()).expect("measured");
                }
                Pending::Upgrade => {
                    draft.extend(own_request(RequestKind::Upgrade, 0, 0, &[]).as_bytes()).expect("measured");
                    upgrade = 1;
                }
            }
            // A handover has an entry to itself.
            if is_handover || self.is_handover_next() {
                break;
            }
        }

        let header = self.next_header(&draft.bytes()[ENTRY_HEADER..], upgrade);
        draft.bytes_mut()[..ENTRY_HEADER].copy_from_slice(header.as_bytes());
        self.pipeline.on_prepared(op, self.now.mono);
        self.stages_mut().entries += 1;
        self.prepare(header, draft.seal(), effects);
        true
    }

    /// The header of the entry after the head. `upgrade` is added to the head's release.
    fn next_header(&mut self, body: &[u8], upgrade: u32) -> EntryHeader {
        let head = *self.journal.header(self.journal.head).expect("the head is known");
        let mut header = head;
        header.shard = self.config.shard.0.into();
        header.parent = self.journal.digest(self.journal.head).expect("the head is known");
        header.body = Digest::of(body);
        header.view = self.view.into();
        header.op = (self.journal.head + 1).into();

        // Command i of an op has the op's timestamp plus i, and an op has fewer commands than bytes.
        let earliest = head.timestamp.get() + u64::from(head.size.get());
        self.date(&mut header, &head, earliest);

        header.size = u32::try_from(ENTRY_HEADER + body.len()).expect("bounded by the slot").into();
        header.config = self.members.number.into();
        header.release = (head.release.get() + upgrade).into();
        header.version = ENTRY_VERSION;
        header.set_weight(if Rules::of(head.release.get()).weighted_entries {
            self.next_weight()
        } else {
            0
        });
        header
    }

    /// Appends an entry to the log. Sends it before writing it, so that backups flush in parallel. Our own copy counts
    /// only after our flush.
    fn prepare(&mut self, header: EntryHeader, entry: SharedBuffer, effects: &mut Effects) {
        debug_assert!(self.is_primary(), "only the primary creates entries");
        let op = header.op.get();
        let digest = header.digest();
        if self.journal.head == self.commit_max {
            // The time in which there was nothing to commit is not a stall.
            self.progress.on_advanced(self.now.mono);
        }

        self.journal.append(header, digest);
        self.detector.note_prepared(op, self.now.mono);
        self.progress.has_news = false;
        self.journal.get_mut(op).expect("just appended").entry = Some(entry);

        let frame = self.prepare_frame(op, false).expect("just appended");
        self.broadcast(&frame, effects);
        self.write_entry(op, effects);

        self.timers.set_if_earlier(Timer::Resend, self.deadline_in(self.resend_after()));
        self.timers.set(Timer::Heartbeat, self.deadline_in(self.timeouts.heartbeat));
    }

    /// Builds a `prepare` from the cached entry of an op. `is_answer` is set if the receiver asked for the entry.
    pub(in crate::vsr) fn prepare_frame(&self, op: u64, is_answer: bool) -> Option<Frame> {
        let slot = self.journal.get(op)?;
        let mut frame = self.frame(Command::Prepare);
        frame.payload = Some(slot.entry.clone()?);
        frame.header.payload_digest = slot.digest?;
        frame.header.op = op.into();

        let of_the_view = if self.status == Status::Normal { OF_THE_VIEW } else { 0 };
        let committed = if op <= self.committed_through() { COMMITTED } else { 0 };
        let flags = if is_answer { ANSWER | committed } else { 0 } | of_the_view;
        frame.header.flags = flags.into();
        Some(frame)
    }

    /// Resends the oldest unacknowledged entries to each backup, at most one pipeline.
    pub(in crate::vsr) fn on_resend(&mut self, effects: &mut Effects) {
        if !self.is_primary() || self.journal.head == self.commit_max {
            return;
        }

        for peer in self.peers() {
            let from = self.progress.of(peer).map_or(0, |acked| acked.op).max(self.commit_max) + 1;
            for op in (from..=self.journal.head).take(PIPELINE_MAX) {
                if let Some(frame) = self.prepare_frame(op, false) {
                    self.send(peer, frame, effects);
                }
            }
        }

        self.timers.set(Timer::Resend, self.deadline_in(self.resend_after()));
    }
}

/// A request that the primary makes itself.
pub(in crate::vsr) fn own_request(
    kind: RequestKind,
    client: u64,
    session: u64,
    body: &[u8],
) -> RequestHeader {
    RequestHeader {
        client: client.into(),
        session: session.into(),
        number: 0.into(),
        size: u32::try_from(body.len()).expect("bounded by the entry").into(),
        kind: (kind as u32).into(),
        digest: RequestHeader::digest_of(body).into(),
    }
}
